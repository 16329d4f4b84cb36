"""The model server's adapters on real files and an in-memory broker."""

import itertools
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.blobs import BlobFolder, blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.model_server.adapters import effect_handlers, model_files, submissions
from roost.model_server.adapters.effect_handlers import EffectHandlers
from roost.model_server.adapters.message_decoding import SUBSCRIPTIONS, MessageDecoder
from roost.model_server.adapters.model_files import ModelFiles
from roost.model_server.core.effects import (
    SERVICE_EFFECTS,
    Clear,
    DropIncoming,
    FetchSubmission,
    OfferBlob,
    PublishCopy,
    PublishIndex,
    Quantize,
    Refresh,
    Refuse,
    Release,
    SendInformation,
    Tidy,
)
from roost.model_server.core.events import (
    BrokerRepublished,
    CopyPublished,
    ExperimentStateReceived,
    InvalidModelSubmitted,
    ModelManifestArrived,
    ModelSubmitted,
    PublishFailed,
    QuantizedCopyRequested,
    RetainedIndexReceived,
    RoundStateReceived,
    VersionDamaged,
    VersionReleased,
)
from roost.model_server.core.handle import ModelServerCore
from roost.model_server.core.states import Version, recovered_file_name
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model
from roost.protocol.round.formats.tensorfile import UPDATE_DTYPES, read_layout, view
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    RoundStart,
    RoundState,
    RoundStatus,
)
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest
from roost.wire.refusal import RejectedError

from tests.support.memory_broker import MemoryBroker
from tests.support.tensor_files import widen_to_f32

from .world import CoreHarness

JSON = b'{"w":[1.0,2.0],"b":0.5,"version":3,"parent":2,"publish_id":"r","name":"m"}'
BINARY = encode_safetensors(
    {"w": np.ones(2, "<f4")}, {"version": "3", "parent": "2", "publish_id": "r", "name": "m"}
)
LARGE = encode_safetensors({"w": np.arange(300_000, dtype="<f4")}, {"name": "m"})


class AdapterHarness:
    """The adapters over a folder and an in-memory broker."""

    def __init__(self, folder: Path, blobs: BlobFolder | None = None) -> None:
        counter = itertools.count()
        self.broker = MemoryBroker()
        session = self.session = self.broker.session()
        session.start()
        self.files = ModelFiles(folder, lambda: str(next(counter)))
        self.performers = EffectHandlers(
            session, RetainedFetcher(session), self.files, lambda: 7.0, blobs
        )
        self.decode = MessageDecoder(self.files)
        self.folder = folder

    def restarted(self) -> "AdapterHarness":
        """Return the adapters of the next process."""
        later = AdapterHarness(self.folder)
        later.broker = self.broker
        session = later.session = self.broker.session()
        session.start()
        later.performers = EffectHandlers(
            session, RetainedFetcher(session), later.files, lambda: 7.0
        )
        return later

    def perform(self, effect: Any) -> list[Any]:
        """Perform one effect."""
        return list(self.performers.table()[type(effect)](effect) or ())

    def publish(self, payload: bytes, **more: Any) -> Any:
        """Decode a publish request."""
        return self.decode(ReceivedMessage("fl/models/publish", payload, **more), 5.0)

    def version(self, payload: bytes, number: int = 0) -> tuple[Release, Version]:
        """Submit a model, and return the effect that releases it."""
        version = self.version_of(self.publish(payload), number)
        return Release(version, retained=True), version

    @staticmethod
    def version_of(event: ModelSubmitted, number: int = 0) -> Version:
        """Return the version that the core makes of a model."""
        return Version(
            name="m",
            version=number,
            topic=f"fl/models/m_v{number}",
            digest=event.digest,
            sha256=event.sha256,
            size=event.size,
            form=event.form,
            parent=None,
            publish_id="r",
            file=event.file,
            blake3=event.blake3,
        )

    def blob(self, payload: bytes) -> Manifest:
        """Offer a blob."""
        path = self.folder / "blob"
        path.write_bytes(payload)
        manifest = build_manifest("somebody", path)
        for message in blob_messages(manifest, path):
            self.broker.route(message)
        return manifest

    def incoming(self) -> list[str]:
        """Return the names of the incoming files."""
        return sorted(path.name for path in (self.folder / "incoming").iterdir())

    def topics(self) -> list[str]:
        """Return the retained topics, blobs by their owner."""
        return sorted(
            {
                topic.split("/")[1] if topic.startswith("blobs") else topic
                for topic in self.broker.retained
            }
        )


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AdapterHarness:
    """Return adapters that do not wait long for what is not there."""
    monkeypatch.setattr(submissions, "FETCH_TIMEOUT_S", 0.05)
    monkeypatch.setattr(effect_handlers, "COPY_TIMEOUT_S", 0.05)
    monkeypatch.setattr(effect_handlers, "SEND_TIMEOUT_S", 0.05)
    return AdapterHarness(tmp_path)


