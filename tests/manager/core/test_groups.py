"""One launch for several proplets: a task for each, and one that stands for all of them."""

import json

import pytest

from tests.manager.world import EACH_BINDING, World, make_world, starts, stops

ROOMS = {"attic-1": "attic", "attic-2": "attic", "lab": "lab"}


@pytest.fixture
def world() -> World:
    """Return a manager that has heard of all its proplets."""
    made = make_world()
    for name, room in ROOMS.items():
        made.presence(name, labels={"room": room}, mounts=["logs"] if room == "lab" else [])
    made.wait(3)
    return made


def end(world: World, task: str, proplet: str, status: str = "succeeded", **more: object) -> None:
    """Let a proplet end its part of a group."""
    world.report(proplet, f"{task}:{proplet}", 1, status, **more)


def test_group_runs_a_task_per_matching_proplet_and_succeeds_with_the_last(world: World) -> None:
    """A group stays running and counts results until its last task ends (TASK-150, TASK-152)."""
    world.launch("df", proplets="all", selector={"room": "attic"})
    assert starts(world) == [("attic-1", 1), ("attic-2", 1)]
    assert world.state("df:attic-1")["group"] == "df"
    assert world.state("df")["state"] == "running"
    end(world, "df", "attic-1")
    assert world.state("df")["tally"] == {"proplets": 2, "succeeded": 1, "failed": 0}
    end(world, "df", "attic-2")
    assert world.state("df")["state"] == "succeeded"
    assert not world.timers.keys() - {"known", "prune"}


def test_all_includes_proplets_whose_retained_presence_is_delayed() -> None:
    """Regression: a restarted manager reported that there were no proplets (TASK-150)."""
    world = make_world()
    world.at += 5.0
    world.launch("df", proplets="all")
    world.presence("attic", retain=True)
    assert starts(world) == []
    world.wait(1)
    assert starts(world) == [("attic", 1)]


def test_group_continues_after_a_failure_and_lists_failed_proplets(world: World) -> None:
    """A group fails only when all tasks have ended, and gives each failure's reason (TASK-152)."""
    world.launch("df", proplets="all")
    end(world, "df", "lab", "failed", reason="exit_code")
    assert world.state("df")["state"] == "running"
    end(world, "df", "attic-2", "failed", reason="trap")
    end(world, "df", "attic-1")
    state = world.state("df")
    assert (state["state"], state["reason"]) == ("failed", "proplets_failed")
    assert state["message"] == "failed on lab (exit_code), attic-2 (trap)"


def test_list_of_failed_proplets_is_truncated(world: World) -> None:
    """The message of a large failed group is shortened, but its tally is complete (TASK-152)."""
    names = [f"p{number:02}" for number in range(25)]
    world.launch("df", proplets=names, deadline_s=10)
    world.wait(10)
    message = world.state("df")["message"]
    assert message.endswith("p18 (expired), …")
    assert world.state("df")["tally"]["failed"] == 25


def test_offline_proplet_is_included_in_all_but_not_in_online(world: World) -> None:
    """With `all`, a group waits for an offline proplet until the deadline (TASK-151)."""
    world.presence("lab", "offline", labels={"room": "lab"}, mounts=["logs"])
    world.launch("df", proplets="all", deadline_s=100)
    world.launch("now", proplets="online", deadline_s=100)
    end(world, "df", "attic-1")
    end(world, "df", "attic-2")
    assert world.state("df")["tally"]["proplets"] == 3
    assert world.state("now")["tally"]["proplets"] == 2
    world.wait(100)
    assert world.state("df")["message"] == "failed on lab (expired)"


@pytest.mark.parametrize(
    ("wanted", "found"),
    [
        ({"proplets": 2}, {"attic-1", "attic-2"}),
        ({"proplets": ["lab", "new"]}, {"lab", "new"}),
        ({"proplets": "all", "mounts": ["logs", "more?"]}, {"lab"}),
    ],
)
def test_proplets_are_selected_by_count_name_or_mount(
    world: World, wanted: dict[str, object], found: set[str]
) -> None:
    """A count selects the least loaded proplets, and a list may name unknown ones (TASK-151)."""
    world.launch("busy", proplet="lab")
    world.launch("g", **wanted)
    topics = {topic.split("/")[1] for topic in world.retained if topic.startswith("tasks/g:")}
    assert topics == {f"g:{name}" for name in found}


def test_group_with_too_few_matching_proplets_fails_immediately(world: World) -> None:
    """The group fails as `no_proplet` and names the unmet selector or count (TASK-151)."""
    world.launch("g", proplets="all", selector={"room": "cellar"})
    world.launch("h", proplets=4)
    assert world.state("g")["reason"] == world.state("h")["reason"] == "no_proplet"
    assert "room=cellar" in world.state("g")["message"]
    assert world.state("h")["message"].startswith("4 proplets were requested, but only 3")


def test_group_waits_for_proplet_discovery_after_a_restart(world: World) -> None:
    """A group launched at startup includes proplets whose presence arrives later (TASK-153)."""
    world.restart()
    world.launch("g", proplets="all")
    world.connect()
    world.presence("attic-1", retain=True)
    assert world.state("g")["state"] == "queued"
    assert "still discovering proplets" in world.state("g")["message"]
    world.wait(2)
    world.presence("lab", retain=True)
    world.wait(3)
    assert world.state("g")["tally"]["proplets"] == 3  # attic-2 was known before


