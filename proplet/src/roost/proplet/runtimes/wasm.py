"""Guests: WebAssembly programs that come with the task."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Protocol

from roost.images.interrupt import Interrupt
from roost.proplet.errors import ImageRefused
from roost.proplet.guest import GuestOutcome, GuestRun, ModuleCache, Stopper, run_guest
from roost.proplet.guest.kept import KeptFolders
from roost.proplet.guest.output import OnProgress
from roost.proplet.guest.run import has_room
from roost.proplet.runtimes.port import Run

#: A smaller image compiles too quickly to be worth a report.
_ANNOUNCED_BYTES: Final = 32 * 1024


class Image(Protocol):
    """A Wasm file that stays on the disk while this object lives."""

    @property
    def path(self) -> Path:
        """Where it lies."""

    @property
    def sha256(self) -> str:
        """Its digest, verified."""


class Images(Protocol):
    """Where guests come from."""

    def fetch(self, reference: str, left_s: float, interrupt: Interrupt | None = None) -> Image:
        """Return the image of a reference, fetching what is not here yet.

        Raises:
            PropletError: it could not be had, or must not be used.
        """


@dataclass(frozen=True, slots=True)
class Wasm:
    """The runtime of guests.

    Attributes:
        images: Where they come from.
        modules: Where they lie compiled.
        kept: What they keep from one task to the next.
    """

    images: Images
    modules: ModuleCache
    kept: KeptFolders

    def find(self, reference: str, left_s: float, interrupt: Interrupt | None = None) -> "Guest":
        """Fetch a guest; see ``Runtime``."""
        name = reference.rpartition("/")[2]
        image = self.images.fetch(reference, left_s, interrupt)
        return Guest(name, image, self.modules, self.kept)


@dataclass(frozen=True, slots=True)
class Guest:
    """A guest that is here.

    Attributes:
        name: Its name for itself.
        image: Its file.
        modules: Where it lies compiled.
        kept: What it keeps from one task to the next.
    """

    name: str
    image: Image
    modules: ModuleCache
    kept: KeptFolders

    @property
    def identity(self) -> str:
        """The SHA-256 of its file."""
        return self.image.sha256

    @property
    def keeps_apart(self) -> bool:
        """True: for each choice of mounts it has another folder to keep things in."""
        return True

    def mounts(self, wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return those that the task wants."""
        return wanted

    def compile(self, stopper: Stopper, announce: Callable[[], None]) -> None:
        """Compile the guest unless it is cached; call `announce` first if that may take a while.

        Raises:
            PropletError: If the image is invalid, or this device cannot compile it now.
            TaskStopped: If `stopper` ends the compilation.
        """

        def on_miss() -> None:
            if self.image.path.stat().st_size >= _ANNOUNCED_BYTES:
                announce()

        try:
            self.modules.compiled(
                self.image.path, self.image.sha256, stopper, roomy=has_room(), on_miss=on_miss
            )
        except ImageRefused as error:
            raise ImageRefused(f"the image was refused: {error}") from error

    def run(self, run: Run, stopper: Stopper, on_progress: OnProgress | None) -> GuestOutcome:
        """Run it; see ``Runnable``."""
        limits = run.limits
        wanted = GuestRun(
            image=self.image.path,
            digest=self.image.sha256,
            program=self.name,
            args=run.args,
            env=run.env,
            inputs=run.inputs,
            out=run.out,
            stdout=run.stdout,
            mounts=run.mounts,
            memory_mb=limits.memory_mb,
            checkpoint=run.checkpoint,
            wall_s=run.wall_s - run.ran_s,
            out_mb=limits.out_mb,
            stdout_mb=limits.stdout_mb,
            piped=run.piped,
        )
        with self.kept.lend(self.identity, run.mounts) as lent:
            ended = run_guest(
                wanted if lent is None else replace(wanted, keep=lent.folder),
                self.modules,
                stopper=stopper,
                on_progress=on_progress,
                on_output=run.on_output,
            )
            if lent is not None:
                lent.succeeded = ended.reason is None and not ended.stopped
        return ended