def test_state_topics_are_subscribed_before_request_topics() -> None:
    """The base models in use must be known before requests are handled."""
    assert [row.filter for row in SUBSCRIPTIONS] == [
        "fl/experiments/+/state",
        "fl/rounds/+/state",
        "blobs/model-server/+/manifest",
        "fl/models/index",
        "fl/models/publish",
        "fl/rounds/start",
    ]


def test_every_effect_has_a_lane_and_a_performer(bench: AdapterHarness) -> None:
    performed = {*bench.performers.table(), SendInformation}  # The alert dispatcher performs that.
    assert performed == set(SERVICE_EFFECTS) == set(ModelServerCore.effects)
    _, version = bench.version(JSON)
    effects = (
        FetchSubmission(Manifest(owner="a", sha256="ab" * 32, size=1)),
        Release(version),
        OfferBlob(version),
        PublishIndex("{}"),
        Clear((version,)),
        Refresh((), "{}", blobs=True),
        Refuse(0.0, ""),
        DropIncoming("f"),
        Tidy((), 0.0),
    )
    lanes = [each.lane for each in effects]
    assert lanes == [
        "intake/operator/short",
        "models",
        "chunks",
        *["models"] * 3,
        "refuse",
        "files",
        "files",
    ]


@pytest.mark.parametrize(("payload", "form"), [(JSON, "json"), (BINARY, "safetensors")])
def test_submitted_model_is_written_to_disk_before_its_event(
    bench: AdapterHarness, payload: bytes, form: str
) -> None:
    event = bench.publish(payload)
    assert isinstance(event, ModelSubmitted)
    assert (event.label.name, event.label.version, event.label.parent) == ("m", 3, 2)
    assert event.form == form
    assert event.digest == digest(parse_model(payload).tensors)
    path = bench.folder / "incoming" / event.file
    assert path.read_bytes() == payload
    assert path.stat().st_mtime == event.at == 5.0, "by which it is tidied (WIRE-068)"
    bench.perform(DropIncoming(event.file))
    bench.perform(DropIncoming(event.file))
    assert bench.incoming() == []


@pytest.mark.parametrize(
    "payload", [b"", b"{}", b"rubbish", b'{"w":[NaN]}', b'{"w":1,"version":-1}']
)
def test_invalid_model_is_rejected_and_leaves_no_file(
    bench: AdapterHarness, payload: bytes
) -> None:
    assert isinstance(bench.publish(payload), InvalidModelSubmitted)
    (event,) = bench.perform(FetchSubmission(bench.blob(payload)))
    assert isinstance(event, InvalidModelSubmitted)
    assert bench.incoming() == []


def test_a_retained_request_is_refused(bench: AdapterHarness) -> None:
    """It would come again after every reconnect."""
    event = bench.publish(JSON, retain=True)
    assert isinstance(event, InvalidModelSubmitted)
    assert event.refusal.name == "retained_order"


