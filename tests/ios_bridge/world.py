"""A bridge's core with its states as the runner keeps them, and phones that speak to it."""

import json
from dataclasses import dataclass, field
from typing import Any

from roost.agent.events import StartRequested, StopRequested
from roost.agent.task import Phase
from roost.chassis.core import Connected, Decision, Started
from roost.chassis.effects import Note, Publish
from roost.ios_bridge.core.events import (
    AttemptStatusReported,
    InviteArrived,
    PairingRequested,
    PhoneStateReceived,
    TaskFilesPrepared,
)
from roost.ios_bridge.core.handle import BridgeCore
from roost.ios_bridge.core.state_changes import TASK
from roost.ios_bridge.core.states import HeldForPhone
from roost.protocol.phone.messages import (
    BridgeCard,
    BridgeStatus,
    InvitePhone,
    PhoneFile,
    PhoneReport,
    PhoneReportStatus,
    PhoneState,
    Reading,
)
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskOutput, TaskSpec

from tests.agent.world import World as TaskWorld

CARD = BridgeCard(status=BridgeStatus.ONLINE, boot_id="boot")
SHA = "a" * 64
PLAIN = TaskSpec(image=f"blob:op/{SHA}")
SPEC = PLAIN.model_copy(update={"outputs": (TaskOutput(file="f", topic="to"),)})
IMAGE = PhoneFile(name="guest.wasm", sha256=SHA, size=3)
CHARGING = Reading(on_power=True, battery=80.0)
LIFE_S = 60.0


@dataclass
class World(TaskWorld):
    """A bridge's core with its states, and all that it published."""

    core: Any = field(default_factory=lambda: BridgeCore(CARD))
    published: list[Publish] = field(default_factory=list)

    def do(self, event: Any) -> Decision:
        """Handle an event and store the state changes."""
        decision = super().do(event)
        self.published += [each for each in decision.effects if isinstance(each, Publish)]
        return decision

    def with_output_limit(self, output_max_mb: int) -> "World":
        """Set the largest output that the bridge accepts."""
        self.core = BridgeCore(CARD, output_max_mb)
        return self

    def restart(self, at: float) -> None:
        """Restart the process, discarding volatile state."""
        self.drop_volatile_state()
        self.do(Started(at))
        self.do(Connected(at, 1))

    def pair(self, device: str, at: float = 0.0) -> None:
        """Pair a phone."""
        token = f"{hash(device) % 16**8:08x}" * 8
        invite = InvitePhone(invite_id=f"i-{device}", token_sha256=token, device=device)
        self.do(InviteArrived(at, invite))
        self.do(PairingRequested(at, "question", token, SHA))

    def phase(self, device: str, task_id: str) -> Phase | None:
        """Return a task's phase."""
        held: HeldForPhone | None = self.get(TASK, f"{device}/{task_id}")
        return None if held is None else held.phase

    def take_published(self, ending: str) -> list[dict[str, Any]]:
        """Return the messages on topics with this suffix, and clear all recorded messages."""
        found = [each for each in self.published if each.topic.endswith(ending)]
        self.published = [each for each in self.published if each not in found]
        return [json.loads(each.payload) if each.payload else {} for each in found]

    def last_request(self, device: str) -> dict[str, Any]:
        """Return the last request sent to a phone."""
        return self.take_published(f"ios/{device}/down/order")[-1]

    def run_until_ready(self, device: str, task_id: str, at: float, spec: TaskSpec = SPEC) -> None:
        """Start a task and prepare it; the phone must be awake and willing."""
        self.do(start(task_id, device=device, at=at, spec=spec))
        self.do(TaskFilesPrepared(at, task_id, 1, IMAGE, (), device=device))


def world(*devices: str) -> World:
    """Return a bridge that is connected, with these phones, which sleep."""
    made = World()
    made.do(Started(0.0))
    made.do(Connected(0.0, 1))
    for device in devices:
        made.pair(device)
    made.published.clear()
    return made


def start(
    task_id: str,
    attempt: int = 1,
    device: str = "phone",
    at: float = 1.0,
    spec: TaskSpec = SPEC,
    remaining_s: float = LIFE_S,
) -> StartRequested:
    """Return a start request."""
    return StartRequested(at, task_id, attempt, remaining_s, spec, device=device)


def stop(
    task_id: str,
    attempt: int = 1,
    device: str = "phone",
    at: float = 5.0,
    reason: StopReason = StopReason.CANCELLED,
) -> StopRequested:
    """Return a stop request."""
    return StopRequested(at, task_id, attempt, reason, device=device)


def phone_status(
    at: float = 1.0,
    device: str = "phone",
    reading: Reading = CHARGING,
    order_id: str | None = None,
    connection_id: str = "c1",
    **more: Any,
) -> PhoneStateReceived:
    """Return the status event of an awake phone."""
    state = PhoneState(
        connection_id=connection_id,
        boot_id="b1",
        app="test 1",
        reading=reading,
        order_id=order_id,
        **more,
    )
    return PhoneStateReceived(at, device, state)


def phone_report(
    task_id: str,
    status: PhoneReportStatus,
    attempt: int = 1,
    at: float = 3.0,
    device: str = "phone",
    **more: Any,
) -> AttemptStatusReported:
    """Return a phone's report on an attempt."""
    if status is PhoneReportStatus.FAILED:
        more.setdefault("reason", FailureReason.TRAP)
    report = PhoneReport(task_id=task_id, attempt=attempt, status=status, **more)
    return AttemptStatusReported(at, device, report)


def notes(decision: Decision) -> set[tuple[str, str | None]]:
    """Return what a decision logs: events with their reasons."""
    return {(each.event, each.reason) for each in decision.effects if isinstance(each, Note)}
