"""Late updates in an average: their steps are done to the present model.

The vectors are those of FLSim's tests: ``test_async_aggregator.py`` for one step,
``test_async_staleness_weights.py`` for its share.
"""

import itertools
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.core.aggregation.strategy_loader import load
from roost.coordinator.core.round.participants import StaleUpdateOrigin
from roost.protocol.round.formats.model import (
    Model,
    ModelFormat,
    digest,
    encode_model,
    encode_safetensors,
    parse_model,
)
from roost.protocol.round.formats.tensorfile import DIFFERENCES

Numbers = dict[str, Any]


class Desk:
    """The coordinator's models, and updates that were trained from them."""

    def __init__(self, folder: Path, form: ModelFormat) -> None:
        self.models, self._form = ModelCache(folder / "models"), form
        self._folder, self._count = folder, itertools.count()

    def model(self, *numbers: float) -> str:
        """Keep a model, and return its digest."""
        tensors = self._tensors(numbers)
        self.models.path(digest(tensors)).write_bytes(encode_model(Model(self._form, tensors)))
        return digest(tensors)

    def update(self, *numbers: float, is_difference: bool = False) -> Path:
        """Keep an update."""
        path = self._folder / f"u{next(self._count)}"
        said = {DIFFERENCES: "true"} if is_difference else {}
        path.write_bytes(encode_safetensors(self._tensors(numbers), said))
        return path

    def read(self, made: str) -> list[float]:
        """Return the numbers of a model."""
        found: list[float] = parse_model(self.models.path(made).read_bytes()).tensors["w"].tolist()
        return found

    def _tensors(self, numbers: Any) -> Numbers:
        is_json = self._form is ModelFormat.JSON
        return {"w": np.asarray(numbers, "<f8" if is_json else "<f4")}


@pytest.fixture(params=list(ModelFormat))
def desk(request: Any, tmp_path: Path) -> Desk:
    """Models of either form."""
    return Desk(tmp_path, request.param)


@pytest.mark.parametrize("rounds", [1, 2, 8])
@pytest.mark.parametrize("is_difference", [False, True])
def test_stale_delta_is_scaled_by_inverse_sqrt_of_one_plus_staleness(
    desk: Desk, rounds: int, is_difference: bool
) -> None:
    old, now = desk.model(1.0, 1.0), desk.model(0.25, 3.0)
    trained = (-0.5, 1.0) if is_difference else (0.5, 2.0)
    update = desk.update(*trained, is_difference=is_difference)
    late = {update: StaleUpdateOrigin(rounds, "", old)}
    made = desk.models.aggregate(now, [update], [7], "r", late=late).digest
    share = 1 / (1 + rounds) ** 0.5
    np.testing.assert_allclose(desk.read(made), [0.25 - 0.5 * share, 3 + share], rtol=1e-6)


def test_stale_and_fresh_updates_are_weighted_by_sample_count(desk: Desk) -> None:
    """The weight lost to staleness is not redistributed to other updates."""
    older, old, now = desk.model(0.0), desk.model(1.0), desk.model(2.0)
    fresh, late, later = desk.update(3.0), desk.update(3.0), desk.update(4.0)
    trained_from = {late: StaleUpdateOrigin(1, "", old), later: StaleUpdateOrigin(3, "", older)}
    made = desk.models.aggregate(
        now, [fresh, late, later], [1, 2, 1], "r", late=trained_from
    ).digest
    wanted = 2 + (1 * 1 + 2 * 2 / 2**0.5 + 1 * 4 / 2) / 4
    np.testing.assert_allclose(desk.read(made), [wanted], rtol=1e-6)


def test_median_strategy_uses_the_rebased_stale_update(desk: Desk) -> None:
    old, now = desk.model(0.0), desk.model(10.0)
    updates = [desk.update(each) for each in (11.0, 12.0, 3.0)]
    late = {updates[2]: StaleUpdateOrigin(3, "", old)}
    made = desk.models.aggregate(now, updates, [1, 1, 1], "r", load("median"), late=late).digest
    assert desk.read(made) == [11.5]


def test_stale_aggregation_leaves_no_temporary_files(desk: Desk) -> None:
    old, now = desk.model(0.0), desk.model(10.0)
    update = desk.update(1.0)
    made = desk.models.aggregate(
        now, [update], [1], "r", late={update: StaleUpdateOrigin(1, "", old)}
    ).digest
    there = {path.name for path in desk.models.path("").rglob("*") if path.is_file()}
    assert there == {old, now, made}
