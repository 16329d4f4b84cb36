"""The progress of an experiment's devices with the consent that it needs (EXP-110)."""

from roost.coordinator.core.planning.device_readiness import (
    FleetSnapshot,
    assess_device_consent,
    selected_devices,
)
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.planning.approvals import READY, Approval, ApprovalQuorum
from roost.protocol.round.planning.consents import build_consent_quorum


def list_trainers(request: ExperimentStart, fleet: FleetSnapshot) -> list[str]:
    """Return the devices that a request names, or else those that match and have its dataset."""
    names = selected_devices(request, fleet)
    if request.among is None or (mount := request.among.mount) is None:
        return names
    return [name for name in names if mount in fleet.proplets[name].capabilities.mounts]


def assess_devices(
    request: ExperimentStart, fleet: FleetSnapshot
) -> tuple[ApprovalQuorum, dict[str, Approval]]:
    """Return the devices that must have consent, and the progress of every device involved."""
    trainers = list_trainers(request, fleet)
    quorum = build_consent_quorum(request, trainers)
    names = (*trainers, *quorum.required, *(request.reserve or ()))
    return quorum, {name: assess_device_consent(request, fleet, name) for name in names}


def lacks_consent(request: ExperimentStart, fleet: FleetSnapshot) -> bool:
    """Return whether an owner of one of an experiment's devices has yet to consent, or refuses."""
    return any(state != READY for state in assess_devices(request, fleet)[1].values())
