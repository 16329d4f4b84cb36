"""Human-readable progress and outcomes of rounds and experiments."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from roost.cli import success_messages
from roost.cli.output import CommandOutput
from roost.cli.rounds.training_step_summary import format_device_steps
from roost.client.formatting.text_table import format_number
from roost.client.formatting.transfers import format_slowest_transfer
from roost.client.state.device_metrics import Metrics
from roost.client.state.participant_failures import rejection_reason_name
from roost.client.state.reserve_devices import describe_reserve_calls
from roost.client.state.time_left import append_time_left, estimate_time_left
from roost.protocol.round.forecast_baseline import FORECAST_MAE, LAST_VALUE_MAE
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.majority_baseline import (
    BASELINE,
    MEAN_PROBABILITY,
    POSITIVE_SHARE,
    rare_class,
)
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
from roost.protocol.round.metric_aggregation import SPREAD, WORST_TENTH
from roost.protocol.round.model_types.registry import describe_round_progress
from roost.protocol.round.model_types.tree_progress import describe_fit_progress
from roost.protocol.round.objective import applicable_objective, metric_of, sign_of
from roost.protocol.round.privacy import Spent, format_epsilon
from roost.protocol.round.publish_ids import is_rollback_publish_id
from roost.protocol.round.refusals import NO_SUM
from roost.protocol.task.queue_time import describe_queueing
from roost.protocol.task.state import TaskState
from roost.wire.blob import INLINE_LIMIT
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note
from roost.wire.quantities import format_count
from roost.wire.transfers import TransferProgress

NOISY: Final = " (noisy)"
"""The suffix of metrics that have differential privacy noise."""
_MAX_NAMES_SHOWN: Final = 3
_DEVICES_SHOWN: Final = 10
# Maps a metric to the reference metric shown next to it, and that metric's label.
_TRAINER_TIMINGS: Final = {
    *("eval_runtime", "eval_samples_per_second", "eval_steps_per_second"),
    *("eval_model_preparation_time", "eval_jit_compilation_time", "epoch"),
}
"""The values that the Hugging Face `Trainer` adds to an evaluation. Only the results keep them."""
_REFERENCES: Final = {
    "accuracy": (BASELINE, "majority class"),
    MEAN_PROBABILITY: (POSITIVE_SHARE, "observed"),
    FORECAST_MAE: (LAST_VALUE_MAE, "last value"),
}


class RoundReporter:
    """A reporter of a round's progress, its first failure and any required offline participants."""

    def __init__(self, out: CommandOutput) -> None:
        self._out = out
        self._reported_failure = self._reported_offline = self._reported_ignored = False
        self._last: tuple[RoundState, float] | None = None
        self._tasks: dict[str, TaskState] = {}

    def on_task_state(self, task: TaskState) -> None:
        """Refresh the progress line, using a task's progress to estimate the time remaining."""
        self._tasks[task.task_id] = task
        if self._last is not None:
            state, received_at = self._last
            age_s = time.monotonic() - received_at
            self._out.status(format_round_state(state, tasks=self._tasks.values(), age_s=age_s))

    def report(self, state: RoundState) -> None:
        """Show a round's progress, and note its first failure and offline participants."""
        self._last = state, time.monotonic()
        self._out.status(format_round_state(state, tasks=self._tasks.values()))
        if state.state.final:
            return
        if not self._reported_ignored:
            self._reported_ignored = True
            for warning in format_ignored_fields(state):
                self._out.note(warning)
        if state.failed and not self._reported_failure:
            # The outcome lists all failures; the first one explains now why the round takes long.
            self._reported_failure = True
            device, reason = next(iter(state.failed.items()))
            self._out.note(f"{device} failed: {reason}")
        if not self._reported_offline and _needs_offline_devices(state):
            self._reported_offline = True
            self._out.note(
                f"offline: {abbreviate_names(state.offline, _MAX_NAMES_SHOWN)}; the round cannot "
                f"reach {state.k_of_n} updates without them, so it waits for them until it times "
                "out"
            )


def _needs_offline_devices(state: RoundState) -> bool:
    """Return whether the quorum cannot be reached without an offline participant."""
    available = state.participants - len(state.offline) - state.failures
    return bool(state.offline) and available < state.must_answer


