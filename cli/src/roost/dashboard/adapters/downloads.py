"""Files: versions of models, and what tasks have put out."""

import threading
from typing import Final

from fastapi import APIRouter, Response
from pydantic import BaseModel, Field
from roost.dashboard.adapters.refusals import refusals
from roost.dashboard.adapters.watch import Watched

_TYPES: Final = {"json": "application/json", "safetensors": "application/octet-stream"}
_ONE_BY_ONE: Final = threading.Lock()
"""A file is in memory until it is sent, and a topic is fetched by one at a time."""
_DOWNLOADS: Final = (threading.BoundedSemaphore(8), "downloads are under way")
"""Places of their own: a large file takes minutes, and somebody may want to cancel a task."""

router = APIRouter(tags=["Take"])


class Output(BaseModel):
    """Which output of a task."""

    topic: str | None = Field(
        default=None,
        max_length=4096,
        description="where the task published it; null: it has one output only",
    )


@router.get(
    "/models/{name}/versions/{version}/file",
    summary="One version of a model, as a file",
    response_class=Response,
    responses={200: {"content": {each: {} for each in _TYPES.values()}}},
)
def _file(watch: Watched, name: str, version: int) -> Response:
    """A safetensors file, or JSON for a model that came so."""
    with refusals(*_DOWNLOADS), _ONE_BY_ONE:
        found, content = watch.sharing.roost().models.fetch(version, name)
    file = f"{name}_v{version}.{found.form}"
    headers = {"Content-Disposition": f'attachment; filename="{file}"', "ETag": f'"{found.sha256}"'}
    return Response(content, headers=headers, media_type=_TYPES[found.form])


@router.post(
    "/tasks/{task_id}/output",
    summary="What a task has put out",
    response_class=Response,
    responses={200: {"content": {"application/octet-stream": {}}}},
)
def _output(watch: Watched, task_id: str, output: Output | None = None) -> Response:
    """Have the device send it again. It keeps the outputs of a task until the task's deadline."""
    with refusals(*_DOWNLOADS):
        topic = None if output is None else output.topic
        content = watch.sharing.roost().tasks.output(task_id, topic)
    return Response(content, media_type="application/octet-stream")
