"""The built-in program that stores a delivered project for review, without unpacking it."""

import base64
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from roost.chassis.errors import ChassisError
from roost.chassis.files import write_atomic
from roost.chassis.logs import get_logger
from roost.chassis.transfer.blobs import file_sha256
from roost.chassis.transfer.transport import Transport
from roost.images.signature import ImageDigests, Signature, TrustedKey, find_signer, parse_key
from roost.projects.errors import ProjectError
from roost.proplet.errors import TaskStoppedError
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.output_capture import OnProgress
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.program.project_records import SITE_SIGNER, ProjectRecord
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.protocol.task.projects import BUNDLE_FILE, digest_to_sign, format_project
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import DELIVERY_IMAGE
from roost.protocol.task.script_names import SIGNATURE_FILE
from roost.protocol.task.topics import OPERATOR
from roost.wire.refusal import RejectedError

if TYPE_CHECKING:
    from roost.projects.attachments import AttachedFile, Attachments

_MAX_SIGNATURES: Final = 4
_MAX_SIGNATURE_BYTES: Final = 128


@dataclass(frozen=True, slots=True)
class ProjectInbox:
    """The receiver of delivery tasks. See ``RunnableImage``.

    Attributes:
        store: The device's projects.
        site_keys: Returns the keys that sign for the site, or None if the site has no CA.
        transport: Downloads attachments, or None without a broker.
        timeout_s: How long a download may make no progress.
    """

    store: ProjectStore
    site_keys: Callable[[], Sequence[TrustedKey] | None]
    transport: Transport | None = None
    timeout_s: float = 60.0
    _storing: threading.Lock = field(default_factory=threading.Lock)
    identity = DELIVERY_IMAGE
    is_isolated = True

    def mounts(self, _wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return no mounts, regardless of what the task requests."""
        return ()

    def run(
        self, run: RunRequest, stopper: Stopper, _on_progress: OnProgress | None
    ) -> GuestOutcome:
        """Store the task's bundle."""
        try:
            label = self.receive(run.inputs, run.task_id, run.requested_by, stopper)
        except ProjectError as error:
            if stopper.stopped:
                raise TaskStoppedError("stopped while downloading a project") from error
            return GuestOutcome(FailureReason.IMAGE_REFUSED, str(error))
        get_logger().info("project.received", project=label, next="roost program review")
        run.out.mkdir(exist_ok=True)
        run.stdout.write_text(f"received {label}\n", encoding="utf-8")
        return GuestOutcome(None, "", exit_code=0)

    def receive(
        self, inputs: Path, task_id: str, requested_by: str | None, stopper: Stopper | None = None
    ) -> str:
        """Check and store the bundle in a task's inputs, and return its name and short digest.

        Raises:
            ProjectError: If the bundle is missing or invalid, or an attachment cannot be stored.
        """
        from roost.projects.bundle import read_bundle  # noqa: PLC0415 - most devices get no project

        file = inputs / BUNDLE_FILE
        if not file.is_file():
            raise ProjectError("the task has no bundle; send one with `roost task run ./FOLDER`")
        digest = file_sha256(file)
        bundle = read_bundle(file, digest)
        manifest = bundle.manifest
        requests = manifest.model_dump(include={"name", "datasets", "network", "gpu"})
        self.store.root.mkdir(parents=True, exist_ok=True)
        attachments = manifest.attachments
        with self._store_attachments(attachments, stopper), self.store.edit_records() as records:
            write_atomic(self.store.bundle_file(digest), file.read_bytes())
            record = records.pop(digest, None) or ProjectRecord(**requests, received_at=time.time())
            signatures = self._retain(digest, (*_read_signature(inputs), *record.signatures))
            records[digest] = record.model_copy(
                update={
                    "code": bundle.code_digest,
                    "attachments": attachments and attachments.digest,
                    "requested_by": requested_by,
                    "delivery": task_id,
                    "signatures": signatures,
                    "signers": self.find_signers(digest, signatures),
                    "attempted": None,  # Retry a failure, and check the environment again.
                }
            )
        return format_project(manifest.name, digest)

    @contextmanager
    def _store_attachments(
        self, attachments: "Attachments | None", stopper: Stopper | None
    ) -> Iterator[None]:
        """Store a project's attachments, which the block must record, and delete unused ones."""
        if not self._storing.acquire(blocking=attachments is not None):
            yield  # A project without attachments does not wait for another's download.
            return
        try:
            if attachments is not None:
                in_use = self._list_attachments(self.store.decisions().rejected)
                try:
                    self.store.attachments.add(
                        attachments, partial(self._download, stopper), in_use
                    )
                except OSError as error:
                    raise ProjectError(
                        f"cannot store the project's large files: {error.strerror}"
                    ) from None
            yield
            self.store.attachments.sweep(self._list_attachments(()))
        finally:
            self._storing.release()

    def _list_attachments(self, excluded: Sequence[str]) -> set[str]:
        records = self.store.records().items()
        return {r.attachments for digest, r in records if r.attachments and digest not in excluded}

    def _download(self, stopper: Stopper | None, file: "AttachedFile", into: Path) -> None:
        assert self.transport is not None
        transport = self.transport.until(lambda: stopper is not None and stopper.stopped)
        try:
            transport.fetch_blob(OPERATOR, file.sha256, into, self.timeout_s, file.size)
        except (ChassisError, RejectedError) as error:
            raise ProjectError(f"cannot download {file.path!r}: {error}") from None

    def find_signers(self, digest: str, signatures: Sequence[str]) -> tuple[str, ...]:
        """Return the known signers of a project. A site without a CA signs all (PROG-051)."""
        keys = {SITE_SIGNER: self.site_keys()} | {
            name: [parse_key(signer.key.encode(), self.store.decisions_file)]
            for name, signer in self.store.decisions().signers.items()
            if signer.key is not None
        }
        content = ImageDigests(digest_to_sign(digest))
        decoded = [Signature(base64.b64decode(signature)) for signature in signatures]
        return tuple(
            name for name, own in keys.items() if own is None or find_signer(own, content, decoded)
        )

    def _retain(self, digest: str, newest_first: Sequence[str]) -> tuple[str, ...]:
        """Return the newest signatures, and one of each known signer so that none is displaced."""
        known = {self.find_signers(digest, [signature]): signature for signature in newest_first}
        return tuple(dict.fromkeys((*newest_first[:_MAX_SIGNATURES], *known.values())))


def _read_signature(inputs: Path) -> list[str]:
    try:
        with (inputs / SIGNATURE_FILE).open("rb") as file:
            return [base64.b64encode(file.read(_MAX_SIGNATURE_BYTES)).decode()]
    except FileNotFoundError:
        return []
