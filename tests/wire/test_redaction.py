"""Redacted copies of states (BROKER-095, BROKER-096)."""

import json

import pytest
from roost.chassis.effects import Publish
from roost.chassis.mqtt.redacted_copies import RedactedCopyReader, make_redacted_copies
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.core.round.reports import STILL_TRAINING
from roost.manager.core.bindings.topics import WorkloadTopics
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.site.acl import mosquitto_acl
from roost.wire.redaction import HIDDEN, redact_payload

TOPICS = (*TASK_TOPICS, *ROUND_TOPICS)
QUOTE = {"message": "SECRET"}


@pytest.mark.parametrize(
    ("topic", "fields"),
    [
        ("tasks/t/state", {"attempt": 2, "failures": [QUOTE], "stderr_tail": "SECRET", **QUOTE}),
        ("tasks/t/state", {"attempt": 0, "message": "failed on p (trap)", "update": QUOTE}),
        ("tasks/sums/s/state", {"reason": "too_few", **QUOTE}),
        ("fl/rounds/r/state", {"failed": {"p": "trap: SECRET"}, "last_refusal": "SECRET"}),
        ("fl/rounds/r/complete", {"verdicts": {"p": "accepted", "q": STILL_TRAINING}, **QUOTE}),
        ("fl/experiments/e/state", QUOTE),
    ],
)
def test_only_fields_that_can_quote_a_task_are_hidden(topic: str, fields: dict) -> None:
    text = json.dumps(fields)
    copy = redact_payload(TOPICS, topic, text.encode())
    assert json.loads(copy) == json.loads(text.replace("SECRET", HIDDEN))


@pytest.mark.parametrize("payload", [b"", b"SECRET", b'["SECRET"]', b'{"failures": 1}'])
def test_cleared_or_malformed_state_clears_its_copy(payload: bytes) -> None:
    state = Publish("tasks/t/state", payload, retain=True, expiry_s=9)
    copy = Publish("tasks/t/state/redacted", retain=True, expiry_s=9)
    assert make_redacted_copies(TOPICS, state) == [copy]
    assert make_redacted_copies(TOPICS, Publish("workloads/state", payload)) == []
    assert redact_payload(TOPICS, "workloads/state", payload) is None


def test_devices_copy_of_an_outcome_has_only_verdicts() -> None:
    """BROKER-161."""
    public = {"round_id": "r", "outcome": "completed", "staleness": {"p": 1}}
    private = {"metrics": {"loss": 0.5}, "samples": 360, "a_later_field": 1}
    verdicts = {"p": "accepted", "q": "trap: SECRET", "s": STILL_TRAINING}
    payload = json.dumps(public | private | {"verdicts": verdicts}).encode()
    viewers, devices = make_redacted_copies(TOPICS, Publish("fl/rounds/r/complete", payload))
    assert viewers.topic == "fl/rounds/r/complete/viewer"
    assert viewers.payload == redact_payload(TOPICS, "fl/rounds/r/complete", payload)
    assert devices.topic == "fl/rounds/r/complete/redacted"
    codes = {"p": "accepted", "q": "trap", "s": "missing"}
    assert json.loads(devices.payload) == public | {"verdicts": codes}


def test_viewer_prefers_its_own_copy_to_that_of_devices() -> None:
    """BROKER-161."""
    reader, topic = RedactedCopyReader(TOPICS), "fl/rounds/r/complete"
    state, viewers, devices = (ReceivedMessage(topic + end) for end in ("", "/viewer", "/redacted"))
    assert reader.filters_for_copies(topic) == [viewers.topic, devices.topic]
    assert reader.filters_for_copies("fl/#") == []
    other = ReceivedMessage("workloads/state")
    received = (devices, viewers, devices, other, ReceivedMessage("tasks/t/state/redacted"))
    expected = [state, state, devices, other, ReceivedMessage("tasks/t/state")]
    assert [*map(reader.substitute, received)] == expected


def test_copies_do_not_replace_states_that_a_client_may_read() -> None:
    reader = RedactedCopyReader(TOPICS)
    state, copy = ReceivedMessage("tasks/t/state"), ReceivedMessage("tasks/t/state/redacted")
    assert [*map(reader.substitute, (copy, copy, state, copy))] == [state, state, state, copy]


def test_viewer_reads_no_large_outputs_even_if_workloads_are_chained() -> None:
    acl = mosquitto_acl(WorkloadTopics(inputs=("a/+",), outputs=("a/b",)), viewers=["vic"])
    rules = acl.split("user vic\n")[1].split("\n\n")[0]
    assert "read blobs/model-server/" in rules
    assert "read blobs/+/" in acl
    assert "read blobs/+/" not in rules
    assert "sum-server" not in rules
