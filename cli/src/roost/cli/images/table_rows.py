"""Table rows that describe images."""

from collections import defaultdict
from collections.abc import Collection, Container, Sequence

from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.blobs import file_sha256
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.state.device_rows import Row
from roost.client.wasm_images import WASM_CONTENT_TYPE
from roost.client_wasm import guest_path
from roost.images.errors import ImageError, ImageRejectedError
from roost.images.reference import BLOB, SCHEME, ImageReference, parse
from roost.images.registry import Registry, RepositorySession
from roost.images.signature import decode_signature_bundle
from roost.images.signature_lookup import is_cosign_attachment_tag
from roost.images.wasm_inspection import PAGE_BYTES, Component, Module
from roost.protocol.task import topics as tasks
from roost.protocol.task.state import TaskState
from roost.wire.blob import BLOB_MANIFEST, BLOB_SIGNATURES, Manifest

COLUMNS = ("image", "size", "from", "signatures", "running_on", "tasks")


def image_rows(connection: BrokerConnection) -> list[Row]:
    """Return a row for each image that the broker offers or that a retained task refers to.

    The current training guest comes first, since the previous release's guests are offered as well.
    """
    retained = connection.collect(BLOB_MANIFEST.filter, BLOB_SIGNATURES.filter, tasks.STATE.filter)
    tasks_by_image: defaultdict[str, list[TaskState]] = defaultdict(list)
    for received in retained:
        state = decode_received(tasks.STATE, received, TaskState)
        if state is not None and state.image:
            tasks_by_image[state.image].append(state)
    rows = {name: _row(name, _source(name)) for name in tasks_by_image}
    rows |= _blob_rows(retained, tasks_by_image)
    guest = file_sha256(guest_path())
    names = sorted(rows, key=lambda name: (not name.endswith(guest), name))
    return [rows[name] | _usage_columns(tasks_by_image.get(name, ())) for name in names]


def _blob_rows(retained: Sequence[ReceivedMessage], named: Container[str]) -> dict[str, Row]:
    """Return table rows, by image reference, for blobs marked as programs or used by tasks."""
    signed = {
        (ids["owner"], ids["sha256"]): _count_signatures(received)
        for received in retained
        if (ids := BLOB_SIGNATURES.match(received.topic)) and received.payload
    }
    rows = {}
    for received in retained:
        blob = decode_received(BLOB_MANIFEST, received, Manifest)
        if blob is None:
            continue
        name = f"{BLOB}{blob.name}"
        if blob.content_type == WASM_CONTENT_TYPE or name in named:
            rows[name] = _row(name, f"broker ({blob.owner})", size=blob.size) | {
                "sha256": blob.sha256,
                "signatures": signed.get((blob.owner, blob.digest), 0),
            }
    return rows


def _count_signatures(received: ReceivedMessage) -> int:
    """Count the signatures in an image's signature bundle.

    A malformed bundle counts as 0, so that the table still prints.
    """
    try:
        return len(decode_signature_bundle(received.payload, received.topic))
    except ImageRejectedError:
        return 0


def _usage_columns(states: Collection[TaskState]) -> Row:
    """Return the number of an image's tasks and the proplets that are running them."""
    running = {task.proplet for task in states if not task.state.final and task.proplet}
    return {"running_on": ",".join(sorted(running)) or None, "tasks": len(states)}


def _row(name: str, source: str, size: int | None = None) -> Row:
    return {"image": name, "size": size, "from": source, "signatures": None}


def _source(name: str) -> str:
    if name.startswith(SCHEME):
        return name.removeprefix(SCHEME).partition("/")[0]
    return "broker, no more" if name.startswith(BLOB) else "file"


def tag_rows(registry: Registry, where: ImageReference) -> list[Row]:
    """Return a row for each tag of a repository, with a message for tags that are not Wasm images.

    Raises:
        ImageError: If the registry does not respond.
    """
    with registry.open_repository(where) as visit:
        tags = [tag for tag in visit.tags() if not is_cosign_attachment_tag(tag)]
    return [_tag_row(registry, parse(f"{where.repository}:{tag}")) for tag in sorted(tags)]


def _tag_row(registry: Registry, where: ImageReference) -> Row:
    row: Row = {"tag": where.tag, "image": str(where)}
    with registry.open_repository(where) as visit:
        try:
            return {**row, **_manifest_columns(where, visit)}
        except ImageError as error:
            return {**row, "message": str(error)}


def _manifest_columns(where: ImageReference, visit: RepositorySession) -> Row:
    manifest = visit.manifest()
    return {
        "image": str(where.pinned(manifest.sha256)),
        "size": manifest.layer.size,
        "sha256": manifest.layer.sha256,
        "signatures": len(visit.signatures(manifest.sha256)),
    }


def wasm_module_row(module: Module) -> Row:
    """Return a module's or component's metadata: memory, producers, exports and imports."""
    pages = module.memory_pages
    return {
        "component": isinstance(module, Component),
        "wasi_command": module.wasi_command_error is None,
        "why_not": module.wasi_command_error,
        "memory_mb": None if pages is None else pages * PAGE_BYTES / 2**20,
        "made_by": list(module.made_by),
        "exports": [str(symbol) for symbol in module.exports],
        "imports": [str(symbol) for symbol in module.imports],
    }
