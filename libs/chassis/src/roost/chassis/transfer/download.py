"""Writing a download to a file: resuming, hashing as it arrives, and verifying the whole."""

from collections.abc import Callable, Generator
from contextlib import closing
from typing import BinaryIO, TypeAlias

from roost.chassis.errors import CorruptBlobError
from roost.chassis.ports import Progress
from roost.chassis.transfer.hashing import BlobVerifier, read_blocks
from roost.chassis.writeback import Writeback
from roost.wire.blob import Manifest

Pieces: TypeAlias = Generator[memoryview, None, None]


def write_verified(
    manifest: Manifest,
    file: BinaryIO,
    source: Callable[[int], Pieces],
    progress: Progress | None,
    will_sync: bool = False,
) -> None:
    """Complete a file that holds the first bytes of a blob, or none of them.

    If the result is corrupt, those first bytes may be the cause, so the download is repeated once
    from the start.

    Args:
        manifest: The blob's manifest.
        file: The file, open for reading and writing at position 0.
        source: Yields the blob's bytes from an offset.
        progress: Called with the bytes so far and the total.
        will_sync: Whether the caller will sync the file, so that it is written to disk early.

    Raises:
        CorruptBlobError: If the content does not match the manifest.
    """
    write = Writeback(file).write if will_sync else file.write
    while True:
        verifier = BlobVerifier(manifest)
        for block in read_blocks(file):
            verifier.update(block)
        resumed_at = verifier.size
        if resumed_at < manifest.size:
            with closing(source(resumed_at)) as pieces:
                for piece in pieces:
                    verifier.update(piece)
                    write(piece)
                    if progress is not None:
                        progress(verifier.size, manifest.size)
        if verifier.matches():
            return
        if not resumed_at:
            raise corrupt_blob_error(manifest, "the content does not match its digest")
        file.truncate(file.seek(0))


def corrupt_blob_error(manifest: Manifest, problem: str) -> CorruptBlobError:
    """Return the error for a blob whose content does not match its manifest."""
    return CorruptBlobError(f"blob {manifest.name}: {problem}; its owner must publish it again")
