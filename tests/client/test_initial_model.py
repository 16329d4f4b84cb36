"""The first version of a model, which a program makes."""

import json
from collections.abc import Callable
from typing import cast

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests import initial_model_creation as creation
from roost.client.requests.initial_model_creation import create_initial_model
from roost.protocol.task.state import TaskState, TaskStatus

from tests.support.partial_requests import partial_request


class Answering:
    """A broker behind which a program ends well, and its model is `made`."""

    def __init__(self, made: bytes, stderr: str) -> None:
        self._made = made
        self._stderr = stderr
        self._order_id = ""

    def subscribe(self, *topics: str) -> None:
        """Nothing to do."""

    unsubscribe = subscribe

    def publish(self, topic: str, payload: bytes) -> None:
        """Take the request, and the message that discards its output."""
        if topic == f"tasks/{self._order_id}:board/discard":
            return
        assert topic == "fl/first/start"
        self._order_id = json.loads(payload)["order_id"]

    def await_message(self, is_over: Callable[[ReceivedMessage], bool], *_: object) -> None:
        """Hand the model in, and end."""
        task_id = f"{self._order_id}:board"
        state = TaskState(
            task_id=task_id,
            state=TaskStatus.SUCCEEDED,
            proplet="board",
            attempt=1,
            stderr_tail=self._stderr,
        )
        assert not is_over(ReceivedMessage(f"fl/first/{self._order_id}/board", self._made))
        assert is_over(ReceivedMessage(f"tasks/{task_id}/state", state.encode()))


def test_missing_model_error_includes_the_program_stderr() -> None:
    wire = cast(
        "BrokerConnection", Answering(b"{}", "the script ended without handing anything in\n")
    )
    with pytest.raises(
        RoostError, match=r"on board produced no model: .*\nthe script ended without"
    ):
        create_initial_model(wire, "m", "program:m", ["board"], hyperparams={}, timeout_s=1)


def test_missing_model_error_starts_with_the_cause_and_omits_progress_bars() -> None:
    printed = b'{"printed": "epoch 1"}\n{"printed": "epoch 2"}\n'
    bar = "\r100%|███| 20/20 [04:00<00:00, 12.1s/it]\n"
    for said in ("roost.train: the script ended without handing anything in\n", ""):
        wire = cast("BrokerConnection", Answering(printed, bar + said))
        with pytest.raises(RoostError) as told:
            create_initial_model(wire, "m", "program:m", ["board"], hyperparams={}, timeout_s=1)
        first = "the script ended without" if said else "it exited successfully, but"
        assert f"on board produced no model: {first}" in str(told.value)
        assert "100%" not in str(told.value)


def test_another_device_tries_after_a_failure(monkeypatch):
    """MODEL-088."""
    tried, notes = [], []

    def create(wire, name, image, devices, **options):
        tried.extend(devices)
        if devices != ["good"]:
            create_initial_model(Answering(b"{}", ""), name, image, ["board"], **options)

    def ensure(*devices):
        monkeypatch.setattr(creation, "find_model_creators", lambda *_: ("program:m", devices))
        creation.ensure_program_model(None, partial_request({"model_uri": "m"}), notes.append)

    monkeypatch.setattr(creation, "create_initial_model", create)
    ensure("a", "good", "b")
    assert tried == ["a", "good"]
    assert notes[0].startswith("good tries to create the initial model, since a failed: it exited")
    with pytest.raises(RoostError, match=r"produced no model: .* \(it also failed on a\)"):
        ensure("a", "board")
