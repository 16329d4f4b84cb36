"""Paged queries about a large fleet, which the manager answers (TASK-270 ff.)."""

import re
from typing import Annotated, Final

from pydantic import Field
from roost.wire.ids import Id
from roost.wire.message import Message, MessagePart

MAX_SCANNED_PROPLETS: Final = 250
"""The largest fleet without a directory. Its retained topics fit a queue of 1,000 messages."""
MAX_PAGE_SIZE: Final = 500
_NUMBER: Final = re.compile(r"0*([0-9]+)")

_Count = Annotated[int, Field(ge=0, lt=2**53)]


class FleetDirectory(Message):
    """Retained announcement that the manager answers fleet queries."""

    boot_id: Id = Field(description="the manager process; change numbers restart with it")
    sequence: _Count = Field(description="number of the latest change of a presence")
    total: _Count = Field(description="number of proplets with a retained presence")
    loading: bool = Field(default=False, description="whether the manager may have missed changes")


class FleetQuery(Message):
    """Request for one page of proplets."""

    query_id: Id = Field(description="repeated in the page")
    labels: dict[str, str] = Field(
        default_factory=dict, max_length=64, description="only proplets with all these labels"
    )
    available: bool = Field(default=False, description="only online proplets that are not draining")
    per_profile: Annotated[_Count, Field(ge=1)] | None = Field(
        default=None, description="at most this many proplets with equal capabilities and policies"
    )
    ids: Annotated[tuple[Id, ...], Field(max_length=MAX_PAGE_SIZE)] | None = Field(
        default=None, description="these proplets, instead of the filters"
    )
    since: _Count | None = Field(
        default=None, description="the proplets changed after this number, instead of the filters"
    )
    after: Id | None = Field(default=None, description="the last id of the previous page")
    limit: int = Field(default=MAX_PAGE_SIZE, ge=1, le=MAX_PAGE_SIZE, description="page size")
    telemetry: bool = Field(default=False, description="include each proplet's telemetry")
    state: bool = Field(default=False, description="include each proplet's state")


class FleetEntry(MessagePart):
    """The payloads of one proplet's retained topics, as JSON text."""

    proplet_id: Id
    presence: str | None = None
    telemetry: str | None = None
    state: str | None = None
    labels: str | None = None
    oversized: bool | None = Field(default=None, description="if true, read the retained topics")


class FleetPage(Message):
    """The answer to a fleet query."""

    query_id: Id
    boot_id: Id = Field(description="the manager process; change numbers restart with it")
    sequence: _Count = Field(description="number of the last change that the page covers")
    total: _Count = Field(default=0, description="number of matching proplets on all pages")
    entries: tuple[FleetEntry, ...] = Field(default=(), max_length=MAX_PAGE_SIZE)
    more: bool = Field(default=False, description="whether another page follows")
    loading: _Count = Field(
        default=0, description="topics that the manager has yet to read; unless 0, ask again"
    )
    expired: bool = Field(default=False, description="whether the requested changes are forgotten")


def page_order(proplet_id: str) -> str:
    """Return the sort key of pages, in which pi-9 precedes pi-10."""
    key = _NUMBER.sub(lambda number: f"\1{chr(len(number[1]))}{number[1]}", proplet_id)
    return f"{'~' if proplet_id[:1].isdigit() else ''}{key}\0{proplet_id}"
