"""A request is executed once, or is rejected with a published reason."""

import json
from hashlib import sha256
from typing import Any

import pytest
from roost.manager.core.states import KNOWN_PROPLET
from roost.manager.core.task.effects import START_EXPIRY_S, STATE_RETENTION_S, STOP_EXPIRY_S
from roost.protocol.task.request import TaskRequest

from tests.manager.world import EACH_BINDING, IMAGE, World, make_world

JOB = {"id": "j1", "image": IMAGE, "devices": ["a", "b"], "options": {}}
REPLY_TO = "replies/cli-1/launch"


def replies(world: World) -> list[Any]:
    """Take the answers to launches."""
    return [body for _, body in world.bodies("/launch")]


def test_binding_launch_records_topic_digest_and_key_in_the_task_state(world: World) -> None:
    """A task's state identifies the message that launched the task (TASK-022)."""
    payload = json.dumps(JOB).encode()
    world.presence("a")
    world.receive("jobs/start", payload)
    state = world.state("j1:a")
    digest = sha256(payload).hexdigest()
    assert state["launch"] == {"topic": "jobs/start", "sha256": digest, "key": "j1"}
    assert (state["state"], world.state("j1:b")["state"]) == ("dispatched", "queued")


def test_identical_launch_is_ignored(world: World) -> None:
    """A duplicate message is logged, and changes and publishes nothing (TASK-007)."""
    world.receive("jobs/start", JOB)
    before = dict(world.states["task"])
    world.take()
    world.receive("jobs/start", JOB)
    assert world.states["task"] == before
    assert world.take() == []
    assert world.logged_reasons("launch.repeated") == ["same_bytes"]
    assert "refusals" not in world.retained


def test_reused_key_with_new_content_is_rejected_after_pruning_and_restart(world: World) -> None:
    """A launch key stays reserved after its tasks have been deleted (TASK-007)."""
    world.receive("jobs/start", JOB)
    for _ in range(2):
        world.receive("jobs/start", {**JOB, "devices": ["c"]})
        assert "j1:c" not in world.states["task"]
        world.wait(STATE_RETENTION_S + 7200)
        assert not world.all("task")
        assert not world.all("ended")
        world.restart()
        world.connect()
    assert world.workloads_state()["refusals"] == {"launch_key_reused": 2}
    assert (
        "'j1' was already launched with different content"
        in world.workloads_state()["last_refusal"]
    )


def test_whitespace_difference_counts_as_different_content(world: World) -> None:
    """Launches are compared byte for byte, so a trailing space is a conflict (TASK-007)."""
    world.receive("jobs/start", json.dumps(JOB).encode())
    world.receive("jobs/start", json.dumps(JOB).encode() + b" ")
    assert world.workloads_state()["refusals"] == {"launch_key_reused": 1}


def test_rejected_launch_does_not_consume_its_key(world: World) -> None:
    """A corrected message can reuse the key of a rejected message (TASK-007)."""
    world.receive("jobs/start", {**JOB, "image": "nonsense"})
    assert not world.all("launch")
    world.receive("jobs/start", JOB)
    assert len(world.all("task")) == 2


def test_rejected_launch_creates_no_tasks_or_timers(world: World) -> None:
    """One invalid element rejects the whole launch, including valid tasks (BIND-015, WIRE-020)."""
    world.receive("jobs/start", {**JOB, "devices": ["a", "b", "b"]})
    assert not world.all("task")
    assert world.timers.keys() == {"known", "prune", "settle"}


def test_task_id_collision_across_launch_topics_is_rejected() -> None:
    """A launch that reuses another topic's task id creates none of its tasks (TASK-008)."""
    other = EACH_BINDING.replace("jobs/", "works/").split("[[forward]]")[0]
    world = make_world(EACH_BINDING, other)
    world.receive("jobs/start", JOB)
    world.receive("works/start", {**JOB, "devices": ["x", "b"]})
    assert world.all("task").keys() == {"j1:a", "j1:b"}
    assert "task 'j1:b' was launched on jobs/start" in world.workloads_state()["last_refusal"]
    world.receive("works/start", {**JOB, "devices": ["x"]})
    assert "j1:x" in world.all("task")


