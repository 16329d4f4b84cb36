"""The on-disk image store, keyed by digest regardless of how an image was referenced."""

import shutil
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from math import inf
from pathlib import Path

from roost.chassis.errors import ChassisError, FetchTimeoutError
from roost.chassis.transfer.blobs import file_sha256
from roost.chassis.transfer.transport import Transport
from roost.images import errors as image_errors
from roost.images.cancellation import CancelToken
from roost.images.manifest import Manifest, read_manifest, sha256_of
from roost.images.reference import BLOB, ImageReference, parse, parse_blob_reference
from roost.images.registry import Registry
from roost.images.signature import (
    KEYS_SETTING,
    ImageDigests,
    InvalidKeyError,
    Signature,
    TrustedKey,
    decode_signature_bundle,
    encode_signature_bundle,
    find_signer,
    load_keys,
    read_detached_signatures,
    require_signature,
)
from roost.proplet.adapters.images.cache import Image, ImageCache
from roost.proplet.adapters.images.fetch_locks import FetchLocks
from roost.proplet.adapters.images.sources import (
    BrokerImageProvider,
    ImageProvider,
    ImageSession,
    blob_signatures,
)
from roost.proplet.errors import ImageRefusedError, ImageUnavailableError
from roost.proplet.settings import PropletSettings
from roost.protocol.task.presence import ImageSource
from roost.wire.refusal import TOO_LARGE, RejectedError


