"""How a program's task ended, in the words of a report."""

import signal
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.exit_codes import format_exit_code
from roost.proplet.guest.folders import measure
from roost.proplet.guest.output import Output
from roost.proplet.guest.process import Ended
from roost.proplet.runtimes.program.entries import Entry
from roost.proplet.runtimes.program.first_line import bad_first_line
from roost.proplet.runtimes.program.identity import is_root
from roost.proplet.runtimes.program.process import DONE
from roost.proplet.runtimes.program.rights import missing_right
from roost.proplet.runtimes.program.sandbox import bubblewrap
from roost.protocol.task.complaint import complaint
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.request import Limits

_MB: Final = 1024 * 1024
_SIGNALLED: Final = 128
_SIGKILL: Final = 9  # Windows has no name for it
_LINE_CHARS: Final = 300

_Judged = tuple[FailureReason | None, str]


def excess(out: Path, most_mb: int) -> str | None:
    """Return why a folder for outputs is too full, or None."""
    found = measure(out)
    if found.excess is None and found.size > most_mb * _MB:
        return f"it holds more than {most_mb} MiB"
    return found.excess


@dataclass(frozen=True, slots=True)
class Verdict:
    """Names the end of a task.

    Attributes:
        entry: What the owner allows the program.
        limits: The task's own.
        wall_s: How long it might run.
        out: Where its outputs are.
        ended: What became of the process.
        output: What it printed.
    """

    entry: Entry
    limits: Limits
    wall_s: float
    out: Path
    ended: Ended
    output: Output

    def outcome(self) -> GuestOutcome:
        """Return the outcome."""
        news = self.ended.news or {}
        stopped = self.ended.killed == "stopped"
        reason, message = (None, "stopped") if stopped else self._judge(news)
        usage = Usage(
            wall_s=self.ended.wall_s,
            cpu_s=news.get("cpu_s"),
            memory_mb=news["peak_kb"] / 1024 if "peak_kb" in news else None,
            out_bytes=measure(self.out).size,
        )
        code = news.get("code")
        by_signal = reason is FailureReason.EXIT_CODE and code == _SIGNALLED + _SIGKILL
        killed = by_signal or (self.ended.killed is None and not news)
        return GuestOutcome(reason, message, code, self.output.tail(), stopped, usage, killed)

    def _judge(self, news: Mapping[str, Any]) -> _Judged:
        if self.ended.killed is not None:
            return self._killed(self.ended.killed)
        if not news:
            return FailureReason.INTERNAL, "the process that kept it was killed"
        if news["kind"] == "refused":
            said = f"it cannot be started: {news['message']}"
            return FailureReason.IMAGE_UNAVAILABLE, _with(said, bad_first_line(self.entry, said))
        too_much = excess(self.out, self.limits.out_mb)
        if too_much is not None:
            return FailureReason.OUTPUT_LIMIT, self._full(too_much)
        return (None, "") if news["kind"] == DONE else self._exited(news)

    def _killed(self, cause: str) -> _Judged:
        match cause:
            case "time":
                whose = "its owner's limit" if self.wall_s == self.entry.wall_s else "the task's"
                return (
                    FailureReason.TIME_LIMIT,
                    f"it still ran after {self.wall_s:g} s, {whose}: allow it more, or less to do",
                )
            case "output":
                return FailureReason.OUTPUT_LIMIT, self._full(excess(self.out, self.limits.out_mb))
            case "stdout" | "stderr":
                over = f"it wrote more than {self.limits.stdout_mb} MiB to {cause}"
                return FailureReason.STDOUT_LIMIT, f"{over}: raise stdout_mb or print less"
            case _:
                return FailureReason.INTERNAL, "its process did not start within a minute"

    def _full(self, why: str | None) -> str:
        why = why or f"it held more than {self.limits.out_mb} MiB"
        return f"its folder for outputs is full: {why} (out_mb)"

    def _exited(self, news: Mapping[str, Any]) -> _Judged:
        if news["memory_refused"]:
            used = f"it used {news['memory_refused'] / _MB:.0f} MiB of memory"
            most = f"the device's owner allows {self.entry.memory_mb} (memory_mb)"
            return FailureReason.MEMORY_LIMIT, f"{used}, {most}"
        if news.get("device_full"):
            return (
                FailureReason.MEMORY_LIMIT,
                "the device had no memory left, and the kernel ended it",
            )
        code = news["code"]
        if code == 0:
            return None, ""
        how = f"it ended with exit code {format_exit_code(code)}"
        if code > _SIGNALLED and code - _SIGNALLED in set(signal.Signals):
            how = f"it was ended by {signal.Signals(code - _SIGNALLED).name} (exit code {code})"
        why = complaint(self.output.tail())
        if not why:
            return FailureReason.EXIT_CODE, how
        own_user = is_root() and self.entry.user is None
        shut_in = not self.entry.unconfined and bubblewrap() is not None
        cure = bad_first_line(self.entry, why) or missing_right(
            why, self.entry, shut_in=shut_in, own_user=own_user
        )
        return FailureReason.EXIT_CODE, _with(f"{how}: {why[:_LINE_CHARS]}", cure)


def _with(said: str, cure: str | None) -> str:
    return f"{said} ({cure})" if cure else said
