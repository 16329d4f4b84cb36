"""Record the exception on which a script fails in a forked DP-SGD probe.

The script's loop calls the probe's generator, so no `except` clause in Roost sees that exception.
"""

import sys
import traceback
from types import FrameType
from typing import Any

_MAX_MESSAGE_CHARS = 500


class ExceptionRecorder:
    """A tracer that records the last exception to reach a frame of the current call stack."""

    def __init__(self) -> None:
        self._summary: str | None = None
        self._message = ""

    def start(self) -> None:
        """Trace the calling frames until this process exits."""
        for frame, _ in traceback.walk_stack(sys._getframe(1)):  # noqa: SLF001 - documented
            frame.f_trace, frame.f_trace_lines = self._trace, False
        sys.settrace(lambda *_: None)

    def mark_handled(self) -> None:
        """Discard the message of an exception that the script caught, since it may quote data."""
        self._message = ""

    def describe(self) -> str | None:
        """Return the exception's type, location and message, or None if there was none."""
        return f"{self._summary}: {self._message}" if self._message else self._summary

    def _trace(self, frame: FrameType, event: str, argument: Any) -> Any:
        if event == "exception":
            kind, error, trace = argument
            is_failure = issubclass(kind, Exception) and kind is not StopIteration
            is_recorded = trace.tb_next is not None and trace.tb_next.tb_frame.f_trace is not None
            if is_failure and not is_recorded:
                self._summary = f"{kind.__name__} at {frame.f_code.co_filename}:{trace.tb_lineno}"
                self._message = str(error)[:_MAX_MESSAGE_CHARS]
        return self._trace
