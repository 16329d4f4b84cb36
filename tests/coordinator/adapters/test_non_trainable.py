"""Tensors that training does not learn, such as running variances, whatever the strategy."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.coordinator.adapters.aggregate_verification import AggregatedUpdate, recompute_digest
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.core.aggregation.strategy_loader import load, strategy_names
from roost.coordinator.core.round.participants import StaleUpdateOrigin
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model
from roost.protocol.round.formats.non_trainable import NON_TRAINABLE, encode_names

LEARNS_STEPS = [each for each in strategy_names() if not load(each).holds_out]


class Site:
    """A coordinator's models, and devices whose batches have a variance of 0.01."""

    def __init__(self, folder: Path, name: str, *, base: Any = (), updates: Any = ()) -> None:
        self.models, self._folder, self.name = (
            ModelCache(folder / "models", lambda: 5.0),
            folder,
            name,
        )
        self._said = updates
        self.at = self.add({"w": np.ones(3, "f4"), name: np.ones(3, "f4")}, base)

    def add(self, tensors: dict[str, Any], said: Any = ()) -> str:
        """Keep a model."""
        found = digest(tensors)
        self.models.path(found).write_bytes(encode_safetensors(tensors, dict(said)))
        return found

    def tensors(self, at: str | None = None) -> dict[str, Any]:
        """Return a model's tensors."""
        return dict(parse_model(self.models.path(at or self.at).read_bytes()).tensors)

    def updates(self, pull: float = 0.5) -> list[Path]:
        """Let two devices learn and measure."""
        paths = [self._folder / f"u{number}" for number in range(2)]
        for number, path in enumerate(paths):
            new = self.tensors()
            new["w"] = new["w"] + np.float32(number + 1)
            new[self.name] = new[self.name] + np.float32(pull) * (np.float32(0.01) - new[self.name])
            path.write_bytes(encode_safetensors(new, dict(self._said)))
        return paths

    def round(self, by: Strategy, late: Any = None) -> None:
        """Make the next version."""
        self.at = self.models.aggregate(self.at, self.updates(), [1, 3], "r", by, late=late).digest


def said(*named: str) -> dict[str, str]:
    """Return metadata that names tensors which training does not learn."""
    return {NON_TRAINABLE: encode_names(named)}


class Momentum(Strategy):
    """As a user may write one."""

    state = ("step",)

    def average(self, block: Block) -> Floats:
        """Go on in the last direction."""
        step = 0.9 * block.state["step"] + block.mean() - block.base
        block.state["step"] = step
        return block.base + step


@pytest.mark.parametrize("by", [*map(load, LEARNS_STEPS), Momentum()], ids=lambda by: by.name)
@pytest.mark.parametrize(
    ("name", "how"),
    [
        ("scale.spread", {"updates": said("scale.spread")}),
        ("scale.spread", {"base": said("scale.spread")}),
        ("bn.running_var", {}),  # devices with an earlier version of Roost say nothing
        ("batch_stats/BatchNorm_0/var", {}),
        ("batch_normalization/moving_variance:0", {}),
    ],
)
def test_running_variance_is_plainly_averaged_under_any_strategy(
    tmp_path: Path, by: Strategy, name: str, how: dict[str, Any]
) -> None:
    """The variance never turns negative and stays non-trainable in the next version.

    UPDATE-014.
    """
    site = Site(tmp_path, name, **how)
    for count in range(1, 9):
        site.round(by)
        np.testing.assert_allclose(site.tensors()[name], 0.01 + 0.99 * 0.5**count, rtol=1e-4)
        for path in site.models.states.existing_paths(site.at, by):
            assert not parse_model(path.read_bytes()).tensors[name].any(), "its state is left alone"
    assert parse_model(site.models.path(site.at).read_bytes()).metadata == said(name)


def test_update_metadata_overrides_name_based_non_trainable_detection(tmp_path: Path) -> None:
    """A trainable parameter may be named like a running variance."""
    by = load("fedavgm")
    site = Site(tmp_path, "a.running_var", updates=said(), base=said("a.running_var"))
    site.round(by)
    site.round(by)
    assert site.tensors()["a.running_var"][0] == pytest.approx(0.505 - 0.9 * 0.495 - 0.2475)


