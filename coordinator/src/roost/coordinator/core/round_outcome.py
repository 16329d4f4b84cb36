"""What is published about a round: its live state, its outcome, what became of each participant."""

from collections.abc import Iterator
from itertools import islice
from typing import Final, TypeAlias

from roost.chassis.effects import Note, Publish, note
from roost.coordinator.core import experiment_measuring
from roost.coordinator.core.facts import TaskInfo
from roost.coordinator.core.round_context import RoundContext
from roost.coordinator.core.round_tasks import TOLD_IN_FULL
from roost.coordinator.core.states import Outcome, Round
from roost.protocol.round.means import fleet_evaluation, mean_evaluation, weighted_metrics
from roost.protocol.round.messages import (
    Evaluation,
    Order,
    ReserveCall,
    RoundComplete,
    RoundState,
    RoundStatus,
    Work,
)
from roost.protocol.round.refusals import UNKNOWN_PARTICIPANT
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_START, ROUND_STATE
from roost.protocol.round.update import NUM_SAMPLES
from roost.protocol.task.state import TaskStatus
from roost.wire.json import NotJson, read_json

UNINVITED: Final = "(uninvited)"
ACCEPTED: Final = "accepted"
MISSING: Final = "missing"
NOT_ASKED: Final = "not_asked"
MASKED: Final = "masked: it sent its masked update, but the round ended without the sum"
MISSING_YET: Final = f"{MISSING}: it still trained at the end, and may count in a later round"
MISSING_SHOWN: Final = 50
# A short copy of a model has one byte for the four of most numbers.
_SHORTENED: Final = 4
_LONGEST_S: Final = 604_800.0
_LONGEST_ORDER: Final = 16_384
_S: TypeAlias = RoundStatus
_IDS: Final = frozenset({"v", "round_id", "experiment_id"})


def metrics(context: RoundContext) -> dict[str, float]:
    """Return the metrics averaged over the accepted updates, in the order of the start."""
    return weighted_metrics((each.num_samples, each.metrics) for each in context.accepted())


def base_evaluation(context: RoundContext) -> Evaluation:
    """Return how good the participants find the base model, before they trained it.

    How unequal it is for them is told where an order asked to measure. An experiment's last version
    is told like those before it.
    """
    is_asked = context.round.measures and not experiment_measuring.is_last(context.round.round_id)
    one = fleet_evaluation if is_asked else mean_evaluation
    return one(each.base_evaluation for each in context.accepted())


def evaluation(context: RoundContext) -> Evaluation:
    """Return how good the participants find the models that they began with.

    Those of late updates are older than the round's base.
    """
    return mean_evaluation(each.evaluation for each in context.accepted())


def measurers(context: RoundContext) -> Iterator[str]:
    """Yield who said how good the model is with which it began, and is still there.

    Of a sum nobody knows who did, if anybody.
    """
    in_sum = context.summed is not None and context.summed.base_share > 0
    for who, participant in context.participants():
        accepted = participant.accepted
        if accepted and (in_sum or accepted.evaluation.get(NUM_SAMPLES)):
            yield from () if context.is_offline(who) else (who,)


def samples(context: RoundContext) -> int:
    """Return the weight of all accepted updates."""
    return sum(each.num_samples for each in context.accepted())


def traffic(context: RoundContext) -> int:
    """Return the bytes that travelled: the model to each device that was there, and updates."""
    round_, found = context.round, 0
    if round_.base is None:
        return found
    shortened = _SHORTENED if round_.short_copy and round_.base.binary else 1
    for who, participant in context.participants():
        accepted, is_late = participant.accepted, participant.since is not None
        if (not is_late or context.is_reserve(who)) and (accepted or not context.is_offline(who)):
            found += round_.base.size // shortened
        found += accepted.size if accepted else 0
    return found


def staleness(context: RoundContext) -> dict[str, int]:
    """Return how late the accepted updates were that were late, by participant."""
    if not context.round.earlier:
        return {}
    accepted = ((who, each.accepted) for who, each in context.participants() if each.accepted)
    return {who: update.late.staleness for who, update in accepted if update.late}


def unchanged(context: RoundContext) -> tuple[str, ...]:
    """Return whose updates changed nothing that training learns."""
    return tuple(who for who, participant in context.participants() if participant.unchanged)


