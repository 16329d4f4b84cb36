"""A project's process that runs through its owner's wrapper, such as `srun` (PROJ-080 ff.).

The job may run on another host. It gets its settings from files, announces its start with a line
on standard error, and leaves its result in a file. `roost.proplet.worker.job` is the other side.
"""

import json
import os
import secrets
import shutil
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Literal

from pydantic import BaseModel, Field, ValidationError
from roost.chassis.logs import get_logger
from roost.proplet.errors import DataRefusedError, ImageRefusedError
from roost.proplet.guest import GuestOutcome
from roost.proplet.guest.cross_platform_process import environ_without_roost
from roost.proplet.guest.process import WorkerLimits, WorkerResult
from roost.proplet.guest.untrusted_dirs import open_regular_file
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.config import GPU, ProgramEntry
from roost.proplet.runtimes.program.gpu import GPU_VARIABLES
from roost.proplet.runtimes.program.limits import memory_limit_mb
from roost.proplet.runtimes.program.process import Command, JobControl
from roost.proplet.runtimes.program.run_as_user import GPU_FILES
from roost.proplet.runtimes.program.sandbox import portable_options
from roost.proplet.runtimes.program.sandbox_consent import missing_consent_error
from roost.proplet.runtimes.program.sandbox_mounts import SandboxDirectories, program_mounts
from roost.proplet.runtimes.program.slurm_notices import SlurmNotices
from roost.proplet.runtimes.program.workspace import Workspace
from roost.proplet.runtimes.program.wrapper_commands import complete_wrapper, starts_engine
from roost.proplet.worker.job_variables import digest_value
from roost.protocol.task.queue_time import queue_progress
from roost.protocol.task.report import FailureReason

STALE_S: Final = 60.0
"""The time without a heartbeat after which a job exits."""
GRACE_S: Final = 10.0
"""The time between SIGTERM and SIGKILL, for the project and then for the wrapper."""
FIRST_REPORT_S: Final = 2.0
"""The shortest wait that is reported as time in a queue."""
_REPORT_INTERVAL_S: Final = 10.0
_UNLIMITED_MB: Final = 2**32
"""A wrapper's memory limit. This device's memory is no measure of the job's host (PROJ-085)."""
_MAX_BYTES: Final = 16_384
_CAUSE_LINES: Final = 3
_CAUSE_CHARS: Final = 400
_SIGTERM_EXIT: Final = 143
_CAUSED_FROM_OUTSIDE: Final = (
    FailureReason.EXIT_CODE,
    FailureReason.INTERNAL,
    FailureReason.MEMORY_LIMIT,
)
_WORKER: Final = Path(__file__).parents[2] / "worker"
_MODULES: Final = ("entry", "heartbeat", "job", "job_variables", "process_tree", "subreaper")
# An environment's own interpreter would run its packages' `.pth` files outside the sandbox.
_START_SCRIPT: Final = """\
folder=$1
for python in "$2" "$3"; do
    command -v "$python" >/dev/null && exec "$python" -I -S -B -c "import sys
sys.path.insert(0, sys.argv[1])
from roost.proplet.worker.job import main
main(sys.argv[1])" "$folder"
done
echo "error: the job's host or image has neither $2 nor $3; install $3 there" >&2
exit 127
"""


@dataclass(frozen=True, slots=True)
class Wrapper:
    """An owner's command prefix for a project.

    Attributes:
        command: The executable and its arguments.
        protected: The datasets that rule out running without the sandbox.
        consent_advice: How the owner allows running without the sandbox, or None if the owner has.
    """

    command: tuple[str, ...]
    protected: tuple[str, ...] = ()
    consent_advice: str | None = None

    def protecting(self, datasets: Iterable[str]) -> "Wrapper":
        """Return this wrapper with more protected datasets."""
        return replace(self, protected=tuple(sorted({*self.protected, *datasets})))


class _Start(BaseModel):
    host: str
    unsandboxed: str
    is_under_slurm: bool = False


class _Result(BaseModel):
    kind: Literal["exit", "refused", "unsandboxed", "abandoned", "terminated"]
    message: str = ""
    code: int = 1
    memory_refused: int = 0
    device_full: bool = False
    peak_kb: int = Field(default=0, ge=0, lt=2**50)
    cpu_s: float = Field(default=0.0, ge=0, allow_inf_nan=False)


