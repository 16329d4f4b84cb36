"""Debugger support for `roost try --debug` and `roost task replay`, which set ``ROOST_DEBUG``."""

import atexit
import os
import shutil
import sys
import tempfile
from pathlib import Path
from types import TracebackType

from roost.train.tasks import Task
from roost.train.tracebacks import print_script_traceback, script_frames
from roost.train.updates.local_tensors import SECRET_FILE, local_tensors_folder


def set_up_debugging(task: Task) -> None:
    """Prepare a task to run in a terminal, any number of times, without changing device state."""
    device = task.env.get("PROPLET_ID") or "device"
    stored = local_tensors_folder(os.environ) / device
    scratch = Path(tempfile.mkdtemp(prefix="roost-debug-"))
    atexit.register(_remove_scratch, scratch, os.getpid())
    if stored.is_dir():
        shutil.copytree(stored, scratch / device)
    if (secret := local_tensors_folder(os.environ) / SECRET_FILE).is_file():
        shutil.copy(secret, scratch)
    os.environ["ROOST_KEPT"] = str(scratch)
    sys.excepthook = _debug_post_mortem


def _remove_scratch(folder: Path, owner: int) -> None:
    if os.getpid() == owner:  # A fork of the script leaves it to its parent.
        shutil.rmtree(folder, ignore_errors=True)


def ignore_breakpoints() -> None:
    """Disable `breakpoint()` and `pdb.set_trace()` in the tasks that precede the debugged one."""
    import pdb  # noqa: PLC0415, T100 - only needed here

    sys.breakpointhook = vars(pdb)["set_trace"] = lambda *_args, **_options: None


def _debug_post_mortem(
    kind: type[BaseException], error: BaseException, trace: TracebackType | None
) -> None:
    """Print an uncaught exception and open pdb where it was raised, unless an IDE is attached."""
    import bdb  # noqa: PLC0415 - only needed here
    import pdb  # noqa: PLC0415, T100

    if issubclass(kind, bdb.BdbQuit):  # The user quit the debugger.
        return
    print_script_traceback(kind, error, trace)
    if trace is not None and issubclass(kind, Exception) and "pydevd" not in sys.modules:
        pdb.post_mortem(script_frames(trace) or trace)
