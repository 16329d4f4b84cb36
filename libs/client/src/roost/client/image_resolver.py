"""Fetching an image's bytes, digests and signatures from a registry, the broker or a file."""

import json
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from roost.chassis.errors import ChassisError
from roost.chassis.transfer.blobs import file_sha256
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.images.errors import ImageError, ImageRejectedError
from roost.images.manifest import SIZE_LIMIT_HINT, Manifest
from roost.images.reference import BLOB, SCHEME, ImageReference, parse, parse_blob_reference
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions as RegistryClientOptions
from roost.images.signature import (
    ImageDigests,
    Signature,
    decode_signature_bundle,
    read_detached_signatures,
)
from roost.wire.blob import BLOB_MANIFEST, BLOB_SIGNATURES
from roost.wire.refusal import RejectedError

MAX_MB = 1024


@dataclass(frozen=True)
class ResolvedImage:
    """An image that is available on the local disk.

    Attributes:
        reference: The reference that tasks use, or the path of a local file.
        file: The image file. A download is deleted when `ImageResolver.find` exits.
        size: The size in bytes.
        content: The digests that a signature must cover.
        signatures: The image's signatures, not yet verified.
    """

    reference: str
    file: Path
    size: int
    content: ImageDigests
    signatures: tuple[Signature, ...]


@dataclass(frozen=True)
class RegistryOptions:
    """The options for fetching images.

    Attributes:
        timeout_s: The response timeout in seconds.
        plain_http: Whether to contact the image's registry without TLS.
        auth: The credentials file, or None for Docker's.
        ca: CA certificates to trust in addition to the system's.
        max_bytes: The maximum size of an image to download, from any source.
    """

    timeout_s: float
    plain_http: bool
    auth: Path | None
    ca: Path | None
    max_bytes: int

    def access_for(self, where: str) -> RegistryClientOptions:
        """Return the access settings for a reference's registry.

        Raises:
            UsageError: If the reference is invalid.
        """
        access = RegistryClientOptions(
            self.timeout_s, credentials=self.auth or docker_credentials_file(), ca_file=self.ca
        )
        if self.plain_http and where.startswith(SCHEME):
            with translate_image_errors():
                return replace(access, plain_hosts=frozenset({parse(where).host}))
        return access

    def registry(self, where: str) -> Registry:
        """Return a client for pulling from a reference's registry."""
        return Registry(self.access_for(where), self.max_bytes)


@dataclass(frozen=True)
class ImageResolver:
    """A resolver of image references and paths.

    Attributes:
        connect: Opens a broker connection.
        registry_options: The timeout, size limit and registry credentials.
        lookup_timeout_s: How long to wait for a blob that the broker does not retain.
        target_flags: The options that select this Roost in a suggested command.
    """

    connect: Callable[[], AbstractContextManager[BrokerConnection]]
    registry_options: RegistryOptions
    lookup_timeout_s: float
    target_flags: str = ""

    @contextmanager
    def find(self, name: str, *, content: bool = True) -> Iterator[ResolvedImage]:
        """Resolve an image by reference or path, and keep it on disk until the context exits.

        Args:
            name: ``oci://…``, ``blob:…`` or a file path.
            content: Whether to download the bytes. If false, a remote image's ``file`` is absent.

        Raises:
            UsageError: If the name is not a valid image.
            RoostError: If the image cannot be fetched.
        """
        with tempfile.TemporaryDirectory(prefix="roost-") as folder, translate_image_errors():
            target = Path(folder, "image.wasm")
            if name.startswith(SCHEME):
                yield self._from_registry(parse(name), target, content=content)
            elif name.startswith(BLOB):
                yield self._from_broker(name, target, content=content)
            else:
                yield _from_file(Path(name))

    def _from_registry(self, where: ImageReference, into: Path, *, content: bool) -> ResolvedImage:
        with self.registry_options.registry(str(where)).open_repository(where) as visit:
            manifest: Manifest = visit.manifest()
            signatures = visit.signatures(manifest.sha256)
            if content:
                visit.pull(manifest.layer, into)
        layer = manifest.layer
        digests = ImageDigests(layer.sha256, manifest.sha256)
        return ResolvedImage(
            str(where.pinned(manifest.sha256)), into, layer.size, digests, signatures
        )

    def _from_broker(self, name: str, into: Path, *, content: bool) -> ResolvedImage:
        owner, sha256 = parse_blob_reference(name)
        timeout_s = self.registry_options.timeout_s
        with self.connect() as connection:
            try:
                is_retained = connection.retained(BLOB_MANIFEST.format(owner=owner, sha256=sha256))
                within_s = timeout_s if is_retained else self.lookup_timeout_s
                fetcher = RetainedFetcher(connection.session)
                manifest = fetcher.fetch_manifest(owner, sha256, within_s)
                if content:
                    self._check_size(name, manifest.size)
                    fetcher.fetch_blob(manifest, timeout_s, into)
            except (ChassisError, RejectedError) as error:
                raise RoostError(
                    f"{name} was not found on the broker; `roost image "
                    f"list{self.target_flags}` shows the available images ({error})"
                ) from error
            signatures = blob_signatures(connection, owner, sha256)
        return ResolvedImage(name, into, manifest.size, ImageDigests(sha256), signatures)

    def _check_size(self, name: str, size: int) -> None:
        if size > self.registry_options.max_bytes:
            raise ImageRejectedError(
                f"{name} has {size} bytes, the limit is "
                f"{self.registry_options.max_bytes}{SIZE_LIMIT_HINT}"
            )


@contextmanager
def translate_image_errors() -> Iterator[None]:
    """Convert image errors to client errors."""
    try:
        yield
    except ImageRejectedError as error:
        raise UsageError(str(error)) from error
    except ImageError as error:
        raise RoostError(str(error)) from error


def _from_file(path: Path) -> ResolvedImage:
    try:
        sha256 = file_sha256(path)
    except OSError as error:
        raise UsageError(
            f"{path}: {error.strerror}; specify an image as oci://…, blob:… or a file"
        ) from error
    return ResolvedImage(
        str(path), path, path.stat().st_size, ImageDigests(sha256), read_detached_signatures(path)
    )


def blob_signatures(connection: BrokerConnection, owner: str, sha256: str) -> tuple[Signature, ...]:
    """Return the signatures that the broker retains for a blob."""
    topic = BLOB_SIGNATURES.format(owner=owner, sha256=sha256)
    received = connection.retained(topic)
    return () if received is None else decode_signature_bundle(received.payload, topic)


def docker_credentials_file() -> Path | None:
    """Return Docker's `config.json`, unless it is unreadable or uses a credential helper."""
    folder = os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker"
    file = Path(folder, "config.json")
    try:
        config = json.loads(file.read_bytes())
    except (OSError, ValueError):
        return None
    uses_helper = isinstance(config, dict) and ("credsStore" in config or "credHelpers" in config)
    return None if uses_helper else file
