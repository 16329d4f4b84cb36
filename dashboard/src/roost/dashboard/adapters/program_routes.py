"""Named programs: uploaded Wasm files, and commands that devices allow."""

from collections import defaultdict
from http import HTTPStatus
from typing import Annotated, Any, Final, Literal

from fastapi import APIRouter, HTTPException, Query
from pydantic import BaseModel, Field
from roost.client.errors import UsageError
from roost.client.mqtt.connection import image_reference
from roost.client.state.read_model import EntityKind
from roost.client.wasm_images import (
    StoredImage,
    check_wasm_module,
    list_stored_images,
    publish_image,
    store_image,
)
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.local_storage import LocalStorage
from roost.dashboard.adapters.route_dependencies import LiveModelDep, LocalStorageDep
from roost.dashboard.adapters.uploads import Upload, file_body_schema, name_from_file
from roost.dashboard.core.request_bodies import TaskBody
from roost.images.errors import ImageRejectedError
from roost.images.wasm_inspection import read_module
from roost.protocol.task.projects import SHORT_DIGITS
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.name_lists import abbreviate_names

MAX_PROGRAM_BYTES: Final = 64 << 20

router = APIRouter(tags=["Programs"])


class ProgramItem(BaseModel):
    """A program that a task can run."""

    name: str
    image: str = Field(description="the `image` of tasks that run this program")
    kind: Literal["wasm", "command"]
    size: int | None = Field(default=None, description="size of the Wasm file in bytes")
    proplets: list[str] = Field(default=[], description="for a command: the devices that allow it")


class Programs(BaseModel):
    """All programs, sorted by name. If several share a name, it refers to the first."""

    items: list[ProgramItem]
    program_bytes: int = Field(description="maximum upload size in bytes")


@router.get("/programs", summary="List programs")
def _programs(watch: LiveModelDep, machine: LocalStorageDep) -> Programs:
    """The newest Wasm file with a given name comes first, so no device can shadow it."""
    programs = [*map(_item, _stored_images(machine)), *_allowed_commands(watch)]
    return Programs(
        items=sorted(programs, key=lambda item: item.name), program_bytes=MAX_PROGRAM_BYTES
    )


@router.post(
    "/programs",
    status_code=201,
    summary="Upload a Wasm program",
    openapi_extra=file_body_schema(MAX_PROGRAM_BYTES),
)
def _add(
    watch: LiveModelDep,
    machine: LocalStorageDep,
    upload: Upload,
    file: Annotated[  # noqa: ARG001 - read by `upload`
        str, Query(description="file name, from which the program's name is derived")
    ] = "",
) -> ProgramItem:
    """The body is the file, up to 64 MB. It is stored as with `roost image push`.

    A file that is already stored keeps its existing name.
    """
    if machine.images is None:
        raise HTTPException(HTTPStatus.CONFLICT, "this dashboard has no directory for programs")
    check_wasm_module(upload, upload.name)
    try:
        reason = read_module(upload.read_bytes()).unsupported_error
    except ImageRejectedError as error:
        reason = str(error)
    if reason is not None:
        raise UsageError(f"{upload.name} cannot be run: {reason}")
    named = upload.rename(upload.with_name(f"{name_from_file(upload, 'program')}.wasm"))
    with watch.sharing.wire() as connection:
        stored = store_image(named, machine.images)
        publish_image(connection, stored)
    return _item(StoredImage.of(stored))


def resolve_program_image(
    watch: LiveReadModel, machine: LocalStorage, body: TaskBody
) -> dict[str, Any]:
    """Return a task request's fields, resolving its program name to an image.

    Raises:
        UsageError: If it names neither an image nor a program, or the program is unknown.
    """
    fields = {key: value for key, value in body.fields.items() if key in TaskRequest.model_fields}
    name = body.program
    if "image" in fields:
        return fields
    if name is None:
        raise UsageError("specify an `image`, such as blob:…, or a `program` listed in /programs")
    files = _stored_images(machine)
    if stored := next((entry for entry in files if entry.name == name), None):
        with watch.sharing.wire() as connection:  # The broker may no longer retain it.
            return {
                **fields,
                "image": image_reference(publish_image(connection, stored.file).digest),
            }
    commands = {entry.name: entry.image for entry in _allowed_commands(watch)}
    known = sorted({*commands, *(entry.name for entry in files)})
    if name not in known:
        raise UsageError(
            f"unknown program {name!r}; "
            + (f"available: {abbreviate_names(known)}" if known else "upload a Wasm file first")
        )
    return {**fields, "image": commands[name]}


def _stored_images(machine: LocalStorage) -> list[StoredImage]:
    return [] if machine.images is None else list_stored_images(machine.images)


def _item(stored: StoredImage) -> ProgramItem:
    image = image_reference(stored.sha256)
    return ProgramItem(name=stored.name, image=image, kind="wasm", size=stored.size)


def _allowed_commands(watch: LiveReadModel) -> list[ProgramItem]:
    allowed, titles = defaultdict(list), dict[str, str]()
    with watch.lock_for_reading() as site:
        for device in site.names(EntityKind.PROPLET):
            presence = site.presence(device)
            for project in (presence and presence.projects) or ():
                titles[project.digest] = f"{project.name}-{project.digest[:SHORT_DIGITS]}"
            for name in site.proplet(device).get("programs", ()):
                allowed[name].append(device)
    return [
        ProgramItem(
            name=titles.get(name, name),
            image=PROGRAM_SCHEME + name,
            kind="command",
            proplets=devices,
        )
        for name, devices in allowed.items()
    ]
