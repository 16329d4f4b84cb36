"""The manager stores the users' blobs that waiting work needs, and no others."""

from roost.manager.core.effects import DeleteBlobs, SyncBlobs
from roost.protocol.task.runtimes import DELIVERY_IMAGE

from tests.manager.world import IMAGE, make_world

BLOB_A, BLOB_B, BLOB_C = ("a" * 64, "b" * 64, "c" * 64)


def blob(sha256, name="data", owner="operator"):
    return {"name": name, "blob": f"{owner}/{sha256}"}


def take(world):
    effects = [effect for effect in world.asked if isinstance(effect, SyncBlobs | DeleteBlobs)]
    world.asked.clear()
    return effects


def test_project_is_stored_until_its_last_delivery_ends():
    """A bundle is stored once and deleted when no task needs it any more (TASK-317, TASK-318)."""
    world = make_world()
    world.wait(3)
    for name in ("first", "second"):
        world.launch(name, image=DELIVERY_IMAGE, proplets=["x", "y"],
                     inputs=[blob(BLOB_A, "bundle")], deadline_s=86_400)  # fmt: skip
        assert take(world) == [SyncBlobs((), (BLOB_A,))]
    world.launch(
        "other", proplet="x", inputs=[blob(BLOB_A), blob(BLOB_B, "more")], deadline_s=86_400
    )
    assert take(world) == [SyncBlobs((BLOB_B,), ())]
    world.receive("tasks/first/cancel")
    world.restart()
    world.connect()
    assert take(world) == [SyncBlobs((BLOB_B,), (BLOB_A,))]
    for name in ("second", "other"):
        world.receive(f"tasks/{name}/cancel")
    world.wait(3600)
    assert (take(world), world.all("task_blob")) == ([DeleteBlobs((), ())], {})


def test_schedules_and_dependent_tasks_keep_their_inputs_and_images():
    """Blobs of work that has not started are stored and survive pruning (TASK-317)."""
    world = make_world()
    world.launch("first", proplet="x", image=f"blob:operator/{BLOB_A}", deadline_s=86_400)
    world.launch("next", after=["first"], inputs=[blob(BLOB_B)], deadline_s=86_400)
    task = {"image": IMAGE, "inputs": [blob(BLOB_C)]}
    world.receive("tasks/schedules/nightly/set", {"cron": "0 3 1 1 *", "task": task})
    assert take(world) == [SyncBlobs((sha256,), ()) for sha256 in (BLOB_A, BLOB_B, BLOB_C)]
    world.wait(3600)
    assert take(world) == [SyncBlobs((BLOB_A, BLOB_B, BLOB_C), ())]


def test_task_that_starts_immediately_and_other_owners_blobs_cause_no_copy():
    world = make_world()
    world.presence("x")
    world.launch("now", proplet="x", inputs=[blob(BLOB_A)])
    world.launch("waits", proplet="y", image="blob:operator/../x", inputs=[blob(BLOB_B, owner="x")])
    assert take(world) == []