def test_message_on_a_topic_without_a_binding_is_ignored(world: World) -> None:
    """An older session may have left the subscription behind."""
    world.receive("jobs/other", JOB)
    assert world.logged_reasons("order.ignored") == ["no_rule"]
    assert not world.all("task")


@pytest.mark.parametrize("topic", ["jobs/start", "tasks/launch", "tasks/t/cancel", "tasks/t/resend",
                                   "tasks/t/rerun", "workloads/reload"])  # fmt: skip
def test_retained_request_is_rejected(world: World, topic: str) -> None:
    """A retained request has no effect, because it may be a replay (WIRE-007, BIND-010)."""
    world.launch("t", proplet="p")
    world.receive(topic, JOB, retain=True)
    assert world.workloads_state()["refusals"] == {"retained_order": 1}
    assert world.state("t")["state"] == "queued"
    assert world.asked == []


def streaming(topics: list[str], to: str) -> dict[str, Any]:
    """Return a request for a task that reads topics."""
    return {"task_id": "t", "image": IMAGE, "stream": {"topics": topics, "to": to}}


def test_launch_reply_echoes_correlation_data_and_is_idempotent(world: World) -> None:
    """A duplicate is accepted again, but changed content gets a rejection (TASK-006, TASK-007)."""
    request = json.dumps({"task_id": "t", "image": IMAGE}).encode()
    world.send_request("tasks/launch", request, response_topic=REPLY_TO, correlation=b"\x00c")
    (answer,) = world.take(REPLY_TO)
    assert json.loads(answer.payload) == {"v": 1, "task_id": "t", "accepted": True}
    assert (answer.correlation, answer.retain, answer.expiry_s) == (b"\x00c", False, 60)
    world.send_request("tasks/launch", request, response_topic=REPLY_TO)
    assert replies(world) == [{"v": 1, "task_id": "t", "accepted": True}]
    world.send_request("tasks/launch", request + b" ", response_topic=REPLY_TO)
    (answer,) = replies(world)
    assert (answer["task_id"], answer["accepted"], answer["code"]) == ("t", False, 203)
    assert "'t' was already launched with different content" in answer["reason"]


@pytest.mark.parametrize(
    ("body", "code", "why"),
    [
        (b"\xff", 101, "TaskRequest"),
        ({"image": IMAGE}, 101, "field 'task_id' is missing"),
        ({"task_id": "a:b", "image": IMAGE}, 202, "reserved for launches by a binding"),
        ({"task_id": "t", "image": "x"}, 101, "field 'image'"),
        ({"task_id": "t", "image": IMAGE, "outputs": [{"file": "f", "topic": "tasks/launch"}]},
         202, "is reserved for Roost"),
        (streaming(["a"], "tasks/launch"), 202, "its stream output may not go to 'tasks/launch'"),
        (streaming(["+/launch"], "a"), 202, "may not read '+/launch', which covers topics"),
        (streaming(["a/{proplet}"], "a/attic"), 202, "could read its own output"),
        (streaming(["{proplet}/launch"], "a"), 202, "reserved for Roost"),
        (streaming(["a/s-{sensor}"], "b"), 202, "must be a whole level"),
        (streaming(["a/#"], "a/b"), 101, "would read its own output"),
        (streaming(["a/attic"], "a/{proplet}"), 101, "would read its own output"),
        (streaming(["$local/a"], "b"), 101, "restart 'always' can use local topics"),
        (streaming(["$local/#"], "$local/b"), 101, "would read its own output"),
        (streaming(["a"], "$local/"), 101, "invalid topic"),
        (streaming(["a#"], "b"), 101, "# must be the whole last level"),
        (streaming(["$SYS/#"], "b"), 101, "reserved for the broker"),
        ({"v": 2, "task_id": "t", "image": IMAGE}, 103, "supports only v 1"),
    ],
)  # fmt: skip
def test_rejected_launch_gets_a_reply_with_code_and_reason(
    world: World, body: Any, code: int, why: str
) -> None:
    """An invalid request creates no task, and the reply explains why.

    Reserved task ids and reserved output topics make a request invalid too (TASK-004, TASK-005,
    TASK-006, STREAM-006).
    """
    payload = body if isinstance(body, bytes) else json.dumps(body).encode()
    world.send_request("tasks/launch", payload, response_topic=REPLY_TO)
    (answer,) = replies(world)
    assert (answer["accepted"], answer["code"]) == (False, code)
    assert why in answer["reason"]
    assert not world.all("task")


