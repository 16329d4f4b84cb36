"""All experiments together: their orders, stops, timers and retained states."""

from dataclasses import replace

from roost.chassis.effects import SetTimer, note
from roost.coordinator.core import experiment_curves, experiment_measuring, late_updates
from roost.coordinator.core import experiment_lifecycle as lifecycle
from roost.coordinator.core.changes import Changes
from roost.coordinator.core.effects import ReadClock
from roost.coordinator.core.events import ClockRead, ExperimentOrdered, ExperimentStopOrdered
from roost.coordinator.core.experiment_work import with_steps
from roost.coordinator.core.policy import experiment_problem
from roost.coordinator.core.readiness import Fleet
from roost.coordinator.core.round_context import RoundContext
from roost.coordinator.core.round_outcome import (
    base_evaluation,
    duration,
    evaluation,
    measurers,
    metrics,
)
from roost.coordinator.core.spending import all_refused
from roost.coordinator.core.states import Experiment, Outcome, PastRound, Round
from roost.coordinator.core.status import count_refusal, show_running
from roost.protocol.round.messages import ExperimentStatus, ModelIndex, RoundStatus
from roost.protocol.round.refusals import BAD_EXPERIMENT
from roost.protocol.round.topics import copied_from

_KEPT = 100


def ordered(changes: Changes, event: ExperimentOrdered) -> None:
    """Begin an experiment, unless its id is known or its policy cannot be carried out."""
    order = event.order
    known: Experiment | None = changes.get("experiment", order.experiment_id)
    if known is not None:
        _answer_known(changes, known, event)
        return
    experiment = Experiment(
        order.experiment_id,
        event.sha256,
        event.payload,
        order.rounds,
        ExperimentStatus.RUNNING,
        copied_from(order.model_uri),
        started_at=event.at,
        max_staleness=order.max_staleness or 0,
        continues=_made_by(changes, copied_from(order.model_uri)),
    )
    problem = experiment_problem(order, experiment_measuring.longest_id(order))
    if problem is not None:
        detail = f"experiment '{order.experiment_id}': {problem}"
        count_refusal(changes, event.at, BAD_EXPERIMENT, detail)
        judged = lifecycle.fail(experiment, problem)
    elif (busy := lifecycle.conflict(experiment, changes.all("experiment").values())) is not None:
        judged = lifecycle.fail(experiment, busy)
    else:
        judged = lifecycle.order_round(experiment, event.at, Fleet.of(changes))
        changes.emit(note("experiment.started", experiment_id=order.experiment_id))
    _take_over(changes, judged, event.at)


def _made_by(changes: Changes, model_uri: str) -> str | None:
    """Return what made a version, unless it is its model's first or not listed."""
    index: ModelIndex | None = changes.get("index", "")
    version = index.find(model_uri) if index else None
    return version.publish_id if version is not None and version.version else None


def _answer_known(changes: Changes, known: Experiment, event: ExperimentOrdered) -> None:
    became = f"{known.status} after {known.completed} of {known.rounds} rounds"
    if known.order_sha256 != event.sha256:
        detail = f"experiment '{known.experiment_id}' was started before by another order: {became}"
        count_refusal(changes, event.at, BAD_EXPERIMENT, detail)
        return
    changes.emit(note("experiment.repeated", experiment_id=known.experiment_id, became=became))
    changes.emit(lifecycle.tell(known, changes.keep.expiry_s))


def stop_ordered(changes: Changes, event: ExperimentStopOrdered) -> None:
    """Let an experiment end after its running round."""
    known: Experiment | None = changes.get("experiment", event.experiment_id)
    if known is None:
        count_refusal(
            changes, event.at, BAD_EXPERIMENT, f"no experiment '{event.experiment_id}' to stop"
        )
    elif not known.status.final:
        _take_over(changes, lifecycle.stop(known, event.reason), event.at)


def round_ended(changes: Changes, round_: Round, at: float) -> None:
    """Go on with the experiment whose current round this was, if it was one's."""
    known: Experiment | None = changes.get("experiment", lifecycle.experiment_of(round_.round_id))
    if known and _awaits_a_round(known) and known.current_round == round_.round_id:
        context, before = (
            RoundContext(changes, round_, at),
            late_updates.last_trained(changes, known, at),
        )
        if round_.measures:
            measured, trained = base_evaluation(context), before
        else:
            measured, trained = evaluation(context) or metrics(context), context
        last = _last(trained if round_.status is RoundStatus.COMPLETED else before)
        if round_.policy.dp_sgd is not None and all_refused(context):
            last = lifecycle.NOBODY  # An unrequested evaluation would spend their budgets.
        experiment_curves.add(changes, known, round_.round_id)
        outcome: Outcome = changes.get("outcome", round_.round_id)
        traffic, privacy = known.traffic + outcome.traffic, round_.privacy or known.privacy
        known = replace(known, traffic=traffic, privacy=privacy)
        known, fleet = _with_busy(known, trained), Fleet.of(changes)
        _take_over(changes, lifecycle.round_ended(known, round_, at, measured, fleet, last), at)


