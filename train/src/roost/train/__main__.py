"""``python -m roost.train train.py``: run a script for one task after another, loaded once.

This process imports what the script imports and computes nothing. For each task it forks, and the
new process is the script, from its first line to its last, in which importing PyTorch takes no
time. Without a task it runs the script as ``python train.py`` does.
"""

import atexit
import gc
import os
import signal
import sys
import threading
import warnings
from contextlib import suppress
from pathlib import Path
from types import ModuleType

from roost.train.ahead import Imports, import_ahead, is_spoilt
from roost.train.beginning import begin_task
from roost.train.finalizers import run_finalizers
from roost.train.joining import LINES, may_join
from roost.train.outdated import LoadedFiles
from roost.train.printing import Complaints, Printing
from roost.train.seeds import seed_all, seed_of
from roost.train.silence import SILENCE
from roost.train.sources import Project
from roost.train.tasks import Control, Tasks
from roost.train.tracebacks import show

_USAGE = "usage: python -m roost.train SCRIPT [ARGUMENT …]"
#: Whether to import ahead what the script imports; else each task does it, as by hand.
_AHEAD = "ROOST_IMPORT_AHEAD"


def main() -> None:
    """Become the script, once for each task; the process that waits for them never returns."""
    if len(sys.argv) == 1:
        sys.exit(_USAGE)
    script = Path(sys.argv[1])
    source = _read(script)
    sys.argv = sys.argv[1:]
    sys.path[0] = str(script.resolve().parent)
    project = Project(script.resolve().parent)
    _check_joins(script, source, project)
    tasks = Tasks(os.environ)
    if "ROOST_CONTROL" not in os.environ or (tasks.are_given and tasks.first().is_asked):
        _become(script, source)
        return
    if ahead := os.environ.pop(_AHEAD, "1") != "0":
        import_ahead(script, source, project)
        if is_spoilt():
            _start_anew(ahead=False)
    # Kept while the script runs: it may ask for further tasks itself.
    control = Control(int(os.environ["ROOST_CONTROL"]))
    imports = _fork_for_each_task(control, project, ahead=ahead)
    source = _read(script)  # somebody may have edited it since the last task
    _check_joins(script, source, project)
    _become(script, source)
    _end_at_once(imports)


def _read(script: Path) -> bytes:
    try:
        return script.read_bytes()
    except OSError as problem:
        sys.exit(f"cannot read {script}: {problem.strerror}")


def _check_joins(script: Path, source: bytes, project: Project) -> None:
    """End here if the script would train and hand nothing in."""
    tasks = Tasks(os.environ)
    learns = tasks.are_given and "MODEL_URI" in tasks.first().env
    if learns and not may_join(script, source, project):
        end = SystemExit(f"{script.name} has not joined the round, and would train alone: {LINES}")
        sys.last_value = end  # so that nobody tells it how to hand in a model
        raise end


def _fork_for_each_task(control: Control, project: Project, *, ahead: bool) -> Imports:
    """Return in a new process for each task, with what tells this one of its imports."""
    if sys.platform == "win32":
        sys.exit("a script cannot stay loaded on Windows: unset ROOST_CONTROL")
    files = LoadedFiles()
    while True:
        imports = Imports(project)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # of threads, which NumPy starts and stops by itself
            gc.freeze()  # else a copy's first collection writes to all that it shares with this one
            child = os.fork()
        if child == 0:
            return imports
        _, status = os.waitpid(child, 0)
        code = os.waitstatus_to_exitcode(status)
        task = control.next(imports.repeat if ahead else None) if code == 0 else None
        if task is None:
            _end_like(code)
        else:
            os.environ.update({f"ROOST_{name.upper()}": path for name, path in task.items()})
            if (spoilt := ahead and is_spoilt()) or files.have_changed():
                control.pass_on()
                _start_anew(ahead=ahead and not spoilt)


def _start_anew(*, ahead: bool) -> None:
    """Go on with the task that the environment names in a process that has loaded nothing yet."""
    if not ahead:
        os.environ[_AHEAD] = "0"
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - this program


def _end_like(code: int) -> None:
    """End as the script did, without what a script's end does here."""
    if code < 0:
        with suppress(OSError):  # SIGKILL has no other way than the usual one
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code)


def _become(script: Path, source: bytes) -> None:
    """Run the script as the main program, with tracebacks that begin in it."""
    module = ModuleType("__main__")
    module.__file__ = str(script)
    sys.modules["__main__"] = module

    sys.excepthook = show
    if (tasks := Tasks(os.environ)).are_given:
        sys.stderr = Complaints(sys.stderr)
        # A part that the script holds back by chance has to be the same one in each round.
        task = tasks.first()
        begin_task(task)
        seed_all(seed_of(str(task.settings.get("seed")), task.env.get("PROPLET_ID", "")))
    try:
        exec(compile(source, str(script), "exec"), module.__dict__)  # noqa: S102 - it is the job
    except SystemExit as end:
        if end.code:
            if tasks.are_given:
                _give_up(end)
                SILENCE.end_for_errors()
            raise


def _give_up(end: SystemExit) -> None:
    """Let a script that gave up have the last word, also if it only printed why.

    People see the standard error of a task that failed, and what it printed on other ways.
    """
    sys.last_value = end  # so that nobody tells it how to hand in a model
    said = sys.stdout.last if isinstance(sys.stdout, Printing) else ""
    is_silent = isinstance(sys.stderr, Complaints) and not sys.stderr.are_there
    if isinstance(end.code, int) and said and is_silent:
        sys.stderr.write(said + "\n")


def _end_at_once(imports: Imports) -> None:
    """Do what a script's end does, but free no memory: in a copy that takes longer than a round."""
    with suppress(OSError):  # a full disk: then the next task imports the same once more
        imports.tell()
    # This also stops the workers of thread pools that the script never shut down.
    threading._shutdown()  # type: ignore[attr-defined]  # noqa: SLF001 - there is no public way
    atexit._run_exitfuncs()  # noqa: SLF001 - there is no public way
    sys.stdout.flush()
    sys.stderr.flush()
    run_finalizers()
    for stream in (sys.stdout, sys.stderr):
        with suppress(ValueError):  # the script replaced it with a file, which is closed now
            stream.flush()
    os._exit(0)


if __name__ == "__main__":
    main()