def test_model_submitted_by_manifest_is_downloaded(bench: AdapterHarness) -> None:
    manifest = bench.blob(LARGE)
    event = bench.publish(manifest.encode(), content_type=MANIFEST_CONTENT_TYPE)
    assert event == ModelManifestArrived(5.0, manifest)
    (event,) = bench.perform(FetchSubmission(manifest))
    assert isinstance(event, ModelSubmitted)
    assert (event.size, event.sha256) == (len(LARGE), manifest.sha256)
    (again,) = bench.perform(FetchSubmission(manifest))
    assert bench.incoming() == sorted([event.file, again.file]), "none replaces another"
    away = manifest.model_copy(update={"sha256": "ab" * 32})
    (event,) = bench.perform(FetchSubmission(away))
    assert event.refusal.name == "blob_unavailable"
    event = bench.publish(b"{}", content_type=MANIFEST_CONTENT_TYPE)
    assert isinstance(event, InvalidModelSubmitted)


def test_scores_beside_a_model_join_its_label_but_not_its_file(bench: AdapterHarness) -> None:
    """MODEL-110."""
    properties = (("scores", '{"metrics": {"loss": 0.5}, "parent_evaluation": {"loss": 0.7}}'),)
    offer = bench.publish(
        bench.blob(LARGE).encode(), content_type=MANIFEST_CONTENT_TYPE, properties=properties
    )
    (fetched,) = bench.perform(FetchSubmission(offer.manifest, offer.scores))
    for event, content in ((bench.publish(JSON, properties=properties), JSON), (fetched, LARGE)):
        assert (event.label.metrics, event.label.parent_evaluation) == (
            {"loss": 0.5},
            {"loss": 0.7},
        )
        assert event.size == len(content)
    assert isinstance(bench.publish(JSON, properties=(("scores", "[]"),)), InvalidModelSubmitted)


def test_round_state_yields_its_base_model_only_while_open(bench: AdapterHarness) -> None:
    """MODEL-035."""
    for status, base in ((RoundStatus.OPEN, "fl/models/m_v1"), (RoundStatus.FAILED, None)):
        state = RoundState(
            round_id="r",
            state=status,
            model_uri="fl/models/m_v1",
            retain_models=(),
            k_of_n=1,
            participants=1,
            updates=0,
        )
        event = bench.decode(ReceivedMessage("fl/rounds/r/state", state.encode()), 5.0)
        assert event == RoundStateReceived(5.0, "r", base)
    assert bench.decode(ReceivedMessage("fl/rounds/r/state"), 5.0) == RoundStateReceived(
        5.0, "r", None
    )
    assert bench.decode(ReceivedMessage("fl/rounds/a b/state"), 5.0) is None
    with pytest.raises(RejectedError):
        bench.decode(ReceivedMessage("fl/rounds/r/state", b"{}"), 5.0)


def test_experiment_state_yields_its_base_model_only_while_active(bench: AdapterHarness) -> None:
    """MODEL-035."""
    told = {"rounds": 3, "rounds_completed": 1, "model_topic": "fl/models/m_v1"}
    topic = "fl/experiments/e/state"
    for status, base in ((ExperimentStatus.STOPPING, "fl/models/m_v1"), ("failed", None)):
        state = ExperimentState(experiment_id="e", state=ExperimentStatus(status), **told)
        event = bench.decode(ReceivedMessage(topic, state.encode()), 5.0)
        assert event == ExperimentStateReceived(5.0, "e", base)
    assert bench.decode(ReceivedMessage(topic), 5.0) == ExperimentStateReceived(5.0, "e", None)
    assert bench.decode(ReceivedMessage("fl/experiments/a b/state"), 5.0) is None


@pytest.mark.parametrize("payload", [JSON, BINARY], ids=["json", "safetensors"])
def test_small_model_is_retained_inline_and_cleared_idempotently(
    bench: AdapterHarness, payload: bytes
) -> None:
    release, version = bench.version(payload)
    for _ in range(2):
        assert bench.perform(release) == [VersionReleased(7.0, "m", 0)]
    assert bench.broker.retained["fl/models/m_v0"].payload == payload
    assert bench.files.path(version).read_bytes() == payload
    assert bench.incoming() == []
    bench.perform(Clear((version,)))
    bench.perform(Clear((version,)))
    assert bench.topics() == []
    assert not bench.files.path(version).exists()


