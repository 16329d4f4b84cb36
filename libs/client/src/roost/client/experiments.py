"""Experiments: sequences of training rounds, and their learning curves."""

from __future__ import annotations

import inspect
import itertools
import os
import warnings
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, TypeAlias, Unpack, overload

from roost.client.dry_run import plan_experiment
from roost.client.errors import NotFound, UsageError
from roost.client.experiment_control import resume_experiment, stop_experiment
from roost.client.formatting.text_table import TabularList
from roost.client.ids import require_id
from roost.client.mqtt.connection import decode_received, get_retained
from roost.client.project_requests import print_note
from roost.client.projects.packing import Project
from roost.client.requests.idempotency import require_unused_id
from roost.client.requests.plan import ExperimentPlan
from roost.client.results.record import ExperimentRecord, load_record
from roost.client.rounds import (
    LOOKUP_TIMEOUT_S,
    RESPONSE_TIMEOUT_S,
    ConnectionFactory,
    Policy,
    log_warnings,
    round_options_to_fields,
    watch_existing,
)
from roost.client.state.evaluations import metrics_by_version
from roost.client.state.queries import collect_in_batches, experiment_states, model_index
from roost.client.state.service_faults import Notify
from roost.client.state.waiting import await_first_round, preparation_error
from roost.client.state.watch import experiment_changes, subscribe_experiment
from roost.client.submissions import report_late_notices
from roost.client.tabular.model_builder import require_online_table
from roost.client.time_zone import local_time_zone
from roost.client.training_requests import parse_request, prepare_experiment, publish_request
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import (
    CurvePoint,
    ExperimentCurve,
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
)
from roost.protocol.round.publish_ids import is_extension_publish_id, is_rollback_publish_id
from roost.protocol.round.topics import (
    EXPERIMENT_CURVE,
    EXPERIMENT_STATE,
    ROUND_COMPLETE,
    curve_topics,
)
from roost.wire.ids import DERIVED_SEPARATOR, derive_id

if TYPE_CHECKING:
    from pandas import DataFrame

CurveRow: TypeAlias = dict[str, str | int | float | None]
"""One round of an experiment's learning curve, keyed by column name."""
CURVE_COLUMNS = ["round", "outcome", "model", "updates", "samples", "seconds", "bytes"]
"""The columns that every row has in addition to its metrics."""
_COLUMNS: Mapping[str, Callable[[ExperimentState], object]] = {
    "experiment_id": lambda state: state.experiment_id,
    "state": lambda state: "waiting" if state.waiting else state.state.value,
    "rounds": lambda state: f"{state.rounds_completed} of {state.rounds}",
    "model": lambda state: state.model_topic,
    "message": lambda state: state.message,
}
_FIELDS = {
    "per_round": "participants_per_round",
    "late": "max_staleness",
    "at": "cron",
    "arch": "architecture",
}
"""The request field for each argument of `Experiments.start` that has another name."""
_FLAGS = ("local_baselines", "promote", "fresh", "idle", "on_power")
_RETAINED_ROUNDS = 200
"""The number of rounds that a coordinator retains by default."""
_TEST_SUFFIX = ".test"
"""The ID suffix of a round that evaluated a version on the test set (EXP-009)."""


def describe_base_version(state: ExperimentState) -> str | None:
    """Describe the model version an experiment resumed from; None if it was the first version."""
    if state.continues is None:
        return None
    base = str((state.order or {}).get("model_uri") or "a version").rpartition("/")[2]
    return f"{base}, {describe_origin(state.continues)}"


def describe_origin(publish_id: str) -> str:
    """Describe how a model version came to exist, such as `created by experiment e`."""
    if is_rollback_publish_id(publish_id):
        return "created by a rollback"
    if is_extension_publish_id(publish_id):
        return "an extension of an earlier version"
    experiment, separator, _ = publish_id.rpartition(DERIVED_SEPARATOR)
    return f"created by experiment {experiment}" if separator else f"created by {publish_id}"


def _retention_warning(state: ExperimentState, rows: Sequence[CurveRow]) -> str | None:
    """Return a warning about rounds that are no longer retained, or None if there are none."""
    name, done = state.experiment_id, state.rounds_completed
    if rows:
        first = rows[0]["round"]
        before = f"the learning curve of experiment {name} starts at round {first}"
        return None if first == 1 else f"{before}: earlier rounds are no longer retained"
    if not done:
        return None
    return (
        f"the {done} rounds of experiment {name} are no longer retained. They ran on an earlier "
        "release of Roost, which stored curves only with their rounds; ROOST_KEEP_ROUNDS sets how "
        "many rounds are retained across all experiments"
    )


