"""The manager and the coordinator get the same start, and say the same of it."""

import json
from pathlib import Path
from typing import Any, cast

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.coordinator.core.events import RequestRejected, RoundRequested, RoundRequestInvalid
from roost.coordinator.core.round.reports import start_request_fields
from roost.manager.bindings import load
from roost.manager.core.bindings.launch_expansion import (
    LaunchMessage,
    expand_launch_message,
    read_launch_message,
)
from roost.protocol.round.messages import RoundComplete, RoundStatus
from roost.wire.refusal import RejectedError

from tests.support.hypothesis_settings import examples

TOPIC = "fl/rounds/start"
RULE = load(Path(__file__).parents[3] / "workloads").find_launch_rule(TOPIC)
ENDED: Any = {"outcome": RoundStatus.COMPLETED, "updates": 1, "duration_s": 1.0}
OTHERS = '"model_uri":"fl/models/global_model_v0","task_wasm_image":"oci://host/image:1","k_of_n":1'
HALF = '"\\ud800"'
IDS = ["r-1", "e:0001", "", " ", " r", "r ", "r\n", "r:", "a/b", "+", "é", "٣", "x" * 64, "x" * 65]
SPELLED = ["17", "-1", "-0", "0.10", "17.0", "1e2", "1E+2", "1e999", "9" * 64, "9" * 5000, "NaN"]
ODD = (
    st.sampled_from([*map(json.dumps, IDS), *SPELLED, "true", "false", "null", "[]", "{}", HALF])
    | st.integers().map(str)
    | st.floats().map(json.dumps)
    | st.text(max_size=5).map(json.dumps)
)
SPACE = st.sampled_from(["", " ", "\n", "\t \r\n"])


@st.composite
def starts(draw: st.DrawFn) -> bytes:
    """Return a start whose ids are odd, or there twice."""
    participants = draw(st.lists(ODD, max_size=2) | st.just(['"a"', '"b"']))
    fields = [f'"participants":{draw(SPACE)}[{",".join(participants)}]', OTHERS]
    ids = draw(st.lists(ODD, min_size=1, max_size=2) | ODD.map(lambda one: [one]))
    fields += [f'"round_id"{draw(SPACE)}:{draw(SPACE)}{value}' for value in ids]
    fields += [f'"more":{value}' for value in draw(st.lists(ODD, max_size=1))]
    text = ",".join(draw(st.permutations(fields)))
    mark = draw(st.sampled_from(["", "", "\ufeff"]))
    return f"{mark}{{{text}}}{draw(SPACE)}".encode(errors="surrogatepass")


def launched(payload: bytes) -> tuple[LaunchMessage | None, list[str] | None]:
    """Return what the manager reads, and the ids of the tasks that it launches."""
    assert RULE is not None
    try:
        message = read_launch_message(RULE, payload)
    except RejectedError:
        return None, None
    try:
        return message, [task.task_id for task in expand_launch_message(RULE, message)]
    except RejectedError:
        return message, None


def decoded(payload: bytes) -> Any:
    """Return the coordinator's event."""
    return MessageDecoder(cast("Any", None))(ReceivedMessage(TOPIC, payload), 5.0)


@given(starts())
@examples(150)
@example(f'{{"round_id":17,"participants":["a"],{OTHERS}}}'.encode())
@example(f'{{"round_id":null,"participants":["a"],{OTHERS}}}'.encode())
def test_manager_and_coordinator_agree_on_the_round_id(payload: bytes) -> None:
    """Regression: the numeric id 17 launched tasks for a round unknown to the coordinator.

    ROUND-063.
    """
    message, tasks = launched(payload)
    event = decoded(payload)
    if isinstance(event, RoundRequested):
        assert message is not None
        assert message.key == event.start.round_id
        assert RoundComplete(
            round_id="r", order=start_request_fields(event.payload), **ENDED
        ).encode()
        if tasks is not None:
            assert tasks == [f"{message.key}:{each}" for each in event.start.participants]
    elif message is not None:
        assert isinstance(event, RoundRequestInvalid)
        assert event.round_id == message.key, "so that its tasks are cancelled, and its sender told"


@pytest.mark.parametrize("spelled", ["17", "0.10", "1e2"])
def test_numeric_round_id_keeps_its_literal_spelling(spelled: str) -> None:
    """ROUND-063."""
    payload = f'{{"round_id":{spelled},"participants":["a"],{OTHERS}}}'.encode()
    event = decoded(payload)
    assert isinstance(event, RoundRequested)
    assert event.start.round_id == spelled
    assert event.payload.encode() == payload, "the manager gets the same bytes once more"
    assert launched(payload)[1] == [f"{spelled}:a"]


@pytest.mark.parametrize("value", ["null", "true", "false", "[1]", '" r"'])
def test_invalid_round_id_is_rejected_by_manager_and_coordinator(value: str) -> None:
    """ROUND-063."""
    payload = f'{{"round_id":{value},"participants":["a"],{OTHERS}}}'.encode()
    assert RULE is not None
    with pytest.raises(RejectedError, match="is not a valid id"):
        read_launch_message(RULE, payload)
    event = decoded(payload)
    assert isinstance(event, RequestRejected)
    assert "round_id" in event.detail


def test_stored_request_with_duplicate_keys_yields_no_fields() -> None:
    """An earlier release may have accepted JSON that is now rejected."""
    assert start_request_fields('{"round_id":"r","round_id":"r"}') is None
