"""Handles messages from phones, and publishes their assignments, presence and telemetry."""

from dataclasses import replace
from typing import Final

from roost.agent.events import GuestEnded, GuestProgressed, GuestStarted, TaskEvent, TaskScheduled
from roost.agent.task import Phase
from roost.chassis.effects import Publish, note
from roost.chassis.packet_sizes import describe_unanswered
from roost.ios_bridge.core import consents
from roost.ios_bridge.core.effects import Vouch
from roost.ios_bridge.core.events import (
    AttemptStatusReported,
    KeysCertified,
    PhoneDisconnected,
    PhonePausedTask,
    PhoneStateReceived,
    SensorReadingReceived,
    UnmaskAnswered,
    UnmaskRequested,
)
from roost.ios_bridge.core.state_changes import PHONE, Changes
from roost.ios_bridge.core.states import HeldForPhone, PhoneConnection, SentAssignment
from roost.protocol.phone import topics as phone_topics
from roost.protocol.phone.messages import PhoneOrder, PhoneReportStatus, PhoneTask, Wakefulness
from roost.protocol.phone.readiness_policy import decide_readiness
from roost.protocol.task import protocol_versions
from roost.protocol.task import topics as task_topics
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Presence, PresenceStatus, RunningTask, Telemetry
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.report import Report, ReportStatus
from roost.protocol.task.request import Limits
from roost.protocol.task.runtimes import CONSENTS, SUMS, WASM
from roost.protocol.task.secure_sum.sums import DeviceKeys
from roost.sums.key_certificates import needs_renewal

AWAKE_S: Final = 30.0
GONE_S: Final = 86_400.0
ANSWER_WAIT_S: Final = 2.0
ASSIGNMENT_EXPIRY_S: Final = 30.0
TELEMETRY_EXPIRY_S: Final = 120.0
_STATUS: Final = {
    Wakefulness.AWAKE: PresenceStatus.ONLINE,
    Wakefulness.ASLEEP: PresenceStatus.ASLEEP,
    Wakefulness.GONE: PresenceStatus.OFFLINE,
}


def get_sleep_state(changes: Changes, device: str, at: float) -> Wakefulness:
    """Return whether a phone is awake, asleep, or gone (not seen for a day)."""
    link, phone = changes.link(device), changes.phone(device)
    if link.awake:
        return Wakefulness.AWAKE
    seen = max(link.seen, phone.seen if phone is not None else 0.0)
    return Wakefulness.GONE if at - seen >= GONE_S else Wakefulness.ASLEEP


def on_phone_state(changes: Changes, event: PhoneStateReceived) -> None:
    """Record a phone's state, resend its task assignment if outdated, and publish telemetry."""
    link = changes.link(event.device)
    _learn_keys(changes, event, is_first=link.last_state is None)
    last = link.last_state
    has_returned = not (link.awake and last and last.connection_id == event.state.connection_id)
    senses = link.senses.with_reading(event.state.reading, event.at)
    link = replace(link, awake=True, seen=event.at, last_state=event.state, senses=senses)
    is_up_to_date = link.sent is not None and event.state.order_id == link.sent.order_id
    changes.set_phone_connection(event.device, link)
    changes.mark_dirty(event.device)
    apply_policy(changes, event.device, event.at)
    if link.sent is not None and not is_up_to_date:
        _publish_assignment(changes, event.device, event.at)
    if has_returned:
        _forward_unmask_request(changes, event.device, event.at)
    changes.send(_telemetry(changes, event.device, event.at))


def _learn_keys(changes: Changes, event: PhoneStateReceived, *, is_first: bool) -> None:
    """Request a certificate for a phone's new or expiring secure sum keys, or drop removed keys."""
    phone, keys = changes.phone(event.device), event.state.keys
    assert phone is not None  # Events of unpaired phones are rejected before this.
    if keys is None:
        if phone.keys is not None:
            changes.put(PHONE, event.device, replace(phone, keys=None, card=None))
    elif keys != phone.keys or (needs_renewal(phone.card, event.at) if phone.card else is_first):
        changes.send(Vouch(event.device, keys, phone.token_sha256))