def test_a_large_model_is_retained_as_a_manifest(bench: AdapterHarness) -> None:
    """It announces chunks and on-demand transfers (MODEL-004)."""
    release, version = bench.version(LARGE)
    bench.perform(release)
    bench.perform(OfferBlob(version))
    message = bench.broker.retained["fl/models/m_v0"]
    assert message.content_type == MANIFEST_CONTENT_TYPE
    manifest = Manifest.decode(message.payload)
    assert (manifest.owner, manifest.size) == ("model-server", len(LARGE))
    assert (manifest.v, manifest.on_demand, manifest.retained) == (1, True, True)


def test_release_shares_the_blob_locally_before_chunks_are_published(tmp_path: Path) -> None:
    """BLOB-016."""
    bench = AdapterHarness(tmp_path, BlobFolder(tmp_path / "blobs"))
    release, version = bench.version(LARGE)
    bench.perform(release)
    assert [each.topic for each in bench.broker.published] == ["fl/models/m_v0"]
    assert len(list((tmp_path / "blobs").iterdir())) == 1
    for process in (bench, bench.restarted()):
        process.broker.published.clear()
        process.perform(OfferBlob(version))
        names = [each.topic.rpartition("/")[2] for each in process.broker.published]
        assert names == ["manifest", *map(str, range(5)), "manifest"]


def test_clear_removes_topics_then_chunks_then_manifest_then_file(bench: AdapterHarness) -> None:
    """This order leaves no orphan chunks and loses nothing if the broker is offline.

    MODEL-033, MODEL-061.
    """
    release, version = bench.version(LARGE)
    bench.perform(release)
    bench.session.stop()
    (event,) = bench.perform(Clear((version,)))
    assert isinstance(event, PublishFailed)
    assert bench.files.path(version).is_file(), "its topic is not cleared yet"
    bench.session.start()
    bench.broker.published.clear()
    bench.perform(Clear((version,)))
    assert bench.topics() == []
    assert not bench.files.path(version).exists()
    cleared = [each.topic for each in bench.broker.published]
    assert cleared[:2] == ["fl/models/m_v0", "fl/models/I8/m_v0"]
    assert cleared[-1] == f"blobs/model-server/{version.sha256}/manifest"
    assert len(cleared) > 3


def test_only_the_retained_index_is_decoded() -> None:
    """A live index message is this server's own echo (MODEL-036)."""
    decode: Any = MessageDecoder
    decoded = decode(None)
    kept = ReceivedMessage("fl/models/index", b'{"v":1}', retain=True)
    assert decoded(kept, 5.0) == RetainedIndexReceived(5.0, '{"v":1}')
    assert decoded(ReceivedMessage("fl/models/index", b'{"v":1}'), 5.0) is None
    assert decoded(ReceivedMessage("fl/models/index", b"\xff", retain=True), 5.0).text == "\ufffd"


def test_refresh_republishes_all_versions_with_the_index_last(bench: AdapterHarness) -> None:
    """A refresh sends no chunks, which are reconciled separately (MODEL-036)."""
    (small, one), (large, two) = bench.version(JSON, 0), bench.version(LARGE, 1)
    bench.perform(small)
    bench.perform(large)
    bench.perform(PublishIndex('{"v":1}'))
    kept = dict(bench.broker.retained)
    bench.broker.published.clear()
    assert "fl/models/index" in kept, "whoever comes later reads it, too"
    assert bench.perform(Refresh((one, two), '{"v":1}', blobs=False)) == [BrokerRepublished(7.0)]
    assert [each.topic for each in bench.broker.published] == [
        "fl/models/m_v0",
        "fl/models/m_v1",
        "fl/models/index",
    ]
    bench.broker.forget()
    bench.broker.published.clear()
    bench.perform(Refresh((one, two), '{"v":1}', blobs=True, retained=(two.sha256,)))
    assert bench.broker.retained == kept
    assert bench.broker.published[-1].topic == "fl/models/index"


