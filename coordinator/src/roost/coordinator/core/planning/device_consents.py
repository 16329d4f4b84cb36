"""The progress of an experiment's devices with the consent that it needs (EXP-110)."""

from collections.abc import Iterable

from roost.coordinator.core.planning.device_readiness import (
    FleetSnapshot,
    assess_device_consent,
    selected_devices,
)
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.planning.approvals import OFFLINE, READY, Approval, ApprovalQuorum
from roost.protocol.round.planning.consents import build_consent_quorum


def list_trainers(request: ExperimentStart, fleet: FleetSnapshot) -> list[str]:
    """Return the devices that a request names, or else those that match and have its dataset."""
    names = selected_devices(request, fleet)
    if request.among is None or (mount := request.among.mount) is None:
        return names
    return [name for name in names if mount in fleet.proplets[name].capabilities.mounts]


def assess_devices(
    request: ExperimentStart, fleet: FleetSnapshot, awaited: Iterable[str] = ()
) -> tuple[ApprovalQuorum, dict[str, Approval]]:
    """Return the devices that must have consent, and the progress of every device involved.

    An `awaited` device without a presence counts as offline, because a restarted broker may have
    lost the presence.
    """
    lost = [name for name in awaited if name not in fleet.proplets and name not in fleet.removed]
    trainers = list_trainers(request, fleet)
    if request.among is not None:
        spares = (request.test_on, *(request.reserve or ()))
        trainers += [name for name in lost if name not in spares]
    quorum = build_consent_quorum(request, trainers)
    names = (*trainers, *quorum.required, *(request.reserve or ()))
    return quorum, {
        name: OFFLINE if name in lost else assess_device_consent(request, fleet, name)
        for name in names
    }


def lacks_consent(request: ExperimentStart, fleet: FleetSnapshot) -> bool:
    """Return whether an owner of one of an experiment's devices has yet to consent, or refuses."""
    return any(state != READY for state in assess_devices(request, fleet)[1].values())