def on_keys_certified(changes: Changes, event: KeysCertified) -> None:
    """Store a phone's secure sum keys and their certificate, unless the keys have since changed."""
    phone, state = changes.phone(event.device), changes.link(event.device).last_state
    if phone is not None and state is not None and state.keys == event.keys:
        changes.put(PHONE, event.device, replace(phone, keys=event.keys, card=event.card))
        changes.mark_dirty(event.device)


def on_unmask_request(changes: Changes, event: UnmaskRequested) -> None:
    """Forward a request to unmask a secure sum to a phone, now and whenever it reconnects.

    The sum server's retries are up to 30 s apart, so a phone on a bad link can miss all of them.
    """
    link = replace(changes.link(event.device), ask=event.ask, asked_at=event.at)
    changes.set_phone_connection(event.device, link)
    _forward_unmask_request(changes, event.device, event.at)


def _forward_unmask_request(changes: Changes, device: str, at: float) -> None:
    link = changes.link(device)
    if link.awake and link.ask is not None and at < link.asked_at + ASSIGNMENT_EXPIRY_S:
        topic = phone_topics.ASK.format(device=device)
        ask = Publish(topic, link.ask.encode(), expiry_s=ASSIGNMENT_EXPIRY_S, durable=False)
        changes.send(ask)


def on_unmask_answer(changes: Changes, event: UnmaskAnswered) -> None:
    """Forward a phone's answer to an unmasking request to the sum server."""
    changes.set_phone_connection(event.device, replace(changes.link(event.device), ask=None))
    ids = {"sum_id": event.answer.sum_id, "proplet_id": event.device}
    for topic, reply in (
        (task_topics.SUM_AGREED, event.answer.agreed),
        (task_topics.SUM_OPENED, event.answer.opened),
    ):
        if reply is not None:
            changes.send(Publish(topic.format(**ids), reply.encode(), durable=False))


def on_attempt_report(changes: Changes, event: AttemptStatusReported) -> None:
    """Apply a phone's task status report; resend its assignment if the attempt is not active."""
    changes.set_phone_connection(
        event.device, replace(changes.link(event.device), awake=True, seen=event.at)
    )
    before = changes.held(event.device, event.report.task_id)
    changes.step(_to_task_event(event))
    is_current = before is not None and before.attempt == event.report.attempt and before.active
    if changes.link(event.device).sent is not None and not is_current:
        _publish_assignment(changes, event.device, event.at)


def _to_task_event(event: AttemptStatusReported) -> TaskEvent:
    """Convert a phone's report into a task event."""
    report = event.report
    args = (event.at, report.task_id, report.attempt)
    match report.status:
        case PhoneReportStatus.RUNNING:
            return GuestStarted(*args, device=event.device)
        case PhoneReportStatus.PROGRESS:
            return GuestProgressed(*args, report.progress or {}, device=event.device)
        case PhoneReportStatus.PAUSED:
            return PhonePausedTask(*args, report.pause or "unknown", device=event.device)
    outcome = AttemptOutcome(
        report.reason,
        report.message or "",
        report.exit_code,
        report.stderr_tail or "",
        report.usage,
        message_code=report.message_code if report.message_code in consents.REFUSAL_CODES else None,
    )
    return GuestEnded(*args, outcome, device=event.device)


def on_disconnect(changes: Changes, event: PhoneDisconnected) -> None:
    """Mark a phone as asleep when its connection ends, unless it has already reconnected."""
    state = changes.link(event.device).last_state
    if state is None or state.connection_id != event.connection_id:
        changes.send(note("sleep.ignored", "debug", "older_connection", device=event.device))
        return
    mark_asleep(changes, event.device)


def mark_asleep(changes: Changes, device: str) -> None:
    """Mark a phone as asleep and persist when it was last seen."""
    link, phone = changes.link(device), changes.phone(device)
    if not link.awake or phone is None:
        return
    changes.set_phone_connection(device, replace(link, awake=False, sent=None))
    changes.put(PHONE, device, replace(phone, seen=link.seen))
    changes.mark_dirty(device)
    changes.send(note("phone.slept", device=device))


def on_sensor_reading(changes: Changes, event: SensorReadingReceived) -> None:
    """Record a sensor reading from a source other than the phone's Roost app."""
    link = changes.link(event.device)
    senses = link.senses.with_reading(event.reading, event.at)
    changes.set_phone_connection(event.device, replace(link, senses=senses))
    changes.mark_dirty(event.device)


