"""What effects do outside; on real files and an in-memory broker."""

import hashlib
import os
from dataclasses import replace
from unittest.mock import Mock, call

import numpy as np
import pytest
from roost.chassis import writeback
from roost.chassis.transfer.blobs import clear_blob_messages
from roost.coordinator.adapters import model_cache as models_module
from roost.coordinator.core.aggregation.state import StrategyConfig
from roost.coordinator.core.effects import (
    SERVICE_EFFECTS,
    Average,
    DropOutgoing,
    DropSpools,
    FetchModel,
    FetchUpdate,
    FindLost,
    PublishModel,
    SendAlert,
    SpooledUpdate,
    Tidy,
)
from roost.coordinator.core.events import (
    AggregationFailed,
    AggregationSucceeded,
    BaseModelRead,
    BaseModelUnavailable,
    LostUpdatesFound,
    UpdateArrived,
    UpdateManifestArrived,
    UpdateUnreadable,
)
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.round.participants import StaleUpdateOrigin
from roost.protocol.round.formats.model import (
    Model,
    ModelFormat,
    digest,
    encode_model,
    encode_safetensors,
    parse_model,
)
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest

from tests.coordinator.adapter_harness import AdapterHarness, decode_payload
from tests.coordinator.system_harness import safetensors_model, update

BASE = "fl/models/global_model_v0"

SOURCE = (("source-topic", "fl/rounds/r/updates/a"),)
MODELS = {
    "json": b'{"w":[1.0,2.0],"b":0.5,"version":0,"kept":"x"}',
    "safetensors": safetensors_model(
        {"w": np.asarray([1, 2], "<f4"), "b": np.asarray(0.5, "<f4")},
        architecture="mlp",
        version="0",
    ),
}


def model_digest(content: bytes) -> str:
    """Return the digest of a model's bytes."""
    return digest(parse_model(content).tensors)


def test_every_effect_has_a_lane_and_a_performer(harness: AdapterHarness) -> None:
    """The core must also list every effect for the journal."""
    assert (
        {*harness.performers.table(), SendAlert}  # The entry point adds the alert sender.
        == set(SERVICE_EFFECTS)
        == set(CoordinatorCore(RetentionLimits()).effects)
    )
    manifest = Manifest(owner="a", sha256="ab" * 32, size=1)
    effects = (
        FetchModel("r", BASE, "d"),
        FetchUpdate("r", "a", manifest),
        FindLost(()),
        Average("r", BASE, "d", ()),
        PublishModel("r", "m", 1, 0, "d", binary=True),
        DropOutgoing("r"),
        DropSpools(()),
        Tidy((), (), 0.0),
    )
    lanes = [each.lane for each in effects]
    assert lanes == [
        "fetch",
        "intake/r:a",
        "lost",
        "average",
        "publish",
        "publish",
        "files",
        "files",
    ]


def test_blobs_lost_by_the_broker_are_detected_in_a_single_pass(harness: AdapterHarness) -> None:
    """ROUND-018."""
    offers = [FetchUpdate("r", who, harness.blob(who.encode(), who)) for who in ("a", "b", "c")]
    for message in clear_blob_messages(offers[1].manifest):
        harness.broker.route(message)
    assert harness.perform(FindLost(tuple(offers))) == [LostUpdatesFound(7.0, (offers[1],))]


@pytest.mark.parametrize("binary", [False, True])
def test_large_update_is_fetched_and_spooled(harness: AdapterHarness, binary: bool) -> None:
    payload = update("r", {"w": np.ones(100_000)}, 5, binary=binary)
    manifest = harness.blob(payload, "a")
    event = decode_payload(
        harness,
        "fml/updates",
        manifest.encode(),
        properties=SOURCE,
        content_type=MANIFEST_CONTENT_TYPE,
    )
    assert event == UpdateManifestArrived(5.0, "r", "a", manifest)
    (event, _) = harness.perform(FetchUpdate("r", "a", manifest))
    assert isinstance(event, UpdateArrived)
    assert harness.spooled() == [harness.spool.path(event.arrival.spool)]
    damaged = decode_payload(
        harness, "fml/updates", b"{}", properties=SOURCE, content_type=MANIFEST_CONTENT_TYPE
    )
    assert isinstance(damaged, UpdateUnreadable)


