"""Progress and outcome of rounds, in words for people."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from roost.cli import success
from roost.cli.output import Output
from roost.cli.work_lines import work_lines
from roost.client.devices import Numbers
from roost.client.faults import kind, some
from roost.client.reserve import reserve_lines
from roost.client.table import rounded
from roost.client.time_left import time_left, with_time_left
from roost.client.words import percent as percent  # noqa: PLC0414 - programs have it from here
from roost.protocol.round.baseline import BASELINE, MEAN_PROBABILITY, POSITIVE_SHARE
from roost.protocol.round.label import is_of_rollback
from roost.protocol.round.means import SPREAD, WORST_TENTH
from roost.protocol.round.messages import (
    Evaluation,
    ExperimentState,
    ExperimentStatus,
    MeasureOn,
    ModelLine,
    ModelVersion,
    RoundComplete,
    RoundState,
    RoundStatus,
)
from roost.protocol.round.privacy import Spent, shown
from roost.protocol.round.refusals import NO_SUM
from roost.protocol.round.update import NUM_SAMPLES
from roost.protocol.task.state import TaskState

_SHOWN: Final = 3
_DEVICES_SHOWN: Final = 10
#: For a metric, the one that is shown beside it for comparison, and its label.
_REFERENCES: Final = {
    "accuracy": (BASELINE, "majority class"),
    MEAN_PROBABILITY: (POSITIVE_SHARE, "observed"),
}


class RoundTeller:
    """Shows a round's progress, and notes once that a participant failed or is needed and away."""

    def __init__(self, out: Output) -> None:
        self._out = out
        self._told_failure = self._told_absence = False
        self._last: tuple[RoundState, float] | None = None
        self._tasks: dict[str, TaskState] = {}

    def hear(self, task: TaskState) -> None:
        """Show the progress anew: how far its tasks are tells how long the round goes on."""
        self._tasks[task.task_id] = task
        if self._last is not None:
            state, came_at = self._last
            age_s = time.monotonic() - came_at
            self._out.status(state_text(state, tasks=self._tasks.values(), age_s=age_s))

    def tell(self, state: RoundState) -> None:
        """Show the progress; note the first failure, and that participants are offline."""
        self._last = state, time.monotonic()
        self._out.status(state_text(state, tasks=self._tasks.values()))
        if state.state.final:
            return
        if state.failed and not self._told_failure:
            # The outcome lists all failures; the first one explains now why the round takes long.
            self._told_failure = True
            who, why = next(iter(state.failed.items()))
            self._out.note(f"{who} failed: {why}")
        if not self._told_absence and _needs_absent(state):
            self._told_absence = True
            self._out.note(
                f"offline: {some(state.offline, _SHOWN)}; without them there cannot be "
                f"{state.k_of_n} updates, so the round waits for them until its time is up"
            )


def _needs_absent(state: RoundState) -> bool:
    """Whether the quorum cannot be reached without a participant that is offline."""
    there = state.participants - len(state.offline) - state.failures
    return bool(state.offline) and there < state.must_answer


def state_text(
    state: RoundState, *, message: bool = True, tasks: Iterable[TaskState] = (), age_s: float = 0.0
) -> str:
    """A round's progress in one line, with its `message` or without; the rest is `time_left`'s."""
    parts = [
        f"round {state.round_id}: {state.state}",
        f"{state.updates} of {state.participants} updates"
        + staleness_text(state.staleness, state.updates),
    ]
    if (left := time_left(state, tasks, age_s)) is not None:
        parts.append(str(left))
    if state.missing and not state.state.final:
        away = set(state.offline)
        names = [f"{who} (offline)" if who in away else who for who in state.missing]
        parts.append("waiting for " + some(names, _SHOWN, state.participants - state.updates))
    if state.failed:
        parts.append("failed: " + some(list(state.failed), _SHOWN, state.failures))
    if state.message and message:
        parts.append(state.message)
    return ", ".join(parts)


def staleness_text(staleness: Mapping[str, int], updates: int) -> str:
    """How late some of the updates were, such as ` (2 of them 1 to 3 rounds late)`; or nothing."""
    if not staleness:
        return ""
    least, most = min(staleness.values()), max(staleness.values())
    rounds = "1 round" if most == 1 else f"{most} rounds"
    late = f"{least} to {rounds}" if least < most else rounds
    some_ = f"{len(staleness)} of them " if len(staleness) < updates else ""
    return f" ({some_}{late} late)"


def metrics_text(metrics: Mapping[str, float]) -> str:
    """Numbers by name in one line."""
    return ", ".join(
        f"{name} {rounded(value)}{_reference(metrics, name, rounded)}"
        for name, value in _without_references(metrics)
    )