def test_queued_group_is_not_dispatched_as_an_ordinary_task(world: World) -> None:
    """A presence can arrive before the group's timer fires (TASK-153)."""
    world.restart()
    world.launch("g", proplets="all")
    world.connect()
    world.at += 3
    world.presence("attic-1")
    assert starts(world) == []
    world.wait(0)
    assert starts(world) == [("attic-1", 1)]


def test_cancelling_a_group_cancels_all_unfinished_tasks(world: World) -> None:
    """Dispatched and queued members are cancelled, and finished ones are unchanged (TASK-154)."""
    world.presence("lab", "offline")
    world.launch("g", proplets="all")
    end(world, "g", "attic-1")
    world.take()
    world.receive("tasks/g/cancel")
    assert stops(world) == [("attic-2", 1, "cancelled")]
    states = {name: world.state(f"g:{name}")["state"] for name in ROOMS}
    assert states == {"attic-1": "succeeded", "attic-2": "cancelled", "lab": "cancelled"}
    assert world.state("g")["state"] == "cancelled"
    world.presence("lab")
    assert starts(world) == []


def test_group_outputs_use_per_proplet_topics_and_resend_reaches_all(world: World) -> None:
    """`{proplet}` differs in each member's topic, and each member gets a resend (TASK-155)."""
    outputs = [{"file": "stdout", "topic": "disk/{proplet}"}]
    world.launch("g", proplets="all", selector={"room": "attic"}, outputs=outputs)
    topics = [body["task"]["outputs"][0]["topic"] for _, body in world.bodies("/start")]
    assert topics == ["disk/attic-1", "disk/attic-2"]
    end(world, "g", "attic-1")
    end(world, "g", "attic-2")
    world.take()
    world.receive("tasks/g/resend")
    assert [message.topic.split("/")[1] for message in world.take("/resend")] == [
        "attic-1", "attic-2",
    ]  # fmt: skip


@pytest.mark.parametrize("where", [{"proplet": "lab"}, {"selector": {"room": "lab"}}])
def test_proplet_placeholder_is_expanded_for_a_single_task(
    world: World, where: dict[str, object]
) -> None:
    """The start and the state both have the proplet's name in the output topic (TASK-155)."""
    outputs = [{"file": "stdout", "topic": "disk/{proplet}/{proplet}-now"}]
    world.launch("df", outputs=outputs, **where)
    ((_, start),) = world.bodies("/start")
    assert start["task"]["outputs"][0]["topic"] == "disk/lab/lab-now"
    world.report("lab", "df", 1, "succeeded")
    assert world.state("df")["outputs"][0]["topic"] == "disk/lab/lab-now"


def test_retry_on_another_proplet_uses_that_proplets_output_topic(world: World) -> None:
    """The broker ACL lets a proplet write only under its own name (TASK-155)."""
    outputs = [{"file": "stdout", "topic": "disk/{proplet}"}]
    world.launch("df", selector={"room": "attic"}, outputs=outputs, retries=1)
    world.report("attic-1", "df", 1, "failed", reason="exit_code")
    world.wait(60)
    world.presence("attic-2", labels={"room": "attic"})
    found = {
        message.topic.split("/")[1]: json.loads(message.payload)["task"]["outputs"][0]["topic"]
        for message in world.take("/start")
    }
    assert found == {"attic-1": "disk/attic-1", "attic-2": "disk/attic-2"}


def test_binding_launches_groups_and_detects_task_id_collisions() -> None:
    """A group fails if one of its members would reuse an existing task id (TASK-150)."""
    world = make_world(EACH_BINDING.replace('proplet = "{each}"', 'proplets = "all"'))
    world.presence("p")
    world.wait(3)
    job = {"id": "j", "image": "file:/x", "options": ""}
    world.receive("jobs/start", {**job, "devices": ["morning", "evening"]})
    assert world.state("j:evening:p")["launch"]["key"] == "j"
    world.receive("jobs/start", {**job, "id": "k:a", "devices": ["p"]})
    world.receive("jobs/start", {**job, "id": "k", "devices": ["a"]})
    assert world.state("k:a")["message"] == "task 'k:a:p' already exists"


@pytest.mark.parametrize(
    "wanted",
    [
        {"proplets": "all", "proplet": "lab"},
        {"proplets": ["lab", "lab"]},
        {"proplets": []},
        {"proplets": 0},
        {"proplets": "some"},
        {"proplets": "all", "task_id": "a" * 64 + ":" + "b" * 64 + ":" + "c" * 30},
    ],
)
def test_invalid_group_request_is_rejected_with_a_reply(
    world: World, wanted: dict[str, object]
) -> None:
    """Contradictory or invalid `proplets`, or too long an id, create no task (TASK-151)."""
    body = {"task_id": "g", "image": "file:/x", **wanted}
    world.send_request(
        "tasks/launch", json.dumps(body).encode(), response_topic="replies/me/launch"
    )
    ((_, reply),) = world.bodies("replies/me/launch")
    assert not reply["accepted"]
    assert "tasks/g/state" not in world.retained


def test_placement_uses_the_implicit_arch_label_and_mounts(world: World) -> None:
    """The reported architecture acts as a label unless the device sets its own (TASK-156)."""
    device = {"cpus": 4, "memory_mb": 1000, "arch": "aarch64"}
    world.launch("t", mounts=["camera"], selector={"arch": "aarch64"})
    world.presence("pi", resources=device)
    assert starts(world) == []
    world.presence("pi", resources=device, mounts=["camera"])
    assert starts(world) == [("pi", 1)]
    world.presence("lab", resources=device, labels={"arch": "the second one"}, mounts=["camera"])
    world.launch("u", selector={"arch": "the second one"})
    assert starts(world) == [("lab", 1)]