def keep_numbers(changes: Changes, round_id: str) -> None:
    """Take a round that is about to be forgotten into the curve of its experiment.

    It is there already, unless an earlier version of the coordinator ran it.
    """
    known: Experiment | None = changes.get("experiment", lifecycle.experiment_of(round_id))
    if known is not None:
        experiment_curves.add(changes, known, round_id)


def _awaits_a_round(experiment: Experiment) -> bool:
    """Tell whether it runs, or has its last version measured."""
    return experiment.measuring or not experiment.status.final


def _last(trained: RoundContext | None) -> lifecycle.Trained:
    """Tell who measured in the last round that made a version."""
    if trained is None:
        return lifecycle.NOBODY
    return lifecycle.Trained(tuple(measurers(trained)), duration(trained.round))


def _with_busy(experiment: Experiment, context: RoundContext | None) -> Experiment:
    """Note who still trains since the last round that trained, and from which versions."""
    if context is None or not experiment.max_staleness:
        return experiment
    awaited = late_updates.awaited(context)
    in_use = sorted({each.model_uri for each in awaited.values()})
    return replace(experiment, busy=tuple(awaited), in_use=tuple(in_use))


def timer_fired(changes: Changes, experiment_id: str, at: float) -> None:
    """Order the current round again if its start never arrived."""
    known: Experiment | None = changes.get("experiment", experiment_id)
    if known is None or not _awaits_a_round(known) or known.current_round is None:
        return
    round_: Round | None = changes.get("round", known.current_round)
    past: PastRound | None = changes.get("past", known.current_round)
    if past is not None:
        # Of a round that is as old as that no start is taken any more: asking on would be in vain.
        _take_over(changes, lifecycle.round_was_used(known, past.outcome), at)
    elif round_ is None and lifecycle.is_waiting(known):
        if lifecycle.order_of(known).cron is None:
            _ask_anew(changes, known, at, Fleet.of(changes))
        else:
            again = SetTimer(lifecycle.timer_key(experiment_id), at + lifecycle.START_AGAIN_S)
            changes.emit(again, ReadClock())
    elif round_ is None:
        start, timer = lifecycle.order_again(known, at)
        # Without a broker one start after the other would wait in memory.
        changes.emit(*(() if changes.get("connection", "") is None else (start,)), timer)
    elif round_.status.final:
        # It had ended before the experiment ordered it: somebody used its id.
        round_ended(changes, round_, at)


def clock_read(changes: Changes, event: ClockRead) -> None:
    """Let the experiments that wait for their time look whether it has come."""
    for known in list(changes.all("experiment").values()):
        if lifecycle.is_waiting(known) and lifecycle.order_of(known).cron is not None:
            _ask_anew(changes, known, event.at, Fleet.of(changes, event.wall))


def _ask_anew(changes: Changes, known: Experiment, at: float, fleet: Fleet) -> None:
    """Order the round that an experiment waits with, if it may; a night's wait tells no news."""
    busy = _with_busy(known, late_updates.last_trained(changes, known, at))
    after, effects = lifecycle.order_round(busy, at, fleet)
    if after == known:
        changes.emit(*effects)
    else:
        _take_over(changes, (after, effects), at)


def _take_over(changes: Changes, judged: lifecycle.Judged, at: float) -> None:
    after, effects = with_steps(changes, judged)
    last = late_updates.last_trained(changes, after, at) if after.status.final else None
    if last is not None:
        late_updates.let_go(last)
    changes.put("experiment", after.experiment_id, after)
    changes.emit(*effects)
    if ReadClock() not in effects:  # else it is told in a moment, with the time that it waits for
        changes.emit(lifecycle.tell(after, changes.keep.expiry_s))
    if after.status.final and not after.measuring:
        experiment_curves.let_expire(changes, after)
    show_running(changes)
    ended = [each for each in changes.all("experiment").values() if each.status.final]
    for old in ended[: max(0, len(ended) - _KEPT)]:
        changes.put("experiment", old.experiment_id, None)
        experiment_curves.forget(changes, old)
