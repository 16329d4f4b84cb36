"""State changes and effects that the bridge collects while it handles one event."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final, cast

from roost.agent.events import TaskEvent
from roost.agent.task import AgentIdentity, task_key
from roost.chassis.core import StateView
from roost.chassis.effects import Effect, Publish
from roost.chassis.pending_changes import Kind, TypedChanges
from roost.ios_bridge.core.lifecycle import LIFE
from roost.ios_bridge.core.states import BridgeState, HeldForPhone, Invite, Phone, PhoneConnection
from roost.wire.refusal import Refusal

TASK: Final[Kind[HeldForPhone]] = Kind("task")
PHONE: Final[Kind[Phone]] = Kind("phone")
INVITE: Final[Kind[Invite]] = Kind("invite")
LINK: Final[Kind[PhoneConnection]] = Kind("link")
TASKS_BY_PHONE: Final[Kind[tuple[str, ...]]] = Kind("of_phone")
"""Index of task ids by phone, which avoids scanning all tasks to find those of one phone."""
BRIDGE: Final[Kind[BridgeState]] = Kind("bridge")
_ONE: Final = "bridge"


class Changes(TypedChanges):
    """The state changes and effects of one event.

    Attributes:
        boot_id: Boot id of the bridge process.
        output_max_mb: Maximum size of an output that the bridge accepts.
        topic_prefix: Prefix of all topics, which counts toward the size of a packet.
        touched: Phones whose assignment or presence may have changed.
        is_list_changed: Whether the list of phones and invitations must be republished.
    """

    def __init__(
        self, view: StateView, boot_id: str, output_max_mb: int, topic_prefix: str
    ) -> None:
        """Start collecting one event's changes on top of a read-only view of the stored state."""
        super().__init__(view)
        self.boot_id, self.output_max_mb = boot_id, output_max_mb
        self.topic_prefix = topic_prefix
        self.touched: dict[str, None] = {}
        self.is_list_changed = False

    def phone(self, device: str) -> Phone | None:
        """Return a paired phone, or None if the device is not paired."""
        return self.get(PHONE, device)

    def phones(self) -> Mapping[str, Phone]:
        """Return all paired phones, oldest first."""
        return self.all(PHONE)

    def invites(self) -> Mapping[str, Invite]:
        """Return all open invitations, oldest first."""
        return self.all(INVITE)

    def link(self, device: str) -> PhoneConnection:
        """Return a phone's in-memory connection state, or a blank one if none is known."""
        return self.get(LINK, device) or PhoneConnection()

    def held(self, device: str, task_id: str) -> HeldForPhone | None:
        """Return the bridge's record of a task for a phone, or None if there is no such task."""
        return self.get(TASK, task_key(device, task_id))

    def tasks(self, device: str) -> list[HeldForPhone]:
        """Return all tasks of a phone, oldest first."""
        ids: tuple[str, ...] = self.get(TASKS_BY_PHONE, device) or ()
        tasks = (self.held(device, task_id) for task_id in ids)
        return [held for held in tasks if held is not None]

    def put_task(self, device: str, task_id: str, held: HeldForPhone | None) -> None:
        """Store the bridge's record of a phone's task, or delete it if ``held`` is None."""
        self.put(TASK, task_key(device, task_id), held)
        ids: tuple[str, ...] = self.get(TASKS_BY_PHONE, device) or ()
        if held is None:
            self.put(TASKS_BY_PHONE, device, tuple(other for other in ids if other != task_id))
        elif task_id not in ids:
            self.put(TASKS_BY_PHONE, device, (*ids, task_id))

    def rebuild_task_index(self) -> None:
        """Rebuild the index of task ids by phone at startup."""
        ids_by_device: dict[str, list[str]] = {}
        for held in self.all(TASK).values():
            ids_by_device.setdefault(held.device, []).append(held.task_id)
        for device, ids in ids_by_device.items():
            self.put(TASKS_BY_PHONE, device, tuple(ids))

    def put_invite(self, invite_id: str, invite: Invite | None) -> None:
        """Store an invitation, or delete a used or expired one if ``invite`` is None."""
        self.put(INVITE, invite_id, invite)
        self.is_list_changed = True

    @property
    def bridge(self) -> BridgeState:
        """The bridge's own state: its broker connection and its list of phones."""
        return self.get(BRIDGE, _ONE) or BridgeState()

    @bridge.setter
    def bridge(self, bridge: BridgeState) -> None:
        self.put(BRIDGE, _ONE, bridge)

    def set_phone_connection(self, device: str, link: PhoneConnection) -> None:
        """Store a phone's in-memory connection state."""
        self.put(LINK, device, link)

    def mark_dirty(self, device: str) -> None:
        """Flag a phone so that its task assignment and presence are updated after this event."""
        self.touched[device] = None

    def send(self, *effects: Effect) -> None:
        """Emit effects, dropping non-durable messages while the broker is disconnected.

        They would pile up in memory, and are published again after reconnecting.
        """
        connected = self.bridge.connected
        for effect in effects:
            if connected or not isinstance(effect, Publish) or effect.durable:
                self.emit(effect)

    def step(self, event: TaskEvent) -> None:
        """Apply an event to the state machine of the task that it refers to."""
        before = self.held(event.device, event.task_id)
        transition = LIFE.step(before, event, AgentIdentity(event.device, self.boot_id))
        if transition.held != before:
            self.put_task(event.device, event.task_id, cast("HeldForPhone | None", transition.held))
        self.send(*transition.effects)
        self.mark_dirty(event.device)

    def refuse(self, refusal: Refusal, detail: str) -> None:
        """Record a rejected operator request, to be published with the list of phones."""
        bridge, self.is_list_changed = self.bridge, True
        counts = dict(bridge.refusals)
        counts[refusal.name] = counts.get(refusal.name, 0) + 1
        description = f"{refusal.name} ({refusal.code}): {detail}. {refusal.cure}"
        self.bridge = replace(bridge, refusals=tuple(counts.items()), last_refusal=description)
