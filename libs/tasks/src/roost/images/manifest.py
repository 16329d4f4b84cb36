"""Image manifests: the JSON documents that list an image's blobs by digest and size.

These follow the OCI Image Specification 1.1. A Wasm image follows the CNCF "Wasm OCI Artifact"
layout: a small config and one layer that contains the program.
"""

import hashlib
import json
import re
from dataclasses import dataclass
from typing import Any, Final

from roost.images.errors import ImageRejectedError
from roost.images.wasm_inspection import COMPONENT_HEADER, read_module
from roost.wire.json import InvalidJsonError, read_json

MANIFEST_TYPE: Final = "application/vnd.oci.image.manifest.v1+json"
INDEX_TYPE: Final = "application/vnd.oci.image.index.v1+json"
CONFIG_TYPE: Final = "application/vnd.wasm.config.v0+json"
WASM_TYPES: Final = ("application/wasm", "application/vnd.wasm.content.layer.v1+wasm")
MAX_MANIFEST_BYTES: Final = 1_048_576
SIZE_LIMIT_HINT: Final = " (ROOST_IMAGES_MAX_MB, or --max-mb)"
"""The settings that raise the size limit, appended to the error for an oversized program."""
_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}")


@dataclass(frozen=True, slots=True)
class Layer:
    """An image blob, identified by its digest and size."""

    sha256: str
    size: int


@dataclass(frozen=True, slots=True)
class Manifest:
    """The manifest of a Wasm image.

    Attributes:
        body: The raw manifest.
        sha256: The manifest's digest, which identifies the image.
        layer: The layer that contains the program.
    """

    body: bytes
    sha256: str
    layer: Layer


def sha256_of(body: bytes) -> str:
    """Return the hex SHA-256 digest of some bytes."""
    return hashlib.sha256(body).hexdigest()


def read_manifest(body: bytes, where: str, max_bytes: int) -> Manifest:
    """Parse the manifest of a Wasm image.

    Args:
        body: The raw manifest.
        where: The manifest's location, for error messages.
        max_bytes: The maximum program size.

    Raises:
        ImageRejectedError: If it is not a Wasm image manifest, or the program is too large.
    """
    return Manifest(body, sha256_of(body), _program(body, where, max_bytes))


def parse_json(body: bytes, where: str, what: str) -> dict[str, Any]:
    """Parse a JSON object.

    Raises:
        ImageRejectedError: If the body is not a JSON object.
    """
    try:
        value = read_json(body)
    except InvalidJsonError as error:
        raise ImageRejectedError(f"{where}: this is not a valid {what} ({error})") from None
    if not isinstance(value, dict):
        raise ImageRejectedError(
            f"{where}: this is not a valid {what}, but a JSON {type(value).__name__}"
        )
    return value


def _program(body: bytes, where: str, max_bytes: int) -> Layer:
    manifest = parse_json(body, where, "image manifest")
    if "manifests" in manifest:
        raise ImageRejectedError(
            f"{where}: this is an index of several images; select one by its digest, or push the "
            "program with `roost image push`"
        )
    layers = layers_of(manifest, where)
    programs = [layer for layer in layers if layer.get("mediaType") in WASM_TYPES]
    if len(programs) != 1:
        types = ", ".join(str(layer.get("mediaType")) for layer in layers) or "none"
        raise ImageRejectedError(
            f"{where}: a Wasm image must have one layer of type {WASM_TYPES[0]}, got {types:.200}"
        )
    return read_layer(programs[0], where, max_bytes, hint=SIZE_LIMIT_HINT)


def layers_of(manifest: dict[str, Any], where: str) -> list[dict[str, Any]]:
    """Return the descriptors of a manifest's layers.

    Raises:
        ImageRejectedError: If the manifest has no valid list of layers.
    """
    layers = manifest.get("layers")
    if not isinstance(layers, list) or not all(
        isinstance(layer, dict) and isinstance(layer.get("mediaType"), str) for layer in layers
    ):
        raise ImageRejectedError(f"{where}: this is not an image manifest: it lists no layers")
    return layers


def read_layer(descriptor: dict[str, Any], where: str, max_bytes: int, *, hint: str = "") -> Layer:
    """Parse the digest and size of a descriptor.

    Args:
        descriptor: A manifest's entry for one blob.
        where: The manifest's location, for error messages.
        max_bytes: The maximum blob size.
        hint: Advice to append to the error for an oversized blob.

    Raises:
        ImageRejectedError: If the digest or size is invalid, or the blob is too large.
    """
    digest, size = descriptor.get("digest"), descriptor.get("size")
    if not isinstance(digest, str) or _DIGEST.fullmatch(digest) is None:
        raise ImageRejectedError(f"{where}: the layer's digest is not a SHA-256: {digest!r:.100}")
    if type(size) is not int or size < 0:
        raise ImageRejectedError(
            f"{where}: the layer's size is not a number of bytes: {size!r:.30}"
        )
    if size > max_bytes:
        raise ImageRejectedError(
            f"{where}: the layer has {size!r:.30} bytes, the limit is {max_bytes}{hint}"
        )
    return Layer(digest.removeprefix("sha256:"), size)


def descriptor(kind: str, content: bytes, **annotations: str) -> dict[str, Any]:
    """Return the OCI descriptor of a blob."""
    fields = {"mediaType": kind, "digest": f"sha256:{sha256_of(content)}", "size": len(content)}
    return {**fields, "annotations": annotations} if annotations else fields


def write_manifest(wasm: bytes) -> tuple[bytes, bytes]:
    """Return the manifest and config for a program. The same file always gives the same image."""
    fields: dict[str, Any] = {
        "created": "1970-01-01T00:00:00Z",
        "architecture": "wasm",
        "os": "wasip1",
        "layerDigests": [f"sha256:{sha256_of(wasm)}"],
    }
    if wasm.startswith(COMPONENT_HEADER):
        component = read_module(wasm)
        fields["os"] = "wasip2"
        fields["component"] = {
            "exports": [item.name for item in component.exports],
            "imports": [item.name for item in component.imports],
        }
    config = json.dumps(fields).encode()
    manifest = json.dumps(
        {
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": descriptor(CONFIG_TYPE, config),
            "layers": [descriptor(WASM_TYPES[0], wasm)],
        }
    ).encode()
    return manifest, config
