"""Experiments side by side."""

from __future__ import annotations

from roost.cli.rounds.comparison import comparison_rows
from roost.client.experiments import CurveRow
from roost.protocol.round.messages import ExperimentState, ExperimentStatus


def ended(name: str, **order: object) -> ExperimentState:
    """How an experiment of two rounds ended."""
    common = {"participants": ["a", "b"], "model_uri": "fl/models/m_v0", "k_of_n": 2}
    return ExperimentState(
        experiment_id=name,
        state=ExperimentStatus.COMPLETED,
        rounds=2,
        rounds_completed=2,
        order={**common, **order},
    )


def curve(name: str, *numbers: float | None) -> list[CurveRow]:
    """Rounds of half a second, with how good their models are."""
    return [
        {"round": n, "seconds": 0.5} | ({} if each is None else {name: each})
        for n, each in enumerate(numbers, 1)
    ]


def test_only_differing_settings_get_a_column() -> None:
    """An omitted field is compared by its default value."""
    first = ended("mean", hyperparams={"lr": 0.1}, participants=["b", "a"], timeout_s=300.0)
    second = ended("adam", hyperparams={"lr": 0.1, "epochs": 2}, strategy="fedadam",
                   strategy_settings={"lr": 0.02})  # fmt: skip
    found = [(first, curve("accuracy", 0.9, 0.8)), (second, curve("accuracy", 0.7, None))]
    assert comparison_rows(found) == [
        {"experiment": "mean", "strategy": None, "epochs": None, "strategy lr": None,
         "best accuracy": 0.9, "in round": 1, "rounds": 2, "seconds": 1.0},
        {"experiment": "adam", "strategy": "fedadam", "epochs": 2, "strategy lr": 0.02,
         "best accuracy": 0.7, "in round": 1, "rounds": 2, "seconds": 1.0},
    ]  # fmt: skip


def test_best_loss_is_the_minimum_and_omitted_without_an_evaluation() -> None:
    found = [(ended("a"), curve("loss", 0.5, 0.25)), (ended("b"), curve("", None))]
    first, second = comparison_rows(found)
    assert (first["best loss"], first["in round"]) == (0.25, 2)
    assert "best loss" not in second
    assert comparison_rows([(ended("c"), [])]) == [{"experiment": "c", "rounds": 2, "seconds": 0.0}]
