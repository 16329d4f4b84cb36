"""Classification of a program's result as a task outcome."""

import signal
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.exit_codes import format_exit_code
from roost.proplet.guest.output_capture import OutputCapture
from roost.proplet.guest.process import WorkerResult
from roost.proplet.guest.untrusted_dirs import measure_directory
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.limits import OutputLimit
from roost.proplet.runtimes.program.permission_hints import ProjectSetup, permission_hint
from roost.proplet.runtimes.program.process import DONE
from roost.proplet.runtimes.program.run_as_user import is_root
from roost.proplet.runtimes.program.sandbox import find_bubblewrap
from roost.proplet.runtimes.program.shebang import diagnose_shebang
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.request import Limits
from roost.protocol.task.stderr_summary import find_error_line

_MB: Final = 1024 * 1024
_SIGNAL_EXIT_BASE: Final = 128
_SIGKILL: Final = 9  # `signal.SIGKILL` does not exist on Windows
_LINE_CHARS: Final = 300

_Judged = tuple[FailureReason | None, str]


@dataclass(frozen=True, slots=True)
class OutcomeClassifier:
    """The classification of a finished program run.

    Attributes:
        entry: The program's command, permissions and limits.
        limits: The task's limits.
        wall_s: The time limit that applied, in seconds.
        out: The output directory.
        ended: The result of the process.
        output: The captured output.
        disk_mb: The disk space that was available for outputs when the run started, in MiB.
        setup: Returns a project's datasets and base models, to explain its failure.
    """

    entry: ProgramEntry
    limits: Limits
    wall_s: float
    out: Path
    ended: WorkerResult
    output: OutputCapture
    disk_mb: int = 0
    setup: Callable[[], ProjectSetup] = ProjectSetup

    @property
    def out_limit(self) -> OutputLimit:
        """The size limit of the output directory."""
        return OutputLimit.for_task(self.limits, self.disk_mb)

    def outcome(self) -> GuestOutcome:
        """Return the run's outcome, including its resource usage."""
        result = self.ended.final_message or {}
        stopped = self.ended.killed == "stopped"
        reason, message = (None, "stopped") if stopped else self._classify(result)
        usage = Usage(
            wall_s=self.ended.wall_s,
            cpu_s=result.get("cpu_s"),
            memory_mb=result["peak_kb"] / 1024 if "peak_kb" in result else None,
            out_bytes=measure_directory(self.out).size,
        )
        code = result.get("code")
        by_signal = reason is FailureReason.EXIT_CODE and code == _SIGNAL_EXIT_BASE + _SIGKILL
        killed = by_signal or (self.ended.killed is None and not result)
        return GuestOutcome(reason, message, code, self.output.tail(), stopped, usage, killed)

    def _classify(self, exit_info: Mapping[str, Any]) -> _Judged:
        if self.ended.killed is not None:
            return self._killed(self.ended.killed)
        if not exit_info:
            return FailureReason.INTERNAL, "its supervisor process was killed"
        if exit_info["kind"] == "refused":
            message = f"it cannot be started: {exit_info['message']}"
            return FailureReason.IMAGE_UNAVAILABLE, _with_hint(
                message, diagnose_shebang(self.entry, message)
            )
        if self.out_limit.find_excess(self.out) is not None:
            return FailureReason.OUTPUT_LIMIT, self.out_limit.describe_excess(self.out)
        return (None, "") if exit_info["kind"] == DONE else self._exited(exit_info)

    def _killed(self, cause: str) -> _Judged:
        match cause:
            case "time":
                is_owner_limit = self.wall_s == self.entry.wall_s
                whose = "the device owner's" if is_owner_limit else "the task's"
                return (
                    FailureReason.TIME_LIMIT,
                    f"timed out after {self.wall_s:g} s ({whose} limit); raise it with `--wall-s`",
                )
            case "output":
                return FailureReason.OUTPUT_LIMIT, self.out_limit.describe_excess(self.out)
            case "stdout" | "stderr":
                problem = f"the task wrote more than {self.limits.stdout_mb} MiB to {cause}"
                return FailureReason.STDOUT_LIMIT, f"{problem}: raise stdout_mb or print less"
            case _:
                return FailureReason.INTERNAL, "its process did not start within a minute"

    def _exited(self, exit_info: Mapping[str, Any]) -> _Judged:
        if exit_info["memory_refused"]:
            used = f"it used {exit_info['memory_refused'] / _MB:.0f} MiB of memory"
            if self.entry.memory_mb is None:
                return FailureReason.MEMORY_LIMIT, f"{used}, which is more than the device has"
            limit = f"the device's owner allows {self.entry.memory_mb} (memory_mb)"
            fix = "raise it on the device with `roost program allow --memory-mb`"
            return FailureReason.MEMORY_LIMIT, f"{used}, {limit}; {fix}"
        if exit_info.get("device_full"):
            return (
                FailureReason.MEMORY_LIMIT,
                "the device ran out of memory, and the kernel killed the program",
            )
        code = exit_info["code"]
        if code == 0:
            return None, ""
        summary = f"it ended with exit code {format_exit_code(code)}"
        if code > _SIGNAL_EXIT_BASE and code - _SIGNAL_EXIT_BASE in set(signal.Signals):
            signal_name = signal.Signals(code - _SIGNAL_EXIT_BASE).name
            summary = f"it was ended by {signal_name} (exit code {code})"
        error_line = find_error_line(self.output.tail())
        if not error_line:
            return FailureReason.EXIT_CODE, summary
        own_user = is_root() and self.entry.user is None
        sandboxed = not self.entry.unconfined and find_bubblewrap() is not None
        hint = diagnose_shebang(self.entry, error_line) or permission_hint(
            error_line, self.entry, sandboxed=sandboxed, own_user=own_user, setup=self.setup()
        )
        return FailureReason.EXIT_CODE, _with_hint(f"{summary}: {error_line[:_LINE_CHARS]}", hint)


def _with_hint(message: str, hint: str | None) -> str:
    return f"{message} ({hint})" if hint else message
