"""The choice between overlays and copies for one simulation, and its rules for writes."""

import json
import os
import stat
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Final

from roost.client.errors import UsageError
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.overlay_filesystem import OverlayMounts
from roost.proplet.runtimes.program.sandbox_mounts import SYSTEM_DIR_NAMES
from roost.simulation.config import SimulationConfig
from roost.simulation.frozen_configuration import FrozenConfiguration
from roost.simulation.isolation.change_watch import ChangeWatch
from roost.simulation.isolation.copy_limits import FILES_PER_GB, find_excess, limit_gb
from roost.simulation.isolation.copy_plan import CopyPlan, EntryKind, walk
from roost.simulation.isolation.declared_data import declared_folders
from roost.simulation.isolation.folder_copies import CopyPool
from roost.train.simulated.private_copy import LAYOUT_VARIABLE
from roost.train.simulated.write_guard import RULES_VARIABLE, WriteRule
from roost.wire.notes import Note, NoteCallback

_DEVICE_FOLDERS: Final = ("/dev", "/proc", "/sys")
_MAX_PATH_CHARS: Final = 1000
_MAX_WATCHED_ENTRIES: Final = 2000
_MAX_OWNER_CHECKS: Final = 5000
_EDITED_SUFFIXES: Final = (
    ".py", ".ipynb", ".md", ".txt", ".log", ".out", ".err", ".swp", ".DS_Store", "mlflow.db",
    ".yaml", ".yml", ".json", ".toml", ".ini", ".cfg", ".lock",
)  # fmt: skip
"""The endings of code, configuration, notes and logs, which users and tools change during a run."""
_MODEL_TEXT_SUFFIXES: Final = (".json", ".txt")
"""The endings under which XGBoost and LightGBM save models, and could do so through a link."""


