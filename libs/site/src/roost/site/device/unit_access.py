"""The files that a proplet can read under `roost-proplet@.service`, as an unprivileged user."""

import stat
import sys
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final

from roost.proplet.runtimes.program.config import ProgramEntry
from roost.site import systemd_unit
from roost.site.context import SiteContext
from roost.site.state_dir import StateDir
from roost.site.supervision import Systemd, find_supervisor
from roost.wire.notes import Note

_NEUTRAL_FOLDER: Final = Path("/usr")
"""The working directory of a program that needs none. Every sandbox shows it already."""
# The unit's ProtectHome and PrivateTmp hide these.
_HIDDEN: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108


def is_read_by_units(state: StateDir, files: Collection[Path]) -> bool:
    """Return whether systemd runs a proplet of this site that reads one of these programs files."""
    is_local = any(state.programs_of(name) in files for name in state.proplet_names())
    return is_local and isinstance(find_supervisor(state), Systemd)


def choose_default_folder(call: SiteContext, command: Sequence[str]) -> Path:
    """Return the current folder, unless the unit cannot enter it and the command names no file."""
    current = Path.cwd()
    names = {entry.name for entry in current.iterdir()} | {".", ".."}
    uses_folder = any(word.partition("/")[0] in names for word in command)
    if uses_folder or _is_readable(call.state, current):
        return current
    call.out.note(
        f"roost-proplet@.service cannot read {current}, so the program runs in {_NEUTRAL_FOLDER}; "
        "choose another folder with --folder"
    )
    return _NEUTRAL_FOLDER


def describe_inaccessible_paths(state: StateDir, entry: ProgramEntry) -> Iterator[Note]:
    """Yield a warning if the unit cannot read some of a program's paths."""
    paths = dict.fromkeys((entry.folder, entry.command[0], *entry.read, *entry.write))
    if denied := [path for path in paths if not _is_readable(state, Path(path))]:
        yield Note.warning(
            f"this program's tasks will fail, because roost-proplet@.service cannot read "
            f"{', '.join(denied)}. Move its files to a folder that all users can read, such as "
            "one in /opt, and allow it there"
        )


def describe_inaccessible_data(folder: Path, data: Path) -> Iterator[Note]:
    """Yield a warning if the proplet with this data folder may be unable to read a folder."""
    if sys.platform != "linux":
        return
    real, owner = folder.resolve(), data.stat().st_uid
    is_open = all(path.stat().st_mode & stat.S_IXOTH for path in (real, *real.parents))
    is_unit = data.resolve().is_relative_to("/var/lib")
    is_hidden = is_unit and any(map(real.is_relative_to, _HIDDEN))
    if is_hidden or not (is_open or owner in (0, real.stat().st_uid)):
        yield Note.warning(
            f"the proplet runs as a service or as another user, and cannot read {real}. "
            "Move the folder to a place that it can read, such as /srv, and add it with --replace"
        )


def _is_readable(state: StateDir, path: Path) -> bool:
    if path.is_relative_to(state.root / "proplets") or not path.exists():
        return True
    real = path.resolve()
    has_overrides = any(systemd_unit.SYSTEMD_UNIT_DIR.glob("roost-proplet@*.service.d/*.conf"))
    if not has_overrides and any(map(real.is_relative_to, _HIDDEN)):
        return False
    folders = (real, *real.parents) if real.is_dir() else real.parents
    is_own = any(
        real.is_relative_to(state.proplet(name).resolve()) for name in state.proplet_names()
    )
    return is_own or all(folder.stat().st_mode & stat.S_IXOTH for folder in folders)