@pytest.mark.parametrize(
    "topic", ["tasks/launch", "replies/x", "replies/a/b/launch", "fleet/x", "replies/+/launch"]
)
def test_invalid_response_topic_gets_no_reply(world: World, topic: str) -> None:
    """The task launches, but the manager replies only on a valid reply topic (TASK-006)."""
    request = json.dumps({"task_id": "t", "image": IMAGE}).encode()
    world.send_request("tasks/launch", request, response_topic=topic)
    assert [message.topic for message in world.take()] == ["tasks/t/state"]
    assert world.logged_reasons("reply.refused") == ["response_topic"]


@pytest.mark.parametrize("prefix", [b"", b"\xef\xbb\xbf"], ids=["plain", "byte order mark"])
def test_an_unknown_field_is_ignored_with_a_warning(world: World, prefix: bytes) -> None:
    """The task launches, and at most ten shortened warnings name unknown fields (TASK-006)."""
    extra = {"ticket": 7, **{f"x{number}" * 100: 1 for number in range(19)}}
    request = json.dumps({"v": 1, "task_id": "t", "image": IMAGE, **extra}).encode()
    world.send_request("tasks/launch", prefix + request)
    assert "tasks/t/state" in world.retained
    texts = [dict(n.fields)["why"] for n in world.notes if n.event == "launch.field_ignored"]
    assert texts[0] == "the request's unknown field 'ticket' is ignored"
    assert len(texts) == 10
    assert world.state("t")["launch"]["ignored_fields"][0] == "ticket"
    assert max(map(len, texts)) < 120


@pytest.mark.parametrize(
    ("topic", "fields", "intended"),
    [
        ("tasks/launch", {"task_id": "u", "image": IMAGE, "mount": ["a"]}, "mounts"),
        (
            "tasks/schedules/s/set",
            {"cron": "@daily", "task": {"image": IMAGE, "arg": []}},
            "task.args",
        ),
        ("jobs/start", {"job": "j", "options": {"color": "red"}}, "options.colour"),
        ("jobs/start", {"Job": "j"}, "job"),
    ],
)
def test_a_misspelled_field_is_rejected(topic, fields, intended) -> None:
    """A near miss of a known field is rejected with a hint; others are ignored (WIRE-011)."""
    world = make_world(f"""
        [[launch]]
        topic = "jobs/start"
        key = "{{job}}"
        defaults = {{ "options.colour" = "blue" }}
        task = {{ image = "{IMAGE}", args = ["{{options.colour}}"] }}
    """)
    world.wait(1)
    world.receive(topic, fields)
    assert f"did you mean '{intended}'" in world.workloads_state()["last_refusal"]
    world.receive("jobs/start", {"job": "j", "options": {"size": 1}})
    assert world.state("j")["launch"]["ignored_fields"] == ["options.size"]
    world.receive("tasks/j/cancel", {"ticket": 7})
    assert world.logged_reasons("request.fields_ignored")