def format_round_state(
    state: RoundState, *, message: bool = True, tasks: Iterable[TaskState] = (), age_s: float = 0.0
) -> str:
    """Format a round's progress on one line, using its tasks to estimate the time remaining."""
    if state.transfers:
        # Shown instead of the other details, because terminals truncate long lines.
        updates = f"{state.updates} of {state.participants} updates"
        return f"round {state.round_id}: {updates}, {format_slowest_transfer(state.transfers)}"
    updates = f"{state.updates} of {state.participants} updates"
    updates += format_staleness(state.staleness, state.updates)
    parts = [
        f"round {state.round_id}: {state.state}",
        describe_fit_progress(state.fit) if state.fit else updates,
    ]
    tasks = list(tasks)
    if (left := estimate_time_left(state, tasks, age_s)) is not None:
        parts.append(str(left))
    if state.missing and not state.state.final:
        notes = {task.proplet: describe_queueing(task.progress) for task in tasks}
        notes |= dict.fromkeys(state.offline, "offline")
        names = [f"{name} ({notes[name]})" if notes.get(name) else name for name in state.missing]
        parts.append(
            "waiting for "
            + abbreviate_names(names, _MAX_NAMES_SHOWN, state.participants - state.updates)
        )
    if state.failed:
        parts.append(
            "failed: " + abbreviate_names(list(state.failed), _MAX_NAMES_SHOWN, state.failures)
        )
    if state.message and message:
        parts.append(state.message)
    return ", ".join(parts)


def format_staleness(staleness: Mapping[str, int], updates: int) -> str:
    """Format the updates' staleness, as in ` (2 of them 1 to 3 rounds late)`; empty if none."""
    if not staleness:
        return ""
    least, most = min(staleness.values()), max(staleness.values())
    rounds = "1 round" if most == 1 else f"{most} rounds"
    late = f"{least} to {rounds}" if least < most else rounds
    subset = f"{len(staleness)} of them " if len(staleness) < updates else ""
    return f" ({subset}{late} late)"


def format_metrics(metrics: Mapping[str, float]) -> str:
    """Format metrics as names and values on one line."""
    return ", ".join(
        f"{name} {format_number(value)}{_reference(metrics, name, format_number)}"
        for name, value in _without_references(metrics)
    )


def _reference(metrics: Mapping[str, float], name: str, show: Callable[[float], object]) -> str:
    """Format a metric's baseline, such as ` (majority class 0.77)`; empty if it has none."""
    other, label = _REFERENCES.get(name, ("", ""))
    if other not in metrics:
        return ""
    text = f" ({label} {show(metrics[other])})"
    if name == MEAN_PROBABILITY and rare_class(metrics) == 0:  # An error is small beside 0.95.
        text += f" (rare class {show(1 - metrics[name])}, observed {show(1 - metrics[other])})"
    return text


def _without_references(metrics: Mapping[str, float]) -> list[tuple[str, float]]:
    """Return the metrics by name, except baselines, which are shown beside their metric."""
    hidden = {other for name, (other, _) in _REFERENCES.items() if name in metrics}
    if BASELINE in metrics:
        hidden.add(POSITIVE_SHARE)
    if "eval_samples_per_second" in metrics:
        hidden |= _TRAINER_TIMINGS
    return [(name, value) for name, value in sorted(metrics.items()) if name not in hidden]


def format_evaluation(evaluation: Evaluation) -> str:
    """Format an evaluation, as in `accuracy 0.9712, loss 0.103 on 150 samples`; empty if none."""
    if not evaluation:
        return ""
    parts = [
        f"{name} {format_number(value)}{_reference(evaluation, name, format_number)}"
        + _format_spread(evaluation, name)
        for name, value in _main_metrics(evaluation)
    ]
    samples = f" on {evaluation[NUM_SAMPLES]} samples" if NUM_SAMPLES in evaluation else ""
    return f"{', '.join(parts)}{samples}".lstrip()


def format_score(topic: str | None, evaluation: Evaluation, where: str) -> str:
    """Label an evaluation with the model version that it belongs to, and the data that it used.

    For example, `fl/models/study_v1: accuracy 0.707 on 534 samples held out`.
    """
    return f"{topic}: {format_evaluation(evaluation)} {where}"


def format_training_metrics(metrics: Mapping[str, float]) -> str:
    """Label the devices' own training metrics, which belong to no version; empty if none."""
    return f"while training: {format_metrics(metrics)}" if metrics else ""


def format_held_out(*, is_noisy: bool) -> str:
    """Return the label of held-out metrics, which are inexact with differential privacy."""
    return f"held out{NOISY}" if is_noisy else "held out"


def _main_metrics(evaluation: Mapping[str, float]) -> list[tuple[str, float]]:
    """Return the evaluation's metrics, without the sample count and the spread across devices."""
    return [
        (name, value)
        for name, value in _without_references(evaluation)
        if name != NUM_SAMPLES and not name.endswith((f"_{WORST_TENTH}", f"_{SPREAD}"))
    ]


def format_epsilon_spent(spent: Spent | None) -> str:
    """Format the privacy budget spent so far, as in `, epsilon 2.41`; empty without noise."""
    return "" if spent is None else f", epsilon {format_epsilon(spent.epsilon)}"


