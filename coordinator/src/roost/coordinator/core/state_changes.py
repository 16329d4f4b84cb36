"""The state changes and effects that the coordinator collects while handling one event."""

from roost.chassis import pending_changes
from roost.chassis.core import StateView
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.round.retry_limits import DEFAULT_RETRY_PAUSE_S


class StateChanges(pending_changes.TypedChanges):
    """The new states and effects that result from one event.

    Attributes:
        retention: The retention settings for finished rounds and experiments.
        retry_pause_s: The seconds before a failed task's first retry.
    """

    def __init__(
        self, view: StateView, keep: RetentionLimits, retry_pause_s: float = DEFAULT_RETRY_PAUSE_S
    ) -> None:
        """Start an empty set of changes on top of the coordinator's current state."""
        super().__init__(view)
        self.retention, self.retry_pause_s = keep, retry_pause_s
