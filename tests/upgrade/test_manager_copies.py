"""The manager resumes with its copies of followed inputs and of users' blobs.

``python -m tests.upgrade.test_manager_copies NAME`` records them. If NAME is a released commit,
that commit's manager writes them.
"""

import hashlib
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.chassis.objects.durable_files import LOCAL_FILES
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.storage.serialization import Serializer
from roost.manager.adapters.input_copies import InputCopies
from roost.manager.core.handle import ManagerCore
from roost.wire.blob import Manifest

from tests.manager.core.test_service_membership import SERVICE_BINDING, announce, report, settle
from tests.manager.world import World, bindings_of, make_world
from tests.support.releases import RELEASES, export_release

FOLDER = Path(__file__).parent / "manager_copies"
FOLLOWING = SERVICE_BINDING + 'inputs = [{ name = "c", topic = "config", follow = true }]\n'
OLD, NEW, UPLOAD = b"old", b"new", b"upload"
SERIALIZER = Serializer(ManagerCore.kinds, ())


def digest(content):
    return hashlib.sha256(content).hexdigest()


class _Manager:
    """A manager's core and its copies in a folder, with a broker that has only `uploads`."""

    def __init__(self, world, folder, uploads):
        self.world, self.published = world, {}
        context = Mock(files=LOCAL_FILES, clock=lambda: world.at, post=world.handle)
        context.session = self.session = Mock(max_packet_bytes=None, publish=self._publish)
        context.fetcher.retained_topics = lambda topics, _timeout_s: set(topics if uploads else ())
        manifest = Manifest(owner="operator", sha256=digest(UPLOAD), size=len(UPLOAD))
        context.fetcher.fetch_topic.return_value = ReceivedMessage("", manifest.encode())
        context.fetcher.fetch_blob = lambda _m, _s, into, **_more: into.write_bytes(UPLOAD)
        inputs = InputCopies(context, folder / "inputs")
        self.performers = {"WatchInput": inputs.watch, "CopyInput": inputs.copy}
        if hasattr(inputs, "restore"):
            from roost.manager.adapters.task_blobs import TaskBlobs  # noqa: PLC0415 - since 0.5.0

            self.performers["SyncBlobs"] = TaskBlobs(context, folder / "task-blobs").sync
            self.performers["RestoreInput"] = lambda e: (
                () if e.only_if_missing else inputs.restore(e)
            )
        self.perform()

    def _publish(self, message, done):
        self.published[message.topic] = message.payload
        done(None)

    def perform(self):
        while self.world.asked:
            effect = self.world.asked.pop(0)
            for event in self.performers.get(type(effect).__name__, lambda _e: ())(effect) or ():
                self.world.handle(event)

    def receive(self, content, *, retain=False):
        handler = self.session.subscribe.call_args.args[1]
        handler(ReceivedMessage("config", content, retain), None)
        self.perform()


def record(folder):
    """Record a service in the middle of an update to new content, and a task that waits."""
    world = make_world(FOLLOWING)
    manager = _Manager(world, folder, uploads=True)
    manager.receive(OLD)
    for name in "ab":
        announce(world, name)
    settle(world, "ab", 10)
    report(world, "a", service={"restarts": 0})
    inputs = [{"name": "data", "blob": f"operator/{digest(UPLOAD)}"}]
    world.launch("waits", proplet="away", inputs=inputs, deadline_s=86_400)
    manager.receive(NEW)
    states = [
        (kind, id_, json.loads(SERIALIZER.dump_state((kind, id_), state)))
        for kind in ManagerCore.kinds
        for id_, state in world.all(kind).items()
    ]
    files = {file.relative_to(folder).as_posix(): file.read_text() for file in folder.glob("*/*")}
    return {"states": states, "files": files}


def resume(name, folder, *, uploads=False):
    recording, world = json.loads((FOLDER / f"{name}.json").read_text()), World()
    world.at += 60
    for kind, id_, body in recording["states"]:
        state = SERIALIZER.load_state(kind, json.dumps(body).encode())
        world.states.setdefault(kind, {})[id_] = state
    for path, text in recording["files"].items():
        (folder / path).parent.mkdir(exist_ok=True)
        (folder / path).write_text(text)
    world.restart()
    world.load(bindings_of(FOLLOWING))
    world.connect()
    return _Manager(world, folder, uploads)


@pytest.mark.parametrize("name", [path.stem for path in sorted(FOLDER.glob("*.json"))])
def test_recorded_inputs_are_served_and_outlast_a_stale_broker(name, tmp_path):
    """TASK-311, TASK-314."""
    manager = resume(name, tmp_path)
    for content in (OLD, NEW):
        assert manager.published[f"blobs/manager/{digest(content)}/0"] == content
    manager.receive(OLD, retain=True)
    assert manager.published["config"] == NEW
    task = manager.world.get("task", "s:a")
    assert task.replaced_inputs[0].followed_sha256 == digest(OLD)
    assert task.request.followed_inputs[0].followed_sha256 == digest(NEW)


def test_recorded_blob_is_republished(tmp_path):
    """TASK-317."""
    assert resume("1", tmp_path).published[f"blobs/operator/{digest(UPLOAD)}/0"] == UPLOAD


def test_blob_of_a_task_from_a_release_is_copied_after_the_upgrade(tmp_path):
    """TASK-317."""
    resume("30ccddfa", tmp_path, uploads=True)
    assert (tmp_path / "task-blobs" / digest(UPLOAD)).read_bytes() == UPLOAD


def main(name, *, is_exported):
    with tempfile.TemporaryDirectory() as scratch:
        if name in RELEASES and not is_exported:
            env = os.environ | {"PYTHONPATH": export_release(Path(scratch), release=name)}
            subprocess.run([sys.executable, "-m", __spec__.name, name, "-"], env=env, check=True)
            return
        FOLDER.mkdir(exist_ok=True)
        (FOLDER / f"{name}.json").write_text(json.dumps(record(Path(scratch)), indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], is_exported=len(sys.argv) > 2)