def format_experiment(state: ExperimentState) -> str:
    """Format an experiment's progress or outcome."""
    if state.waiting is not None:
        return f"experiment {state.experiment_id}: {state.message}"
    done = {"name": state.experiment_id, "done": state.rounds_completed, "rounds": state.rounds}
    if state.state is ExperimentStatus.COMPLETED:
        until = (state.order or {}).get("until") or {}
        goals = [
            f"{name} {until[name]:g}" for name in ("accuracy", "loss", "target") if until.get(name)
        ]
        missed = f"without reaching {' or '.join(goals)}" if goals else None
        head = success_messages.EXPERIMENT(**done) + format_epsilon_spent(state.privacy)
        return ", ".join(filter(None, [head, state.message or missed]))
    text = "experiment {name}: {state}, {done} of {rounds} rounds".format(**done, state=state.state)
    text = append_time_left(text + format_epsilon_spent(state.privacy), estimate_time_left(state))
    if progress := describe_round_progress(state):
        text += f", {progress}"
    elif state.current_round is not None and not (state.state.final or state.waits):
        text += f", now {state.current_round}"
    is_default_reason = state.state is ExperimentStatus.STOPPING and state.message == "stopped"
    return f"{text}, {state.message}" if state.message and not is_default_reason else text


def format_experiment_transfers(
    state: ExperimentState, transfers: Mapping[str, TransferProgress]
) -> str:
    """Format the slowest transfer of an experiment's current round, or else its progress."""
    if not transfers or describe_round_progress(state):
        return format_experiment(state)
    number = min(state.rounds_completed + (state.rounds_failed or 0) + 1, state.rounds)
    return f"round {number} of {state.rounds}: {format_slowest_transfer(transfers)}"


def format_best_version(best: ModelVersion, line: ModelLine, end: ExperimentState) -> str:
    """Describe an experiment's best version.

    With asynchronous aggregation, few devices start from any one version and evaluate it, so the
    text warns if many versions were not evaluated.
    """
    held_out = format_held_out(is_noisy=line.has_noisy_evaluation(best))
    dataset = "on the test set" if best.test else held_out
    summary = f"{best.topic}, {format_evaluation(best.test or best.evaluation)} {dataset}"
    made = [
        version
        for version in line.versions
        if version.publish_id.startswith(f"{end.experiment_id}:")
    ]
    measured = sum(bool(version.test or version.evaluation) for version in made)
    is_async = bool((end.order or {}).get("max_staleness"))
    is_known = 2 * measured >= len(made) - 1 if is_async else measured > 0
    if is_known or is_rollback_publish_id(best.publish_id):
        return f"best version: {summary}"
    return (
        f"best evaluated version: {summary}. Not evaluated: {len(made) - measured} of {len(made)} "
        "new versions; use `--evaluate-every` to evaluate more"
    )


def _format_spread(evaluation: Evaluation, name: str) -> str:
    """Format a metric's worst tenth and spread across participants; empty if unknown."""
    worst, spread = (evaluation.get(f"{name}_{suffix}") for suffix in (WORST_TENTH, SPREAD))
    if worst is None or spread is None:
        return ""
    return f" (worst tenth {format_number(worst)}, spread {format_number(spread)})"


def format_device_metrics(
    complete: RoundComplete, numbers: Mapping[str, Metrics], declared: str | None = None
) -> list[str]:
    """Return a line of metrics for each of ten devices, worst first if an objective applies."""
    if not numbers:
        return []
    names = {name for metrics in numbers.values() for name in metrics}
    objective = applicable_objective(declared, names) or applicable_objective(None, names)

    def rank(who: str) -> tuple[float, float]:
        own = numbers[who]
        score = sign_of(objective) * own.get(metric_of(objective), 0.0) if objective else 0.0
        return score, -own.get("loss", 0.0)

    worst = sorted(numbers, key=rank)
    lines = [f"    {name}: {_device_text(numbers[name])}" for name in worst[:_DEVICES_SHOWN]]
    more = len(worst) - len(lines)
    when = "per device" if complete.measure_on else "per device while training"
    rest = [f"    and {more} more (see `--json`)"] if more else []
    return [f"  {when}, worst first:" if objective else f"  {when}:", *lines, *rest]


def _device_text(numbers: Metrics) -> str:
    samples = numbers.get(NUM_SAMPLES)
    text = format_metrics({name: n for name, n in numbers.items() if name != NUM_SAMPLES})
    return text if samples is None else f"{text} on {samples} samples".lstrip()


