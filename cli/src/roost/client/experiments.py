"""Experiments: many rounds in a row, and the curve that they make."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, TypeAlias, Unpack, overload

from roost.client.connection import Wire, await_state, kept, read
from roost.client.errors import NotFound, RoostError, UsageProblem
from roost.client.evaluations import evaluations
from roost.client.follow import experiment_changes, subscribe_experiment
from roost.client.ids import fresh_id, require_id
from roost.client.orders import Fields, complete, decode_order, naming_program
from roost.client.retained import collect_each, experiment_states, model_index
from roost.client.rounds import ANSWER_S, KNOWN_WITHIN_S, Connect, Policy, policy_fields, to_known
from roost.client.table import Listed
from roost.client.troubles import Tell
from roost.client.zone import zone_here
from roost.protocol.round.label import is_of_rollback
from roost.protocol.round.messages import (
    CurvePoint,
    ExperimentCurve,
    ExperimentStart,
    ExperimentState,
    ExperimentStatus,
    ExperimentStop,
    RoundComplete,
)
from roost.protocol.round.topics import (
    EXPERIMENT_CURVE,
    EXPERIMENT_START,
    EXPERIMENT_STATE,
    EXPERIMENT_STOP,
    ROUND_COMPLETE,
    curve_parts,
)
from roost.protocol.round.update import NUM_SAMPLES
from roost.wire.ids import DERIVED_SEPARATOR, derive

if TYPE_CHECKING:
    from pandas import DataFrame

#: A round of an experiment's curve, by column.
Row: TypeAlias = dict[str, str | int | float | None]
#: What each row has, beside what was measured.
COLUMNS = ["round", "outcome", "model", "updates", "samples", "seconds", "bytes"]
_COLUMNS: Mapping[str, Callable[[ExperimentState], object]] = {
    "experiment_id": lambda each: each.experiment_id,
    "state": lambda each: each.state.value,
    "rounds": lambda each: f"{each.rounds_completed} of {each.rounds}",
    "model": lambda each: each.model_topic,
    "message": lambda each: each.message,
}
#: As many as a coordinator remembers, unless it is told otherwise.
_ROUNDS_KEPT = 200
#: What ends the name of a round that measured a version on the test set (EXP-009).
_TEST = ".test"
_ROUNDS = 10


def stop_experiment(wire: Wire, name: str, reason: str, timeout_s: float) -> ExperimentState:
    """End an experiment after the round that is running, and return its state.

    Raises:
        NotFound: nothing is known of it.
        WaitedTooLong: the coordinator did not confirm it.
    """
    topic = EXPERIMENT_STATE.format(experiment_id=require_id("experiment", name))
    if wire.retained(topic) is None:
        raise NotFound(
            f"nothing is known of experiment {name}; `roost experiment list` shows the others"
        )
    wire.publish(EXPERIMENT_STOP.format(experiment_id=name), ExperimentStop(reason=reason))
    wire.subscribe(topic)
    return await_state(
        wire,
        EXPERIMENT_STATE,
        ExperimentState,
        lambda each: each.state is not ExperimentStatus.RUNNING,
        timeout_s,
        f"experiment {name} has not confirmed that it stops",
    )


def continued(state: ExperimentState) -> str | None:
    """Say whose model an experiment goes on from; None: it began with the model's first version."""
    if state.continues is None:
        return None
    base = str((state.order or {}).get("model_uri") or "a version").rpartition("/")[2]
    return f"{base}, {made_by(state.continues)}"


def made_by(publish_id: str) -> str:
    """Say what made a version, such as `which experiment e made`."""
    if is_of_rollback(publish_id):
        return "which a rollback made"
    experiment, separator, _ = publish_id.rpartition(DERIVED_SEPARATOR)
    return f"which experiment {experiment} made" if separator else f"which {publish_id} made"


def _gone(state: ExperimentState, rows: Sequence[Row]) -> str | None:
    """Say which rounds are forgotten; None: none is."""
    name, done = state.experiment_id, state.rounds_completed
    if rows:
        first = rows[0]["round"]
        before = f"the curve of experiment {name} begins with round {first}: those before it are"
        return None if first == 1 else f"{before} forgotten"
    if not done:
        return None
    return (
        f"the {done} rounds of experiment {name} are forgotten. An earlier version of Roost ran "
        "them, which kept curves only as long as rounds: ROOST_KEEP_ROUNDS says how many, of all "
        "experiments together"
    )


def _row(point: CurvePoint, quality: Mapping[str, float], test: Mapping[str, float]) -> Row:
    return {
        "round": point.round,
        "outcome": point.outcome.value,
        "model": point.model_topic,
        "updates": point.updates,
        "samples": point.samples,
        "seconds": point.duration_s,
        "bytes": point.traffic,
        **({"epsilon": point.privacy.epsilon} if point.privacy else {}),
        **{name: value for name, value in quality.items() if name != NUM_SAMPLES},
        **_named("test", test),
        **_named("training", point.metrics),
    }


def _named(prefix: str, numbers: Mapping[str, float]) -> Row:
    """Numbers as columns of their own."""
    return {f"{prefix} {name}": n for name, n in numbers.items() if name != NUM_SAMPLES}


