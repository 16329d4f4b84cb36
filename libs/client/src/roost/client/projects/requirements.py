"""The dependencies that a project declares, validated for devices. uv interprets their sources."""

import json
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from roost.chassis.toml import InvalidTomlError, read_toml
from roost.client.projects.folder import ProjectFolder
from roost.client.projects.ignored_files import read_lines
from roost.client.projects.setup_files import find_setup_file, read_install_requires
from roost.projects.dependencies import Dependencies, package_name
from roost.projects.errors import ProjectError
from roost.projects.manifest import check_requirement
from roost.projects.resolution import PROVIDED_PACKAGES

TRAIN_REQUIREMENTS: Final = ("msgpack>=1.0", "numpy>=1.26", "safetensors>=0.4")
"""The dependencies of `roost.train`. A test compares them with its pyproject.toml."""
_IGNORED: Final = re.compile(r"(^|\s)#.*|\s--hash[= ]\S+|^\s*(-e\s+)?\./?(?=\s|$)")
_INCLUDE: Final = re.compile(r"(?:-r\s*|--requirement[=\s]+|(-c\s*|--constraint[=\s]+))(.+)")
_SOURCE_OPTION: Final = re.compile(r"-[if]|--(index-url|extra-index-url|find-links|no-index)")
_SOURCE_SETTINGS: Final = ("sources", "index", "index-url", "extra-index-url", "find-links", "pip")
_OVERRIDES: Final = ("override-dependencies", "exclude-dependencies", "dependency-metadata")
_Table = Mapping[str, Any]


@dataclass(frozen=True)
class Declaration:
    """A project's dependencies, and the inputs from which uv learns their sources.

    Attributes:
        dependencies: The requirements and constraints, normalized and sorted.
        options: The lines of requirements.txt that select indexes.
        arguments: The arguments that make uv read pyproject.toml, if it lists the requirements.
        sources: A text that changes whenever the sources do; empty if none are declared.
        has_default_index: Whether the project replaces the machine's default index.
        overrides: The names of the uv settings in use that change what packages require.
        other_indexes: The URLs of Poetry's and PDM's sources, which uv does not read.
    """

    dependencies: Dependencies
    options: tuple[str, ...] = ()
    arguments: tuple[str, ...] = ()
    sources: str = ""
    has_default_index: bool = False
    overrides: tuple[str, ...] = ()
    other_indexes: tuple[str, ...] = ()


def read_requirements(project: ProjectFolder, *, with_setup: bool = True) -> Declaration:
    """Return a project's declared dependencies, with those of setuptools if `with_setup` is set.

    Raises:
        ProjectError: If devices cannot honor one, such as a URL or a path (PROJ-004).
    """
    table, settings = _table(project.pyproject, "project"), list(_read_uv_settings(project))
    requirements = set(TRAIN_REQUIREMENTS if project.is_training else ())
    constraints, options = set[str](), []
    declared = list(_declared(project, settings))
    if with_setup and (setup := find_setup_file(project)):
        lines = (_IGNORED.sub("", line).strip() for line in read_install_requires(setup) or ())
        declared += [(setup.name, line, False) for line in lines if line]
    for source, text, is_constraint in declared:
        if _SOURCE_OPTION.match(text):
            options.append(text)
        elif canonicalize_name(re.split(r"[^\w.-]", text)[0]) not in PROVIDED_PACKAGES:
            (constraints if is_constraint else requirements).add(_validate(source, text))
    dynamic = _list(table, "dynamic")
    is_static = (  # Otherwise, uv would build the project to learn its requirements.
        bool(table.get("dependencies") or project.settings.extras)
        and {"name", "version"} <= {*table, *dynamic}
        and not {"dependencies", "optional-dependencies"} & set(dynamic)
    )
    names = set(map(package_name, requirements))
    _check_uv_settings(settings, names, is_static=is_static)
    sources = [*options, *({key: s[key]} for s in settings for key in _SOURCE_SETTINGS if key in s)]
    tools = _table(project.pyproject, "tool")
    _check_poetry_paths(tools, names)
    is_repeated = options or "index" in _table(tools, "uv")
    other_indexes = () if is_repeated else tuple(_list_other_indexes(tools, names))
    overrides = [(key, uv[key]) for uv in settings for key in _OVERRIDES if uv.get(key)]
    extras = [f"--extra={extra}" for extra in project.settings.extras]
    inputs = [*sources, *overrides, *other_indexes]
    return Declaration(
        Dependencies(tuple(sorted(requirements)), tuple(sorted(constraints))),
        tuple(options),
        ("pyproject.toml", *extras) if is_static else (),
        json.dumps([*inputs, *extras], sort_keys=True, default=str) if inputs else "",
        any(line.startswith(("-i", "--index-url")) for line in options)
        or any(map(_sets_default_index, settings)),
        tuple(dict(overrides)),
        other_indexes,
    )


