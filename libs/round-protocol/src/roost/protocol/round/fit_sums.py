"""The request for one sum of histograms, which the coordinator sends during a fit."""

from typing import Final

from pydantic import Field
from roost.protocol.round.messages import MAX_PARTICIPANTS, Images
from roost.wire.ids import DerivedId, Id
from roost.wire.message import Message

CONTINUES: Final = "continues"
"""The field that a binding reads if a fit can keep its tasks for several sums."""


class FitSumStart(Message):
    """Request to sum the devices' answers to one query of a fit (``fl/fits/start``)."""

    round_id: DerivedId
    sum_id: DerivedId = Field(description="the round's id, followed by one more part")
    image: Images = Field(description="image of the statistics guest")
    dataset: str
    devices: tuple[Id, ...] = Field(max_length=MAX_PARTICIPANTS)
    query: str | None = Field(default=None, description="the query, unless it is large")
    query_blob: str | None = Field(default=None, description="owner/sha256 of a large query")
    masked: bool = Field(description="false if each device sends its own histograms")
    timeout_s: float = Field(gt=0, le=604_800, description="deadline of the tasks in seconds")
    linger_s: float | None = Field(
        default=None,
        gt=0,
        le=604_800,
        description="seconds for which the tasks wait for the next sum",
    )
    continues: DerivedId | None = Field(
        default=None, description="id of the earlier sum whose lingering tasks run this one"
    )