def apply_policy(changes: Changes, device: str, at: float) -> PhoneConnection:
    """Decide from a phone's sensor readings whether it must pause; return its updated state."""
    link = changes.link(device)
    verdict = decide_readiness(link.senses, at, low=link.verdict.low)
    if verdict != link.verdict:
        log_fields = {"readiness": verdict.readiness.value, "why": verdict.why.value}
        changes.send(note("phone.judged", "debug", device=device, **log_fields))
        link = replace(link, verdict=verdict)
        changes.set_phone_connection(device, link)
    return link


def reconcile(changes: Changes, device: str, at: float) -> None:
    """Start a phone's next task if possible, and publish changed assignment, keys and presence."""
    link = apply_policy(changes, device, at)
    for held in changes.tasks(device):
        # A request for consent needs neither the phone's turn nor its power.
        if held.phase is Phase.QUEUED and consents.is_consent_task(held):
            changes.step(TaskScheduled(at, held.task_id, device=device))
    tasks = changes.tasks(device)
    is_idle = link.awake and not any(held.active for held in tasks)
    if is_idle and link.verdict.readiness.allows_new_work:
        waiting = [task for task in tasks if task.phase is Phase.QUEUED and task.deadline > at]
        if waiting:
            changes.step(TaskScheduled(at, waiting[0].task_id, device=device))
    active = _active(changes, device)
    task_key = None if active is None else (active.task_id, active.attempt)
    sent, questions = link.sent, consents.list_new_questions(link)
    is_unchanged = (
        sent is not None
        and (sent.task, sent.questions) == (task_key, questions)
        and sent.verdict.readiness_and_reason == link.verdict.readiness_and_reason
    )
    if link.awake and not is_unchanged:
        bridge = changes.bridge
        changes.bridge = replace(bridge, orders=bridge.orders + 1)
        order_id = f"{changes.boot_id}-{bridge.orders + 1}"
        sent = SentAssignment(order_id, task_key, link.verdict, at, questions)
        changes.set_phone_connection(device, replace(link, sent=sent))
        _publish_assignment(changes, device, at)
    if active is not None and active.phase is Phase.READY:
        _report_unanswered(changes, active, at)
    _publish_keys(changes, device)
    _publish_presence(changes, device, at)


def _report_unanswered(changes: Changes, held: HeldForPhone, at: float) -> None:
    """Report that a phone has not confirmed a task's assignment, and again once it has.

    The bridge accepts each start itself, so the manager cannot notice this silence.
    """
    link, key = changes.link(held.device), (held.task_id, held.attempt)
    if link.sent is None or link.last_state is None:
        return
    is_answered = link.last_state.order_id == link.sent.order_id
    if is_answered and link.unanswered == key:
        message = None
    elif not is_answered and link.unanswered != key and at >= link.sent.at + ANSWER_WAIT_S:
        message = describe_unanswered(changes.topic_prefix, _assignment(changes, held.device, at))
    else:
        return
    changes.set_phone_connection(held.device, replace(link, unanswered=key if message else None))
    report = Report(
        attempt=held.attempt,
        boot_id=changes.boot_id,
        status=ReportStatus.ACCEPTED,
        message=message,
        message_code=MessageCode.START_UNANSWERED if message else None,
    )
    topic = task_topics.REPORT.format(proplet_id=held.device, task_id=held.task_id)
    changes.send(Publish(topic, report.encode(), durable=False))


def _active(changes: Changes, device: str) -> HeldForPhone | None:
    """Return the task to assign to the phone: one that is running or may start, or None."""
    may_start = changes.link(device).verdict.readiness.allows_new_work
    for held in changes.tasks(device):
        if held.phase is Phase.RUNNING or (held.phase is Phase.READY and may_start):
            return held
    return None


def _publish_assignment(changes: Changes, device: str, at: float) -> None:
    changes.send(_assignment(changes, device, at))


