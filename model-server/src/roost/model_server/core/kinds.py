"""The typed keys of the model server's state. The names are stored, so they never change."""

from typing import Final

from roost.chassis.pending_changes import Kind
from roost.model_server.core.states import (
    AnsweredRequests,
    BrokerSyncState,
    DeletedModel,
    PendingBlobRepublish,
    PinnedVersions,
    ProductionAlias,
    Protection,
    RejectedPublishRequests,
    RetainedChunks,
    RetentionHold,
    RetentionMode,
    Version,
)

VERSION: Final[Kind[Version]] = Kind("version")
REFUSALS: Final[Kind[RejectedPublishRequests]] = Kind("refusals")
CLEARING: Final[Kind[Version]] = Kind("clearing")
PINNED: Final[Kind[PinnedVersions]] = Kind("round")
OWED: Final[Kind[PendingBlobRepublish]] = Kind("owed")
CHUNKS: Final[Kind[RetainedChunks]] = Kind("chunks")
HOLD: Final[Kind[RetentionHold]] = Kind("hold")
MODE: Final[Kind[RetentionMode]] = Kind("mode")
ANSWERED: Final[Kind[AnsweredRequests]] = Kind("requests")
DELETED: Final[Kind[DeletedModel]] = Kind("deleted")
PRODUCTION: Final[Kind[ProductionAlias]] = Kind("production")
PROTECTION: Final[Kind[Protection]] = Kind("protection")

# Volatile state, rebuilt after each start:

LINK: Final[Kind[BrokerSyncState]] = Kind("link")
FETCHING: Final[Kind[float]] = Kind("fetching")
"""When the download of each submitted file began, by digest."""
BUDGET: Final[Kind[int]] = Kind("budget")
"""The bytes that the newest blobs may occupy in the broker."""
