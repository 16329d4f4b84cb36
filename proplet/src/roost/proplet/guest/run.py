"""One guest, from its image file to its named outcome."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from roost.proplet.errors import ImageRefused, PropletError, TaskStopped
from roost.proplet.guest.cache import ModuleCache
from roost.proplet.guest.engine import engine_library, engine_version
from roost.proplet.guest.exit_codes import format_exit_code
from roost.proplet.guest.folders import measure, remove
from roost.proplet.guest.output import OnOutput, OnProgress, Output, Piped
from roost.proplet.guest.process import Ended, Stopper, Watch
from roost.protocol.task.complaint import complaint, panic
from roost.protocol.task.report import FailureReason, Usage

_CAUSE_CHARS: Final = 500
MB: Final = 1024 * 1024
ROOMY_BYTES: Final = 5 * 1024**3  # one memory of 4 GiB with its guard, and the worker itself


@dataclass(frozen=True, slots=True)
class GuestRun:
    """What to run, with what, and within which limits.

    Attributes:
        image: Wasm file: a core module, WASI preview 1, with ``_start``.
        out: Folder that becomes ``/out``; whatever it holds is removed first.
        stdout: File that gets standard output.
        digest: SHA-256 of the image if known.
        program: The guest's name for itself, ``argv[0]``; empty: the image file's name.
        args: Arguments; the program's name goes before them.
        env: Environment variables, all there are.
        inputs: Folder that becomes ``/in``, read-only; None: there is no ``/in``.
        keep: Folder that becomes ``/keep``, writable; None: there is no ``/keep``.
        checkpoint: Folder that becomes ``/checkpoint``, writable; None: there is none.
        mounts: Read-only folders that become ``/data/<name>``.
        memory_mb: Linear memory, in MiB, as the other sizes.
        wall_s: Run time; None: unlimited.
        out_mb: All files of ``/out`` together, and all of ``/keep``.
        stdout_mb: Standard output, and standard error, each.
        piped: Its standard input, and who gets its output instead of the file.
    """

    image: Path
    out: Path
    stdout: Path
    digest: str | None = None
    program: str = ""
    args: tuple[str, ...] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    inputs: Path | None = None
    keep: Path | None = None
    checkpoint: Path | None = None
    mounts: Mapping[str, Path] = field(default_factory=dict)
    memory_mb: int = 256
    wall_s: float | None = None
    out_mb: int = 64
    stdout_mb: int = 16
    piped: Piped | None = None


@dataclass(frozen=True, slots=True)
class GuestOutcome:
    """How a run ended.

    Attributes:
        reason: None: it succeeded; else the name of its failure.
        message: What happened and what to do, for a person.
        exit_code: The guest's own, where it got that far.
        stderr_tail: The last of its standard error.
        stopped: It was stopped from outside; ``reason`` then says nothing.
        usage: What it took.
        killed: Somebody else than the proplet killed its process.
    """

    reason: FailureReason | None
    message: str = ""
    exit_code: int | None = None
    stderr_tail: str = ""
    stopped: bool = False
    usage: Usage = field(default_factory=Usage)
    killed: bool = False


def run_guest(
    run: GuestRun,
    modules: ModuleCache,
    *,
    stopper: Stopper | None = None,
    on_progress: OnProgress | None = None,
    on_output: OnOutput | None = None,
) -> GuestOutcome:
    """Run a guest in a worker process of its own and wait for its end.

    Args:
        run: What to run.
        modules: Where compiled modules are kept.
        stopper: Lets another thread end the run.
        on_progress: Gets each JSON object that the guest prints on a line of its own.
        on_output: Gets the chunks of ``stdout`` and ``stderr`` as they come.

    Returns:
        The outcome. Whatever a guest does, it ends as one; errors are this device's.

    Raises:
        OSError: this device cannot start a process or write its files.
    """
    if any("\0" in text for text in (*run.args, *run.env.values())):
        return _failed(FailureReason.INTERNAL, "a NUL character in args or env: remove it")
    stopper = stopper or Stopper()
    remove(run.out)
    run.out.mkdir(parents=True)
    try:
        with Output(run.stdout, run.stdout_mb * MB, on_progress, on_output, run.piped) as output:
            ended = _carry_out(run, modules, stopper, output)
    except ImageRefused as refused:
        return _failed(FailureReason.IMAGE_REFUSED, f"the image was refused: {refused}")
    except TaskStopped:
        return GuestOutcome(None, "stopped", stopped=True)
    except PropletError as error:
        return _failed(error.reason, str(error))
    return _Verdict(run, ended, output).outcome()


def _carry_out(run: GuestRun, modules: ModuleCache, stopper: Stopper, output: Output) -> Ended:
    """Run the guest, and once more if the engine refused its module before any of it ran."""
    roomy, tried = has_room(), set[str]()
    while True:
        module = modules.compiled(run.image, run.digest, stopper, roomy=roomy)
        ended = _attempt(run, modules, module, stopper, output, roomy=roomy)
        kind = "" if ended.news is None else ended.news["kind"]
        if kind in tried:
            return ended
        tried.add(kind)
        if kind == "stale":  # another engine's, or a damaged file
            modules.forget(module)
        elif kind == "cramped" and roomy:  # several memories, or a device of another kind
            roomy = False
        else:
            return ended


def has_room() -> bool:
    """Tell whether a process may have the address space that the fast form of a module takes."""
    allowed = _address_space()
    return allowed is None or allowed >= ROOMY_BYTES


def _address_space() -> int | None:
    """Return the bytes that a process may have; None: no limit."""
    if sys.platform != "linux":
        return None
    import resource  # noqa: PLC0415 - Windows has none

    allowed, _ = resource.getrlimit(resource.RLIMIT_AS)
    return None if allowed == resource.RLIM_INFINITY else allowed


def _attempt(
    run: GuestRun,
    modules: ModuleCache,
    module: Path,
    stopper: Stopper,
    output: Output,
    *,
    roomy: bool,
) -> Ended:
    mounts = [(str(run.out.absolute()), "/out", True)]
    if run.inputs is not None:
        mounts.append((str(run.inputs.absolute()), "/in", False))
    mounts += [(str(path.absolute()), f"/data/{name}", False) for name, path in run.mounts.items()]
    if run.keep is not None:
        mounts.append((str(run.keep.absolute()), "/keep", True))
    if run.checkpoint is not None:
        mounts.append((str(run.checkpoint.absolute()), "/checkpoint", True))
    job = {
        "do": "run",
        "library": engine_library(),
        "engine": int(engine_version().partition(".")[0]),
        "cwasm": str(module),
        "roomy": roomy,
        "args": [run.program or run.image.name, *run.args],
        "env": dict(run.env),
        "mounts": mounts,
        "memory_bytes": run.memory_mb * MB,
        "out_bytes": run.out_mb * MB,
        "stdin": -1 if run.piped is None else run.piped.stdin,
    }
    watch = Watch(
        wall_s=run.wall_s,
        look=lambda worker: "output" if _excess(run, worker) else None,
        sink=output.take,
        stopper=stopper,
    )
    return modules.work(job, watch)


def _excess(run: GuestRun, worker: int | None = None) -> str | None:
    for name, folder, most_mb, limit in (
        ("/out", run.out, run.out_mb, "out_mb"),
        ("/keep", run.keep, run.out_mb, "out_mb"),
        # Room for all of its memory, and for the copy that takes its place.
        ("/checkpoint", run.checkpoint, 2 * run.memory_mb, "twice memory_mb"),
    ):
        if folder is not None:
            found = measure(folder, worker)
            if found.excess is not None:
                return f"{name} is full: {found.excess} ({limit})"
            if found.size > most_mb * MB:
                return f"{name} is full: it holds more than {most_mb} MiB ({limit})"
    return None


def _failed(reason: FailureReason, message: str) -> GuestOutcome:
    return GuestOutcome(reason, message)


@dataclass(frozen=True, slots=True)
class _Verdict:
    """Names the end of a worker."""

    run: GuestRun
    ended: Ended
    output: Output

    def outcome(self) -> GuestOutcome:
        reason, message = self._judge()
        news = self.ended.news or {}
        stopped = self.ended.killed == "stopped"
        return GuestOutcome(
            reason=None if stopped else reason,
            message=message,
            exit_code=news.get("code"),
            stderr_tail=self.output.tail(),
            stopped=stopped,
            usage=self._usage(news),
            killed=self.ended.killed is None and self.ended.news is None,
        )

    def _judge(self) -> tuple[FailureReason | None, str]:
        if self.ended.killed is not None:
            return self._killed(self.ended.killed)
        news = self.ended.news
        if news is None:
            return FailureReason.INTERNAL, self._died()
        excess = _excess(self.run)
        if excess is not None:
            return FailureReason.OUTPUT_LIMIT, excess
        succeeded = news["kind"] == "exit" and news["code"] == 0
        if not succeeded and news.get("memory_refused"):
            return FailureReason.MEMORY_LIMIT, self._wanted(news["memory_refused"])
        reason, message = _ENDS[news["kind"]](news)
        if cause := self._cause(reason):
            message += f": {cause[:_CAUSE_CHARS]}"
        if sys.platform != "linux" and reason is FailureReason.TRAP:  # nobody tells of memory there
            message += f" (if it lacked memory: its limit is {self.run.memory_mb} MiB, memory_mb)"
        return reason, message

    def _cause(self, reason: FailureReason | None) -> str:
        """Return the panic or failed assertion that the guest printed before it ended."""
        if reason is FailureReason.TRAP:
            return complaint(self.output.tail())
        return panic(self.output.tail()) if reason is FailureReason.EXIT_CODE else ""

    def _killed(self, cause: str) -> tuple[FailureReason | None, str]:
        run = self.run
        match cause:
            case "stopped":
                return None, "stopped"
            case "time":
                return (
                    FailureReason.TIME_LIMIT,
                    f"it still ran after {run.wall_s:g} s: allow it more time or less work",
                )
            case "output":
                gone = f"/out is full: it held more than {run.out_mb} MiB (out_mb)"
                return FailureReason.OUTPUT_LIMIT, _excess(run) or gone
            case "stdout" | "stderr":
                over = f"it wrote more than {run.stdout_mb} MiB to {cause}"
                return FailureReason.STDOUT_LIMIT, f"{over}: raise stdout_mb or print less"
            case _:
                return FailureReason.INTERNAL, "its process did not start within a minute"

    def _wanted(self, wanted: int) -> str:
        return (
            f"it asked for {wanted / MB:.1f} MiB of memory, its limit is {self.run.memory_mb}: "
            "raise memory_mb"
        )

    def _died(self) -> str:
        tail = self.output.tail()
        status = format_exit_code(self.ended.status)
        return f"its process died with status {status} and no outcome: {tail[-300:]}"

    def _usage(self, news: Mapping[str, Any]) -> Usage:
        peak_kb = max(self.ended.peak_kb, int(news.get("peak_kb", 0)))
        return Usage(
            wall_s=float(news.get("wall_s", self.ended.wall_s)),
            cpu_s=float(news.get("cpu_s", self.ended.cpu_s)),
            memory_mb=peak_kb / 1024 if sys.platform == "linux" else None,
            out_bytes=measure(self.run.out).size,
        )


def _exited(news: Mapping[str, Any]) -> tuple[FailureReason | None, str]:
    if news["code"] == 0:
        return None, ""
    return FailureReason.EXIT_CODE, f"it ended with exit code {news['code']}"


def _exited_untold(_news: Mapping[str, Any]) -> tuple[FailureReason | None, str]:
    return FailureReason.EXIT_CODE, "it ended with an exit code above 125: use smaller ones"


def _trapped(news: Mapping[str, Any]) -> tuple[FailureReason | None, str]:
    return FailureReason.TRAP, f"it trapped: {news['message']}"


def _refused(news: Mapping[str, Any]) -> tuple[FailureReason | None, str]:
    return FailureReason.IMAGE_REFUSED, f"the image was refused: {news['message']}"


def _cramped(news: Mapping[str, Any]) -> tuple[FailureReason | None, str]:
    allowed = _address_space()
    limit = "" if allowed is None else f" of {allowed // MB} MiB (ulimit -v)"
    lacks = f"leaves no {news['bytes'] / MB:.0f} MiB of address space for the guest's memory"
    cure = "raise that limit, or lower the task's memory_mb"
    return FailureReason.INTERNAL, f"this device's limit{limit} {lacks}: {cure}"


def _broke(news: Mapping[str, Any]) -> tuple[FailureReason | None, str]:
    return FailureReason.INTERNAL, f"its worker failed: {news['message']}"


_ENDS: Final = {
    "exit": _exited,
    "untold": _exited_untold,
    "trap": _trapped,
    "refused": _refused,
    "stale": _broke,
    "cramped": _cramped,
    "device": _broke,
    "error": _broke,
}
