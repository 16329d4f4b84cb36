"""What rounds with noise have spent, and that nothing else passes for it."""

from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.events import (
    EvaluationArrived,
    RollbackRequested,
    RoundStartsRejected,
    SecureSumFinished,
    SecureTotalArrived,
)
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentCurve,
    MeasureOn,
    OnWorse,
    Rollback,
    RoundStatus,
    UpdateType,
)
from roost.protocol.round.privacy import DpSgd, Spent
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import BASE, IMAGE, World

from .test_experiments import connected_world, deliver_starts, start_experiment

DP_SGD = DpSgd(noise=2, rate=0.1, steps=10, clip=1, count_noise=40, input="private_model")
DP_HYPERPARAMS = {"dp_sgd": DP_SGD.model_dump()}
GOOD_METRICS, BAD_METRICS = ({"accuracy": score, "num_samples": 1000} for score in (0.9, 0.1))


def rounds(count: int) -> Spent:
    """Return the privacy cost of a number of rounds."""
    return compose_spend(DP_SGD.mechanisms(count), 1e-5)


def send_noisy_update(world: World, round_id: str, who: str = "a", **more: Any) -> list[Any]:
    """Deliver an update with noise."""
    fields = {"base_model_uri": world.round(round_id).model_uri, "is_private": True, **more}
    arrival = world.make_update(who, round_id, **fields)
    world.bad.discard(arrival.spool)
    return world.deliver_update(arrival)


def order(world: World, round_id: str, **more: Any) -> None:
    """Order a round with noise on the newest version."""
    fields = {"model_uri": world.versions[-1].topic, "hyperparams": DP_HYPERPARAMS, **more}
    world.start_round(round_id, ("a",), 1, **fields)


def train(world: World, round_id: str, **more: Any) -> Spent | None:
    """Let a round make a version, and return what both say is spent."""
    order(world, round_id, **more)
    send_noisy_update(world, round_id)
    assert world.outcome(round_id).privacy == world.versions[-1].privacy
    assert world.outcome(round_id).privacy == world.state(round_id).privacy
    return world.versions[-1].privacy


def measure(world: World, round_id: str, hyperparams: Any = DP_HYPERPARAMS, **more: Any) -> None:
    """Order a round that measures the newest version."""
    fields = {"participants": ("a",), "k_of_n": 1, "task_wasm_image": IMAGE, **more}
    topic = world.versions[-1].topic
    world.submit_start(
        EvaluationStart(round_id=round_id, model_uri=topic, hyperparams=hyperparams, **fields)
    )


def test_version_privacy_spend_includes_only_its_ancestors() -> None:
    """Spend accumulates across a restart, and starts again from the initial version (DP-010)."""
    world = connected_world()
    assert train(world, "r1") == rounds(1)
    world.restart()
    world.connect()
    world.announce("a")
    world.index()
    assert train(world, "r2") == rounds(2)
    assert train(world, "anew", model_uri=BASE) == rounds(1)
    assert 0 < rounds(1).epsilon < rounds(2).epsilon < 2 * rounds(1).epsilon


def test_non_private_version_and_its_descendants_have_no_epsilon() -> None:
    """Only a rollback to a private ancestor restores the privacy guarantee (DP-011)."""
    world = connected_world()
    train(world, "r1")
    assert train(world, "plain", hyperparams={}) is None
    assert train(world, "r3") is None
    world.handle(RollbackRequested(world.now, Rollback(version=2)))
    assert (len(world.versions), world.versions[-1].privacy) == (5, None)
    world.handle(RollbackRequested(world.now, Rollback(version=1)))
    assert train(world, "r4") == rounds(2)


def test_failed_and_evaluation_rounds_are_charged_once_to_the_next_version() -> None:
    """Spend that produced no version is held, then added to the next version (DP-012)."""
    world = connected_world()
    order(world, "fails")
    world.advance_time(61)
    assert (world.outcome("fails").reason, world.outcome("fails").privacy) == (
        "timed_out",
        rounds(1),
    )
    order(world, "refused", min_updates=2)
    assert world.outcome("refused").privacy == rounds(2)  # the manager launched it all the same
    measure(world, "measures")
    world.handle(EvaluationArrived(world.now, "measures", "a", GOOD_METRICS, is_private=True))
    assert world.outcome("measures").privacy == rounds(3)
    assert world.status().spent_beside == {BASE: rounds(3).gaussian}
    assert train(world, "r1") == rounds(4)
    assert world.status().spent_beside == {}
    assert train(world, "r2") == rounds(5)


