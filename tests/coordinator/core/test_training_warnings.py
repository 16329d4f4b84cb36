"""Rounds that completed and did not do what people think; on the coordinator's core."""

from dataclasses import replace

from roost.cli.rounds.progress import format_round_outcome
from roost.coordinator.core.effects import Average
from roost.coordinator.core.events import AggregationSucceeded, EvaluationArrived
from roost.protocol.round.messages import EvaluationStart
from roost.protocol.round.provenance import Provenance

from tests.coordinator.world import BASE, IMAGE, World, sha


def complete(*unchanged: str, provenance: Provenance | None = None) -> World:
    """Return a world in which a round of three ended; the training of some changed nothing."""
    world = World()
    world.open(k=3)
    world.answers = False
    for who in "abc":
        world.deliver_update(replace(world.make_update(who), provenance=provenance))
    (effect,) = world.effects_of(Average)
    spools = tuple(each.spool for each in effect.updates if world.spools[each.spool] in unchanged)
    world.answers = True
    made = {"non_trainable": 2, "unchanged": spools}
    world.handle(AggregationSucceeded(world.now, "r", sha("made"), **made))
    return world


def test_round_completes_with_a_warning_if_no_parameters_changed() -> None:
    """The round publishes its version, and names the devices that changed nothing (ROUND-032)."""
    outcome = complete("a", "b", "c").outcome()
    assert outcome.unchanged == ("a", "b", "c")
    assert outcome.message is not None
    assert outcome.message.startswith("the model learned nothing")
    assert outcome.model_version == 1


def test_no_other_cause_is_blamed_if_the_schedule_has_run_out() -> None:
    """The warning about unchanged parameters cites only the exhausted schedule (CSTATE-005)."""
    report = Provenance.parse({"is_schedule_exhausted": True})
    message = complete("a", "b", "c", provenance=report).outcome().message
    assert "schedule has run out" in message
    assert "fl.shard" not in message


def test_warning_names_the_device_with_unchanged_parameters() -> None:
    outcome = complete("b").outcome()
    assert outcome.unchanged == ("b",)
    assert outcome.message is not None
    assert outcome.message.startswith("training changed no parameters on b.")


def test_normal_round_has_no_warning_and_counts_non_trainable_tensors() -> None:
    outcome = complete().outcome()
    assert (outcome.unchanged, outcome.message, outcome.non_trainable) == ((), None, 2)


def test_non_finite_metrics_are_reported_per_device() -> None:
    """The mean over the other devices would hide the problem (UPDATE-005)."""
    world = World()
    world.open(k=2)
    world.deliver_update(replace(world.make_update("a"), not_finite=("accuracy", "loss")))
    world.deliver_update(replace(world.make_update("b"), not_finite=("loss",)))
    assert world.outcome().message == (
        "accuracy was NaN or infinite on a; loss was NaN or infinite on a, b: these values are "
        "excluded from the means"
    )


def test_evaluation_round_warns_about_non_finite_metrics() -> None:
    world = World()
    world.open(k=2)
    world.send_update("a")
    world.send_update("b")
    start = EvaluationStart(
        round_id="m", participants=("a",), k_of_n=1, model_uri=BASE, task_wasm_image=IMAGE,
        timeout_s=60.0,
    )  # fmt: skip
    world.submit_start(start)
    world.handle(EvaluationArrived(world.now, "m", "a", {"num_samples": 7}, ("loss",)))
    outcome = world.outcome("m")
    assert (
        outcome.message == "loss was NaN or infinite on a: these values are excluded from the means"
    )
    assert format_round_outcome(outcome).endswith(f"warning: {outcome.message}")
