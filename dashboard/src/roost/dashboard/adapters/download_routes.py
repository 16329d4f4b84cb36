"""Routes that download model versions and task outputs."""

import os
import threading
from contextlib import ExitStack
from http import HTTPStatus
from typing import Annotated, Any, Final, Literal

from fastapi import APIRouter, HTTPException, Path, Query, Request, Response
from fastapi.responses import FileResponse
from pydantic import BaseModel, Field
from roost.client.state.read_model import EntityKind
from roost.dashboard.adapters.entity_responses import WaitSeconds, wait_until_finished
from roost.dashboard.adapters.error_mapping import (
    RESPONSE_TIMEOUT_S,
    limit_concurrency_and_map_errors,
)
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.adapters.uploads import OCTET_STREAM
from roost.protocol.task.outcome import MAX_TEXT_CHARS
from roost.protocol.task.state import TaskState, TaskStatus
from starlette.concurrency import run_in_threadpool
from starlette.types import Receive, Scope, Send

_MEDIA_TYPES: Final = {"json": "application/json", "safetensors": OCTET_STREAM}
_EXPORT_LOCK: Final = threading.Lock()
"""Serializes ONNX exports, which are built in memory."""
DOWNLOAD_LIMIT: Final = (threading.BoundedSemaphore(8), "downloads are in progress")
"""A separate limit for downloads, which can take minutes and must not block other requests."""

_MAX_COMPLETE_STDOUT_BYTES: Final = MAX_TEXT_CHARS - 256
"""The size below which stdout is complete. A task's state holds only its stripped tail."""
_BINARY_RESPONSE: Final[dict[str, Any]] = {"content": {OCTET_STREAM: {}}}

VersionSelector = Annotated[
    str,
    Path(
        pattern=r"^([0-9]{1,18}|latest|best|production)$",
        description="a version number, latest, best or production",
    ),
]

router = APIRouter(tags=["Downloads and inference"])


class OutputSelector(BaseModel):
    """The output of a task to download."""

    topic: str | None = Field(
        default=None,
        max_length=4096,
        description="topic of the output; may be null if the task has only one",
    )


@router.get(
    "/models/{name}/versions/{version}/file",
    summary="Download a model version",
    response_class=Response,
    responses={200: {"content": {media_type: {} for media_type in _MEDIA_TYPES.values()}}},
)
def _file(
    watch: LiveModelDep,
    name: str,
    version: VersionSelector,
    wanted: Annotated[Literal["stored", "onnx"], Query(alias="format")] = "stored",
) -> Response:
    """The stored format is safetensors, or JSON for a model that was published as JSON."""
    # These imports load NumPy.
    from roost.client.models import find_version  # noqa: PLC0415
    from roost.client.trainable_models import open_for_inference  # noqa: PLC0415
    from roost.client.version_download import temporary_download  # noqa: PLC0415
    from roost.modeling.onnx_export import export_onnx  # noqa: PLC0415

    with ExitStack() as resources:
        resources.enter_context(limit_concurrency_and_map_errors(*DOWNLOAD_LIMIT))
        with watch.sharing.wire() as connection:
            entry = find_version(connection, name, version)
            stem = f"{name}_v{entry.version}"
            if wanted == "onnx":
                with _EXPORT_LOCK:
                    model = open_for_inference(connection, entry, RESPONSE_TIMEOUT_S)
                    content = export_onnx(model, stem)
                headers = _file_headers(f"{stem}.onnx", f"{entry.sha256}.onnx")
                return Response(content, headers=headers, media_type=OCTET_STREAM)
            file = resources.enter_context(
                temporary_download(connection, entry, RESPONSE_TIMEOUT_S)
            )
        headers = _file_headers(f"{stem}.{entry.form}", entry.sha256)
        media_type = _MEDIA_TYPES.get(entry.form, OCTET_STREAM)
        return _TemporaryFileResponse(file, headers, media_type, resources.pop_all())


def _file_headers(name: str, tag: str) -> dict[str, str]:
    return {"Content-Disposition": f'attachment; filename="{name}"', "ETag": f'"{tag}"'}


class _TemporaryFileResponse(FileResponse):
    """A response that streams a file, honours `Range`, and releases the file however it ends."""

    chunk_size = 2**20

    def __init__(
        self, file: os.PathLike[str], headers: dict[str, str], media_type: str, resources: ExitStack
    ) -> None:
        super().__init__(file, headers=headers, media_type=media_type)
        self._resources = resources

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await super().__call__(scope, receive, send)
        finally:
            self._resources.close()


@router.get(
    "/tasks/{task_id}/output",
    summary="Download a task's output or stdout",
    response_class=Response,
    responses={200: _BINARY_RESPONSE},
)
async def _result(
    request: Request,
    watch: LiveModelDep,
    task_id: str,
    topic: Annotated[
        str | None, Query(description="topic of the output, if there are several")
    ] = None,
    wait: WaitSeconds = 0,
) -> Response:
    """Requires the operator token, because the device has to resend the output.

    For a task without outputs, this returns what the program printed, if it is under 3,840 bytes.
    """
    await wait_until_finished(watch, EntityKind.TASK, task_id, wait, request.receive)
    with watch.lock_for_reading() as site:
        state = site.task(task_id) if task_id in site.summaries(EntityKind.TASK) else None
    if state is None or state.outputs or topic is not None:
        return await run_in_threadpool(_fetch_output, watch, task_id, topic)
    return Response(_complete_stdout(state), media_type=OCTET_STREAM)


def _complete_stdout(state: TaskState) -> bytes:
    printed = (state.stdout_tail or "").encode()
    if state.state is not TaskStatus.SUCCEEDED:
        reason = f"is {state.state}" + (f": {state.message}" if state.message else "")
    elif state.tally is not None:
        reason = f"ran on several devices; get each device's output as {state.task_id}:DEVICE"
    elif len(printed) >= _MAX_COMPLETE_STDOUT_BYTES:
        reason = "has truncated stdout; launch it with `outputs` to get the full output"
    else:
        return printed + b"\n" if printed else b""
    raise HTTPException(HTTPStatus.CONFLICT, f"task {state.task_id} {reason}")


@router.post(
    "/tasks/{task_id}/output",
    summary="Download a task's output",
    response_class=Response,
    responses={200: _BINARY_RESPONSE},
)
def _output(watch: LiveModelDep, task_id: str, output: OutputSelector | None = None) -> Response:
    """Ask the device to resend an output. It keeps a task's outputs until the task's deadline."""
    return _fetch_output(watch, task_id, None if output is None else output.topic)


def _fetch_output(watch: LiveReadModel, task_id: str, topic: str | None) -> Response:
    with limit_concurrency_and_map_errors(*DOWNLOAD_LIMIT):
        content = watch.sharing.roost().tasks.output(task_id, topic)
    return Response(content, media_type=OCTET_STREAM)