def format_strategy(complete: RoundComplete) -> str:
    """Format a round's aggregation strategy, as in `fedavgm (lr 1, momentum 0.9)`."""
    settings = ", ".join(f"{k} {v:g}" for k, v in (complete.strategy_settings or {}).items())
    restarted = ", with its state reset" if complete.strategy_resumed is False else ""
    return f"{complete.strategy}{settings and f' ({settings})'}{restarted}"


def format_evaluation_round(complete: RoundComplete) -> str:
    """Format the result of an evaluation round."""
    names = [name for name, verdict in complete.verdicts.items() if verdict == "accepted"]
    where = (
        f"of {abbreviate_names(names, _MAX_NAMES_SHOWN)}"
        if complete.measure_on is MeasureOn.ALL
        else "held out"
    )
    where += NOISY if complete.privacy else ""
    score = format_score(complete.base_model, complete.base_evaluation, where)
    return f"  {score}{format_epsilon_spent(complete.privacy)}"


def _traffic_text(complete: RoundComplete) -> str:
    """Format a round's network traffic to and from devices; empty if unknown."""
    cached = complete.cached_traffic or 0
    may_be_cached = complete.non_trainable and complete.traffic > INLINE_LIMIT
    bound = "about " if cached else "at most " if may_be_cached else ""
    megabytes = max(0.01, round((complete.traffic - cached) / 1e6, 2))
    return f", {bound}{megabytes:.10g} MB" if complete.traffic else ""


def format_ignored_fields(report: RoundState | RoundComplete | ExperimentState) -> list[Note]:
    """Return a warning that names a request's unknown fields; empty if it has none."""
    names = ", ".join(map(repr, report.ignored_fields or ()))
    return [Note.warning(f"ignored unknown request fields: {names}")] if names else []


def format_unused_input(report: RoundState | RoundComplete) -> list[str]:
    """Return indented lines about a round's last rejected update and ignored request fields."""
    rejection = [f"last rejection: {report.last_refusal}"] if report.last_refusal else []
    return [f"  {line}" for line in (*rejection, *format_ignored_fields(report))]


def format_round_outcome(complete: RoundComplete, faults: Sequence[str] = ()) -> str:
    """Format a round's outcome, with additional lines for warnings and details.

    Args:
        complete: The round's outcome.
        faults: Lines about failed participants, from `describe_failures`.
    """
    if complete.measure_on is not None and complete.outcome is RoundStatus.COMPLETED:
        warning = f"\n  {Note.warning(complete.message)}" if complete.message else ""
        return "\n  ".join(
            [
                format_evaluation_round(complete) + warning,
                *describe_reserve_calls(complete),
                *map(str, format_ignored_fields(complete)),
            ]
        )
    if complete.model_topic is not None:
        trained = format_training_metrics(complete.metrics)
        updates = "1 update" if complete.updates == 1 else f"{complete.updates} updates"
        updates += format_staleness(complete.staleness, complete.updates)
        if complete.fit is not None:
            updates = format_count(complete.updates, "device")
        head = success_messages.ROUND(
            round=complete.round_id,
            model=complete.model_topic,
            updates=updates,
            samples=complete.samples,
            seconds=complete.duration_s,
        )
        head += _traffic_text(complete) + format_epsilon_spent(complete.privacy)
        head += f" ({trained})" if trained else ""
    else:
        head = (
            f"round {complete.round_id} {complete.outcome}: {complete.message or complete.reason}"
        )
    # If a sum cannot be unmasked, the message already names the missing devices.
    verdicts = {} if complete.reason == NO_SUM.name else complete.verdicts
    silent = sorted(
        name for name, verdict in verdicts.items() if rejection_reason_name(verdict) == "missing"
    )
    # In a completed round, missing devices are "still training" if their updates may yet count.
    may_count = {complete.verdicts[name] for name in silent} - {"missing"}
    awaited = complete.model_topic is not None and may_count
    message = complete.message if complete.model_topic is not None else None
    lines = [] if message is None else [f"  {Note.warning(message)}"]
    if complete.strategy is not None and complete.model_topic is not None:
        lines.append(f"  aggregated with {format_strategy(complete)}")
    lines += [f"  {line}" for line in describe_reserve_calls(complete)]
    prefix = "still training: " if awaited else "no update from "
    lines += [f"  {prefix}{abbreviate_names(silent, _MAX_NAMES_SHOWN)}"] if silent else []
    if complete.model_topic is None and complete.privacy is not None:
        lines.append(
            f"  it still counts against the privacy budget{format_epsilon_spent(complete.privacy)}"
        )
    lines += format_device_steps(complete.work)
    if complete.base_evaluation:
        held_out = format_held_out(is_noisy=complete.privacy is not None)
        score = format_score(complete.base_model, complete.base_evaluation, held_out)
        lines.append(f"  base model {score}")
    return "\n".join([head, *lines, *faults, *format_unused_input(complete)])