@dataclass(frozen=True)
class ImageStore:
    """A store that fetches each image once and caches the most recently used ones.

    Attributes:
        folder: The cache directory, which other proplets of the same user may share.
        transport: Fetches blobs.
        registry: Fetches images from OCI registries.
        timeout_s: The timeout for each chunk of a blob.
        max_bytes: The size above which the least recently used images are evicted.
        file_folders: The directories from which the operator allows ``file:`` images.
        keys: Trusted keys. If there are any, every image must be signed by one of them.
    """

    folder: Path
    transport: Transport
    registry: ImageProvider
    timeout_s: float
    max_bytes: int
    file_folders: tuple[Path, ...] = ()
    keys: tuple[TrustedKey, ...] = ()
    _cache: ImageCache = field(init=False)
    _fetch_locks: FetchLocks = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_cache", ImageCache(self.folder, self.max_bytes))
        object.__setattr__(self, "_fetch_locks", FetchLocks())

    def fetch(
        self, reference: str, left_s: float = inf, interrupt: CancelToken | None = None
    ) -> Image:
        """Return the image for a reference, fetching it if it is not cached.

        The file stays on disk until the result is garbage-collected or its lock is released.

        Args:
            reference: The task's image reference.
            left_s: The time limit for a pull and for each chunk of a blob, even if ``timeout_s``
                is longer.
            interrupt: Cancels the fetch immediately. The partial download is kept for next time.

        Raises:
            ImageUnavailableError: If the image could not be fetched.
            ImageRefusedError: If the image fails verification or is not allowed.
        """
        self.folder.mkdir(parents=True, exist_ok=True)
        try:
            with self._fetch_locks.acquire(reference, left_s, interrupt) as still_left_s:
                return self._fetch(reference, still_left_s, interrupt)
        except image_errors.ImageRejectedError as error:
            raise ImageRefusedError(str(error)) from error
        except image_errors.ImageUnavailableError as error:
            raise ImageUnavailableError(str(error)) from error

    def signed_by(self, keys: tuple[TrustedKey, ...]) -> "ImageStore":
        """Return a store with the same cache that requires a signature by one of `keys`."""
        return replace(self, keys=keys)

    def sweep(self, *, shared: bool) -> None:
        """Remove files left by killed downloads; in a shared cache, only those over an hour old."""
        self._cache.sweep(shared=shared)

    def _fetch(self, reference: str, left_s: float, interrupt: CancelToken | None) -> Image:
        if reference.startswith(BLOB):
            transport = self.transport
            if interrupt is not None:
                transport = transport.until(lambda: interrupt.is_cancelled)
            return self._blob(reference, transport, min(self.timeout_s, left_s))
        if reference.startswith("file:"):
            return self._file(reference)
        oci_reference = parse(reference)
        with self.registry.within(left_s, interrupt).open_repository(oci_reference) as visit:
            return self._oci(oci_reference, visit)

    def _blob(self, reference: str, transport: Transport, timeout_s: float) -> Image:
        owner, sha256 = parse_blob_reference(reference)
        self._require_signature(
            reference,
            ImageDigests(sha256),
            lambda: blob_signatures(transport, owner, sha256, timeout_s),
        )
        cached = self._cache.get(sha256)
        if cached is not None:
            return cached
        with self._cache.temporary() as path:
            try:
                transport.fetch_blob(owner, sha256, path, timeout_s, self.max_bytes)
            except FetchTimeoutError as error:
                raise ImageUnavailableError(
                    f"{reference} was not found on the broker; check its digest, or publish the "
                    f"image again with `roost image push` ({error})"
                ) from error
            except (ChassisError, RejectedError, ValueError) as error:
                if isinstance(error, RejectedError) and error.refusal is TOO_LARGE:
                    raise ImageRefusedError(
                        f"{reference}: {error} (ROOST_IMAGES_MAX_MB)"
                    ) from error
                raise ImageUnavailableError(f"{reference}: {error}") from error
            return self._cache.put(path, sha256)

    def _file(self, reference: str) -> Image:
        name = reference.removeprefix("file:")
        path = Path(name.removeprefix("//")).resolve()
        allowed = [folder.resolve() for folder in self.file_folders]
        if not any(path.is_relative_to(folder) for folder in allowed):
            folder_list = ", ".join(map(str, allowed)) or "none"
            raise ImageRefusedError(
                f"{reference} is outside this proplet's allowed image directories: {folder_list} "
                "(ROOST_FILE_IMAGES)"
            )
        with self._cache.temporary() as copy:
            try:
                shutil.copyfile(path, copy)
            except OSError as error:
                raise ImageUnavailableError(f"{reference}: {error.strerror}") from error
            sha256 = file_sha256(copy)
            self._require_signature(
                reference, ImageDigests(sha256), lambda: read_detached_signatures(path)
            )
            return self._cache.put(copy, sha256)

    def _oci(self, reference: ImageReference, visit: ImageSession) -> Image:
        manifest = self._manifest(reference, visit)
        layer = manifest.layer
        self._require_signature(
            str(reference),
            ImageDigests(layer.sha256, manifest.sha256),
            lambda: visit.signatures(manifest.sha256),
        )
        cached = self._cache.get(layer.sha256)
        if cached is not None:
            return cached
        with self._cache.temporary() as path:
            self._cache.claim_partial(layer.sha256, path)
            try:
                visit.pull(layer, path)
            except image_errors.ImageUnavailableError:
                self._cache.store_partial(layer.sha256, path)
                raise
            return self._cache.put(path, layer.sha256)

    def _manifest(self, reference: ImageReference, visit: ImageSession) -> Manifest:
        """Return an image's OCI manifest. Tags are always resolved; digests use the cache."""
        if reference.digest is None:
            return visit.manifest()
        name = f"{reference.digest}.manifest"
        body = self._cache.read_metadata(name)
        if body is not None and sha256_of(body) == reference.digest:
            return read_manifest(body, str(reference), self.max_bytes)
        manifest = visit.manifest()
        self._cache.store_metadata(name, manifest.body)
        return manifest

    def _require_signature(
        self, reference: str, content: ImageDigests, fetch: Callable[[], tuple[Signature, ...]]
    ) -> None:
        """Require an image to be signed by a trusted key, if this proplet has trusted keys.

        Accepted signatures are cached so that a cached image can be used without its registry.
        They are verified against the current keys on every use.
        """
        if not self.keys:
            return
        name = f"{content.manifest or content.sha256}.signatures"
        cached = self._cache.read_metadata(name)
        if (
            cached is not None
            and find_signer(self.keys, content, _parse_signatures(cached)) is not None
        ):
            return
        signatures = fetch()
        require_signature(self.keys, content, signatures, reference)
        self._cache.store_metadata(name, encode_signature_bundle(signatures))


def _parse_signatures(bundle: bytes) -> tuple[Signature, ...]:
    try:
        return decode_signature_bundle(bundle, "")
    except image_errors.ImageRejectedError:
        return ()


class SigningKeysError(ChassisError):
    """The image signing keys cannot be loaded, so nothing may run."""


def create_image_store(settings: PropletSettings, transport: Transport) -> ImageStore:
    """Create a proplet's image store.

    Args:
        settings: The proplet's settings.
        transport: Fetches blobs from the broker.

    Raises:
        SigningKeysError: If a signing key cannot be loaded.
    """
    timeout_s, max_bytes = settings.fetch_timeout_s, settings.max_image_bytes
    try:
        keys = load_keys(settings.image_keys)
    except InvalidKeyError as error:
        raise SigningKeysError(f"{KEYS_SETTING}: {error}") from error
    source: ImageProvider = (
        BrokerImageProvider(transport, timeout_s, max_bytes)
        if settings.image_source is ImageSource.BROKER
        else Registry(settings.registry_access, max_bytes)
    )
    return ImageStore(
        settings.images, transport, source, timeout_s, max_bytes, settings.file_images, keys
    )
