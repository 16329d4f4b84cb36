"""The warning that some devices restrict a large secure sum to plan version 1 (SUM-085)."""

from roost.client.formatting.reporter import NoticeReporter
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import ExperimentStart, RoundStart, UpdateType
from roost.protocol.task.secure_sum.sum_graph import MAX_SMALL_SUM_DEVICES, describe_version_1
from roost.protocol.task.secure_sum.sums import DeviceKeys
from roost.protocol.task.topics import KEYS


# Compatibility: 0.3.0
def report_outdated_sum_devices(
    notify: Notify, connection: BrokerConnection, request: RoundStart | ExperimentStart
) -> None:
    """Warn if a request's secure sums are large and include a device with plan version 1."""
    per_round = request.participants_per_round if isinstance(request, ExperimentStart) else None
    size = per_round or len(request.participants)
    if request.update_type is not UpdateType.SUM or size <= MAX_SMALL_SUM_DEVICES:
        return
    names = {KEYS.format(proplet_id=name): name for name in request.participants}
    outdated = sorted(
        names[received.topic]
        for received in connection.collect(KEYS.filter)
        if received.topic in names
        and (keys := decode_received(KEYS, received, DeviceKeys))
        and keys.is_outdated
    )
    if outdated:
        NoticeReporter.of(notify).warn(describe_version_1(outdated))
