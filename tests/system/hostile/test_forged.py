"""Forged messages: of the manager, of other participants, of other tasks."""

import json
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.events import (
    RequestRejected,
    RoundRequestInvalid,
    TaskStateChanged,
    UpdateArrived,
    UpdateUnreadable,
)
from roost.manager.core.bindings.forwarding import forwarded_copy
from roost.wire.ids import MAX_DERIVED_LENGTH
from roost.wire.refusal import RejectedError

from .shapes import update_map

SOURCE = "source-topic"
OWN = "fl/rounds/r/updates/a"


@pytest.fixture
def decode(tmp_path: Path) -> MessageDecoder:
    """Return the coordinator's decoder."""
    numbers = iter(range(1000))
    return MessageDecoder(UpdateSpool(tmp_path / "spool", lambda: str(next(numbers))))


def update(**changed: Any) -> bytes:
    """Return an update as JSON."""
    return json.dumps(update_map(**changed)).encode()


@pytest.mark.parametrize(
    "sources",
    [
        (),
        ("",),
        (OWN, OWN),
        (OWN, "fl/rounds/r/updates/b"),
        ("x", OWN),
        ("fl/rounds/r/updates/+",),
        ("fl/rounds/r/updates",),
        ("fl/rounds/r/updates/a/b",),
        ("/fl/rounds/r/updates/a",),
        ("fl/rounds/../updates/a",),
        ("fl/rounds/r\n/updates/a",),
        (f"fl/rounds/{'r:' * 150}r/updates/a",),
        (f"fl/rounds/r/updates/{'a:' * 30_000}a",),
    ],
)
def test_update_without_exactly_one_valid_source_topic_is_rejected(
    decode: MessageDecoder, tmp_path: Path, sources: tuple[str, ...]
) -> None:
    """ROUND-040, ROUND-010."""
    properties = tuple((SOURCE, source) for source in sources)
    event = decode(ReceivedMessage("fml/updates", update(), properties=properties), 1.0)
    assert isinstance(event, RequestRejected)
    assert event.refusal.name == "bad_source"
    assert [path for path in (tmp_path / "spool").rglob("*") if path.is_file()] == []


def test_manager_replaces_client_supplied_source_properties() -> None:
    """FWD-003, ROUND-040."""
    forged = [(SOURCE, "fl/rounds/r/updates/victim"), ("x", "y"), (SOURCE, "other")]
    sent = forwarded_copy(ReceivedMessage(OWN, properties=tuple(forged)), "fml/updates")
    assert sent.properties == (("x", "y"), (SOURCE, OWN))


def test_sender_and_round_come_from_the_source_topic_not_the_payload(
    decode: MessageDecoder,
) -> None:
    """ROUND-010, ROUND-040."""
    payload = update(round_id="other", sender="victim", proplet_id="victim")
    event = decode(ReceivedMessage("fml/updates", payload, properties=((SOURCE, OWN),)), 1.0)
    assert isinstance(event, UpdateArrived)
    assert (event.round_id, event.arrival.sender) == ("r", "a")
    assert event.arrival.round_id == "other", "which the core refuses as wrong_round"


def test_unreadable_update_is_attributed_to_its_sender_and_round(decode: MessageDecoder) -> None:
    """WIRE-022."""
    for changed in ({"update": {"\ud800": [1.0]}}, {"update": {}}, {"num_samples": 1e999}):
        received = ReceivedMessage("fml/updates", update(**changed), properties=((SOURCE, OWN),))
        event = decode(received, 1.0)
        assert isinstance(event, UpdateUnreadable)
        assert (event.round_id, event.sender) == ("r", "a")


def state(**changed: Any) -> bytes:
    """Return a task's state."""
    launch = {"topic": "fl/rounds/start", "sha256": "0" * 64, "key": "r"}
    fields = {"task_id": "r:a", "state": "succeeded", "launch": launch}
    return json.dumps({**fields, **changed}).encode()


def test_task_state_on_another_tasks_topic_is_rejected(decode: MessageDecoder) -> None:
    """Otherwise write access to one task's state could terminate another task (ROUND-041)."""
    event = decode(ReceivedMessage("tasks/r:a/state", state()), 1.0)
    assert isinstance(event, TaskStateChanged)
    with pytest.raises(RejectedError, match="wrong topic, tasks/r:b/state"):
        decode(ReceivedMessage("tasks/r:b/state", state()), 1.0)


@pytest.mark.parametrize(
    "launch",
    [
        {"topic": "fl/rounds/start", "sha256": "0" * 64, "key": "r" * 4_000_000},
        {"topic": "fl/rounds/start", "sha256": "0" * 64, "key": "a/b"},
        {"topic": "fl/rounds/start", "sha256": "0" * 64, "key": ""},
        {"topic": "fl/rounds/start", "sha256": "0" * 63, "key": "r"},
        {"topic": "fl/rounds/start\n", "sha256": "0" * 64, "key": "r"},
    ],
)
def test_task_state_with_a_malformed_launch_is_rejected(
    decode: MessageDecoder, launch: dict[str, str]
) -> None:
    """The launch key is used as a round ID and a timer ID (ROUND-041)."""
    with pytest.raises(RejectedError, match="malformed"):
        decode(ReceivedMessage("tasks/r:a/state", state(launch=launch)), 1.0)


def test_start_with_an_overlong_id_is_rejected_without_a_round(decode: MessageDecoder) -> None:
    """Regression: the ID became an unpublishable topic that was retried forever.

    ROUND-004, WIRE-063.
    """
    long = ":".join(["r" * 50] * 100_00)
    event = decode(ReceivedMessage("fl/rounds/start", b'{"round_id":"%s"}' % long.encode()), 1.0)
    assert isinstance(event, RequestRejected)
    fitting = "r" * 40 + ":" + "r" * 40
    assert len(fitting) < MAX_DERIVED_LENGTH
    event = decode(ReceivedMessage("fl/rounds/start", b'{"round_id":"%s"}' % fitting.encode()), 1.0)
    assert isinstance(event, RoundRequestInvalid)


@pytest.mark.parametrize("text", ['"\\ud800"', '"r\\n"', '"é"', '"r:"', '""', "{}", "null"])
def test_start_with_an_invalid_id_is_rejected_as_malformed(
    decode: MessageDecoder, text: str
) -> None:
    """ROUND-004, WIRE-065."""
    event = decode(ReceivedMessage("fl/rounds/start", f'{{"round_id":{text}}}'.encode()), 1.0)
    assert isinstance(event, RequestRejected)
    assert event.refusal.name == "malformed"
