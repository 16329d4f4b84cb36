"""Constrained field types for the payloads of the task protocol."""

from typing import Annotated, Final

from pydantic import AfterValidator, BeforeValidator, Field, StringConstraints
from roost.wire.ids import ID_PATTERN
from roost.wire.message import MAX_SAFE_INT, ONE_TOPIC
from roost.wire.topic import find_filter_error, find_topic_error

MAX_FIELD_BYTES: Final = 1_000_000
Text = Annotated[str, StringConstraints(max_length=MAX_FIELD_BYTES)]
ShortText = Annotated[str, StringConstraints(max_length=4096)]


def _check_topic(topic: str) -> str:
    """Reject a topic name that would make the broker disconnect the client that uses it."""
    problem = find_topic_error(topic)
    if problem is not None:
        raise ValueError(f"invalid topic: {problem}")
    return topic


TopicName = Annotated[
    str,
    StringConstraints(min_length=1, max_length=1024, pattern=ONE_TOPIC),
    AfterValidator(_check_topic),
]


def check_filter(topic_filter: str) -> str:
    """Reject an invalid topic filter, or one for the broker's reserved ``$`` topics."""
    problem = find_filter_error(topic_filter)
    if topic_filter.startswith("$"):
        problem = "topics that start with $ are reserved for the broker"
    if problem is not None:
        raise ValueError(f"invalid topic filter: {problem}")
    return topic_filter


TopicFilter = Annotated[
    str, StringConstraints(min_length=1, max_length=1024), AfterValidator(check_filter)
]
Attempt = Annotated[int, Field(ge=1, le=MAX_SAFE_INT)]
FileName = Annotated[str, StringConstraints(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$")]
MountName = Annotated[str, StringConstraints(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}\??$")]
EnvName = Annotated[str, StringConstraints(pattern=r"^[A-Za-z_][A-Za-z0-9_]{0,127}$")]
BlobRef = Annotated[
    str, StringConstraints(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}/[0-9a-f]{64}$")
]


ProgramRef = Annotated[str, StringConstraints(pattern=rf"^program:{ID_PATTERN}$")]


def _name_schemes(images: object) -> object:
    """Reject an unknown image scheme with a readable message instead of the regex error."""
    for image in images.split(" ") if isinstance(images, str) else ():
        if image and not image.startswith(_SCHEMES):
            raise ValueError(
                "write program:NAME for a command that devices allow, or blob:…, oci://… or file:…"
            )
    return images


def _check_images(images: str) -> str:
    """Reject too many images, or a reference that is longer than a proplet accepts."""
    references = images.split(" ")
    if len(references) > MAX_IMAGES:
        raise ValueError(f"at most {MAX_IMAGES} images are allowed, got {len(references)}")
    if max(map(len, references)) > MAX_IMAGE_CHARS:
        raise ValueError(f"an image reference must have at most {MAX_IMAGE_CHARS} characters")
    return images


MAX_IMAGES: Final = 8
MAX_IMAGE_CHARS: Final = 640
_SCHEMES: Final = ("oci://", "blob:", "file:", "program:")
_IMAGE: Final = rf"((oci://|blob:|file:)\S+|program:{ID_PATTERN})"
ImageRef = Annotated[str, StringConstraints(pattern=rf"^{_IMAGE}$", max_length=MAX_IMAGE_CHARS)]
Images = Annotated[
    str,
    StringConstraints(
        pattern=rf"^{_IMAGE}( {_IMAGE})*$", max_length=MAX_IMAGES * (MAX_IMAGE_CHARS + 1)
    ),
    AfterValidator(_check_images),
    BeforeValidator(_name_schemes),
]
"""One or more image references, separated by spaces, in order of preference."""
