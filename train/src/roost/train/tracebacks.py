"""Tracebacks that show only the script's own frames and the error."""

import os
import sys
import traceback
from pathlib import Path
from types import TracebackType
from typing import NoReturn

from roost.train.errors import TrainError, UsageError
from roost.train.output.output_suppression import OUTPUT_SUPPRESSOR

_PACKAGE_DIR = str(Path(__file__).parent)
_BREAKPOINT_MESSAGE = (
    "the script reached a breakpoint, but a task has no terminal; use `roost try --debug`, or "
    "`roost task replay` on the device"
)


def install_traceback_hooks() -> None:
    """Report uncaught errors, and breakpoints without a terminal, with the script's own frames.

    From Python 3.14 on, a debugger that cannot read its input exits without raising `BdbQuit`.
    """
    sys.excepthook = print_script_traceback
    is_default = sys.breakpointhook is sys.__breakpointhook__
    if is_default and not os.environ.get("PYTHONBREAKPOINT") and not os.isatty(0):
        sys.breakpointhook = _reject_breakpoint


def _reject_breakpoint(*_args: object, **_options: object) -> NoReturn:
    raise UsageError(_BREAKPOINT_MESSAGE)


def print_script_traceback(
    kind: type[BaseException], problem: BaseException, at: TracebackType | None
) -> None:
    """Print a traceback that starts in the script, hiding our frames for a ``TrainError``."""
    first = script_frames(at)
    if isinstance(problem, TrainError):
        last = first
        while last is not None and last.tb_next is not None:
            if last.tb_next.tb_frame.f_code.co_filename.startswith(_PACKAGE_DIR):
                last.tb_next = None
            last = last.tb_next
    OUTPUT_SUPPRESSOR.restore_stderr()
    if kind.__name__ == "BdbQuit":
        problem = UsageError(_BREAKPOINT_MESSAGE)
        _drop_debugger_frames(first or at)
    traceback.print_exception(type(problem), problem, first or at)


def _drop_debugger_frames(trace: TracebackType | None) -> None:
    """Truncate a traceback after the frame in which the debugger stopped."""
    while trace is not None and trace.tb_next is not None:
        frame = trace.tb_next.tb_frame
        # Python lists the stopped frame twice if its trace function raises an exception.
        if frame is trace.tb_frame or frame.f_globals.get("__name__") == "bdb":
            trace.tb_next = None
        trace = trace.tb_next


def script_frames(trace: TracebackType | None) -> TracebackType | None:
    """Return the part of a traceback that starts in the script, or None if it has none."""
    main = sys.modules["__main__"]
    # Python 3.14 deletes `__file__` before it calls the exception hook.
    script = getattr(main, "__file__", None) or getattr(main.__loader__, "path", None)
    while trace is not None and trace.tb_frame.f_code.co_filename != script:
        trace = trace.tb_next
    return trace
