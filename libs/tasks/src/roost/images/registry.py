"""Pulling images from an OCI registry, verified by digest and size.

This follows the OCI Distribution Specification 1.1, "Pull". A download is only accepted if it
matches its digest, and an interrupted download resumes where it stopped.
"""

import hashlib
import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from roost.images.cancellation import CancelToken
from roost.images.errors import ImageRejectedError
from roost.images.manifest import (
    INDEX_TYPE,
    MANIFEST_TYPE,
    MAX_MANIFEST_BYTES,
    Layer,
    Manifest,
    parse_json,
    read_manifest,
    sha256_of,
)
from roost.images.reference import ImageReference
from roost.images.registry_client import RETRY_DELAYS_S, ConnectionBrokenError, RegistryClient
from roost.images.registry_options import RegistryOptions
from roost.images.signature import Signature
from roost.images.signature_lookup import find_signatures

if TYPE_CHECKING:
    import httpx

MAX_TAGS: Final = 1000


@dataclass(frozen=True, slots=True)
class Registry:
    """A client for pulling from registries.

    Attributes:
        access: The connection options.
        max_bytes: The maximum program size.
    """

    access: RegistryOptions
    max_bytes: int

    def within(self, left_s: float, interrupt: CancelToken | None = None) -> "Registry":
        """Return a copy with a deadline ``left_s`` from now and an optional cancellation token."""
        return replace(self, access=self.access.within(left_s, interrupt))

    @contextmanager
    def open_repository(self, reference: ImageReference) -> "Iterator[RepositorySession]":
        """Open a session with a reference's registry, which reuses one connection and login."""
        with RegistryClient(self.access, reference) as talk:
            yield RepositorySession(talk, self.max_bytes)


