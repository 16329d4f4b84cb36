"""The bridge's core, which presents each paired phone to the fleet as a proplet."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from roost.agent.events import (
    DEADLINE_TIMER,
    DeadlinePassed,
    RetryDue,
    StartRequested,
    timer_to_event,
)
from roost.agent.reports import reject_at_capacity
from roost.agent.task import AgentIdentity, find_oldest_finished
from roost.chassis.core import (
    Connected,
    DeadLettered,
    Decision,
    Disconnected,
    Started,
    StateView,
    TimerFired,
)
from roost.chassis.effects import ClearTimer, Publish, note
from roost.ios_bridge.core import consents, pairing, phone_handlers
from roost.ios_bridge.core.effects import SERVICE_EFFECTS
from roost.ios_bridge.core.events import (
    AttemptStatusReported,
    AuthRequested,
    ConsentRequestRead,
    InvitationRequested,
    InviteArrived,
    KeysCertified,
    OperatorRequestRejected,
    PairingRequested,
    PhoneDisconnected,
    PhoneStateReceived,
    RevocationRequested,
    SensorReadingReceived,
    Tick,
    UnmaskAnswered,
    UnmaskRequested,
)
from roost.ios_bridge.core.state_changes import (
    BRIDGE,
    INVITE,
    LINK,
    PHONE,
    TASK,
    TASKS_BY_PHONE,
    Changes,
)
from roost.ios_bridge.core.states import HeldForPhone, Invite, Phone
from roost.protocol.phone import topics
from roost.protocol.phone.messages import BridgeCard, InviteLine, PhoneLine, PhonesState
from roost.wire.refusal import SET_ASIDE

MAX_LIVE_LIST: Final = 50
"""The number of phones above which status changes reach their list only at the next tick."""
MAX_HELD_TASKS: Final = 100
"""Maximum number of tasks held for one phone."""
_NO_SUMS: Final = (
    "secure sums: Safari supports keys only on HTTPS pages. Give the bridge a certificate, or run "
    "`roost up --listen 0.0.0.0 --phones`"
)
MAX_OUTPUT_MB: Final = 4096
"""Maximum value of `out_mb`."""
_PHONES: Final[Mapping[type[Any], Any]] = {
    PhoneStateReceived: phone_handlers.on_phone_state,
    AttemptStatusReported: phone_handlers.on_attempt_report,
    PhoneDisconnected: phone_handlers.on_disconnect,
    SensorReadingReceived: phone_handlers.on_sensor_reading,
    ConsentRequestRead: consents.on_consent_request,
    KeysCertified: phone_handlers.on_keys_certified,
    UnmaskRequested: phone_handlers.on_unmask_request,
    UnmaskAnswered: phone_handlers.on_unmask_answer,
}
_OTHERS: Final[Mapping[type[Any], Any]] = {
    InviteArrived: pairing.on_invite,
    RevocationRequested: pairing.on_revoke,
    InvitationRequested: pairing.on_invitation_request,
    PairingRequested: pairing.on_pairing_request,
    AuthRequested: pairing.on_auth_request,
}


@dataclass
class BridgeCore:
    """The bridge's event handler, free of I/O.

    Attributes:
        card: The bridge's own status message.
        output_max_mb: Maximum size of an output. Defaults to the highest limit a task may set.
        topic_prefix: Prefix of all topics, which counts toward the size of a packet.
    """

    card: BridgeCard
    output_max_mb: int = MAX_OUTPUT_MB
    topic_prefix: str = ""
    kinds: Mapping[str, type[Any]] = field(
        default_factory=lambda: {TASK: HeldForPhone, PHONE: Phone, INVITE: Invite}
    )
    volatile: frozenset[str] = frozenset({LINK, BRIDGE, TASKS_BY_PHONE})
    effects: tuple[type[Any], ...] = SERVICE_EFFECTS

    def handle(self, event: Any, view: StateView) -> Decision:
        """Return the state changes and effects that result from one event."""
        changes = Changes(view, self.card.boot_id, self.output_max_mb, self.topic_prefix)
        match event:
            case Started():
                changes.rebuild_task_index()
            case Connected():
                self._connected(event.at, changes)
            case Disconnected():
                changes.bridge = replace(changes.bridge, connected=False)
            case Tick():
                self._tick(event.at, changes)
            case DeadLettered():
                changes.refuse(SET_ASIDE, event.text)
            case OperatorRequestRejected():
                changes.refuse(event.refusal, event.detail)
            case _:
                self._dispatch(event, changes)
        for device in changes.touched:
            if changes.phone(device) is not None:
                phone_handlers.reconcile(changes, device, event.at)
        if isinstance(event, Tick) or not _can_defer_list(changes):
            self._publish_phones(event.at, changes)
        return changes.decision()

    def _dispatch(self, event: Any, changes: Changes) -> None:
        handler = _OTHERS.get(type(event))
        if handler is not None:
            handler(changes, event)
            return
        if isinstance(event, TimerFired):
            changes.step(timer_to_event(event))
        elif changes.phone(event.device) is None:
            name = type(event).__name__
            changes.send(note("event.ignored", "debug", "unknown_phone", what=name))
        elif type(event) in _PHONES:
            _PHONES[type(event)](changes, event)
        elif isinstance(event, StartRequested) and not self._make_room(event, changes):
            message = (
                f"phone {event.device} already has {MAX_HELD_TASKS} tasks; wait for some to finish"
            )
            changes.send(
                *reject_at_capacity(event, AgentIdentity(event.device, changes.boot_id), message)
            )
        else:
            changes.step(event)

    def _connected(self, at: float, changes: Changes) -> None:
        """Republish the state that the broker may lack after the bridge was disconnected."""
        changes.bridge = replace(changes.bridge, connected=True)
        changes.is_list_changed = True
        card = Publish(topics.CARD.template, self.card.encode(), retain=True, durable=False)
        changes.send(card)
        for device in changes.phones():
            changes.set_phone_connection(
                device, replace(changes.link(device), presence=b"", keys=b"", sent=None)
            )
            changes.mark_dirty(device)
            for held in changes.tasks(device):
                if held.needs_resend:
                    changes.step(RetryDue(at, held.task_id, device=device))

    @staticmethod
    def _tick(at: float, changes: Changes) -> None:
        pairing.expire_invites(changes, at)
        for device in changes.phones():
            link = changes.link(device)
            if link.awake and at - link.seen > phone_handlers.AWAKE_S:
                phone_handlers.mark_asleep(changes, device)
            changes.mark_dirty(device)

    @staticmethod
    def _make_room(event: StartRequested, changes: Changes) -> bool:
        """Return whether a task fits, forgetting the phone's oldest finished task if necessary."""
        tasks = changes.tasks(event.device)
        if len(tasks) < MAX_HELD_TASKS or changes.held(event.device, event.task_id) is not None:
            return True
        if (oldest := find_oldest_finished(tasks)) is None:
            return False
        changes.step(DeadlinePassed(event.at, oldest.task_id, device=event.device))
        changes.send(ClearTimer(oldest.timer_key(DEADLINE_TIMER)))
        return True

    @staticmethod
    def _publish_phones(at: float, changes: Changes) -> None:
        """Publish the list of phones if it changed or the bridge has just connected."""
        entries = dict(changes.bridge.lines)
        for device in changes.touched:
            entries.pop(device, None)
            if changes.phone(device) is not None:
                entries[device] = _phone_entry(changes, device, at)
        if entries != changes.bridge.lines:
            changes.bridge, changes.is_list_changed = replace(changes.bridge, lines=entries), True
        if not changes.is_list_changed:
            return
        message = PhonesState(
            phones=tuple(entries[device] for device in sorted(entries)),
            invites=tuple(
                InviteLine(invite_id=invite.invite_id, device=invite.device)
                for invite in changes.invites().values()
            ),
            refusals=dict(changes.bridge.refusals),
            last_refusal=changes.bridge.last_refusal,
        )
        topic = topics.PHONES.template
        changes.send(Publish(topic, message.encode(), retain=True, durable=False))


def _can_defer_list(changes: Changes) -> bool:
    """Return whether the list of phones is long, and only the status of its phones has changed."""
    listed = changes.bridge.lines
    return (
        len(listed) > MAX_LIVE_LIST
        and not changes.is_list_changed
        and all((name in listed) == (changes.phone(name) is not None) for name in changes.touched)
    )


def _phone_entry(changes: Changes, device: str, at: float) -> PhoneLine:
    link = changes.link(device)
    state = link.last_state
    active = [held.task_id for held in changes.tasks(device) if held.active]
    return PhoneLine(
        device=device,
        presence=phone_handlers.get_sleep_state(changes, device, at),
        readiness=link.verdict.readiness.value,
        why=link.verdict.why.value,
        app=None if state is None else state.app,
        device_model=None if state is None else state.device_model,
        os=None if state is None else state.os,
        task_id=active[0] if active else None,
        lacks=_NO_SUMS if state is not None and state.keys is None else None,
    )
