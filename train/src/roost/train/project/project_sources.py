"""Loading of a script's own modules, so that each experiment runs one version of them (CODE-010).

An import hook records the content that each project module was compiled from. Once a device has
trained for an experiment, the hook loads that experiment's snapshot instead of edited files. In a
simulation, it loads the run's copy (PROG-091). Modules keep their original paths in both cases.
"""

import linecache
import os
import sys
import sysconfig
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import decode_source, spec_from_file_location
from pathlib import Path
from types import CodeType

from roost.train.output.progress_output import warn
from roost.train.process.restart import ProcessStart
from roost.train.project.source_snapshots import Source, SourceSnapshot
from roost.train.tasks import Task

MAIN = "__main__"
PROJECT_VARIABLE = "ROOST_PROJECT_DIGEST"
"""Variable with the approved digest of a delivered project, whose files never change."""
ORIGIN_VARIABLE = "ROOST_PROJECT_ORIGIN"
"""Variable with the original folder of a simulated project, which runs in a copy without data."""
SOURCES_VARIABLE = "ROOST_SOURCES"
"""Variable with a simulation's copy of the script's folder."""
_PACKAGE_FOLDERS = frozenset({"site-packages", "dist-packages"})


class ProjectSources:
    """The project sources of this process, and the import hook that loads them.

    The project is the script's folder, or the working directory if that contains the script.

    Attributes:
        script: The script's absolute path; empty until `track` is called.
        files: The sources that this process has read, by path.
    """

    def __init__(self) -> None:
        self.script = ""
        self.files: dict[str, Source] = {}
        self._prefix = ""
        self._copy: Path | None = None
        self._start: ProcessStart | None = None
        self._snapshot: SourceSnapshot | None = None
        self._pinned: dict[str, Source] = {}

    def track(self, script: Path, start: ProcessStart) -> None:
        """Load the project's modules through this object from now on."""
        script = script.resolve()
        contains_script = script.is_relative_to(start.folder) and start.folder.name
        folder = start.folder if contains_script else script.parent
        self.script, self._start = str(script), start
        self._install(folder)

    def use_copy(self, folder: Path, copy: Path) -> None:
        """Load the modules of a folder from a simulation's copy of it."""
        self._copy = copy
        self._install(folder)

    def _install(self, folder: Path) -> None:
        self._prefix = f"{folder}{os.sep}"
        if self not in sys.meta_path:
            sys.meta_path.insert(sys.meta_path.index(PathFinder), self)

    def allow_restart(self, start: ProcessStart) -> None:
        """Set how `restart` starts the script again."""
        self._start = start

    def restart(self, variables: Mapping[str, str]) -> None:
        """Run the script afresh for the task in ``variables``. Return only if it has no file."""
        if self._start is not None:
            self._start.restart(variables, needs_snapshot=False)

    def track_running_script(self, task: Task) -> None:
        """Start tracking in a script that Python runs directly, which is already partly loaded."""
        main = sys.modules[MAIN]
        script, spec = getattr(main, "__file__", ""), getattr(main, "__spec__", None)
        if not Path(script).is_file() or (spec is not None and is_roost_module(spec.name)):
            return
        self.track(Path(script), ProcessStart.capture(is_launched=False))
        self.read(MAIN, self.script)
        for name, module in list(sys.modules.items()):
            file = getattr(module, "__dict__", {}).get("__file__")
            if isinstance(file, str) and self.contains(name, file):
                with suppress(OSError):
                    self.read(name, file)
        self.begin(task)

    def contains(self, module: str, file: str) -> bool:
        """Return whether a module's file is a source file of the project."""
        path = os.path.normpath(file)
        is_inside = path.startswith(self._prefix) and path.endswith(".py")
        return is_inside and not (is_roost_module(module) or is_installed(path))

    def begin(self, task: Task, variables: Mapping[str, str] | None = None) -> None:
        """Select the sources for a task, and restart the process if it has loaded others.

        Args:
            task: The task.
            variables: The environment variables that describe it; None for the first task.
        """
        if self._start is None or not self.script or PROJECT_VARIABLE in os.environ:
            return
        self._snapshot = SourceSnapshot.for_task(task, os.environ)
        self._pinned = self._snapshot.read() if self._snapshot else {}
        on_disk = {path: _read_if_present(path) for path in {*self.files, *self._pinned}}
        required = on_disk | {path: source.content for path, source in self._pinned.items()}
        edited = sorted(Path(path).name for path in required if required[path] != on_disk[path])
        if any(source.content != required[path] for path, source in self.files.items()):
            self._start.restart(variables, needs_snapshot=bool(edited))
        if edited:
            warn(
                f"{', '.join(edited)} changed during this experiment, which continues with the "
                "earlier code; start a new experiment to use the change"
            )

    def read(self, module: str, file: str) -> bytes:
        """Return the source of a project module, which stays the same for this process."""
        path = os.path.normpath(file)
        if self._copy is not None:
            return _read_through(self._copy, path.removeprefix(self._prefix), Path(path))
        if path not in self.files:
            self.files[path] = Source(module, self.peek(Path(path)))
        return self.files[path].content

    def peek(self, file: Path) -> bytes:
        """Return a file's content for the current experiment, without recording it as loaded."""
        pinned = self._pinned.get(str(file))
        return pinned.content if pinned else file.read_bytes()

    def load(self, module: str, file: str, shown_as: str) -> bytes:
        """Return a source to compile under the name `shown_as`, and show it in tracebacks."""
        content = self.read(module, file)
        with suppress(SyntaxError, UnicodeError):  # Compiling it reports the error.
            lines = [f"{line}\n" for line in decode_source(content).split("\n")]
            linecache.cache[shown_as] = (len(content), None, lines, shown_as)
        return content

    def pin(self) -> None:
        """Store the sources read so far for the remaining rounds of the task's experiment."""
        if self._snapshot is not None and not self.files.keys() <= self._pinned.keys():
            try:
                self._snapshot.write(self.files | self._pinned)
            except OSError as error:
                warn(f"cannot store the sources, so do not edit them during training: {error}")

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, _target: object = None
    ) -> ModuleSpec | None:
        """Find a module as Python does, and give a project module this object's loader."""
        spec = PathFinder.find_spec(name, path)
        if spec is None:  # It may have been deleted or renamed during the experiment.
            files = [file for file, source in self._pinned.items() if source.module == name]
            spec = spec_from_file_location(name, files[0]) if files else None
        if spec is not None and spec.origin and self.contains(name, spec.origin):
            spec.loader = _ProjectLoader(name, spec.origin)
        return spec


