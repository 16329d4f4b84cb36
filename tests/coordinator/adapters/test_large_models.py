"""The data path for large models: no copies, bounded memory and bounded disk use."""

import os
import tracemalloc
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import safetensors
from roost.coordinator.adapters import aggregation
from roost.coordinator.adapters.aggregate_verification import AggregatedUpdate, recompute_digest
from roost.coordinator.adapters.model_cache import ModelCache, model_file_digest
from roost.coordinator.core.aggregation.strategy_loader import load
from roost.coordinator.core.effects import CancelFetches, FetchUpdate, Tidy
from roost.coordinator.core.round.participants import StaleUpdateOrigin
from roost.protocol.round.formats.floats import BF16, round_to
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model
from roost.protocol.round.formats.model_label import ModelLabel
from roost.protocol.round.formats.update import UpdateHeader, parse_update
from roost.wire.refusal import RejectedError

from tests.coordinator.adapter_harness import AdapterHarness
from tests.support.tensor_files import update_metadata
from tests.support.updates import pack_update

HEADER = UpdateHeader(round_id="r", base_model_uri="fl/models/m_v0", num_samples=3)
METRICS = {"loss": 0.5, "steps": 2.0}


def encode(tensors: Any, *, plain: bool = True, metadata: Mapping[str, str] | None = None) -> bytes:
    """Return an update as a plain safetensors file or as MessagePack."""
    if plain:
        return encode_safetensors(tensors, {**(metadata or {}), **update_metadata(HEADER, METRICS)})
    return pack_update(HEADER, METRICS, encode_safetensors(tensors, metadata or {}))


def download(harness: AdapterHarness, payload: bytes) -> Path:
    """Write an update where a download would put it."""
    path = harness.spool.temporary_path()
    path.write_bytes(payload)
    return path


def spool(harness: AdapterHarness, download_path: Path) -> Path:
    """Spool a downloaded update and return its new path."""
    return harness.spool.path(harness.spool.store_update_file("r", "a", download_path).spool)


def cache(models: ModelCache, tensors: Any) -> str:
    """Put a model into the cache and return its digest."""
    models.path(digest(tensors)).write_bytes(encode_safetensors(tensors, {}))
    return digest(tensors)


def large_aggregate(harness: AdapterHarness) -> str:
    """Aggregate a model above the inline limit and return its digest."""
    base = cache(harness.models, {"w": np.zeros(300_000, "<f4")})
    update = spool(harness, download(harness, encode({"w": np.ones(300_000, "<f4")})))
    return harness.models.aggregate(base, [update], [1], "r").digest


@pytest.mark.parametrize("plain", [True, False])
def test_a_downloaded_update_is_spooled_by_renaming(harness: AdapterHarness, plain: bool) -> None:
    """UPDATE-025."""
    tensors = {"w": round_to(np.array([1.0, -7.0]), BF16)}
    path = download(harness, encode(tensors, plain=plain))
    inode = path.stat().st_ino
    arrival = harness.spool.store_update_file("r", "a", path)
    spooled = harness.spool.path(arrival.spool)
    assert (spooled.stat().st_ino, path.exists()) == (inode, False)
    assert (arrival.num_samples, arrival.metrics) == (3, METRICS)
    assert AggregatedUpdate("a", 3, spooled).digest() == digest(tensors)
    assert harness.spool.describe_largest_update([arrival.spool]).endswith("value, 7")


@pytest.mark.parametrize(
    ("metadata", "message"),
    [({}, "roost.update"), ({"roost.update": "[]"}, "an object"), ({"roost.update": "{"}, "JSON")],
)
def test_safetensors_update_without_valid_update_metadata_is_rejected(
    metadata: dict[str, str], message: str
) -> None:
    """A model file alone is not an update (UPDATE-025)."""
    with pytest.raises(RejectedError, match=message) as caught:
        parse_update(encode_safetensors({"w": np.zeros(1)}, metadata))
    assert caught.value.refusal.name == "bad_update"


def test_a_bf16_mean_is_rounded_once(harness: AdapterHarness) -> None:
    """The mean is just above a midpoint, by less than float32 can represent (MODEL-015)."""
    low, high = ({"w": round_to(np.array([value]), BF16)} for value in (1.0, 1 + 2**-7))
    updates = [spool(harness, download(harness, encode(tensors))) for tensors in (low, high)]
    result = harness.models.aggregate(cache(harness.models, low), updates, [10**8, 10**8 + 1], "r")
    assert result.digest == digest(high) == model_file_digest(harness.models.path(result.digest))


def test_values_that_overflow_bf16_are_reported(harness: AdapterHarness) -> None:
    """A full update is flagged for the core, and a delta is clipped (UPDATE-012)."""
    tensors = {"fits": np.array([3.39e38], "<f4"), "over": np.array([-3.4e38], "<f4")}
    assert harness.spool.store_update("r", "a", encode(tensors)).beyond_bf16 == ("over",)
    base = cache(harness.models, {name: round_to(np.zeros(1), BF16) for name in tensors})
    assert harness.models.describe(base).bf16 == ("fits", "over")
    delta = spool(harness, download(harness, encode(tensors, metadata={"differences": "true"})))
    result = harness.models.aggregate(base, [delta], [1], "r")
    model = parse_model(harness.models.path(result.digest).read_bytes()).widened()
    assert model.tensors["over"][0] == pytest.approx(-3.3895e38, rel=1e-4)


SIZE = 6_000_000
DELTA = {"differences": "true", "scale.w": "0.5"}


