"""Error responses in the ``application/problem+json`` format (RFC 9457)."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

from fastapi import FastAPI, Request
from fastapi.exceptions import RequestValidationError
from pydantic import BaseModel, Field
from roost.dashboard.core.openapi_operations import PROBLEM_JSON
from roost.dashboard.core.request_bodies import MODEL_URI
from roost.dashboard.core.table_import_questions import Question
from roost.protocol.round.messages import MODEL_NAME_PATTERN
from roost.wire.ids import ID_PATTERN
from roost.wire.message import format_pydantic_error
from starlette.exceptions import HTTPException
from starlette.responses import JSONResponse

_PATTERN_MESSAGES: Final = {
    f"^{ID_PATTERN}$": (
        "must be 1 to 64 letters, digits, dots, dashes and underscores, starting with a "
        "letter or a digit"
    ),
    f"^{MODEL_NAME_PATTERN}$": "must be 1 to 32 letters, digits and dashes, with _ between words",
    MODEL_URI: "must be a model name or the topic of a version",
    "^([0-9]{1,18}|latest|best|production)$": ("must be a number, latest, best or production"),
}
"""A readable message for each validation pattern that a field can fail."""


class Refusal(BaseModel):
    """Devices that refuse an analysis for the same reason."""

    devices: list[str]
    reason: str = Field(description="the rule of their owners, and how to satisfy or change it")


class Problem(BaseModel):
    """The reason why a request failed."""

    type: str = "about:blank"
    title: str = Field(description="HTTP status phrase")
    status: int
    detail: str = Field(description="what went wrong and how to fix it")
    questions: list[Question] | None = Field(
        default=None, description="unresolved ambiguities in an uploaded table"
    )
    taken: list[str] | None = Field(
        default=None, description="devices that already have the dataset"
    )
    command: str | None = Field(
        default=None, description="command for the device's owner to run instead"
    )
    refusals: list[Refusal] | None = Field(
        default=None, description="devices whose owners' policies forbid an analysis"
    )


class HttpProblemError(HTTPException):
    """An HTTP error with additional problem fields.

    Attributes:
        extra: Additional fields of `Problem`.
    """

    def __init__(self, status: int, detail: str, **more: Any) -> None:
        """Create the error with a status, a message and additional fields."""
        super().__init__(status, detail)
        self.extra = more


def problem_response(
    status: int, detail: str, headers: dict[str, str] | None = None, **more: Any
) -> JSONResponse:
    """Build a problem+json response."""
    body = Problem(title=HTTPStatus(status).phrase, status=status, detail=detail, **more)
    return JSONResponse(body.model_dump(exclude_none=True), status, headers, PROBLEM_JSON)


def _validation_message(error: Any) -> str:
    pattern = error.get("ctx", {}).get("pattern")
    return _PATTERN_MESSAGES.get(pattern) or format_pydantic_error(error)


def _field_path(location: Sequence[str | int]) -> str:
    return ".".join(map(str, location[1:])) or "request body"


def install_error_handlers(app: FastAPI) -> None:
    """Install exception handlers that report every error as problem+json."""

    @app.exception_handler(HTTPException)
    def _refused(request: Request, error: HTTPException) -> JSONResponse:
        detail = str(error.detail)
        if detail == HTTPStatus(error.status_code).phrase:
            detail = (
                f"no route for {request.method} {request.url.path}; see /api/ for the API reference"
            )
        more = error.extra if isinstance(error, HttpProblemError) else {}
        return problem_response(error.status_code, detail, dict(error.headers or {}), **more)

    @app.exception_handler(Exception)
    def _failed(_request: Request, _error: Exception) -> JSONResponse:
        detail = "internal error: please report this bug with the error from the dashboard's log"
        return problem_response(HTTPStatus.INTERNAL_SERVER_ERROR, detail)

    @app.exception_handler(RequestValidationError)
    def _invalid(_request: Request, error: RequestValidationError) -> JSONResponse:
        detail = "; ".join(
            f"{_field_path(fault['loc'])}: {_validation_message(fault)}" for fault in error.errors()
        )
        return problem_response(HTTPStatus.UNPROCESSABLE_ENTITY, detail)
