"""The objective decides an experiment's best version, early stopping and rollbacks."""

import math
from dataclasses import replace

import pytest
from roost.coordinator.core.events import EvaluationArrived, ExperimentResumeRequested
from roost.coordinator.core.experiment.results import _rank
from roost.coordinator.core.experiment.start_requests import build_start_payload
from roost.coordinator.core.experiment.state import Patience
from roost.coordinator.core.model.scores import Results, Score, improvement
from roost.coordinator.core.round.training_warnings import describe_degradation
from roost.protocol.round.messages import EvaluationStart, ExperimentResume, RoundStart
from roost.protocol.round.objective import Split
from roost.protocol.round.provenance import Provenance

from tests.coordinator.world import version

from .test_experiments import connected_world, start_experiment

NAN = math.nan


def run_round(world, scores, metric="dice", scripts=None, samples=None):
    """Run the current round. `scores[device][version]` is None if the device misses it."""
    experiment = world.states.get("experiment", "e")
    kind = EvaluationStart if "." in experiment.current_round else RoundStart
    start = kind.decode(build_start_payload(experiment))
    world.submit_start(start)
    for device in start.participants:
        value = scores.get(device, [None] * 9)[int(start.model_uri.rpartition("_v")[2])]
        if value is None:
            continue
        evaluation = {"num_samples": (samples or {}).get(device, 100)}
        if isinstance(value, dict):
            evaluation |= value
        elif not math.isnan(value):
            evaluation[metric] = value
        if kind is EvaluationStart:
            world.handle(EvaluationArrived(world.now, start.round_id, device, evaluation))
            continue
        code = Provenance(sources="0" * 64, objective=(scripts or {}).get(device))
        update = replace(world.make_update(device, start.round_id), base_model_uri=start.model_uri)
        world.deliver_update(replace(update, evaluation=evaluation, metrics={}, provenance=code))
    if not world.round(start.round_id).status.final:
        world.advance_time(30.0)


def run(scores, metric="dice", scripts=None, samples=None, world=None, **fields):
    world = world or connected_world()
    world.announce(*scores)
    defaults = {"rounds": len(scores["a"]) - 1, "k_of_n": 2, "on_timeout": "aggregate"}
    start_experiment(world, **{**defaults, "objective": "max:dice", **fields})
    while not (state := world.experiment("e")).state.final or state.measuring:
        run_round(world, scores, metric, scripts, samples)
    return state


PEAKING_SCORES = dict.fromkeys("ab", (0.5, 0.6, 0.8, 0.7, 0.7, 0.7, 0.7, 0.7))


@pytest.mark.parametrize(
    ("objective", "script", "until", "rounds", "best"),
    [
        ("max:dice", None, {"patience": 2}, 5, 2),
        (None, "max:dice", {"patience": 2}, 5, 2),
        ("min:dice", "max:dice", {"patience": 2}, 3, 0),
        ("max:dice", None, {"target": 0.75}, 3, 2),
    ],
)
def test_objective_decides_when_to_stop_and_what_is_best(objective, script, until, rounds, best):
    """The request's objective, or else the script's, ranks versions and stops the run (EXP-025)."""
    state = run(PEAKING_SCORES, scripts={"a": script}, objective=objective, until=until)
    assert (state.rounds_completed, state.result.best.round) == (rounds, best)


@pytest.mark.parametrize(
    ("objective", "scripts", "note"),
    [
        (None, {}, "--objective max:dice"),
        (None, {"a": "max:dice", "b": "min:dice"}, "--objective max:dice"),
        ("max:dcie", {}, "the objective is max:dcie, but the devices evaluated only dice"),
    ],
)
def test_no_version_is_best_without_a_matching_objective(objective, scripts, note):
    """A missing, conflicting or misspelled objective yields a note instead (EXP-025)."""
    result = run(PEAKING_SCORES, scripts=scripts, objective=objective, rounds=1).result
    assert result.best is None
    assert note in result.note