@dataclass(frozen=True)
class Experiment:
    """One experiment.

    Attributes:
        experiment_id: its id.
        continues: of one that was just started, whose model it goes on from, in words; None if it
            begins with its model's first version.
    """

    experiment_id: str
    _connect: Connect = field(repr=False)
    continues: str | None = None

    def state(self) -> ExperimentState:
        """How far it is.

        Raises:
            NotFound: nothing is known of it.
        """
        with self._connect() as wire:
            state = kept(wire, EXPERIMENT_STATE, ExperimentState, experiment_id=self.experiment_id)
        if state is None:
            raise NotFound(
                f"nothing is known of experiment {self.experiment_id!r}; experiments() lists the "
                "others"
            )
        return state

    def rounds(self) -> list[RoundComplete]:
        """How its rounds ended, in order, as far as they are remembered: usually the last 200.

        Raises:
            NotFound: nothing is known of the experiment.
        """
        return self._outcomes(self.state())

    def _outcomes(self, state: ExperimentState, ending: str = "") -> list[RoundComplete]:
        """Read how its rounds ended, or those whose names have this ending."""
        last = state.rounds_ended + 1  # the one after may have failed
        names = [
            derive(self.experiment_id, f"{number:04d}{ending}")
            for number in range(max(1, last - _ROUNDS_KEPT), last + 1)
        ]
        topics = [ROUND_COMPLETE.format(round_id=name) for name in names]
        with self._connect() as wire:
            kept = collect_each(wire, topics)
        found = (read(ROUND_COMPLETE, received, RoundComplete) for received in kept)
        by_name = {each.round_id: each for each in found if each is not None}
        return [by_name[name] for name in names if name in by_name]

    def _points(self, state: ExperimentState) -> list[CurvePoint]:
        """Read the numbers of its rounds, in order.

        A coordinator of an earlier version told them with the outcomes of the rounds alone.
        """
        last = state.rounds_ended + 1
        with self._connect() as wire:
            kept = collect_each(wire, curve_parts(self.experiment_id, last))
        parts = (read(EXPERIMENT_CURVE, received, ExperimentCurve) for received in kept)
        points = {each.round: each for part in parts if part for each in part.points}
        begin = max(1, last - _ROUNDS_KEPT)
        if any(number not in points for number in range(begin, last)):
            tests = {each.round_id: each for each in self._outcomes(state, _TEST)}
            for each in self._outcomes(state):
                number = int(each.round_id.rpartition(DERIVED_SEPARATOR)[2])
                test = tests.get(f"{each.round_id}{_TEST}")
                told = {"test": test.base_evaluation} if test else {}
                point = CurvePoint.of(number, each).model_copy(update=told)
                points.setdefault(number, point)
        return [points[number] for number in sorted(points)]

    def stop(self, reason: str = "stopped") -> ExperimentState:
        """End it after the round that is running.

        Raises:
            NotFound: nothing is known of it.
            WaitedTooLong: the coordinator did not confirm it.
        """
        with self._connect() as wire:
            return stop_experiment(wire, self.experiment_id, reason, ANSWER_S)

    def rows(self) -> list[Row]:
        """Its curve: for each round its number, how it ended, and what was measured.

        `accuracy`, `loss` and whatever else was measured tell how good the round's model is on
        samples that nobody trains on. The next round measures that, so the newest row lacks it
        while the experiment runs. `test accuracy` and so on are those of `test_on`.
        `training accuracy` and so on are averages over the participants while they trained.
        `epsilon` is what was spent so far, where rounds have noise.
        A warning says if the first rounds are forgotten, or all.

        Raises:
            NotFound: nothing is known of the experiment.
        """
        state = self.state()
        points = self._points(state)
        with self._connect() as wire:
            index = model_index(wire)
        bases = [(each.base_model, each.base_evaluation) for each in points]
        made = [(each.model_topic, each.evaluation) for each in points]
        measured = evaluations([*bases, *made], index)
        lines = index.models.values() if index else ()
        tests = {each.model_topic: each.test for each in points}
        tests |= {each.topic: each.test for line in lines for each in line.versions if each.test}
        rows = [
            _row(each, measured.get(each.model_topic, {}), tests.get(each.model_topic, {}))
            for each in points
        ]
        if gone := _gone(state, rows):
            warnings.warn(gone, stacklevel=2)
        return rows

    def frame(self) -> DataFrame:
        """Its `rows` as a pandas DataFrame, by number of the round.

        Raises:
            UsageProblem: pandas is not installed.
            NotFound: nothing is known of the experiment.
        """
        try:
            import pandas as pd  # noqa: PLC0415 - an extra
        except ImportError as problem:
            raise UsageProblem("frame() needs pandas: pip install pandas") from problem
        rows = self.rows()
        return pd.DataFrame(rows, columns=None if rows else COLUMNS).set_index("round")

    def watch(self) -> Iterator[ExperimentState | RoundComplete]:
        """Yield each change of it and the outcome of each of its rounds, as they come.

        The last one is its final state.

        Raises:
            NotFound: nothing is known of it.
            NoBroker: the broker went away and did not come back.
        """
        with self._connect() as wire:
            subscribe_experiment(wire, self.experiment_id)
            changes = experiment_changes(wire, self.experiment_id, KNOWN_WITHIN_S)
            yield from to_known(wire, "experiment", self.experiment_id, changes)


