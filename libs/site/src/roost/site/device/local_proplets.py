"""The proplets on this machine, and the files that they read."""

import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from roost.chassis.compose import is_in_compose_container
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.proplet.file_names import PROGRAMS_FILE_NAME, RULES_FILE_NAME
from roost.site.state_dir import StateDir
from roost.updater import SETTINGS_FILE_NAME
from roost.updater.settings_file import parse_settings
from roost.wire.notes import Note

_TRUE_VALUES: Final = ("1", "on", "t", "true", "y", "yes")
"""The texts that a proplet's settings read as true."""


@dataclass(frozen=True)
class LocalProplet:
    """A proplet whose files are on this machine.

    Attributes:
        name: Its id.
        state: Its state folder.
        rules: The file with its data rules.
        programs: The files with the programs that it may run.
        data: Its data folder.
        settings: The `ROOST_…` variables of an enrolled device; empty for other proplets.
        trusts_by_setting: Whether it runs with `ROOST_TRUST_SITE`, as those of `roost up` do.
    """

    name: str
    state: Path
    rules: Path
    programs: tuple[Path, ...]
    data: Path
    settings: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)
    trusts_by_setting: bool = field(default=False, compare=False)

    def broker_login(self) -> dict[str, str]:
        """Return the broker settings of an enrolled device, by field name."""
        from roost.chassis.settings import BrokerSettings  # noqa: PLC0415 - slow to import

        variables = {name: f"ROOST_{name.upper()}" for name in BrokerSettings.model_fields}
        return {name: self.settings[key] for name, key in variables.items() if key in self.settings}


def find_local_proplets(state: StateDir, folder: Path | None = None) -> list[LocalProplet]:
    """Return this machine's proplets: from `roost up`, enrollment and environment variables.

    Args:
        state: The state folder of `roost up`.
        folder: Another place to look: a device's folder, or any folder inside it.
    """
    managed = [_managed_proplet(state, name) for name in state.proplet_names()]
    nearby = (folder.resolve(), *folder.resolve().parents) if folder else ()
    devices = [read_enrolled_device(root) for root in (state.device_dir, Path.cwd(), *nearby)]
    if "ROOST_DATA_DIR" in os.environ and "ROOST_STATE_DIR" in os.environ:
        devices.insert(0, proplet_from_settings(os.environ, Path.cwd()))
    by_state: dict[Path, LocalProplet] = {}
    for proplet in (*managed, *filter(None, devices)):
        by_state.setdefault(proplet.state.resolve(), proplet)
    return list(by_state.values())


def get_local_proplet(state: StateDir, name: str) -> LocalProplet:
    """Return the proplet with this id or, if there is none, where `roost up` would put it."""
    require_id("proplet", name)
    matches = (proplet for proplet in find_local_proplets(state) if proplet.name == name)
    return next(matches, _managed_proplet(state, name))


def read_enrolled_device(root: Path) -> LocalProplet | None:
    """Return the device that enrolled with this folder; None if none did, or it is unreadable."""
    try:
        text = (root / SETTINGS_FILE_NAME).read_text("utf-8", "replace")
    except OSError:
        return None
    try:
        settings = {k: v for k, v in parse_settings(text).items() if k.startswith("ROOST_")}
    except ValueError as error:
        raise UsageError(
            f"cannot read {root / SETTINGS_FILE_NAME}: {error}; fix its quotes"
        ) from error
    return replace(proplet_from_settings(settings, root), settings=settings)


def require_enrolled_device(root: Path) -> LocalProplet:
    """Return the device that enrolled with this folder, or raise `UsageError`."""
    if (device := read_enrolled_device(root)) is None:
        raise UsageError(f"no device is enrolled in {root}, or reading it needs sudo")
    return device


def unused_data_folder_warning(state: StateDir, folder: Path) -> Note | None:
    """Return a warning if this machine is an enrolled device that reads another data folder."""
    device = read_enrolled_device(state.device_dir)
    if device is None or folder.resolve() in {
        p.data.resolve() for p in find_local_proplets(state, folder)
    }:
        return None
    return Note.warning(
        f"no proplet found on this machine reads {folder}; {device.name} reads "
        f"{device.data}. Repeat the command without --data-dir to import there"
    )


def unused_rules_file_warning(state: StateDir, file: Path) -> Note | None:
    """Return a warning if no proplet reads its data rules from this file, else None."""
    return _unread_warning(state, file, "ROOST_MOUNT_RULES", lambda proplet: [proplet.rules])


def unused_programs_file_warning(state: StateDir, file: Path) -> Note | None:
    """Return a warning if no proplet reads its programs from this file, else None."""
    return _unread_warning(state, file, "ROOST_PROGRAMS", lambda proplet: proplet.programs)


def _unread_warning(
    state: StateDir, file: Path, setting: str, files_of: Callable[[LocalProplet], Iterable[Path]]
) -> Note | None:
    proplets = find_local_proplets(state, file.parent) + find_local_proplets(
        state, file.resolve().parent
    )
    proplets.append(_managed_proplet(state, file.absolute().parent.parent.name))
    proplets = [proplet for proplet in proplets if _will_run(state, proplet)]
    read = {path.resolve(): proplet.name for proplet in proplets for path in files_of(proplet)}
    if file.resolve() in read:
        return None
    others = "".join(f"; {name} reads {path}" for path, name in list(read.items())[-3:])
    return Note.warning(
        f"{file} has no effect, because no proplet found on this machine reads it"
        f"{others}. Repeat the command with the proplet's file, or set its {setting} to this one"
    )


def _will_run(state: StateDir, proplet: LocalProplet) -> bool:
    """Return whether a proplet is expected to run, rather than being a misspelled id.

    A misspelled id leaves a folder that holds nothing but a data rule.
    """
    name = proplet.name
    if (
        proplet != _managed_proplet(state, name)
        or state.will_start_proplet(name)
        or name in state.known_proplets()
    ):
        return True
    return any(path.is_dir() for path in proplet.rules.parent.glob("*"))


def _managed_proplet(state: StateDir, name: str) -> LocalProplet:
    programs = (state.programs_of(name), state.programs)
    folder = state.proplet(name)
    rules, data = state.mount_rules(name), folder / "data"
    # Its own credentials show that `roost up` does not start it, unless that has run here.
    is_separate = os.path.exists(folder / "roost.env") and state.read_instance() is None  # noqa: PTH110 - never raises
    trusts = is_in_compose_container() or not is_separate
    return LocalProplet(name, folder / "state", rules, programs, data, trusts_by_setting=trusts)


def proplet_from_settings(settings: Mapping[str, str], root: Path) -> LocalProplet:
    """Return the proplet that settings describe. Relative paths start at `root`."""
    data = root / settings.get("ROOST_DATA_DIR", "data")
    programs = filter(None, settings.get("ROOST_PROGRAMS", "").split(os.pathsep))
    return LocalProplet(
        settings.get("ROOST_PROPLET_ID", "board"),
        root / settings.get("ROOST_STATE_DIR", "state"),
        root / (settings.get("ROOST_MOUNT_RULES") or data.absolute() / RULES_FILE_NAME),
        tuple(root / path for path in programs) or (data / PROGRAMS_FILE_NAME,),
        data,
        trusts_by_setting=settings.get("ROOST_TRUST_SITE", "").lower() in _TRUE_VALUES,
    )
