"""A connection for a moment: log in, leave a few messages, and go again."""

import queue
from collections.abc import Sequence
from typing import Final

from roost.chassis.client import make_client, session_expiry
from roost.chassis.effects import Publish
from roost.chassis.packets import publish_properties
from roost.chassis.settings import BrokerSettings

_WITHIN_S: Final = 10.0
_BAD_CREDENTIALS: Final = (0x86, 0x87)
"""MQTT's reason codes "Bad user name or password" and "Not authorized"."""


class LoginRejected(str):
    """A broker's reason for rejecting the credentials, as opposed to any other failure."""

    __slots__ = ()


def visit(
    settings: BrokerSettings, client_id: str, messages: Sequence[Publish] = (), session_s: int = 0
) -> str | None:
    """Connect, publish, and go; return what is wrong, or None.

    The result is a `LoginRejected` if the broker rejected the credentials.

    Args:
        settings: Where, and as whom.
        client_id: Whose place the connection takes.
        messages: What to leave there.
        session_s: For so long the broker keeps the session after it, with all that waits there;
            0: it drops an earlier one.

    Raises:
        TrustUnusable: a certificate or key file cannot be used.
    """
    answers: queue.SimpleQueue[str | None] = queue.SimpleQueue()
    acks: queue.SimpleQueue[int] = queue.SimpleQueue()
    client = make_client(settings, client_id, username=settings.username, reconnects=False)

    def on_connect(_c: object, _u: object, _f: object, reason: object, _p: object) -> None:
        if getattr(reason, "value", None) in _BAD_CREDENTIALS:
            answers.put(LoginRejected(reason))
        else:
            answers.put(str(reason) if getattr(reason, "is_failure", True) else None)

    client.on_connect = on_connect
    client.on_publish = lambda _c, _u, mid, _r, _p: acks.put(mid)
    properties = session_expiry(session_s) if session_s else None
    try:
        client.connect(
            settings.host, settings.port, clean_start=not session_s, properties=properties
        )
    except OSError as problem:
        return str(problem)
    client.loop_start()
    try:
        if (refused := answers.get(timeout=_WITHIN_S)) is not None:
            return refused
        for each in messages:
            topic, about = settings.topic_prefix + each.topic, publish_properties(each)
            client.publish(topic, each.payload, qos=1, retain=each.retain, properties=about)
            acks.get(timeout=_WITHIN_S)
    except queue.Empty:
        return "no answer"
    else:
        return None
    finally:
        client.disconnect()
        client.loop_stop()
