"""The folders of workload bindings that a command works with.

The user's bindings, in `./workloads` by default, are added to the built-in ones. In a clone those
are in its `workloads` folder. An installed package keeps copies of them in the state folder.
"""

import hashlib
import json
import os
from collections.abc import Collection, Sequence
from pathlib import Path

from roost.chassis.files import write_atomic
from roost.client.errors import UsageError
from roost.manager.binding_layers import BindingLayers
from roost.manager.bindings import InvalidBindingsError, binding_files
from roost.protocol.round.topics import ROUND_START
from roost.site.state_dir import StateDir
from roost.wire.topic import matches

DEFAULT_FOLDER = Path("workloads")
_PACKAGED = Path(__file__).with_name("workloads")
"""The bindings shipped in the package. This folder does not exist in a source checkout."""
SOURCE_CHECKOUT = Path(__file__).resolve().parents[5] / "workloads"
_COPIED = ".copied.json"
"""The file next to the copies that records each file's SHA-256 at the time it was copied."""


def find_workload_folders(
    given: str | None,
    state: StateDir | None = None,
    *,
    builtin: bool = True,
    how: str = "with --workloads",
) -> BindingLayers:
    """Return the folders of workload bindings for a Roost that starts now.

    Args:
        given: The user's folder; None means ROOST_WORKLOADS, else `./workloads`, which may be
            created later. If that has no bindings, the site's last folder is used if it has any.
        state: Receives copies of the packaged bindings; None reads them from the package.
        builtin: Whether to include the built-in bindings.
        how: How the user names a folder, for the error message.

    Raises:
        UsageError: If the given folder does not exist, or there is no folder at all.
    """
    given = given or os.environ.get("ROOST_WORKLOADS")
    base = _builtin_folder(state) if builtin else None
    if given or base is None:
        return BindingLayers(require_bindings_folder(given or DEFAULT_FOLDER, how), base)
    return BindingLayers(_last_folder(state) or DEFAULT_FOLDER.absolute(), base)


def _last_folder(state: StateDir | None) -> Path | None:
    """Return the bindings that a start from another directory would otherwise cancel, or None."""
    instance = None if state is None or binding_files(DEFAULT_FOLDER) else state.read_instance()
    if instance is None or not instance.workloads:
        return None
    folder = Path(instance.workloads[0])
    return folder if binding_files(folder) else None


def require_bindings_folder(folder: str | Path, how: str = "with --workloads") -> Path:
    """Return the absolute path of a folder of bindings.

    Raises:
        UsageError: If it does not exist. The message says `how` to name another one.
    """
    path = Path(folder).absolute()
    if not path.is_dir():
        raise UsageError(f"no folder of workload bindings at {path}: specify one {how}")
    return path


def _builtin_folder(state: StateDir | None) -> Path | None:
    if _PACKAGED.is_dir():
        return _PACKAGED if state is None else copy_builtin_bindings(_PACKAGED, state.workloads)
    return SOURCE_CHECKOUT if SOURCE_CHECKOUT.is_dir() else None


def active_workload_folders(state: StateDir) -> BindingLayers | None:
    """Return the workload binding folders of the running `roost up`; None if none is running."""
    instance = state.read_instance()
    if instance is None or not instance.workloads or state.running_pid() is None:
        return None
    return BindingLayers(*map(Path, instance.workloads))


def describe_binding_folders(folders: Sequence[str]) -> str:
    """Format a line that names the user's workload bindings folder and any built-in one."""
    builtin = "".join(f", added to the built-in ones in {folder}" for folder in folders[1:])
    return f"workload bindings: {folders[0]}{builtin}"


def startup_warnings(layers: BindingLayers) -> list[str]:
    """Return the warnings about workload bindings that `roost up` prints at startup."""
    try:
        bindings, warnings = layers.resolve()
    except InvalidBindingsError:
        return []
    topics = [rule.topic for rule in bindings.launches]
    missing = filter(None, [missing_round_binding_warning(topics)])
    return [*warnings, *missing]


def missing_round_binding_warning(launch_topics: Collection[str]) -> str | None:
    """Return a warning if no workload binding launches tasks when a round starts."""
    if any(matches(topic, ROUND_START.template) for topic in launch_topics):
        return None
    source = _builtin_folder(None) or DEFAULT_FOLDER
    return (
        f"no binding handles {ROUND_START.template}, so federated rounds cannot run. To enable "
        f"them, copy federated-learning.toml from {source} into the manager's folder of bindings "
        "and run `roost workload reload`"
    )


def copy_builtin_bindings(packaged: Path, folder: Path) -> Path:
    """Copy the built-in workload bindings into a folder, and return the folder.

    Files that the user changed or removed are left alone; unchanged ones are updated.
    """
    folder.mkdir(parents=True, exist_ok=True)
    record = folder / _COPIED
    copied: dict[str, str] = json.loads(record.read_text()) if record.exists() else {}
    for source in sorted(packaged.glob("*.toml")):
        content, copy = source.read_bytes(), folder / source.name
        current = _sha256(copy.read_bytes()) if copy.exists() else None
        newest = _sha256(content)
        # Both are None for a new file. A current but unrecorded copy is from an interrupted run.
        if current in {copied.get(source.name), newest}:
            write_atomic(copy, content)
            copied[source.name] = newest
    write_atomic(record, f"{json.dumps(copied, indent=1)}\n".encode())
    return folder


def _sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
