"""What cannot be done is tried again, counted or kept for a person, and the next thing is done."""

from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerUnavailableError

from tests.chassis.word_service import ServiceHarness, Shout, Shouted
from tests.support.waiting import DEADLINE_S


def test_event_that_raises_in_the_core_is_dead_lettered(harness: ServiceHarness) -> None:
    """WIRE-030."""
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"raise")
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"1"), ("loud/hi", b"HI"))
    ((at, event, error),) = harness.store.dead_letters()
    assert (at, "raise" in event, error) == (1000.0, True, "RuntimeError('planted')")


def test_refused_and_undecodable_messages_are_counted(harness: ServiceHarness) -> None:
    """Neither a refusal nor a decoder that raises stops the service (WIRE-020, WIRE-022)."""
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"bad")
    harness.send_word(b"crash")
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"1"), ("loud/hi", b"HI"))
    value = harness.metrics.registry.get_sample_value
    assert value("roost_messages_total", {"outcome": "refused"}) == 1
    assert value("roost_messages_total", {"outcome": "failed"}) == 1
    assert value("roost_events_total", {"event": "message.refused", "reason": "malformed"}) == 1


def test_failing_effect_is_retried_then_dead_lettered(harness: ServiceHarness) -> None:
    """WIRE-040."""
    tries: dict[str, int] = {}

    def perform(shout: Shout) -> list[Any]:
        tries[shout.word] = tries.get(shout.word, 0) + 1
        if shout.word == "never" or tries[shout.word] < 3:
            raise OSError("planted")
        return [Shouted(0.0, shout.word)]

    harness.start(perform)
    harness.expect(("up", b"1"))
    harness.send_word(b"never")
    assert harness.next() == ("count/never", b"1")
    harness.send_word(b"third")
    harness.expect(("count/third", b"1"), ("loud/third", b"THIRD"))
    assert harness.watched.given_up.wait(DEADLINE_S)
    assert tries == {"never": 5, "third": 3}
    harness.stop()
    harness.build()
    ((_, effect, problem),) = harness.store.dead_letters()
    assert (effect, problem) == ("Shout(word='never')", "Shout: OSError('planted')")
    assert harness.store.outbox() == []
    harness.store.close()


def test_effect_is_retried_without_limit_while_the_broker_is_unavailable(
    harness: ServiceHarness,
) -> None:
    """Regression: cleanup effects were abandoned after a three-minute broker outage (WIRE-040)."""
    tries = 0

    def perform(shout: Shout) -> list[Any]:
        nonlocal tries
        tries += 1
        if tries < 20:
            raise BrokerUnavailableError("no broker within 30 s")
        return [Shouted(0.0, shout.word)]

    harness.start(perform)
    harness.expect(("up", b"1"))
    harness.send_word(b"late")
    harness.expect(("count/late", b"1"), ("loud/late", b"LATE"))
    assert tries == 20
    assert harness.store.dead_letters() == []


def test_publish_rejected_by_the_broker_is_dead_lettered(
    harness: ServiceHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A retry would be rejected again (WIRE-040)."""
    harness.start()
    harness.expect(("up", b"1"))
    publish = harness.session.publish

    def refuse(message: Publish, done: Any = None) -> None:
        if message.topic == "count/hi" and done is not None:
            done("not authorized")
        else:
            publish(message, done)

    monkeypatch.setattr(harness.session, "publish", refuse)
    harness.send_word(b"hi")
    harness.expect(("loud/hi", b"HI"))
    harness.stop()
    harness.build()
    ((_, effect, problem),) = harness.store.dead_letters()
    assert "count/hi" in effect
    assert problem == "not authorized"
    harness.store.close()