def test_a_round_that_was_never_launched_costs_nothing() -> None:
    """A start that the manager rejects adds no privacy spend to the next version (DP-012)."""
    world = connected_world()
    order(world, "r")
    world.handle(RoundStartsRejected(world.now, {world.round().start_sha256: "no such field"}))
    assert world.outcome().reason == "not_launched"
    assert train(world, "r1") == rounds(1)


def test_rollback_does_not_refund_privacy_spend() -> None:
    """The restored version and the curve include the spend of the rejected round (DP-012)."""
    world = connected_world()
    more = {"hyperparams": DP_HYPERPARAMS, "on_worse": OnWorse.ROLL_BACK, "rounds": 4}
    made = start_experiment(world, **more)
    for evaluation in (GOOD_METRICS, GOOD_METRICS, BAD_METRICS, GOOD_METRICS):
        (start,) = deliver_starts(world, made)
        made = send_noisy_update(world, start.round_id, evaluation=evaluation)
    assert world.outcome("e:0003").worse_than == 1
    spent = [(each.publish_id[:8], each.privacy) for each in world.versions[3:]]
    assert spent == [("e:0003", rounds(3)), ("rollback", rounds(3)), ("e:0004", rounds(4))]
    assert world.experiment("e").privacy == rounds(4)
    curve = ExperimentCurve.decode(world.published_on("fl/experiments/e/curve/0")[-1])
    assert [each.privacy for each in curve.points] == [rounds(n) for n in (1, 2, 3, 4)]


def test_stale_update_is_charged_to_its_original_round() -> None:
    """Every round is charged for every device, regardless of which devices responded (DP-010)."""
    world = connected_world()
    (first,) = deliver_starts(
        world, start_experiment(world, hyperparams=DP_HYPERPARAMS, max_staleness=2)
    )
    deliver_starts(world, send_noisy_update(world, first.round_id, "a"))
    send_noisy_update(world, first.round_id, "b")
    assert world.outcome("e:0002").staleness == {"b": 1}
    assert world.versions[-1].privacy == rounds(2)


@pytest.mark.parametrize(("test_on", "has_noise"), [("b", True), ("c", False)])
def test_test_device_adds_noise_only_if_also_a_participant(
    test_on: str, *, has_noise: bool
) -> None:
    """Test-only rows have no privacy guarantee (DP-013)."""
    world = connected_world()
    (first,) = deliver_starts(
        world, start_experiment(world, hyperparams=DP_HYPERPARAMS, test_on=test_on)
    )
    made = send_noisy_update(world, first.round_id)
    (sent,) = [e for e in made if isinstance(e, Publish) and e.topic == "fl/rounds/evaluate"]
    assert EvaluationStart.decode(sent.payload).hyperparams == (DP_HYPERPARAMS if has_noise else {})


def test_update_or_evaluation_not_marked_private_is_rejected() -> None:
    """A private round counts neither kind of result, and records `not_private` (DP-007)."""
    world = connected_world()
    order(world, "r")
    world.send_update("a", is_private=False)
    measure(world, "m")
    world.handle(EvaluationArrived(world.now, "m", "a", GOOD_METRICS))
    for round_id in ("r", "m"):
        assert (
            world.round(round_id).tally.updates,
            world.round(round_id).rejections.by_reason,
        ) == (0, {"not_private": 1})


@pytest.mark.parametrize(
    ("trains", "numbers", "reason"),
    [
        (True, 3, None),
        (True, 2, "not_private"),
        (True, 4, "wrong_shape"),
        (False, 1, None),
        (False, 0, "not_private"),
    ],
)
def test_secure_sum_is_marked_private_by_an_extra_value(
    numbers: int, reason: str | None, *, trains: bool
) -> None:
    """The base model has two parameters (DP-007)."""
    world, who = connected_world(), ("a", "b", "c")
    world.announce("c")
    if trains:
        world.start_round("r", who, 3, hyperparams=DP_HYPERPARAMS, update_type=UpdateType.SUM)
    else:
        measure(world, "r", participants=who, k_of_n=3, update_type=UpdateType.SUM)
    world.spools["r/total"] = "all"
    world.handle(SecureTotalArrived(world.now, "r", SecureSum("r/total", 0.1, 0.1, numbers)))
    world.handle(SecureSumFinished(world.now, "r", (), None))
    assert (world.outcome().reason, world.outcome().privacy) == (reason, rounds(1))


