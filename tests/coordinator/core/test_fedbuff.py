"""Asynchronous rounds: who is late counts in a later round (FedBuff)."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import Average, DropSpools, FetchUpdate, Tidy
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentStopRequested,
    TelemetryReceived,
    UpdateArrived,
    UpdateFetchFinished,
    UpdateManifestArrived,
)
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.planning.client_sampling import PowerState
from roost.coordinator.core.round.participants import TRAINING, StaleUpdateOrigin
from roost.protocol.round.messages import EvaluationStart, ExperimentStatus, RoundStart
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import Manifest

from tests.coordinator.world import BASE, DIGEST, World
from tests.support.hypothesis_settings import examples

from .test_experiments import start_experiment

DEVICES = ("a", "b", "c", "d")


class AsyncExperiment:
    """An experiment of four that waits for two updates a round."""

    def __init__(self, keep: RetentionLimits | None = None, **more: Any) -> None:
        fields = {"participants": DEVICES, "k_of_n": 2, "rounds": 5, "max_staleness": 2, **more}
        self.world = World(keep=keep or RetentionLimits())
        self.world.connect()
        self.world.announce(*fields["participants"])
        self.world.index()
        self.starts: list[RoundStart] = []
        self.waiting: list[Any] = start_experiment(self.world, **fields)
        self.next_round()

    def next_round(self) -> tuple[str, ...]:
        """Let the start that was published last come back; return whom it invites."""
        told, self.waiting = self.waiting, []
        for each in told:
            if isinstance(each, Publish) and each.topic == "fl/rounds/start":
                start = RoundStart.decode(each.payload)
                if start not in self.starts:  # it is repeated until it comes back
                    self.starts.append(start)
                self.waiting += self.world.submit_start(start)
        for who in self.starts[-1].participants:
            self.task(who, TaskStatus.RUNNING, len(self.starts))
        return self.starts[-1].participants

    def task(self, who: str, status: TaskStatus, number: int) -> None:
        """Let the state of a round's task arrive."""
        self.waiting += self.world.task(who, status, f"e:{number:04d}")

    def send_update(self, who: str, number: int, **more: Any) -> None:
        """Deliver an update that was trained for a round."""
        round_id, base = f"e:{number:04d}", self.starts[number - 1].model_uri
        arrival = replace(self.world.make_update(who, round_id), base_model_uri=base, **more)
        self.waiting += self.world.deliver_update(arrival)
        self.task(who, TaskStatus.SUCCEEDED, number)

    def cancelled(self) -> list[str]:
        """Return the tasks that were cancelled."""
        topics = [
            each.topic for each in self.world.effects_of(Publish) if each.topic.endswith("/cancel")
        ]
        return [topic.split("/")[1] for topic in topics]

    def staleness(self) -> list[int]:
        """Return the staleness of the updates in the last aggregation."""
        updates = self.world.effects_of(Average)[-1].updates
        return [each.late.staleness if each.late else 0 for each in updates]


def test_stale_update_counts_in_the_next_round() -> None:
    """Stragglers are not cancelled, and only idle devices are invited (EXP-011)."""
    run = AsyncExperiment()
    run.send_update("a", 1)
    run.send_update("b", 1)
    assert run.cancelled() == []
    assert run.next_round() == ("a", "b")
    assert run.world.state("e:0002").missing == DEVICES
    run.send_update("d", 1)
    assert run.world.state("e:0002").staleness == {"d": 1}
    run.send_update("a", 2)
    updates = run.world.effects_of(Average)[-1].updates
    assert [each.late for each in updates] == [None, StaleUpdateOrigin(1, BASE, DIGEST)]
    outcome = run.world.outcome("e:0002")
    assert (outcome.updates, outcome.staleness) == (2, {"d": 1})
    assert run.next_round() == ("a", "d")
    run.send_update("b", 2)
    run.send_update("c", 1)
    assert run.staleness() == [1, 2]
    assert run.world.outcome("e:0003").verdicts == {
        "a": (
            "missing: it still trained when the round closed; its update may count in a later round"
        ),
        "d": (
            "missing: it still trained when the round closed; its update may count in a later round"
        ),
        "b": "accepted",
        "c": "accepted",
    }


