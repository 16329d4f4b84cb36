"""Let a proplet finish its tasks and take no new ones (TASK-090 and following)."""

import time

from roost.cli.errors import WaitedTooLong
from roost.cli.output import Output
from roost.client.connection import Wire, read
from roost.client.words import counted
from roost.protocol.task import topics
from roost.protocol.task.orders import DrainProplet
from roost.protocol.task.presence import Presence, PresenceStatus

_AGAIN_S = 3.0
_NAMED = 5


def order(wire: Wire, name: str, answer_s: float, *, drain: bool) -> Presence:
    """Repeat the order until the proplet's presence confirms it; stay subscribed to the presence.

    Raises:
        WaitedTooLong: no confirmation came; the message says what is known of the proplet.
    """
    wire.subscribe(topics.PRESENCE.format(proplet_id=name))
    deadline = time.monotonic() + answer_s
    last: Presence | None = None
    while (left := deadline - time.monotonic()) > 0:
        wire.publish(topics.DRAIN.format(proplet_id=name), DrainProplet(drain=drain))
        again = time.monotonic() + min(left, _AGAIN_S)
        while (found := _next(wire, again - time.monotonic())) is not None:
            last = found
            if found.draining is drain and found.status is PresenceStatus.ONLINE:
                return found
        if last is None:  # the broker keeps the presence of each that ever came
            break
    raise WaitedTooLong(_why_not(name, last, answer_s), timeout_s=answer_s)


def end(wire: Wire, out: Output, found: Presence) -> Presence:
    """Wait until the proplet has no tasks left but services, or the drain was undone."""
    while found.draining and found.unfinished:
        out.note(text(found))
        news = _next(wire, None)
        assert news is not None, "without a limit it waits until something comes"
        if news.status is PresenceStatus.ONLINE:  # a last will says nothing of it
            found = news
    return found


def text(found: Presence) -> str:
    """Whether the proplet takes tasks, and how many still run."""
    name = found.proplet_id
    if not found.draining:
        return f"{name} takes tasks"
    if left := found.unfinished:
        named = ", ".join(left[:_NAMED]) + (", …" if len(left) > _NAMED else "")
        count = counted(len(left), "task")
        return (
            f"{name} takes no new tasks; {count} still running: {named}; "
            f"`roost task cancel {left[0]}` ends it now"
        )
    if found.running:
        services = counted(len(found.running), "service")
        return f"{name} is drained and can be switched off; {services} will come up again with it"
    return f"{name} is drained: nothing runs on it, and it can be switched off"


def _next(wire: Wire, timeout_s: float | None) -> Presence | None:
    received = wire.next(timeout_s)
    while received is not None:
        if (found := read(topics.PRESENCE, received, Presence)) is not None:
            return found
        received = wire.next(timeout_s)
    return None


def _why_not(name: str, last: Presence | None, waited_s: float) -> str:
    if last is None:
        return f"no proplet {name} has ever connected; `roost proplet list` shows the others"
    if last.status is not PresenceStatus.ONLINE:
        return (
            f"{name} is {last.status} (waited {waited_s:g} s): it gets the order when it is back; "
            "`roost proplet list` shows then whether it is drained"
        )
    return (
        f"{name} did not answer within {waited_s:g} s: phones and older proplets cannot be drained"
    )
