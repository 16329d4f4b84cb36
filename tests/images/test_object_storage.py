"""The manager's images after a takeover, when they are only in an object store."""

from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.manager.adapters import image_cache
from roost.manager.core.effects import OfferImage, WithdrawImage

from tests.support.memory_broker import MemoryBroker
from tests.support.memory_objects import shared_bucket
from tests.support.seaweedfs import s3_bucket

__all__ = ["s3_bucket", "shared_bucket"]
WASM = b"\0asm\x01\0\0\0" + b"stored" * 100


def test_an_image_is_offered_and_withdrawn_without_its_registry(
    tmp_path, shared_bucket, registry, monkeypatch
):
    """OBJ-003, OBJ-009."""
    monkeypatch.setattr(image_cache, "_PROBE_TIMEOUT_S", 0.01)
    bucket, broker = shared_bucket, MemoryBroker()
    image = f"oci://{registry.host}/app@sha256:{registry.push('app', 'v1', WASM)}"

    def on_machine(name, method, effect):
        session, files = broker.session(), bucket.take_over(tmp_path / name)
        session.start()
        client = Registry(RegistryOptions(5.0, pause=lambda _s: None), 10**6)
        cache = image_cache.ImageCache(
            tmp_path / name / "images", client, session, RetainedFetcher(session), lambda: 0, files
        )
        events = getattr(cache, method)(effect)
        bucket.commit(files)
        return events

    (offered,) = on_machine("a", "offer", OfferImage(image))
    topics = set(broker.retained)
    broker.retained.clear()
    registry.busy = dict.fromkeys(registry.asked, 1000)
    assert on_machine("b", "offer", OfferImage(image)) == (offered,)
    assert set(broker.retained) == topics
    on_machine("c", "withdraw", WithdrawImage(image, offered.blobs))
    assert (bucket.index, set(broker.retained)) == ({}, set())
