"""Notes about unavailable devices and about how many devices secure aggregation needs."""

from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import SITE_PROGRAM
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.requests.incompatible_devices import check_compatibility
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.readiness_rule import has_readiness_rule
from roost.client.state.queries import list_labeled_presences, list_proplets
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import ExperimentStart, OnTimeout, RoundStart, UpdateType
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.protocol.task.topics import PRESENCE
from roost.sums.plan import MAX_COMMITTEE_SIZE, unmask_threshold
from roost.wire.name_lists import abbreviate_names


def check_incompatible_devices(
    tell: Notify, connection: BrokerConnection, given: PartialRequest
) -> None:
    """Name the devices that a request would use if the server supported their release.

    Raises:
        RoostError: If the request names one, and no readiness rule lets it continue without it.
    """
    devices, labels = list_labeled_presences(connection), given.labels or {}
    if not given.has_participants:
        check_compatibility(connection, (d for d in devices if d.has_labels(labels)), (), tell)
    named = {*given.participants, *filter(None, [given.test_on])}
    needed = () if has_readiness_rule(given) else named
    check_compatibility(connection, (d for d in devices if d.proplet_id in named), needed, tell)


def warn_offline_devices(tell: Notify, connection: BrokerConnection, given: PartialRequest) -> None:
    """Warn about offline reserve devices, and offline devices that a fleet-wide request skips.

    Args:
        tell: Receives the notes.
        connection: The broker connection.
        given: The request as the user gave it.
    """
    reserve = given.reserve or ()
    invites_all = (
        not given.has_participants and given.labels is None and not has_readiness_rule(given)
    )
    if not (invites_all or reserve):
        return
    offline = [
        device.name
        for device in list_proplets(connection)
        if device.status is PresenceStatus.OFFLINE
    ]
    if spare := [name for name in offline if name in reserve]:
        NoticeReporter.of(tell).report_devices(
            f"reserve devices offline: {abbreviate_names(spare)}. They are used only while online",
            spare,
        )
    if invites_all and (away := [name for name in offline if name not in reserve]):
        NoticeReporter.of(tell).report_devices(
            f"not invited because offline: {abbreviate_names(away)}. Name a "
            "device in --on to wait for it, use --at-least to let devices join and "
            "leave an experiment, or remove it with `roost device remove`",
            away,
        )


def warn_unknown_dataset(tell: Notify, connection: BrokerConnection, dataset: str) -> None:
    """Warn if no device has the dataset that a program is told to read; its name may be misspelled.

    That is no error, because a program may load its data in another way.
    """
    devices = list_retained(connection, PRESENCE, Presence)
    offered = sorted({mount for device in devices for mount in device.mounts})
    if dataset not in offered and all(SITE_PROGRAM not in device.programs for device in devices):
        NoticeReporter.of(tell).warn(
            f"no device has a dataset {dataset!r}, so the program fails if it reads that dataset; "
            f"available: {abbreviate_names(offered) or 'none'}"
        )


def report_secure_sum_requirements(
    tell: Notify, request: RoundStart | ExperimentStart, given: PartialRequest
) -> None:
    """Report how many devices must stay online if the request uses secure aggregation.

    Args:
        tell: Receives the notes.
        request: The complete request.
        given: The request as the user gave it, which may not include secure aggregation.
    """
    if request.update_type is not UpdateType.SUM:
        return
    if request.sum_of != given.sum_of:
        tell(
            f"the device owners require secure aggregation over at least {request.sum_of} devices "
            f"for this data, so the request uses --secure-aggregation --sum-of {request.sum_of}"
        )
    per_round = request.participants_per_round if isinstance(request, ExperimentStart) else None
    size = per_round or len(request.participants)
    if isinstance(request, ExperimentStart) and request.at_least and not per_round:
        tell(
            "secure aggregation: each update is masked, and most devices must stay online to "
            "unmask the sum"
        )
        return
    if size < MIN_SUM_DEVICES:
        return  # The request will be rejected.
    members = min(size, MAX_COMMITTEE_SIZE)
    committee = f"the {size} devices" if members == size else f"{members} randomly chosen devices"
    tell(
        f"secure aggregation: each update is masked, and {unmask_threshold(members)} of "
        f"{committee} must be online at the end to unmask the sum"
    )
    minimum = max(request.sum_of or MIN_SUM_DEVICES, unmask_threshold(size))
    tolerates_dropouts = request.at_least or request.on_timeout is OnTimeout.AGGREGATE
    if minimum < size <= request.k_of_n and not tolerates_dropouts:
        tell(
            f"all {size} devices must send an update; to continue without devices that drop out, "
            f"use --at-least {minimum}"
        )
