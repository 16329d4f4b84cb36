"""The settings that the MLP's recipe gives a round (RECIPE-002, RECIPE-003, RECIPE-004)."""

import json
from dataclasses import replace

import pytest
from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.formats.model_label import read_label_scale
from roost.protocol.round.messages import RecipePart, RoundComplete, RoundStatus, Work
from roost.protocol.round.model_types.mlp import MLP
from roost.protocol.round.model_types.trees import TREES
from roost.protocol.round.recipe import RecipeRound, RoundPosition, plan_round

ALL = frozenset(RecipePart)
PLANNED = RecipeRound({"lr": 0.15, "scaffold": 1}, 100)


def completed_round(base, devices="ab", planned=PLANNED, **fields):
    """Return the outcome of a round that trained the version `base` with the recipe."""
    return RoundComplete(
        round_id="r",
        outcome=RoundStatus.COMPLETED,
        **{
            "base_model": f"fl/models/study_v{base}",
            "model_topic": f"fl/models/study_v{base + 1}",
            "model_version": base + 1,
            "samples": 3000,
            "updates": len(devices),
            "verdicts": dict.fromkeys(devices, "accepted"),
            "work": dict.fromkeys(devices, Work(steps=planned.steps)),
            "order": {"hyperparams": dict(planned.hyperparams)},
            **fields,
        },
    )


def plan(parts=ALL, *, position=None, **previous):
    start = RoundPosition("fl/models/study_v1", "ab", 0, completed_round(0, **previous), 10, 8)
    return plan_round(parts, replace(start, **position or {}))


@pytest.mark.parametrize(
    ("fields", "missing"),
    [
        ({"hyperparams": {"seed": 1, "holdout": 0.2}, "update_type": "sum"}, set()),
        ({"update_type": "topk:0.1"}, {"scaffold"}),
        ({"participants_per_round": 2}, {"scaffold"}),
        ({"strategy": "fedadam"}, {"scaffold"}),
        ({"max_staleness": 1}, {"scaffold"}),
        ({"work_s": 5}, {"scaffold", "equal_steps"}),
    ],
)
def test_an_option_removes_only_the_parts_that_it_rules_out(fields, missing):
    assert ALL - MLP.choose_recipe(fields) == missing
    assert "scaffold" not in MLP.choose_recipe(fields, {Feature.TUNING})


@pytest.mark.parametrize(
    "fields",
    [
        {"hyperparams": {"epochs": 1}},
        {"hyperparams": {"weight_decay": 0}},
        {"epsilon": 3},
        {"measure_on": "all"},
        {"task_wasm_image": "program:study"},
    ],
)
def test_a_request_with_its_own_way_of_training_has_no_recipe(fields):
    assert MLP.choose_recipe(fields) is TREES.choose_recipe({}) is None


@pytest.mark.parametrize(
    ("previous", "steps", "decay"),
    [
        ({"samples": 0}, 67, 0.0075),
        ({"samples": 100}, 30, 0.02),
        ({"samples": 3000}, 100, 0.005),
        ({"samples": 30_000}, 600, 0.0005),
        ({"samples": 1_280_000}, 10_000, 1.17e-5),
        ({"metrics": {"loss": 0.25}}, 200, 0.0025),
        ({"metrics": {"loss": 0.1, "accuracy": 0.875, "positive_label_share": 0.5}}, 200, 0.0025),
        ({"metrics": {"loss": 0.1, "accuracy": 0.9, "positive_label_share": 0.05}}, 100, 0.005),
        ({"metrics": {"loss": 0.0, "accuracy": 1.0, "positive_label_share": 0.0}}, 100, 0.005),
    ],
)
def test_more_rows_and_less_noise_get_more_steps_and_less_decay(previous, steps, decay):
    planned = plan(**previous)
    assert (planned.steps, planned.hyperparams["weight_decay"]) == (steps, decay)


def test_a_sample_of_devices_stands_for_the_whole_fleet():
    assert plan(position={"fleet_size": 6}).steps == 3 * plan().steps


def test_the_rate_falls_in_the_second_half_and_scaffold_follows_it():
    rounds = [plan(position={"remaining": left}).hyperparams for left in (9, 5, 2, 0)]
    assert [(used["lr"], used["scaffold"]) for used in rounds] == [
        (0.15, 1), (0.15, 1), (0.075, 0.5), (0.015, 0.1),
    ]  # fmt: skip


def test_a_short_experiment_has_longer_rounds_and_a_single_round_a_medium_rate():
    short, single = plan(position={"rounds": 2}), plan(position={"rounds": None})
    assert (short.steps, single.steps, single.hyperparams["lr"]) == (500, 100, 0.075)


@pytest.mark.parametrize(
    "previous",
    [
        {"devices": "abc"},
        {"verdicts": {"a": "accepted", "b": "missing"}},
        {"model_topic": "fl/models/study_v7"},
        {"model_version": 11},  # The first round of a fresh run follows older versions.
        {"order": None},
        {"order": {"hyperparams": {"lr": 0.15}}},
        {"work": None},
    ],
)
def test_scaffold_only_records_unless_the_same_devices_trained_the_preceding_version(previous):
    assert plan(**previous).hyperparams["scaffold"] == 1e-6


def test_a_recipe_without_parts_gets_epochs_and_a_safe_rate():
    planned = plan(set())
    assert planned == RecipeRound(
        {"lr": 0.03, "batch_size": 64, "weight_decay": 0.005, "epochs": 21}, 0
    )
    assert "scaffold" not in plan(ALL - {RecipePart.SCAFFOLD}).hyperparams


@pytest.mark.parametrize(
    ("output", "scale"), [({"scale": 2.5}, 2.5), ({"scale": 0}, None), ({"classes": []}, None)]
)
def test_only_a_regression_has_a_label_scale(output, scale):
    """RECIPE-005."""
    assert read_label_scale({"schema": json.dumps({"output": output})}) == scale
