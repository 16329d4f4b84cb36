"""Cancellation of local training for upstream rounds that closed without this site."""

import re
from typing import Final

from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.state.queries import online_proplets
from roost.hierarchy.update_tracking import UPSTREAM_ROUND_PREFIX
from roost.protocol.round.messages import RoundState
from roost.protocol.round.topics import ROUND_STATE
from roost.protocol.task.request import CancelTask
from roost.protocol.task.topics import CANCEL
from roost.wire.ids import derive_id

# Matches the experiment prefix of a round id, at any level: everything before the round number.
_EXPERIMENT_PREFIX: Final = re.compile(r".+?:(?=[0-9]{4,}[.:])")


def cancel_closed_rounds(connection: BrokerConnection, round_id: str) -> None:
    """Cancel the local devices' work on earlier rounds of the same upstream experiment.

    Otherwise each new round would compete with it for the devices, and finish even later.

    Args:
        connection: The connection to this site's broker.
        round_id: The upstream round that is starting here.
    """
    current_prefix = derive_id(UPSTREAM_ROUND_PREFIX, round_id, "")
    experiment = _EXPERIMENT_PREFIX.match(current_prefix)
    if experiment is None:
        return
    states = (
        decode_received(ROUND_STATE, received, RoundState)
        for received in connection.collect(ROUND_STATE.filter)
    )
    stale = [
        state.round_id
        for state in states
        if state is not None and not state.state.final
        if state.round_id.startswith(experiment[0])
        and not state.round_id.startswith(current_prefix)
    ]
    cancel = CancelTask(reason="the upstream Roost closed that round")
    for device in online_proplets(connection) if stale else ():
        for closed in stale:
            connection.publish(CANCEL.format(task_id=derive_id(closed, device)), cancel)
