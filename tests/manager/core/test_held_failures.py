"""Failures that wait for a retry decision by their launch's consumer."""

import json
from hashlib import sha256

import pytest
from roost.wire.requester import Requester

from tests.manager.world import IMAGE, World, make_world, starts, stops

BINDING = f"""\
[[launch]]
topic = "jobs/start"
key = "{{id}}"
for_each = "devices"
confirm_charges = true
[launch.task]
proplet = "{{each}}"
image = "{IMAGE}"
deadline_s = 100
"""
TASK_ID = "j:a"


def launch(**decision) -> World:
    world = make_world(BINDING)
    world.presence("a")
    world.receive("workloads/consumers/c", {"confirms": ["jobs/start"]})
    payload = json.dumps({"id": "j", "devices": ["a"]}).encode()
    world.receive("jobs/start", payload)
    digest = sha256(payload).hexdigest()
    world.receive(
        "workloads/consumers/c/decision", {"sha256": digest, "accepted": True, **decision}
    )
    assert starts(world) == [("a", 1)]
    return world


def fail(world, attempt, reason="exit_code"):
    details = {"message": "stale handle", "exit_code": 1, "stderr_tail": "OSError"}
    world.report("a", TASK_ID, attempt, "failed", reason=reason, **details)


def retry(world, attempt, **more):
    world.receive(f"tasks/{TASK_ID}/resend", {"attempt": attempt}, **more)


def describe(world):
    state = world.state(TASK_ID)
    names = ("state", "message_code", "reason", "message", "stderr_tail")
    return tuple(state.get(name) for name in names)


HELD_STATE = ("queued", "awaiting_retry_decision", "exit_code", "stale handle", "OSError")
FAILED_STATE = ("failed", None, *HELD_STATE[2:])


@pytest.fixture
def world():
    world = launch(retries=2)
    fail(world, 1)
    assert stops(world) == [("a", 1, "recorded")]
    return world


def test_consumer_retries_up_to_its_limit(world):
    """Each failure awaits a retry request until no retries are left (BIND-034, BIND-035)."""
    for attempt in (1, 2):
        assert describe(world) == HELD_STATE
        retry(world, attempt)
        assert starts(world) == [("a", attempt + 1)]
        assert describe(world) == ("dispatched", None, None, None, None)
        fail(world, attempt + 1)
    assert describe(world) == FAILED_STATE
    assert [failure["message"] for failure in world.state(TASK_ID)["failures"]] == [
        "stale handle"
    ] * 2


def test_nothing_else_dispatches_a_held_failure_or_changes_its_message(world):
    """Restarts, presences, resends and repeated reports leave the failure held (BIND-034)."""
    world.restart()
    world.connect()
    world.presence("a", "offline")
    world.presence("a", draining=True)
    world.presence("a", boot_id="b2", running=[{"task_id": TASK_ID, "attempt": 1}])
    world.receive(f"tasks/{TASK_ID}/resend")
    fail(world, 1)
    world.wait(90)
    assert (starts(world), describe(world)) == ([], HELD_STATE)
    assert stops(world) == [("a", 1, "recorded")]


def test_device_deletes_its_checkpoint_once_no_retry_can_follow(world):
    """A cancellation or a final failure sends the device an `expired` stop (GUEST-070)."""
    world.receive(f"tasks/{TASK_ID}/cancel")
    assert stops(world) == [("a", 1, "expired")]
    refused = launch(retries=2)
    fail(refused, 1, "image_refused")
    assert stops(refused) == [("a", 1, "recorded"), ("a", 1, "expired")]
    assert refused.state(TASK_ID)["state"] == "failed"


def test_repeated_request_does_not_retry_the_next_failure(world):
    """A retry request names its attempt, so a duplicate starts no further attempt (BIND-035)."""
    retry(world, 1)
    retry(world, 1)
    fail(world, 2)
    retry(world, 1)
    assert (starts(world), describe(world)) == ([("a", 2)], HELD_STATE)


def test_retry_waits_for_an_offline_device(world):
    world.presence("a", "offline")
    retry(world, 1)
    assert (starts(world), world.state(TASK_ID)["message_code"]) == ([], "proplet_offline")
    world.presence("a")
    assert starts(world) == [("a", 2)]


def test_analyst_cannot_retry_another_users_task(world):
    retry(world, 1, requester=Requester.parse("analyst/eve"))
    assert (starts(world), describe(world)) == ([], HELD_STATE)


@pytest.mark.parametrize(
    "end", [lambda world: world.receive(f"tasks/{TASK_ID}/cancel"), lambda world: world.wait(101)]
)
def test_cancellation_or_deadline_makes_the_failure_final(world, end):
    """A held failure ends as failed, and a later retry request starts nothing (BIND-035)."""
    end(world)
    retry(world, 1)
    assert (starts(world), stops(world), describe(world)) == (
        [],
        [("a", 1, "expired")],
        FAILED_STATE,
    )


def test_abandoning_the_sum_cancels_the_task_instead(world):
    """A held failure ends as cancelled, not failed, if its sum is abandoned (SUM-014)."""
    world.receive(f"tasks/{TASK_ID}/cancel", {"reason": "sum_abandoned"})
    assert describe(world)[:4] == ("cancelled", None, "cancelled", "sum_abandoned")


@pytest.mark.parametrize(
    ("decision", "reason"),
    [
        ({}, "exit_code"),
        *(({"retries": 2}, reason) for reason in ("data_refused", "output_refused", "time_limit")),
    ],
)
def test_refusals_and_launches_without_retries_fail_immediately(decision, reason):
    """A failure is not held after a refusal or a time limit, or without retries (BIND-034)."""
    world = launch(**decision)
    fail(world, 1, reason)
    assert world.state(TASK_ID)["state"] == "failed"