def _assignment(changes: Changes, device: str, at: float) -> Publish:
    """Build the phone's current assignment, with the remaining time recomputed."""
    sent = changes.link(device).sent
    assert sent is not None
    held = None if sent.task is None else changes.held(device, sent.task[0])
    order = PhoneOrder(
        order_id=sent.order_id,
        task=None if held is None else _phone_task(held, at, changes.output_max_mb),
        pause=sent.verdict.pause,
        readiness=sent.verdict.readiness.value,
        why=sent.verdict.why.value,
        questions=sent.questions or None,
    )
    topic = phone_topics.ORDER.format(device=device)
    return Publish(topic, order.encode(), expiry_s=ASSIGNMENT_EXPIRY_S, durable=False)


def _phone_task(held: HeldForPhone, at: float, output_max_mb: int) -> PhoneTask:
    spec = held.spec
    assert spec is not None
    assert held.image is not None
    return PhoneTask(
        task_id=held.task_id,
        attempt=held.attempt,
        remaining_s=max(0.0, held.deadline - at),
        image=held.image,
        args=spec.args,
        env=spec.env,
        inputs=held.inputs,
        outputs=tuple(output.file for output in spec.outputs if output.sum is None),
        sum=held.sum,
        mounts=spec.mounts,
        limits=_limits(
            spec.limits.for_guest(sum(file.size for file in held.inputs)), output_max_mb
        ),
    )


def _limits(limits: Limits, output_max_mb: int) -> Limits:
    """Cap a guest's output limits at the bridge's, including stdout, which may be an output."""
    capped = {name: min(getattr(limits, name), output_max_mb) for name in ("out_mb", "stdout_mb")}
    return limits.model_copy(update=capped)


def _publish_keys(changes: Changes, device: str) -> None:
    """Publish a phone's public secure sum keys if they changed.

    Call this before the presence announces them.
    """
    link, phone = changes.link(device), changes.phone(device)
    keys = None if phone is None else phone.keys
    payload = b""
    if phone is not None and keys is not None:
        payload = DeviceKeys(**keys.model_dump(), leaves=True, card=phone.card).encode()
    if changes.bridge.connected and payload != link.keys:
        changes.set_phone_connection(device, replace(link, keys=payload))
        topic = task_topics.KEYS.format(proplet_id=device)
        changes.send(Publish(topic, payload, retain=True, durable=False))


def _publish_presence(changes: Changes, device: str, at: float) -> None:
    """Publish the phone's proplet presence if it changed."""
    link, phone = changes.link(device), changes.phone(device)
    state = link.last_state
    supports_sums = phone is not None and phone.keys is not None
    capabilities = {SUMS: supports_sums, CONSENTS: consents.get_terms(link) is not None}
    presence = Presence(
        proplet_id=device,
        status=_STATUS[get_sleep_state(changes, device, at)],
        boot_id=changes.boot_id,
        labels={"kind": "phone"},
        resources=None if state is None else state.resources,
        device_model=None if state is None else state.device_model,
        os=None if state is None else state.os,
        runtimes=(WASM, "wasi-preview1", *(name for name, has in capabilities.items() if has)),
        protocols=protocol_versions.supported_protocols(),
        mounts=() if state is None else state.mounts,
        built_in_images=None if state is None else state.built_in_images,
        max_output_mb=changes.output_max_mb,
        running=tuple(
            RunningTask(task_id=held.task_id, attempt=held.attempt)
            for held in changes.tasks(device)
            if held.phase.is_listed
        ),
        **consents.describe_terms(link),
    )
    payload = presence.encode()
    if changes.bridge.connected and payload != link.presence:
        changes.set_phone_connection(device, replace(link, presence=payload))
        topic = task_topics.PRESENCE.format(proplet_id=device)
        changes.send(Publish(topic, payload, retain=True, durable=False))


def _telemetry(changes: Changes, device: str, at: float) -> Publish:
    link = changes.link(device)
    message = Telemetry(
        battery=link.senses.get("battery", at),
        on_power=link.senses.get("on_power", at),
        thermal=link.senses.get("thermal", at),
        running=sum(held.phase is Phase.RUNNING for held in changes.tasks(device)),
        readiness=link.verdict.readiness.value,
    )
    topic = task_topics.TELEMETRY.format(proplet_id=device)
    return Publish(topic, message.encode(), retain=True, expiry_s=TELEMETRY_EXPIRY_S, durable=False)