def _row(point: CurvePoint, quality: Mapping[str, float], test: Mapping[str, float]) -> CurveRow:
    row: CurveRow = {
        "round": point.round,
        "outcome": point.outcome.value,
        "model": point.model_topic,
        "updates": point.updates,
        "samples": point.samples,
        "seconds": point.duration_s,
        "bytes": point.traffic,
        **({"epsilon": point.privacy.epsilon} if point.privacy else {}),
    }
    prefixed = _prefixed_metrics("test", test) | _prefixed_metrics("training", point.metrics)
    reserved = {*CURVE_COLUMNS, "epsilon", *prefixed}
    for name, value in quality.items():
        if name in reserved:
            row[unused_name(f"evaluation {name}", quality)] = value
        elif name != NUM_SAMPLES:
            row[name] = value
    return row | prefixed


def unused_name(name: str, taken: Container[str]) -> str:
    """Return a name, with a suffix such as `_2` if it is taken."""
    candidates = (f"{name}_{number}" if number > 1 else name for number in itertools.count(1))
    return next(candidate for candidate in candidates if candidate not in taken)


def _prefixed_metrics(prefix: str, numbers: Mapping[str, float]) -> CurveRow:
    """Return the metrics, except the sample count, as columns with a name prefix."""
    return {f"{prefix} {name}": n for name, n in numbers.items() if name != NUM_SAMPLES}