class FileIsolation:
    """The means by which a simulation's devices get their own files (PROG-099).

    Args:
        simulation: The simulation.
        entry: The script's command line and folders.
        overlays: The overlays that this user can mount.
        configuration: The run's frozen configuration.
        work: The run's folder for temporary files.
        note: Receives warnings.
        may_stay: Whether devices may keep their processes between rounds.

    Attributes:
        copies: The source of copies, or None if overlays are used instead.
        watch: The checks after each task.
        env: The variables that the script's processes need.

    Raises:
        UsageError: If copies are needed, but would be too large.
    """

    def __init__(
        self,
        simulation: SimulationConfig,
        entry: ProgramEntry,
        overlays: OverlayMounts,
        configuration: FrozenConfiguration,
        work: Path,
        note: NoteCallback,
        *,
        may_stay: bool,
    ) -> None:
        self._simulation, self._work, self._cwd = simulation, work.resolve(), _real(entry.folder)
        script = Path(entry.command[3])
        self._folders = sorted({self._cwd, _real(script.parent), _real(script).parent})
        origin = simulation.sources.origin
        self._origins = [_real(origin)] if origin and origin.is_dir() else []
        self._shared = [_real(path) for path in (*entry.write, *_DEVICE_FOLDERS)]
        self._words = _path_like(simulation)
        self.copies: CopyPool | None = None
        self.env: dict[str, str] = {}
        plan = self._choose(overlays, configuration, note, may_stay=may_stay)
        if plan is None:
            configuration.prepare(overlays)
            rules = dict.fromkeys(_uncovered_mounts(overlays), WriteRule.REPORT)
            rules |= {mount[0]: WriteRule.ALLOW for mount in overlays.mounts}
            self.watch = ChangeWatch(work / "writes", (), (), note)
        else:
            configuration.protect(plan.is_private)
            self.copies = CopyPool(self._work / "copies", plan.entries)
            rules = self._rules_for_copies(plan)
            named, originals = self._absolute_files(), self._originals(plan)
            self.watch = ChangeWatch(work / "writes", plan.data, named, note, originals)
            layout = {"folder": self._cwd, "copied": [*plan.copied, *self._origins]}
            self.env[LAYOUT_VARIABLE] = json.dumps(layout, default=str)
        # Root's overlays cover all but the system's folders.
        if plan is not None or (sys.platform == "linux" and os.geteuid()):
            self.env[RULES_VARIABLE] = self._describe(rules)

    def _choose(
        self,
        overlays: OverlayMounts,
        configuration: FrozenConfiguration,
        note: NoteCallback,
        *,
        may_stay: bool,
    ) -> CopyPlan | None:
        """Return the plan of the copies, or None if overlays do the same."""
        folders, simulation = [*self._folders, *self._origins], self._simulation
        obstacle = None
        if _are_covered(folders, overlays) and not (obstacle := _find_obstacle(folders, overlays)):
            return None
        plan = self._plan(configuration)
        if may_stay and simulation.sources.mention(rb"\brounds\("):
            copies, fewer = simulation.devices, "pass --no-stay"
        else:  # A reused worker is compared with a fresh process.
            copies, fewer = simulation.worker_count + simulation.is_reusable, "lower --workers"
        if (excess := find_excess(plan, copies, self._work, fewer)) is None:
            return plan
        if obstacle is None:
            raise UsageError(
                "each simulated device needs a copy of the script's folder, since overlays are "
                f"not available here, but {excess}"
            )
        note(
            Note.warning(
                f"devices cannot have their own files in {obstacle}, which is a mount point or has "
                f"another owner or group. Copying the script's folder avoids that, but {excess}"
            )
        )
        return None

    def _plan(self, configuration: FrozenConfiguration) -> CopyPlan:
        simulation, bases = self._simulation, self._origins or self._folders
        declared = declared_folders(simulation.sources, simulation.command_line)
        data = {
            path
            for path in (_real(base, text) for text in declared for base in bases)
            if os.path.isdir(path)  # noqa: PTH112 - never raises
            and not any(folder.is_relative_to(path) for folder in self._folders)
        }
        plan = CopyPlan(sorted(data), self._shared, int(limit_gb() * FILES_PER_GB))
        relative = [word for word in self._words if not word.is_absolute()]
        names = {word.parts[0] for word in relative}
        names |= {name.partition("/")[0] for name in simulation.sources.files}
        for folder in self._folders:
            plan.copy_folder(folder, names - {*SYSTEM_DIR_NAMES} if folder.name == "" else names)
        for origin in self._origins:
            plan.link_children(origin)
        plan.finish(self._neighbors(relative), configuration.files())
        return plan

    def _neighbors(self, words: Iterable[PurePosixPath]) -> list[Path]:
        """Return the existing entries of parent folders that the code may name."""
        uses_parent = self._simulation.sources.mention(rb"\.parent\.parent|\.parents\[|[\"']\.\.")
        paths = set[Path]()
        for word in words:
            up = next((n for n, part in enumerate(word.parts) if part != ".."), None)
            if up is not None and (up or uses_parent):
                start = [*[".."] * (up or 1), word.parts[up]]
                paths.update(_real(folder, *start) for folder in self._folders)
        return sorted(path for path in paths if os.access(path, os.F_OK) and path.parent.name)

    def _absolute_files(self) -> list[Path]:
        """Return the files outside shared folders that the code names by an absolute path."""
        return [
            path
            for path in {_real(word) for word in self._words if word.is_absolute()}
            if not (os.path.isdir(path) or any(map(path.is_relative_to, self._shared)))  # noqa: PTH112 - never raises
        ]

    def _originals(self, plan: CopyPlan) -> Iterator[Path]:
        """Yield the copied or linked files that only a script's stray write is likely to change."""
        outputs = list[os.stat_result]()
        for descriptor in (1, 2):
            with suppress(OSError):
                outputs.append(os.fstat(descriptor))
        paths = [path for path, entry in plan.entries.items() if entry.kind is EntryKind.FILE]
        for top in (*plan.linked, *self._origins):
            inner = (path for path, _ in islice(walk(top, skips_tools=True), _MAX_WATCHED_ENTRIES))
            others = tuple(f"{folder}/" for folder in (*plan.data, *self._shared))
            paths += [path for path in (top, *inner) if not str(path).startswith(others)]
        linked = tuple(f"{folder}/" for folder in plan.linked)
        for path in paths:
            is_model = path.suffix in _MODEL_TEXT_SUFFIXES and str(path).startswith(linked)
            if is_model or not path.name.endswith(_EDITED_SUFFIXES):
                with suppress(OSError):
                    status = path.stat()
                    is_output = any(os.path.samestat(status, output) for output in outputs)
                    if stat.S_ISREG(status.st_mode) and not is_output:
                        yield path

    def _rules_for_copies(self, plan: CopyPlan) -> dict[str, WriteRule]:
        originals = *plan.copied, *plan.linked, *self._origins, self._work / "copies"
        return {
            **dict.fromkeys(map(str, originals), WriteRule.ORIGINAL),
            **dict.fromkeys(map(str, plan.data), WriteRule.DATA),
            **dict.fromkeys(map(str, plan.tools), WriteRule.REPORT),
        }

    def _describe(self, rules: dict[str, WriteRule]) -> str:
        """Return the arguments of `WriteGuard`, as JSON."""
        home = _real(Path.home())
        allowed = dict.fromkeys(map(str, (*self._shared, home / "Library")), WriteRule.ALLOW)
        prefixes = {f"{path.rstrip('/')}/": rule for path, rule in (rules | allowed).items()}
        prefixes[f"{home}/."] = WriteRule.ALLOW
        return json.dumps({"rules": prefixes, "report": str(self._work / "writes")})

    def close(self) -> None:
        """Delete the copies."""
        if self.copies is not None:
            self.copies.close()