def describe_omitted_extras(project: ProjectFolder) -> Iterator[str]:
    """Yield a note if the project has optional dependencies and selects none."""
    extras = _table(project.pyproject, "project", "optional-dependencies")
    if extras and "extras" not in project.settings.model_fields_set:
        yield (
            f"left out (optional dependencies): {', '.join(extras)}; to install one, set "
            f'extras = ["{next(iter(extras))}"] in [tool.roost]'
        )


def describe_how_to_require(project: ProjectFolder) -> str:
    """Return the instruction to declare another dependency, with `{}` for its name."""
    if _table(project.pyproject, "project").get("dependencies"):
        return 'add "{}" to `dependencies` in pyproject.toml'
    if (setup := find_setup_file(project)) and read_install_requires(setup):
        return f"add {{}} to `install_requires` in {setup.name}"
    return "add the line `{}` to requirements.txt"


def _validate(source: str, text: str) -> str:
    if text.startswith("-"):
        raise ProjectError(
            f"{source}: remove the installer option {re.split('[ =]', text)[0]}; devices install "
            "only wheels from an index"
        )
    try:
        return str(Requirement(check_requirement(text)))
    except ValueError as error:
        reason = str(error).splitlines()[0]
        raise ProjectError(
            f"{source}: cannot require {text!r:.100}: {reason}. Use a name such as numpy>=2"
        ) from None


def _declared(project: ProjectFolder, settings: list[_Table]) -> Iterator[tuple[str, str, bool]]:
    """Yield the file and text of each requirement, and whether it is only a constraint."""
    table, file = _table(project.pyproject, "project"), project.path / "requirements.txt"
    listed, extras = _list(table, "dependencies"), list(project.settings.extras)
    if not listed and file.is_file():
        yield from _flatten(file, set(), is_constraint=False)
    elif not listed and (
        "poetry" in _table(project.pyproject, "tool") or "dependencies" in _list(table, "dynamic")
    ):
        raise ProjectError(
            "pyproject.toml: list the `dependencies` under [project], or add a requirements.txt"
        )
    optional = _table(table, "optional-dependencies")
    for extra in extras:
        if extra not in optional:
            raise ProjectError(
                f"pyproject.toml: unknown extra {extra!r}; defined: {', '.join(optional) or 'none'}"
            )
        for text in map(str, _list(optional, extra)):
            if package_name(text) == canonicalize_name(str(table.get("name"))):
                extras += sorted(Requirement(text).extras - set(extras))
            else:
                listed.append(text)
    yield from (("pyproject.toml", str(text).strip(), False) for text in listed)
    for text in (text for uv in settings for text in _list(uv, "constraint-dependencies")):
        yield "constraint-dependencies", str(text), True


