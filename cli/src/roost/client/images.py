"""Wasm programs of the operator's: kept in a folder under their names, and offered as blobs."""

import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from roost.chassis.blobs import file_sha256
from roost.chassis.files import replacing
from roost.client.connection import OPERATOR, Wire
from roost.client.errors import UsageProblem
from roost.images.wasm import COMPONENT_ADVICE
from roost.wire.blob import BLOB_SIGNATURES
from roost.wire.blob import Manifest as BlobManifest

PROGRAM = "application/wasm"
_MODULE_MAGIC = b"\0asm\x01\0\0\0"
_COMPONENT_MAGIC = b"\0asm\x0d\0\x01\0"


@dataclass(frozen=True)
class KeptImage:
    """A program in the folder of images.

    Attributes:
        name: Of the file that it came as.
        file: Where it is.
        size: In bytes.
        sha256: Its digest.
    """

    name: str
    file: Path
    size: int
    sha256: str

    @classmethod
    def of(cls, file: Path) -> "KeptImage":
        """Look at a file."""
        status = file.stat()
        sha256 = _digest(file, status.st_size, status.st_mtime_ns)
        return cls(file.stem.removesuffix(f"-{sha256[:12]}"), file, status.st_size, sha256)


@lru_cache(maxsize=1024)
def _digest(file: Path, _size: int, _changed: int) -> str:
    return file_sha256(file)


def kept_images(folder: Path) -> list[KeptImage]:
    """Return the programs of a folder, the one that was brought last first."""
    files = sorted(folder.glob("*.wasm"), key=lambda each: each.stat().st_mtime_ns, reverse=True)
    return [KeptImage.of(each) for each in files]


def check_module(app: Path, shown: str | None = None) -> None:
    """Refuse what cannot be a guest.

    Args:
        app: The file.
        shown: What to call it; None: by its path.

    Raises:
        UsageProblem: it is no core Wasm module.
    """
    shown = shown or str(app)
    try:
        with app.open("rb") as file:
            head = file.read(len(_MODULE_MAGIC))
    except OSError as problem:
        raise UsageProblem(f"cannot read {app}: {problem.strerror}") from problem
    if head == _COMPONENT_MAGIC:
        raise UsageProblem(f"{shown} is a Wasm component; {COMPONENT_ADVICE}")
    if head != _MODULE_MAGIC:
        raise UsageProblem(f"{shown} is not a Wasm module: compile it for wasm32-wasi first")


def keep_image(
    app: Path, folder: Path, keep_signature: Callable[[Path, Path], None] | None = None
) -> Path:
    """Copy a program to where `roost up` finds it, and return the copy.

    Args:
        app: The file.
        folder: Of images.
        keep_signature: Gets the file and the place of its signatures, before the copy is there.
    """
    folder.mkdir(parents=True, exist_ok=True)
    digest = file_sha256(app)
    same = next(iter(folder.glob(f"*-{digest[:12]}.wasm")), None)
    kept = same or folder / f"{app.stem}-{digest[:12]}.wasm"
    if keep_signature is not None:
        keep_signature(app, bundle_of(kept))
    if not kept.exists():
        with app.open("rb") as content, replacing(kept) as out:
            shutil.copyfileobj(content, out)
    else:
        kept.touch()  # its name means it again, not a later file of that name
    return kept


def bundle_of(program: Path) -> Path:
    """Where the bundle of a program's signatures lies in the folder of images."""
    return program.with_suffix(".signatures")


def offer_image(wire: Wire, file: Path) -> BlobManifest:
    """Publish a program as a blob, and the bundle of signatures beside it if there is one.

    Raises:
        RoostError: the broker refused it.
        NoBroker: the broker went away meanwhile.
    """
    manifest = wire.offer(file, content_type=PROGRAM)
    bundle = bundle_of(file)
    if bundle.exists():
        publish_bundle(wire, manifest.sha256, bundle.read_bytes())
    return manifest


def publish_bundle(wire: Wire, sha256: str, bundle: bytes) -> None:
    """Put signatures beside a blob of the operator's."""
    topic = BLOB_SIGNATURES.format(owner=OPERATOR, sha256=sha256)
    wire.publish(topic, bundle, retain=True, expiry_s=None)
