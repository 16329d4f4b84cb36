"""Withdrawing a dataset from a device, with everything derived from it (OWNER-020 ff.).

Each item is first renamed into a hidden folder and deleted there, so no task sees a part of it,
and a repeated removal finds whatever an interrupted one has left.
"""

import errno
import json
import os
import re
import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from roost.chassis.file_locks import open_for_locking, try_lock
from roost.chassis.files import sync
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.proplet.adapters.data.mounts import find_mounts
from roost.proplet.adapters.data.readers import record_removal
from roost.proplet.adapters.data.rules_file import LOCAL_BROKER_FILE_NAME
from roost.proplet.adapters.input_faults import faults_file
from roost.proplet.adapters.owner_requests import OwnerRequest
from roost.proplet.adapters.sidecars import SIDECAR_SUFFIX, sidecar_log
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.site.collection.broker_session import end_session
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.device.dataset_files import RemovalItem, find_derived_files
from roost.site.device.dataset_returns import REMOVED, store_returned_datasets
from roost.site.device.decision_history import noting, record_event
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import read_rules
from roost.site.device.offered_folders import is_offered
from roost.site.device.private_files import write_private
from roost.site.device.proplet_requests import is_running, request_from_proplet
from roost.tables import TableError
from roost.tables.folder import history_directory
from roost.tables.history import lock_table
from roost.tables.mappings.stored_mapping import TableMapping, mapping_file

_STOP_TIMEOUT_S: Final = 60.0
_POLL_S: Final = 0.05
_INTERRUPTED: Final = "its removal was interrupted; remove it again to delete the rest"
_SOURCE: Final = "source"
"""The file in which a removal stores the dataset's resolved folder, for finding its caches."""


@dataclass(frozen=True)
class Removal:
    """The extent of a dataset's removal.

    Attributes:
        dataset: The dataset's name.
        items: The files and folders that are deleted.
        kept: One sentence for each thing that stays.
    """

    dataset: str
    items: tuple[RemovalItem, ...]
    kept: tuple[str, ...]


def find_unlisted_datasets(proplet: LocalProplet) -> dict[str, str]:
    """Return a description of each removable dataset that has no folder or is partly removed."""
    forms = {
        rf"([^.].*){re.escape(SIDECAR_SUFFIX)}|\.([^.].*)\.collection": (
            "a collection without rows"
        ),
        r"\.([^.].*)\.removing": _INTERRUPTED,
    }
    files = sorted(path.name for path in proplet.data.glob("*"))
    present, found = find_mounts(proplet.data), {}
    for form, description in forms.items():
        for match in filter(None, (re.fullmatch(form, file) for file in files)):
            name = next(filter(None, match.groups()))
            if match[0] not in present and (name not in present or description == _INTERRUPTED):
                found[name] = description
    return found


def plan_removal(proplet: LocalProplet, dataset: str) -> Removal:
    """Return what `remove_dataset` would delete now.

    Raises:
        UsageError: If the device stores nothing of the dataset, it contains a mount point, or the
            removal would lift its terms from another dataset with the same files.
    """
    folder = proplet.data / require_id("dataset", dataset)
    with _as_usage_error(dataset):
        own = list(_find_own_files(folder))
        derived = list(find_derived_files(proplet, dataset, _find_source(folder)))
        # Some file systems ignore case, whereas terms and tasks use the exact name.
        is_misspelled = os.path.lexists(folder) and folder not in proplet.data.iterdir()
        if is_misspelled or (not own and all(item.is_guess for item in derived)):
            names = ", ".join(find_mounts(proplet.data)) or "none"
            raise UsageError(f"{proplet.name} has no dataset {dataset!r}; it has: {names}")
        if not folder.is_symlink() and (mounted := _find_mounted_folder(folder)):
            raise UsageError(f"{mounted} is another file system; unmount it, and try again")
        has_terms = any(grant.mount == dataset for grant in read_rules(proplet.rules))
        _refuse_if_aliased(proplet, dataset)
        withheld = _read_withheld_columns(folder)
        inside = [item for item in derived if _is_inside(item.path, proplet.state)]
        kept = [f"{i.path} stays, because a link leads to it." for i in derived if i not in inside]
    if folder.is_symlink():
        reason = "you only offered it" if is_offered(folder) else "the dataset is a link to it"
        kept.insert(0, f"Your folder {folder.resolve()} stays, because {reason}.")
    kept.append(
        f"Your decisions, the terms and the privacy ledger stay, and apply if {dataset!r} is "
        "imported again."
        if has_terms
        else f"Your decisions stay. {dataset!r} gets the default terms if it is imported again."
    )
    if withheld:
        kept.append(
            "Your choice of the id column and of the withheld columns also stays, for an import "
            "of the same kind of data."
        )
    if (collection := _read_collection(CollectionFiles(folder))) and collection.leave_out:
        options = shlex.join(word for n in collection.leave_out for word in ("--leave-out", n))
        kept.append(f"The collection's options do not stay, so repeat `{options}` in a new one.")
    kept.append(
        "Results that tasks have already produced, and their logs, are not recalled, even if the "
        "device has yet to send them."
    )
    return Removal(dataset, (*own, *inside), tuple(kept))


