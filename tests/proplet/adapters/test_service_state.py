"""Services stop gracefully, and their state outlives restarts and updates."""

import shutil
import threading
from dataclasses import replace

import pytest
from roost.proplet.adapters.service_shutdown import ServiceShutdown
from roost.proplet.adapters.service_state import ServiceStates
from roost.proplet.core.effects import Execute, StopGuest
from roost.proplet.guest.persistent_storage import MAX_UNUSED_S
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec

from tests.proplet import guests, programs
from tests.proplet.adapters.test_executor import ExecutorHarness
from tests.support.waiting import DEADLINE_S

COUNTER = ["/bin/sh", "-c", "cd; mkdir -p d; printf x >> d/n; cat d/n >&2"]
GRACEFUL = "cd; trap 'echo >> $HOME/flushed; exit' TERM; echo > ready; tail -f /dev/null & wait"
STREAM = {"topics": ["sensors/+"], "to": "totals"}


class _Device(ExecutorHarness):
    def __init__(self, folder, modules):
        super().__init__(folder, modules)
        self.root = folder
        self.restart()

    def restart(self):
        states = ServiceStates(self.root / "state/programs", self.folders.root, lambda: self.now, 1)
        states.sweep()
        self.executor = replace(self.executor, states=states, grace_s=600)

    def allow(self, command=COUNTER, **options_by_name):
        entries = {n: programs.entry(self.root, command, **o) for n, o in options_by_name.items()}
        programs.allow(self.root, **entries)

    def request(self, service, image, **fields):
        if isinstance(image, bytes):
            image = f"blob:ops/{self.transport.offer('ops', image)}"
        fields = {"image": image, "restart": "always", **fields}
        return Execute(service, 1, TaskSpec.model_validate(fields, strict=False), self.now + 600)

    def run(self, service, image, **fields):
        [ended] = self.executor.execute(self.request(service, image, **fields))
        return ended.outcome

    def count(self, service, program, **fields):
        outcome = self.run(service, f"program:{program}", **fields)
        assert outcome.reason is None, outcome
        return len(outcome.stderr_tail)

    def files(self, name):
        return sorted(path.read_text() for path in self.root.glob(f"state/*/homes/*/*/{name}"))

    def start(self, image, **fields):
        effect = self.request("s", image, **fields)
        thread = threading.Thread(target=self.executor.execute, args=(effect,), daemon=True)
        thread.start()
        while not self.files("ready"):
            thread.join(0.01)
            assert thread.is_alive()
        return thread

    def stop(self, thread):
        self.executor.stop(StopGuest("s", 1))
        thread.join(DEADLINE_S)
        assert not thread.is_alive()


@pytest.fixture
def device(tmp_path, modules):
    return _Device(tmp_path, modules)


def test_handler_inside_a_wrapper_script_runs(device):
    """TASK-175."""
    device.allow(["/bin/sh", "-c", 'sh -c "$0"; true', GRACEFUL], x={})
    device.stop(device.start("program:x"))
    assert device.files("flushed") == ["\n"]


@pytest.mark.parametrize(("trap", "grace_s"), [("trap '' TERM;", 0.01), ("", 600)])
def test_program_that_does_not_exit_is_killed(device, trap, grace_s):
    device.executor = replace(device.executor, grace_s=grace_s)
    device.allow(["/bin/sh", "-c", f"{trap} echo > ~/ready; tail -f /dev/null"], x={})
    device.stop(device.start("program:x"))


def test_guest_gets_the_end_of_its_input(device):
    def create(at, size):
        name = f"(i32.const {at}) (i32.const {size})"
        return f"(drop (call $open (i32.const 5) {name} {guests.CREATE} {guests.WRITE}))"

    read = "(drop (call $read (i32.const 0) (i32.const 2048) (i32.const 9)))"
    wasm = guests.build(create(1024, 5) + read + create(1029, 7), "readyflushed")
    thread = device.start(wasm, stream=STREAM)
    assert device.files("flushed") == []
    device.stop(thread)
    assert device.files("flushed") == [""]


def test_shutdown_is_graceful_unless_the_device_was_revoked(device):
    device.allow(["/bin/sh", "-c", GRACEFUL], x={})
    device.start("program:x")
    ServiceShutdown(device.executor, lambda: True).stop()
    assert (device.files("flushed"), device.executor.running) == ([], 1)
    ServiceShutdown(device.executor, lambda: False).stop()
    assert (device.files("flushed"), device.executor.running) == (["\n"], 0)


def test_guest_state_continues_its_storage_across_versions(device):
    """TASK-176, TASK-178."""
    first = guests.counts_in_keep(5)
    device.run("once", first, restart="never")
    device.run("s", first)
    device.restart()
    device.run("s", first + b"\0\2\1a")  # A custom section changes the digest.
    assert device.files("x") == ["xxx"]
    device.run("s", guests.counts_in_keep(6), mounts=["attic"])
    assert device.files("x") == ["x", "xxx"]


def test_program_state_follows_updates_and_rollbacks(device):
    device.allow(v1={}, v2={})
    assert device.count("once", "v1", restart="never") == 1
    assert device.count("s", "v1") == 2
    assert device.count("again", "v1", restart="never") == 3
    assert device.count("other", "v1") == 1
    assert [device.count("s", version) for version in ("v2", "v1", "v2")] == [4, 5, 6]


def test_state_does_not_reach_a_version_with_other_permissions(device):
    """TASK-177."""
    device.allow(v1={"read": ["/srv"]}, v2={})
    assert [device.count("s", version) for version in ("v1", "v1", "v2", "v1")] == [1, 2, 1, 3]
    assert device.count("s", "v1", mounts=["attic"]) == 1


def test_state_does_not_reach_a_version_with_other_data_rules(device):
    rule = '[[allow]]\nmount = "attic"\nimages = ["program:{}"]\ntopics = ["{}"]\nreports = true\n'
    (device.data / "mounts.toml").write_text(rule.format("v1", "a") + rule.format("v2", "#"))
    device.allow(v1={}, v2={})
    assert [device.count("s", v, mounts=["attic"]) for v in ("v1", "v2", "v1")] == [1, 1, 2]


def test_services_of_an_earlier_release_keep_sharing_their_home(device):
    device.allow(x={})
    device.executor = replace(device.executor, states=None)
    assert [device.count(service, "x") for service in "ab"] == [1, 2]
    device.restart()
    assert [device.count(service, "x") for service in "abc"] == [3, 4, 1]


def test_home_is_bounded(device):
    """TASK-179."""
    device.allow(["/bin/sh", "-c", "truncate -s 2M ~/big; tail -f /dev/null"], x={})
    outcome = device.run("s", "program:x", limits={"out_mb": 1})
    assert outcome.reason is FailureReason.OUTPUT_LIMIT
    assert "HOME holds more than 1 MiB" in outcome.message


def test_only_the_state_of_ended_services_expires(device):
    for service in ("running", "running", "ended"):
        device.run(service, guests.counts_in_keep(5))
    shutil.rmtree(device.folders.root / "ended")
    device.restart()
    assert device.files("x") == ["x", "xx"]
    device.now += MAX_UNUSED_S + 1
    device.restart()
    assert device.files("x") == ["xx"]
