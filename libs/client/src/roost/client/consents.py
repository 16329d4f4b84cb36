"""Asking device owners for consent to a request, and waiting for it in the client (EXP-113)."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from roost.chassis.received_message import ReceivedMessage
from roost.client.ids import generate_id
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.projects.delivery import await_quorum
from roost.client.state.service_faults import Notify
from roost.client.step_errors import raise_client_errors
from roost.protocol.round.planning.approvals import READY, RECEIVING, Approval, ApprovalQuorum
from roost.protocol.round.planning.consents import (
    TASK_PREFIX,
    Need,
    assess_consent,
    describe_wait,
    list_unasked,
    settle_unaskable,
    summarize_consent,
)
from roost.protocol.task.consent import MAX_LABEL_CHARS, REQUEST_FILE, ConsentRequest
from roost.protocol.task.presence import Presence
from roost.protocol.task.request import TaskInput, TaskRequest
from roost.protocol.task.runtimes import CONSENT_IMAGE
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import LAUNCH, PRESENCE, STATE
from roost.wire.ids import derive_id

_DELIVERY_S: Final = 300.0
_ANSWER_S: Final = 30.0
"""How long a caller that does not wait for owners waits for their devices to list the request."""


@dataclass
class ConsentProgress:
    """The consent that a request needs from the owners of its devices.

    Attributes:
        devices: The latest presence of each device.
        needs: What each device must allow.
        quorum: The devices without which the request cannot start.
    """

    devices: dict[str, Presence]
    needs: Mapping[str, Sequence[Need]]
    quorum: ApprovalQuorum
    _tasks: dict[str, str] = field(default_factory=dict)
    _asked: set[str] = field(default_factory=set)
    _failures: dict[str, str] = field(default_factory=dict)

    @property
    def states(self) -> dict[str, Approval]:
        """The progress of each device."""
        return {name: self._assess(name) for name in self.devices}

    @property
    def awaited(self) -> list[str]:
        """The devices whose owners have yet to consent, or have refused."""
        return [name for name, state in self.states.items() if state != READY]

    def describe(self) -> str:
        """Count the ready devices, and list the others by state."""
        return summarize_consent(self.quorum, self.states)

    def require_possible(self) -> None:
        """Raise `RoostError` if the request needs an owner who has refused."""
        with raise_client_errors():
            self.quorum.require_possible(self.states, self.describe())

    def ask(self, wire: BrokerConnection, label: str) -> None:
        """Send the requests that online devices lack, once to each device."""
        batches: dict[str, tuple[ConsentRequest, list[str]]] = {}
        for name in (name for name in self.devices if name not in self._asked):
            for need in list_unasked(self.devices[name], self.needs[name]):
                batches.setdefault(need.request.id, (need.request, []))[1].append(name)
        for request, names in batches.values():
            task_id = generate_id(TASK_PREFIX)
            text = request.model_copy(update={"label": label[:MAX_LABEL_CHARS]}).encode().decode()
            task = TaskRequest(
                task_id=task_id,
                image=CONSENT_IMAGE,
                proplets=tuple(names),
                inputs=(TaskInput(name=REQUEST_FILE, text=text),),
                deadline_s=_DELIVERY_S,
                retries=2,
            )
            wire.publish(LAUNCH.template, task)
            self._tasks |= {derive_id(task_id, name): name for name in names}
            self._asked.update(names)

    def record(self, received: ReceivedMessage) -> None:
        """Apply a device's new presence, or the end of a delivery."""
        device = decode_received(PRESENCE, received, Presence)
        if device is not None and device.proplet_id in self.devices:
            self.devices[device.proplet_id] = device
        task = decode_received(STATE, received, TaskState)
        if task is None or (name := self._tasks.get(task.task_id)) is None:
            return
        if task.state is TaskStatus.EXPIRED:  # The device went offline.
            self._asked.discard(name)
        elif task.state.final and task.state is not TaskStatus.SUCCEEDED:
            self._failures[name] = task.message or task.state.value

    def _assess(self, name: str) -> Approval:
        state = settle_unaskable(assess_consent(self.devices[name], self.needs[name]))
        if state == RECEIVING and name in self._failures:
            return Approval("undelivered", f"cannot be asked: {self._failures[name]}")
        return state


def track_consent(
    devices: Iterable[Presence], needs_of: Callable[[str], Sequence[Need]], quorum: ApprovalQuorum
) -> ConsentProgress | None:
    """Return the progress of a request's devices; None if no owner must be asked or has refused.

    Raises:
        RoostError: If the request needs an owner who has refused.
    """
    known = {device.proplet_id: device for device in devices}
    progress = ConsentProgress(known, {name: needs_of(name) for name in known}, quorum)
    if not progress.awaited:
        return None
    progress.require_possible()
    return progress


def await_consent(
    wire: BrokerConnection, progress: ConsentProgress, label: str, note: Notify
) -> None:
    """Ask the owners, and return once enough of them have consented.

    Args:
        wire: The connection, whose `approval_timeout_s` limits the wait.
        progress: The devices and their needs.
        label: The request, as the owners see it.
        note: Receives who is awaited, and the command with which each owner approves.

    Raises:
        RoostError: If too few can consent. The message gives each device's reason.
        WaitTimeoutError: If the approval timeout passes first. The requests stay open.
    """

    def check() -> tuple[Mapping[str, Approval], str]:
        progress.ask(wire, label)
        return progress.states, progress.describe()

    def timeout_of(states: Mapping[str, Approval]) -> float:
        timeout_s = wire.approval_timeout_s if wire.awaits_owners else 0.0
        return max(timeout_s, _ANSWER_S) if RECEIVING in states.values() else timeout_s

    wire.subscribe(PRESENCE.filter)
    wire.subscribe(STATE.filter, retained=False)
    try:
        for _, states in await_quorum(wire, progress.quorum, progress.record, check, timeout_of):
            if RECEIVING not in states.values() and not progress.quorum.is_met(states):
                note(describe_wait(progress.quorum, states))
    finally:
        wire.unsubscribe(PRESENCE.filter, STATE.filter)
