"""The dashboard over HTTP: what it answers, and whom."""

import asyncio
import json
import re
from html import escape
from typing import Any

import httpx
import pytest
from roost.chassis.effects import Publish
from roost.dashboard.adapters.events import stream_events
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START
from roost.protocol.task.state import Launch, Tally
from roost.wire.topic import Topic

from .conftest import NAME, DashboardHarness
from .messages import experiment, open_round_state, presence, round_outcome, task


def test_lists_reflect_retained_and_cleared_topics(harness: DashboardHarness) -> None:
    """API-001."""
    harness.publish(
        presence("p"),
        open_round_state("r-2"),
        round_outcome("r-1", verdicts={"p": "accepted"}),
        task("r-2:p", proplet="p"),
    )
    rounds = harness.get("rounds")
    assert [each["round_id"] for each in rounds["items"]] == ["r-2", "r-1"]
    assert (rounds["total"], rounds["next"]) == (2, None)
    assert "verdicts" not in rounds["items"][1]
    assert harness.get("rounds/r-1")["verdicts"] == {"p": "accepted"}
    assert (
        harness.get("tasks", proplet="p", status="running,queued")["items"][0]["round_id"] == "r-2"
    )
    assert harness.get("proplets/p")["status"] == "online"
    harness.broker.route(Publish("proplets/p/presence", retain=True))
    assert harness.call("GET", "/api/v1/proplets/p").status_code == 404


def test_overview_lists_running_work_and_alerts(harness: DashboardHarness) -> None:
    harness.publish(
        experiment("e"),
        open_round_state("e:0002"),
        round_outcome("e:0001", "failed", message="no update came"),
    )
    now = harness.get("now")
    assert [each.get("round_id", each["state"]) for each in now["running"]] == ["running", "e:0002"]
    assert [alert["what"] for alert in now["needs_a_hand"]] == [
        "No device is online",
        "There is no model yet",
    ]
    assert now["broker"] == {"connected": True}


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Host": "localhost:8080"}, 403),
        ({"Host": "evil.example:8080"}, 403),
        ({"Host": "127.0.0.1:9999"}, 403),
        ({"Origin": f"http://{NAME}", "Sec-Fetch-Site": "same-origin"}, 200),
        ({"Origin": "http://evil.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
    ],
)
def test_foreign_host_or_origin_is_rejected(
    harness: DashboardHarness, headers: dict[str, str], status: int
) -> None:
    """API-020."""
    answer = harness.call("GET", "/api/v1/now", headers=headers)
    assert answer.status_code == status
    if status != 200:
        assert answer.headers["content-type"] == "application/problem+json"


def test_every_error_response_is_problem_json(
    harness: DashboardHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def get_now() -> httpx.Response:
        transport = httpx.ASGITransport(harness.app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url=f"http://{NAME}") as client:
            return await client.get("/api/v1/now")

    sent = {"headers": {"Content-Type": "application/json"}, "content": b"{"}
    answers = [
        harness.call("GET", "/api/v1/nothing"),
        harness.call("DELETE", "/api/v1/rounds", **sent),
        harness.call("POST", "/api/v1/rounds", **sent),
    ]
    monkeypatch.setattr(LiveReadModel, "lock_for_reading", None)
    answers.append(asyncio.run(get_now()))
    assert [each.status_code for each in answers] == [404, 405, 422, 500]
    for answer, words in zip(answers, ("see /api/", "see /api/", "not JSON", "bug"), strict=True):
        assert answer.headers["content-type"] == "application/problem+json"
        assert words in answer.json()["detail"]


def events(
    harness: DashboardHarness, last: str | None, *messages: Any, lose: bool = False
) -> list[dict[str, str]]:
    """What a reader gets that begins after an event, then messages come, and it leaves."""

    async def read() -> str:
        looks = iter((False, True))

        async def is_over() -> bool:
            return next(looks)

        found = ""
        stream = stream_events(harness.watch, is_over, last)
        found += await anext(stream)
        harness.publish(*messages)
        if lose:
            harness.session.drop()
        return found + await anext(stream)

    blocks = asyncio.run(read()).strip().split("\n\n")
    return [dict(line.split(": ", 1) for line in block.splitlines()) for block in blocks]


def test_event_stream_resumes_from_the_last_event_id_or_resets(harness: DashboardHarness) -> None:
    """API-010."""
    first, change = events(harness, None, open_round_state("r"))
    assert json.loads(change["data"])["item"]["state"] == "open"
    harness.publish(open_round_state("r", 1), presence("p"), open_round_state("r", 2))
    told = events(harness, change["id"])[1:]
    assert [json.loads(each["data"])["id"] for each in told] == ["p", "r"]
    assert json.loads(told[1]["data"])["item"]["updates"] == 2
    assert events(harness, "other-1")[1]["event"] == "reset"
    assert first["id"] < change["id"]


def test_event_stream_reports_a_broker_disconnect(harness: DashboardHarness) -> None:
    """API-011."""
    _, told = events(harness, None, lose=True)
    assert (told["event"], json.loads(told["data"])) == ("broker", {"connected": False})


def test_openapi_document_and_docs_page_are_complete_and_self_contained(
    harness: DashboardHarness,
) -> None:
    """API-005."""
    document = harness.get("openapi.json")
    page = harness.call("GET", "/api/").text
    for path, methods in document["paths"].items():
        for operation in methods.values():
            assert escape(operation["summary"]) in page
        assert path in page
    assert "k_of_n" in page
    assert not re.findall(r"(?:src|href)=.?https?:|@import|<script", page)
    known = document["components"]["schemas"]
    named = set(re.findall(r"#/components/schemas/(\w+)", json.dumps(document)))
    assert named <= set(known)


def test_content_security_policy_forbids_framing(harness: DashboardHarness) -> None:
    """This prevents clickjacking (API-020)."""
    for path in ("/", "/api/", "/api/v1/now", "/api/v1/nothing"):
        said = harness.call("GET", path).headers["content-security-policy"]
        assert "frame-ancestors 'none'" in said


def test_a_task_for_several_devices_is_listed_once(harness: DashboardHarness) -> None:
    """A per-device task whose group is gone is listed at the top level."""
    parts = [task(f"a:{name}", proplet=name, group="a") for name in "pq"]
    harness.publish(task("a", tally=Tally(proplets=2, succeeded=0, failed=0)), *parts)
    harness.publish(task("b:p", proplet="p"), task("lost:p", proplet="p", group="lost"))

    def listed(**query: object) -> list[str]:
        found = harness.get("tasks", **query)
        assert found["total"] == len(found["items"])
        return sorted(each["task_id"] for each in found["items"])

    assert listed(group="") == ["a", "b:p", "lost:p"]
    assert listed(group="a") == ["a:p", "a:q"]
    assert listed() == ["a", "a:p", "a:q", "b:p", "lost:p"]


@pytest.mark.parametrize("topic", [ROUND_START, ROUND_EVALUATE])
def test_round_tasks_can_be_filtered_out(harness: DashboardHarness, topic: Topic) -> None:
    """Otherwise an experiment's tasks would hide all other tasks."""
    by_round = Launch(topic=topic.template, sha256="a" * 64, key="e:0001")
    harness.publish(task("e:0001:p", launch=by_round), task("t"))
    assert [each["task_id"] for each in harness.get("tasks", rounds=False)["items"]] == ["t"]
    assert harness.get("tasks")["total"] == 2
