"""``python -m roost.train train.py``: run a script for successive tasks with preloaded imports.

This process imports the script's libraries but does no training. It forks for each task, and the
child runs the whole script without the cost of importing PyTorch again. Without a task, it runs the
script like ``python train.py``.
"""

import atexit
import gc
import json
import os
import signal
import sys
import threading
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryFile
from types import ModuleType
from typing import NoReturn

from roost.train import _trainer
from roost.train.output.output_suppression import OUTPUT_SUPPRESSOR
from roost.train.output.progress_output import ProgressStdout, TrackedStderr
from roost.train.process.debugging import ignore_breakpoints
from roost.train.process.exit_cleanup import (
    finalize_objects_since_fork,
    skip_operator_deregistration,
)
from roost.train.process.module_changes import ModuleChangeDetector
from roost.train.process.restart import RESTARTED_VARIABLE, ProcessStart
from roost.train.project.preload import ImportRecorder, fork_task, is_fork_unsafe, preload_imports
from roost.train.project.project_imports import ScriptProject
from roost.train.project.project_sources import (
    MAIN,
    PROJECT_SOURCES,
    SOURCES_VARIABLE,
    compile_source,
)
from roost.train.project.script_analysis import INTEGRATION_HINT, calls_shard, may_join_round
from roost.train.reused_worker import REUSE_VARIABLE, serve_devices
from roost.train.seeds import seed_all
from roost.train.simulated.loaded_fork import (
    TEMPLATE_VARIABLE,
    fork_after_loading,
    record_load_time,
)
from roost.train.simulated.private_copy import COPY_VARIABLE, enter_copy
from roost.train.simulated.site_permissions import watch_site_permissions
from roost.train.simulated.write_guard import guard_writes
from roost.train.task_seeds import TaskSeeds
from roost.train.task_setup import begin_task
from roost.train.tasks import NextTaskSocket, TaskSource
from roost.train.tracebacks import install_traceback_hooks

_USAGE = "usage: python -m roost.train SCRIPT [ARGUMENT …]"
_PRELOAD_VARIABLE = "ROOST_IMPORT_AHEAD"
"""Variable that disables preloading when it is "0", so that each task does its own imports."""
_ARGUMENTS_VARIABLE = "ROOST_ARGUMENTS"
"""Variable with a simulated task's own command line as JSON, which differs between trials."""
_IMPORT_SERVER_VARIABLE = "ROOST_IMPORT_SERVER"
"""Variable that makes the server fork the servers of several simulations, instead of tasks."""
_FORK_SERVER_VARIABLE = "ROOST_FORK_SERVER"
"""Variable with the socket of `roost try`. It is empty in an interpreter that a fork executed."""


def main() -> None:
    """Run the script once per task. The parent process never returns from this function."""
    if len(sys.argv) == 1:
        sys.exit(_USAGE)
    if sys.platform != "win32" and os.environ.pop(_IMPORT_SERVER_VARIABLE, ""):
        from roost.train.simulated.import_server import serve_simulations  # noqa: PLC0415 - Linux only

        serve_simulations(int(os.environ[_FORK_SERVER_VARIABLE]))
    script = Path(sys.argv[1])
    if copy := os.environ.get(SOURCES_VARIABLE):
        PROJECT_SOURCES.use_copy(script.resolve().parent, Path(copy))
    source = _read(Path(copy, script.resolve().name) if copy else script)
    sys.argv = sys.argv[1:]
    restarted_module = os.environ.pop(RESTARTED_VARIABLE, None)
    if not restarted_module:
        sys.path[0] = str(script.resolve().parent)
    project = ScriptProject(script.resolve().parent)
    if os.environ.get(_FORK_SERVER_VARIABLE):
        _serve_simulation(script, source, project)
    script, project = _isolate_files(script, project)
    tasks = TaskSource(os.environ)
    if os.environ.pop(_FORK_SERVER_VARIABLE, None) is not None:
        _check_joins(script, source, project)
        _run_simulated(script, source, project, shards=calls_shard(script, source, project))
        return
    if tasks.has_tasks and not tasks.is_debugged:
        start = ProcessStart.capture(is_launched=True, module=restarted_module or "")
        PROJECT_SOURCES.track(script, start)
    is_single = restarted_module is not None or not tasks.stays_loaded
    if is_single or (tasks.has_tasks and tasks.first().is_cost_query):
        _run_task(script, project, (restarted_module or "").rpartition(".")[0])
        return
    ahead = _preload(script, source, project)
    # Keep this open while the script runs, since the script may request further tasks itself.
    control = NextTaskSocket(int(os.environ["ROOST_CONTROL"]))
    imports = _fork_for_each_task(control, project, ahead=ahead)
    _run_task(script, project)
    _exit_fast(imports)