def remove_dataset(proplet: LocalProplet, dataset: str, *, note: str | None = None) -> Removal:
    """Stop a dataset's collector and tasks, delete its files, and return what was deleted.

    Raises:
        UsageError: As for `plan_removal`, or if a file cannot be deleted.
        RoostError: If the proplet does not stop the tasks. A repeated call finishes the removal.
    """
    plan, folder = plan_removal(proplet, dataset), proplet.data / dataset
    trash, state_trash = _trash_of(folder), _trash_of(proplet.state / dataset)
    with _as_usage_error(dataset):
        source, is_resumed = _find_source(folder), trash.exists()
        if trash.is_symlink() or state_trash.is_symlink():
            raise UsageError(f"{trash} or {state_trash} is a link; delete the link, and try again")
        if not is_resumed:
            store_returned_datasets(proplet)
            _record(proplet, "began to remove", dataset, "", note)
        trash.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not is_resumed or os.path.lexists(folder):
            (trash / _SOURCE).write_bytes(os.fsencode(source))
        collection = _read_collection(files := CollectionFiles(folder))
        _stop_collector(files)
        if collection:
            end_session(collection, proplet.rules.with_name(LOCAL_BROKER_FILE_NAME))
        history = history_directory(folder)
        with lock_table(folder) if history.is_dir() and not history.is_symlink() else nullcontext():
            _hide(folder, trash)
        record_removal(proplet.state, dataset)
        if is_running(proplet):
            request = OwnerRequest(action="release", subject=dataset, timeout_s=_STOP_TIMEOUT_S)
            with request_from_proplet(proplet, request):
                pass
        derived = [
            item
            for item in find_derived_files(proplet, dataset, source)
            if _is_inside(item.path, proplet.state)
        ]
        for item in derived:
            _discard(item.path, state_trash)
        for item in _find_own_files(folder):
            if item.path == mapping_file(folder) and (withheld := _read_withheld_columns(folder)):
                write_private(item.path, withheld)
            elif item.path != trash:
                _discard(item.path, trash)
        _empty(state_trash)
        _empty(trash)
        details = "; ".join(dict.fromkeys(item.what for item in plan.items))
        _record(proplet, REMOVED, dataset, details, note)
    return Removal(dataset, tuple(dict.fromkeys((*plan.items, *derived))), plan.kept)


def _record(
    proplet: LocalProplet, action: str, dataset: str, details: str, note: str | None
) -> None:
    with lock_for_edit(proplet.rules) as rules, noting(note):
        record_event(rules, "dataset", action, dataset, details)


def _read_withheld_columns(folder: Path) -> bytes:
    """Return a mapping file with only a dataset's id and withheld columns; empty if it has none."""
    try:
        mapping = TableMapping.load(mapping_file(folder))
    except (TableError, IsADirectoryError):
        return b""
    roles, names = mapping.without_dictionary(), ("leave_out", "analysis_only")
    options = {name: roles.options[name] for name in names if roles.options.get(name)}
    if not (options or mapping.left_out or roles.id):
        return b""
    options.setdefault("leave_out", [])  # An import ignores the id of a mapping without options.
    stored = {"id": roles.id, "left_out": mapping.left_out, "options": options}
    return json.dumps({"v": 1, "kind": mapping.kind, **stored}, indent=1).encode()


def _read_collection(files: CollectionFiles) -> CollectionDeclaration | None:
    """Return the options of a running or stopped collection; None if they are unknown."""
    with suppress(UsageError, OSError):
        return files.read_declaration() or files.read_stopped()
    return None


def _trash_of(folder: Path) -> Path:
    return folder.with_name(f".{folder.name}.removing")


def _find_source(folder: Path) -> Path:
    """Return the resolved folder of a dataset, even if an interrupted removal has hidden it."""
    if not os.path.lexists(folder):
        with suppress(FileNotFoundError):
            if stored := (_trash_of(folder) / _SOURCE).read_bytes():
                return Path(os.fsdecode(stored))
    return Path(os.path.realpath(folder))


