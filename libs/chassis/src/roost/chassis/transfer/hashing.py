"""Hashing blobs with SHA-256 and BLAKE3, to build manifests and to verify content."""

import hashlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from roost.chassis.errors import UnsupportedDigestError
from roost.wire.blob import BLAKE3_ONLY_VERSION, CHUNK_BYTES, Manifest

_BLOCK_BYTES: Final = 262_144
_CONCURRENT_BYTES: Final = 2 * 1024**2
"""The size of one update from which a thread for each digest pays off."""


class _Hash(Protocol):
    def update(self, data: bytes | memoryview, /) -> object: ...
    def hexdigest(self) -> str: ...


@cache
def _load_blake3() -> Callable[[], _Hash] | None:
    """Import BLAKE3 on first use, or return None on a platform without it."""
    try:
        from blake3 import blake3  # noqa: PLC0415
    except ImportError:
        return None
    return blake3


def read_blocks(file: BinaryIO) -> Iterator[memoryview]:
    """Yield the rest of a file in blocks, which share one buffer."""
    buffer = memoryview(bytearray(_BLOCK_BYTES))
    while count := file.readinto(buffer):  # type: ignore[attr-defined]
        yield buffer[:count]


class BlobHasher:
    """An incremental hasher that computes a manifest's digests in one pass.

    Attributes:
        size: The number of bytes hashed so far.
    """

    def __init__(self, *, sha256: bool = True) -> None:
        """Start with no content.

        Args:
            sha256: Whether to compute SHA-256, which older readers need. It is always computed
                where BLAKE3 is unavailable.
        """
        blake3 = _load_blake3()
        self._hashes: dict[str, _Hash] = {} if blake3 is None else {"blake3": blake3()}
        if sha256 or blake3 is None:
            self._hashes["sha256"] = hashlib.sha256()
        self.size = 0

    def update(self, data: bytes | memoryview) -> None:
        """Hash the next bytes. A memoryview must be contiguous."""
        view = memoryview(data)
        if not view.nbytes:
            return
        view, hashes = view.cast("B"), self._hashes.values()
        if len(view) >= _CONCURRENT_BYTES and len(hashes) > 1:
            with ThreadPoolExecutor(len(hashes), thread_name_prefix="hash") as threads:
                list(threads.map(lambda hash_: hash_.update(view), hashes))
        else:
            for hash_ in hashes:
                hash_.update(view)
        self.size += len(view)

    def update_from(self, path: Path) -> None:
        """Hash the content of a file."""
        with path.open("rb", buffering=0) as file:
            for block in read_blocks(file):
                self.update(block)

    def manifest(
        self,
        owner: str,
        *,
        content_type: str | None = None,
        chunk_bytes: int = CHUNK_BYTES,
        on_demand: bool = False,
        retained: bool = True,
    ) -> Manifest:
        """Return the manifest of the bytes hashed so far. The arguments are its fields."""
        digests = {name: hash_.hexdigest() for name, hash_ in self._hashes.items()}
        return Manifest(
            v=1 if "sha256" in digests else BLAKE3_ONLY_VERSION,
            owner=owner,
            sha256=digests.get("sha256"),
            blake3=digests.get("blake3"),
            size=self.size,
            chunk_bytes=chunk_bytes,
            content_type=content_type,
            on_demand=on_demand,
            retained=retained,
        )


class BlobVerifier:
    """An incremental check of content against the fastest digest in a manifest.

    Attributes:
        size: The number of bytes hashed so far.
    """

    def __init__(self, manifest: Manifest) -> None:
        """Choose the digest to verify.

        Raises:
            UnsupportedDigestError: If the manifest has only BLAKE3, which is unavailable.
        """
        blake3 = None if manifest.blake3 is None else _load_blake3()
        if blake3 is None and manifest.sha256 is None:
            raise UnsupportedDigestError(
                f"cannot verify blob {manifest.name}: it has only a BLAKE3 digest; "
                "run `pip install blake3` on this machine"
            )
        self._hash: _Hash = hashlib.sha256() if blake3 is None else blake3()
        self._expected = (manifest.size, manifest.sha256 if blake3 is None else manifest.blake3)
        self.size = 0

    def update(self, data: bytes | memoryview) -> None:
        """Hash the next bytes."""
        self._hash.update(data)
        self.size += len(data)

    def matches(self) -> bool:
        """Return whether the bytes hashed so far are the whole blob."""
        return (self.size, self._hash.hexdigest()) == self._expected
