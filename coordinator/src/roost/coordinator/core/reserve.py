"""A round's reserve: proplets that are called only when too few others answer (RULE-010 ff.).

A start launches its tasks once, so each call is a start of its own: the round's, under another id
and for one proplet. Its update counts in the round as a late one would, with no staleness.
"""

import hashlib
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish, note
from roost.coordinator.core import readiness, work
from roost.coordinator.core.departures import has_left
from roost.coordinator.core.participants import TRAINING, participant_key
from roost.coordinator.core.round_context import RoundContext
from roost.coordinator.core.states import Call
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.reserve import launch_id
from roost.protocol.round.speeds import name_of, steps_for, update_scales
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START
from roost.wire.json import Number, compact, read_object

_LEAST_S: Final = 1.0


def call(context: RoundContext) -> None:
    """Call as many of the reserve as updates are lacking, of those that are there."""
    round_, policy = context.round, context.round.policy
    able = [
        who
        for who in policy.reserve
        if context.participant(who) is None and readiness.is_there(context.changes, who)
    ]
    if not able or context.at > round_.deadline - _LEAST_S:
        return
    is_late = context.at >= round_.started_at + policy.reserve_after_s
    expected = _expected(context, is_late=is_late)
    why = f"{expected} of {policy.wanted} participants could answer"
    if is_late:
        answered = f"{round_.updates + round_.held} of {policy.wanted} participants had answered"
        why = f"{answered} after {policy.reserve_after_s:g} s"
    for who in able[: max(0, policy.wanted - expected)]:
        _call(context, who, why)


def _expected(context: RoundContext, *, is_late: bool) -> int:
    """Count the updates that are here, and those that one may still hope for."""
    called = {each.who for each in context.round.called}
    return context.round.updates + sum(
        participant.held is not None
        or ((who in called or not is_late) and not participant.out and not has_left(context, who))
        for who, participant in context.missing()
    )


def _call(context: RoundContext, who: str, why: str) -> None:
    round_ = context.round
    launch = launch_id(round_.round_id, len(round_.called) + 1)
    after_s = round(max(0.0, context.at - round_.started_at), 3)
    made = Call(who, why, after_s, launch, _steps(context, who))
    start = order(context, made)
    sha256 = hashlib.sha256(start.payload).hexdigest()
    training = replace(context.training(who), round_id=launch, start_sha256=sha256)
    context.changes.put(TRAINING, participant_key(launch, who), training)
    context.add(who, launch)
    context.change_participant(who, steps=made.steps, update_scale=_update_scale(context, made))
    context.change(
        called=(*round_.called, made),
        earlier=(*round_.earlier, launch),
        # It stands in for the slow ones, so the round does not wait for them as well.
        policy=replace(round_.policy, k=round_.policy.wanted),
    )
    context.emit(start, note("reserve.called", round_id=round_.round_id, proplet=who, why=why))


def _steps(context: RoundContext, who: str) -> int:
    start = RoundStart.decode(context.start.encode())
    if start.work_s is None or context.round.measures:
        return 0
    return steps_for((who,), work.known(context.changes, name_of(start)), start.work_s)[who]


def _update_scale(context: RoundContext, made: Call) -> float | None:
    """Return what it would have got as one of the participants."""
    start = RoundStart.decode(context.start.encode())
    steps = {**(start.steps or {}), made.who: made.steps} if made.steps else {}
    return (update_scales(steps, start.strategy) or {}).get(made.who)


def order(context: RoundContext, made: Call) -> Publish:
    """Return the start of a call; the same bytes whenever they are asked for."""
    round_ = context.round
    fields = read_object(context.start.encode())  # a binding may read fields that are unknown here
    del fields["reserve"]
    left_s = max(_LEAST_S, round_.policy.timeout_s - made.after_s)
    fields |= {
        "round_id": made.launch,
        "reserve_for": round_.round_id,
        "participants": [made.who],
        "k_of_n": Number("1"),
        "timeout_s": Number(f"{left_s:.3f}"),
    }
    for name, own in (("steps", made.steps), ("update_scales", _update_scale(context, made))):
        fields |= {name: {made.who: Number(str(own))}} if own else {}
    topic = ROUND_EVALUATE if round_.measures else ROUND_START
    expiry_s = max(_LEAST_S, round_.deadline - context.at)
    return Publish(topic.template, compact(fields).encode(), expiry_s=expiry_s, durable=False)


def call_again(context: RoundContext) -> None:
    """Repeat the calls of which no task is known."""
    for made in context.round.called:
        if context.task(made.who) is None:
            context.emit(order(context, made))