@pytest.mark.parametrize("restart", [False, True])
def test_update_arriving_between_rounds_is_held_for_the_next_round(restart: bool) -> None:
    run = AsyncExperiment()
    run.send_update("a", 1)
    run.world.answers = False
    run.send_update("b", 1)
    run.send_update("c", 1)
    run.world.answers = True
    for effect in [each for each in run.waiting if isinstance(each, Average)]:
        run.waiting += run.world._answer(effect)
    run.send_update("d", 1)
    if restart:
        run.world.restart()
        run.world.connect()
        run.world.announce(*DEVICES)
        run.world.index()
    assert run.next_round() == ("a", "b")
    assert run.staleness() == [1, 1]
    assert run.world.outcome("e:0002").staleness == {"c": 1, "d": 1}


def test_straggler_beyond_max_staleness_is_cancelled_and_reinvited() -> None:
    run = AsyncExperiment(max_staleness=1)
    for number in (1, 2):
        run.send_update("a", number)
        run.send_update("b", number)
        assert "e:0001:d" not in run.cancelled()
        run.next_round()
    assert run.starts[-1].participants == DEVICES
    assert run.cancelled() == ["e:0001:c", "e:0001:d"]
    run.send_update("d", 1)
    assert run.world.round("e:0001").rejections.by_reason == {"late": 1}
    run.send_update("d", 3)
    assert run.world.accepted("e:0003") == {"d"}


def test_timed_out_or_failed_straggler_is_not_waited_for() -> None:
    run = AsyncExperiment(timeout_s=30.0, max_staleness=4)
    run.task("c", TaskStatus.FAILED, 1)
    run.send_update("a", 1)
    run.send_update("b", 1)
    run.world.advance_time(1.0)
    assert run.next_round() == ("a", "b", "c")
    run.world.advance_time(28.0)
    run.send_update("a", 2)
    run.world.advance_time(0.9)
    run.send_update("b", 2)
    run.world.advance_time(0.2)
    assert run.next_round() == ("a", "b"), "c trains, d did when this round was ordered"
    assert run.cancelled() == ["e:0001:d"]
    assert run.world.invited("e:0003") == ("a", "b", "c")


def test_duplicate_stale_update_counts_once() -> None:
    run = AsyncExperiment()
    run.send_update("a", 1)
    run.send_update("b", 1)
    run.next_round()
    run.send_update("c", 1)
    run.send_update("c", 1)
    assert run.world.round("e:0002").rejections.by_reason == {"duplicate": 1}
    run.send_update("a", 2)
    run.next_round()
    run.send_update("c", 1)
    assert run.world.round("e:0001").rejections.by_reason == {"late": 1}
    assert run.world.round("e:0003").tally.updates == 0


def test_stale_update_is_validated_against_its_original_base() -> None:
    run = AsyncExperiment()
    run.send_update("a", 1)
    run.send_update("b", 1)
    run.next_round()
    base = run.starts[-1].model_uri
    wrong = replace(run.world.make_update("c", "e:0001", num_samples=7), base_model_uri=base)
    run.world.deliver_update(wrong)
    assert run.world.round("e:0002").rejections.by_reason == {"wrong_base": 1}
    run.send_update("c", 1)
    assert run.world.accepted("e:0002") == {"c"}


def test_succeeded_straggler_task_is_asked_to_resend_its_update() -> None:
    """The request goes to the earlier round's task, and no start is repeated (ROUND-018)."""
    run = AsyncExperiment()
    run.send_update("a", 1)
    run.send_update("b", 1)
    run.next_round()
    run.task("c", TaskStatus.SUCCEEDED, 1)
    run.world.advance_time(3.0)
    topics = [each.topic for each in run.world.effects_of(Publish)]
    assert "tasks/e:0001:c/resend" in topics
    assert topics.count("fl/rounds/start") == 2, "the start of its round is not told again"


def test_large_stale_update_is_fetched_and_accepted() -> None:
    run = AsyncExperiment(participants=(*DEVICES, "e"))
    run.send_update("a", 1)
    run.send_update("b", 1)
    manifest = Manifest(owner="c", sha256="ab" * 32, size=900, chunks=1)
    for who in ("c", "d", "e"):
        run.world.handle(UpdateManifestArrived(run.world.now, "e:0001", who, manifest))
    first, _ = run.world.effects_of(FetchUpdate)
    run.next_round()
    run.waiting += run.world.handle(
        UpdateArrived(run.world.now, "e:0001", run.world.make_update("c", "e:0001"))
    )
    run.world.handle(UpdateFetchFinished(run.world.now, first))
    assert [each.sender for each in run.world.effects_of(FetchUpdate)] == ["c", "d", "e"]
    assert run.world.accepted("e:0002") == {"c"}


