"""Packaging of the running Roost as a release for devices with any Python version and CPU.

Each package is a reproducible zip file, so a device downloads only the packages that changed.
"""

import hashlib
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from importlib.metadata import PathDistribution
from pathlib import Path
from typing import Final

import roost
from roost.chassis.version import release_name
from roost.client.errors import RoostError
from roost.projects.installed_packages import read_installed_packages
from roost.protocol.task.release import PYTHON, Package, Release

DEVICE_DEPENDENCIES: Final = (
    "blake3",
    "click",
    "cryptography",
    "httpx",
    "ifaddr",
    "packaging",
    "paho-mqtt",
    "pathspec",
    "prometheus-client",
    "pydantic",
    "structlog",
    "tomlkit",
    "uv",
    "wasmtime",
    "wsproto",
    "zeroconf",
)
"""A device's third-party dependencies. A test compares them with `deploy/board/pyproject.toml`."""
ALERT_DEPENDENCY: Final = "apprise>=2.5,<3"
"""The part of the extra `owner` that the proplet itself needs, for alerts in chats and by email."""
_ROOST: Final = "roost-board"
_GLIBC: Final = "manylinux_2_28"
_ZIP_EPOCH: Final = (1980, 1, 1, 0, 0, 0)
_ERROR_TAIL_LINES: Final = 5


def build_release(folder: Path, platforms: Collection[str]) -> Release:
    """Build a release of this Roost for devices.

    Args:
        folder: The output folder. Each package is named by its SHA-256.
        platforms: The devices' Python versions and architectures, such as `python-3.11 aarch64`.

    Raises:
        RoostError: If a package is not available for one of the platforms.
    """
    folder.mkdir(parents=True, exist_ok=True)
    builds = {kind: tuple(_dependency_packages(folder, kind)) for kind in sorted(platforms)}
    code: dict[str, bytes] = {}
    for path, content in _roost_files():
        code.setdefault(path, content)  # The first match wins, as on import.
    parts = [code[name] for name in sorted(code)] + [
        package.sha256.encode() for build in builds.values() for package in build
    ]
    digest = hashlib.sha256(b"".join(hashlib.sha256(part).digest() for part in parts)).hexdigest()
    name = release_name(digest)
    info = f"{_ROOST.replace('-', '_')}-{name}.dist-info"
    code[f"{info}/METADATA"] = f"Metadata-Version: 2.1\nName: {_ROOST}\nVersion: {name}\n".encode()
    roost_package = _pack(folder, _ROOST, code.items())
    return Release(
        release=name, builds={kind: (*build, roost_package) for kind, build in builds.items()}
    )


def _roost_files() -> Iterator[tuple[str, bytes]]:
    """Yield the path and content of every file in the `roost` namespace package."""
    for part in roost.__path__:
        for file in Path(part).rglob("*"):
            if file.is_file() and "__pycache__" not in file.parts:
                yield f"roost/{file.relative_to(part)}", file.read_bytes()


def _dependency_packages(folder: Path, kind: str) -> Iterator[Package]:
    """Yield the third-party packages for a platform, pinned to the locally installed versions."""
    python, _, machine = kind.partition(" ")
    with tempfile.TemporaryDirectory(prefix="roost-") as temp_dir:
        target, constraints = Path(temp_dir, "target"), Path(temp_dir, "constraints")
        versions = {package.name: package.version for package in read_installed_packages()}
        constraints.write_text("".join(f"{name}=={versions[name]}\n" for name in sorted(versions)
                                       if not name.startswith("roost")))  # fmt: skip
        _install(
            "--python-version", python.removeprefix(PYTHON),
            "--python-platform", f"{machine}-{_GLIBC}",
            "--target", target, "--constraints", constraints,
            kind=kind,
        )  # fmt: skip
        for dist_info in sorted(target.glob("*.dist-info")):
            yield _pack(folder, *_distribution(target, dist_info))


def _install(*options: object, kind: str) -> None:
    uv = shutil.which("uv", path=str(Path(sys.executable).parent)) or shutil.which("uv")
    if uv is None:
        raise RoostError("uv is required to download packages for devices: pip install uv")
    arguments = ("pip", "install", "--quiet", "--python", sys.executable, "--only-binary", ":all:")
    result = subprocess.run(  # noqa: S603 - the words are this module's
        [uv, *arguments, *map(str, options), *DEVICE_DEPENDENCIES, ALERT_DEPENDENCY],
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode:
        tail = "\n".join(result.stderr.strip().splitlines()[-_ERROR_TAIL_LINES:])
        raise RoostError(f"cannot download Roost's dependencies for devices with {kind}:\n{tail}")


def _distribution(target: Path, dist_info: Path) -> tuple[str, Iterable[tuple[str, bytes]]]:
    """Return a package's name and files, without installation-specific metadata."""
    dist = PathDistribution(dist_info)
    files = (str(path) for path in dist.files or ())
    included = (
        name
        for name in files
        if not name.startswith("..")
        and "__pycache__" not in name
        and not re.search(
            r"\.dist-info/(RECORD|INSTALLER|REQUESTED|uv_cache\.json|direct_url)", name
        )
        and (target / name).is_file()
    )
    return dist.name, ((name, (target / name).read_bytes()) for name in included)


def _pack(folder: Path, name: str, files: Iterable[tuple[str, bytes]]) -> Package:
    entries = sorted(files)
    if (file := _find_package(folder, entries)) is None:
        file = folder / f".{name}.partial"
        with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
            for path, content in entries:
                archive.writestr(zipfile.ZipInfo(path, _ZIP_EPOCH), content, zipfile.ZIP_DEFLATED)
    sha256 = hashlib.sha256(file.read_bytes()).hexdigest()
    file.replace(folder / sha256)
    return Package(name=name, sha256=sha256, size=(folder / sha256).stat().st_size)


def _find_package(folder: Path, entries: Sequence[tuple[str, bytes]]) -> Path | None:
    """Return an intact package of an earlier build with exactly these files, or None.

    Comparing a package takes a fraction of the time that compressing it again would take.
    """
    for file in folder.iterdir():
        with suppress(OSError, zipfile.BadZipFile), zipfile.ZipFile(file) as archive:
            if (
                archive.namelist() == [path for path, _ in entries]
                and hashlib.sha256(file.read_bytes()).hexdigest() == file.name
                and all(archive.read(path) == content for path, content in entries)
            ):
                return file
    return None
