"""The owner's folder of wheels, which every plan consults besides the indexes (PROJ-027)."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from packaging.utils import parse_wheel_filename
from roost.chassis.files import write_atomic
from roost.chassis.transfer.blobs import file_sha256
from roost.projects.errors import ProjectError
from roost.projects.manifest import Pin
from roost.projects.uv import run_uv_pip


@dataclass(frozen=True)
class WheelFolder:
    """The wheels that the owner has built or copied to a folder, which need not exist."""

    path: Path

    @property
    def uv_options(self) -> tuple[str, ...]:
        """The arguments with which uv finds the wheels."""
        return ("--find-links", self.path.as_uri()) if self.path.is_dir() else ()

    def list_wheels(self) -> dict[Path, tuple[str, str]]:
        """Return the package name and version of each wheel."""
        wheels = dict[Path, tuple[str, str]]()
        for file in sorted(self.path.glob("*.whl")):
            with suppress(ValueError):  # uv also skips such a file.
                name, version, *_ = parse_wheel_filename(file.name)
                wheels[file] = name, str(version)
        return wheels

    def find_hashes(self, name: str, version: str) -> set[str]:
        """Return the SHA-256 of each wheel of a release."""
        wheels = self.list_wheels().items()
        return {file_sha256(file) for file, release in wheels if release == (name, version)}

    def build(self, package: Pin, python: str, indexes: Sequence[str], scratch: Path) -> None:
        """Run the build code of a package from the owner's indexes, and store its wheel.

        Raises:
            ProjectError: If the build fails.
        """
        # uv has no command that only builds a package from an index, but it caches the wheel.
        run_uv_pip(
            "install", f"{package.name}=={package.version}", "--no-deps",
            "--no-binary", package.name, "--python", python,
            "--target", scratch / "built", "--cache-dir", scratch / "cache",
            indexes=indexes,
        )  # fmt: skip
        cached = scratch.glob(f"cache/sdists-*/**/{package.name}/{package.version}/*/*.whl")
        if (wheel := next(cached, None)) is None:
            raise ProjectError(f"uv cached no wheel of {package.name}; copy one to {self.path}")
        self.path.mkdir(exist_ok=True)
        if not (self.path / wheel.name).exists():  # Earlier plans name its hash.
            write_atomic(self.path / wheel.name, wheel.read_bytes(), mode=0o644)
