"""The state changes and effects that the coordinator collects while handling one event."""

from typing import Final

from roost.chassis import pending_changes
from roost.chassis.core import StateView
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.round.retry_limits import DEFAULT_RETRY_PAUSE_S
from roost.wire.purposes import PurposeCatalog

NO_PURPOSES: Final = PurposeCatalog()


class StateChanges(pending_changes.TypedChanges):
    """The new states and effects that result from one event.

    Attributes:
        retention: The retention settings for finished rounds and experiments.
        retry_pause_s: The seconds before a failed task's first retry.
        purposes: The purposes of the built-in guests.
    """

    def __init__(
        self,
        view: StateView,
        keep: RetentionLimits,
        retry_pause_s: float = DEFAULT_RETRY_PAUSE_S,
        purposes: PurposeCatalog = NO_PURPOSES,
    ) -> None:
        """Start an empty set of changes on top of the coordinator's current state."""
        super().__init__(view)
        self.retention, self.retry_pause_s, self.purposes = keep, retry_pause_s, purposes
