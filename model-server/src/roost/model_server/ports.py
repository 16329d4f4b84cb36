"""Interfaces to the outside world, implemented by the adapters and by fakes in tests."""

from pathlib import Path
from typing import Protocol

from roost.chassis.received_message import ReceivedMessage
from roost.wire.blob import Manifest


class RetainedContentFetcher(Protocol):
    """A client for downloading retained messages and blobs."""

    def fetch_payload(self, topic: str, timeout_s: float, into: Path) -> ReceivedMessage:
        """Write a topic's retained content, whether inline or a blob, to a file."""

    def fetch_blob(
        self, manifest: Manifest, timeout_s: float, into: Path, *, link: bool = False
    ) -> None:
        """Write a blob's verified bytes to a file or, with `link`, hard-link a local copy."""