@pytest.mark.parametrize("kind", [Release, PublishIndex, Refresh, Clear])
def test_effects_fail_without_queueing_while_the_broker_is_offline(
    bench: AdapterHarness, kind: type[Any]
) -> None:
    """MODEL-052."""
    release, version = bench.version(JSON)
    effects = {
        Release: release,
        PublishIndex: PublishIndex("{}"),
        Refresh: Refresh((), "{}", blobs=True),
        Clear: Clear((version,)),
    }
    bench.session.stop()
    (event,) = bench.perform(effects[kind])
    assert isinstance(event, PublishFailed)
    assert "connecting to the broker" in event.why
    bench.session.start()
    assert bench.broker.published == []


@pytest.mark.parametrize("kind", [Release, Refresh, Clear])
def test_disk_error_gives_a_retryable_publish_failure(
    bench: AdapterHarness, monkeypatch: pytest.MonkeyPatch, kind: type[Any]
) -> None:
    """MODEL-052."""
    release, version = bench.version(JSON)
    if kind is not Release:
        bench.perform(release)
    effects = {
        Release: release,
        Refresh: Refresh((version,), "{}", blobs=True),
        Clear: Clear((version,)),
    }

    def full(_version: Version) -> Path:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(bench.files, "path", full)
        (event,) = bench.perform(effects[kind])
    assert isinstance(event, PublishFailed)
    assert "No space left" in event.why
    (event,) = bench.perform(effects[kind])
    assert not isinstance(event, PublishFailed)