def test_row_count_round_is_not_recorded_as_a_test_result() -> None:
    """A noisy row count costs privacy but does not label the model version (DP-006)."""
    world = connected_world()
    measure(
        world,
        "rows",
        {"dp_sgd": {**DP_HYPERPARAMS["dp_sgd"], "steps": 0}},
        measure_on=MeasureOn.ALL,
    )
    world.handle(EvaluationArrived(world.now, "rows", "a", {"num_samples": 412}, is_private=True))
    done = world.outcome("rows")
    assert (done.outcome, done.base_evaluation) == (RoundStatus.COMPLETED, {"num_samples": 412})
    assert (world.state("rows").evaluation, world.versions[0].test) == ({}, {})
    assert done.privacy is not None
    assert [each.noise for each in done.privacy.gaussian] == [40]


@pytest.mark.parametrize(
    ("more", "words"),
    [
        ({"hyperparams": {"dp_sgd": {"noise": 1}}}, "invalid hyperparameter dp_sgd: field 'rate'"),
        ({"hyperparams": {"dp_sgd": {**DP_HYPERPARAMS["dp_sgd"], "unit": "device"}}}, "unit"),
        (
            {"hyperparams": {"dp_sgd": {**DP_HYPERPARAMS["dp_sgd"], "steps": 0}}},
            "steps must be at least 1",
        ),
        ({"hyperparams": {**DP_HYPERPARAMS, "scaffold": 1}}, "differential privacy with SCAFFOLD"),
        ({"hyperparams": {}, "epsilon": 3.0}, "epsilon alone adds no noise"),
        ({"update_type": "topk:0.05"}, "differential privacy with top-k"),
    ],
)
def test_request_without_a_computable_privacy_cost_is_rejected(
    more: dict[str, Any], words: str
) -> None:
    """Invalid or incompatible privacy options fail with the reason (DP-008, COMPAT-001)."""
    world = connected_world()
    order(world, "r", **more)
    assert world.outcome().reason == "bad_policy"
    assert words in (world.outcome().message or "")


@pytest.mark.parametrize("reason", ["data_refused", "image_refused"])
def test_a_round_that_every_device_refused_costs_nothing(reason):
    """Nothing left any device (DP-012)."""
    world = connected_world()
    world.start_round("r", ("a", "b"), 2, hyperparams=DP_HYPERPARAMS)
    for device in "ab":
        world.task(device, TaskStatus.FAILED, reason=reason, detail="over budget")
    world.advance_time(3)
    assert (world.outcome().privacy.epsilon, world.status().spent_beside) == (0, {})
    assert train(world, "r1") == rounds(1)


@pytest.mark.parametrize("other", ["exit_code", None])
def test_a_round_that_one_device_may_have_run_is_counted(other):
    """Its task crashed, or has not reported yet (DP-012)."""
    world = connected_world()
    world.start_round("r", ("a", "b"), 2, hyperparams=DP_HYPERPARAMS)
    world.task("a", TaskStatus.FAILED, reason="data_refused")
    if other is not None:
        world.task("b", TaskStatus.FAILED, reason=other)
    world.advance_time(61)
    assert train(world, "r1") == rounds(2)


@pytest.mark.parametrize("earlier", ["failed", "evaluated"])
@pytest.mark.parametrize("version", [0, 1])
def test_a_fresh_run_counts_from_zero(earlier, version):
    """Only version 0 can restart the accounting (DP-012)."""
    world = connected_world()
    if version:
        train(world, "first")
    (order if earlier == "failed" else measure)(world, "earlier")
    world.advance_time(301)
    count = DP_SGD.model_copy(update={"steps": 0})
    measure(world, "rows", {"dp_sgd": count.model_dump()}, restart_accounting=True)
    world.handle(EvaluationArrived(world.now, "rows", "a", {"num_samples": 412}, is_private=True))
    expected = (*count.mechanisms(), *DP_SGD.mechanisms(3 if version else 1))
    assert train(world, "r") == compose_spend(expected, 1e-5)


@pytest.mark.parametrize(("reason", "evaluates"), [("data_refused", False), ("exit_code", True)])
def test_no_final_evaluation_is_charged_after_every_device_refused(reason, evaluates):
    """This happens when a restored server repeats a secure sum (SUM-054)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world, hyperparams=DP_HYPERPARAMS))
    deliver_starts(world, send_noisy_update(world, "e:0001", evaluation=GOOD_METRICS))
    effects = []
    for device in "ab":
        effects += world.task(device, TaskStatus.FAILED, "e:0002", reason)
    effects += world.advance_time(3)
    topics = {effect.topic for effect in effects if isinstance(effect, Publish)}
    assert world.experiment("e").state == "failed"
    assert ("fl/rounds/evaluate" in topics) is evaluates