def test_cancel_stops_the_task_immediately_and_is_idempotent(world: World) -> None:
    """A cancellation sends a stop, publishes the state and removes the timers.

    A second cancellation is only logged (TASK-018, TASK-021, TASK-083).
    """
    world.presence("p")
    world.launch("t", proplet="p")
    world.take()
    world.receive("tasks/t/cancel", {"reason": "not needed"})
    (stop,) = world.take("/stop")
    assert (stop.topic, stop.durable) == ("proplets/p/tasks/t/stop", True)
    assert stop.expiry_s == STOP_EXPIRY_S
    assert json.loads(stop.payload) == {"v": 1, "attempt": 1, "reason": "cancelled"}
    (state,) = world.take("/state")
    assert (state.retain, state.expiry_s) == (True, STATE_RETENTION_S)
    assert world.state("t")["message"] == "not needed"
    assert not world.timers.keys() - {"known", "prune", "settle"}
    world.receive("tasks/t/cancel")
    assert world.take() == []
    assert world.logged_reasons("cancel.ignored") == ["task_ended"]


def test_cancelling_a_queued_task_sends_no_stop_or_start(world: World) -> None:
    """A task cancelled before dispatch never reaches its proplet (TASK-018)."""
    world.launch("t", proplet="p")
    world.receive("tasks/t/cancel")
    assert world.take("/stop") == []
    assert world.state("t")["state"] == "cancelled"
    world.presence("p")
    assert world.take("/start") == []


@pytest.mark.parametrize("what", ["cancel", "resend", "discard", "rerun"])
def test_request_for_an_unknown_task_is_rejected(world: World, what: str) -> None:
    """The rejection is counted as `unknown_task` and names the topic (TASK-019, TASK-051)."""
    world.receive(f"tasks/t/{what}")
    assert world.workloads_state()["refusals"] == {"unknown_task": 1}
    assert world.workloads_state()["last_refusal"].startswith(f"tasks/t/{what}: unknown_task (205)")


def test_malformed_cancel_is_rejected(world: World) -> None:
    """A cancellation with invalid JSON is counted and leaves the task queued (TASK-018)."""
    world.launch("t")
    world.receive("tasks/t/cancel", b"{")
    assert world.state("t")["state"] == "queued"
    assert world.workloads_state()["refusals"] == {"malformed": 1}


def test_resend_is_forwarded_only_after_success_and_before_the_deadline(world: World) -> None:
    """A resend is ignored before success and rejected after the deadline (TASK-019, TASK-083)."""
    world.presence("p")
    world.launch("t", proplet="p")
    world.receive("tasks/t/resend")
    assert world.take("/resend") == []
    assert world.logged_reasons("resend.ignored") == ["dispatched"]
    world.report("p", "t", 1, "succeeded")
    world.restart()
    world.receive("tasks/t/resend")
    (order,) = world.take("/resend")
    assert (order.topic, order.payload) == ("proplets/p/tasks/t/resend", b"")
    assert order.expiry_s == START_EXPIRY_S
    world.wait(300)
    world.receive("tasks/t/resend")
    assert world.take("/resend") == []
    assert world.workloads_state()["refusals"] == {"outputs_gone": 1}


def test_discard_deletes_outputs_of_a_succeeded_task_and_prevents_resend(world: World) -> None:
    """A discard sends one `expired` stop, and later resends are rejected (TASK-019, TASK-097)."""
    world.presence("p")
    world.launch("t", proplet="p")
    world.receive("tasks/t/discard")
    assert world.take("/stop") == []
    world.report("p", "t", 1, "succeeded")
    world.take("/stop")
    world.restart()
    world.receive("tasks/t/discard")
    (order,) = world.take("/stop")
    assert order.topic == "proplets/p/tasks/t/stop"
    assert json.loads(order.payload) == {"v": 1, "attempt": 1, "reason": "expired"}
    world.receive("tasks/t/discard")
    world.receive("tasks/t/resend")
    assert world.take("/stop") == world.take("/resend") == []
    assert world.state("t")["state"] == "succeeded"
    assert world.workloads_state()["refusals"] == {"outputs_gone": 1}


