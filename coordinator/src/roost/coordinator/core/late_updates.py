"""Updates that come after their round has closed, and count in a later one (FedBuff).

An experiment may let them. Then nobody's training is cut off when a round closes: the next one
invites those who are free, and takes over who still trains.
"""

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import replace

from roost.coordinator.core.changes import Changes
from roost.coordinator.core.experiment_lifecycle import current_start, experiment_of, round_of
from roost.coordinator.core.participants import TRAINING, Participant, Training, participant_key
from roost.coordinator.core.round_context import RoundContext
from roost.coordinator.core.round_tasks import cancel_running
from roost.coordinator.core.states import Experiment, Round
from roost.coordinator.core.update_judging import refuse_held


def awaited(context: RoundContext) -> Mapping[str, Training]:
    """Return whose updates may count in the round after this one, which has closed.

    Neither who has had its time is among them, nor who trains a version that was rolled back, nor
    the reserve: the next round calls it if it needs it.
    """
    round_ = context.round
    if not round_.max_staleness:
        return {}
    newest = round_.worse_than if round_.goes_back else None
    found = {}
    for who, participant in context.missing():
        training = context.training(who)
        is_in_time = participant.held is not None or context.at < training.deadline
        is_good = newest is None or training.version <= newest
        is_young = training.staleness < round_.max_staleness
        is_wanted = not participant.out and not context.is_reserve(who)
        if is_in_time and is_good and is_young and is_wanted:
            found[who] = replace(training, staleness=training.staleness + 1)
    return found


def last_trained(changes: Changes, experiment: Experiment, at: float) -> RoundContext | None:
    """Return the last round that an experiment trained, even if it continued after a failure."""
    round_: Round | None = changes.get("round", round_of(experiment, experiment.ended))
    return RoundContext(changes, round_, at) if round_ else None


def take_over(context: RoundContext, invited: Collection[str]) -> Mapping[str, Participant]:
    """Let a new round go on with those who still train for earlier ones; return them.

    Args:
        context: The round.
        invited: Who trains for this round.
    """
    changes, round_ = context.changes, context.round
    experiment: Experiment | None = changes.get("experiment", experiment_of(round_.round_id))
    if experiment is None or not experiment.max_staleness or not _is_next(experiment, round_):
        return {}
    if experiment.ended + 1 < experiment.rounds:
        context.change(max_staleness=experiment.max_staleness)
    before = last_trained(changes, experiment, context.at)
    if before is None:
        return {}
    taken = {who: each for who, each in awaited(before).items() if who not in invited}
    found = {}
    for who, training in taken.items():
        key = participant_key(training.round_id, who)
        changes.put(TRAINING, key, replace(training, counts_in=round_.round_id))
        participant = before.participant(who)
        assert participant is not None
        found[who] = replace(participant, since=training.round_id)
        before.change_participant(who, held=None)
    context.change(earlier=tuple(sorted({each.round_id for each in taken.values()})))
    let_go(before, taken)
    return found


def _is_next(experiment: Experiment, round_: Round) -> bool:
    """Tell whether a round is the one that an experiment ordered, and trains."""
    is_its = experiment.current_round == round_.round_id and not round_.measures
    if experiment.status.final or not is_its:
        return False
    return hashlib.sha256(current_start(experiment)).hexdigest() == round_.start_sha256


def let_go(context: RoundContext, taken: Collection[str] = ()) -> None:
    """End what still runs for a round that has closed, but for those whom the next took over."""
    if not context.round.max_staleness:
        return
    cancel_running(context, taken)
    refuse_held(context)
    for who, _ in context.missing():
        if who not in taken:
            context.forget_task(who)
    context.change(max_staleness=0)
    context.changes.put("round", context.round.round_id, context.round)
