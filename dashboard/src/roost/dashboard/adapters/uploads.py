"""File uploads, which are stored temporarily until the request has been handled."""

import asyncio
import re
import threading
import unicodedata
from collections.abc import AsyncIterator
from http import HTTPStatus
from pathlib import Path
from typing import Annotated, Any, Final

from fastapi import Depends, HTTPException, Request
from roost.client.scratch import scratch_directory
from roost.dashboard.adapters.error_mapping import limit_concurrency_and_map_errors
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.core.openapi_operations import MAX_BYTES_KEY
from roost.tables.files.compression import without_gzip_suffix
from starlette.requests import ClientDisconnect

OCTET_STREAM: Final = "application/octet-stream"
_UPLOAD_LIMIT: Final = (threading.BoundedSemaphore(4), "uploads are in progress")
_READ_TIMEOUT_S: Final = 60.0
_MAX_TMP_BYTES: Final = 64 << 20
"""The largest upload for the system's temporary directory, which may be held in memory."""
_MAX_NAME_BYTES: Final = 200
_MAX_ID_CHARS: Final = 28
"""The maximum id length, which leaves room for a numeric suffix in a model name."""


def file_body_schema(max_bytes: int) -> dict[str, Any]:
    """Return the OpenAPI description of a file body of at most `max_bytes` bytes."""
    schema = {"type": "string", "format": "binary", MAX_BYTES_KEY: max_bytes}
    return {"requestBody": {"required": True, "content": {OCTET_STREAM: {"schema": schema}}}}


def name_from_file(file: Path, fallback: str) -> str:
    """Derive a dataset, model or program name from a file name, falling back to `fallback`."""
    plain = unicodedata.normalize("NFKD", without_gzip_suffix(file).stem.casefold())
    words = re.findall(r"[a-z0-9]+", "".join(c for c in plain if not unicodedata.combining(c)))
    return "-".join(words)[:_MAX_ID_CHARS].rstrip("-") or fallback


def _safe_file_name(name: str) -> str:
    """Reduce a client's file name to a safe base name that cannot escape its directory."""
    last = "".join(filter(str.isprintable, re.split(r"[/\\]", name)[-1]))
    return last.encode()[-_MAX_NAME_BYTES:].decode(errors="ignore").lstrip(".") or "file"


async def _upload(request: Request, watch: LiveModelDep) -> AsyncIterator[Path]:
    size = int(request.headers.get("content-length", "0"))
    parent = None if 0 < size <= _MAX_TMP_BYTES else watch.sharing.scratch
    with (
        limit_concurrency_and_map_errors(*_UPLOAD_LIMIT),
        scratch_directory(size, parent) as folder,
    ):
        file = Path(folder, _safe_file_name(request.query_params.get("file", "")))
        chunks = request.stream()
        try:
            with file.open("wb") as out:  # noqa: ASYNC230 - a write goes to memory first
                while chunk := await asyncio.wait_for(anext(chunks), _READ_TIMEOUT_S):
                    out.write(chunk)
        except (TimeoutError, ClientDisconnect) as error:
            raise HTTPException(
                HTTPStatus.REQUEST_TIMEOUT, "incomplete upload; send it again"
            ) from error
        yield file


Upload = Annotated[Path, Depends(_upload, scope="function")]
"""The request body as a temporary file, named after the `file` query parameter."""
