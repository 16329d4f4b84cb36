"""Launches for messages without an id, which the manager numbers (BIND-060 and following).

The runner commits a launch before it acknowledges the message, so a crash or a lost connection in
between causes a redelivery. MQTT promises that a redelivery has the DUP flag and its original
packet id. Neither suffices alone: the first copy of a flagged message may never have been
committed, and packet ids are reused. Each launch therefore commits a receipt under its packet id.
"""

from hashlib import sha256
from typing import Final

from roost.chassis.effects import SetTimer
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.events import RequestReceived
from roost.manager.core.handlers.transient_launches import forget_task
from roost.manager.core.states import (
    ENDED,
    LAUNCH_NUMBER,
    RECEIPT,
    SERIES,
    SINGLETON_ID,
    DeliveryReceipt,
    LaunchSeries,
)
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.requester import attributed_topic

TIMER: Final = "receipts"
RECEIPT_LIFETIME_S: Final = 600.0
"""How long a connection must last before its acknowledgements count as received by the broker."""
SWEEP_EVERY_S: Final = 60.0
STORED_TASKS: Final = 10


def was_launched(changes: ManagerChanges, request: RequestReceived) -> bool:
    """Return whether a message is the redelivery of one whose launch was committed."""
    if not request.is_redelivery:
        return False
    receipt = changes.get(RECEIPT, str(request.packet_id))
    return receipt is not None and receipt.sha256 == _digest(request)


def next_number(changes: ManagerChanges, at: float) -> int:
    """Return an unused launch number.

    It follows the time in milliseconds, because a plain counter would repeat task ids that devices
    remember after a backup is restored.
    """
    return max((changes.get(LAUNCH_NUMBER, SINGLETON_ID) or 0) + 1, int(at * 1000))


def record_launch(changes: ManagerChanges, request: RequestReceived, number: int) -> None:
    """Use up a launch number, and store a receipt if the broker could redeliver the message."""
    changes.put(LAUNCH_NUMBER, SINGLETON_ID, number)
    if request.packet_id is None:
        return
    if not changes.count(RECEIPT):
        changes.emit(SetTimer(TIMER, request.at + SWEEP_EVERY_S))
    changes.put(RECEIPT, str(request.packet_id), DeliveryReceipt(_digest(request), request.at))


def expire_receipts(changes: ManagerChanges, at: float, heard_at: float) -> None:
    """Delete the receipts that no redelivery can need. Time without a connection does not count.

    Args:
        changes: The changes of the current event.
        at: The current time.
        heard_at: The time until which all received messages have been processed.
    """
    link = changes.link
    for packet_id, receipt in list(changes.all(RECEIPT).items()):
        if link.up and max(receipt.at, link.since) + RECEIPT_LIFETIME_S <= heard_at:
            changes.put(RECEIPT, packet_id, None)
    if changes.all(RECEIPT):
        changes.emit(SetTimer(TIMER, at + SWEEP_EVERY_S))


def forget_older_tasks(changes: ManagerChanges) -> None:
    """Store only the latest ended tasks of each key, so that they do not displace other tasks."""
    for task in changes.ended_tasks():
        launch = task.launch
        if launch is None or launch.key != task.id or task.tally is not None:
            continue
        rule = changes.bindings.find_launch_rule(launch.topic)
        if rule is None or not rule.every_message:
            continue
        name = f"{rule.topic} {task.id.rpartition(DERIVED_SEPARATOR)[0]}"
        launches = dict((changes.get(SERIES, name) or LaunchSeries()).launches)
        launches[f"{rule.topic} {task.id}"] = (task.id,)
        for record in list(launches)[:-STORED_TASKS]:
            for task_id in launches.pop(record):
                if changes.previous(ENDED, task_id) is not None:  # Others are yet to be audited.
                    forget_task(changes, task_id)
        changes.put(SERIES, name, LaunchSeries(tuple(launches.items())))


def _digest(request: RequestReceived) -> str:
    topic = attributed_topic(request.requester, request.topic)
    return sha256(topic.encode() + b"\0" + request.payload).hexdigest()