@dataclass(frozen=True)
class Experiments:
    """The experiments of one Roost; called, it lists them, or finds one by its id."""

    _connect: Connect = field(repr=False)

    @overload
    def __call__(self) -> list[ExperimentState]: ...
    @overload
    def __call__(self, experiment_id: str) -> Experiment: ...
    def __call__(self, experiment_id: str | None = None) -> Experiment | list[ExperimentState]:
        """Every experiment whose state is still kept, or the one of this id."""
        if experiment_id is not None:
            return Experiment(require_id("experiment", experiment_id), self._connect)
        with self._connect() as wire:
            return Listed(experiment_states(wire), _COLUMNS)

    def start(  # noqa: PLR0913 - one for each option of `roost experiment start`
        self,
        experiment_id: str | None = None,
        *,
        rounds: int = _ROUNDS,
        per_round: float | None = None,
        choose: Literal["random", "fair"] | None = None,
        late: int | None = None,
        until: Mapping[str, float] | None = None,
        evaluate_every: int | None = None,
        test_on: str | None = None,
        fresh: bool = False,
        idle: bool = False,
        on_power: bool = False,
        at: str | None = None,
        zone: str | None = None,
        within_s: float | None = None,
        **policy: Unpack[Policy],
    ) -> Experiment:
        """Start an experiment; return it once the coordinator has taken the order.

        It goes on from the newest version of its model, whoever made that; `continues` tells.

        Args:
            experiment_id: an id that was never used; left out, a new one.
            rounds: how many rounds to run.
            per_round: invite this many participants to each round, or below 1 this share of them.
            choose: how; `random` unless `fair` is said: who was invited least comes first, among
                equals who is on the charger, then who has little load; and nobody who is too hot or
                has less than 20 % in its battery.
            late: let updates count up to so many rounds after their own, the less the later, and
                let nobody's training be cut off when a round closes with its `k` updates (FedBuff).
            until: end earlier, with the first of these that is reached: `accuracy`, `loss`,
                `patience` (so many rounds without a better version), `seconds` or `megabytes` (of
                models and updates that travelled).
            evaluate_every: after so many rounds, and after the last one, let all participants
                measure the new version on samples that they do not train on.
            test_on: as often, let this device measure it on all its data: a test set.
            fresh: begin anew at the model's first version, to compare curves that begin alike.
            idle: invite to each round only who has nothing else to do then.
            on_power: invite nobody who runs on a battery then.
            at: begin one round each day at this time, such as `"02:00"`, or at the times of a cron
                expression. These three let devices come and go, as `at_least` does.
            zone: of that time, such as `"Europe/Berlin"`; left out, this machine's.
            within_s: how long after its time a round may still begin; left out, an hour.
            **policy: how each round is to go; see `roost.client.rounds.Policy`.

        Raises:
            UsageProblem: the order cannot be carried out as it is.
            RoostError: the coordinator refused it, or the id was used before.
            WaitedTooLong: no coordinator answered.
        """
        said = {
            "experiment_id": experiment_id,
            "participants_per_round": per_round,
            "choose": choose,
            "max_staleness": late,
            "until": until if until is None else dict(until),
            "evaluate_every": evaluate_every,
            "test_on": test_on,
            "fresh": fresh or None,
            "idle": idle or None,
            "on_power": on_power or None,
            "cron": at,
            "zone": zone or (at and zone_here()),
            "within_s": within_s,
        }
        given = {name: value for name, value in said.items() if value is not None}
        return self.order({**policy_fields(policy), "rounds": rounds, **given})

    def order(self, fields: Fields, tell: Tell | None = None) -> Experiment:
        """Start an experiment by the fields of its message, `fl/experiments/start`.

        What is left out is chosen as `start` does, which raises the same. `tell` gets what an
        `epsilon` means and costs.
        """
        name = require_id("experiment", fields.get("experiment_id", fresh_id("e")))
        fields = {"rounds": _ROUNDS, **naming_program(fields), "experiment_id": name}
        with self._connect() as wire:
            order = decode_order(ExperimentStart, complete(wire, fields, tell=tell))
            if wire.retained(EXPERIMENT_STATE.format(experiment_id=name)) is not None:
                raise RoostError(f"experiment {name} was started before: choose another id")
            subscribe_experiment(wire, name)
            changes = experiment_changes(
                wire, name, ANSWER_S, order=lambda: wire.publish(EXPERIMENT_START.template, order)
            )
            first = next(changes)
        if isinstance(first, ExperimentState) and first.state is ExperimentStatus.FAILED:
            raise RoostError(first.message or f"experiment {name} failed at once")
        continues = continued(first) if isinstance(first, ExperimentState) else None
        return Experiment(name, self._connect, continues)
