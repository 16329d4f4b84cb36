"""The manager's copies of users' blobs, which it republishes if the broker loses them."""

import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from pydantic import BaseModel, ValidationError
from roost.chassis.errors import BrokerUnavailableError, ChassisError
from roost.chassis.files import sync, write_atomic
from roost.chassis.logs import get_logger
from roost.chassis.service import ServiceContext
from roost.chassis.transfer.blobs import blob_messages
from roost.chassis.transfer.fetcher import publish_all
from roost.manager.core.effects import DeleteBlobs, SyncBlobs
from roost.projects.errors import ProjectError
from roost.protocol.task.request import MAX_DEADLINE_S
from roost.protocol.task.topics import OPERATOR
from roost.wire.blob import BLOB_MANIFEST, Manifest
from roost.wire.refusal import MALFORMED, TOO_LARGE, RejectedError

TIMEOUT_S: Final = 30.0
MISSING_AFTER_S: Final = 2.0
"""How long to wait for a retained manifest. A slower broker causes a needless republish."""
RESERVED_BYTES: Final = 256 * 2**20
"""The disk space that copies leave free for the services' state."""
_RECORD_SUFFIX: Final = ".json"


class BlobRecord(BaseModel):
    """A blob's manifest, and whether it was uploaded with an expiry. It is stored with the copy."""

    manifest: Manifest
    expires: bool


class TaskBlobs:
    """The performer of the effects on users' blobs, which all run in one lane."""

    def __init__(self, context: ServiceContext, folder: Path) -> None:
        """Initialize the performer. `folder` holds the copies, named by SHA-256."""
        self._context, self._folder = context, folder

    def sync(self, effect: SyncBlobs) -> None:
        """Copy the blobs that only the broker has, and publish those that only the manager has.

        A bundle is published after its attachments, since a device fetches them once it has it.
        """
        with suppress(BrokerUnavailableError):  # The core repeats the effect after a reconnect.
            lost = self._copy_all((*effect.bundles, *effect.blobs))
            for sha256 in (*self._copy_all(self._list_attachments(effect.bundles)), *lost):
                with _log_failure("blob.restore_failed", sha256):
                    self._publish(sha256)

    def delete(self, effect: DeleteBlobs) -> None:
        """Delete all copies but those of the given blobs, bundles and their attachments."""
        needed = {*effect.blobs, *effect.bundles, *self._list_attachments(effect.bundles)}
        for file in self._context.files.children(self._folder):
            if file.name.removesuffix(_RECORD_SUFFIX) not in needed:
                self._context.files.delete(file)

    def _copy_all(self, digests: Sequence[str]) -> list[str]:
        """Copy the blobs that the manager lacks, and return those that the broker lacks."""
        if not digests:
            return []
        session, fetcher = self._context.session, self._context.fetcher
        if not session.wait_connected(TIMEOUT_S):
            raise BrokerUnavailableError("the broker is unreachable")
        # A manifest is published after its chunks, so it proves that the broker saved them.
        topics = {sha256: _manifest_topic(sha256) for sha256 in digests}
        retained = fetcher.retained_topics(list(topics.values()), MISSING_AFTER_S)
        stored = [sha256 for sha256 in topics if self._is_stored(sha256)]
        if late := [
            t for sha256, t in topics.items() if sha256 not in stored and t not in retained
        ]:
            session.wait_subscribed(TIMEOUT_S)  # A busy broker may not have answered yet.
            retained |= fetcher.retained_topics(late, MISSING_AFTER_S)
        for sha256, topic in topics.items():
            if topic in retained and sha256 not in stored:
                with _log_failure("blob.copy_failed", sha256):
                    self._copy(sha256)
        return [sha256 for sha256 in stored if topics[sha256] not in retained]

    def _is_stored(self, sha256: str) -> bool:
        return all(map(self._context.files.exists, self._paths(sha256)))

    def _paths(self, sha256: str) -> tuple[Path, Path]:
        return self._folder / sha256, self._folder / f"{sha256}{_RECORD_SUFFIX}"

    def _copy(self, sha256: str) -> None:
        message = self._context.fetcher.fetch_topic(_manifest_topic(sha256), TIMEOUT_S)
        manifest = Manifest.decode(message.payload)
        if (manifest.owner, manifest.sha256) != (OPERATOR, sha256):
            raise RejectedError(MALFORMED, f"its topic holds the manifest of {manifest.name}")
        if not manifest.retained:
            return  # Its owner is a running process, which serves it.
        self._folder.mkdir(exist_ok=True)
        if shutil.disk_usage(self._folder).free < manifest.size + RESERVED_BYTES:
            text = f"{self._folder} has no room for {manifest.size:,} bytes; free some disk space"
            raise RejectedError(TOO_LARGE, text)
        file, record_file = self._paths(sha256)
        self._context.fetcher.fetch_blob(manifest.pinned(), TIMEOUT_S, file, will_sync=True)
        sync(file)
        record = BlobRecord(manifest=manifest, expires=message.expiry_s is not None)
        write_atomic(record_file, record.model_dump_json().encode())
        for path in (file, record_file):
            self._context.files.add(path)
        get_logger().info("blob.copied", sha256=sha256, size=manifest.size)

    def _publish(self, sha256: str) -> None:
        file, record_file = self._paths(sha256)
        self._context.files.fetch(file, record_file)
        record = BlobRecord.model_validate_json(record_file.read_bytes())
        messages = blob_messages(record.manifest, file, MAX_DEADLINE_S if record.expires else None)
        publish_all(self._context.session, messages, TIMEOUT_S)
        get_logger().info("blob.restored", sha256=sha256)

    def _list_attachments(self, bundles: Iterable[str]) -> list[str]:
        """Return the digests of the large files that the stored bundles name."""
        digests: list[str] = []
        for sha256 in bundles:
            from roost.projects.bundle import read_bundle  # noqa: PLC0415 - most sites have none

            if self._context.files.try_fetch(file := self._folder / sha256):
                with suppress(ProjectError):  # The devices report an invalid bundle.
                    attachments = read_bundle(file, sha256).manifest.attachments
                    digests += (
                        (item.sha256 for _, item in attachments.walk()) if attachments else ()
                    )
        return digests


def _manifest_topic(sha256: str) -> str:
    return BLOB_MANIFEST.format(owner=OPERATOR, sha256=sha256)


@contextmanager
def _log_failure(event: str, sha256: str) -> Iterator[None]:
    """Log the failure of one blob, so that the others proceed. The core retries every hour."""
    try:
        yield
    except BrokerUnavailableError:
        raise
    except (ChassisError, RejectedError, ValidationError, OSError) as error:
        get_logger().warning(event, sha256=sha256, why=str(error))
