"""The manager's record of a proplet, whether it is online or not."""

from pydantic import Field
from roost.protocol.task.compatibility import Incompatibility
from roost.protocol.task.field_types import ShortText
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.wire.ids import Id
from roost.wire.message import Message


class PropletState(Message):
    """Retained record of a proplet that has connected, kept until an operator revokes it."""

    proplet_id: Id
    status: PresenceStatus
    since: ShortText | None = Field(
        default=None,
        description="when the status began, such as 2026-01-06T02:00:00+00:00; absent if that "
        "was before the manager first saw the proplet",
    )
    why: ShortText | None = Field(
        default=None, description="why it is offline or, after it reconnects, why it was"
    )
    why_code: ShortText | None = Field(
        default=None, description="while it is offline: `stopped`, `updating` or `lost`"
    )
    away_since: ShortText | None = Field(
        default=None, description="after it reconnects: when it went offline"
    )
    trouble: ShortText | None = Field(
        default=None, description="the last fault that it reported, until it recovers"
    )
    trouble_since: ShortText | None = Field(
        default=None, description="when it first reported that fault"
    )
    drained_since: ShortText | None = Field(
        default=None,
        description="when it began draining; absent if it is not draining, or began before the "
        "manager first saw it",
    )
    rivals_at: ShortText | None = Field(
        default=None,
        description="when two devices were last seen using this id, for example after a memory "
        "card was cloned; cleared after three minutes",
    )
    clock_since: ShortText | None = Field(
        default=None,
        description="when its clock last jumped by minutes; absent if it never differed that "
        "much from the manager's",
    )
    lost: dict[ShortText, ShortText] = Field(
        default_factory=dict,
        description="labels, datasets and programs that it recently lost, such as `label "
        "room=attic`, and when",
    )
    incompatibility: Incompatibility | None = Field(
        default=None, description="why it gets no new work, if the server does not support it"
    )
    card: Presence = Field(description="its last presence, without the running tasks")