@pytest.mark.parametrize(
    ("hard_site", "best"),
    [
        ([9, 8, NAN, 6], 3),
        ([9, 8, 7, NAN], 2),
        ([NAN, 8, 7, 6], 3),
        ([NAN] * 4, 3),
        ([9, None, 7, 6], 3),
        ([9, None, None, None], 3),
    ],
)
def test_version_cannot_win_by_omitting_a_site(hard_site, best):
    """A NaN from a site loses, and a missing site is left out of the comparison (EXP-026)."""
    state = run({"a": [4, 3, 2, 1], "b": hard_site}, "loss", objective=None)
    assert state.result.best.round == best


@pytest.mark.parametrize("criterion", ["loss", "target"])
def test_nan_does_not_reach_a_target(criterion):
    """The mean of the other sites does not stop the run while one site reports NaN (EXP-026)."""
    state = run(
        {"a": [4, 3, 2, 1], "b": [9, NAN, 7, 6]}, "loss", objective=None, until={criterion: 3}
    )
    assert (state.rounds_completed, state.message) == (3, None)


def test_sampled_fleet_has_a_best_version():
    """Versions are ranked although each round's scores come from one sampled device (EXP-026)."""
    assert run(PEAKING_SCORES, participants_per_round=1, k_of_n=1).result.best.round == 2


@pytest.mark.parametrize(
    ("large_site", "best", "skipped"),
    [([0.5, 0.9, None, 0.7, 0.7], 1, "_v2"), ([0.9, None, None, None, None], 2, "_v0")],
)
def test_incomparable_scores_count_only_as_the_majority(large_site, best, skipped):
    """A score with far fewer samples is skipped until such scores are the majority (EXP-026)."""
    scores = {"a": PEAKING_SCORES["a"][:5], "b": large_site}
    state = run(scores, samples={"b": 10_000}, until={"patience": 2})
    assert (state.rounds_completed, state.result.best.round) == (4, best)
    assert state.result.note.endswith(skipped)


@pytest.mark.parametrize(("samples", "expected"), [(360, "v1"), (629, "v2")])
def test_secure_sum_of_other_rows_replaces_the_leader_of_a_schedule(samples, expected):
    """EXP-026."""
    metrics = {"loss": 1, "num_samples": 360}
    old = Score("v1", "min:loss", Split.HELD_OUT, metrics, contributors=tuple("abc"))
    new = replace(old, topic="v2", metrics={"loss": 2, "num_samples": samples})
    assert _rank(Results(best=old), new, follows_rows=True).best.topic == expected
    assert _rank(Results(best=old), new, follows_rows=False).best == old


def test_a_skipped_version_that_is_ranked_later_is_no_longer_reported_as_skipped():
    """EXP-026."""
    old = Score("v1", "min:loss", Split.HELD_OUT, {"loss": 2, "num_samples": 360})
    new = replace(old, topic="v2", metrics={"loss": 1, "num_samples": 360})
    results = _rank(Results(best=old, skipped="v2"), new, follows_rows=False)
    assert (results.best, results.skipped) == (new, None)


def test_a_held_out_score_does_not_rank_a_version_whose_test_score_was_skipped():
    """EXP-026."""
    old = Score("v1", "min:loss", Split.TEST, {"loss": 2, "num_samples": 360})
    new = replace(old, topic="v2", split=Split.HELD_OUT)
    assert _rank(Results(best=old, skipped="v2"), new, follows_rows=False).skipped == "v2"


def test_secure_sum_without_a_site_is_not_ranked():
    """A sum with fewer contributors cannot replace a full one, but a full one wins (EXP-026)."""
    full = Score("", "min:loss", Split.HELD_OUT, {"loss": 2, "num_samples": 4})
    full = replace(full, contributors=tuple("abcd"))
    partial = replace(full, metrics={"loss": 1, "num_samples": 3}, contributors=tuple("abc"))
    assert (improvement(full, partial), improvement(partial, full)) == (None, math.inf)


