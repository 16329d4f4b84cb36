"""The operator's Wasm programs: stored by name in a folder, and published as blobs."""

import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from roost.chassis.files import open_atomic
from roost.chassis.transfer.blobs import file_sha256
from roost.client.errors import UsageError
from roost.client.mqtt.connection import OPERATOR, BrokerConnection
from roost.images.errors import ImageRejectedError
from roost.images.wasm_inspection import COMPONENT_HEADER, MODULE_HEADER, read_component
from roost.wire.blob import BLOB_SIGNATURES
from roost.wire.blob import Manifest as BlobManifest

WASM_CONTENT_TYPE = "application/wasm"


@dataclass(frozen=True)
class StoredImage:
    """A program in the image folder.

    Attributes:
        name: The stem of the original file name.
        file: The path of the stored copy.
        size: The size in bytes.
        sha256: The digest of the content.
    """

    name: str
    file: Path
    size: int
    sha256: str

    @classmethod
    def of(cls, file: Path) -> "StoredImage":
        """Describe a stored image file."""
        status = file.stat()
        sha256 = _digest(file, status.st_size, status.st_mtime_ns)
        return cls(file.stem.removesuffix(f"-{sha256[:12]}"), file, status.st_size, sha256)


@lru_cache(maxsize=1024)
def _digest(file: Path, _size: int, _changed: int) -> str:
    return file_sha256(file)


def list_stored_images(folder: Path) -> list[StoredImage]:
    """Return the programs in a folder, most recently added first."""
    files = sorted(folder.glob("*.wasm"), key=lambda file: file.stat().st_mtime_ns, reverse=True)
    return [StoredImage.of(file) for file in files]


def check_wasm_module(app: Path, shown: str | None = None) -> None:
    """Check that a file is a core Wasm module, or a component that proplets can run.

    Args:
        app: The file.
        shown: The name to use in error messages; None uses the path.

    Raises:
        UsageError: If the file is unreadable or is neither.
    """
    shown = shown or str(app)
    try:
        with app.open("rb") as file:
            head = file.read(len(MODULE_HEADER))
            problem = read_component(file).unsupported_error if head == COMPONENT_HEADER else None
    except OSError as error:
        raise UsageError(f"cannot read {app}: {error.strerror}") from error
    except ImageRejectedError as error:
        problem = str(error)
    if problem is not None:
        raise UsageError(f"{shown} cannot be run: {problem}")
    if head not in (MODULE_HEADER, COMPONENT_HEADER):
        raise UsageError(f"{shown} is not a Wasm module: compile it for wasm32-wasi first")


def store_image(
    app: Path, folder: Path, keep_signature: Callable[[Path, Path], None] | None = None
) -> Path:
    """Copy a program to the image folder, where `roost up` finds it, and return the copy's path.

    Args:
        app: The program file.
        folder: The image folder.
        keep_signature: Called with `app` and the signature bundle's path before the copy is made.
    """
    folder.mkdir(parents=True, exist_ok=True)
    digest = file_sha256(app)
    existing = next(iter(folder.glob(f"*-{digest[:12]}.wasm")), None)
    stored = existing or folder / f"{app.stem}-{digest[:12]}.wasm"
    if keep_signature is not None:
        keep_signature(app, signature_bundle_path(stored))
    if not stored.exists():
        with app.open("rb") as content, open_atomic(stored) as out:
            shutil.copyfileobj(content, out)
    else:
        stored.touch()  # Make its name resolve to this file again, not to a later namesake.
    return stored


def signature_bundle_path(program: Path) -> Path:
    """Return the path of a stored program's signature bundle."""
    return program.with_suffix(".signatures")


def publish_image(wire: BrokerConnection, file: Path) -> BlobManifest:
    """Publish a program as a blob, along with its signature bundle if it has one.

    Raises:
        RoostError: If the broker rejects it.
        NoBroker: If the connection to the broker is lost.
    """
    manifest = wire.upload_blob(file, content_type=WASM_CONTENT_TYPE)
    bundle = signature_bundle_path(file)
    if bundle.exists():
        publish_signature_bundle(wire, manifest.digest, bundle.read_bytes())
    return manifest


def publish_signature_bundle(wire: BrokerConnection, sha256: str, bundle: bytes) -> None:
    """Publish the signature bundle of an operator blob."""
    topic = BLOB_SIGNATURES.format(owner=OPERATOR, sha256=sha256)
    wire.publish(topic, bundle, retain=True, expiry_s=None)