def _flatten(
    file: Path, seen: set[tuple[Path, bool]], *, is_constraint: bool
) -> Iterator[tuple[str, str, bool]]:
    """Yield a file's lines with its includes. uv's output lacks the declared version ranges."""
    if (file, is_constraint) in seen:
        return
    seen.add((file, is_constraint))
    for line in "\n".join(read_lines(file)).replace("\\\n", " ").splitlines():
        text = _IGNORED.sub("", line).strip()
        if included := _INCLUDE.fullmatch(text):
            other = (file.parent / included[2]).resolve()
            yield from _flatten(other, seen, is_constraint=is_constraint or bool(included[1]))
        elif text:
            yield file.name, text, is_constraint


def _read_uv_settings(project: ProjectFolder) -> Iterator[_Table]:
    """Yield the uv settings of the project and of its workspace, innermost first."""
    for folder in (project.path, *project.path.parents):
        settings = _table(_read_toml(folder / "pyproject.toml"), "tool", "uv")
        members = _list(_table(settings, "workspace"), "members")
        if folder == project.path or any(project.path.match(str(folder / str(m))) for m in members):
            yield from (_read_toml(folder / "uv.toml"), settings)


def _check_uv_settings(settings: list[_Table], names: Collection[str], *, is_static: bool) -> None:
    sources = {name: s for uv in reversed(settings) for name, s in _table(uv, "sources").items()}
    for name, source in sources.items():
        if canonicalize_name(name) not in names:
            continue
        entries = source if isinstance(source, list) else [source]
        if not all(isinstance(entry, dict) and "index" in entry for entry in entries):
            raise _path_error("tool.uv.sources", name)
        if not is_static:
            raise ProjectError(
                f"pyproject.toml: uv applies the source of {name} only if [project] has a `name`, "
                "a `version` and its `dependencies`; add them"
            )


def _check_poetry_paths(tools: _Table, names: Collection[str]) -> None:
    """Refuse sources that uv does not read, since it would take a public namesake instead."""
    for name, source in _table(tools, "poetry", "dependencies").items():
        for entry in source if isinstance(source, list) else [source]:
            is_direct = isinstance(entry, dict) and entry.keys() & {"path", "git", "url", "file"}
            if is_direct and canonicalize_name(name) in names:
                raise _path_error("tool.poetry.dependencies", name)


def _list_other_indexes(tools: _Table, names: Collection[str]) -> Iterator[str]:
    """Yield the URLs of the sources that Poetry or PDM may prefer to PyPI for these packages."""
    selected = [
        entry.get("source")
        for name, source in _table(tools, "poetry", "dependencies").items()
        for entry in (source if isinstance(source, list) else [source])
        if isinstance(entry, dict) and canonicalize_name(name) in names
    ]
    for source in (s for tool in ("poetry", "pdm") for s in _list(_table(tools, tool), "source")):
        if isinstance(source, dict) and "url" in source and "//pypi.org/" not in str(source["url"]):
            is_fallback = source.get("priority") in ("explicit", "supplemental")
            if not is_fallback or source.get("name") in selected:
                yield str(source["url"])


def _path_error(table: str, name: str) -> ProjectError:
    return ProjectError(
        f"pyproject.toml: [{table}] takes {name} from a path or URL, which devices cannot do; "
        "copy its code into the project, or publish a wheel"
    )


def _sets_default_index(uv: _Table) -> bool:
    is_named = any(isinstance(index, dict) and index.get("default") for index in _list(uv, "index"))
    return is_named or "index-url" in {*uv, *_table(uv, "pip")}


def _read_toml(file: Path) -> _Table:
    try:
        return read_toml(file.read_bytes())[0]
    except (OSError, InvalidTomlError):  # uv reports an invalid file if it needs it.
        return {}


def _table(table: _Table, *keys: str) -> _Table:
    for key in keys:
        table = value if isinstance(value := table.get(key), dict) else {}
    return table


def _list(table: _Table, key: str) -> list[Any]:
    if not isinstance(value := table.get(key, []), list):
        raise ProjectError(f"pyproject.toml: `{key}` must be a list")
    return list(value)
