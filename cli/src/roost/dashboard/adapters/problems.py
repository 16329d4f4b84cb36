"""Refusals and failures, as ``application/problem+json`` (RFC 9457)."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

from fastapi import FastAPI, Request
from fastapi.exceptions import RequestValidationError
from pydantic import BaseModel, Field
from roost.dashboard.core.described import PROBLEM
from roost.dashboard.core.orders import MODEL_URI
from roost.dashboard.core.questions import Question
from roost.protocol.round.messages import MODEL_NAME_PATTERN
from roost.wire.ids import ID_PATTERN
from roost.wire.message import complaint
from starlette.exceptions import HTTPException
from starlette.responses import JSONResponse

_IN_WORDS: Final = {
    f"^{ID_PATTERN}$": "use 1 to 64 letters, digits, dots, dashes and underscores, and begin with "
    "a letter or a digit",
    f"^{MODEL_NAME_PATTERN}$": "use 1 to 32 letters, digits and dashes, with _ between words",
    MODEL_URI: "say a model's name, or the topic of a version",
    "^([0-9]{1,18}|latest|best)$": "say a number, latest or best",
}
"""What is wrong with a field, by the pattern that it does not fit."""


class Problem(BaseModel):
    """Why something was not done."""

    type: str = "about:blank"
    title: str = Field(description="the status in words")
    status: int
    detail: str = Field(description="what is wrong, and what to do")
    questions: list[Question] | None = Field(default=None, description="of a table: what is open")
    taken: list[str] | None = Field(default=None, description="devices that have such data already")
    command: str | None = Field(default=None, description="what a device's owner runs instead")


class Refusal(HTTPException):
    """A problem that says more than its words.

    Attributes:
        more: Further fields of `Problem`.
    """

    def __init__(self, status: int, detail: str, **more: Any) -> None:
        """Refuse a request."""
        super().__init__(status, detail)
        self.more = more


def problem(
    status: int, detail: str, headers: dict[str, str] | None = None, **more: Any
) -> JSONResponse:
    """Return a problem as a response."""
    said = Problem(title=HTTPStatus(status).phrase, status=status, detail=detail, **more)
    return JSONResponse(said.model_dump(exclude_none=True), status, headers, PROBLEM)


def _complaint(error: Any) -> str:
    pattern = error.get("ctx", {}).get("pattern")
    return _IN_WORDS.get(pattern) or complaint(error)


def _where(location: Sequence[str | int]) -> str:
    return ".".join(map(str, location[1:])) or "the body"


def tell_problems(app: FastAPI) -> None:
    """Answer in this form whatever goes wrong in an application."""

    @app.exception_handler(HTTPException)
    def _refused(request: Request, error: HTTPException) -> JSONResponse:
        said = str(error.detail)
        if said == HTTPStatus(error.status_code).phrase:
            said = (
                f"{request.method} {request.url.path} does nothing; /api/ describes what there is"
            )
        more = error.more if isinstance(error, Refusal) else {}
        return problem(error.status_code, said, dict(error.headers or {}), **more)

    @app.exception_handler(Exception)
    def _failed(_request: Request, _error: Exception) -> JSONResponse:
        said = "this is a bug here: please report the error in the dashboard's log"
        return problem(HTTPStatus.INTERNAL_SERVER_ERROR, said)

    @app.exception_handler(RequestValidationError)
    def _invalid(_request: Request, error: RequestValidationError) -> JSONResponse:
        said = "; ".join(f"{_where(each['loc'])}: {_complaint(each)}" for each in error.errors())
        return problem(HTTPStatus.UNPROCESSABLE_ENTITY, said)
