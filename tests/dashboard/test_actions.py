"""Orders over HTTP: what is sent, and what comes back."""

from collections.abc import AsyncIterator, Callable
from http import HTTPStatus
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.protocol.round.messages import CoordinatorState, ExperimentStart, RoundStart
from roost.protocol.round.topics import COORDINATOR_STATE, EXPERIMENT_START, ROUND_START
from roost.protocol.task.request import CancelTask, RerunTask, TaskOutput, TaskRequest
from roost.protocol.task.schedule import PauseSchedule
from roost.protocol.task.topics import (
    CANCEL,
    LAUNCH,
    RERUN,
    RESEND,
    SCHEDULE_PAUSE,
    SCHEDULE_RUN,
    WORKLOADS_STATE,
)
from roost.protocol.task.workloads import WorkloadsState

from .conftest import DashboardHarness
from .messages import BASE, experiment, open_round_state, presence, retained_message, schedule, task

ROUND = {"model_uri": BASE, "hyperparams": {"lr": 0.1}}


def stub_responder(
    harness: DashboardHarness, topic: str, answer: Callable[[ReceivedMessage], ReceivedMessage]
) -> list[ReceivedMessage]:
    """Reply to each message on a topic as a service would, and return the received messages."""
    service, got = harness.broker.session(), list[ReceivedMessage]()

    def take(received: ReceivedMessage, token: AckToken) -> None:
        service.ack(token)
        got.append(received)
        harness.publish(answer(received))

    service.start()
    service.subscribe(topic, take)
    return got


def test_posting_a_round_fills_defaults_and_rejects_a_duplicate_id(
    harness: DashboardHarness,
) -> None:
    """API-030."""
    harness.publish(presence("p"), presence("q"), presence("away", "offline"))
    got = stub_responder(
        harness,
        ROUND_START.template,
        lambda r: open_round_state(RoundStart.decode(r.payload).round_id),
    )
    answer = harness.call("POST", "/api/v1/rounds", json={**ROUND, "round_id": "mine"})
    assert (answer.status_code, answer.json()["state"]) == (201, "open"), answer.text
    assert answer.headers["location"] == "/api/v1/rounds/mine"
    order = RoundStart.decode(got[0].payload)
    assert (order.participants, order.k_of_n) == (("p", "q"), 2)
    again = harness.call("POST", "/api/v1/rounds", json={**ROUND, "round_id": "mine"})
    assert (again.status_code, len(got)) == (409, 1)
    assert "already exists" in again.json()["detail"]


def test_test_device_is_excluded_from_default_participants(harness: DashboardHarness) -> None:
    """Otherwise the model would be tested on its training data."""
    order = {**ROUND, "rounds": 1, "test_on": "p", "experiment_id": "e"}
    harness.publish(presence("p"))
    alone = harness.call("POST", "/api/v1/experiments", json=order)
    assert (alone.status_code, "only the test device" in alone.text) == (422, True)
    harness.publish(presence("q"))
    got = stub_responder(harness, EXPERIMENT_START.template, lambda _: experiment("e"))
    answer = harness.call("POST", "/api/v1/experiments", json=order)
    assert answer.status_code == 201, answer.text
    assert ExperimentStart.decode(got[0].payload).participants == ("q",)


def test_coordinator_rejection_is_returned_verbatim_as_409(harness: DashboardHarness) -> None:
    """API-031."""
    harness.publish(presence("p"))
    words = "unknown_model (301): round bad names a model that is in no index"
    refused = retained_message(COORDINATOR_STATE, CoordinatorState(last_refusal=words))
    stub_responder(harness, ROUND_START.template, lambda _: refused)
    answer = harness.call("POST", "/api/v1/rounds", json={**ROUND, "round_id": "bad"})
    assert (answer.status_code, answer.json()["detail"]) == (409, words)


@pytest.mark.parametrize(
    ("path", "body", "words"),
    [
        ("rounds", {}, "no model yet"),
        ("rounds", ROUND, "no proplet is online"),
        ("rounds", {**ROUND, "participants": ["p"], "k_of_n": "two"}, "k_of_n"),
        ("rounds", {**ROUND, "round_id": 7}, "invalid round id"),
        ("experiments", {**ROUND, "participants": ["p"], "rounds": 0}, "rounds"),
        ("experiments", {"data": "fruit", "participants": ["away"]}, "none of away is online"),
        ("tasks", {}, "specify an `image`"),
        ("tasks", {"image": "guest.wasm"}, "not an image reference"),
        ("rounds", [], "valid dictionary"),
        ("rounds", {"labels": ["attic"]}, "labels"),
        ("models/m/rollback", {"version": -1}, "version"),
        ("models/m/rollback", {"version": False}, "not a boolean"),
    ],
)
def test_invalid_request_returns_422_and_publishes_nothing(
    harness: DashboardHarness, path: str, body: object, words: str
) -> None:
    """API-031."""
    answer = harness.call("POST", f"/api/v1/{path}", json=body)
    assert answer.status_code == 422
    assert words in answer.json()["detail"]
    assert harness.broker.published == []


