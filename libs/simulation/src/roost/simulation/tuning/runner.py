"""Concurrent trials, each an experiment on its own copy of the model, with early pruning."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from roost.client.errors import RoostError
from roost.client.experiments import CurveRow, Experiment, Experiments
from roost.client.model_download import open_version
from roost.client.models import find_version, publish_initial_version
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.requests.defaults import build_request
from roost.client.requests.guest_checks import InvalidHyperparamsError
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.validation import check_devices, check_feature_conflicts
from roost.client.results.verdict import ScoredVersion, resolve_result
from roost.client.state.participant_failures import failed_participants
from roost.client.state.queries import model_index
from roost.client.state.service_faults import noop_notify
from roost.client.state.time_left import append_time_left, estimate_time_left
from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.formats.model_label import without_label
from roost.protocol.round.messages import ExperimentStart, ExperimentState, ExperimentStatus
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.objective import BestScore, ExperimentResult, Split
from roost.protocol.round.topics import MODEL, quantized_topic, unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE
from roost.simulation.tuning.ranking import Trial, TuningMetric, pruning_rounds, trials_to_prune
from roost.simulation.tuning.search_grid import Setting, apply_trial_setting, format_trial_setting
from roost.site.context import SiteContext

_NOT_EVALUATED = (
    "cannot compare settings: no device evaluated a version. Devices with fewer than 200 samples "
    "hold none out: add --set holdout=0.2. A script must call `fl.evaluate`"
)


@dataclass
class TrialRun:
    """A trial and the experiments that run it.

    Attributes:
        trial: The trial's results so far.
        experiments: One experiment per seed.
        rows: Each experiment's learning curve, as last read.
        results: The coordinator's verdict on each experiment, as last read.
    """

    trial: Trial
    experiments: list[Experiment] = field(default_factory=list)
    rows: list[list[CurveRow]] = field(default_factory=list)
    results: list[ExperimentResult] = field(default_factory=list)


@dataclass
class Tuner:
    """A set of trials that train concurrently on the same devices from the same version.

    Attributes:
        call: The command's context.
        request: The complete request that all trials share.
        entries: The trials that have been started.
        metric: The comparison metric, known once a version has been evaluated.
    """

    call: SiteContext
    request: PartialRequest
    entries: list[TrialRun] = field(default_factory=list)
    metric: TuningMetric | None = None

    def run(self, settings: Sequence[Setting], seeds: int, *, prune: bool) -> None:
        """Run the trials to completion, and stop them all if interrupted.

        Raises:
            RoostError: If a request is rejected, or there are no results to compare.
        """
        rounds = self.request.rounds
        try:
            self._start(settings, seeds)
            for number in pruning_rounds(rounds) if prune else ():
                self._update_curves(number)
                self._prune(number)
            self._update_curves(None)
        except BaseException:
            for entry in self._running():
                self._stop(entry, "tuning was interrupted")
            raise

    def _start(self, settings: Sequence[Setting], seeds: int) -> None:
        seed_offsets = range(seeds) if seeds > 1 else [None]
        requests = [
            [apply_trial_setting(self.request, values, seed) for seed in seed_offsets]
            for values in settings
        ]
        with self.call.connect() as connection:
            presences = list_retained(connection, PRESENCE, Presence)
            for per_seed in requests:  # An invalid trial must not leave earlier ones running.
                check_feature_conflicts(per_seed[0], {Feature.TUNING})
                request = build_request(ExperimentStart, per_seed[0].fields)
                check_devices(request, presences, {Feature.TUNING}, noop_notify)
            copies = self._publish_copies(connection, len(settings) * seeds)
        for setting, per_seed in zip(settings, requests, strict=True):
            entry = TrialRun(Trial(setting))
            self.entries.append(entry)
            for seeded in per_seed:
                number, uri = next(copies)
                trial = seeded.replace(
                    experiment_id=f"{seeded.experiment_id}-{number}", model_uri=uri
                )
                try:
                    run = Experiments(self.call.connect).submit(trial.fields, noop_notify)
                except InvalidHyperparamsError as error:
                    if entry.trial.stop_reason is None:
                        self._end(entry, entry.trial, f"failed: {error}")
                else:
                    entry.experiments.append(run)

    def _publish_copies(
        self, connection: BrokerConnection, count: int
    ) -> Iterator[tuple[int, str]]:
        """Publish the trials' copies of the base model, under names that later searches reuse."""
        uri = self.request.model_uri
        base = find_version(connection, "", unquantized_topic(uri))
        model = open_version(connection, base, self.call.timeout_s)
        model = replace(model, metadata=without_label(model.metadata))
        stem = f"{(MODEL.match(base.topic) or {})['name'][:18]}-{base.digest[:4]}".replace("_", "-")
        topics = [
            publish_initial_version(
                connection, f"{stem}-tune-{number}", model, self.call.timeout_s
            ).topic
            for number in range(1, count + 1)
        ]
        return enumerate(topics if uri == base.topic else map(quantized_topic, topics), 1)

    def _running(self) -> list[TrialRun]:
        return [entry for entry in self.entries if entry.trial.stop_reason is None]

    def _update_curves(self, number: int | None) -> None:
        """Wait until a round is evaluated (None: the last), then update the learning curves."""
        running = self._running()
        for entry in running:
            states = [self._await(run, number) for run in entry.experiments]
            entry.rows = [run.rows() for run in entry.experiments]
            entry.results = [self._read_result(run) for run in entry.experiments]
            for experiment, state in zip(entry.experiments, states, strict=True):
                if state.state is ExperimentStatus.FAILED and entry.trial.stop_reason is None:
                    self._end(entry, entry.trial, f"failed: {_failure_reason(experiment, state)}")
        self.metric = self.metric or self._choose_metric()
        for entry in running:
            curves = [
                _ranked_curve(rows, result.best, self.metric)
                for rows, result in zip(entry.rows, entry.results, strict=True)
            ]
            unread = [frozenset(result.unread_settings or ()) for result in entry.results]
            common = frozenset.intersection(*unread) if unread else frozenset()
            entry.trial = replace(entry.trial, curves=curves, unread=common)

    def _await(self, experiment: Experiment, number: int | None) -> ExperimentState:
        # Unread settings are reported once, with the result.
        for state in experiment.watch(except_codes=(NoticeCode.UNREAD_SETTINGS,)):
            if isinstance(state, ExperimentState):
                progress = f"round {state.rounds_completed} of {state.rounds}"
                self.call.out.status(append_time_left(progress, estimate_time_left(state)))
                if state.state.final or (number is not None and state.rounds_ended > number):
                    return state
        return experiment.state()

    # Stored: 0.3.0, for states without a verdict.
    def _read_result(self, experiment: Experiment) -> ExperimentResult:
        """Return the verdict on a trial, which an earlier coordinator leaves to the client."""
        state = experiment.state()
        if state.result is not None:
            return state.result
        with self.call.connect() as connection:
            index = model_index(connection)
        versions = [
            ScoredVersion(version.topic, int(row["round"] or 0), version.evaluation, {})
            for row in experiment.rows()
            if index and (version := index.find(str(row["model"])))
        ]
        return resolve_result(state, versions)

    def _choose_metric(self) -> TuningMetric:
        results = [result for entry in self.entries for result in entry.results]
        if ranked := [(r.objective, r.best) for r in results if r.objective and r.best]:
            samples = min(best.metrics.get("num_samples", 1) for _, best in ranked)
            is_test = any(best.population.split is Split.TEST for _, best in ranked)
            return TuningMetric(ranked[0][0], samples, is_test)
        if note := next((result.note for result in results if result.note), None):
            raise RoostError(f"cannot compare settings: {note}")
        if not self._running():
            raise RoostError("tuning stopped: all hyperparameter settings failed")
        raise RoostError(_NOT_EVALUATED)

    def _prune(self, number: int) -> None:
        assert self.metric is not None
        running = self._running()
        pruned = trials_to_prune([entry.trial.truncated(number) for entry in running], self.metric)
        for entry in running:
            if (tried := entry.trial.truncated(number)) in pruned:
                self._end(entry, tried, f"pruned after round {number}")

    def _end(self, entry: TrialRun, tried: Trial, why: str) -> None:
        entry.trial = replace(tried, stop_reason=why)
        self.call.out.note(f"{format_trial_setting(tried.setting)}: {why}")
        self._stop(entry, f"tuning: {why}"[:200])

    @staticmethod
    def _stop(entry: TrialRun, why: str) -> None:
        for experiment in entry.experiments:
            with suppress(RoostError):  # Without a coordinator, nothing is running anyway.
                experiment.stop(why)


def _ranked_curve(
    rows: Sequence[CurveRow], best: BestScore | None, metric: TuningMetric
) -> dict[int, float]:
    """Return a trial's curve, without the means that exceed its best score by omitting devices."""
    name = f"test {metric.name}" if metric.is_test else metric.name
    curve = {int(row["round"] or 0): float(row[name] or 0) for row in rows if name in row}
    if best is None or best.round not in curve:
        return curve
    limit = metric.score(curve[best.round])
    return {number: value for number, value in curve.items() if metric.score(value) <= limit}


def _failure_reason(experiment: Experiment, end: ExperimentState) -> str | None:
    """Return why an experiment failed, preferring a device's own error message."""
    last = experiment.rounds()[-1:]
    faults = (
        f"{device}: {reason}"
        for outcome in last
        for device, reason in failed_participants(outcome).items()
    )
    return next(faults, end.message)
