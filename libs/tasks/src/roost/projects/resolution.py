"""Dependency resolution with `uv pip compile`, and the format of its output."""

import re
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from roost.projects.errors import ProjectError
from roost.projects.manifest import Pin
from roost.projects.uv import run_uv_pip

PROVIDED_PACKAGES: Final = ("roost", "roost-board", "roost-train")
"""The names under which a project may require `roost.train`, which every device provides."""
PYTHON_MINORS: Final = range(11, 18)
"""The minor versions of Python 3 to try when a resolution depends on the version."""
_NO_WHEELS: Final = re.compile(r"Wheels are required for `([\w.-]+)`")
_PIN: Final = re.compile(r"([\w.-]+)==([^\s;]+)(?:\s*;\s*(.+))?")


def resolve(
    requirements: Iterable[str],
    *options: str | Path,
    indexes: Sequence[str] | None,
    constraints: Iterable[str] = (),
    preferred: Iterable[str] = (),
    excluded: Iterable[str] = (),
    folder: Path | None = None,
) -> str:
    """Resolve requirements to wheels, and return them with hashes as a requirements file.

    Args:
        requirements: The lines of a requirements file.
        options: Further arguments for uv.
        indexes: The indexes, as for `run_uv_pip`.
        constraints: The lines of a constraints file.
        preferred: Versions to choose where possible, as NAME==VERSION.
        excluded: The names of packages to leave out, besides Roost's own.
        folder: The project whose uv settings apply. Devices never pass one.

    Raises:
        ProjectError: If there is no solution, or an index is unreachable.
    """
    # uv 0.9.8 ignores --excludes here, so a false marker removes each package.
    overrides = [f"{name}; python_version < '0'" for name in (*PROVIDED_PACKAGES, *excluded)]
    inputs = {"in": requirements, "limits": constraints, "no": overrides, "out": preferred}
    with tempfile.TemporaryDirectory(prefix="roost-") as temporary:
        files = {name: Path(temporary, f"{name}.txt") for name in inputs}
        for name, lines in inputs.items():
            files[name].write_text("\n".join(lines), encoding="utf-8")
        run_uv_pip(
            "compile", files["in"], *options, "--generate-hashes", "--no-header",
            "--constraints", files["limits"].as_uri(), "--overrides", files["no"].as_uri(),
            "--output-file", files["out"], "--no-annotate",
            indexes=indexes, folder=folder,
        )  # fmt: skip
        return files["out"].read_text(encoding="utf-8")


def is_unsatisfiable(error: ProjectError) -> bool:
    """Return whether uv found no solution, as opposed to failing to read an index."""
    return "No solution found" in str(error)


def find_source_only(error: ProjectError) -> set[str]:
    """Return the packages that uv could not use because they have no wheel."""
    return set(_NO_WHEELS.findall(str(error)))


def parse_pins(text: str) -> tuple[Pin, ...]:
    """Read uv's output. Raise `ProjectError` for a package that is not from an index."""
    pins = []
    for line in text.replace("\\\n", " ").splitlines():
        requirement, *hashes = (part.strip() for part in line.split("--hash=sha256:"))
        if not requirement or requirement.startswith(("#", "--")):
            continue
        match = _PIN.fullmatch(requirement)
        if match is None or not hashes:
            package = requirement.partition(" @ ")[0]
            raise ProjectError(f"{package!r:.100} is not a version on an index with SHA-256 hashes")
        name, version, marker = match.groups()
        pins.append(Pin(name=name, version=version, marker=marker, hashes=tuple(sorted(hashes))))
    return tuple(pins)
