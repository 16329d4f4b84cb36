"""The lasting faults of a collection, and which of them leave the device (STREAM-042)."""

import json
import threading
from contextlib import ExitStack

import pytest
from roost.proplet.adapters.input_faults import faults_file, find_input_faults
from roost.proplet.adapters.streams.stdio_lines import StreamStats
from roost.proplet.core.data_grants import DataAccessGrant
from roost.proplet.core.mount_rules import MountRules
from roost.site.collection import faults
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.collection.faults import FaultWatch
from roost.site.collection.sidecar import CollectionSidecar
from roost.tables.collecting.assembler import Assembler, Message
from roost.tables.collecting.sample_declaration import SampleDeclaration
from roost.tables.mappings.stored_mapping import mapping_file

from tests.support.ports import free_port
from tests.support.waiting import wait_until

DECLARED = CollectionDeclaration(topic="pump/#", label="state")
SAMPLES = {
    "inputs": {
        name: {"topic": "pump/data", "path": name, "hold_s": 0} for name in ("flow", "heat")
    },
    "trigger": "pump/data",
    "id": "n",
    "label": {"name": "state", "topic": "pump/state", "path": "state", "id": "n"},
}
FLOW_MISSING = [("input_missing", "flow")]


class _Device:
    """A collection with a simulated clock, whose owner allows reports."""

    def __init__(self, folder):
        self.files, self.broker = CollectionFiles(folder / "pump"), folder / "local-broker.toml"
        self.files.inbox.parent.mkdir()
        self.files.declaration.write_bytes(DECLARED.to_file())
        self.broker.write_text('url = "mqtt://127.0.0.1:1"\nreports = true\n')
        self.assembler, self.now, self.number = (
            Assembler(SampleDeclaration.from_json(SAMPLES)),
            1,
            0,
        )
        self.restart()

    def restart(self):
        self.watch = FaultWatch(self.files, lambda: self.now, lambda: self.now)
        self.wait(0)

    def wait(self, seconds, **state):
        self.now += seconds
        healthy = {"is_connected": True, "is_stalled": False}
        self.watch.check(self.assembler, **healthy | state)

    def feed(self, count, step_s=60, key="flow", label_offset=0):
        for _ in range(count):
            self.number += 1
            reading = {"n": self.number, key: 24.5, "heat": 7}
            label = {"n": self.number + label_offset, "state": "ok"}
            for topic, body in (("pump/data", reading), ("pump/state", label)):
                self.assembler.receive(Message(topic, json.dumps(body).encode(), self.now))
            self.wait(step_s)

    def report(self, rules=None, is_down=None):
        found = find_input_faults(self.broker.parent, self.broker, rules or MountRules(), is_down)
        return [(fault.code, *fault.inputs) for fault in found]


@pytest.fixture
def device(tmp_path):
    return _Device(tmp_path)


@pytest.mark.parametrize(("count", "step_s"), [(11, 60), (150, 0.5)])
def test_a_renamed_key_is_a_fault_across_a_restart_until_a_value_arrives(device, count, step_s):
    device.feed(count // 2, step_s, key="flow_rate")
    device.feed(1, step_s)
    device.feed(count // 2 + 1, step_s, key="flow_rate")
    assert not faults_file(device.files.declaration).exists()
    device.feed(count // 2, step_s, key="flow_rate")
    assert device.report() == FLOW_MISSING
    assert "24.5" not in faults_file(device.files.declaration).read_text()
    device.restart()
    assert device.report() == FLOW_MISSING
    device.feed(1)
    assert device.report() == []


def test_removing_the_input_from_the_declaration_ends_its_fault(device):
    device.feed(11, key="flow_rate")
    edited = SAMPLES | {"inputs": {"heat": SAMPLES["inputs"]["heat"]}}
    device.assembler = device.assembler.with_declaration(SampleDeclaration.from_json(edited))
    device.restart()
    assert device.report() == []


def test_labels_without_samples_are_a_fault_until_one_matches(device):
    device.feed(30, label_offset=1)  # Each label precedes its sample.
    assert device.report() == []
    device.feed(13, label_offset=1000)
    assert device.report() == [("labels_unmatched",)]
    device.feed(1)
    assert device.report() == []


def test_silence_is_a_fault_unless_the_feed_is_known_to_pause(device):
    for expected in ([("input_missing",)], []):
        device.feed(1)
        device.restart()
        device.wait(12 * 3600)
        assert device.report() == expected
    device.wait(25 * 3600)
    assert device.report() == [("input_missing",)]


def test_an_outage_raises_the_silence_limit_for_two_weeks_only(device):
    device.feed(1)
    device.wait(86_400)
    for expected in ([], [("input_missing",)]):
        device.feed(1)
        device.feed(16, step_s=12 * 3600)  # Nights justify a limit of 36 hours.
        device.restart()
        device.wait(35 * 3600)
        assert device.report() == []
        device.wait(2 * 3600)
        assert device.report() == expected
        device.restart()


def test_only_the_broker_s_outage_leaves_without_the_owner_s_consent(device):
    device.feed(11, key="flow_rate")
    summed = DataAccessGrant("pump", frozenset({"*"}), (), sum_of=3)
    assert device.report(MountRules((summed,))) == device.report(MountRules(broken="typo")) == []
    device.broker.write_text('url = "mqtt://127.0.0.1:1"\n')
    device.wait(5, is_connected=False, is_stalled=True)
    assert device.report() == []
    device.wait(5, is_connected=False)
    assert (device.report(), device.report(is_down=False)) == ([("local_broker_down",)], [])
    device.wait(1)
    assert (device.report(), device.report(is_down=True)) == ([], [("local_broker_down",)])


def test_the_sidecar_lists_a_dead_broker_and_a_refused_edit(device, monkeypatch):
    monkeypatch.setattr(faults, "BROKER_GRACE_S", 0)
    device.broker.write_text(f'url = "mqtt://127.0.0.1:{free_port()}"\nreports = true\n')
    mapping_file(device.files.folder).write_text(json.dumps({"samples": {"inputs": 3}}))
    sidecar = CollectionSidecar(device.files, DECLARED)
    thread = threading.Thread(target=sidecar.run, args=[device.broker])
    with ExitStack() as stack:
        thread.start()
        stack.callback(thread.join)
        stack.callback(sidecar.stopping.set)
        wait_until(lambda: device.report() == [("local_broker_down",), ("declaration_refused",)])


def test_answers_that_name_missing_inputs_are_counted():
    """STREAM-008."""
    stats = StreamStats()
    for line in (b'{"class":"ok","missing":["flow"]}', b'{"class":"ok"}', b'{"missing":[]}'):
        stats.count_stdout_line(line)
    assert stats.to_progress()["incomplete_lines"] == 1


def _forecast(device):
    samples = SAMPLES | {"label": {"input": "flow", "horizon": 2}, "window": 6, "max_gap_s": 200}
    device.assembler = Assembler(SampleDeclaration.from_json(samples))
    device.restart()
    device.feed(8)


@pytest.mark.parametrize("run_length", [1, 7], ids=["no window", "no future value"])
def test_gaps_that_interrupt_every_window_are_a_fault_until_one_completes(device, run_length):
    _forecast(device)
    for _ in range(9):
        device.wait(200)
        device.feed(run_length)
    assert device.report() == [("collection_stalled",)]
    device.restart()
    device.wait(200)
    device.feed(7)
    assert device.report() == [("collection_stalled",)]
    device.feed(1)
    assert device.report() == []


def test_a_few_gaps_are_no_fault(device):
    _forecast(device)
    for _ in range(5):
        device.wait(200)
        device.feed(7)
        assert device.report() == []
