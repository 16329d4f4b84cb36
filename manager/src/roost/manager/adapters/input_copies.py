"""The manager's copies of the retained inputs that services follow, which it serves as blobs."""

from pathlib import Path
from typing import Final

from roost.chassis.errors import BrokerUnavailableError, ChassisError
from roost.chassis.files import sync
from roost.chassis.logs import get_logger
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.service import ServiceContext
from roost.chassis.transfer.blobs import (
    blob_messages,
    build_manifest,
    clear_blob_messages,
    file_sha256,
)
from roost.chassis.transfer.fetcher import packet_limit, publish_all
from roost.chassis.transfer.file_publisher import ON_DEMAND_ABOVE_BYTES
from roost.manager.core.effects import CopyInput, WatchInput, WithdrawInputs
from roost.manager.core.events import InputChanged, InputCopied
from roost.protocol.task.presence import IMAGE_OWNER
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest, PayloadManifest, chunk_size
from roost.wire.refusal import RejectedError

TIMEOUT_S: Final = 30.0


class InputCopies:
    """The performer of the effects on followed inputs, which all run in one lane."""

    def __init__(self, context: ServiceContext, folder: Path) -> None:
        """Initialize the performer. `folder` holds the copies, named by SHA-256."""
        self._context, self._folder = context, folder
        self._handler = self._receive  # The session tells subscribers apart by identity.
        self._uncopied: dict[str, ReceivedMessage] = {}
        self._latest: dict[str, str | None] = {}

    def watch(self, effect: WatchInput) -> None:
        """Subscribe to a topic, and publish the stored copies of its content."""
        self._context.session.subscribe(effect.topic, self._handler, queued=False)
        for sha256 in effect.stored:
            if self._context.files.try_fetch(self._folder / sha256):
                self._publish(self._folder / sha256)
            else:
                get_logger().error("input.lost", topic=effect.topic, sha256=sha256)

    def copy(self, effect: CopyInput) -> tuple[InputCopied, ...]:
        """Store and publish a topic's latest message, unless that was done already."""
        topic, clock = effect.topic, self._context.clock
        if (message := self._uncopied.pop(topic, None)) is None:
            return ()
        try:
            self._latest[topic] = self._store(message) if message.payload else None
        except BrokerUnavailableError:
            return ()  # The broker delivers the message again after the reconnect.
        except (ChassisError, RejectedError, OSError) as error:
            self._uncopied.setdefault(topic, message)
            return (InputCopied(clock(), topic, problem=f"cannot copy '{topic}': {error}"),)
        return (InputCopied(clock(), topic, self._latest[topic]),)

    def withdraw(self, effect: WithdrawInputs) -> None:
        """Unsubscribe from topics, and delete copies from the broker and the disk."""
        for topic in effect.topics:
            self._context.session.unsubscribe(topic)
            self._uncopied.pop(topic, None)
            self._latest.pop(topic, None)
        # A topic may have returned to one of these contents since the core decided this.
        for sha256 in set(effect.copies).difference(self._latest.values()):
            if self._context.files.try_fetch(file := self._folder / sha256):
                manifest = self._manifest(file)
                self._context.blob_server.withdraw(manifest)
                publish_all(self._context.session, clear_blob_messages(manifest), TIMEOUT_S)
            self._context.files.delete(file)

    def _receive(self, message: ReceivedMessage, token: AckToken) -> None:
        self._context.session.ack(token)
        self._uncopied[message.topic] = message
        self._context.post(InputChanged(self._context.clock(), message.topic))

    def _store(self, message: ReceivedMessage) -> str:
        self._folder.mkdir(exist_ok=True)
        part = self._folder / "download"
        if message.content_type == MANIFEST_CONTENT_TYPE:
            manifest = PayloadManifest.decode(message.payload)
            self._context.fetcher.fetch_blob(manifest, TIMEOUT_S, part, will_sync=True)
        else:
            part.write_bytes(message.payload)
        sync(part)
        file = part.replace(self._folder / file_sha256(part))
        sync(self._folder)
        self._context.files.add(file)
        self._publish(file)
        return file.name

    def _publish(self, file: Path) -> None:
        manifest = self._manifest(file)
        if manifest.on_demand:
            self._context.blob_server.offer(manifest, file)
        publish_all(self._context.session, blob_messages(manifest, file), TIMEOUT_S)

    def _manifest(self, file: Path) -> Manifest:
        is_large = file.stat().st_size > ON_DEMAND_ABOVE_BYTES
        chunk_bytes = chunk_size(packet_limit(self._context.session, TIMEOUT_S))
        return build_manifest(
            IMAGE_OWNER, file, chunk_bytes=chunk_bytes, on_demand=is_large, retained=not is_large
        )