def test_cleanup_retains_bases_and_files_used_by_stragglers() -> None:
    """Earlier base models and round files stay in use while a straggler needs them (MODEL-035)."""
    run = AsyncExperiment(keep=RetentionLimits(spools=0))
    run.send_update("a", 1)
    run.send_update("b", 1)
    assert run.world.experiment("e").in_use == (BASE,)
    run.next_round()
    run.send_update("c", 1)
    run.send_update("a", 2)
    state = run.world.experiment("e")
    assert state.in_use == (BASE, "fl/models/global_model_v1")
    tidied = run.world.effects_of(Tidy)[-1]
    assert set(tidied.rounds) == {"e:0001", "e:0002"}
    assert DIGEST in (tidied.models or ())


@pytest.mark.parametrize("way", ["rounds", "stop", "failure"])
def test_stragglers_are_cancelled_when_the_experiment_ends(way: str) -> None:
    run = AsyncExperiment(rounds=2 if way == "rounds" else 5, timeout_s=30.0)
    run.send_update("a", 1)
    run.send_update("b", 1)
    run.next_round()
    if way == "stop":
        run.world.handle(ExperimentStopRequested(run.world.now, "e", "enough"))
    if way == "failure":
        run.world.advance_time(31.0)
    else:
        run.send_update("a", 2)
        run.send_update("b", 2)
    state = run.world.experiment("e")
    ends = {"rounds": "completed", "stop": "stopped", "failure": "failed"}
    assert (state.state, state.in_use) == (ExperimentStatus(ends[way]), ())
    assert {"e:0001:c", "e:0001:d"} <= set(run.cancelled())
    assert not run.world.states.all(TRAINING)
    assert not run.world.states.all("task")
    run.send_update("c", 1)
    assert run.world.effects_of(DropSpools)


def test_fedbuff_without_stale_updates_equals_synchronous_aggregation() -> None:
    averages = []
    for more in ({}, {"max_staleness": None}):
        run = AsyncExperiment(k_of_n=4, **more)
        for number in (1, 2):
            for who in DEVICES:
                run.send_update(who, number)
            assert run.next_round() == DEVICES
        averages.append(run.world.effects_of(Average))
    assert averages[0] == averages[1]
    assert len(averages[0]) == 2


def test_stragglers_count_toward_participants_per_round() -> None:
    run = AsyncExperiment(participants_per_round=3, k_of_n=1)
    first = run.starts[0].participants
    assert len(first) == 3
    run.send_update(first[0], 1)
    (invited,) = run.next_round()
    assert invited not in first[1:]


def test_fair_sampling_waits_for_an_idle_device_with_enough_battery() -> None:
    run = AsyncExperiment(choose="fair")
    run.send_update("a", 1)
    for who in ("a", "b"):
        run.world.handle(TelemetryReceived(run.world.now, who, PowerState(low=True)))
    run.send_update("b", 1)
    assert "2 of 4 participants have" in (run.world.experiment("e").message or "")
    run.world.handle(TelemetryReceived(run.world.now, "b", PowerState(low=False)))
    run.waiting = run.world.advance_time(5.0)
    assert run.next_round() == ("b",)
    run.send_update("c", 1)
    run.send_update("d", 1)
    assert run.staleness() == [1, 1]


def test_surplus_updates_carry_over_in_arrival_order() -> None:
    run = AsyncExperiment(k_of_n=1, max_staleness=3)
    run.send_update("a", 1)
    for who in ("d", "c", "b"):
        run.send_update(who, 1)
    for number, who in ((2, "d"), (3, "c"), (4, "b")):
        run.next_round()
        assert run.world.accepted(f"e:{number:04d}") == {who}
        assert run.staleness() == [number - 1]


def test_unrelated_round_with_the_next_id_inherits_no_stragglers() -> None:
    """A round that the experiment did not start leaves late updates on hold (EXP-006)."""
    run = AsyncExperiment()
    run.send_update("a", 1)
    run.send_update("b", 1)
    run.world.start_round("e:0002", DEVICES, 2)
    assert run.world.invited("e:0002") == DEVICES
    assert run.world.round("e:0002").stragglers.launches == ()
    run.send_update("c", 1)
    assert run.world.participants("e:0001")["c"].held


