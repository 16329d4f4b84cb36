"""Downloading models that were submitted as blobs."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, Final

from roost.chassis.errors import ChassisError, InsufficientSpaceError
from roost.chassis.storage.disk_faults import is_storage_error
from roost.model_server.adapters.model_files import ModelFiles
from roost.model_server.core.effects import COORDINATOR, FetchSubmission
from roost.model_server.core.events import InvalidModelSubmitted, ModelSubmitted
from roost.model_server.ports import RetainedContentFetcher
from roost.protocol.round.formats.model_label import ModelScores
from roost.protocol.round.refusals import BLOB_UNAVAILABLE, NO_DISK_SPACE
from roost.wire.refusal import RejectedError

FETCH_TIMEOUT_S: Final = 10.0
"""Seconds without progress after which a download fails. Resubmitting resumes it."""


def with_properties(
    event: ModelSubmitted, scores: ModelScores | None, analyst: str | None
) -> ModelSubmitted:
    """Add the metrics and the analyst that a request names beside the model's file."""
    label = event.label if scores is None else scores.add_to(event.label)
    return replace(event, label=label, analyst=analyst)


class SubmissionFetcher:
    """The handler that downloads a submitted model and stores it as if it had arrived inline."""

    def __init__(
        self, fetcher: RetainedContentFetcher, files: ModelFiles, clock: Callable[[], float]
    ) -> None:
        """Create a handler that stores models in `files`."""
        self._fetcher, self._files, self._clock = fetcher, files, clock

    def __call__(self, effect: FetchSubmission) -> Iterable[Any]:
        """Return the event for the model, or for its rejection.

        The coordinator has already checked and hashed its models, so they are only verified in
        transit, or hard-linked from the shared folder. Other senders' digests are not trusted.
        """
        manifest, into = effect.manifest, self._files.download_path(effect.manifest)
        trusted = manifest.owner == COORDINATOR and None not in (manifest.sha256, manifest.blake3)
        source = manifest if trusted else manifest.pinned()
        try:
            if not self._files.recover_download(source, into):
                self._fetcher.fetch_blob(source, FETCH_TIMEOUT_S, into, link=trusted)
            event = self._files.read(into, self._clock(), source, trusted=trusted)
            return [with_properties(event, effect.scores, effect.analyst)]
        except (ChassisError, OSError) as error:
            refusal, detail = BLOB_UNAVAILABLE, str(error)
            if isinstance(error, InsufficientSpaceError) or is_storage_error(error):
                refusal = NO_DISK_SPACE
                detail = f"the model server cannot store {manifest.size:,} bytes: {error}"
        except RejectedError as error:
            refusal, detail = error.refusal, error.detail
        return [InvalidModelSubmitted(self._clock(), refusal, detail, sha256=manifest.digest)]