@pytest.mark.parametrize("text", ["", "null", "[[]]", "{", "[1]", '{"w": 1}', '["w"', "[" * 99])
def test_malformed_non_trainable_metadata_is_ignored(tmp_path: Path, text: str) -> None:
    site = Site(tmp_path, "v", updates={NON_TRAINABLE: text})
    site.round(load("fedavgm"))
    assert site.tensors()["w"][0] == pytest.approx(2.75)


@pytest.mark.parametrize("form", ["whole", "difference"])
def test_stale_update_contributes_its_variance_as_a_value_not_a_delta(
    tmp_path: Path, form: str
) -> None:
    """Applying the delta from 1 to 0.2 to a variance of 0.3 would make it negative."""
    site = Site(tmp_path, "v")
    now = site.add({"w": np.zeros(3, "f4"), "v": np.full(3, 0.3, "f4")})
    update, metadata = tmp_path / "late", said("v")
    numbers = {"w": np.full(3, 2, "f4"), "v": np.full(3, 0.2, "f4")}
    if form == "difference":
        numbers = {"w": np.ones(3, "f4"), "v": np.full(3, -0.8, "f4")}
        metadata["differences"] = "true"
    update.write_bytes(encode_safetensors(numbers, metadata))
    late = {update: StaleUpdateOrigin(3, "", site.at)}
    made = site.tensors(site.models.aggregate(now, [update], [1], "r", late=late).digest)
    assert (made["w"][0], made["v"][0]) == (pytest.approx(0.5), pytest.approx(0.25))


def test_verification_reproduces_rounds_of_an_earlier_release(tmp_path: Path) -> None:
    """That release also applied momentum to running variances."""
    by, site = load("fedavgm", {"lr": 2.0}), Site(tmp_path, "bn.running_var")
    base = site.models.path(site.at).read_bytes()
    counted = [AggregatedUpdate(str(n), 1, path) for n, path in enumerate(site.updates())]
    before = {**site.tensors(), "w": np.full(3, 4, "f4")}
    before["bn.running_var"] = site.tensors()["bn.running_var"] - np.float32(0.99)
    again = recompute_digest(base, site.at, counted, by, all_trainable=True)
    assert again == digest(before)
    assert recompute_digest(base, site.at, counted, by) != again


def changed(site: Site, *updates: dict[str, Any], late: Sequence[int] = ()) -> tuple[int, ...]:
    """Return the places of the updates that changed nothing."""
    paths = [site.models.path(site.at).with_name(f"u{n}") for n in range(len(updates))]
    for path, update in zip(paths, updates, strict=True):
        metadata = update.pop("said", {})
        path.write_bytes(encode_safetensors(update, metadata))
    was = {paths[place]: StaleUpdateOrigin(1, "", site.at) for place in late}
    made = site.models.aggregate(site.at, paths, [7] * len(paths), "r", late=was)
    return made.unchanged


def test_updates_with_unchanged_trainable_tensors_are_reported(tmp_path: Path) -> None:
    site = Site(tmp_path, "bn.running_var")
    same = site.tensors()
    nothing = {name: np.zeros(3, "f4") for name in same} | {"said": {"differences": "true"}}
    measured = same | {"bn.running_var": np.full(3, 0.5, "f4")}
    wide = {name: array.astype("f8") for name, array in same.items()}
    little = same | {"w": np.array([1, 1, 1.0001], "f4")}
    told = changed(site, dict(same), little, nothing, measured, wide, dict(same), late=[5])
    assert told == (0, 2, 3, 4, 5)


def test_model_without_trainable_tensors_is_not_reported_as_unchanged(tmp_path: Path) -> None:
    """Devices may only compute statistics, without training."""
    site = Site(tmp_path, "v")
    same = site.tensors() | {"said": said("w", "v")}
    assert changed(site, same) == ()
