"""Tasks that any proplet may take wait in one queue until a proplet has room."""

import json

from roost.manager.core.handle import ManagerCore

from tests.manager.world import IMAGE, World, make_world, starts


def test_proplet_gets_no_more_tasks_than_slots() -> None:
    """Surplus tasks wait until a task finishes or another proplet connects (TASK-161)."""
    world = make_world()
    world.presence("a", slots=1)
    world.presence("b", slots=2)
    for number in range(5):
        world.launch(f"t{number}")
    assert sorted(starts(world)) == [("a", 1), ("b", 1), ("b", 1)]
    assert world.state("t4")["message"].startswith("all proplets that can run it are busy")
    world.report("b", "t1", 1, "succeeded")
    assert starts(world) == [("b", 1)]
    world.presence("c", slots=5)
    assert starts(world) == [("c", 1)]


def test_cancellation_retry_and_expiry_each_free_the_slot() -> None:
    """However a task leaves the only slot, the next queued task is dispatched (TASK-161)."""
    world = make_world()
    world.presence("a", slots=1)
    world.launch("t0", deadline_s=1000)
    world.launch("t1", retries=1)
    world.launch("t2", deadline_s=20)
    world.launch("t3")
    world.receive("tasks/t0/cancel")
    world.report("a", "t1", 1, "failed", reason="exit_code")
    assert starts(world) == [("a", 1)] * 3
    world.report("a", "t2", 1, "accepted")
    world.wait(20)
    assert world.state("t2")["state"] == "expired"
    assert [world.state(name)["state"] for name in ("t1", "t3")] == ["queued", "dispatched"]


def test_cancelling_queued_tasks_preserves_queue_order() -> None:
    """The remaining tasks start in launch order after others are cancelled (TASK-018, TASK-162)."""
    world = make_world()
    world.presence("a", slots=1)
    names = ["t0", "t1", "t2", "t3", "t4", "t5"]
    for name in names:
        world.launch(name)
    for name in ("t2", "t1", "t5"):
        world.receive(f"tasks/{name}/cancel")
    order = []
    for name in ("t0", "t3", "t4"):
        order += [topic.split("/")[3] for topic, _ in world.bodies("/start")]
        world.report("a", name, 1, "succeeded")
    assert order == ["t0", "t3", "t4"]


def test_tasks_are_dispatched_by_priority_then_launch_order() -> None:
    """Higher priority goes first, and a task that matches no proplet blocks none (TASK-162)."""
    world = make_world()
    world.presence("a", slots=1)
    for name, priority in (("t", 0), ("low", 0), ("high", 5), ("higher", 5), ("nobody", 9)):
        world.launch(name, priority=priority, selector={"x": "y"} if name == "nobody" else {})
    order = []
    for name in ("t", "high", "higher", "low"):
        assert world.state(name)["state"] == "dispatched"
        order += starts(world)
        world.report("a", name, 1, "succeeded")
    assert len(order) == 4


def test_full_queue_rejects_launches_until_a_task_finishes() -> None:
    """A launch above the task limit is rejected, but succeeds once there is room (TASK-163)."""
    world = make_world()
    world.core = ManagerCore(max_tasks=2)
    for name in ("a", "b", "c"):
        body = json.dumps({"task_id": name, "image": "file:/x"}).encode()
        world.send_request("tasks/launch", body, response_topic="replies/me/launch")
    replies = [body for _, body in world.bodies("replies/me/launch")]
    assert [reply["accepted"] for reply in replies] == [True, True, False]
    assert replies[2]["code"] == 213
    assert "'c': 2 tasks are open, and the limit is 2" in replies[2]["reason"]
    world.receive("tasks/a/cancel")
    world.launch("c")
    assert world.state("c")["state"] == "queued"


def test_queue_message_names_missing_mounts_and_labels() -> None:
    """A task that matches no proplet reports which requirement is unmet (TASK-164)."""
    world: World = make_world()
    world.presence("a", mounts=["logs"])
    world.launch("t", mounts=["camera"])
    world.launch("u", selector={"room": "attic"})
    assert world.state("t")["message"] == (
        "no proplet with the data camera is online; known data: logs; "
        "a new folder is detected within 20 s"
    )
    assert world.state("u")["message"] == (
        "no proplet is online with room=attic; none has such a label"
    )


def test_queue_message_lists_known_architectures() -> None:
    """Regression: the message claimed that no device had an `arch` label."""
    world: World = make_world()
    world.presence("a", resources={"cpus": 4, "memory_mb": 900, "arch": "aarch64"})
    world.launch("t", selector={"arch": "x86_64"})
    assert world.state("t")["message"] == (
        "no proplet is online with arch=x86_64; known labels: arch=aarch64"
    )


def test_slow_preparation_yields_its_slot_to_tasks_with_other_images() -> None:
    """Tasks with the same image would probably hang too (TASK-161)."""
    world = make_world()
    world.presence("a", slots=1)
    other = IMAGE.replace("guest", "other")
    for name, image in (("hangs", IMAGE), ("same", IMAGE), ("works", other), ("last", other)):
        world.launch(name, image=image)
    why = "its image or inputs are still on their way to the device"
    world.report("a", "hangs", 1, "accepted", message=why, preparing=True)
    assert world.state("hangs")["message"] == why
    assert [world.state(name)["state"] for name in ("same", "works")] == ["queued", "dispatched"]
    world.wait(10)
    world.launch("more")
    assert world.state("more")["message"].endswith("; its image is slow to download on a")
    world.receive("tasks/more/cancel")
    world.restart()
    world.connect()
    world.presence("a", slots=1)
    world.report("a", "works", 1, "succeeded")
    assert [world.state(name)["state"] for name in ("same", "last")] == ["queued", "dispatched"]
    world.report("a", "hangs", 1, "running")
    assert "message" not in world.state("hangs")
    world.report("a", "last", 1, "succeeded")
    assert world.state("same")["state"] == "queued", "there is one slot"
    world.report("a", "hangs", 1, "succeeded")
    assert world.state("same")["state"] == "dispatched"