@dataclass(frozen=True)
class Experiment:
    """A handle for monitoring, stopping and resuming an experiment.

    Attributes:
        experiment_id: The experiment's ID.
        continues: For a newly started experiment, a description of the version that it resumes
            from; None if it starts from the model's first version.
    """

    experiment_id: str
    _connect: ConnectionFactory = field(repr=False)
    continues: str | None = None

    def state(self) -> ExperimentState:
        """Return the experiment's current state and progress.

        Raises:
            NotFound: If the experiment is unknown.
        """
        with self._connect() as wire:
            state = get_retained(
                wire, EXPERIMENT_STATE, ExperimentState, experiment_id=self.experiment_id
            )
        if state is None:
            raise NotFound(
                f"unknown experiment {self.experiment_id!r}; run `roost experiment list` to see all"
            )
        return state

    def rounds(self) -> list[RoundComplete]:
        """Return the outcomes of the retained rounds (by default the last 200), in order.

        Raises:
            NotFound: If the experiment is unknown.
        """
        return self._outcomes(self.state())

    def _outcomes(self, state: ExperimentState, ending: str = "") -> list[RoundComplete]:
        """Read the experiment's retained round outcomes, appending `ending` to each round ID."""
        last = state.rounds_ended + 1  # The next round may have failed.
        names = [
            derive_id(self.experiment_id, f"{number:04d}{ending}")
            for number in range(max(1, last - _RETAINED_ROUNDS), last + 1)
        ]
        topics = [ROUND_COMPLETE.format(round_id=name) for name in names]
        with self._connect() as wire:
            retained = collect_in_batches(wire, topics)
        outcomes = (
            decode_received(ROUND_COMPLETE, received, RoundComplete) for received in retained
        )
        by_name = {outcome.round_id: outcome for outcome in outcomes if outcome is not None}
        return [by_name[name] for name in names if name in by_name]

    # Stored: 0.1.0, for experiments without a curve.
    def _points(self, state: ExperimentState) -> list[CurvePoint]:
        """Read the points of the learning curve, in round order.

        Older coordinators publish no curve, so missing points are rebuilt from round outcomes.
        """
        last = state.rounds_ended + 1
        with self._connect() as wire:
            retained = collect_in_batches(wire, curve_topics(self.experiment_id, last))
        parts = (
            decode_received(EXPERIMENT_CURVE, received, ExperimentCurve) for received in retained
        )
        points = {point.round: point for part in parts if part for point in part.points}
        first = max(1, last - _RETAINED_ROUNDS)
        if any(number not in points for number in range(first, last)):
            tests = {outcome.round_id: outcome for outcome in self._outcomes(state, _TEST_SUFFIX)}
            for outcome in self._outcomes(state):
                number = int(outcome.round_id.rpartition(DERIVED_SEPARATOR)[2])
                test = tests.get(f"{outcome.round_id}{_TEST_SUFFIX}")
                test_metrics = {"test": test.base_evaluation} if test else {}
                point = CurvePoint.of(number, outcome).model_copy(update=test_metrics)
                points.setdefault(number, point)
        return [points[number] for number in sorted(points)]

    def stop(self, reason: str = "stopped", *, now: bool = False) -> ExperimentState:
        """Stop the experiment after its current round and return its state.

        With `now`, cancel that round instead. It creates no version, but its privacy spend counts.
        Stopping a failed experiment dismisses its problem.

        Raises:
            NotFound: If the experiment is unknown.
            WaitTimeoutError: If the coordinator does not confirm in time.
        """
        with self._connect() as wire:
            return stop_experiment(wire, self.experiment_id, reason, RESPONSE_TIMEOUT_S, now=now)

    def resume(  # noqa: PLR0913 - the options of `start`
        self,
        *,
        rounds: int | None = None,
        epsilon: float | None = None,
        project: str | os.PathLike[str] | Project | None = None,
        participants: Sequence[str] | None = None,
        labels: Mapping[str, str] | None = None,
        k: int | None = None,
        at_least: int | None = None,
        per_round: float | str | None = None,
        reserve: Sequence[str] | None = None,
        on_timeout: Literal["fail", "aggregate"] | None = None,
        min_updates: int | None = None,
    ) -> ExperimentState:
        """Continue a failed, stopped or completed experiment from its last version.

        It keeps its curve, results, optimizer state and privacy spend. `watch()` follows it again.
        The arguments from `participants` on are those of `start`, and replace its settings.

        Args:
            rounds: The new total number of rounds. By default, the planned rounds are finished.
            epsilon: The new total privacy budget, which extending a private experiment requires.
            project: The experiment's project folder, if a new or replaced device lacks it. The
                call then sends the project, and waits for the owners' approval.
            participants: The devices to continue with. An inherited quorum is lowered to fit them.
            labels: Instead of `participants`, select the devices that have all these labels.
            k: The number of updates that closes a round.
            at_least: The number of updates that suffices if other devices have left.
            per_round: The number, fraction or percentage of participants to invite to each round.
            reserve: The standby devices. An empty list removes the reserve.
            on_timeout: The action to take if too few updates arrive in time.
            min_updates: With `on_timeout="aggregate"`, the minimum number of updates to succeed.

        Raises:
            NotFound: If the experiment is unknown.
            UsageError: If an argument is invalid.
            RoostError: If it cannot continue, for example while another one trains its model.
            WaitTimeoutError: If the coordinator does not respond in time.
        """
        lists = {"participants": participants, "reserve": reserve}
        selection = {
            **{key: [names] if isinstance(names, str) else names for key, names in lists.items()},
            "labels": labels and dict(labels),
            "k_of_n": k,
            "at_least": at_least,
            "participants_per_round": per_round,
            "on_timeout": on_timeout,
            "min_updates": min_updates,
        }
        folder = Project(project) if isinstance(project, str | os.PathLike) else project
        with self._connect() as wire:
            return resume_experiment(
                wire,
                self.experiment_id,
                rounds,
                epsilon,
                RESPONSE_TIMEOUT_S,
                selection,
                None,
                folder,
            )

    def rows(self) -> list[CurveRow]:
        """Return the learning curve: one row per round, with its number, outcome and metrics.

        `accuracy`, `loss` and other unprefixed metrics evaluate the round's model on held-out
        samples. The following round computes them, so the newest row lacks them while the
        experiment is running. `test accuracy` and so on come from the `test_on` device.
        `training accuracy` and so on are averages over the participants during training.
        With differential privacy, `epsilon` is the privacy budget spent so far.
        Issues a warning if the first rounds, or all rounds, are no longer retained.

        Raises:
            NotFound: If the experiment is unknown.
        """
        state = self.state()
        points = self._points(state)
        with self._connect() as wire:
            index = model_index(wire)
        # A model that was created later under the same name has the same topics.
        prefix = f"{self.experiment_id}{DERIVED_SEPARATOR}"
        lineages = index.models.values() if index else ()
        own = [v for line in lineages for v in line.versions if v.publish_id.startswith(prefix)]
        bases = [(point.base_model, point.base_evaluation) for point in points]
        results = [(point.model_topic, point.evaluation) for point in points]
        stored = [(version.topic, version.evaluation) for version in own]
        metrics = metrics_by_version([*bases, *results, *stored], None)
        tests = {point.model_topic: point.test for point in points}
        tests |= {version.topic: version.test for version in own if version.test}
        rows = [
            _row(point, metrics.get(point.model_topic, {}), tests.get(point.model_topic, {}))
            for point in points
        ]
        if warning := _retention_warning(state, rows):
            warnings.warn(warning, stacklevel=2)
        return rows

    def results(self) -> ExperimentRecord:
        """Return every metric by version, device and split, and any comparison with training alone.

        Raises:
            NotFound: If the experiment is unknown.
        """
        state = self.state()
        points = self._points(state)
        with self._connect() as wire:
            return load_record(wire, state, points)

    def frame(self) -> DataFrame:
        """Return `rows()` as a pandas DataFrame indexed by round number.

        Raises:
            UsageError: If pandas is not installed.
            NotFound: If the experiment is unknown.
        """
        try:
            import pandas as pd  # noqa: PLC0415 - an extra
        except ImportError as error:
            raise UsageError("frame() needs pandas: pip install pandas") from error
        rows = self.rows()
        return pd.DataFrame(rows, columns=None if rows else CURVE_COLUMNS).set_index("round")

    def watch(
        self, *, except_codes: tuple[str, ...] = ()
    ) -> Iterator[ExperimentState | RoundComplete]:
        """Yield the experiment's state changes and round outcomes as they arrive.

        The last item is the experiment's final state. Warnings from its rounds are also logged.

        Args:
            except_codes: The codes of the notices not to log.

        Raises:
            NotFound: If the experiment is unknown.
            NoBroker: If the broker disconnects and does not come back.
        """
        with self._connect() as wire:
            subscribe_experiment(wire, self.experiment_id)
            changes = experiment_changes(wire, self.experiment_id, LOOKUP_TIMEOUT_S)
            yield from log_warnings(
                watch_existing(wire, "experiment", self.experiment_id, changes), except_codes
            )


