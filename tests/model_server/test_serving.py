"""Serving versions on demand and taking in large submissions, on real files."""

import shutil
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import ChassisError
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.blobs import BlobFolder, blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.hashing import BlobHasher, BlobVerifier
from roost.model_server.adapters import model_files
from roost.model_server.adapters.effect_handlers import EffectHandlers
from roost.model_server.core.effects import (
    Clear,
    FetchSubmission,
    OfferBlob,
    PublishCopy,
    Refresh,
    Verify,
    WithdrawBlob,
)
from roost.model_server.core.events import (
    BrokerRepublished,
    ChunksFailed,
    ModelSubmitted,
    OperatorRequestReceived,
    VersionDamaged,
)
from roost.protocol.round.formats.model import digest, encode_safetensors
from roost.wire.blob import MAX_BLOB_BYTES, Manifest

from .test_adapters import LARGE, AdapterHarness


def download(bench: AdapterHarness, timeout_s: float = 10.0) -> bytes:
    session = bench.broker.session()
    session.start()
    RetainedFetcher(session).fetch_payload("fl/models/m_v0", timeout_s, bench.folder / "download")
    return (bench.folder / "download").read_bytes()


def test_a_version_without_chunks_is_served_until_it_is_cleared(tmp_path: Path) -> None:
    """The next process serves it again after its first connect (MODEL-004, MODEL-036)."""
    bench = AdapterHarness(tmp_path)
    release, version = bench.version(LARGE)
    bench.perform(replace(release, retained=False))
    assert (download(bench), bench.topics()) == (LARGE, ["fl/models/m_v0"])
    bench.session.stop()
    later = bench.restarted()
    later.perform(Refresh((version,), "{}", blobs=False))
    assert download(later) == LARGE
    later.perform(Clear((replace(version, is_legacy=False),)))
    with pytest.raises(ChassisError):
        RetainedFetcher(later.session).fetch_blob(version.manifest, 0.05, tmp_path / "gone")


def test_the_retained_manifest_shows_whether_the_chunks_are_complete(tmp_path: Path) -> None:
    """It is the first and the last message in both directions (MODEL-061)."""
    bench = AdapterHarness(tmp_path)
    release, version = bench.version(LARGE)
    bench.perform(release)
    for effect, last in ((OfferBlob(version), True), (WithdrawBlob(version.manifest), None)):
        bench.broker.published.clear()
        bench.perform(effect)
        first, *chunks, final = bench.broker.published
        assert (first.topic, len(chunks)) == (final.topic, 5)
        found = bench.decode(ReceivedMessage(first.topic, first.payload, retain=True), 1.0)
        assert not found.manifest.retained
        assert (Manifest.decode(final.payload).retained if final.payload else None) is last
    assert bench.topics() == ["fl/models/m_v0"]
    assert bench.decode(ReceivedMessage(first.topic, first.payload), 1.0) is None


def test_failed_chunk_publish_or_withdrawal_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The core then retries them (MODEL-052)."""
    monkeypatch.setattr("roost.model_server.adapters.effect_handlers.SEND_TIMEOUT_S", 0.01)
    bench = AdapterHarness(tmp_path)
    release, version = bench.version(LARGE)
    bench.perform(release)
    bench.session.stop()
    for effect in (OfferBlob(version), WithdrawBlob(version.manifest)):
        assert [type(event) for event in bench.perform(effect)] == [ChunksFailed]


def test_a_connect_does_not_read_files_that_are_only_served_on_demand(tmp_path: Path) -> None:
    """Damage is found when a round starts from it, or before it is retained (MODEL-053)."""
    bench = AdapterHarness(tmp_path)
    release, version = bench.version(LARGE)
    bench.perform(release)
    bench.files.path(version).write_bytes(LARGE[:-1] + b"?")
    later = bench.restarted()
    assert later.perform(Refresh((version,), "{}", blobs=False)) == [BrokerRepublished(7.0)]
    for effect in (Verify(version), OfferBlob(version)):
        assert [type(event) for event in later.perform(effect)] == [VersionDamaged]
    assert "model-server" not in later.topics()


def test_an_earlier_releases_quantized_copy_is_adopted(tmp_path: Path) -> None:
    """The state has no manifest for it yet (MODEL-005)."""
    bench = AdapterHarness(tmp_path)
    release, version = bench.version(LARGE)
    bench.perform(release)
    (published,) = bench.perform(PublishCopy(version))
    _, created = bench.restarted().perform(Refresh((version,), "{}", blobs=False))
    assert (created.manifest, created.file) == (published.manifest, "")


def test_the_coordinators_model_is_linked_without_being_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is neither copied, hashed nor scanned (MODEL-039)."""
    tensors = {"w": np.ones(300_000, "<f4")}
    source, folder = tmp_path / "aggregate", BlobFolder(tmp_path / "blobs")
    source.write_bytes(encode_safetensors(tensors, {"name": "m", "digest": digest(tensors)}))
    manifest = build_manifest("coordinator", source, on_demand=True, retained=False)
    folder.put(manifest, source, trusted=True)
    bench = AdapterHarness(tmp_path, folder)
    fetcher = RetainedFetcher(bench.session, folder)
    bench.performers = EffectHandlers(bench.session, fetcher, bench.files, lambda: 7.0, folder)
    for owner, name in (
        (BlobHasher, "update"),
        (BlobVerifier, "update"),
        (model_files, "check_file"),
        (model_files, "digest_file"),
    ):
        monkeypatch.delattr(owner, name)
    (event,) = bench.perform(FetchSubmission(manifest))
    assert (event.digest, event.sha256, event.blake3) == (
        digest(tensors),
        manifest.sha256,
        manifest.blake3,
    )
    assert (tmp_path / "incoming" / event.file).samefile(source)