def test_missing_or_invalid_update_blob_is_rejected_and_not_spooled(
    harness: AdapterHarness,
) -> None:
    away = Manifest(owner="a", sha256="ab" * 32, size=10)
    (event, _) = harness.perform(FetchUpdate("r", "a", away))
    assert (event.refusal.name, event.sender) == ("blob_unavailable", "a")
    for content, reason in ((b"rubbish", "bad_update"), (b"", "bad_update")):
        (event, _) = harness.perform(FetchUpdate("r", "a", harness.blob(content, "a")))
        assert isinstance(event, UpdateUnreadable)
        assert event.refusal.name == reason
    assert not harness.spooled()


@pytest.mark.parametrize("owner", [None, "model-server"], ids=["inline", "blob"])
@pytest.mark.parametrize("form", MODELS)
def test_fetched_model_is_served_from_the_cache(
    harness: AdapterHarness, form: str, owner: str | None
) -> None:
    content = MODELS[form]
    harness.retain(BASE, content, owner)
    effect = FetchModel("r", BASE, model_digest(content))
    (event,) = harness.perform(effect)
    assert isinstance(event, BaseModelRead)
    assert event.tensors == (("b", ()), ("w", (2,)))
    harness.broker.forget()
    assert harness.perform(effect) == [event]
    arrival = decode_payload(
        harness, "fml/updates", update("r", {"w": [0, 0], "b": 0}, 1), properties=SOURCE
    ).arrival
    assert arrival.shapes == event.shapes


def test_model_not_matching_the_index_is_unavailable_and_not_cached(
    harness: AdapterHarness,
) -> None:
    effect = FetchModel("r", BASE, "ab" * 32)
    (event,) = harness.perform(effect)
    assert isinstance(event, BaseModelUnavailable)
    for content in (b"rubbish", MODELS["json"]):
        harness.retain(BASE, content)
        (event,) = harness.perform(effect)
        assert isinstance(event, BaseModelUnavailable)
        assert "340" in event.detail or "wrong_digest" in event.detail
    harness.retain(BASE, b"", "model-server")
    (event,) = harness.perform(effect)
    assert "the topic is empty" in event.detail
    assert harness.cached_models() == []


@pytest.mark.parametrize("form", MODELS)
def test_aggregate_has_the_format_of_the_base_model(harness: AdapterHarness, form: str) -> None:
    """A base model that is no longer cached is fetched again (ROUND-023)."""
    content = MODELS[form]
    harness.retain(BASE, content)
    summands = []
    for sender, samples in (("a", 1), ("b", 3)):
        payload = update("r", {"w": [float(samples), 0.0], "b": 1.0}, samples)
        source = (("source-topic", f"fl/rounds/r/updates/{sender}"),)
        arrival = decode_payload(harness, "fml/updates", payload, properties=source).arrival
        summands.append(SpooledUpdate(arrival.spool, samples))
    effect = Average("r", BASE, model_digest(content), tuple(summands))
    (event,) = harness.perform(effect)
    assert isinstance(event, AggregationSucceeded)
    made = parse_model(harness.models.path(event.digest).read_bytes())
    assert made.form == form
    assert made.tensors["w"].tolist() == [2.5, 0.0]
    assert made.tensors["w"].dtype == (np.float64 if form == "json" else np.float32)
    assert dict(made.metadata) == ({"kept": "x"} if form == "json" else {"architecture": "mlp"})
    assert harness.perform(effect) == [event], "twice does no harm"
    harness.spool.path(summands[0].spool).unlink()
    (event,) = harness.perform(effect)
    assert isinstance(event, AggregationFailed)
    assert event.refusal.name == "average_failed"