@pytest.mark.parametrize("on_worse", ["rollback", None])
def test_version_that_fails_the_test_set_is_not_best(on_worse):
    """A collapse on the test set is reported, and rolled back only on request (EXP-027)."""
    world = connected_world()
    world.versions.append(version(1, "aa" * 32, "earlier"))
    world.index()
    good, scores = world.versions[1], {**PEAKING_SCORES, "lab": [0, 0.98, 0.03, 0.03, 0.03]}
    state = run(
        scores, world=world, model_uri=good.topic, test_on="lab", on_worse=on_worse, rounds=2
    )
    assert state.result.best.topic == good.topic
    assert "on the test set: dice from 0.98 to 0.03" in world.outcome("e:0001.test").message
    assert (world.versions[-1].digest == good.digest) == bool(on_worse)
    assert (world.outcome("e:0002").base_model == good.topic) == bool(on_worse)


def test_collapse_of_the_objective_is_rolled_back():
    """A collapse of a custom metric restores the last good version (EXP-027)."""
    world = connected_world()
    run(dict.fromkeys("ab", (0.7, 0.8, 0.1, 0.1)), world=world, on_worse="rollback")
    assert world.versions[-1].digest == world.versions[1].digest


@pytest.mark.parametrize(
    ("direction", "before", "tolerated", "much_worse"),
    [("max", 0.9, 0.7, -3), ("max", 30, 20, 10), ("min", 0.1, 0.9, 2), ("max", -1, 5, -20)],
)
def test_much_worse_follows_the_direction(direction, before, tolerated, much_worse):
    """Only a large change against the objective's direction counts as degradation (EXP-027)."""
    assert not describe_degradation({"m": before}, {"m": tolerated}, 100, f"{direction}:m")
    assert describe_degradation({"m": before}, {"m": much_worse}, 100, f"{direction}:m")


def test_experiment_from_an_earlier_release_keeps_its_patience():
    world = connected_world()
    start_experiment(world, k_of_n=2, until={"patience": 2})
    stored = replace(
        world.states.get("experiment", "e"), results=Results(), patience=Patience(0.9, 1)
    )
    world.states.put(("experiment", "e"), stored)
    run_round(world, PEAKING_SCORES, "accuracy")
    state = world.experiment("e")
    assert (state.message, state.result) == ("no improvement in 2 consecutive rounds", None)


def resume_on_new_rows(scores_by_version, metric="dice", scripts=None, objective=None):
    """Resume a one-round experiment for two more rounds, and return its result.

    In the last round, each device evaluates 120 rows instead of 100. By default, neither the
    request nor a script declares an objective.
    """
    world, scores = connected_world(), dict.fromkeys("ab", scores_by_version)
    run(scores, metric, scripts=scripts, world=world, objective=objective, rounds=1)
    world.handle(ExperimentResumeRequested(world.now, "e", ExperimentResume(rounds=3), None))
    run_round(world, scores, metric, scripts)
    run_round(world, scores, metric, scripts, samples=dict.fromkeys("ab", 120))
    return world.experiment("e").result


def test_a_collapsed_version_does_not_lead_on_new_rows_by_the_scripts_objective():
    """The objective that a script declares also decides whether a version collapsed (EXP-026)."""
    result = resume_on_new_rows((0.5, 0.9, 0.1, 0.1, 0.1), scripts={"a": "max:dice"})
    assert result.best.value == 0.9


def test_a_collapsed_version_does_not_lead_on_new_rows_by_a_trainers_metric():
    """Without an objective, Keras's `val_accuracy` is checked like `accuracy` (EXP-026)."""
    assert resume_on_new_rows((0.5, 0.9, 0.1, 0.1, 0.1), "val_accuracy").best.value == 0.9


def test_a_declared_loss_decides_a_collapse_although_the_accuracy_is_stable():
    """For a rare outcome, even a collapsed version has a high accuracy (EXP-026)."""
    metrics = [{"loss": loss, "accuracy": 0.95} for loss in (0.5, 0.05, 0.9, 0.9, 0.9)]
    assert resume_on_new_rows(metrics, objective="min:loss").best.value == pytest.approx(0.05)


