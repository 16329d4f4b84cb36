"""Images for commands: bytes, digests and signatures, from a registry, the broker or a file."""

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from roost.chassis.blobs import file_sha256
from roost.chassis.errors import ChassisError
from roost.chassis.transfer import Fetcher
from roost.cli.errors import CliError, UsageProblem
from roost.cli.options import Call
from roost.client.connection import Wire
from roost.images.access import Access
from roost.images.errors import ImageError, ImageRefused
from roost.images.manifest import LARGER, Manifest
from roost.images.reference import BLOB, SCHEME, Reference, blob_of, parse
from roost.images.registry import Registry
from roost.images.signature import Content, Signature, read_beside, read_bundle
from roost.wire.blob import BLOB_MANIFEST, BLOB_SIGNATURES
from roost.wire.refusal import Refused

MAX_MB = 1024


@dataclass(frozen=True)
class Found:
    """An image, with its bytes on this disk.

    Attributes:
        reference: How tasks name it; of a file, its path.
        file: Its bytes; they go with the context that it came from.
        size: Their number.
        content: The digests that a signature must cover.
        signatures: Signatures that came with it, not verified yet.
    """

    reference: str
    file: Path
    size: int
    content: Content
    signatures: tuple[Signature, ...]


@dataclass(frozen=True)
class Reach:
    """What the options of a command say of registries.

    Attributes:
        timeout_s: What ``--timeout`` says.
        plain_http: Whether the registry that the command is about speaks no TLS.
        auth: File of logins; docker's own if not given.
        ca: Certificates to trust beside the system's.
        max_bytes: No larger program is fetched, from wherever.
    """

    timeout_s: float
    plain_http: bool
    auth: Path | None
    ca: Path | None
    max_bytes: int

    def to(self, where: str) -> Access:
        """Return how the registry of a reference is reached.

        Raises:
            UsageProblem: it is no reference.
        """
        access = Access(self.timeout_s, credentials=self.auth or default_logins(), ca_file=self.ca)
        if self.plain_http and where.startswith(SCHEME):
            with spoken():
                return replace(access, plain_hosts=frozenset({parse(where).host}))
        return access

    def registry(self, where: str) -> Registry:
        """Return the registry of a reference, to pull from."""
        return Registry(self.to(where), self.max_bytes)


@dataclass(frozen=True)
class ImageFinder:
    """Finds images for a command.

    Attributes:
        call: How the command was called.
        reach: What its options say of registries.
    """

    call: Call
    reach: Reach

    @contextmanager
    def find(self, name: str, *, content: bool = True) -> Iterator[Found]:
        """Find an image by reference or path, and fetch it for as long as the context lasts.

        Args:
            name: ``oci://…``, ``blob:…`` or a file's path.
            content: Whether its bytes are wanted; else ``file`` is empty.

        Raises:
            UsageProblem: it names no image.
            CliError: it cannot be had.
        """
        with tempfile.TemporaryDirectory(prefix="roost-") as folder, spoken():
            into = Path(folder, "image.wasm")
            if name.startswith(SCHEME):
                yield self._of_registry(parse(name), into, content=content)
            elif name.startswith(BLOB):
                yield self._of_broker(name, into, content=content)
            else:
                yield _of_disk(Path(name))

    def _of_registry(self, where: Reference, into: Path, *, content: bool) -> Found:
        with self.reach.registry(str(where)).visit(where) as visit:
            manifest: Manifest = visit.manifest()
            signatures = visit.signatures(manifest.sha256)
            if content:
                visit.pull(manifest.layer, into)
        layer = manifest.layer
        named = Content(layer.sha256, manifest.sha256)
        return Found(str(where.pinned(manifest.sha256)), into, layer.size, named, signatures)

    def _of_broker(self, name: str, into: Path, *, content: bool) -> Found:
        owner, sha256 = blob_of(name)
        with self.call.wire() as wire:
            try:
                is_there = wire.retained(BLOB_MANIFEST.format(owner=owner, sha256=sha256))
                within_s = self.call.timeout_s if is_there else self.call.known_within_s
                fetcher = Fetcher(wire.session)
                manifest = fetcher.fetch_manifest(owner, sha256, within_s)
                if content:
                    self._demand_room(name, manifest.size)
                    fetcher.fetch_blob(manifest, self.call.timeout_s, into)
            except (ChassisError, Refused) as problem:
                raise CliError(
                    f"{name} is not at the broker; `roost image list{self.call.at}` shows the "
                    f"images that are ({problem})"
                ) from problem
            signatures = blob_signatures(wire, owner, sha256)
        return Found(name, into, manifest.size, Content(sha256), signatures)

    def _demand_room(self, name: str, size: int) -> None:
        if size > self.reach.max_bytes:
            raise ImageRefused(
                f"{name} has {size} bytes, the limit is {self.reach.max_bytes}{LARGER}"
            )


@contextmanager
def spoken() -> Iterator[None]:
    """Turn errors about images into those of commands."""
    try:
        yield
    except ImageRefused as problem:
        raise UsageProblem(str(problem)) from problem
    except ImageError as problem:
        raise CliError(str(problem)) from problem


def _of_disk(path: Path) -> Found:
    try:
        sha256 = file_sha256(path)
    except OSError as problem:
        raise UsageProblem(
            f"{path}: {problem.strerror}; name an image as oci://…, blob:… or a file"
        ) from problem
    return Found(str(path), path, path.stat().st_size, Content(sha256), read_beside(path))


def blob_signatures(wire: Wire, owner: str, sha256: str) -> tuple[Signature, ...]:
    """Return the signatures beside a blob at the broker."""
    topic = BLOB_SIGNATURES.format(owner=owner, sha256=sha256)
    received = wire.retained(topic)
    return () if received is None else read_bundle(received.payload, topic)


def default_logins() -> Path | None:
    """Return docker's own file, if it is there and keeps logins itself."""
    folder = os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker"
    file = Path(folder, "config.json")
    try:
        found = json.loads(file.read_bytes())
    except (OSError, ValueError):
        return None
    helped = isinstance(found, dict) and ("credsStore" in found or "credHelpers" in found)
    return None if helped else file
