"""Draining a proplet: it finishes its tasks and accepts no new ones (TASK-090 and following)."""

import time

from roost.client.errors import WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.proplet_requests import DrainProplet
from roost.site.reporting import Reporter
from roost.wire.name_lists import abbreviate_names
from roost.wire.quantities import format_count

_RETRY_S = 3.0


def request_drain(
    connection: BrokerConnection, name: str, timeout_s: float, *, drain: bool
) -> Presence:
    """Repeat a drain or undrain request until the proplet's presence confirms it.

    The connection stays subscribed to the presence.

    Raises:
        WaitTimeoutError: If no confirmation arrives. The message includes the proplet's status.
    """
    connection.subscribe(topics.PRESENCE.format(proplet_id=name))
    deadline = time.monotonic() + timeout_s
    last: Presence | None = None
    while (remaining_s := deadline - time.monotonic()) > 0:
        connection.publish(topics.DRAIN.format(proplet_id=name), DrainProplet(drain=drain))
        retry_at = time.monotonic() + min(remaining_s, _RETRY_S)
        while (presence := _next_presence(connection, retry_at - time.monotonic())) is not None:
            last = presence
            if presence.draining is drain and presence.status is PresenceStatus.ONLINE:
                return presence
        if last is None:  # No retained presence, so the proplet has never connected.
            break
    raise WaitTimeoutError(_timeout_message(name, last, timeout_s), timeout_s=timeout_s)


def wait_until_drained(connection: BrokerConnection, out: Reporter, presence: Presence) -> Presence:
    """Wait until only long-running tasks remain on the proplet, or the drain is cancelled."""
    while presence.draining and presence.unfinished:
        out.note(format_drain_status(presence))
        update = _next_presence(connection, None)
        assert update is not None, "there is no timeout"
        if update.status is PresenceStatus.ONLINE:  # A last will has no drain status.
            presence = update
    return presence


def format_drain_status(presence: Presence) -> str:
    """Describe whether the proplet accepts tasks and how many are still running."""
    name = presence.proplet_id
    if not presence.draining:
        return f"{name} accepts tasks"
    if presence.serving and presence.unfinished == presence.serving:
        count = format_count(len(presence.serving), "task")
        return f"{name} accepts no new tasks; the outputs of {count} have yet to be read from it"
    if unfinished := presence.unfinished:
        task_ids = abbreviate_names(unfinished)
        count = format_count(len(unfinished), "task")
        return (
            f"{name} accepts no new tasks; {count} still running: {task_ids}; "
            f"`roost task stop {unfinished[0]}` stops it now"
        )
    if presence.running:
        services = format_count(len(presence.running), "service")
        return f"{name} is drained and can be switched off; {services} will restart with it"
    return f"{name} is drained: nothing runs on it, and it can be switched off"


def _next_presence(connection: BrokerConnection, timeout_s: float | None) -> Presence | None:
    received = connection.next(timeout_s)
    while received is not None:
        if (presence := decode_received(topics.PRESENCE, received, Presence)) is not None:
            return presence
        received = connection.next(timeout_s)
    return None


def _timeout_message(name: str, last: Presence | None, waited_s: float) -> str:
    if last is None:
        return f"proplet {name} has never connected; run `roost device list` to see all proplets"
    if last.status is not PresenceStatus.ONLINE:
        return (
            f"{name} is {last.status} (waited {waited_s:g} s): it will receive the request when it "
            "reconnects; `roost device list` then shows whether it is drained"
        )
    return (
        f"{name} did not respond within {waited_s:g} s: phones and older proplets cannot be drained"
    )
