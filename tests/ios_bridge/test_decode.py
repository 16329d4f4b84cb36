"""Messages as they arrive, turned into events or refused; settings."""

import json
from pathlib import Path
from typing import Any

import pytest
from pydantic import ValidationError
from roost.agent.events import ResendRequested, StartRequested, StopRequested
from roost.chassis.received_message import ReceivedMessage
from roost.ios_bridge.adapters.message_decoding import decode, request_filters, subscriptions
from roost.ios_bridge.core import events
from roost.ios_bridge.settings import BridgeSettings
from roost.wire.refusal import RejectedError
from roost.wire.topic import matches

TASK = {"attempt": 2, "remaining_s": 9.0, "task": {"image": "blob:op/x"}}
PLACES = [
    ("proplets/phone/tasks/r1:phone/start", TASK, StartRequested),
    ("proplets/phone/tasks/t/stop", {"attempt": 1, "reason": "cancelled"}, StopRequested),
    ("proplets/phone/tasks/t/resend", {}, ResendRequested),
    ("ios/phone/up/state", {"connection_id": "c", "boot_id": "b", "app": "x"},
        events.PhoneStateReceived),
    ("ios/phone/up/report", {"task_id": "t", "attempt": 1, "status": "running"},
     events.AttemptStatusReported),
    ("ios/phone/up/asleep", {"connection_id": "c"}, events.PhoneDisconnected),
    ("phones/invite", {"invite_id": "i", "token_sha256": "a" * 64, "device": "phone"},
     events.InviteArrived),
    ("phones/phone/revoke", {}, events.RevocationRequested),
]  # fmt: skip


def received(topic: str, body: Any, *, retain: bool = False) -> ReceivedMessage:
    """Return a message."""
    payload = body if isinstance(body, bytes) else json.dumps(body).encode()
    return ReceivedMessage(topic, payload, retain=retain)


@pytest.mark.parametrize(("topic", "body", "event"), PLACES)
def test_each_subscribed_topic_decodes_to_its_event(
    topic: str, body: Any, event: type[Any]
) -> None:
    """PHONE-001."""
    found: Any = decode(received(topic, body), 5.0)
    assert isinstance(found, event)
    assert found.at == 5.0
    assert getattr(found, "device", "phone") == "phone"
    assert sum(matches(each, topic) for each in subscriptions(owntracks=True)) == 1
    assert any(matches(each, topic) for each in request_filters())


@pytest.mark.parametrize(("topic", "body", "event"), PLACES)
def test_retained_requests_are_rejected(topic: str, body: Any, event: type) -> None:
    """A rejected operator request becomes an event so that operators can see it.

    WIRE-007, PHONE-003, PHONE-052.
    """
    message = received(topic, body, retain=True)
    if topic.startswith("phones/"):
        found = decode(message, 5.0)
        assert isinstance(found, events.OperatorRequestRejected)
        assert found.refusal.name == "retained_order"
    else:
        with pytest.raises(RejectedError, match="retained_order"):
            decode(message, 5.0)


def test_malformed_payloads_and_unknown_topics_are_rejected() -> None:
    """PHONE-001, PHONE-052."""
    found = decode(received("phones/invite", b"hello"), 5.0)
    assert isinstance(found, events.OperatorRequestRejected)
    assert found.refusal.name == "malformed"
    for topic in ("ios/phone/up/state", "proplets/phone/tasks/t/start"):
        with pytest.raises(RejectedError, match="malformed"):
            decode(received(topic, b"hello"), 5.0)
    with pytest.raises(RejectedError, match="bad_topic"):
        decode(received("ios/phone/up/mood", b"{}"), 5.0)


@pytest.mark.parametrize(
    ("body", "battery", "on_power"),
    [
        ({"batt": 81, "bs": 1}, 81.0, False), ({"batt": 81, "bs": 2}, 81.0, True),
        ({"batt": 100, "bs": 3}, 100.0, True), ({"batt": 5, "bs": 0}, 5.0, None),
        ({"batt": 5, "bs": [2]}, 5.0, None), ({"batt": 5, "bs": {}}, 5.0, None),
        ({"batt": 5}, 5.0, None), ({"batt": 250}, 100.0, None), ({"batt": -1}, 0.0, None),
    ],
)  # fmt: skip
def test_owntracks_battery_status_becomes_a_sensor_reading(
    body: Any, battery: float, on_power: bool | None
) -> None:
    """PHONE-026."""
    found = decode(received("owntracks/me/phone", {"_type": "location", **body}), 5.0)
    assert isinstance(found, events.SensorReadingReceived)
    assert (found.reading.battery, found.reading.on_power) == (battery, on_power)


def test_other_owntracks_messages_are_ignored_and_invalid_json_is_rejected() -> None:
    """PHONE-026."""
    for body in ({"_type": "transition"}, [1], {"batt": "full"}):
        assert decode(received("owntracks/me/phone", body), 5.0) is None
    with pytest.raises(RejectedError, match="malformed"):
        decode(received("owntracks/me/phone", b"hello"), 5.0)
    assert not any("owntracks" in each for each in subscriptions(owntracks=False))


def test_retained_owntracks_message_is_ignored() -> None:
    """A retained reading may be days old (PHONE-026)."""
    of_last_week = received("owntracks/me/phone", {"batt": 80, "bs": 2}, retain=True)
    assert decode(of_last_week, 5.0) is None


def test_settings_derive_the_url_and_require_a_key_with_a_certificate(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plain = BridgeSettings()
    assert plain.url(8470) == "http://127.0.0.1:8470"
    monkeypatch.setenv("ROOST_PHONE_HOST", "::1")
    monkeypatch.setenv("ROOST_PHONE_CERT_FILE", "c.pem")
    with pytest.raises(ValidationError, match="ROOST_PHONE_KEY_FILE"):
        BridgeSettings()
    monkeypatch.setenv("ROOST_PHONE_KEY_FILE", "k.pem")
    monkeypatch.setenv("ROOST_FILE_IMAGES", "/a:/b")
    found = BridgeSettings()
    assert found.url(1) == "https://[::1]:1"
    assert found.file_images == (Path("/a"), Path("/b"))
    monkeypatch.setenv("ROOST_PHONE_URL", "https://roost.example/")
    assert BridgeSettings().url(1) == "https://roost.example"