def test_overflowing_aggregate_fails_as_not_finite_and_leaves_no_file(
    harness: AdapterHarness,
) -> None:
    """ROUND-022."""
    base = Model(ModelFormat.SAFETENSORS, {"w": np.zeros(1, "<f2")}, {})
    content = encode_model(base)
    harness.retain(BASE, content)
    payload = update("r", {"w": [65_536.0]}, 2)
    arrival = decode_payload(harness, "fml/updates", payload, properties=SOURCE).arrival
    summand = SpooledUpdate(arrival.spool, 2)
    (event,) = harness.perform(Average("r", BASE, model_digest(content), (summand,)))
    assert isinstance(event, AggregationFailed)
    assert event.refusal.name == "not_finite"
    assert harness.cached_models() == [model_digest(content)]


@pytest.mark.parametrize("sign", [1, -1])
def test_values_that_overflow_f16_are_flagged(harness: AdapterHarness, sign: int) -> None:
    """Overflow starts half a step above the largest float16 value."""
    numbers = {
        "most": [0.0, sign * 65_519.996],
        "over": [0.0, sign * 65_520.0],
        "half": sign * 1e5,
        "none": [[]],
    }
    for name, listed in numbers.items():
        with np.errstate(over="ignore"):
            finite = np.isfinite(np.asarray(listed, "<f8").astype("<f2")).all()
        assert finite == (name not in {"over", "half"})
    arrival = decode_payload(
        harness, "fml/updates", update("r", numbers, 1), properties=SOURCE
    ).arrival
    assert arrival.beyond_f16 == ("half", "over")
    base = {"over": np.zeros(2, "<f2"), "most": np.zeros(2, "<f4")}
    content = safetensors_model(base, version="0")
    harness.retain(BASE, content)
    (event,) = harness.perform(FetchModel("r", BASE, model_digest(content)))
    assert event.f16 == ("over",)
    wide = {"over": np.asarray([1e6, 0], "<f4"), "fits": np.asarray([65_504.0], "<f2")}
    arrival = decode_payload(
        harness, "fml/updates", update("r", wide, 1, binary=True), properties=SOURCE
    ).arrival
    assert arrival.beyond_f16 == ("over",)


def test_a_base_that_cannot_be_opened_is_unavailable(harness: AdapterHarness) -> None:
    harness.models.path("ab" * 32).mkdir()
    (event,) = harness.perform(FetchModel("r", BASE, "ab" * 32))
    assert isinstance(event, BaseModelUnavailable)