def _run_task(script: Path, project: ScriptProject, package: str = "") -> None:
    """Run the version of the script that the current task's experiment uses."""
    if PROJECT_SOURCES.script:
        PROJECT_SOURCES.begin(TaskSource(os.environ).first())
        try:
            source = PROJECT_SOURCES.load(MAIN, PROJECT_SOURCES.script, str(script))
        except OSError as error:
            _fail(f"cannot read {script}: {error.strerror}")
    else:
        source = _read(script)
    if not package:  # The analysis cannot follow a script's relative imports.
        _check_joins(script, source, project)
    shards = calls_shard(script, source, project)
    _trainer.watch_setup_files()
    _run_as_main(script, source, shards=shards, package=package)


def _preload(script: Path, source: bytes, project: ScriptProject) -> bool:
    """Import the script's libraries and return True, unless that is disabled or unsafe."""
    if os.environ.pop(_PRELOAD_VARIABLE, "1") == "0":
        return False
    preload_imports(script, source, project)
    if is_fork_unsafe():
        _reexec(preload=False)
    return True


def _serve_simulation(script: Path, source: bytes, project: ScriptProject) -> None:
    """Run the script in a new process for each request of `roost try`, and never return."""
    if sys.platform != "win32":
        from roost.train.simulated.fork_server import ForkServer  # noqa: PLC0415 - Windows cannot fork

        gc.disable()  # Modules live forever, and scanning them takes a fifth of the import time.
        is_preloaded = _preload(script, source, project)
        may_join = may_join_round(script, source, project)
        shards = calls_shard(script, source, project)
        if is_preloaded:  # Each fork seeds again, but PyTorch's first seeding reads source files.
            seed_all(0)
        gc.freeze()
        gc.enable()
        descriptor = int(os.environ.pop(_FORK_SERVER_VARIABLE))
        imports = ForkServer(descriptor, project, is_preloaded=is_preloaded).serve()
        script, project = _isolate_files(script, project)
        if not may_join:
            _check_joins(script, source, project)
        _run_simulated(script, source, project, shards=shards)
        _exit_fast(imports)
    sys.exit(f"Windows has no fork server: unset {_FORK_SERVER_VARIABLE}")


def _isolate_files(script: Path, project: ScriptProject) -> tuple[Path, ScriptProject]:
    """Give a simulated device its arguments and files, and return its script and project."""
    if arguments := os.environ.pop(_ARGUMENTS_VARIABLE, None):
        sys.argv[1:] = json.loads(arguments)
    if COPY_VARIABLE in os.environ:
        script = enter_copy(script)
        project = ScriptProject(script.resolve().parent)
        if copy := os.environ.get(SOURCES_VARIABLE):
            PROJECT_SOURCES.use_copy(script.resolve().parent, Path(copy))
    guard_writes()
    return script, project


def _run_simulated(script: Path, source: bytes, project: ScriptProject, *, shards: bool) -> None:
    """Run the script as a reused worker, as a server of loaded forks, or for one device."""
    watch_site_permissions()
    if REUSE_VARIABLE in os.environ:
        serve_devices(lambda: _run_as_main(script, source, shards=shards), _trainer, project)
    if TEMPLATE_VARIABLE in os.environ:
        fork_after_loading(project)
    else:
        if TaskSource(os.environ).stays_loaded:
            start = ProcessStart.capture(is_launched=True)
            environ = {**start.environ, _FORK_SERVER_VARIABLE: ""}
            PROJECT_SOURCES.allow_restart(replace(start, environ=environ))
        record_load_time(lambda: _trainer.has_joined, is_common=shards)
    _run_as_main(script, source, shards=shards)


def _read(script: Path) -> bytes:
    try:
        return script.read_bytes()
    except OSError as error:
        _fail(f"cannot read {script}: {error.strerror}")


def _fail(message: str) -> NoReturn:
    """Exit with an error, without the hint about submitting a model."""
    sys.last_value = end = SystemExit(message)
    raise end


def _check_joins(script: Path, source: bytes, project: ScriptProject) -> None:
    """Exit with an error if the task is a training round but the script never joins a round."""
    tasks = TaskSource(os.environ)
    is_training = tasks.has_tasks and "MODEL_URI" in tasks.first().env
    if is_training and not may_join_round(script, source, project):
        _fail(
            f"{script.name} never joins the round and would only train locally: {INTEGRATION_HINT}"
        )


