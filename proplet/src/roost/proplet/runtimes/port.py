"""What the proplet asks of a runtime, and what it gives to whatever runs."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from roost.images.interrupt import Interrupt
from roost.proplet.errors import ImageRefused
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.output import OnOutput, OnProgress, Piped
from roost.protocol.task.request import Limits
from roost.protocol.task.runtimes import PROGRAM_SCHEME


@dataclass(frozen=True, slots=True)
class Run:
    """One attempt whose inputs are there.

    Attributes:
        task_id: Whose.
        attempt: Which.
        args: The task's arguments.
        env: Its variables.
        inputs: Folder with its inputs.
        out: Folder for its outputs; whatever it holds is removed first.
        stdout: File that gets standard output.
        mounts: The device's data that it may read, by name.
        limits: The task's own.
        wall_s: Seconds that it may run, at most until its deadline.
        piped: Where it reads lines and prints others; None: there is nothing to read.
        on_output: Gets what it prints, and complains of, as it comes.
        checkpoint: Folder where it may save how far it is; None: it has none.
        ran_s: What runs of this attempt that were killed have used of ``wall_s``.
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
    piped: Piped | None = None
    on_output: OnOutput | None = None
    checkpoint: Path | None = None
    ran_s: float = 0.0


class Runnable(Protocol):
    """What an image reference stands for on this device."""

    @property
    def identity(self) -> str:
        """What the owner's rules about data call it: a guest's SHA-256, or ``program:NAME``."""

    @property
    def keeps_apart(self) -> bool:
        """Whether a task without private data finds nothing that one with it has left."""

    def mounts(self, wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return the mounts that it gets if a task wants these.

        Raises:
            MountUnknown: it may not have one of them.
        """

    def run(self, run: Run, stopper: Stopper, on_progress: OnProgress | None) -> GuestOutcome:
        """Run an attempt to its end; whatever happens in it is an outcome.

        Raises:
            OSError: this device cannot start a process or write its files.
        """


class Runtime(Protocol):
    """One way to run tasks."""

    def find(
        self, reference: str, left_s: float, interrupt: Interrupt | None = None, /
    ) -> Runnable:
        """Return what a reference stands for, fetching it if need be.

        Args:
            reference: The task's image.
            left_s: How long that may take.
            interrupt: Ends it at once.

        Raises:
            PropletError: it is not to be had, or must not run here.
        """


@dataclass(frozen=True, slots=True)
class Runtimes:
    """All runtimes of a proplet.

    Attributes:
        wasm: Runs guests; None: this device runs none.
        program: Runs the commands that the device's owner allowed.
    """

    wasm: Runtime | None
    program: Runtime

    def find(self, reference: str, left_s: float, interrupt: Interrupt | None = None) -> Runnable:
        """Ask the runtime of a reference, which is that of guests for most; see ``Runtime``.

        Raises:
            ImageRefused: this device runs no guests.
        """
        runtime = self.program if reference.startswith(PROGRAM_SCHEME) else self.wasm
        if runtime is None:
            raise ImageRefused("this device runs no guests, only the programs that it lists")
        return runtime.find(reference, left_s, interrupt)
