"""A broker's stale copy of a followed topic does not replace newer content."""

import hashlib

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.manager.adapters.input_copies import decode_input
from roost.manager.core.effects import Alert, CopyInput, RestoreInput
from roost.manager.core.events import InputCopied
from roost.manager.core.handle import ManagerCore
from roost.manager.core.handlers import input_history

from tests.manager.core.test_followed_inputs import follow, make_fleet


def digest(text):
    return hashlib.sha256(text.encode()).hexdigest() if text else None


def receive(world, text, *, retain=False, is_copied=True, **properties):
    """Deliver a message, complete its copy if the core requests one, and return the restores."""
    pairs = tuple((name.replace("_", "-"), value) for name, value in properties.items())
    world.asked.clear()
    message = ReceivedMessage("config", text.encode(), retain, properties=pairs)
    world.handle(event := decode_input(message, world.at))
    if is_copied and CopyInput("config", event.fingerprint) in world.asked:
        world.handle(InputCopied(world.at, "config", digest(text), fingerprint=event.fingerprint))
    return restores(world)


def restores(world):
    return [effect.sha256 for effect in world.asked if isinstance(effect, RestoreInput)]


def latest(world):
    return world.get("followed", "config").latest


@pytest.fixture
def world():
    world = make_fleet()
    follow(world)
    for text in "abc":
        assert receive(world, text) == []
    world.core = ManagerCore(alert_after_s=600)
    world.restart()
    return world


@pytest.mark.parametrize("stale", "ab")
def test_replaced_content_found_on_connecting_is_reported_once_and_overwritten(world, stale):
    """A stale retained copy raises one alert, and the latest is restored (TASK-314, TASK-315)."""
    assert receive(world, stale, retain=True) == [digest("c")]
    (alert,) = (effect for effect in world.asked if isinstance(effect, Alert))
    assert alert.what == "ignored a stale copy of config"
    assert receive(world, stale, retain=True) == [digest("c")]
    assert receive(world, "c", restored=digest("c")[:16]) == []
    assert latest(world) == digest("c")
    assert world.logged_reasons("order.refused") == ["stale_input"]


def test_live_message_and_unknown_retained_content_count(world):
    """Old content counts if it is published live, and new content even if retained (TASK-314)."""
    for text, retain in (("a", False), ("a", True), ("d", True), ("c", False)):
        assert (receive(world, text, retain=retain), latest(world)) == ([], digest(text))
    world.core = ManagerCore()
    assert receive(world, "a", retain=True) == [digest("c")]


def test_content_that_was_replaced_before_it_was_copied_is_stale(world):
    receive(world, "d", is_copied=False)
    receive(world, "e")
    assert receive(world, "d", retain=True) == [digest("e")]


def test_cleared_topic_stays_cleared(world):
    receive(world, "")
    assert (receive(world, "c", retain=True), latest(world)) == ([None], None)


def test_message_that_a_restore_overwrote_is_restored_once_it_is_copied(world):
    """New content that crossed a restore is published again after it is copied (TASK-315)."""
    receive(world, "d", is_copied=False)
    assert receive(world, "c", restored=digest("c")[:16]) == []
    world.handle(InputCopied(world.at, "config", digest("d"), fingerprint=digest("d")[:16]))
    assert restores(world) == [digest("d")]


def test_missing_message_is_restored_after_a_connect(world):
    """On connecting, the manager restores its copy only if the topic is empty (TASK-315)."""
    world.connect()
    assert (
        RestoreInput("config", digest("c"), digest("c")[:16], only_if_missing=True) in world.asked
    )


def test_topic_with_an_owner_can_go_back_and_is_never_written(world):
    """The newest `published_at` wins, and the manager restores nothing (TASK-316)."""
    receive(world, "a", published_at="1")
    receive(world, "b", published_at="2")
    assert (receive(world, "a", retain=True, published_at="1"), latest(world)) == ([], digest("b"))
    assert (receive(world, "a", retain=True, published_at="3"), latest(world)) == ([], digest("a"))
    world.connect()
    assert (restores(world), world.logged_reasons("order.refused")) == ([], [])


def test_history_is_bounded_and_ends_with_its_service(world, monkeypatch):
    monkeypatch.setattr(input_history, "MAX_REPLACED", 2)
    receive(world, "d")
    assert world.get("input_history", "config").replaced == (digest("b")[:16], digest("c")[:16])
    world.receive("tasks/s/cancel")
    world.restart()
    receive(world, "e")
    assert not world.all("input_history")
