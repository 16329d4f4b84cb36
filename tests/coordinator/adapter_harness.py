"""The coordinator's adapters over a folder and an in-memory broker."""

import itertools
from pathlib import Path
from typing import Any

from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.blobs import BlobFolder, blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.server import BlobServer
from roost.coordinator.adapters.effect_handlers import EffectHandlers
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest

from tests.support.memory_broker import MemoryBroker


class AdapterHarness:
    """The adapters over a folder and an in-memory broker."""

    def __init__(self, folder: Path, blobs: BlobFolder | None = None) -> None:
        counter = itertools.count()
        self.broker = MemoryBroker()
        self.times: list[float] = []
        session = self.broker.session()
        session.start()
        self.server = BlobServer(session)
        self.spool = UpdateSpool(folder / "spool", lambda: str(next(counter)))
        self.models = ModelCache(folder / "models")
        self.performers = EffectHandlers(
            session,
            RetainedFetcher(session),
            self.spool,
            self.models,
            self.clock,
            blobs,
            server=self.server,
        )
        self.decode = MessageDecoder(self.spool)
        self.folder = folder

    def clock(self) -> float:
        """Return the next of the times that were planned, then always the same."""
        return self.times.pop(0) if self.times else 7.0

    def perform(self, effect: Any) -> list[Any]:
        """Perform one effect."""
        return list(self.performers.table()[type(effect)](effect) or ())

    def retain(self, topic: str, payload: bytes, owner: str | None = None) -> None:
        """Keep a payload on a topic, as a blob if it has an owner."""
        if owner is None:
            self.broker.route(Publish(topic, payload, retain=True))
            return
        manifest = self.blob(payload, owner)
        content_type = MANIFEST_CONTENT_TYPE
        self.broker.route(Publish(topic, manifest.encode(), retain=True, content_type=content_type))

    def blob(self, payload: bytes, owner: str) -> Manifest:
        """Offer a blob."""
        path = self.folder / "blob"
        path.write_bytes(payload)
        manifest = build_manifest(owner, path)
        for message in blob_messages(manifest, path):
            self.broker.route(message)
        return manifest

    def cached_models(self) -> list[str]:
        """Return the names of the cached models."""
        return [path.name for path in (self.folder / "models").iterdir() if path.is_file()]

    def spooled(self) -> list[Path]:
        """Return all files of the spool."""
        return [path for path in (self.folder / "spool").rglob("*") if path.is_file()]


def decode_payload(harness: AdapterHarness, topic: str, payload: bytes = b"", **more: Any) -> Any:
    """Decode a message."""
    return harness.decode(ReceivedMessage(topic, payload, **more), 5.0)