def test_a_missed_discard_is_repeated_when_the_proplet_returns(world: World) -> None:
    """A proplet that still serves discarded outputs gets the stop again (TASK-097)."""
    world.presence("p")
    for task_id in ("discarded", "wanted"):
        world.launch(task_id, proplet="p", deadline_s=86_400)
        world.report("p", task_id, 1, "succeeded")
    world.presence("p", "offline")
    world.receive("tasks/discarded/discard")
    world.wait(STOP_EXPIRY_S + 1)
    world.take("/stop")
    world.presence("other", serving=["discarded"])
    world.presence("p", serving=["discarded", "wanted", "unknown"])
    expired = {"v": 1, "attempt": 1, "reason": "expired"}
    assert world.bodies("/stop") == [("proplets/p/tasks/discarded/stop", expired)]


def test_served_outputs_are_not_part_of_a_proplets_record(world: World) -> None:
    """They change with every task, and would go stale while the proplet is offline."""
    world.presence("p")
    record = world.get(KNOWN_PROPLET, "p")
    world.presence("p", serving=["t"])
    assert world.get(KNOWN_PROPLET, "p") == record


def test_missing_field_error_names_topic_key_and_binding_line(world: World) -> None:
    """The published rejection locates both the message and the template (BIND-016)."""
    world.receive("jobs/start", {"id": "j9", "image": IMAGE, "devices": ["a"]})
    assert world.workloads_state()["last_refusal"].startswith(
        "jobs/start: launch_field (201): launch 'j9': the field 'options' is missing (0.toml:12"
    )


def test_task_end_log_entry_omits_unset_fields(world: World) -> None:
    world.launch("t")
    world.receive("tasks/t/cancel")
    (told,) = [note for note in world.notes if note.event == "task.cancelled"]
    assert None not in dict(told.fields).values()
    assert "exit_code" not in dict(told.fields)
    assert dict(told.fields)["message"] == "cancelled"


def test_rerun_copies_a_running_or_finished_task_under_a_new_id(world: World) -> None:
    """A rerun launches the same request once, until that request is pruned (TASK-096)."""
    world.presence("a")
    world.receive("jobs/start", JOB)
    world.receive("tasks/j1:a/rerun", {"task_id": "t1"})
    world.report("a", "j1:a", 1, "succeeded")
    world.restart()
    world.connect()
    world.receive("tasks/j1:a/rerun", {"task_id": "t2"})
    first = TaskRequest.decode(world.get("request", "j1:a").encode())
    tasks = world.states["task"]
    assert first.outputs[0].topic == "jobs/j1/results/a"
    for name in ("t1", "t2"):
        assert tasks[name].request == first.model_copy(update={"task_id": name})
        assert tasks[name].launch.topic == "tasks/j1:a/rerun"
    before = dict(tasks)
    world.receive("tasks/j1:a/rerun", {"task_id": "t2"})
    assert world.logged_reasons("launch.repeated") == ["same_bytes"]
    world.receive("tasks/j1:b/rerun", {"task_id": "t2"})
    assert "'t2' was launched on tasks/j1:a/rerun" in world.workloads_state()["last_refusal"]
    assert tasks == before
    world.wait(2 * STATE_RETENTION_S)
    assert not world.all("request")


def test_large_request_is_not_stored_for_rerun(world: World) -> None:
    """Rerunning a finished task with 32 KB of environment fails as `request_gone` (TASK-096)."""
    world.presence("a")
    world.launch("t", env={"TEXT": "x" * 32_768})
    world.receive("tasks/t/cancel")
    world.receive("tasks/t/rerun", {"task_id": "again"})
    assert world.workloads_state()["refusals"] == {"request_gone": 1}
    assert "cannot rerun 't' as 'again'" in world.workloads_state()["last_refusal"]


def test_succeeded_task_state_lists_its_outputs(world: World) -> None:
    """Output files and topics appear only after success, and only if there are any (TASK-022)."""
    world.presence("a")
    world.receive("jobs/start", JOB)
    assert "outputs" not in world.state("j1:a")
    world.report("a", "j1:a", 1, "succeeded")
    assert world.state("j1:a")["outputs"] == [{"file": "result", "topic": "jobs/j1/results/a"}]
    world.launch("quiet")
    world.report("a", "quiet", 1, "succeeded")
    assert "outputs" not in world.state("quiet")