def _reference(metrics: Mapping[str, float], name: str, show: Callable[[float], object]) -> str:
    """Format the value to compare a metric with, such as ` (majority class 0.77)`; or nothing."""
    other, label = _REFERENCES.get(name, ("", ""))
    return f" ({label} {show(metrics[other])})" if other in metrics else ""


def _without_references(metrics: Mapping[str, float]) -> list[tuple[str, float]]:
    """Return the metrics by name, except those that are shown beside another one."""
    hidden = {other for name, (other, _) in _REFERENCES.items() if name in metrics}
    if BASELINE in metrics:
        hidden.add(POSITIVE_SHARE)
    return [(name, value) for name, value in sorted(metrics.items()) if name not in hidden]


def evaluation_text(evaluation: Evaluation) -> str:
    """How good a model is, such as `accuracy 0.9712, loss 0.103 on 150 samples`; or nothing."""
    if not evaluation:
        return ""
    parts = [
        f"{name} {rounded(value)}{_reference(evaluation, name, rounded)}"
        + _unequal(evaluation, name)
        for name, value in _measures(evaluation)
    ]
    return f"{', '.join(parts)} on {evaluation.get(NUM_SAMPLES)} samples".lstrip()


def _measures(evaluation: Mapping[str, float]) -> list[tuple[str, float]]:
    """What was measured, without how many samples it was and how unlike devices are."""
    return [
        (name, value)
        for name, value in _without_references(evaluation)
        if name != NUM_SAMPLES and not name.endswith((f"_{WORST_TENTH}", f"_{SPREAD}"))
    ]


def share_text(measured: Mapping[str, float]) -> str:
    """How good a model is, such as `accuracy 97.1%   loss 0.103`."""

    def said(name: str, value: float) -> str:
        return percent(value) if "accuracy" in name and value <= 1 else f"{value:.4g}"

    def worst(name: str) -> str:
        value = measured.get(f"{name}_{WORST_TENTH}")
        return "" if value is None else f" (worst tenth {said(name, value)})"

    return "   ".join(
        f"{name} {said(name, value)}{_reference(measured, name, partial(said, name))}{worst(name)}"
        for name, value in _measures(measured)
    )


def spent_text(spent: Spent | None) -> str:
    """What rounds with noise have spent so far, such as `, epsilon 2.41`; or nothing."""
    return "" if spent is None else f", epsilon {shown(spent.epsilon)}"


def experiment_text(state: ExperimentState) -> str:
    """How far an experiment is, or how it ended."""
    done = {"name": state.experiment_id, "done": state.rounds_completed, "rounds": state.rounds}
    if state.state is ExperimentStatus.COMPLETED:
        until = (state.order or {}).get("until") or {}
        goals = [f"{name} {until[name]:g}" for name in ("accuracy", "loss") if until.get(name)]
        missed = f"without reaching {' or '.join(goals)}" if goals else None
        head = success.EXPERIMENT(**done) + spent_text(state.privacy)
        return ", ".join(filter(None, [head, state.message or missed]))
    text = "experiment {name}: {state}, {done} of {rounds} rounds".format(**done, state=state.state)
    text = with_time_left(text + spent_text(state.privacy), time_left(state))
    if state.current_round is not None and not (state.state.final or state.waits):
        text += f", now {state.current_round}"
    return f"{text}, {state.message}" if state.message else text


def best_text(best: ModelVersion, line: ModelLine, end: ExperimentState) -> str:
    """Describe an experiment's best version.

    Where rounds do not wait for slow devices, few devices begin with a version and measure it.
    """
    on = "of the test set" if best.test else "held out"
    found = f"{best.topic}, {evaluation_text(best.test or best.evaluation)} {on}"
    made = [each for each in line.versions if each.publish_id.startswith(f"{end.experiment_id}:")]
    measured = sum(bool(each.test or each.evaluation) for each in made)
    is_late = bool((end.order or {}).get("max_staleness"))
    is_known = 2 * measured >= len(made) - 1 if is_late else measured > 0
    if is_known or is_of_rollback(best.publish_id):
        return f"best version: {found}"
    return (
        f"best of the versions that were measured: {found}. Not measured: {len(made) - measured} "
        f"of {len(made)} new ones; with `--evaluate-every` more are"
    )


def _unequal(evaluation: Evaluation, name: str) -> str:
    """How unlike a number is for several participants, where that is known."""
    worst, spread = (evaluation.get(f"{name}_{each}") for each in (WORST_TENTH, SPREAD))
    if worst is None or spread is None:
        return ""
    return f" (worst tenth {rounded(worst)}, spread {rounded(spread)})"


