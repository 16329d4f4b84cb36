"""Reading a project folder: its files, entry point and settings. Nothing is run or resolved."""

import re
import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from pydantic import BaseModel, ConfigDict, ValidationError
from roost.chassis.toml import InvalidTomlError, read_toml
from roost.client.errors import UsageError
from roost.client.projects.attachments import (
    LocalAttachments,
    collect_attachments,
    find_large_files,
)
from roost.client.projects.experiment_settings import find_table, remove_experiment_settings
from roost.client.projects.hub_models import HubModel
from roost.client.projects.selection import NO_LONGER_PACKED, select_files
from roost.client.state.service_faults import Notify
from roost.protocol.task.projects import MAX_BUNDLE_FILES
from roost.wire.ids import Id
from roost.wire.message import summarize_validation_error
from roost.wire.name_lists import abbreviate_names
from roost.wire.refusal import RejectedError
from roost.wire.spelling import check_fields, model_fields

_IMPORTS_TRAIN: Final = re.compile(
    rb"(^|;|\xef\xbb\xbf)[ \t]*(import [^#\n]*\broost\.train\b|from roost\.train\b"
    rb"|from roost import [^#\n]*\btrain\b)",
    re.MULTILINE,
)
_IMPORT: Final = re.compile(rb"^[ \t]*(?:import|from) ([^#\n]*)", re.MULTILINE)
_CALLS_DATA_FOLDER: Final = re.compile(rb"^[^#\n]*\bdata_folder\(", re.MULTILINE)
_NO_ENTRY: Final = re.compile(r"(.*/)?(setup|conftest|__init__|test_[^/]*)\.py|tests?/.*")
_MAX_NAMES_SHOWN: Final = 20


class ProjectSettings(BaseModel):
    """The optional `[tool.roost]` table of pyproject.toml."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    entry: str | None = None
    include: tuple[str, ...] = ()
    extras: tuple[str, ...] = ()
    datasets: tuple[Id, ...] = ()
    network: bool = False
    gpu: bool = False
    args: tuple[str, ...] | None = None
    vary: dict[str, Any] = {}
    models: tuple[HubModel, ...] = ()
    large_files: tuple[str, ...] = ()


@dataclass(frozen=True)
class ProjectFolder:
    """The part of a folder that devices receive.

    Attributes:
        path: The folder's absolute path.
        name: The project's name, which is also a valid model name.
        files: The content of the selected files, by relative POSIX path.
        left_out: The reason for each path that is not selected.
        entry: The relative path of the script to run.
        is_training: Whether the project imports `roost.train`.
        settings: Its `[tool.roost]` table.
        pyproject: All of its pyproject.toml; empty if it has none.
        large_files: The relative paths of the files that are sent by digest.
    """

    path: Path
    name: str
    files: Mapping[str, bytes]
    left_out: Mapping[str, str]
    entry: str
    is_training: bool
    settings: ProjectSettings
    pyproject: Mapping[str, Any]
    large_files: Sequence[str] = ()

    def collect_attachments(self, note: Notify) -> LocalAttachments | None:
        """Locate and hash the base models and large files. Return None if there are none."""
        return collect_attachments(self.path, self.large_files, self.settings.models, note)

    @property
    def uses_data_folder(self) -> bool:
        """Whether a script appears to call `fl.data_folder`. The call may never run."""
        return calls_data_folder(self.files)

    # Stored: 0.3.0
    @property
    def left_out_warning(self) -> str | None:
        """The warning about files that earlier releases packed and no rule decides on, or None."""
        paths = [path for path, reason in self.left_out.items() if reason == NO_LONGER_PACKED]
        if not paths:
            return None
        return (
            f"project {self.name} runs without {abbreviate_names(paths)}, which "
            "Roost 0.3.0 packed. If a file is configuration, add it to `include` under "
            "[tool.roost] in pyproject.toml; otherwise add it to .gitignore"
        )

    def describe(self) -> Iterator[str]:
        """Yield lines that list the packed files, and the others grouped by reason."""
        yield f"packed: {', '.join(self.files)}"
        for reason in sorted(set(self.left_out.values())):
            paths = [path for path, cause in self.left_out.items() if cause == reason]
            if reason == NO_LONGER_PACKED:
                yield f"left out ({reason}): {', '.join(paths[:MAX_BUNDLE_FILES])}"
                continue
            hint = "; `fl.data_folder` locates each device's own" if reason == "data" else ""
            yield f"left out ({reason}): {abbreviate_names(paths, _MAX_NAMES_SHOWN)}{hint}"


def calls_data_folder(files: Mapping[str, bytes]) -> bool:
    """Return whether a script among a project's files appears to call `fl.data_folder`."""
    scripts = (content for name, content in files.items() if name.endswith(".py"))
    return any(map(_CALLS_DATA_FOLDER.search, scripts))


def is_project_folder(folder: Path) -> bool:
    """Return whether a folder holds a training project, judging by its top-level files only.

    It does if its pyproject.toml names an entry point, or if it has a manifest and a script that
    imports `roost.train`. Most folders with a pyproject.toml are unrelated to Roost.
    """
    config = folder / "pyproject.toml"
    with suppress(OSError, InvalidTomlError):
        if find_table(read_toml(config.read_bytes())[0], ("tool", "roost", "entry")):
            return True
    with suppress(OSError):
        if config.is_file() or (folder / "requirements.txt").is_file():
            scripts = filter(Path.is_file, folder.glob("*.py"))
            return any(_IMPORTS_TRAIN.search(script.read_bytes()) for script in scripts)
    return False


