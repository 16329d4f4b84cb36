"""An experiment with default options ends with the undisturbed model, whatever delays it."""

import re
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from roost.protocol.round.messages import ExperimentStatus

from .long_experiment import DEVICES, DISTURBANCES, ROUNDS, LongExperiment
from .replay import redirect_logs

CI_SEEDS = 2
SEEDS = [
    seed if seed < CI_SEEDS else pytest.param(seed, marks=pytest.mark.thorough)
    for seed in range(20)
]


def complete(seed: int, *, is_summed: bool, repeats: int) -> LongExperiment:
    """Run an experiment, and check that all devices count in all of its training rounds."""
    with TemporaryDirectory() as folder, redirect_logs(None):
        run = LongExperiment(seed, Path(folder), is_summed=is_summed, repeats=repeats)
        state = run.run()
    assert (state.state, state.rounds_completed) == (ExperimentStatus.COMPLETED, ROUNDS), (
        state.message
    )
    *trained, evaluated = run.outcomes.values()
    assert [outcome.updates for outcome in trained] == [len(DEVICES)] * ROUNDS
    assert evaluated.base_evaluation  # Devices that are offline by then are not asked.
    return run


def model_digests(run: LongExperiment) -> dict[str, str | None]:
    return {round_id: outcome.model_digest for round_id, outcome in run.outcomes.items()}


@cache
def undisturbed_digests(*, is_summed: bool) -> dict[str, str | None]:
    return model_digests(complete(0, is_summed=is_summed, repeats=0))


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("is_summed", [False, True], ids=["plain", "secure"])
def test_disturbed_experiment_ends_with_the_undisturbed_model(is_summed: bool, seed: int) -> None:
    """ROUND-140, ROUND-142, ROUND-144."""
    run = complete(seed, is_summed=is_summed, repeats=1 if seed < CI_SEEDS else 3)
    assert model_digests(run) == undisturbed_digests(is_summed=is_summed)
    assert run.occurred.keys() == set(DISTURBANCES)
    assert any(re.match(r"waiting for site-\d \(running\) since", text) for text in run.messages)
