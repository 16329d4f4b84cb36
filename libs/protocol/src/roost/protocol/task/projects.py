"""Delivery of projects: folders of code that run after a device's owner approves their digest."""

import hashlib
import re
from enum import StrEnum
from typing import Annotated, Final

from pydantic import Field, StringConstraints
from roost.protocol.task.field_types import ShortText
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.ids import Id
from roost.wire.message import MessagePart

BUNDLE_FILE: Final = "bundle"
"""The input of a delivery task that holds the archive."""
MAX_BUNDLE_BYTES: Final = 16 * 2**20
MAX_BUNDLE_FILES: Final = 2000
SHORT_DIGITS: Final = 12
"""The length of an abbreviated digest."""
Digest = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]
_IMAGE: Final = re.compile(rf"{PROGRAM_SCHEME}([0-9a-f]{{64}})")


class ProjectState(StrEnum):
    """The state of a delivered project on one device."""

    PENDING = "pending"
    INSTALLING = "installing"
    READY = "ready"
    FAILED = "failed"
    REJECTED = "rejected"


class ProjectStatus(MessagePart):
    """One version of a project that a device has received."""

    name: Id
    digest: Digest = Field(description="SHA-256 of its bundle; its image is `program:DIGEST`")
    state: ShortText = Field(
        description="pending (awaits the owner's approval), installing, ready, failed or rejected"
    )
    message: ShortText | None = Field(default=None, description="why the installation failed")
    delivery: ShortText | None = Field(default=None, description="task that last delivered it")
    withdrawn: bool | None = Field(
        default=None, description="with `rejected`: true if the owner had approved it before"
    )
    attachments: Digest | None = Field(
        default=None,
        description="digest of its list of large files, while the device stores them all",
    )


def project_digest(image: str) -> str | None:
    """Return the digest in a project's image reference, or None for any other image."""
    match = _IMAGE.fullmatch(image)
    return None if match is None else match[1]


def format_project(name: str, digest: str) -> str:
    """Return a project's name with its abbreviated digest."""
    return f"{name} {digest[:SHORT_DIGITS]}"


def digest_to_sign(digest: str) -> str:
    """Return the SHA-256 that a project's signature covers, which no script's signature does."""
    return hashlib.sha256(f"roost project sha256:{digest}".encode()).hexdigest()