def test_tasks_are_launched_and_cancelled(harness: DashboardHarness) -> None:
    stub_responder(harness, LAUNCH.template, lambda r: task(TaskRequest.decode(r.payload).task_id))
    answer = harness.call("POST", "/api/v1/tasks", json={"image": "program:count", "task_id": "t"})
    assert (answer.status_code, answer.json()["state"]) == (201, "running")
    got = stub_responder(harness, CANCEL.filter, lambda _: task("t", "cancelled"))
    answer = harness.call("POST", "/api/v1/tasks/t/cancel", json={"reason": "enough"})
    assert (answer.status_code, answer.json()["state"]) == (200, "cancelled")
    assert CancelTask.decode(got[0].payload).reason == "enough"


def test_form_content_types_are_rejected_with_415(harness: DashboardHarness) -> None:
    """This prevents CSRF, because an HTML form cannot send JSON (API-021)."""
    for sent in ("text/plain", "application/x-www-form-urlencoded"):
        body, headers = b'{"image":"program:x"}', {"Content-Type": sent}
        answer = harness.call("POST", "/api/v1/tasks", content=body, headers=headers)
        assert answer.status_code == 415
    assert harness.broker.published == []


def test_request_without_a_broker_returns_503(harness: DashboardHarness) -> None:
    harness.session.stop()
    answer = harness.call("POST", "/api/v1/tasks", json={"image": "program:count"})
    assert (answer.status_code, answer.json()["title"]) == (503, "Service Unavailable")


def test_large_bodies_are_refused(harness: DashboardHarness) -> None:
    answer = harness.call("POST", "/api/v1/tasks", json={"image": "x" * 2_000_000})
    assert (answer.status_code, answer.json()["title"]) == (413, HTTPStatus(413).phrase)


def test_task_output_is_resent_by_the_device_ignoring_retained_messages(
    harness: DashboardHarness,
) -> None:
    said = {"json": {"topic": "results/t"}}
    assert harness.call("POST", "/api/v1/tasks/t/output", **said).status_code == 404
    harness.publish(task("t", "succeeded"), ReceivedMessage("results/t", b"old"))
    device = harness.broker.session()
    device.start()

    def send_again(_received: ReceivedMessage, token: AckToken) -> None:
        device.ack(token)
        device.publish(Publish("results/t", b"42"))

    device.subscribe(RESEND.filter, send_again)
    answer = harness.call("POST", "/api/v1/tasks/t/output", **said)
    assert (answer.status_code, answer.content) == (200, b"42")
    assert harness.call("POST", "/api/v1/tasks/t/output", json={"topic": "a/#"}).status_code == 422


def test_output_topic_defaults_to_the_tasks_only_output(harness: DashboardHarness) -> None:
    device = harness.broker.session()
    device.start()

    def send_again(_received: ReceivedMessage, token: AckToken) -> None:
        device.ack(token)
        device.publish(Publish("results/t", b"42"))

    device.subscribe(RESEND.filter, send_again)
    outputs = tuple(TaskOutput(file=name, topic=f"results/{name}") for name in "tu")
    harness.publish(task("none", "succeeded"), task("both", "succeeded", outputs=outputs))
    harness.publish(task("t", "succeeded", outputs=outputs[:1]))
    assert (
        harness.get("tasks/t")["outputs"][0].items() >= {"file": "t", "topic": "results/t"}.items()
    )
    assert harness.call("POST", "/api/v1/tasks/t/output", json={}).content == b"42"
    other = harness.call("GET", "/api/v1/tasks/t/output?topic=results/u")
    assert (other.status_code, "on results/t, not on" in other.text) == (422, True)
    device.unsubscribe(RESEND.filter)
    gone = WorkloadsState(last_refusal="tasks/t/resend: outputs_gone (212): its deadline is over")
    stub_responder(harness, RESEND.filter, lambda _: retained_message(WORKLOADS_STATE, gone))
    for name, status, words in (
        ("t", 409, "its deadline is over"),
        ("none", 409, "published no outputs"),
        ("both", 422, "several outputs: results/t, results/u"),
    ):
        answer = harness.call("POST", f"/api/v1/tasks/{name}/output", json={})
        assert answer.status_code == status
        assert words in answer.json()["detail"]