def test_corrupt_cached_base_model_is_fetched_again_and_synced(
    harness: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a power loss would block every later round on this model."""
    synced: list[str] = []
    monkeypatch.setattr(models_module, "sync", lambda path: synced.append(path.name))
    content = MODELS["safetensors"]
    harness.retain(BASE, content)
    effect = FetchModel("r", BASE, model_digest(content))
    harness.models.path(effect.digest).write_bytes(bytes(len(content)))
    (event,) = harness.perform(effect)
    assert isinstance(event, BaseModelUnavailable)
    assert synced == []
    (event,) = harness.perform(effect)
    assert isinstance(event, BaseModelRead)
    assert synced == [harness.models.incoming_path("r").name]


def test_cleanup_deletes_only_old_unreferenced_updates_and_models(harness: AdapterHarness) -> None:
    harness.perform(Tidy((), (), 1e12))
    for round_id in ("old", "kept"):
        source = (("source-topic", f"fl/rounds/{round_id}/updates/a"),)
        decode_payload(harness, "fml/updates", update(round_id, {"w": [1]}, 1), properties=source)
    for name in ("aa", "bb"):
        harness.models.path(name).write_bytes(b"x")
    harness.perform(Tidy((), (), 1.0))
    assert len(harness.spooled()) == 2, "all of it is newer than that"
    harness.perform(Tidy(("kept",), ("aa",), 1e12))
    assert [path.parent.name for path in harness.spooled()] == ["kept"]
    assert harness.cached_models() == ["aa"]
    harness.perform(Tidy((), None, 1e12))
    assert harness.cached_models() == ["aa"]


def test_cleanup_deletes_orphaned_spool_files_of_a_killed_process(harness: AdapterHarness) -> None:
    """Redelivery after a crash leaves a second copy of the update on disk."""
    for round_id in ("r", "r", "gone"):
        source = (("source-topic", f"fl/rounds/{round_id}/updates/a"),)
        decode_payload(harness, "fml/updates", update(round_id, {"w": [1]}, 1), properties=source)
    first, second = (path for path in harness.spooled() if path.parent.name == "r")
    half = first.with_name(".a.part")
    half.write_bytes(b"half of it")
    counts = (f"r/{second.name}",)
    harness.perform(Tidy(("r", "gone"), (), 1.0, counts))
    assert len(harness.spooled()) == 4, "all of it is newer than that"
    harness.perform(Tidy(("r", "gone"), (), 1e12, counts))
    assert harness.spooled() == [second]
    assert not half.exists()


def test_temporary_files_are_deleted_on_restart_but_not_by_cleanup(harness: AdapterHarness) -> None:
    working = [harness.spool.temporary_path(), harness.models.incoming_path("r")]
    for path in working:
        path.write_bytes(b"half of it")
        os.utime(path, (1.0, 1.0))
        os.utime(path.parent, (1.0, 1.0))
    harness.perform(Tidy((), (), 1e12))
    assert all(path.exists() for path in working)
    AdapterHarness(harness.folder)
    assert not any(path.exists() for path in working)


def test_cache_hit_protects_a_model_from_cleanup(harness: AdapterHarness) -> None:
    content = MODELS["json"]
    path = harness.models.path(model_digest(content))
    path.write_bytes(content)
    os.utime(path, (1.0, 1.0))
    harness.perform(FetchModel("r", BASE, path.name))
    harness.perform(Tidy((), (), 1e9))
    assert path.exists()


def test_aggregate_exceeding_the_json_size_limit_fails_the_round(
    harness: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the unreadable model was resent forever (MODEL-002)."""
    monkeypatch.setattr("roost.coordinator.adapters.model_cache.MAX_JSON_BYTES", 300_000)
    base = b'{"w":[' + b",".join([b"0"] * 20_000) + b'],"b":0}'
    harness.retain(BASE, base)
    payload = update("r", {"w": np.full(20_000, 1 / 3), "b": np.asarray(0.5)}, 2, binary=True)
    arrival = decode_payload(harness, "fml/updates", payload, properties=SOURCE).arrival
    summand = SpooledUpdate(arrival.spool, 2)
    (event,) = harness.perform(Average("r", BASE, model_digest(base), (summand,)))
    assert isinstance(event, AggregationFailed)
    assert event.refusal.name == "bad_model"
    assert "use safetensors" in event.detail
    assert harness.cached_models() == [model_digest(base)]


def test_strategy_overflow_fails_the_round_and_names_the_largest_update(
    harness: AdapterHarness,
) -> None:
    """ROUND-033."""
    base = encode_safetensors({"w": np.full(2, 30_000, "<f2")}, {})
    harness.retain(BASE, base)
    payloads = (update("r", {"w": np.full(2, each, "<f2")}, 1, binary=True) for each in (1, 6e4))
    arrivals = [
        decode_payload(harness, "fml/updates", each, properties=SOURCE).arrival for each in payloads
    ]
    summands = tuple(SpooledUpdate(each.spool, n) for each, n in zip(arrivals, (1, 9), strict=True))
    by = StrategyConfig("fedavgm", {"lr": 2.0})
    (event,) = harness.perform(Average("r", BASE, model_digest(base), summands, by))
    assert isinstance(event, AggregationFailed)
    assert event.detail == (
        "the result of strategy 'fedavgm' for tensor 'w' is not finite: it overflows the dtype, "
        "whose maximum is 65504; the update from a has the largest value, 6e+04. "
        "Lower the learning rate or check the data."
    )
    assert harness.cached_models() == [model_digest(base)]


def test_unexpected_aggregation_error_is_reported_as_a_failure(
    harness: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An aggregating round has no other way to finish (ROUND-033)."""

    def average(*_: object, **_options: object) -> str:
        raise MemoryError("40 MB")

    harness.retain(BASE, MODELS["json"])
    monkeypatch.setattr(harness.models, "aggregate", average)
    (event,) = harness.perform(Average("r", BASE, model_digest(MODELS["json"]), ()))
    assert isinstance(event, AggregationFailed)
    assert (event.refusal.name, event.detail) == ("average_failed", "MemoryError: 40 MB")


def test_strategy_receives_metrics_and_reports_whether_state_was_resumed(
    harness: AdapterHarness,
) -> None:
    """A strategy that is no longer available fails the round."""
    content = MODELS["safetensors"]
    harness.retain(BASE, content)
    payload = update("r", {"w": [3.0, 0.0], "b": 1.0}, 5, metrics={"loss": 0.5})
    arrival = decode_payload(harness, "fml/updates", payload, properties=SOURCE).arrival
    summands = (SpooledUpdate(arrival.spool, 5, arrival.metrics),)
    effect = Average("r", BASE, model_digest(content), summands, StrategyConfig("fedavgm"))
    (first,) = harness.perform(effect)
    assert first.resumed is False
    assert harness.perform(effect) == [first], "twice does no harm"
    (second,) = harness.perform(replace(effect, base_digest=first.digest))
    assert second.resumed is True
    (median,) = harness.perform(replace(effect, averaging=StrategyConfig("median")))
    assert median.resumed is None
    (gone,) = harness.perform(replace(effect, averaging=StrategyConfig("gone")))
    assert (gone.refusal.name, gone.detail[:23]) == ("bad_policy", "unknown strategy 'gone'")
    harness.perform(Tidy((), None, 1e12, None, (first.digest,)))
    assert len(list((harness.folder / "models" / "states").iterdir())) == 1


def test_stale_update_delta_is_applied_to_the_current_base(harness: AdapterHarness) -> None:
    """The update's original base model is fetched again if it is no longer cached."""
    old, now = b'{"w":[1.0]}', b'{"w":[5.0]}'
    later = "fl/models/global_model_v3"
    harness.retain(BASE, old)
    harness.retain(later, now)
    arrival = decode_payload(
        harness, "fml/updates", update("r", {"w": [3.0]}, 5), properties=SOURCE
    ).arrival
    late = SpooledUpdate(arrival.spool, 5, late=StaleUpdateOrigin(3, BASE, model_digest(old)))
    (event,) = harness.perform(Average("r-4", later, model_digest(now), (late,)))
    assert parse_model(harness.models.path(event.digest).read_bytes()).tensors["w"].tolist() == [
        6.0
    ]


def test_aggregation_reuses_the_page_cache_and_writes_back_early(
    harness: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The inputs become evictable only afterwards, and the new model does not."""
    content, hint = MODELS["safetensors"], Mock()
    harness.retain(BASE, content)
    payload = update("r", {"w": [1.0, 0.0], "b": 1.0}, 1)
    source = (("source-topic", "fl/rounds/r/updates/a"),)
    spool = decode_payload(harness, "fml/updates", payload, properties=source).arrival.spool
    harness.spool.cold_files = Mock()
    monkeypatch.setattr(writeback, "STEP_BYTES", 1)
    monkeypatch.setattr(writeback, "_submit_hint", hint)
    harness.perform(Average("r", BASE, model_digest(content), (SpooledUpdate(spool, 1),)))
    base = harness.models.path(model_digest(content))
    assert harness.spool.cold_files.mock_calls == [
        call.make_room(base.stat().st_size),
        call.add([harness.spool.path(spool), base]),
    ]
    hint.assert_called()


def test_models_with_the_same_initial_tensors_keep_their_metadata(harness: AdapterHarness) -> None:
    payload = update("r", {"w": [3.0]}, 1)
    spool = decode_payload(harness, "fml/updates", payload, properties=SOURCE).arrival.spool
    for name in ("first", "second"):
        content = safetensors_model({"w": np.ones(1, "<f4")}, schema=name)
        topic, sha256 = f"fl/models/{name}_v0", hashlib.sha256(content).hexdigest()
        harness.retain(topic, content)
        effect = Average("r", topic, model_digest(content), (SpooledUpdate(spool, 1),))
        (event,) = harness.perform(replace(effect, base_sha256=sha256))
        assert harness.models.layout(event.digest).metadata["schema"] == name