def test_a_version_whose_accuracy_collapsed_does_not_lead_on_new_rows_of_a_rare_outcome():
    """The loss ranks the versions (EXP-028), but it has not grown tenfold (EXP-026)."""
    values = [(0.6, 0.9), (0.2, 0.93), (1.5, 0.3), (1.5, 0.3), (1.5, 0.3)]
    metrics = [
        {"loss": loss, "accuracy": accuracy, "positive_label_share": 0.1}
        for loss, accuracy in values
    ]
    result = resume_on_new_rows(metrics)
    assert (result.objective, result.best.value) == ("min:loss", pytest.approx(0.2))


def test_an_outlier_in_new_rows_does_not_keep_an_old_version_ranked_by_absolute_error():
    """One outlier multiplies the squared loss, which is not the objective (EXP-026)."""
    values = [(0.5, 0.4), (0.1, 0.016), (0.13, 0.2), (0.13, 0.2), (0.13, 0.2)]
    metrics = [{"mae": mae, "loss": loss} for mae, loss in values]
    assert resume_on_new_rows(metrics, objective="min:mae").best.value == pytest.approx(0.13)


def resume_on_harder_rows(earlier_losses, later_losses):
    """Run two rounds, then resume for two more on other rows, and return the result.

    Both arguments hold the losses by version, and version 2 is evaluated on both sets of rows.
    """
    world, scores = connected_world(), dict.fromkeys("ab", later_losses)
    run(dict.fromkeys("ab", earlier_losses), "loss", world=world, objective=None, rounds=2)
    world.handle(ExperimentResumeRequested(world.now, "e", ExperimentResume(rounds=4), None))
    while not (state := world.experiment("e")).state.final or state.measuring:
        run_round(world, scores, "loss", samples=dict.fromkeys("ab", 220))
    return state.result


def test_a_resumed_experiment_follows_rows_on_which_every_version_is_much_worse():
    """Version 2 was good on the earlier rows, so its later loss is no collapse (EXP-026)."""
    result = resume_on_harder_rows((0.5, 0.01, 0.011), (None, None, 1.0, 0.24, 0.25))
    assert (result.best.round, result.best.value) == (3, pytest.approx(0.24))
    assert result.note is None


def test_the_verdict_notes_that_the_best_version_was_evaluated_on_earlier_rows():
    """Version 2 collapsed on the earlier rows, so version 1 remains the best one (EXP-026)."""
    result = resume_on_harder_rows((0.5, 0.01, 0.9), (None, None, 1.0, 0.24, 0.25))
    assert result.best.round == 1
    assert result.note == (
        "versions that were evaluated on other devices or rows than the best one were not ranked, "
        "such as fl/models/global_model_v4"
    )


def test_the_note_about_other_rows_ends_once_the_ranking_follows_them():
    """Version 2 collapsed, but version 3 recovered on the new rows (EXP-026)."""
    result = resume_on_harder_rows((0.5, 0.01, 0.9), (None, None, 1.0, 0.012, 0.011))
    assert (result.best.round, result.note) == (4, None)


@pytest.mark.parametrize("missing", [NAN, None])
def test_an_incomplete_earlier_score_does_not_clear_a_collapsed_version(missing):
    """Device `b` had no score for version 2 on the earlier rows (EXP-026)."""
    world = connected_world()
    earlier = {"a": (0.5, 0.01, 0.011), "b": (0.5, 0.01, missing)}
    run(earlier, "loss", world=world, objective=None, rounds=2)
    world.handle(ExperimentResumeRequested(world.now, "e", ExperimentResume(rounds=4), None))
    later = {"a": [0.011] * 5, "b": [50.0] * 5}
    run_round(world, later, "loss", samples=dict.fromkeys("ab", 120))
    assert world.experiment("e").result.best.round == 1