def test_task_rerun_is_delegated_to_the_manager(harness: DashboardHarness) -> None:
    """Only the manager knows the original task specification."""
    got = stub_responder(harness, RERUN.filter, lambda r: task(RerunTask.decode(r.payload).task_id))
    answer = harness.call("POST", "/api/v1/tasks/t/rerun", json={})
    assert answer.status_code == 404
    assert "unknown task t" in answer.json()["detail"]
    harness.publish(task("t", "failed"))
    for body in ({}, {"task_id": "again"}):
        answer = harness.call("POST", "/api/v1/tasks/t/rerun", json=body)
        assert (answer.status_code, answer.json()["state"]) == (201, "running"), answer.text
    assert answer.json()["task_id"] == "again"
    assert [each.topic for each in got] == ["tasks/t/rerun"] * 2
    answer = harness.call("POST", "/api/v1/tasks/t/rerun", json={"task_id": "again"})
    assert "task again already exists" in answer.json()["detail"]


def test_running_a_schedule_manually_returns_the_task(harness: DashboardHarness) -> None:
    """API-030."""
    harness.publish(schedule("backup"))
    stub_responder(
        harness, SCHEDULE_RUN.filter, lambda r: task(RerunTask.decode(r.payload).task_id)
    )
    answer = harness.call("POST", "/api/v1/schedules/backup/run", json={})
    assert (answer.status_code, answer.json()["state"]) == (201, "running"), answer.text
    assert harness.call("POST", "/api/v1/schedules/none/run", json={}).status_code == 404


def test_schedule_list_includes_target_proplets_and_selector(harness: DashboardHarness) -> None:
    """An older manager does not report these fields (API-030)."""
    names = {"proplets": ("a", "b"), "selector": {}}
    harness.publish(schedule("a"), schedule("b", proplets="all", selector={"room": "lab"}))
    harness.publish(schedule("c", **names))
    found = [(each["proplets"], each["selector"]) for each in harness.get("schedules")["items"]]
    assert found == [(None, None), ("all", {"room": "lab"}), (["a", "b"], {})]


def test_schedule_can_be_paused_and_resumed(harness: DashboardHarness) -> None:
    """API-030."""
    harness.publish(schedule("nightly"), schedule("backup"))
    listed = harness.call("GET", "/api/v1/schedules").json()
    assert [each["schedule_id"] for each in listed["items"]] == ["backup", "nightly"]
    assert listed["items"][0]["next_run"] == "2026-12-22T03:00:00+00:00"
    stub_responder(
        harness,
        SCHEDULE_PAUSE.format(schedule_id="backup"),
        lambda r: schedule("backup", paused=PauseSchedule.decode(r.payload).pause),
    )
    for body in ({"pause": True}, {"pause": False}):
        answer = harness.call("POST", "/api/v1/schedules/backup/pause", json=body)
        assert (answer.status_code, answer.json()["paused"]) == (200, body["pause"]), answer.text
    paused = harness.call("GET", "/api/v1/schedules?status=paused").json()
    assert paused["total"] == 0
    assert harness.call("GET", "/api/v1/schedules/backup").json()["image"] == "program:backup"
    assert harness.call("POST", "/api/v1/schedules/none/pause", json={}).status_code == 404


def test_model_above_the_size_limit_is_rejected_before_it_is_read(
    harness: DashboardHarness,
) -> None:
    headers = {"Content-Length": str((2 << 30) + 1)}
    response = harness.call("PUT", "/api/v1/models/own", headers=headers)
    assert (response.status_code, harness.broker.published) == (413, [])


def test_upload_of_unknown_size_is_streamed_to_the_state_directory_and_deleted(
    harness: DashboardHarness, tmp_path: Path
) -> None:
    harness.watch.sharing.scratch, sizes = tmp_path, []

    async def chunks() -> AsyncIterator[bytes]:
        for _ in range(2):
            yield bytes(1 << 20)
            sizes.extend(file.stat().st_size for file in tmp_path.glob("*/file"))  # noqa: ASYNC240

    assert harness.call("PUT", "/api/v1/models/own", content=chunks()).status_code == 422
    assert (sizes, list(tmp_path.iterdir())) == ([1 << 20, 2 << 20], [])
