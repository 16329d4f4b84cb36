"""A device that hands in to sums with what the proplet really uses, and may be killed meanwhile."""

import io
import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any, BinaryIO
from unittest.mock import patch

from roost.chassis.errors import ChassisError
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.secure_sum.committee import CommitteeMember
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.adapters.secure_sum.masking import OutputMasker
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard
from roost.proplet.errors import PropletError
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.sums import PrivateSum
from roost.sums.masked_addition import Uint32File, add
from roost.sums.masks import Mask

from tests.proplet.sums import private_sums
from tests.support.memory_broker import MemoryBroker, MemoryTransport


class Killed(BaseException):
    """The process ends here: nobody catches it on the way."""


@dataclass(frozen=True, slots=True)
class Breakable(ReplayGuard):
    """What was done once; the process may end before it is written down, and after."""

    instant: Callable[[], None] = lambda: None

    def claim(self, action: str, content: bytes, *, durable: bool = True) -> bool:
        """Do as it does."""
        self.instant()
        found = ReplayGuard.claim(self, action, content, durable=durable)
        self.instant()
        return found


@dataclass(frozen=True, slots=True)
class Masking(OutputMasker):
    """Masks as a proplet does, and tells with what; the process may end before and after."""

    instant: Callable[[], None] = lambda: None
    covers: dict[bytes, tuple[str, ...]] = field(default_factory=dict)

    def _make(self, *what: Any) -> None:  # type: ignore[override]
        with patch("roost.proplet.adapters.secure_sum.masking.add", self._add):
            OutputMasker._make(self, *what)

    def _add(self, out: BinaryIO, count: int, files: list[Uint32File], cover: list[Mask]) -> None:
        self.instant()
        masked = io.BytesIO()
        add(masked, count, files, cover)
        self.covers[masked.getvalue()] = tuple(mask.instruction for mask in cover)
        out.write(masked.getvalue())
        self.instant()


@dataclass
class Board:
    """One device: its disk, and the process that lives now.

    Attributes:
        name: Its id.
        folder: Its disk.
        transport: Brings plans.
        draw: Chance.
        attempt: Which run of its program is the last one; 0: none has ended.
        numbers: What each run printed.
        breaks: How likely the process ends at any instant.
        covers: What hides each masked output that it ever made.
    """

    name: str
    folder: Path
    transport: MemoryTransport
    draw: Random
    attempt: int = 0
    numbers: dict[int, int] = field(default_factory=dict)
    breaks: float = 0.0
    covers: dict[bytes, tuple[str, ...]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.start()

    def start(self) -> None:
        """Begin another life with what is on the disk."""
        found = private_sums(self.folder, self.transport, self.name)
        state = self.folder / self.name
        self.sums = Masking(
            self.name, found.keys, Breakable(state / "used", instant=self._instant),
            found.plans, self.draw.randbytes, self._instant, self.covers,
        )  # fmt: skip
        self.requests = CommitteeMember(
            MemoryBroker().session(), self.name, found.keys, self.sums.replay_guard, found.plans
        )

    @property
    def keys(self) -> SumKeys:
        """Its keys."""
        return self.sums.keys

    def _instant(self) -> None:
        if self.draw.random() < self.breaks:
            raise Killed

    def run(self) -> None:
        """Let its program run, once more: what it measures is never the same."""
        self.attempt += 1
        self.numbers[self.attempt] = self.draw.randrange(-(10**9), 10**9)
        shutil.rmtree(self._attempt(self.attempt - 1), ignore_errors=True)
        folder = self._attempt(self.attempt)
        folder.mkdir()
        (folder / "numbers").write_text(f"{self.numbers[self.attempt]}\n")

    def _attempt(self, number: int) -> Path:
        return self.folder / self.name / f"attempt-{number}"

    def attempts(self) -> list[Path]:
        """The folders of its runs."""
        return list((self.folder / self.name).glob("attempt-*"))

    def part(self, wanted: PrivateSum) -> bytes | PropletError | None:
        """Return what it hands in, why it does not, or None: not now.

        Raises:
            Killed: its process ended meanwhile.
        """
        folder = self._attempt(self.attempt)
        output = TaskOutput(file="numbers", topic="t", sum=wanted)
        try:
            return self.sums.mask_output(output, wanted, folder / "numbers", folder).read_bytes()
        except PropletError as refused:
            return refused
        except ChassisError:
            return None

    def answer(self, topic: str, payload: bytes) -> tuple[str, bytes] | None:
        """Return what it answers the server; None: nothing now.

        Raises:
            Killed: its process ended meanwhile.
        """
        try:
            said = self.requests._answer_to(ReceivedMessage(topic, payload))
        except ChassisError:
            return None
        return said.topic, said.payload


def set_back(board: Board, copy: Path) -> None:
    """Put an older copy of a device's disk in its place; what it has used up stays used up."""
    state = board.folder / board.name
    used = (state / "used").read_bytes() if (state / "used").exists() else b""
    shutil.rmtree(state)
    shutil.copytree(copy, state)
    (state / "used").write_bytes(used)
