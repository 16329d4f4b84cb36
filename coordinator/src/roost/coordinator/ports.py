"""Interfaces to the outside world, implemented by the adapters and by fakes in tests."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol

from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.partial_files import PartialFiles
from roost.wire.blob import Manifest


class RetainedContentFetcher(Protocol):
    """A client for downloading retained messages and blobs."""

    partials: PartialFiles

    def until(self, over: Callable[[], bool]) -> "RetainedContentFetcher":
        """Return a copy whose fetches are cancelled once the callback returns True."""

    def retained_topics(self, topics: Sequence[str], timeout_s: float) -> set[str]:
        """Return the topics that have a retained message."""

    def fetch_payload(
        self, topic: str, timeout_s: float, into: Path, *, link: bool
    ) -> ReceivedMessage:
        """Write a topic's retained content, whether inline or a blob, to a file."""

    def fetch_blob(
        self,
        manifest: Manifest,
        timeout_s: float,
        into: Path,
        *,
        late_s: float,
        link: bool,
        will_sync: bool,
    ) -> None:
        """Write a blob's verified bytes to a file."""
