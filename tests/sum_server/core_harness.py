"""The sum server's core with its states, as the runner keeps them, and devices that answer."""

import itertools
from collections.abc import Iterable
from random import Random
from typing import Any

from roost.chassis.core import TimerFired
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.chassis.runner.states import EntityStates
from roost.protocol.task.sums import AgreeOnSum, OpenSum, OrderSum, SumAgreed, SumOpened, SumState
from roost.protocol.task.topics import SUM_AGREE, SUM_OPEN, SUM_PLAN, SUM_STATE
from roost.sum_server.adapters.masked_input_files import read_header
from roost.sum_server.core.effects import Add, DropFiles
from roost.sum_server.core.events import (
    KeysPublished,
    MaskedInputSaved,
    SharesReceived,
    SignatureReceived,
    SumRequested,
    TaskFinished,
    TotalComputed,
)
from roost.sum_server.core.handle import SumServerCore
from roost.sums import masks
from roost.sums.plan import PublishedSumPlan

from tests.sums.devices import Device, added, known, name, words

SUM = "sum-1"
TOPIC = "outputs/sum-server/sum-1"


class CoreHarness:
    """A core, and devices of which some are away."""

    def __init__(self, size: int = 5, away: Iterable[int] = ()) -> None:
        self.core, self.states = SumServerCore(), EntityStates()
        self.away, self.size, self.now, self.id = set(away), size, 0.0, SUM
        self._arrivals = itertools.count()
        self.timers: dict[str, float] = {}
        self.files: dict[str, bytes] = {}
        self.devices: dict[int, Device] = {}
        self.done: list[Any] = []
        self.written: list[Any] = []
        self.lies: set[int] = set()
        self.refuse: set[int] = set()
        self.said: list[SumState] = []
        self.total: list[int] | None = None
        for number in range(size):
            self.happen(KeysPublished(0.0, name(number), known(number)[1]))

    def happen(self, event: Any) -> None:
        """Let one event happen, and what follows from it."""
        decision = self.core.handle(event, self.states)
        for key, state in decision.puts.items():
            assert key[0] in {*self.core.kinds, *self.core.volatile}, "nobody would store it"
            self.states.put(key, state)
            self.written.append(state)
        for effect in decision.effects:
            self._do(effect)

    def restart(self) -> None:
        """Lose what is in memory only, as a process that ends."""
        kept = EntityStates()
        for kind in self.core.kinds:
            for id_, state in self.states.all(kind).items():
                kept.put((kind, id_), state)
        self.states = kept

    def order(self, at_least: int = 3, id_: str = SUM, **more: Any) -> None:
        """Let the manager order a sum of all devices."""
        self.id = id_
        devices = tuple(name(n) for n in range(self.size))
        fields = {"devices": devices, "at_least": at_least, "topic": TOPIC, "within_s": 60.0}
        self.happen(SumRequested(self.now, self.id, OrderSum.model_validate({**fields, **more})))

    def wait(self) -> str:
        """Let time pass until the next timer; return its key."""
        key = min(self.timers, key=self.timers.__getitem__)
        self.now = self.timers.pop(key)
        self.happen(TimerFired(self.now, key))
        return key

    def hand_in(self, number: int, numbers: Iterable[int] = (1, 2)) -> None:
        """Let a device hand in."""
        device = Device(self.plan, number, words([*numbers]), Random(number))
        self.devices[number] = device
        self.arrive(number, device.payload)

    def arrive(self, number: int, payload: bytes) -> None:
        """Let a payload arrive as a device's part."""
        file = f"{number}-{next(self._arrivals)}"
        self.files[file] = payload
        head, offset = read_header(payload, len(payload))
        self.happen(MaskedInputSaved(self.now, self.id, name(number), file, head, offset))

    def end(self, number: int, *, succeeded: bool, why: str | None = None) -> None:
        """Let a device's task end."""
        self.happen(TaskFinished(self.now, f"{self.id}:{name(number)}", succeeded, why))

    @property
    def last(self) -> SumState:
        """Where the sum stands."""
        return self.said[-1]

    def _do(self, effect: Any) -> None:
        self.done.append(effect)
        match effect:
            case SetTimer(key=key, at=at):
                self.timers[key] = at
            case ClearTimer(key=key):
                self.timers.pop(key, None)
            case Publish():
                self._hear(effect)
            case DropFiles(files=files):
                for file in files:
                    del self.files[file]
            case Add():
                self._add(effect)

    def _hear(self, message: Publish) -> None:
        """Be the devices and whoever reads states."""
        if SUM_PLAN.match(message.topic):
            self.plan = PublishedSumPlan(message.payload)
        elif SUM_STATE.match(message.topic):
            self.said.append(SumState.decode(message.payload))
        elif ids := SUM_AGREE.match(message.topic) or SUM_OPEN.match(message.topic):
            number = self.plan.indexes[ids["proplet_id"]]
            if number not in self.away:
                self._answer(number, message)

    def _answer(self, number: int, message: Publish) -> None:
        own = known(number)[0]
        if SUM_AGREE.match(message.topic):
            present = AgreeOnSum.decode(message.payload).present
            device = self.devices.get(number) or Device(self.plan, number, words([0]), Random(0))
            signed = SumAgreed(signature=device.agree(present).hex())
            self.happen(SignatureReceived(self.now, self.id, name(number), signed))
            return
        wish = OpenSum.decode(message.payload)
        signatures = {int(n): bytes.fromhex(each) for n, each in wish.signatures.items()}
        boxes = [bytes.fromhex(each) for each in wish.boxes]
        shares = masks.reveal_shares(
            self.plan, number, own, wish.present, signatures, boxes, wish.page
        )
        answer = SumOpened(
            shares=(bytes(len(shares)) if number in self.lies else shares).hex(), page=wish.page
        )
        if number in self.refuse:
            answer = SumOpened(refused="already decrypted different shares for this sum")
        self.happen(SharesReceived(self.now, self.id, name(number), answer))

    def _add(self, effect: Add) -> None:
        total = [0] * effect.count
        left = []
        for step in effect.steps:
            if step.startswith("u32:"):
                _, offset, file = step.split(":", 2)
                part = self.files[file][int(offset) :]
                numbers = [
                    int.from_bytes(part[n : n + 4], "little") for n in range(0, 4 * len(total), 4)
                ]
                total = [(a + b) % 2**32 for a, b in zip(total, numbers, strict=True)]
            else:
                left.append(masks.Mask(bytes.fromhex(step[1:]), added=step[0] == "+"))
        opened = added(words(total), left)
        self.total = [int.from_bytes(opened[n : n + 4], "little") for n in range(0, len(opened), 4)]
        self.happen(TotalComputed(self.now, effect.sum_id))
