"""A secure sum in the simulation, with the real sum server, keys, plans, masks and folders."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from unittest.mock import patch

from roost.chassis.effects import Publish
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.service import ServiceComponents, ServiceContext
from roost.chassis.transfer.transport import MqttTransport
from roost.proplet.adapters.secure_sum.committee import CommitteeMember
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.adapters.secure_sum.masking import OutputMasker
from roost.proplet.adapters.secure_sum.plans import VerifiedPlanCache
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.secure_sum.sums import SumState, SumStatus
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import SUM_PART, SUM_STATE
from roost.sum_server import __main__ as sum_server
from roost.sum_server.settings import SumServerSettings
from roost.sums.fixed_point import encode_text_numbers

from .oracle import InvariantViolation
from .process import Process
from .scenario import IMAGE, PROPLETS, REQUEST_TIMEOUT_S

SUM: Final = "warm"
TOTAL: Final = "totals/warm"
ONE_SEED_OF: Final = 5
READINGS: Final = {name: b"%d.25\n" % (731_003 + 1_000 * n) for n, name in enumerate(PROPLETS)}


def launch_request() -> bytes:
    """Return the launch request."""
    output = {"file": "reading", "topic": TOTAL, "sum": {"at_least": len(PROPLETS)}}
    task = {"task_id": SUM, "image": IMAGE, "proplets": PROPLETS, "deadline_s": REQUEST_TIMEOUT_S}
    return json.dumps({**task, "outputs": [output]}).encode()


def server_factory(
    folder: Path, context_of: Callable[[Process], ServiceContext]
) -> Callable[[Process], ServiceComponents]:
    """Return a builder of the sum server."""
    settings = SumServerSettings(state_dir=folder)
    return lambda process: sum_server.build(settings, context_of(process))


class _Requests(CommitteeMember):
    """Answers in a lane of its process, where that may be killed, instead of a thread."""

    process: Process

    def start(self) -> None:
        with patch("roost.proplet.adapters.secure_sum.committee.threading"):
            super().start()

    def _on_request(self, received: ReceivedMessage, token: AckToken) -> None:
        def answer() -> None:
            self._requests.put(received)
            self._requests.put(None)
            self._answer()

        self.session.ack(token)
        self.process.lanes.submit("sum-requests", answer)


class Member:
    """The secure sum components of one proplet process."""

    def __init__(self, process: Process, context: ServiceContext, folder: Path) -> None:
        name, self._folder = process.name, folder
        self.keys, once = SumKeys(folder / "keys"), ReplayGuard(folder / "used")
        self.told = self.keys.public
        transport = MqttTransport(context.session, context.fetcher)
        plans = VerifiedPlanCache(name, self.keys, transport, folder, process.clock)
        self._sums = OutputMasker(name, self.keys, once, plans)
        self.requests = _Requests(context.session, name, self.keys, once, plans)
        self.requests.process = process

    def submit(self, output: TaskOutput, reading: bytes, attempt: int) -> Publish:
        """Return the message with a masked input, as the proplet creates it."""
        assert output.sum is not None
        folder = self._folder / f"{output.sum.id}.{attempt}"
        folder.mkdir(exist_ok=True)
        (folder / output.file).write_bytes(reading)
        part = self._sums.mask_output(output, output.sum, folder / output.file, folder)
        return Publish(self._sums.topic(output.sum), part.read_bytes(), durable=False)


@dataclass
class SumOracle:
    """The invariants of the sum.

    Attributes:
        parts: The masked input of each device.
        state: The sum's latest published state.
        is_told: Whether the total was published.
    """

    parts: dict[str, bytes] = field(default_factory=dict)
    state: SumState | None = None
    is_told: bool = False

    def routed(self, client: str, message: Publish) -> None:
        """Check that no plain value is sent, no device masks twice, and the total includes all."""
        for name, reading in READINGS.items():
            if (
                reading.strip() in message.payload
                or encode_text_numbers(reading) in message.payload
            ):
                raise InvariantViolation(f"{client} sent {name}'s reading to {message.topic}")
        if SUM_PART.match(message.topic) is not None:
            if self.parts.setdefault(client, message.payload) != message.payload:
                raise InvariantViolation(f"{client} submitted two different masked inputs")
        elif message.topic == TOTAL:
            self.is_told = True
            if float(message.payload) != sum(map(float, READINGS.values())):
                raise InvariantViolation(f"the total is {message.payload!r}")
        elif SUM_STATE.match(message.topic) is not None and message.payload:
            self.state = SumState.decode(message.payload)

    def unsettled(self) -> Iterator[str]:
        """Yield the differences from the expected final state."""
        if self.state is None or not self.state.state.final:
            yield f"the sum is {self.state and self.state.state}"

    def judge(self, tasks: list[TaskState]) -> None:
        """Check that the sum is unmasked if its tasks succeeded, or names the missing devices."""
        assert self.state is not None
        failed = [each.proplet or "" for each in tasks if each.state is not TaskStatus.SUCCEEDED]
        if self.state.state is SumStatus.ADDED:
            if not self.is_told:
                raise InvariantViolation("the sum was added, and nobody got its total")
        elif not any(name in (self.state.message or "") for name in failed):
            raise InvariantViolation(
                f"the sum failed, its tasks but on {failed} did not: {self.state.message}"
            )