@dataclass(frozen=True)
class Experiments:
    """The experiment API. Call it to list experiments, or with an ID to get one."""

    _connect: ConnectionFactory = field(repr=False)

    @overload
    def __call__(self) -> list[ExperimentState]: ...
    @overload
    def __call__(self, experiment_id: str) -> Experiment: ...
    def __call__(self, experiment_id: str | None = None) -> Experiment | list[ExperimentState]:
        """List the experiments whose state is retained, or return a handle for the given ID."""
        if experiment_id is not None:
            return Experiment(require_id("experiment", experiment_id), self._connect)
        with self._connect() as wire:
            return TabularList(experiment_states(wire), _COLUMNS)

    def start(  # noqa: PLR0913 - one for each option of `roost experiment start`
        self,
        experiment_id: str | None = None,
        *,
        rounds: int | None = None,
        arch: Literal["mlp", "trees"] | None = None,
        per_round: float | str | None = None,
        choose: Literal["random", "fair"] | None = None,
        late: int | None = None,
        objective: str | None = None,
        until: Mapping[str, float] | None = None,
        evaluate_every: int | None = None,
        test_on: str | None = None,
        local_baselines: bool = False,
        promote: bool = False,
        fresh: bool = False,
        idle: bool = False,
        on_power: bool = False,
        at: str | None = None,
        zone: str | None = None,
        within_s: float | None = None,
        detach: bool = False,
        **policy: Unpack[Policy],
    ) -> Experiment:
        """Start an experiment and return it once it has its approvals and its initial model.

        Training resumes from the model's newest version, whatever created it, or with `promote`
        from the version in production; see `continues`.

        Args:
            experiment_id: An unused ID. Generated by default.
            rounds: The number of rounds to run. Defaults to 10, or to one fit of boosted trees.
            arch: The kind of model for the table `data`: an `mlp`, or gradient-boosted `trees`.
                Defaults to that of the existing model, or else to `mlp`.
            per_round: Client sampling: the number of participants to invite to each round, or a
                fraction such as `0.2` or `"20%"`.
            choose: The sampling method, `random` (the default) or `fair`. `fair` prefers the least
                often invited devices, breaking ties by external power and then by low load. It
                skips devices that are too hot or have less than 20% battery.
            late: Asynchronous aggregation (FedBuff): accept updates up to this many rounds stale,
                down-weighted by staleness. Stragglers keep training when a round closes with its
                `k` updates.
            objective: The metric that ranks versions, such as `"max:val/dice"` or `"min:mse"`.
                Defaults to the script's, or else to accuracy or loss. See `state().result`.
            until: Early stopping: end at the first of these criteria to be met: `accuracy`, `loss`,
                `target` (the objective's value), `patience` (rounds without a better version),
                `seconds`, or `megabytes` (of models and updates transferred).
            evaluate_every: Federated evaluation: after this many rounds, and after the last one,
                all participants evaluate the new version on held-out samples.
            test_on: A device that evaluates those versions on all its data, as a test set.
            local_baselines: Afterwards, train each device alone with the same initial model and
                work. `results().sites` compares both models on each device's held-out samples.
            promote: Put the final version in production, or with `at` each new one, if it scores no
                worse than the version in production. See `state().promotion`.
            fresh: Restart from the model's first version, so that learning curves are comparable.
            idle: Invite only devices that are idle when the round starts.
            on_power: Skip devices that are on battery power when the round starts.
            at: Start one round each day at this time, such as `"02:00"`, or on a cron schedule.
                Like `at_least`, each of `idle`, `on_power` and `at` lets devices join and leave.
            zone: The time zone of `at`, such as `"Europe/Berlin"`. Defaults to this machine's.
            within_s: How long after its scheduled time a round may start. Defaults to an hour.
            detach: Return immediately, even if the experiment waits for approvals or its initial
                model; see `state().waiting`. It continues without this process in either case.
            **policy: The options for each round; see `roost.client.rounds.Policy`.

        Raises:
            UsageError: If the request is invalid.
            RoostError: If the coordinator rejects the request, or the ID is already used.
            WaitTimeoutError: If no coordinator responds.
        """
        options = {
            "experiment_id": experiment_id,
            "rounds": rounds,
            "arch": arch,
            "per_round": per_round,
            "choose": choose,
            "late": late,
            "objective": objective,
            "until": until,
            "evaluate_every": evaluate_every,
            "test_on": test_on,
            "local_baselines": local_baselines,
            "promote": promote,
            "fresh": fresh,
            "idle": idle,
            "on_power": on_power,
            "at": at,
            "zone": zone,
            "within_s": within_s,
        }
        return self.submit(_options_to_fields({**policy, **options}), detach=detach)

    def plan(self, /, experiment_id: str | None = None, **options: Any) -> ExperimentPlan:
        """Return what `start` would do with the same arguments, like `--dry-run`.

        It runs no task, sends no request or project, and spends no privacy budget.

        Raises:
            UsageError: If the request is invalid.
            RoostError: If the request would be rejected.
        """
        fields = _options_to_fields({"experiment_id": experiment_id, **options})
        with self._connect() as wire:
            return plan_experiment(wire, parse_request("experiment", fields), RESPONSE_TIMEOUT_S)

    def submit(
        self, fields: Mapping[str, Any], tell: Notify | None = None, *, detach: bool = False
    ) -> Experiment:
        """Start an experiment from the raw fields of an `fl/experiments/start` message.

        Defaults and exceptions are the same as for `start`. The `tell` callback receives the
        notes and warnings that the command would print, such as what `epsilon` means and costs.
        """
        given = parse_request("experiment", fields)
        name = given.experiment_id
        with self._connect() as wire:
            known = get_retained(wire, EXPERIMENT_STATE, ExperimentState, experiment_id=name)
            if known is None or not (known.waiting or known.failed_while):
                require_unused_id(wire, "experiment", name)
            require_online_table(wire, given)
            request = prepare_experiment(wire, given, RESPONSE_TIMEOUT_S, tell)
            name = request.experiment_id
            subscribe_experiment(wire, name)
            publish = lambda: publish_request(wire, request)  # noqa: E731
            changes = experiment_changes(wire, name, RESPONSE_TIMEOUT_S, order=publish)
            first = next(changes)
            if isinstance(first, ExperimentState) and first.waiting and not detach:
                first = await_first_round(first, changes, tell or print_note)
                report_late_notices(first, request.notices, tell)
            if isinstance(first, ExperimentState) and first.state is ExperimentStatus.FAILED:
                raise preparation_error(wire, first)
        continues = describe_base_version(first) if isinstance(first, ExperimentState) else None
        return Experiment(name, self._connect, continues)


def _options_to_fields(options: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the arguments of `Experiments.start` to the fields of a request."""
    parameters = inspect.signature(Experiments.start).parameters
    named = [name for name in parameters if name not in ("self", "policy")]
    own = {name: options.get(name) for name in named if name != "detach"}
    try:
        own["until"] = None if own["until"] is None else dict(own["until"])
    except (TypeError, ValueError):
        raise UsageError(
            f'until must be a dict, such as until={{"accuracy": 0.9}}, got {own["until"]!r}'
        ) from None
    own |= {name: own[name] or None for name in named if name in _FLAGS}
    own["zone"] = own["zone"] or (own["at"] and local_time_zone())
    policy: Any = {name: value for name, value in options.items() if name not in named}
    given = {_FIELDS.get(name, name): value for name, value in own.items() if value is not None}
    return {**round_options_to_fields(policy, named), **given}