@dataclass(frozen=True, slots=True)
class RepositorySession:
    """A session with one repository.

    Attributes:
        client: The HTTP client for the repository.
        max_bytes: The maximum program size.
    """

    client: RegistryClient
    max_bytes: int

    def manifest(self) -> Manifest:
        """Fetch the manifest that the reference currently points to.

        Raises:
            ImageUnavailableError: If the registry does not respond or has no such image.
            ImageRejectedError: If it is not a Wasm image or does not match the pinned digest.
        """
        reference = self.client.reference
        url = f"{self.client.base}/manifests/{reference.tag_or_digest}"
        body = self.fetch_raw_manifest(reference.tag_or_digest)
        if reference.digest not in (None, actual := sha256_of(body)):
            raise ImageRejectedError(
                f"{url}: the registry sent a manifest with the digest sha256:{actual}"
            )
        return read_manifest(body, url, self.max_bytes)

    def fetch_raw_manifest(self, wanted: str) -> bytes:
        """Return the raw manifest for a tag or digest, whatever its type.

        Raises:
            ImageNotFoundError: If the manifest does not exist.
            ImageUnavailableError: If the registry does not respond.
        """
        url = f"{self.client.base}/manifests/{wanted}"
        headers = {"Accept": f"{MANIFEST_TYPE}, {INDEX_TYPE}"}
        with self.client.request("GET", url, headers) as response:
            self.client.raise_for_status(response, url)
            return self.client.read(response, url, MAX_MANIFEST_BYTES)

    def pull(self, layer: Layer, into: Path) -> None:
        """Download a layer to a file and verify its digest.

        Args:
            layer: The layer to download.
            into: The destination. Any existing content is treated as a partial download.

        Raises:
            ConnectionBrokenError: If the connection keeps breaking. The file holds the bytes
                received so far.
            ImageUnavailableError: If the registry does not respond or has no such layer.
            ImageRejectedError: If the content does not match the manifest's digest and size.
        """
        existing_size = into.stat().st_size if into.exists() else 0
        with into.open("ab") as file:
            if 0 < existing_size <= layer.size and self._fill(layer, file, into):
                return
            file.truncate(0)  # The existing content belongs to something else.
            file.seek(0)
            if self._fill(layer, file, into):
                return
        url = self._url(layer)
        raise ImageRejectedError(
            f"{url}: the content does not match its digest and size; push the image again"
        )

    def fetch_prefix(self, layer: Layer, size: int) -> bytes:
        """Return up to the first ``size`` bytes of a layer, which cannot be verified.

        Raises:
            ImageUnavailableError: If the registry does not respond or has no such layer.
        """
        url, prefix = self._url(layer), b""
        with self.client.request("GET", url, {"Range": f"bytes=0-{size - 1}"}) as response:
            self.client.raise_for_status(response, url)
            for chunk in self.client.iter_chunks(
                response, url, self.client.download_deadline(size)
            ):
                prefix += chunk
                if len(prefix) >= size:  # a registry may ignore the range
                    break
        return prefix[:size]

    def _url(self, layer: Layer) -> str:
        return f"{self.client.base}/blobs/sha256:{layer.sha256}"

    def _fill(self, layer: Layer, file: BinaryIO, path: Path) -> bool:
        """Download the rest of an image layer; return whether its digest and size are correct."""
        deadline, pauses = self.client.download_deadline(layer.size), iter(RETRY_DELAYS_S)
        while True:
            offset = file.tell()
            try:
                self._append(layer, file, deadline)
                break
            except ConnectionBrokenError:
                if file.tell() > offset:
                    pauses = iter(RETRY_DELAYS_S)
                pause_s = next(pauses, None)
                if pause_s is None:
                    file.flush()
                    raise
                self.client.access.pause(
                    min(pause_s, self.client.access.next_timeout_s(self._url(layer)))
                )
        file.flush()
        if file.tell() != layer.size:
            return False
        with path.open("rb") as written:
            return hashlib.file_digest(written, "sha256").hexdigest() == layer.sha256

    def _append(self, layer: Layer, file: BinaryIO, end: float) -> None:
        offset, url = file.tell(), self._url(layer)
        if offset == layer.size:
            return
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        with self.client.request("GET", url, headers) as response:
            if offset and not _resumes_at(response, offset):
                file.truncate(0)
                file.seek(0)
                if response.status_code != 200:  # noqa: PLR2004
                    raise ConnectionBrokenError(
                        f"{url}: the registry did not resume the download ({response.status_code})"
                    )
            self.client.raise_for_status(response, url)
            for chunk in self.client.iter_chunks(response, url, end):
                file.write(chunk)
                if file.tell() > layer.size:
                    return

    def signatures(self, sha256: str) -> tuple[Signature, ...]:
        """Return the unverified signatures of the manifest with this digest.

        Raises:
            ImageUnavailableError: If the registry does not respond.
            ImageRejectedError: If the stored signatures are malformed.
        """
        return find_signatures(self, sha256)

    def blob(self, layer: Layer) -> bytes:
        """Fetch and verify a small blob.

        Raises:
            ImageUnavailableError: If the registry does not respond or has no such blob.
            ImageRejectedError: If the content does not match its digest.
        """
        url = self._url(layer)
        with self.client.request("GET", url) as response:
            self.client.raise_for_status(response, url)
            body = self.client.read(response, url, layer.size)
        if sha256_of(body) != layer.sha256:
            raise ImageRejectedError(f"{url}: the content does not match its digest")
        return body

    def tags(self) -> tuple[str, ...]:
        """Return the repository's tags, at most a thousand.

        Raises:
            ImageUnavailableError: If the registry does not respond or has no such repository.
            ImageRejectedError: If the response is not a list of tags.
        """
        tags: list[str] = []
        for url, response in self.client.pages(f"{self.client.base}/tags/list?n={MAX_TAGS}"):
            self.client.raise_for_status(response, url)
            body = self.client.read(response, url, MAX_MANIFEST_BYTES)
            page = parse_json(body, url, "list of tags").get("tags") or []
            if not isinstance(page, list):
                raise ImageRejectedError(
                    f"{url}: this is not a list of tags: {json.dumps(page)[:100]}"
                )
            tags += (tag for tag in page if isinstance(tag, str))
            if len(tags) >= MAX_TAGS:
                break
        return tuple(tags[:MAX_TAGS])


def _resumes_at(answer: "httpx.Response", held: int) -> bool:
    """Return whether an HTTP response resumes a partial download at byte offset ``held``."""
    content_range: str = answer.headers.get("Content-Range", "")
    return answer.status_code == 206 and content_range.startswith(f"bytes {held}-")  # noqa: PLR2004