def device_lines(complete: RoundComplete, numbers: Mapping[str, Numbers]) -> list[str]:
    """What devices measured, a line for each; those for whom the model is worst come first."""
    if not numbers:
        return []

    def rank(who: str) -> tuple[float, float]:
        own = numbers[who]
        return own.get("accuracy", 0.0), -own.get("loss", 0.0)

    worst = sorted(numbers, key=rank)
    lines = [f"    {who}: {_device_text(numbers[who])}" for who in worst[:_DEVICES_SHOWN]]
    more = len(worst) - len(lines)
    when = "on each device" if complete.measure_on else "on each device while training"
    rest = [f"    and {more} more, which `--json` shows"] if more else []
    return [f"  {when}, the worst first:", *lines, *rest]


def _device_text(numbers: Numbers) -> str:
    samples = numbers.get(NUM_SAMPLES)
    said = metrics_text({name: n for name, n in numbers.items() if name != NUM_SAMPLES})
    return said if samples is None else f"{said} on {samples} samples".lstrip()


def strategy_text(complete: RoundComplete) -> str:
    """How a round's updates were averaged, such as `fedavgm (lr 1, momentum 0.9)`."""
    settings = ", ".join(f"{k} {v:g}" for k, v in (complete.strategy_settings or {}).items())
    anew = ", which began anew" if complete.strategy_resumed is False else ""
    return f"{complete.strategy}{settings and f' ({settings})'}{anew}"


def measured_text(complete: RoundComplete) -> str:
    """How good a round found the model that it measured."""
    found = evaluation_text(complete.base_evaluation)
    who = [name for name, said in complete.verdicts.items() if said == "accepted"]
    where = f"of {some(who, _SHOWN)}" if complete.measure_on is MeasureOn.ALL else "held out"
    return f"  {complete.base_model}: {found} {where}{spent_text(complete.privacy)}"


def _traffic_text(complete: RoundComplete) -> str:
    """How much a round sent over the devices' lines, where that is known."""
    return f", {max(0.01, round(complete.traffic / 1e6, 2)):.10g} MB" if complete.traffic else ""


def complete_text(complete: RoundComplete, faults: Sequence[str] = ()) -> str:
    """A round's outcome for people; several lines if something was odd.

    Args:
        complete: the outcome.
        faults: lines on the participants that failed, as `fault_lines` makes them.
    """
    if complete.measure_on is not None and complete.outcome is RoundStatus.COMPLETED:
        warning = f"\n  warning: {complete.message}" if complete.message else ""
        return "\n  ".join([measured_text(complete) + warning, *reserve_lines(complete)])
    if complete.model_topic is not None:
        trained = metrics_text(complete.metrics)
        updates = "1 update" if complete.updates == 1 else f"{complete.updates} updates"
        updates += staleness_text(complete.staleness, complete.updates)
        head = success.ROUND(
            round=complete.round_id,
            model=complete.model_topic,
            updates=updates,
            samples=complete.samples,
            seconds=complete.duration_s,
        )
        head += _traffic_text(complete) + spent_text(complete.privacy)
        head += f" (while training: {trained})" if trained else ""
    else:
        head = (
            f"round {complete.round_id} {complete.outcome}: {complete.message or complete.reason}"
        )
    # Where a sum stays closed, its message says who was missing; the others handed in.
    verdicts = {} if complete.reason == NO_SUM.name else complete.verdicts
    silent = sorted(name for name, said in verdicts.items() if kind(said) == "missing")
    # Of a round that completed more than that is said only if their updates may still count.
    may_count = {complete.verdicts[name] for name in silent} - {"missing"}
    awaited = complete.model_topic is not None and may_count
    warned = complete.model_topic is not None and complete.message is not None
    lines = [f"  warning: {complete.message}"] if warned else []
    if complete.strategy is not None and complete.model_topic is not None:
        lines.append(f"  averaged by {strategy_text(complete)}")
    lines += [f"  {each}" for each in reserve_lines(complete)]
    said = "still training: " if awaited else "no update from "
    lines += [f"  {said}{some(silent, _SHOWN)}"] if silent else []
    if complete.model_topic is None and complete.privacy is not None:
        lines.append(f"  it counts all the same{spent_text(complete.privacy)}")
    lines += work_lines(complete.work)
    if complete.base_evaluation:
        measured = evaluation_text(complete.base_evaluation)
        lines.append(f"  its base {complete.base_model}: {measured} held out")
    return "\n".join([head, *lines, *faults])
