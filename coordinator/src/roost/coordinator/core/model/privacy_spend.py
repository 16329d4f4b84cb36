"""The privacy spend of model versions, and the spend that no version records yet."""

from collections.abc import Mapping

from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.states import CoordinatorStatus
from roost.coordinator.core.status import STATUS
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.privacy import DEFAULT_DELTA, Mechanisms, Spent


def rollback_spend(changes: StateChanges, version: ModelVersion) -> Spent | None:
    """Return the privacy spend to record for a rollback to `version`."""
    carried = unrecorded_spend_by_base_model(changes).get(version.topic)
    if carried is None or version.mechanisms is None:
        return version.privacy
    return compose_spend(
        (*version.mechanisms, *carried), version.privacy.delta if version.privacy else DEFAULT_DELTA
    )


def unrecorded_spend_by_base_model(changes: StateChanges) -> Mapping[str, Mechanisms]:
    """Return the privacy spend of rounds that produced no model version, by base model topic."""
    status: CoordinatorStatus = changes.get(STATUS, "") or CoordinatorStatus()
    return status.spent_beside