def _real(*parts: str | os.PathLike[str]) -> Path:
    *base, last = parts
    return Path(os.path.realpath(Path(*base, os.path.expanduser(last))))  # noqa: PTH111 - never raises


def _path_like(simulation: SimulationConfig) -> list[PurePosixPath]:
    """Return the strings of the code and the arguments that could be paths."""
    words = {
        *simulation.sources.strings(),
        *(argument.rpartition("=")[2] for argument in simulation.command_line),
    }
    texts = (word for word in words if word.isprintable() and len(word) < _MAX_PATH_CHARS)
    paths = (PurePosixPath(os.path.expanduser(text)) for text in texts)  # noqa: PTH111 - never raises
    return [path for path in paths if path.parts]


def _uncovered_mounts(overlays: OverlayMounts) -> list[str]:
    """Return the mount points inside overlays, which are written directly."""
    if sys.platform == "linux" and overlays.mounts:
        from roost.proplet.worker.overlays import mounted_in  # noqa: PLC0415 - Linux only

        return mounted_in([mount[0] for mount in overlays.mounts])
    return []


def _are_covered(folders: Iterable[Path], overlays: OverlayMounts) -> bool:
    """Return whether overlays lie over all of these folders."""
    holes = list(map(Path, (*_uncovered_mounts(overlays), *overlays.passthrough)))
    return all(
        any(folder.is_relative_to(mount[0]) for mount in overlays.mounts)
        and not any(map(folder.is_relative_to, holes))
        for folder in folders
    )


def _find_obstacle(folders: Iterable[Path], overlays: OverlayMounts) -> Path | None:
    """Return a path at which the overlays of these folders would fail, or None.

    That is a mount point, or a writable path whose owner or group a user namespace cannot map.
    """
    for folder in folders:
        for point in map(Path, _uncovered_mounts(overlays)):
            if point.is_relative_to(folder):
                return point
        if sys.platform == "linux" and os.geteuid():
            own = os.geteuid(), os.getegid()
            top = next(mount[0] for mount in overlays.mounts if folder.is_relative_to(mount[0]))
            for path in (folder, *folder.parents)[: len(folder.relative_to(top).parts)]:
                if (path.stat().st_uid, path.stat().st_gid) != own:
                    return path
            for path, status in islice(walk(folder, skips_tools=True), _MAX_OWNER_CHECKS):
                if (status.st_uid, status.st_gid) != own and os.access(path, os.W_OK):
                    return path
    return None