STEPS = st.one_of(
    st.tuples(st.just("arrive"), st.sampled_from(DEVICES)),
    st.tuples(st.just("arrive"), st.sampled_from(DEVICES)),
    st.tuples(st.just("again"), st.sampled_from(DEVICES)),
    st.tuples(st.just("fail"), st.sampled_from(DEVICES)),
    st.tuples(st.just("pass"), st.sampled_from([1.0, 12.0])),
    st.tuples(st.just("restart"), st.none()),
    st.tuples(st.just("hold"), st.booleans()),
)


@given(st.lists(STEPS, min_size=10, max_size=40), st.integers(1, 3), st.integers(1, 3))
@examples(10)
def test_every_update_counts_once_or_is_refused(
    steps: list[tuple[str, Any]], k: int, late: int
) -> None:
    """`World` checks this invariant after every event."""
    run = AsyncExperiment(
        k_of_n=k, max_staleness=late, rounds=100, timeout_s=30.0, on_timeout="aggregate"
    )
    trains, is_held = dict.fromkeys(DEVICES, 1), False
    for kind, what in steps:
        match kind:
            case "arrive" | "again":
                run.send_update(what, trains[what])
            case "fail":
                run.task(what, TaskStatus.FAILED, trains[what])
            case "pass":
                run.waiting += run.world.advance_time(what)
            case "restart":
                run.world.restart()
                run.waiting += [
                    *run.world.connect(),
                    *run.world.announce(*DEVICES),
                    *run.world.index(),
                ]
            case _:
                is_held = what
        if not is_held and any(getattr(e, "topic", "") == "fl/rounds/start" for e in run.waiting):
            before = len(run.starts)
            invited = run.next_round()
            if len(run.starts) > before:
                trains.update(dict.fromkeys(invited, len(run.starts)))
    counted = [spool for each in run.world.effects_of(Average) for spool in each.updates]
    assert len({each.spool for each in counted}) == len(counted)
    assert all(each.late is None or each.late.staleness <= late for each in counted)


def test_stopping_criterion_uses_evaluations_from_stale_updates() -> None:
    """Training metrics are not used, even if the round's base has no evaluation (EXP-008)."""
    run = AsyncExperiment(k_of_n=1, until={"accuracy": 0.9})
    run.send_update("a", 1)
    run.next_round()
    run.send_update(
        "b", 1, metrics={"accuracy": 1.0}, evaluation={"accuracy": 0.5, "num_samples": 9}
    )
    assert run.world.outcome("e:0002").base_evaluation == {}
    assert run.world.experiment("e").state is ExperimentStatus.RUNNING
    run.next_round()
    run.send_update("c", 1, evaluation={"accuracy": 0.95, "num_samples": 9})
    assert run.world.experiment("e").state is ExperimentStatus.COMPLETED


def test_only_idle_devices_evaluate() -> None:
    """An update that arrives meanwhile is held for the next training round (EXP-009)."""
    run = AsyncExperiment(evaluate_every=1)
    run.send_update("a", 1)
    run.send_update("b", 1)
    (told,) = [e.payload for e in run.waiting if getattr(e, "topic", "") == "fl/rounds/evaluate"]
    start = EvaluationStart.decode(told)
    assert (start.participants, start.k_of_n) == (("a", "b"), 1)
    run.world.submit_start(start)
    run.send_update("c", 1)
    run.waiting = []
    for who in start.participants:
        event = EvaluationArrived(run.world.now, start.round_id, who, {"num_samples": 5, "x": 1.0})
        run.waiting += run.world.handle(event)
    assert run.next_round() == ("a", "b")
    run.send_update("a", 2)
    assert run.staleness() == [0, 1]


def test_straggler_training_on_a_rolled_back_version_is_cancelled() -> None:
    run = AsyncExperiment(k_of_n=1, on_worse="rollback")
    run.task("c", TaskStatus.FAILED, 1)
    run.send_update("a", 1, evaluation={"accuracy": 0.9, "num_samples": 900})
    assert run.next_round() == ("a", "c")
    run.send_update("a", 2, evaluation={"accuracy": 0.1, "num_samples": 900})
    assert run.world.round("e:0002").needs_rollback
    assert run.next_round() == ("a", "c")
    assert run.starts[-1].model_uri == BASE
    assert run.cancelled() == ["e:0002:c"]
    assert run.world.invited("e:0003") == ("a", "c", "b", "d")