class WrappedJob:
    """One run of a project through a wrapper."""

    def __init__(self, wrapper: Wrapper, place: Workspace, run: RunRequest) -> None:
        """Describe the job of an attempt, without writing its files."""
        self._wrapper, self._place, self._run = wrapper, place, run
        self._name = Path(wrapper.command[0]).name
        self._folder = place.root / "job"
        self._scratch = self._folder / "scratch"
        self._marker = f"roost-job-{secrets.token_hex(8)} "
        self._submitted_at = time.monotonic()
        self._started_at: float | None = None
        self._report_at = self._submitted_at + FIRST_REPORT_S
        self._queue_s = 0.0
        self._stderr = b""
        self._notices = SlurmNotices()
        self._is_interrupted = False
        # A container below `srun` does not get Slurm's variables.
        self._is_under_slurm = any(Path(word).name == "srun" for word in wrapper.command)

    def stage(self, entry: ProgramEntry, env: Mapping[str, str], hidden: Sequence[Path]) -> Command:
        """Write the job's files, and return the command that submits it.

        Args:
            entry: The unpacked project.
            env: Its environment.
            hidden: The folders that the sandbox hides.

        Raises:
            ImageRefusedError: If the wrapper cannot be used on this device.
        """
        if sys.platform != "linux":
            raise ImageRefusedError("wrappers need Linux; approve with `--wrapper none`")
        place, folder, user = self._place, self._folder, self._place.user
        mounts = {name: source.resolve() for name, source in self._run.mounts.items()}
        place.expose_mounts(mounts, linked=True)
        self._copy_code()
        # The sandbox needs mount points where a job without it needs links.
        points = folder / "data"
        for path in (self._scratch, points, *(points / name for name in mounts)):
            path.mkdir()
        for path in (folder, self._scratch, points):
            path.chmod(0o755)
        binds = [(points, place.data), *((path, place.data / n) for n, path in mounts.items())]
        writable = list(dict.fromkeys((place.out, place.home, place.prepare_home())))
        view = SandboxDirectories(hidden, place.root, writable, place.temporary, binds)
        steps = program_mounts(entry.model_copy(update={"devices": ()}), view)
        own_env = environ_without_roost()
        # The scheduler or the container decides which GPUs and libraries the job gets.
        shared_env = {name: text for name, text in env.items() if name not in GPU_VARIABLES}
        control = JobControl(
            str(folder / "heartbeat"),
            str(self._scratch / "claim"),
            has_queue=not starts_engine(self._wrapper.command),
        )
        spec = {
            "command": entry.command,
            "folder": entry.folder,
            "env": {**({} if entry.network else {"HF_HUB_OFFLINE": "1"}), **shared_env},
            # This device's number of cores is no measure of the job's host.
            "defaults": sorted({"OMP_NUM_THREADS"} - entry.env.keys()),
            "private_variables": str(self._scratch / "variables"),
            "user": user and (user.uid, user.gid, user.groups),
            "groups": os.getgroups(),
            "sandbox": portable_options(steps, entry.folder, user, network=entry.network),
            "probe": [*portable_options((), "/", user, network=False), "true"],
            "needs_sandbox": bool(self._wrapper.protected or self._wrapper.consent_advice),
            "devices": GPU_FILES if GPU in entry.devices else (),
            "marker": self._marker,
            "heartbeat": control.heartbeat,
            "claim": control.claim,
            "result": str(self._scratch / "result"),
            "stale_s": STALE_S,
            "grace_s": GRACE_S,
        }
        (folder / "job.json").touch(mode=0o600)  # The environment holds the project's secrets.
        (folder / "job.json").write_text(json.dumps(spec), encoding="utf-8")
        private = {n: digest_value(text) for n, text in own_env.items() if n not in GPU_VARIABLES}
        (self._scratch / "variables").touch(mode=0o600)
        (self._scratch / "variables").write_text(json.dumps(private), encoding="utf-8")
        (folder / "start").write_text(_START_SCRIPT, encoding="utf-8")
        Path(control.heartbeat).write_bytes(b"0")
        needed = (path for path in map(Path, entry.read) if path.exists())
        prefix = complete_wrapper(
            self._wrapper.command,
            (place.root, place.data, *needed, *mounts.values()),
            (*writable, Path(entry.folder), place.temporary, self._scratch),
            network=entry.network,
            shared_mb=memory_limit_mb(entry),
        )
        start = ("/bin/sh", str(folder / "start"), str(folder), *_interpreters(entry.command[0]))
        return Command([*prefix, *start], own_env, "/", _UNLIMITED_MB, grace_s=GRACE_S, job=control)

    def _copy_code(self) -> None:
        """Copy the job's own code, since Roost may not be installed where it runs."""
        package = self._folder / "roost/proplet/worker"
        package.mkdir(parents=True)
        for name in _MODULES:
            shutil.copyfile(_WORKER / f"{name}.py", package / f"{name}.py")

    def adapt(self, watch: WorkerLimits) -> WorkerLimits:
        """Return limits under which the time limit starts when the job leaves its queue."""

        def check(process: int) -> str | None:
            now = time.monotonic()
            if self._started_at is None and now >= self._report_at:
                self._report_at = now + _REPORT_INTERVAL_S
                self._run.on_queue(queue_progress(now - self._submitted_at, has_started=False))
            if now - self._submitted_at >= self._run.left_s:
                return "deadline"
            ran_s = 0.0 if self._started_at is None else now - self._started_at
            is_overdue = watch.wall_s is not None and ran_s > watch.wall_s
            return "time" if is_overdue else watch.check(process)

        def sink(stream: str, chunk: bytes) -> str | None:
            if stream == "stderr":
                self._notices.read(chunk)
            if stream == "stderr" and self._started_at is None:
                chunk = self._remove_marker(chunk)
            return watch.sink(stream, chunk) if chunk else None

        return replace(watch, wall_s=None, check=check, sink=sink)

    def _remove_marker(self, chunk: bytes) -> bytes:
        """Return the complete lines of standard error, and handle the one that marks the start."""
        before, marker, after = (self._stderr + chunk).partition(self._marker.encode())
        line, newline, rest = after.partition(b"\n")
        if not newline:
            complete = before.rfind(b"\n") + 1 if len(before) < _MAX_BYTES else len(before)
            self._stderr = (before[complete:] + marker + line)[:_MAX_BYTES]
            return before[:complete]
        self._stderr, self._started_at = b"", time.monotonic()
        try:
            self._announce(_Start.model_validate_json(line), self._started_at - self._submitted_at)
        except ValidationError:
            get_logger().warning("job.start_garbled", task=self._run.task_id)
        return before.removesuffix(b"\n") + rest

    def _announce(self, start: _Start, queue_s: float) -> None:
        run, log = self._run, get_logger().bind(task=self._run.task_id, wrapper=self._name)
        self._is_under_slurm |= start.is_under_slurm
        log.info("job.started", host=start.host, queue_s=round(queue_s, 1))
        if start.unsandboxed:
            log.warning(
                "job.unsandboxed",
                why=f"{start.unsandboxed} inside the wrapper, so the project can read the "
                "device's keys and other datasets wherever the wrapper exposes them",
            )
        if queue_s >= FIRST_REPORT_S:
            run.on_queue(queue_progress(queue_s, has_started=True))
            if run.on_output is not None:
                run.on_output("stderr", f"the job waited {queue_s:.0f} s in its queue\n".encode())

    def collect(self, ended: WorkerResult) -> GuestOutcome | None:
        """Put the job's result in `ended`, or return a failure if the project did not exit itself.

        Raises:
            DataRefusedError: If a dataset needed the sandbox, and the job had none.
            ImageRefusedError: If the job had no sandbox, and the owner did not allow that.
        """
        waited_s, started_at = ended.wall_s, self._started_at
        ended.wall_s = 0.0 if started_at is None else time.monotonic() - started_at
        self._queue_s = (
            time.monotonic() if started_at is None else started_at
        ) - self._submitted_at
        if ended.killed == "deadline":
            return GuestOutcome(
                FailureReason.TIME_LIMIT,
                f"timed out after {waited_s:.0f} s (the task's deadline), of which its job spent "
                f"{self._queue_s:.0f} s in the queue; set a later deadline",
            )
        wrapper_exit = ended.final_message or {}
        if ended.killed or wrapper_exit.get("kind") != "exit":
            return None
        result = self._read_result()
        if result is None:  # The job was killed, or lost its host.
            self._is_interrupted = started_at is not None and wrapper_exit["code"] != 0
        else:  # A scheduler signals every process, so the project may exit before its job notices.
            self._is_interrupted = result.kind == "terminated" or result.code == _SIGTERM_EXIT
        if result is None and wrapper_exit["code"] == 0:
            return GuestOutcome(
                FailureReason.IMAGE_UNAVAILABLE,
                f"the wrapper {self._name} exited without running its job to the end; the device's "
                "owner must choose one that waits for its command",
            )
        if result is None:
            return None
        if result.kind == "unsandboxed" and started_at is None:
            if (advice := self._wrapper.consent_advice) and not self._wrapper.protected:
                cause = (
                    f"{result.message:.300} inside the wrapper {self._name}; install bubblewrap "
                    "and allow user namespaces where the job runs"
                )
                raise missing_consent_error("the project", cause, advice)
            raise DataRefusedError(
                f"the sandbox does not work inside the wrapper {self._name} ({result.message}), "
                f"and the dataset {', '.join(self._wrapper.protected)} needs its protection",
                "Ask the device's owner to make bubblewrap work where the job runs, or to approve "
                "the project with `--wrapper none`.",
            )
        if result.kind in ("abandoned", "terminated"):
            return GuestOutcome(FailureReason.INTERNAL, f"the job exited: {result.message:.400}")
        ended.final_message = result.model_dump()
        return None

    def complete(self, outcome: GuestOutcome, failure: GuestOutcome | None) -> GuestOutcome:
        """Return the task's outcome, given the project's and the failure from `collect`."""
        queue_s = round(self._queue_s, 3) if self._queue_s >= FIRST_REPORT_S else None
        usage = outcome.usage.model_copy(update={"queue_s": queue_s})
        if failure is not None:
            outcome = replace(failure, stderr_tail=outcome.stderr_tail)
        return replace(self._explain(self._attribute(outcome)), usage=usage)

    def _attribute(self, outcome: GuestOutcome) -> GuestOutcome:
        """Return a failure with its cause, if the scheduler or the kernel ended the job."""
        if outcome.reason not in _CAUSED_FROM_OUTSIDE:
            return outcome
        if outcome.reason is FailureReason.MEMORY_LIMIT or self._notices.is_out_of_memory:
            message = (
                f"its job ran out of memory; the device's owner can allow more in the wrapper "
                f"{self._name}, for example with Slurm's `--mem` or Podman's `--memory`"
            )
            return replace(
                outcome, reason=FailureReason.MEMORY_LIMIT, message=message, killed=False
            )
        # Without a checkpoint, the task is a service or was charged to a privacy budget.
        if self._run.checkpoint is not None and self._notices.was_cancelled(
            self._wrapper.command[0], has_started=self._started_at is not None
        ):
            message = "its job was cancelled on the device, as with scancel, so it is not retried"
            return replace(
                outcome, reason=FailureReason.IMAGE_REFUSED, message=message, killed=False
            )
        if self._is_interrupted and starts_engine(self._wrapper.command):
            return replace(outcome, killed=False)  # `podman stop` may end with SIGKILL.
        # Only a scheduler preempts. Any other SIGTERM is the owner's stop.
        is_under_slurm = self._is_under_slurm or self._notices.has_ended_job
        return replace(outcome, preempted=self._is_interrupted and is_under_slurm)

    def _explain(self, outcome: GuestOutcome) -> GuestOutcome:
        """Attribute a failure to the wrapper if the job never started."""
        if self._started_at is not None or outcome.reason is not FailureReason.EXIT_CODE:
            return outcome
        output = f"{outcome.stderr_tail}\n{self._stderr.decode(errors='replace')}".strip()
        cause = "; ".join(output.splitlines()[-_CAUSE_LINES:])[-_CAUSE_CHARS:]
        if f"{self._folder}/start: " in output:  # The shell could not open its script.
            cause = (
                "the job cannot read the proplet's state folder; the device's owner must put it on "
                "a file system that jobs see at the same path"
            )
        cause = cause or outcome.message
        message = f"the wrapper {self._name} did not start its job: {cause}"
        return GuestOutcome(FailureReason.IMAGE_UNAVAILABLE, message, stderr_tail=output)

    def _read_result(self) -> _Result | None:
        if (handle := open_regular_file(self._scratch, "result")) is None:
            return None
        with os.fdopen(handle, "rb") as file:
            try:
                return _Result.model_validate_json(file.read(_MAX_BYTES))
            except ValidationError:
                return None


def _interpreters(python: str) -> tuple[str, str]:
    """Return the base interpreter of an environment, and the name of the same version elsewhere."""
    version = next(Path(python).parents[1].glob("lib/python3*"), Path("python3"))
    return os.path.realpath(python), version.name