def test_files_and_directories_are_synced_before_publishing(
    bench: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """MODEL-033."""
    synced: list[str] = []
    monkeypatch.setattr(model_files, "sync", lambda path: synced.append(path.name))
    release, version = bench.version(JSON)
    assert sorted(synced) == sorted([version.file, "incoming"])  # side by side
    synced.clear()
    monkeypatch.setattr(bench.performers, "_send", lambda _messages: synced.append("told"))
    bench.perform(release)
    assert synced == ["models", "told"]
    synced.clear()
    copy = bench.files.temporary_path()
    copy.write_bytes(JSON)
    bench.files.restore(version, copy)
    assert synced == [copy.name, "models"]


@pytest.mark.parametrize("damage", ["missing", "torn"])
def test_damaged_file_is_restored_from_the_broker(bench: AdapterHarness, damage: str) -> None:
    """MODEL-053."""
    versions = []
    for number, payload in enumerate([JSON, LARGE]):
        release, version = bench.version(payload, number)
        bench.perform(release)
        if payload is LARGE:
            bench.perform(OfferBlob(version))
        versions.append(version)
        path = bench.files.path(version)
        if damage == "missing":
            path.unlink()
        else:
            path.write_bytes(payload[:-1])
    later = bench.restarted()
    assert later.perform(Refresh(tuple(versions), "{}", blobs=True)) == [BrokerRepublished(7.0)]
    assert [later.files.path(each).read_bytes() for each in versions] == [JSON, LARGE]
    assert later.incoming() == []


@pytest.mark.parametrize("copy", ["none", "damaged", "no manifest"])
def test_damaged_file_is_reported_and_only_intact_versions_are_published(
    bench: AdapterHarness, copy: str
) -> None:
    """MODEL-053."""
    (small, one), (large, two) = bench.version(JSON, 0), bench.version(BINARY, 1)
    bench.perform(small)
    bench.perform(large)
    bench.files.path(one).write_bytes(b"torn")
    bench.broker.forget()
    if copy == "damaged":
        bench.broker.route(Publish("fl/models/m_v0", b"also", retain=True))
    elif copy == "no manifest":
        torn = Publish("fl/models/m_v0", b"{", retain=True, content_type=MANIFEST_CONTENT_TYPE)
        bench.broker.route(torn)
    bench.broker.published.clear()
    later = bench.restarted()
    refreshed, spoiled = later.perform(Refresh((one, two), "{}", blobs=True))
    assert refreshed == BrokerRepublished(7.0)
    assert (spoiled.name, spoiled.version) == ("m", 0)
    assert "m_v0.json" in spoiled.why
    whole = ["fl/models/m_v1", "fl/models/index"]
    assert [each.topic for each in later.broker.published] == whole
    again = later.perform(Refresh((two, one), "{}", blobs=True))
    assert again == [BrokerRepublished(7.0), spoiled], "it is no better the second time"
    assert [each.topic for each in later.broker.published] == whole * 2
    assert later.incoming() == []


def test_large_file_is_hashed_once_per_process(
    bench: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """MODEL-053."""
    hashed: list[str] = []

    def note(path: Path, _manifest: Manifest) -> bool:
        hashed.append(path.name)
        return True

    monkeypatch.setattr(model_files, "_matches", note)
    (event,) = bench.perform(FetchSubmission(bench.blob(LARGE)))
    version = bench.version_of(event)
    assert bench.perform(Release(version)) == [VersionReleased(7.0, "m", 0)]
    assert hashed == []
    bench.restarted().perform(Release(version))
    assert hashed == [bench.files.path(version).name]


def test_a_version_whose_file_was_lost_is_not_released(bench: AdapterHarness) -> None:
    """A loss of power can take a file whose store entry survived (MODEL-053)."""
    release, _ = bench.version(JSON)
    (bench.folder / "incoming" / release.version.file).unlink()
    (event,) = bench.perform(release)
    assert isinstance(event, VersionDamaged)
    assert "is missing" in event.why
    assert bench.topics() == []


def test_full_disk_rejects_a_blob_with_no_disk_space(
    bench: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the effect raised, and the blob stayed marked as downloading."""
    manifest = bench.blob(LARGE)
    with monkeypatch.context() as patched:

        def full(*_args: Any, **_options: Any) -> None:
            raise OSError(28, "No space left on device")

        patched.setattr(bench.files, "read", full)
        (event,) = bench.perform(FetchSubmission(manifest))
    assert (event.refusal.name, event.sha256) == ("no_disk_space", manifest.sha256)
    assert "No space left" in event.detail


def test_full_disk_leaves_no_partial_model_file(
    bench: AdapterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """WIRE-067."""
    path = bench.files.temporary_path()
    path.symlink_to("/dev/full")
    monkeypatch.setattr(bench.files, "temporary_path", lambda: path)
    with pytest.raises(OSError, match="No space left"):
        bench.publish(JSON)
    assert bench.incoming() == []


def test_fatal_effect_from_an_earlier_process_is_ignored(bench: AdapterHarness) -> None:
    """Its cause may have been fixed since (MODEL-051)."""
    told: list[str] = []
    bench.session.on_fatal = told.append
    bench.perform(Refuse(6.0, "earlier"))
    bench.perform(Refuse(7.0, "now"))
    assert told == ["now"]


def test_cleanup_deletes_only_unreferenced_files_from_before_startup(bench: AdapterHarness) -> None:
    event = bench.publish(JSON)
    old = bench.folder / "incoming" / "old"
    old.write_bytes(b"x")
    os.utime(old, (1.0, 1.0))
    bench = bench.restarted()
    bench.perform(Tidy(("old",), 2.0))
    assert bench.incoming() == [event.file, "old"]
    bench.perform(Tidy((), 2.0))
    assert bench.incoming() == [event.file]


def test_cleanup_spares_a_download_that_arrives_with_an_old_time(bench: AdapterHarness) -> None:
    """A partial file that was complete before a restart keeps its time when it is moved."""
    path = bench.files.download_path(bench.blob(LARGE))
    path.write_bytes(LARGE)
    os.utime(path, (1.0, 1.0))
    bench.perform(Tidy((), 2.0))
    assert path.exists()


@pytest.mark.parametrize("is_cleanup_first", [True, False])
@pytest.mark.parametrize("is_damaged", [False, True])
def test_an_uncommitted_download_is_reused_if_intact(
    bench: AdapterHarness, is_damaged: bool, is_cleanup_first: bool
) -> None:
    """MODEL-039."""
    manifest = bench.blob(LARGE)
    (lost,) = bench.perform(FetchSubmission(manifest))
    path = (bench.folder / "incoming" / lost.file).rename(
        bench.folder / "incoming" / f"earlier-{lost.file}"
    )
    if is_damaged:
        path.write_bytes(LARGE[:-1] + b"\xff")
    else:
        bench.broker.retained.clear()
    os.utime(path, (1.0, 1.0))
    bench, cleanup = bench.restarted(), Tidy((recovered_file_name(manifest.digest),), 2.0)
    effects = [cleanup, FetchSubmission(manifest)][:: 1 if is_cleanup_first else -1]
    (event,) = [event for effect in effects for event in bench.perform(effect)]
    assert bench.incoming() == [event.file]
    assert (bench.folder / "incoming" / event.file).read_bytes() == LARGE


@pytest.mark.parametrize("payload", [JSON, BINARY, LARGE])
def test_quantized_copy_is_created_on_request_and_lasts_as_long_as_its_version(
    bench: AdapterHarness, payload: bytes
) -> None:
    """MODEL-005."""
    start = RoundStart(
        round_id="r", model_uri="fl/models/I8/m_v0", task_wasm_image="oci://x", participants=("a",),
        k_of_n=1, update_type="I8",
    )  # fmt: skip
    event = bench.decode(ReceivedMessage("fl/rounds/start", start.encode()), 5.0)
    assert event == QuantizedCopyRequested(5.0, "fl/models/m_v0")
    release, version = bench.version(payload)
    bench.perform(release)
    (created,) = bench.perform(Quantize(version))
    version = replace(version, quantized=created.manifest)
    assert bench.perform(PublishCopy(version, created.file)) == [
        CopyPublished(7.0, version, created.manifest)
    ]
    fetcher, file = RetainedFetcher(bench.session), bench.folder / "fetched"
    fetcher.fetch_payload("fl/models/I8/m_v0", 1.0, file)
    found = file.read_bytes()
    if payload is JSON:
        assert found == JSON
    else:
        (entry,) = read_layout(found, UPDATE_DTYPES).entries
        assert (entry.dtype, entry.shape) == ("|i1", np.shape(parse_model(payload).tensors["w"]))
        numbers = view(widen_to_f32(found), read_layout(widen_to_f32(found)).entries[0])
        whole = parse_model(payload).tensors["w"]
        assert np.abs(numbers - whole).max() <= np.abs(whole).max() / 127 / 2 * 1.001
    bench.broker.retained.clear()
    bench.restarted().perform(Refresh((version,), "{}", blobs=True))
    fetcher.fetch_payload("fl/models/I8/m_v0", 1.0, file)
    assert file.read_bytes() == found
    bench.perform(Clear((version,)))
    assert not bench.broker.retained.keys() - {"fl/models/index"}
    assert not list((bench.folder / "models").iterdir())


def test_unquantized_or_malformed_round_start_requests_no_copy(bench: AdapterHarness) -> None:
    start = RoundStart(
        round_id="r", model_uri="fl/models/m_v0", task_wasm_image="oci://x", participants=("a",),
        k_of_n=1,
    )  # fmt: skip
    for payload in (start.encode(), b"{"):
        assert bench.decode(ReceivedMessage("fl/rounds/start", payload), 5.0) is None


def test_the_index_counts_the_parameters_of_a_large_model(tmp_path: Path) -> None:
    """The size of a masked input follows from them, not from the file's size (ROUND-125)."""
    bench, world = AdapterHarness(tmp_path), CoreHarness()
    tensors = {"a": np.zeros((2000, 2000), "<f2"), "b": np.zeros(5, "<f8")}
    assert bench.publish(LARGE).parameters is None
    world.handle(bench.publish(encode_safetensors(tensors, {"name": "m"})))
    assert world.index.models["m"].versions[0].parameters == 4_000_005