class _ProjectLoader(SourceFileLoader):
    """A loader that compiles the recorded source, and ignores cached bytecode."""

    def get_code(self, _fullname: str) -> CodeType:
        source = PROJECT_SOURCES.load(self.name, self.path, self.path)
        return compile_source(source, self.path)


@cache
def compile_source(source: bytes, file: str) -> CodeType:
    """Compile a module once per process."""
    return compile(source, file, "exec", dont_inherit=True)


def _read_through(copy: Path, name: str, original: Path) -> bytes:
    """Return a source from a run's copy. One that is imported dynamically is copied now."""
    stored = copy / name
    with suppress(FileNotFoundError):
        return stored.read_bytes()
    source = original.read_bytes()
    with suppress(OSError):
        # A newer file may have been generated by this device.
        if original.stat().st_mtime < copy.stat().st_mtime:
            stored.parent.mkdir(parents=True, exist_ok=True)
            partial = stored.with_name(f".{os.getpid()}.part")
            partial.write_bytes(source)
            partial.replace(stored)
    return source


def is_roost_module(name: str) -> bool:
    """Return whether a module is part of Roost."""
    return name.partition(".")[0] == "roost"


def is_installed(file: str) -> bool:
    """Return whether a file belongs to an installed package or the standard library."""
    path = Path(file)
    in_packages = not _PACKAGE_FOLDERS.isdisjoint(path.parts)
    return in_packages or path.is_relative_to(sysconfig.get_path("stdlib"))


def _read_if_present(file: str) -> bytes | None:
    try:
        return Path(file).read_bytes()
    except OSError:
        return None


PROJECT_SOURCES = ProjectSources()