def _missing_folder_hint(folder: Path) -> str:
    here = Path.cwd()
    if folder.name == here.name and is_project_folder(here):
        return f"you are already in {here.name}, so use `.` instead"
    return "specify the project's folder"


def read_project(folder: Path, settings_file: Path | None = None) -> ProjectFolder:
    """Select a project's files and find its entry point.

    Experiment settings are left out: `[tool.roost.experiment]` in any TOML file, and all of
    `settings_file` if it has no such table.

    Raises:
        UsageError: If the folder is not a project, is too large, or has no obvious entry point.
    """
    path = folder.expanduser().resolve()
    if not path.is_dir():
        raise UsageError(f"{folder} is not a folder; {_missing_folder_hint(folder)}")
    config = path / "pyproject.toml"
    if not config.is_file() and not (path / "requirements.txt").is_file():
        if (path / "setup.py").is_file():
            raise UsageError(
                f"{folder} is not a project, because Roost does not run setup.py: create "
                f"{folder / 'requirements.txt'} with the packages of `install_requires`, one per "
                "line, or leave that file empty if there are none"
            )
        raise UsageError(
            f"{folder} is not a project: add a pyproject.toml or a requirements.txt, which may be "
            "empty"
        )
    try:
        pyproject = read_toml(config.read_bytes())[0] if config.is_file() else {}
        if not all(isinstance(pyproject.get(key, {}), dict) for key in ("project", "tool")):
            raise UsageError(f"{config}: `project` and `tool` must be tables")
        settings = _parse_settings(pyproject.get("tool", {}).get("roost", {}))
        selected, left_out = select_files(path, settings.include)
        files = remove_experiment_settings(selected, path, settings_file)
        left_out |= {name: "experiment settings" for name in selected if name not in files}
        large = find_large_files(path, settings.large_files, files)
    except InvalidTomlError as error:
        raise UsageError(f"{config}:{error.line}: {error.text}") from None
    except RejectedError as error:
        raise UsageError(f"{config}: [tool.roost]: {error.detail}") from None
    except ValidationError as error:
        raise UsageError(f"{config}: [tool.roost]: {summarize_validation_error(error)}") from None
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot pack {folder}: {error}") from None
    sources = {name: content for name, content in files.items() if name.endswith(".py")}
    entry = Path(settings.entry).as_posix() if settings.entry else _find_entry(sources)
    if entry not in sources:
        reason = f"is left out ({left_out[entry]})" if entry in left_out else "is not a script here"
        raise UsageError(f"{config}: the entry point {entry!r} {reason}")
    title = str(pyproject.get("project", {}).get("name") or path.name)
    title = unicodedata.normalize("NFKD", title).encode("ascii", "ignore").decode()
    name = re.sub(r"[^A-Za-z0-9]+", "-", title).strip("-")[:32] or "project"
    sent = {*large, *(f"{parent.as_posix()}/" for file in large for parent in Path(file).parents)}
    left_out = {file: reason for file, reason in left_out.items() if file not in sent}
    is_training = any(map(_IMPORTS_TRAIN.search, sources.values()))
    return ProjectFolder(
        path, name, files, left_out, entry, is_training, settings, pyproject, large
    )


def _parse_settings(table: object) -> ProjectSettings:
    """Validate `[tool.roost]`, apart from `experiment`, which only commands read."""
    check_fields(table, {**model_fields(ProjectSettings), "experiment": {}})
    if isinstance(table, dict):
        table = {name: value for name, value in table.items() if name != "experiment"}
    return ProjectSettings.model_validate(table)


def find_entry_candidates(sources: Mapping[str, bytes]) -> list[str]:
    """Return the most plausible entry points among a project's files; one if it is obvious."""
    scripts = [name for name in sources if name.endswith(".py") and not _NO_ENTRY.fullmatch(name)]
    trainers = [name for name in scripts if _IMPORTS_TRAIN.search(sources[name])]
    imported: set[str] = set()
    for name in scripts:
        lines = b" ".join(_IMPORT.findall(sources[name])).decode(errors="replace")
        lines = re.sub(r"\broost(\.| import )train\b", "", lines)
        imported |= set(re.findall(r"\w+", lines)) - {Path(name).stem}
    roots = [name for name in scripts if Path(name).stem not in imported]
    usual = ("main.py", "__main__.py", "train.py")
    training_roots = [name for name in roots if name in trainers]
    candidates = (
        training_roots
        or [name for name in roots if name in usual]
        or [name for name in scripts if name in usual]
        or [name for name in scripts if name in roots or name in trainers]
    )
    for choice in (candidates, [name for name in candidates if name in usual]):
        if len(choice) == 1:
            return choice
    return candidates or scripts


def _find_entry(sources: Mapping[str, bytes]) -> str:
    """Return the only plausible script."""
    candidates = find_entry_candidates(sources)
    if len(candidates) == 1:
        return candidates[0]
    names = abbreviate_names(candidates, _MAX_NAMES_SHOWN) or "no Python scripts"
    raise UsageError(
        f'cannot choose the entry point of the project ({names}): set entry = "FILE.py" under '
        "[tool.roost] in pyproject.toml"
    )