def reserve_calls(round_: Round) -> dict[str, ReserveCall] | None:
    """Return who of the reserve was called; None: nobody was."""
    return {
        each.who: ReserveCall(why=each.why, after_s=each.after_s, launch=each.launch)
        for each in round_.called
    } or None


def _needed(round_: Round) -> int | None:
    """Return how many of those who are invited must answer, if that is less than k."""
    policy = round_.policy
    needed = max(0, policy.wanted - len(policy.reserve) + len(round_.called))
    return needed if needed < policy.k else None


def state_message(context: RoundContext, expiry_s: float) -> Publish:
    """Return the live state as its retained message; it expires once the round has ended."""
    round_ = context.round
    final = round_.status.final
    is_measured = round_.measures and round_.status in (_S.PUBLISHING, _S.COMPLETED)
    sent = set(masked(context))
    missing = tuple(islice((who for who, _ in context.missing() if who not in sent), MISSING_SHOWN))
    state = RoundState(
        round_id=round_.round_id,
        state=round_.status,
        model_uri=round_.model_uri,
        k_of_n=round_.policy.k,
        needed=_needed(round_),
        participants=round_.invited,
        updates=round_.updates,
        staleness=dict(islice(staleness(context).items(), MISSING_SHOWN)),
        missing=missing,
        offline=tuple(who for who in missing if context.is_offline(who)),
        failed=first_failed(context),
        failures=round_.failures,
        refusals=dict(round_.refusals),
        last_refusal=round_.last_refusal,
        time_left_s=None if final else round(max(0.0, round_.deadline - context.at), 3),
        message=round_.message,
        measure_on=round_.policy.measure_on,
        evaluation=base_evaluation(context)
        if is_measured and not round_.policy.only_counts
        else {},
        privacy=round_.privacy,
        reserve=reserve_calls(round_),
    )
    topic = ROUND_STATE.format(round_id=round_.round_id)
    return Publish(topic, state.encode(), retain=True, expiry_s=expiry_s if final else None)


def first_failed(context: RoundContext) -> dict[str, str]:
    """Return why the first tasks failed, by participant, as long as that is known."""
    participants = ((who, context.participant(who)) for who in context.round.first_failed)
    return {
        who: participant.failed
        for who, participant in participants
        if participant is not None and participant.failed is not None
    }


def make_outcome(context: RoundContext, work: dict[str, Work] | None = None) -> Outcome:
    """Return the outcome of a round that ended, with how its devices did their steps."""
    round_ = context.round
    completed = round_.status is RoundStatus.COMPLETED
    publication, by = round_.publication, round_.policy.averaging
    outcome = RoundComplete(
        round_id=round_.round_id,
        outcome=round_.status,
        reason=round_.reason,
        message=round_.message,
        worse_than=round_.worse_than,
        model_version=round_.version,
        model_topic=round_.model_topic,
        model_digest=publication.digest if completed and publication else None,
        base_model=round_.model_uri or None,
        updates=round_.updates,
        staleness=staleness(context),
        samples=samples(context),
        traffic=traffic(context),
        metrics=metrics(context),
        base_evaluation=base_evaluation(context),
        measure_on=round_.policy.measure_on,
        verdicts=verdicts(context),
        duration_s=duration(round_),
        strategy=by.strategy if by else None,
        strategy_settings=dict(by.settings) if by else None,
        strategy_resumed=round_.resumed,
        non_trainable=round_.non_trainable,
        work=work,
        unchanged=unchanged(context),
        reserve=reserve_calls(round_),
        privacy=round_.privacy,
        order=order_fields(context.start),
    )
    return Outcome(outcome.encode().decode(), outcome.traffic)


def order_fields(payload: str) -> Order | None:
    """Return the fields of an accepted order without its id; None: unknown, or too many bytes."""
    if not 0 < len(payload) <= _LONGEST_ORDER:
        return None
    try:
        fields = read_json(payload)
    except NotJson:  # an earlier version took it
        return None
    return {name: value for name, value in fields.items() if name not in _IDS}


