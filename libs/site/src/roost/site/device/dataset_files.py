"""Finding everything that a proplet stores about one dataset (OWNER-020)."""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import Final

from roost.chassis.files import safe_filename
from roost.chassis.installed_purposes import load_purposes
from roost.proplet.adapters.checkpoints import checkpoint_name
from roost.proplet.adapters.data.mounts import find_mounts
from roost.proplet.adapters.logs.egress_log import read_egress_log
from roost.proplet.adapters.service_state import SERVICES_DIR, read_state_folders
from roost.proplet.adapters.task_folders import TaskFolders
from roost.proplet.guest.derived_cache import DERIVED_DIR, read_sources
from roost.proplet.guest.persistent_storage import KEPT_DIR, storage_name
from roost.proplet.runtimes.program.failed_tasks import FAILED_DIR, FailedTasks
from roost.proplet.runtimes.program.layers import LAYERS_DIR, read_layers
from roost.proplet.runtimes.program.workspace import CHANGES_DIR, HOMES_DIR, home_name
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.site.device.allowed_programs import read_programs
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import read_rules
from roost.site.device.project_approvals import DeviceProjects

_MAX_COMBINED: Final = 3
_MAX_COMBINED_NAMES: Final = 32
_UNKNOWN: Final = "that may come from it"


@dataclass(frozen=True)
class RemovalItem:
    """A file or folder to delete.

    Attributes:
        what: A description of its content.
        path: Its path.
        is_guess: Whether it is included only because its datasets are unknown.
    """

    what: str
    path: Path
    is_guess: bool = False


def find_derived_files(proplet: LocalProplet, dataset: str, source: Path) -> Iterator[RemovalItem]:
    """Yield what tasks have stored after reading a dataset, whose resolved folder is `source`.

    Where the stored name does not reveal the datasets, the item is included, and described so.
    """
    state, programs = proplet.state, proplet.state / "programs"
    sets = _list_mount_sets(proplet, dataset)
    yield from _find_kept(proplet, dataset, sets)
    yield from _find_checkpoints(proplet, [mounts for mounts in sets if dataset in mounts])
    for entry in _list(state / DERIVED_DIR):
        paths = read_sources(entry)
        if any(Path(path).is_relative_to(source) for path in paths):
            yield RemovalItem("a program's cache", entry)
    yield from _find_layers(proplet, dataset)
    homes = {home_name(mounts): dataset in mounts for mounts in sets}
    services = read_state_folders(programs, dataset)
    for root in (programs / HOMES_DIR, programs / CHANGES_DIR):
        for home in (home for program in _list(root) for home in _list(program)):
            if home.relative_to(root).as_posix() in services:
                yield RemovalItem("a service's state", home)
            elif home.parent.name != SERVICES_DIR and homes.get(
                home.name, safe_filename(dataset) in home.name.split("+")
            ):
                yield RemovalItem("a program's files", home)
    failed = FailedTasks(state / FAILED_DIR)
    for task in failed.read():
        if dataset in task.mounts:
            yield RemovalItem("a failed task's record", failed.inputs(task.task_id).parent)


def _list(folder: Path) -> list[Path]:
    """Return a folder's entries. Unlike `glob`, raise an error for a lack of permission."""
    with suppress(FileNotFoundError, NotADirectoryError):
        return sorted(folder.iterdir())
    return []


def _list_mount_sets(proplet: LocalProplet, dataset: str) -> list[tuple[str, ...]]:
    """Return the sets of datasets that a task is likely to have read together."""
    names = {dataset, *find_mounts(proplet.data), *(g.mount for g in read_rules(proplet.rules))}
    most = _MAX_COMBINED if len(names) <= _MAX_COMBINED_NAMES else 1
    return [mounts for size in range(most + 1) for mounts in combinations(names, size)]


def _list_programs(proplet: LocalProplet) -> set[str]:
    """Return the identities of the guests, programs and projects that this device knows."""
    known = {digest for p in load_purposes() for digest in (p.guest, *p.released)}
    known.update(image for grant in read_rules(proplet.rules) for image in grant.images)
    known.update(version.digest for version in DeviceProjects(proplet).versions())
    known.update(PROGRAM_SCHEME + name for file in proplet.programs for name in read_programs(file))
    sent = (entry for entry in read_egress_log(proplet.state) if isinstance(entry, tuple))
    return known | {record.program for _, record in sent if record.program}


def _find_checkpoints(proplet: LocalProplet, sets: list[tuple[str, ...]]) -> Iterator[RemovalItem]:
    """Yield the checkpoints of the unfinished tasks that mounted one of these sets of datasets."""
    attempts = TaskFolders(proplet.state / "tasks").all_attempts()
    if not (paths := [path for attempt in attempts for path in _list(attempt.root)]):
        return
    names = {checkpoint_name(program, m) for program in _list_programs(proplet) for m in sets}
    yield from (RemovalItem("a task's checkpoint", path) for path in paths if path.name in names)


def _find_kept(
    proplet: LocalProplet, dataset: str, sets: list[tuple[str, ...]]
) -> Iterator[RemovalItem]:
    """Match the hashed names of kept state against the guests that this device knows."""
    if not (folders := _list(proplet.state / KEPT_DIR)):
        return
    guests = _list_programs(proplet)
    wanted = {folder.stem for folder in folders}
    known = {
        name: dataset in mounts
        for guest in guests
        for mounts in sets
        if (name := storage_name(guest, mounts)) in wanted
    }
    for folder in folders:
        if known.get(folder.stem):
            yield RemovalItem(
                "what built-in training or another program saved between tasks", folder
            )
        elif folder.stem not in known and folder.suffix[1:].isdecimal():
            yield RemovalItem(f"data saved between tasks {_UNKNOWN}", folder, is_guess=True)


def _find_layers(proplet: LocalProplet, dataset: str) -> Iterator[RemovalItem]:
    root = proplet.state / "programs" / LAYERS_DIR
    if not _list(root):
        return
    records = [version.record for version in DeviceProjects(proplet).versions()]
    unrelated = {r.name for r in records} - {r.name for r in records if dataset in r.datasets}
    for layer in read_layers(root):
        record, what = (
            layer.record,
            f"the files written by the project in {json.dumps(layer.record.series)}",
        )
        if record.datasets is None and record.program not in unrelated:
            what = f"{what}, with files {_UNKNOWN}"
        elif dataset not in (record.datasets or ()):
            continue
        paths = (layer.folder, layer.mounts_folder)
        is_guess = record.datasets is None
        yield from (RemovalItem(what, path, is_guess) for path in paths if os.path.lexists(path))
