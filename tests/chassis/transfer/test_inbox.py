"""The mailbox for retained messages that are fetched together."""

import threading

from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.inbox import Inbox

NEVER_S = 3600


def test_only_the_first_message_of_a_topic_is_stored() -> None:
    """Also once it was taken, so a flood holds no memory (BLOB-011)."""
    inbox = Inbox(["a", "b", "a"])
    for topic, payload in [("a", b"1"), ("a", b"2"), ("other", b"3")]:
        inbox.put(ReceivedMessage(topic, payload))
    assert (inbox.topics, inbox.wait_for_all(0)) == (("a", "b"), {"a"})
    assert inbox.take("a", 0).payload == b"1"
    inbox.put(ReceivedMessage("a", b"4"))
    assert inbox.take("a", 0) is None


def test_a_reader_wakes_when_it_has_what_it_waits_for() -> None:
    """One topic, while others are missing, or all of them."""
    inbox = Inbox(["a", "b"])

    def put_once_waiting(topic: str) -> None:
        while not inbox._changed._waiters:
            pass
        inbox.put(ReceivedMessage(topic, b""))

    threading.Thread(target=put_once_waiting, args="a", daemon=True).start()
    assert inbox.take("a", NEVER_S) is not None
    threading.Thread(target=put_once_waiting, args="b", daemon=True).start()
    assert inbox.wait_for_all(NEVER_S) == {"a", "b"}