def _find_own_files(folder: Path) -> Iterator[RemovalItem]:
    collection = CollectionFiles(folder)
    if folder.is_symlink():
        yield RemovalItem("the link to your folder", folder)
    elif folder.is_dir():  # A file with that name, such as `mounts.toml`, is no dataset.
        yield RemovalItem("the data", folder)
    hidden = {
        history_directory(folder): "removed rows and the record of appends",
        collection.inbox.parent: "pending and rejected readings",
        sidecar_log(collection.declaration): "the collector's log",
        faults_file(collection.declaration): "the collector's faults",
        _trash_of(folder): "the rest of an interrupted removal",
    }
    yield from (RemovalItem(what, path) for path, what in hidden.items() if os.path.lexists(path))
    # A folder with one of these names is another dataset.
    files = {mapping_file(folder): "the column mapping", collection.declaration: "the collection"}
    for path, what in files.items():
        if path.is_file() and path.read_bytes() != (_read_withheld_columns(folder) or None):
            yield RemovalItem(what, path)


def _refuse_if_aliased(proplet: LocalProplet, dataset: str) -> None:
    """Refuse if another dataset would lose its files, or the terms that also bind its tasks."""
    mounts = find_mounts(proplet.data)
    if (own := mounts.pop(dataset, None)) is None:
        return
    guarded = {grant.mount for grant in read_rules(proplet.rules)}
    is_link = (proplet.data / dataset).is_symlink()
    for name, path in mounts.items():
        fix = f"remove {name!r} first"
        if name in guarded and (proplet.data / name).is_symlink():
            fix = f"stop the proplet, delete the link {proplet.data / name}, and try again"
        if not is_link and path.is_relative_to(own):
            raise UsageError(f"the dataset {name!r} consists of files of {dataset!r}; {fix}")
        if dataset in guarded and (own.is_relative_to(path) or path.is_relative_to(own)):
            raise UsageError(
                f"the dataset {name!r} has files of {dataset!r}, and tasks could read them "
                f"without the terms of {dataset!r} after its removal; {fix}"
            )


def _is_inside(path: Path, root: Path) -> bool:
    """Return whether no link on the way to a path leaves a folder."""
    return path.parent.resolve().is_relative_to(root.resolve())


def _stop_collector(files: CollectionFiles) -> None:
    """Delete a collection's declaration, and wait until its sidecar can no longer write."""
    if files.declaration.is_file():
        files.declaration.unlink()
    if not files.lock.exists():
        return
    deadline = time.monotonic() + _STOP_TIMEOUT_S
    with open_for_locking(files.lock) as lock:
        while not try_lock(lock.fileno()):
            if time.monotonic() > deadline:
                raise UsageError(
                    f"the collector of {files.folder.name!r} has not stopped; stop the proplet, "
                    "and repeat this command"
                )
            time.sleep(_POLL_S)


def _hide(folder: Path, trash: Path) -> None:
    """Make a dataset unavailable to new tasks, durably and in one step."""
    if folder.is_symlink() or folder.is_dir():
        folder.rename(Path(mkdtemp(dir=trash), "item"))
        sync(folder.parent)


def _find_mounted_folder(folder: Path) -> str | None:
    """Return a mount point in a folder, whose files are not the device's own; else None."""
    root = folder.resolve()
    with suppress(OSError):  # Only this table shows a bind mount within one file system.
        for line in Path("/proc/self/mounts").read_bytes().splitlines():
            point = os.fsdecode(line.split()[1].replace(b"\\040", b" "))
            if Path(point).is_relative_to(root):
                return point
    return str(folder) if os.path.ismount(folder) else None


def _discard(path: Path, trash: Path) -> None:
    trash.mkdir(mode=0o700, exist_ok=True)
    try:
        path.rename(Path(mkdtemp(dir=trash), "item"))
    except FileNotFoundError:  # The proplet has deleted it.
        return
    except OSError as error:
        if error.errno not in (errno.EXDEV, errno.EACCES):
            raise
        remove_tree(path)


def _empty(trash: Path) -> None:
    """Delete a folder of discarded items. `remove_tree` leaves its own rest beside its argument."""
    if trash.exists():
        while entries := list(trash.iterdir()):
            remove_tree(entries[0])
        trash.rmdir()
        sync(trash.parent)


@contextmanager
def _as_usage_error(dataset: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        fix = "with sudo" if isinstance(error, PermissionError) else "after fixing that"
        raise UsageError(
            f"cannot remove {dataset!r}: {error.filename}: {error.strerror}; repeat this command "
            f"{fix}"
        ) from error
    except TableError as error:
        raise UsageError(f"cannot remove {dataset!r}: {error}") from error
