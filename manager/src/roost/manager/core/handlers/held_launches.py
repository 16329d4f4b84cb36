"""Launch messages that wait for the decision of an announced consumer (BIND-028).

A held message has no tasks and has not used its key. Dropping it is safe: a consumer that sees no
tasks for a launch that it accepted repeats the message and its decision.
"""

from hashlib import sha256
from typing import Final

from roost.chassis.effects import ClearTimer, SetTimer, note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.events import ConsumerAnnounced, RequestReceived
from roost.manager.core.handlers import workloads_state
from roost.manager.core.states import CONSUMER, HELD_LAUNCH, HeldLaunch
from roost.protocol.task import topics
from roost.protocol.task.refusals import NOT_CONFIRMED
from roost.wire.refusal import RejectedError

TIMER: Final = "held "
HOLD_S: Final = 15.0
MAX_HELD_LAUNCHES: Final = 1000
MAX_HELD_BYTES: Final = 32 * 1024 * 1024
MAX_CONSUMERS: Final = 64


def on_consumer_announced(changes: ManagerChanges, event: ConsumerAnnounced) -> None:
    """Store or delete an announcement, since queued launches may precede it after a restart."""
    before = changes.get(CONSUMER, event.consumer)
    if before == event.announcement:
        return
    if before is None and changes.count(CONSUMER) >= MAX_CONSUMERS:
        changes.emit(note("consumer.ignored", "warning", "too_many", consumer=event.consumer))
        return
    changes.put(CONSUMER, event.consumer, event.announcement)
    workloads_state.publish(changes, event.at)


def hold(changes: ManagerChanges, request: RequestReceived, key: str) -> None:
    """Hold a launch message until its consumer decides, or drop it if too many are held."""
    digest, held = sha256(request.payload).hexdigest(), changes.all(HELD_LAUNCH)
    size = sum(len(message.payload) for message in held.values())
    if len(held) >= MAX_HELD_LAUNCHES or size >= MAX_HELD_BYTES:
        _reject(changes, request.topic, f"{len(held)} earlier launches", request.at)
        return
    launch = HeldLaunch(request.topic, request.payload, request.requester)
    changes.put(HELD_LAUNCH, digest, held.get(digest, launch))
    changes.emit(
        SetTimer(TIMER + digest, request.at + HOLD_S),
        note("launch.held", "debug", topic=request.topic, key=key),
    )


def release(changes: ManagerChanges, digest: str) -> HeldLaunch | None:
    """Remove and return a held message, or return None if none has this SHA-256."""
    request = changes.get(HELD_LAUNCH, digest)
    if request is not None:
        changes.put(HELD_LAUNCH, digest, None)
        changes.emit(ClearTimer(TIMER + digest))
    return request


def on_timeout(changes: ManagerChanges, digest: str, at: float) -> None:
    """Drop a message on which its consumer has not decided."""
    if (request := release(changes, digest)) is not None:
        _reject(changes, request.topic, f"a launch within {HOLD_S:g} s", at)


def _reject(changes: ManagerChanges, topic: str, subject: str, at: float) -> None:
    """Report a dropped message. It is not listed as refused, as its consumer may yet repeat it."""
    consumer = workloads_state.consumers_by_topic(changes).get(topic)
    source = f" announced on {topics.CONSUMER.format(consumer=consumer)}" if consumer else ""
    error = RejectedError(NOT_CONFIRMED, f"the consumer{source} did not confirm {subject}")
    workloads_state.record_rejection(changes, error, topic, at)
