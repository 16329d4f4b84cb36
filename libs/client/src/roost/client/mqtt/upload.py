"""Making a file available to a service for as long as a request needs it."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from roost.chassis.transfer.blobs import blob_topics, build_manifest
from roost.client.errors import RoostError
from roost.client.mqtt.connection import OPERATOR, BrokerConnection
from roost.client.mqtt.retained_cleanup import clear_retained
from roost.client.mqtt.transfer_status import TransferMeter
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest
from roost.wire.transfers import TransferDirection


class Upload:
    """A file that a service may read.

    Attributes:
        manifest: The file's manifest.
        sent: The end of the piece that the service requested last, or 0 before the first.
    """

    def __init__(self, wire: BrokerConnection, manifest: Manifest, name: str) -> None:
        self._wire, self.manifest, self.sent = wire, manifest, 0
        self._meter = TransferMeter(name, TransferDirection.UPLOAD, wire.on_transfer)

    def announce(self, topic: str) -> None:
        """Publish the manifest as a request. Repeating it resumes the service's download."""
        self._wire.publish(topic, self.manifest, content_type=MANIFEST_CONTENT_TYPE)

    def record(self, sent: int, _total: int) -> None:
        """Record the position. The network thread calls this, so it must not block."""
        self.sent = sent

    def report_progress(self) -> None:
        """Report the position to the connection's listener, if the transfer has started."""
        if self.sent:
            self._meter.update(self.sent, self.manifest.size)


@contextlib.contextmanager
def start_upload(
    wire: BrokerConnection, file: Path, name: str, *, on_demand: bool
) -> Iterator[Upload]:
    """Offer a file until the block ends, and leave nothing of it in the broker.

    Args:
        wire: The broker connection.
        file: The file, which must not change afterwards.
        name: The name to show in progress reports.
        on_demand: Whether the service can request the file. If not, the broker holds all of it.

    Raises:
        RoostError: If the broker rejects the file.
        NoBroker: If the connection to the broker is lost.
    """
    if not on_demand:
        manifest = wire.upload_blob(file)
        yield Upload(wire, manifest, name)
        # Not after an error: the service may still be reading, or may start later.
        with contextlib.suppress(RoostError):
            clear_retained(wire, blob_topics(manifest))
        return
    manifest = build_manifest(OPERATOR, file, on_demand=True, retained=False)
    upload = Upload(wire, manifest, name)
    wire.blobs.put(manifest, file)
    wire.blob_server.offer(manifest, file, upload.record)
    try:
        yield upload
    finally:
        wire.blob_server.withdraw(manifest)
        wire.blobs.remove(manifest)
