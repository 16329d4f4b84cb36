"""Requests for an owner's consent to read a dataset, and their state on a device."""

import hashlib
import json
import re
from enum import StrEnum
from typing import Annotated, Final

from pydantic import AfterValidator, Field, StringConstraints
from roost.protocol.task.field_types import MAX_IMAGE_CHARS, ShortText
from roost.wire.ids import ID_PATTERN, Id, Sha256
from roost.wire.message import AnyJson, Message, MessagePart, explain_pattern

REQUEST_FILE: Final = "request"
"""The input of a consent task that holds the `ConsentRequest`."""
MAX_CONSENTS: Final = 256
"""The number of requests that a presence may list."""
MAX_SETTINGS_CHARS: Final = 2048
MAX_LABEL_CHARS: Final = 200
DIGEST_SCHEME: Final = "sha256:"
_BY_DIGEST: Final = re.compile(r"(?:blob:[^/\s]+/|program:)([0-9a-f]{64})")
_SUBJECT: Final = explain_pattern(
    rf"^((program:)?{ID_PATTERN}|sha256:[0-9a-f]{{64}}|(oci://|blob:|file:)[!-~]+)$",
    "Name a purpose, or one image as sha256:…, blob:…, oci://…, file:… or program:NAME",
)


def _name_by_digest(subject: str) -> str:
    """Give all references to the same content one name, so that they share one request."""
    match = _BY_DIGEST.fullmatch(subject)
    return subject if match is None else DIGEST_SCHEME + match[1]


def _check_size(settings: dict[str, object]) -> dict[str, object]:
    """Reject settings that are too long for an owner to review."""
    if len(json.dumps(settings)) > MAX_SETTINGS_CHARS:
        raise ValueError(f"the settings must have at most {MAX_SETTINGS_CHARS} characters")
    return settings


Subject = Annotated[
    str,
    StringConstraints(pattern=_SUBJECT, max_length=MAX_IMAGE_CHARS),
    AfterValidator(_name_by_digest),
]
"""A purpose's name, or an image. A reference that contains a digest becomes `sha256:HEX`."""


class ConsentState(StrEnum):
    """The state of a request for consent on one device."""

    PENDING = "pending"
    APPROVED = "approved"
    REJECTED = "rejected"
    WITHDRAWN = "withdrawn"


class ConsentRequest(Message):
    """A request that a device's owner let a purpose or an image read one dataset."""

    dataset: Id
    subject: Subject = Field(description="name of a purpose, or an image reference")
    settings: Annotated[dict[Id, AnyJson], AfterValidator(_check_size)] | None = Field(
        default=None, description="the conditions that it needs loosened, with their new values"
    )
    sum_of: int | None = Field(
        default=None,
        ge=2,
        le=1_000_000,
        description="number of devices in its secure sums; absent if its results are not masked",
    )
    label: Annotated[str, StringConstraints(max_length=MAX_LABEL_CHARS)] | None = Field(
        default=None, description="the requester's own description, which is not verified"
    )

    @property
    def id(self) -> str:
        """The SHA-256 of everything that an approval would allow, so without the label."""
        allowed = [self.dataset, self.subject, self.settings or None, self.sum_of]
        text = json.dumps(allowed, sort_keys=True, separators=(",", ":"))
        return hashlib.sha256(f"roost consent {text}".encode()).hexdigest()

    @property
    def is_purpose(self) -> bool:
        """Whether the subject is a purpose's name, and not an image."""
        return ":" not in self.subject


class ConsentStatus(MessagePart):
    """One request for consent that a device has received or opened."""

    id: Sha256 = Field(description="id of the request, as its requester sent it")
    dataset: Id
    subject: ShortText = Field(description="name of a purpose, `sha256:HEX` or `program:NAME`")
    state: ShortText = Field(
        description="pending (awaits the owner's approval), approved, rejected or withdrawn"
    )
    delivery: ShortText | None = Field(default=None, description="task that last requested it")
    approve: ShortText | None = Field(
        default=None,
        description="while it is pending, the command with which the owner approves it",
    )