def outcome_message(round_id: str, outcome: Outcome, expiry_s: float) -> Publish:
    """Return an outcome as its retained message."""
    topic = ROUND_COMPLETE.format(round_id=round_id)
    return Publish(topic, outcome.payload.encode(), retain=True, expiry_s=expiry_s)


def duration(round_: Round) -> float:
    """Return the seconds from receipt to the end; 0 while it runs."""
    lasted = (round_.ended_at or round_.started_at) - round_.started_at
    return round(min(_LONGEST_S, max(0.0, lasted)), 3)


def in_words(round_: Round) -> str:
    """Say in a few words what became of a round."""
    if round_.status is RoundStatus.COMPLETED:
        made = round_.model_topic
        return f"completed, {made}" if made else f"completed: {round_.model_uri} was measured"
    if round_.status is RoundStatus.FAILED:
        return f"failed, {round_.reason}"
    return str(round_.status)


def log_event(context: RoundContext) -> Note:
    """Return the one log event of a round that ended."""
    round_ = context.round
    completed = round_.status is RoundStatus.COMPLETED
    fields = {
        "round_id": round_.round_id,
        "base": round_.model_uri,
        "model": round_.model_topic,
        "updates": round_.updates,
        "invited": round_.invited,
        "k": round_.policy.k,
        "samples": samples(context),
        "metrics": metrics(context),
        "base_evaluation": base_evaluation(context),
        "refusals": dict(round_.refusals),
        "failures": round_.failures or None,
        "failed": first_failed(context),
        "seconds": duration(round_),
        "message": round_.message,
    }
    return note(
        "round.completed" if completed else "round.failed",
        "info" if completed and round_.worse_than is None else "warning",
        round_.reason,
        **{name: value for name, value in fields.items() if value not in (None, "", {})},
    )


def verdicts(context: RoundContext) -> dict[str, str]:
    """Return what became of each participant, in the order of the start."""
    absent = absences(context) if context.round.status is RoundStatus.FAILED else {}
    absent |= dict.fromkeys(masked(context), MASKED)
    absent = {each.who: MISSING for each in context.round.called} | absent
    other = MISSING_YET if context.round.max_staleness else MISSING
    said = {
        who: ACCEPTED if participant.accepted else participant.trouble or absent.get(who, other)
        for who, participant in context.participants()
    }
    others = context.round.uninvited
    return {**said, **({UNINVITED: f"{others} refused"} if others else {})}


def masked(context: RoundContext) -> list[str]:
    """Return the participants whose masked updates wait for a secure sum that is not open yet."""
    if not context.round.policy.is_summed or (context.summed and context.summed.is_whole):
        return []
    return [who for who, each in context.missing() if each.succeeded and each.trouble is None]


def troubles(context: RoundContext) -> dict[str, str]:
    """Return what is known to have gone wrong, by participant, in the order of the start."""
    return {
        who: participant.trouble
        for who, participant in context.missing()
        if participant.trouble is not None
    }


def absences(context: RoundContext) -> dict[str, str]:
    """Explain, for each participant without update or failure, why it is missing."""
    sent = set(masked(context))
    absent = (who for who, each in context.missing() if each.trouble is None and who not in sent)
    return {
        who: _absence(context, who, in_full=number < TOLD_IN_FULL)
        for number, who in enumerate(absent)
    }


def _absence(context: RoundContext, who: str, *, in_full: bool) -> str:
    if context.round.base is None:
        culprit = context.round.reason == UNKNOWN_PARTICIPANT.name and not context.saw(who)
        return UNKNOWN_PARTICIPANT.name if culprit else NOT_ASKED
    away = "it is offline, " if context.is_offline(who) else ""
    if context.task(who) is None and context.changes.get("unbound", ROUND_START.template):
        return f"{MISSING}: {away}no binding handles {ROUND_START.template}; run `roost doctor`"
    return f"{MISSING}: {away}{_task(context.task(who), in_full=in_full)}"


def _task(task: TaskInfo | None, *, in_full: bool) -> str:
    if task is None:
        return "no task was launched for it; is the manager running?"
    if task.status is TaskStatus.SUCCEEDED:
        return "its task succeeded, but no update came"
    return f"its task is {task.status}" + (f": {task.detail}" if in_full and task.detail else "")
