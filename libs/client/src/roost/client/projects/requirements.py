"""The dependencies that a project declares, in pyproject.toml or requirements.txt."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement
from roost.client.projects.folder import ProjectFolder
from roost.client.projects.selection import read_lines
from roost.projects.errors import ProjectError
from roost.projects.manifest import check_requirement

PROVIDED_PACKAGES: Final = ("roost", "roost-board", "roost-train")
"""The names under which a project may require `roost.train`, which every device provides."""
TRAIN_REQUIREMENTS: Final = ("msgpack>=1.0", "numpy>=1.26", "safetensors>=0.4")
"""The dependencies of `roost.train`. A test compares them with its pyproject.toml."""
_IGNORED: Final = re.compile(r"(^|\s)#.*|\s--hash[= ]\S+")
_INCLUDE: Final = re.compile(r"(?:-r\s*|--requirement[=\s]+)(.+)")
_LOCAL_BUILD: Final = re.compile(r"([\w.-]+\s*==\s*[\w.]+)\+(cpu|cu\d|rocm|xpu)")
_OWN_BUILD: Final = (
    "An owner who has a CPU or CUDA build of PyTorch uses it with `roost program approve --python "
    "ENVIRONMENT --add-missing`"
)
_SELF: Final = re.compile(r"(-e\s+)?\./?")


def read_requirements(project: ProjectFolder) -> tuple[str, ...]:
    """Return a project's requirements, normalized and sorted.

    Raises:
        ProjectError: If one is an installer option, a URL or a path (PROJ-004).
    """
    requirements = set(TRAIN_REQUIREMENTS if project.is_training else ())
    for source, text in _declared(project):
        name = re.split(r"[^\w.-]", text)[0].lower().replace("_", "-")
        if name in PROVIDED_PACKAGES:
            continue
        if build := _LOCAL_BUILD.match(text):
            raise ProjectError(
                f"{source}: write {build[1]} instead of {text}; it matches any build. {_OWN_BUILD}"
            )
        if "download.pytorch.org" in text:
            raise ProjectError(
                f"{source}: delete the line with download.pytorch.org, and require `torch` by "
                f"name, such as torch>=2.4. {_OWN_BUILD}"
            )
        if text.startswith("-"):
            raise ProjectError(
                f"{source}: remove the installer option {re.split('[ =]', text)[0]}; each device's "
                "owner chooses the index and how packages are installed"
            )
        try:
            requirements.add(str(Requirement(check_requirement(text))))
        except ValueError as error:
            reason = str(error).splitlines()[0]
            raise ProjectError(
                f"{source}: cannot require {text!r:.100}: {reason}. Use a name such as numpy>=2"
            ) from None
    return tuple(sorted(requirements))


def _declared(project: ProjectFolder) -> Iterator[tuple[str, str]]:
    """Yield the file and text of each requirement."""
    listed = project.pyproject.get("project", {}).get("dependencies", [])
    tools, file = project.pyproject.get("tool", {}), project.path / "requirements.txt"
    if not isinstance(listed, list):
        raise ProjectError("pyproject.toml: `dependencies` must be a list")
    match tools:
        case {"uv": {"sources": dict(sources)}}:
            # The index may have an unrelated package with the name of a local or Git dependency.
            for name, source in sources.items():
                entries = source if isinstance(source, list) else [source]
                is_indexed = all(isinstance(entry, dict) and "index" in entry for entry in entries)
                if name not in PROVIDED_PACKAGES and not is_indexed:
                    raise ProjectError(
                        f"pyproject.toml: [tool.uv.sources] takes {name} from a path or URL, which "
                        "devices cannot do; copy its code into the project, or publish a wheel"
                    )
    if listed:
        yield from (("pyproject.toml", str(text).strip()) for text in listed)
    elif file.is_file():
        yield from _read_file(file, set())
    elif "poetry" in tools or "dependencies" in str(
        project.pyproject.get("project", {}).get("dynamic")
    ):
        raise ProjectError(
            "pyproject.toml: list the `dependencies` under [project], or add a requirements.txt"
        )


def _read_file(file: Path, seen: set[Path]) -> Iterator[tuple[str, str]]:
    seen.add(file)
    for line in "\n".join(read_lines(file)).replace("\\\n", " ").splitlines():
        text = _IGNORED.sub("", line).strip()
        if included := _INCLUDE.fullmatch(text):
            if (other := (file.parent / included[1]).resolve()) not in seen:
                yield from _read_file(other, seen)
        elif text and not _SELF.fullmatch(text):
            yield file.name, text