@pytest.mark.parametrize("wrong", ["sha256", "blake3"])
def test_no_unverified_digest_of_an_operator_is_published(tmp_path: Path, wrong: str) -> None:
    """Released readers rely on SHA-256, and new ones on BLAKE3 (MODEL-039)."""
    bench, source = AdapterHarness(tmp_path), tmp_path / "source"
    source.write_bytes(LARGE)
    correct = build_manifest("operator", source)
    manifest = correct.model_copy(update={wrong: "ab" * 32})
    for message in blob_messages(manifest, source):
        bench.broker.route(message)
    (event,) = bench.perform(FetchSubmission(manifest))
    if wrong == "sha256":
        assert "does not match its digest" in event.detail
    else:
        assert event.blake3 == correct.blake3


def test_a_model_larger_than_the_free_space_is_rejected_before_the_download(tmp_path: Path) -> None:
    """The rejection gives the size and the fix (MODEL-039)."""
    if shutil.disk_usage(tmp_path).free > MAX_BLOB_BYTES:
        pytest.skip("SKIPPED LOUDLY: the disk has room for the largest blob")
    manifest = Manifest(
        owner="operator", sha256="ab" * 32, size=MAX_BLOB_BYTES, on_demand=True, retained=False
    )
    (event,) = AdapterHarness(tmp_path).perform(FetchSubmission(manifest))
    assert "roost model remove" in event.refusal.cure
    assert f"cannot store {MAX_BLOB_BYTES:,} bytes" in event.detail


def test_a_long_upload_has_its_own_lane() -> None:
    """It delays neither a round's model nor a small one (MODEL-039)."""
    uploads = [("operator", 10**9), ("operator", 10**7), ("coordinator", 10**9)]
    manifests = [Manifest(owner=owner, sha256="ab" * 32, size=size) for owner, size in uploads]
    assert len({FetchSubmission(manifest).lane for manifest in manifests}) == 3


def test_operator_request_is_distinguished_from_a_model(tmp_path: Path) -> None:
    """A model may have a metadata key named action (MODEL-070)."""
    bench = AdapterHarness(tmp_path)
    request = b'{"action":"delete","request_id":"q","name":"m"}'
    assert isinstance(bench.publish(request), OperatorRequestReceived)
    assert isinstance(bench.publish(b'{"action":"delete","w":[1.0]}'), ModelSubmitted)
    assert bench.publish(request, retain=True).refusal.name == "retained_order"
    assert "'request_id' is missing" in bench.publish(b'{"action":"delete","name":"m"}').detail
    assert bench.publish(b'{"action":').refusal.name == "bad_model"


def test_a_refresh_clears_stale_quantized_copies(tmp_path: Path) -> None:
    """Devices would otherwise train from a deleted model (MODEL-072)."""
    bench, stale = AdapterHarness(tmp_path), "fl/models/I8/m_v0"
    publish_all(bench.session, [Publish(stale, b"old", retain=True)], 10.0)
    assert stale in bench.topics()
    bench.perform(Refresh((), "{}", blobs=True, stale=(stale,)))
    assert stale not in bench.topics()
