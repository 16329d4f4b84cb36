"""The base of all JSON payloads: strict, bounded, versioned (rules WIRE-010 to WIRE-014)."""

import re
from collections.abc import Iterator
from enum import StrEnum
from typing import Annotated, Any, ClassVar, Final, Self

from pydantic import VERSION as PYDANTIC_VERSION
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError
from roost.wire.ids import WHOLE_DERIVED_ID, WHOLE_ID
from roost.wire.json import (
    BYTE_ORDER_MARK,
    MAX_JSON_BYTES,
    InvalidJsonError,
    is_all_finite,
    read_json,
)
from roost.wire.refusal import MALFORMED, NEWER_VERSION, TOO_LARGE, RejectedError
from roost.wire.spelling import FieldTree, check_fields, model_fields

DEFER_BUILD: Final = tuple(map(int, PYDANTIC_VERSION.split(".")[:2])) >= (2, 14)
"""Whether to build validators on first use, since a process needs few of them.

Earlier versions of pydantic cannot serialize an instance of a deferred model as `Any`.
"""
_SHOWN_ERRORS: Final = 3
_SHOWN_VALUE: Final = 60

ONE_TOPIC: Final = r"^[^+#\x00]+$"
"""Pattern of a topic to publish to, which has no wildcards."""

_ID: Final = (
    "Use 1 to 64 letters, digits, dots, dashes and underscores, and begin with a letter or a digit"
)
_PATTERN_MESSAGES: Final = {
    WHOLE_ID: _ID,
    WHOLE_DERIVED_ID: _ID,
    ONE_TOPIC: "Name one topic, without + and #",
}

MAX_SAFE_INT: Final = 2**53 - 1
SafeInt = Annotated[int, Field(ge=-MAX_SAFE_INT, le=MAX_SAFE_INT)]
"""An integer that every JSON parser can represent exactly."""

Count = Annotated[int, Field(ge=0, le=MAX_SAFE_INT)]
"""A non-negative integer."""

MAX_SECONDS: Final = 604_800
Seconds = Annotated[float, Field(ge=0, le=MAX_SECONDS)]
"""A duration in seconds, at most a week. Only durations cross the wire, never clock times."""


def _refuse_infinite(value: Any) -> Any:
    """Reject NaN and infinity in untyped JSON, where pydantic does not check for them."""
    if not is_all_finite(value):
        raise ValueError("NaN and infinity are not allowed")
    return value


AnyJson = Annotated[Any, AfterValidator(_refuse_infinite)]
"""Any JSON value whose numbers are all finite."""


class MessagePart(BaseModel):
    """A component of a message: frozen and strict, ignoring unknown fields, without NaN or inf."""

    model_config = ConfigDict(
        frozen=True,
        strict=True,
        extra="ignore",
        allow_inf_nan=False,
        protected_namespaces=(),
        defer_build=DEFER_BUILD,
    )

    def __repr_args__(self) -> Iterator[tuple[str | None, Any]]:
        """Omit fields that have their default value from the repr."""
        for name, value in super().__repr_args__():
            field_info = type(self).model_fields.get(name or "")
            if field_info is None or value != field_info.get_default(call_default_factory=True):
                yield name, str(value) if isinstance(value, StrEnum) else value


class Message(MessagePart):
    """A complete JSON payload with a version ``v``, default 1. Newer versions are rejected."""

    VERSION: ClassVar[int] = 1
    MAX_BYTES: ClassVar[int] = MAX_JSON_BYTES

    v: int = Field(default=1, ge=1, description="payload version; defaults to 1")

    @classmethod
    def decode(cls, payload: bytes) -> Self:
        """Parse and validate an untrusted payload.

        Raises:
            RejectedError: If the payload is invalid (malformed, too_large or newer_version). The
                message names the offending field.
        """
        if len(payload) > cls.MAX_BYTES:
            raise RejectedError(
                TOO_LARGE, f"{cls.__name__} of {len(payload)} bytes, limit {cls.MAX_BYTES}"
            )
        try:
            message = cls.model_validate_json(payload.removeprefix(BYTE_ORDER_MARK.encode()))
            read_json(payload)  # rejects duplicate keys and deep nesting, which pydantic accepts
        except ValidationError as error:
            raise RejectedError(
                MALFORMED, f"{cls.__name__}: {summarize_validation_error(error)}"
            ) from None
        except InvalidJsonError as error:
            raise RejectedError(MALFORMED, f"{cls.__name__}: {error}") from None
        if message.v > cls.VERSION:
            raise RejectedError(
                NEWER_VERSION,
                f"{cls.__name__} has v {message.v}, but the receiver supports only v {cls.VERSION}",
            )
        return message

    @classmethod
    def known_fields(cls) -> FieldTree:
        """Return the names of the message's fields, at every depth."""
        return model_fields(cls)

    @classmethod
    def decode_handwritten(cls, payload: bytes) -> tuple[Self, tuple[str, ...]]:
        """Decode a request that a person may have typed; also return its ignored fields.

        Raises:
            RejectedError: If `decode` rejects the payload, or a field is misspelled (malformed).
        """
        try:
            fields = read_json(payload) if len(payload) <= cls.MAX_BYTES else None
        except InvalidJsonError:
            fields = None  # `decode` reports it.
        ignored = check_fields(fields, cls.known_fields())
        return cls.decode(payload), ignored

    def encode(self) -> bytes:
        """Serialize to compact JSON, omitting fields that are None."""
        return self.__pydantic_serializer__.to_json(self, exclude_none=True)


def summarize_validation_error(error: ValidationError) -> str:
    """Summarize a validation error in one line, showing at most three problems."""
    problems = [_describe_one(problem) for problem in error.errors(include_url=False)]
    shown = "; ".join(problems[:_SHOWN_ERRORS])
    hidden = len(problems) - _SHOWN_ERRORS
    return shown if hidden <= 0 else f"{shown}; and {hidden} more"


def explain_pattern(pattern: str, message: str) -> str:
    """Make validation errors show a message instead of a field's pattern; return the pattern."""
    _PATTERN_MESSAGES[pattern] = message
    return pattern


def format_pydantic_error(problem: Any) -> str:
    """Return the message of a pydantic error, reworded for the author of the JSON."""
    message: str = problem["msg"]
    pattern = problem.get("ctx", {}).get("pattern")
    return _PATTERN_MESSAGES.get(pattern, message.removeprefix("Value error, "))


def hide_credentials(url: str) -> str:
    """Mask the user name and password of a broker's URL, even if it is malformed."""
    return re.sub(r"^(\w+://)?.*@", r"\1***@", url, flags=re.DOTALL)


def format_rejected_value(problem: Any) -> str:
    """Return the rejected value of one of pydantic's errors, without the secrets in URLs."""
    value = problem.get("input")
    if "alert_url" in problem["loc"]:
        return "a value that is not shown, because it may be a secret"
    is_broker = problem["loc"][-1:] == ("broker",) and isinstance(value, str)
    return repr(hide_credentials(value) if is_broker else value)


def _describe_one(problem: Any) -> str:
    path = ".".join(str(part) for part in problem["loc"])
    message = format_pydantic_error(problem)
    message = message[0].lower() + message[1:]
    if problem["type"] == "missing":
        return f"field '{path}' is missing"
    if not path:
        return message
    value = format_rejected_value(problem)
    if len(value) > _SHOWN_VALUE:
        value = value[:_SHOWN_VALUE] + "…"
    return f"field '{path}': {message}, got {value}"
