"""A round's reserve: standby proplets, called only if too few others respond (RULE-010 ff.).

A start request launches its tasks only once, so each call sends a copy of the round's request with
a new id and a single proplet. The resulting update counts like a stale update with staleness 0.
"""

import hashlib
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish, note
from roost.coordinator.core.planning import device_readiness
from roost.coordinator.core.round import admission, device_speeds
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.dropouts import has_dropped_out
from roost.coordinator.core.round.feature_state import ReserveCallRecord
from roost.coordinator.core.round.participants import TRAINING, participant_key
from roost.coordinator.core.round.unfit_participants import find_unfit_devices
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.planning.device_speeds import (
    plan_steps,
    speed_record_key,
    update_scale_factors,
)
from roost.protocol.round.reserve_launch_ids import reserve_launch_id
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START
from roost.wire.json import RawJsonNumber, dump_compact, read_object
from roost.wire.requester import attributed_topic, sender_properties

_MIN_TIME_LEFT_S: Final = 1.0


def invite_reserves_if_needed(context: RoundContext) -> None:
    """Invite one available standby proplet for each update that a round is short of."""
    round_, policy = context.round, context.round.policy
    available = [
        proplet_id
        for proplet_id in policy.reserve
        if context.participant(proplet_id) is None
        and device_readiness.is_available(context.changes, proplet_id)
    ]
    if not available or context.at > round_.deadline - _MIN_TIME_LEFT_S:
        return
    is_late = context.at >= round_.started_at + policy.reserve_after_s
    expected = _count_expected(context, is_late=is_late)
    reason = f"{expected} of {policy.target_update_count} participants were able to respond"
    if is_late:
        responses = round_.tally.updates + round_.tally.held
        answered = f"{responses} of {policy.target_update_count} participants had responded"
        reason = f"{answered} after {policy.reserve_after_s:g} s"
    shortfall = max(0, policy.target_update_count - expected)
    unfit = find_unfit_devices(context) if shortfall else {}
    suitable = [proplet_id for proplet_id in available if proplet_id not in unfit]
    for proplet_id in suitable[:shortfall]:
        _call_proplet(context, proplet_id, reason)


def _count_expected(context: RoundContext, *, is_late: bool) -> int:
    """Count the updates that have arrived or can still be expected."""
    called = {reserve_call.who for reserve_call in context.round.reserve_calls}
    return context.round.tally.updates + sum(
        participant.held is not None
        or (
            (proplet_id in called or not is_late)
            and not participant.cannot_contribute
            and not has_dropped_out(context, proplet_id)
        )
        for proplet_id, participant in context.participants_without_update()
    )


def _call_proplet(context: RoundContext, proplet_id: str, why: str) -> None:
    round_ = context.round
    launch = reserve_launch_id(round_.round_id, len(round_.reserve_calls) + 1)
    after_s = round(max(0.0, context.at - round_.started_at), 3)
    reserve_call = ReserveCallRecord(proplet_id, why, after_s, launch, _steps(context, proplet_id))
    start = build_reserve_start_request(context, reserve_call)
    sha256 = hashlib.sha256(start.payload).hexdigest()
    training = replace(context.assignment(proplet_id), round_id=launch, start_sha256=sha256)
    context.changes.put(TRAINING, participant_key(launch, proplet_id), training)
    context.add_participant(proplet_id, launch)
    context.update_participant(
        proplet_id, steps=reserve_call.steps, update_scale=_update_scale(context, reserve_call)
    )
    context.update_round(
        reserve_calls=(*round_.reserve_calls, reserve_call),
        policy=replace(round_.policy, k=round_.policy.target_update_count),
    )
    context.update_group("stragglers", launches=(*round_.stragglers.launches, launch))
    _launch(context, start)
    context.emit(note("reserve.called", round_id=round_.round_id, proplet=proplet_id, why=why))


def _launch(context: RoundContext, start: Publish) -> None:
    context.emit(start)
    admission.decide(context.changes, hashlib.sha256(start.payload).hexdigest(), accepted=True)


def _steps(context: RoundContext, proplet_id: str) -> int:
    start = RoundStart.decode(context.start_payload.encode())
    if start.work_s is None or context.round.is_evaluation:
        return 0
    return plan_steps(
        (proplet_id,),
        device_speeds.load_speeds(context.changes, speed_record_key(start)),
        start.work_s,
    )[proplet_id]


def _update_scale(context: RoundContext, reserve_call: ReserveCallRecord) -> float | None:
    """Return the update multiplier that a standby proplet would have as a regular participant."""
    start = RoundStart.decode(context.start_payload.encode())
    steps = (
        {**(start.steps or {}), reserve_call.who: reserve_call.steps} if reserve_call.steps else {}
    )
    return (update_scale_factors(steps, start.strategy) or {}).get(reserve_call.who)


def build_reserve_start_request(context: RoundContext, reserve_call: ReserveCallRecord) -> Publish:
    """Build the start request that calls a standby proplet into a round.

    The same call always yields the same payload.
    """
    round_ = context.round
    fields = read_object(
        context.start_payload.encode()
    )  # Preserve unknown fields for the bindings.
    del fields["reserve"]
    left_s = max(_MIN_TIME_LEFT_S, round_.policy.timeout_s - reserve_call.after_s)
    fields |= {
        "round_id": reserve_call.launch,
        "reserve_for": round_.round_id,
        "participants": [reserve_call.who],
        "k_of_n": RawJsonNumber("1"),
        "timeout_s": RawJsonNumber(f"{left_s:.3f}"),
    }
    if round_.policy.deadline_s is not None:
        limit_s = max(left_s, round_.policy.deadline_s - reserve_call.after_s)
        fields["deadline_s"] = RawJsonNumber(f"{limit_s:.3f}")
    for name, value in (
        ("steps", reserve_call.steps),
        ("update_scales", _update_scale(context, reserve_call)),
    ):
        fields |= {name: {reserve_call.who: RawJsonNumber(str(value))}} if value else {}
    ordinary = ROUND_EVALUATE if round_.is_evaluation else ROUND_START
    topic = attributed_topic(round_.origin.requester, ordinary.template)
    expiry_s = max(_MIN_TIME_LEFT_S, round_.deadline - context.at)
    payload, label = dump_compact(fields).encode(), sender_properties(round_.origin.requester)
    return Publish(topic, payload, expiry_s=expiry_s, properties=label, durable=False)


def resend_reserve_requests(context: RoundContext) -> None:
    """Resend the start requests for standby proplets whose tasks have not appeared."""
    for reserve_call in context.round.reserve_calls:
        if context.task(reserve_call.who) is None:
            _launch(context, build_reserve_start_request(context, reserve_call))