@pytest.mark.parametrize(
    ("kind", "strategy"),
    [
        *((kind, "fedavg") for kind in ("packed", "F16", "I8", "topk", "stale")),
        *(("plain", name) for name in ("fedadam", "fednova", "median", "normclip")),
    ],
)
def test_peak_memory_is_smaller_than_a_single_tensor(
    harness: AdapterHarness, monkeypatch: pytest.MonkeyPatch, kind: str, strategy: str
) -> None:
    """Covers download, aggregation, staging and verification (BLOB-011)."""
    ones = round_to(np.ones(SIZE, "<f4"), BF16)
    payload = {
        "packed": lambda: encode({"w": ones}, plain=False),
        "F16": lambda: encode({"w": np.ones(SIZE, "<f2")}, metadata=DELTA),
        "I8": lambda: encode({"w": np.ones(SIZE, "i1")}, metadata=DELTA),
        "topk": lambda: encode(
            {"w": np.ones((SIZE // 10, 2), "i1")}, metadata={**DELTA, "shape.w": str(SIZE)}
        ),
    }.get(kind, lambda: encode({"w": ones}))()
    base = cache(harness.models, {"w": np.zeros(SIZE, BF16)})
    base_copy, path = harness.folder / "base", download(harness, payload)
    base_copy.hardlink_to(harness.models.path(base))
    late = StaleUpdateOrigin(1, "fl/models/m_v0", base) if kind == "stale" else None
    by = load(strategy, {})
    monkeypatch.setattr(aggregation, "BLOCK_SIZE", 32_768)
    np.median([0.0])  # The first call imports numpy.ma, and compiling that takes about 8 MB.
    tracemalloc.start()
    try:
        update = spool(harness, path)
        stale = {update: late} if late else {}
        result = harness.models.aggregate(base, [update], [3], "r", by, [METRICS], stale)
        harness.models.stage_for_publishing(result.digest, "r", ModelLabel())
        inputs = [AggregatedUpdate("a", 3, update, METRICS, late)]
        assert recompute_digest(base_copy, base, inputs, by) == result.digest
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 0.8 * ones.nbytes


def test_an_aggregate_is_staged_without_a_copy(harness: AdapterHarness) -> None:
    """A file that the model server has linked is never changed (MODEL-016)."""
    models, model_digest = harness.models, large_aggregate(harness)
    staged = models.stage_for_publishing(model_digest, "r", ModelLabel(version=4))
    assert staged.samefile(models.path(model_digest))
    version = harness.folder / "version"
    version.hardlink_to(staged)
    again = models.stage_for_publishing(model_digest, "r", ModelLabel(version=5))
    for path, number in ((version, "4"), (again, "5")):
        assert model_file_digest(path) == model_digest
        with safetensors.safe_open(path, "numpy") as file:
            assert file.metadata()["version"] == number


def test_a_label_that_exceeds_the_padding_is_written_to_a_copy(harness: AdapterHarness) -> None:
    """The tensors would otherwise be overwritten (MODEL-016)."""
    model_digest = large_aggregate(harness)
    metrics = {f"{n:0100}": 1.0 for n in range(60)}
    staged = harness.models.stage_for_publishing(model_digest, "r", ModelLabel(metrics=metrics))
    assert not staged.samefile(harness.models.path(model_digest))
    assert model_file_digest(staged) == model_digest


@pytest.mark.parametrize("is_linked", [False, True])
def test_a_torn_label_is_rewritten_after_a_crash(harness: AdapterHarness, is_linked: bool) -> None:
    """The saved header survives cleanup and a restart (MODEL-016)."""
    model_digest = large_aggregate(harness)
    path = harness.models.path(model_digest)
    if is_linked:
        (harness.folder / "version").hardlink_to(path)
    with path.open("r+b") as file:
        file.seek(20)
        file.write(b"\0" * 100)
    models = ModelCache(harness.folder / "models")
    models.clean_up([model_digest], 1e12)
    assert model_file_digest(models.stage_for_publishing(model_digest, "r", ModelLabel())) == (
        model_digest
    )
    models.clean_up([], 1e12)
    assert not harness.cached_models()


def test_downloads_of_a_closed_round_are_cancelled(harness: AdapterHarness) -> None:
    """Other rounds continue (ROUND-042)."""
    manifest = harness.blob(encode({"w": np.ones(3)}), "a")
    harness.perform(CancelFetches("r"))
    assert "cancelled" in harness.perform(FetchUpdate("r", "a", manifest))[0].detail
    assert harness.perform(FetchUpdate("other", "a", manifest))[0].arrival.num_samples == 3


def test_oldest_unused_strategy_states_are_evicted_first(harness: AdapterHarness) -> None:
    """All state arrays of a model are evicted together (ROUND-025)."""
    states, by = harness.models.states, load("fedadam", {})
    for age, name in enumerate(["newest", "newer", "older", "used"]):
        for path in states.paths(name, by):
            path.write_bytes(bytes(100))
            os.utime(path, (10 - age, 10 - age))
    states.trim(500, ["used"], 1e12)
    names = [path.name.partition(".")[0] for path in (harness.folder / "models/states").iterdir()]
    assert sorted(names) == ["newer", "newer", "newest", "newest", "used", "used"]


def test_a_latest_versions_state_survives_the_size_limit(harness: AdapterHarness) -> None:
    """An older version's state of the same size is evicted (ROUND-025)."""
    paths = [harness.models.states.paths(name, load("fedavgm", {}))[0] for name in ("old", "new")]
    for path in paths:
        path.write_bytes(bytes(100))
    harness.performers._max_state_bytes = 10
    harness.perform(Tidy((), (), 1e12, None, ("old", "new"), ("new",)))
    assert [path.exists() for path in paths] == [False, True]
