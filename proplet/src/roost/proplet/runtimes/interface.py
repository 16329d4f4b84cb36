"""The interface between the proplet and its runtimes."""

from collections.abc import Mapping
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Protocol

from roost.images.cancellation import CancelToken
from roost.proplet.errors import ImageRefusedError
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.output_capture import OnOutput, OnProgress, StdioPipes
from roost.protocol.task.request import Limits
from roost.protocol.task.runtimes import PROGRAM_SCHEME


@dataclass(frozen=True, slots=True)
class RunRequest:
    """One run of an attempt whose inputs have been fetched.

    Attributes:
        task_id: The task's id.
        attempt: The attempt number.
        args: The task's arguments.
        env: The task's environment variables.
        inputs: The input directory.
        out: The output directory. Its contents are removed first.
        stdout: The file that receives standard output.
        mounts: The data directories that the task may read, by name.
        limits: The task's resource limits.
        wall_s: The time limit in seconds, capped by the task's deadline.
        piped: The stdin and stdout connections of a stream or service, otherwise None.
        on_output: Called with each chunk of stdout and stderr.
        checkpoint: The directory in which the task may save its state, or None.
        ran_s: The part of ``wall_s`` used by earlier runs of this attempt that were killed.
        requested_by: The user who requested the task, or None if unknown.
        state: A service's state directory: its ``/keep`` or ``HOME``. None for other tasks.
        state_mb: The size limit of a program's state in MiB, unless ``out_mb`` is higher, or None.
        invoke: The guest's function to call, or None to run a command.
        root: The directory for a guest's writable ``/``, or None.
        left_s: The seconds until the task's deadline, which also limits its time in a queue.
        on_queue: Called with the progress of a job that waits in a queue. It reveals no data.
    """

    task_id: str
    attempt: int
    args: tuple[str, ...]
    env: Mapping[str, str]
    inputs: Path
    out: Path
    stdout: Path
    mounts: Mapping[str, Path]
    limits: Limits
    wall_s: float
    piped: StdioPipes | None = None
    on_output: OnOutput | None = None
    checkpoint: Path | None = None
    ran_s: float = 0.0
    requested_by: str | None = None
    state: Path | None = None
    state_mb: int | None = None
    invoke: str | None = None
    root: Path | None = None
    left_s: float = inf
    on_queue: OnProgress = lambda _progress: None


class RunnableImage(Protocol):
    """An image reference resolved to something that this device can run."""

    @property
    def identity(self) -> str:
        """The name used in the owner's data rules: a guest's SHA-256, or ``program:NAME``."""

    @property
    def is_isolated(self) -> bool:
        """Whether tasks without private data are isolated from files left by tasks with it."""

    def mounts(self, wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return the data mounts that a task receives, given the mounts that it requested.

        Raises:
            UnknownMountError: If one of them is not allowed.
        """

    def run(
        self, run: RunRequest, stopper: Stopper, on_progress: OnProgress | None
    ) -> GuestOutcome:
        """Run an attempt to completion. Task failures are returned, not raised.

        Raises:
            OSError: If this device cannot start a process or write its files.
        """


class Runtime(Protocol):
    """A backend, such as Wasm or approved programs, that makes an image reference runnable."""

    def find(
        self, reference: str, left_s: float, interrupt: CancelToken | None = None, /
    ) -> RunnableImage:
        """Resolve an image reference, fetching the image if necessary.

        Args:
            reference: The task's image reference.
            left_s: The time limit in seconds.
            interrupt: Cancels the fetch immediately.

        Raises:
            PropletError: If the image is unavailable or not allowed on this device.
        """


@dataclass(frozen=True, slots=True)
class RuntimeRegistry:
    """The runtimes (Wasm, programs) among which a proplet chooses by image reference.

    Attributes:
        wasm: The runtime for guests, or None if this device runs none.
        program: The runtime for owner-approved commands.
    """

    wasm: Runtime | None
    program: Runtime

    def find(
        self, reference: str, left_s: float, interrupt: CancelToken | None = None
    ) -> RunnableImage:
        """Resolve a reference with the matching runtime, Wasm by default. See ``Runtime``.

        Raises:
            ImageRefusedError: If the reference names a guest and this device runs none.
        """
        runtime = self.program if reference.startswith(PROGRAM_SCHEME) else self.wasm
        if runtime is None:
            raise ImageRefusedError(
                "this device runs only approved programs, not WebAssembly guests"
            )
        return runtime.find(reference, left_s, interrupt)