def _fork_for_each_task(
    control: NextTaskSocket, project: ScriptProject, *, ahead: bool
) -> ImportRecorder:
    """Fork once per task; return only in the child, with a channel to report its imports."""
    files, start = ModuleChangeDetector(), ProcessStart.capture(is_launched=True)
    while True:
        handover = TemporaryFile(buffering=0)  # noqa: SIM115 - the child keeps it
        child, imports = fork_task(project)
        if child == 0:
            PROJECT_SOURCES.allow_restart(replace(start, handover=handover))
            return imports
        if code := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]):
            _exit_like_child(code)
        with handover:
            handover.seek(0)
            returned = handover.read()
        if returned:
            os.environ.update(json.loads(returned))
        elif (task := control.next(imports.replay if ahead else None)) is not None:
            os.environ.update({f"ROOST_{name.upper()}": path for name, path in task.items()})
        else:
            _exit_like_child(0)
        if (fork_unsafe := ahead and is_fork_unsafe()) or files.have_changed():
            control.make_inheritable()
            _reexec(preload=ahead and not fork_unsafe)


def _reexec(*, preload: bool) -> None:
    """Re-execute this program, so that the current task runs in a fresh interpreter."""
    if not preload:
        os.environ[_PRELOAD_VARIABLE] = "0"
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - this program


def _exit_like_child(code: int) -> None:
    """Exit with the child's exit code or signal, skipping exit handlers."""
    if code < 0:
        with suppress(OSError):  # SIGKILL's handler cannot be changed
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code)


def _run_as_main(script: Path, source: bytes, *, shards: bool, package: str = "") -> None:
    """Run the script as ``__main__``, with tracebacks that start in the script.

    If it ``shards`` its data, all simulated devices start with the seed of the first, so that they
    partition the same split. Other scripts may generate their data from the device's own seed.
    """
    module = ModuleType("__main__")
    module.__file__, module.__package__ = str(script), package or None
    sys.modules["__main__"] = module

    tasks = TaskSource(os.environ)
    if not tasks.is_debugged:
        install_traceback_hooks()
    if os.environ.get("ROOST_DEBUG") == "skip":
        ignore_breakpoints()
    if tasks.has_tasks:
        sys.stderr = TrackedStderr(sys.stderr)
        # Seed first, so that a random holdout split is the same in every round.
        task = tasks.first()
        begin_task(task)
        is_common = shards and os.environ.get("ROOST_SHARD")
        device = "proplet-1" if is_common else task.env.get("PROPLET_ID", "")
        seed_all(TaskSeeds(task, os.environ).for_setup(device))
    try:
        exec(compile_source(source, str(script)), module.__dict__)  # noqa: S102 - it is the job
    except SystemExit as exit_request:
        if exit_request.code:
            if tasks.has_tasks:
                _report_failure(exit_request)
                OUTPUT_SUPPRESSOR.restore_stderr()
            raise


def _report_failure(end: SystemExit) -> None:
    """Copy a failing script's last printed line to stderr if it wrote nothing there.

    A failed task shows its stderr, whereas printed output is reported separately.
    """
    sys.last_value = end  # suppresses the hint about submitting a model
    last_line = sys.stdout.last if isinstance(sys.stdout, ProgressStdout) else ""
    is_silent = isinstance(sys.stderr, TrackedStderr) and not sys.stderr.are_there
    if isinstance(end.code, int) and last_line and is_silent:
        sys.stderr.write(last_line + "\n")


def _exit_fast(imports: ImportRecorder) -> None:
    """Run exit handlers and exit without freeing memory, which can take longer than a round."""
    with suppress(OSError):  # on a full disk, the next task repeats the imports
        imports.record()
    # This also stops the workers of thread pools that the script never shut down.
    threading._shutdown()  # type: ignore[attr-defined]  # noqa: SLF001 - there is no public way
    skip_operator_deregistration()
    atexit._run_exitfuncs()  # noqa: SLF001 - there is no public way
    sys.stdout.flush()
    sys.stderr.flush()
    finalize_objects_since_fork()
    for stream in (sys.stdout, sys.stderr):
        with suppress(ValueError):  # the script replaced it with a file, which is closed now
            stream.flush()
    os._exit(0)


if __name__ == "__main__":
    main()
