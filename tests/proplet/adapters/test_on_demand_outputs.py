"""Large outputs that are served from the device: rules, restarts, progress and disk use."""

import random
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import ResendRequested
from roost.agent.task import DataAccess
from roost.chassis.transfer import file_publisher
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.chassis.transfer.server import BlobServer
from roost.proplet.adapters import stored_outputs
from roost.proplet.adapters.data.mounts import Mounts
from roost.proplet.adapters.data.rules_file import MountRulesFile
from roost.proplet.adapters.logs.egress_log import EgressRecord
from roost.proplet.adapters.output_publisher import OutputPublisher
from roost.proplet.adapters.stored_outputs import READ_GRACE_S, StoredOutputs
from roost.proplet.adapters.task_folders import AttemptFolder, TaskFolders
from roost.proplet.adapters.transfer_progress import TransferMeter
from roost.proplet.core.effects import Sweep
from roost.proplet.file_names import RULES_FILE_NAME
from roost.protocol.task.request import TaskOutput, TaskSpec
from roost.wire.blob import INLINE_LIMIT, Manifest

from tests.proplet.sums import make_masker
from tests.support.memory_broker import MemoryBroker, MemoryTransport

from .test_private_data import allow

BODY = random.Random(1).randbytes(INLINE_LIMIT + 500_000)
SPEC = TaskSpec(image="program:x", outputs=(TaskOutput(file="f", topic="to", on_demand=True),))
EFFECT = SendOutputs("t:1", 1, SPEC, 9999.0, DataAccess(("attic",), "program:x"))
RULE = ("attic", ["program:x"], ["to", "blobs/p1/#"])


class Device:
    """One process of a proplet, with a finished attempt of a program that stays loaded."""

    def __init__(self, root: Path) -> None:
        self.now, self.data = 0.0, root / "data"
        (self.data / "attic").mkdir(parents=True, exist_ok=True)
        broker, self.transport = MemoryBroker(), MemoryTransport()
        own, reader = broker.session(), broker.session()
        own.start()
        reader.start()
        self.server, self.reader = BlobServer(own), RetainedFetcher(reader)
        self.posted: list[Any] = []
        self.logged: list[EgressRecord] = []
        self.stored = StoredOutputs(self.clock, self.posted.append, TransferMeter(self.clock))
        folders = TaskFolders(root / "tasks")
        self.outputs = OutputPublisher(
            "p1",
            folders,
            Mounts(self.data, MountRulesFile(self.data / RULES_FILE_NAME, is_trusted=lambda: True)),
            FilePublisher(
                self.transport, folders.blob_lists, server=self.server, on_demand_above=0
            ),
            self.clock,
            make_masker(root, self.transport),
            self.logged.append,
            self.stored,
            stays_loaded=lambda _image: True,
        )
        self.folder = folders.attempt("t:1", 1)
        self.file = self.folder.out / "f"
        if not self.folder.root.exists():
            self.folder.out.mkdir(parents=True)
            self.file.write_bytes(BODY)

    def clock(self) -> float:
        """Return the simulated time."""
        return self.now

    def send(self) -> Manifest:
        """Send the output, and return its manifest."""
        [sent] = self.outputs.send(EFFECT)
        assert sent.refused is None
        return Manifest.decode(next(m for m in self.transport.sent if m.topic == "to").payload)

    def read(self, manifest: Manifest) -> bytes:
        """Request and verify an output."""
        return bytes(self.reader.fetch_bytes(manifest, 10.0))

    def report_position(self, done: int) -> None:
        """Report a reader's position, as the blob server does."""
        [offer] = self.server._offers["p1"].values()
        assert offer.progress is not None
        offer.progress(done, len(BODY))


@pytest.fixture
def device(tmp_path: Path) -> Device:
    """Return a device without data rules."""
    return Device(tmp_path)


def test_an_output_is_served_without_a_copy_until_discarded(device: Device) -> None:
    """The broker gets only manifests, and the egress log has the size (TASK-243)."""
    manifest = device.send()
    assert max(len(message.payload) for message in device.transport.sent) < 1000
    assert device.file.stat().st_nlink == 2
    assert [record.bytes for record in device.logged] == [len(BODY)]
    assert device.read(manifest) == BODY
    device.outputs.discard(Discard("t:1", 2))
    assert (device.server.offered(), device.folder.root.exists()) == ([], False)
    assert [event.tasks for event in device.posted] == [("t:1",), ()]


def test_an_output_is_unread_until_shortly_after_its_last_byte(device: Device) -> None:
    """A reader that requests a piece again makes it unread again (TASK-245)."""
    device.send()
    device.report_position(len(BODY))
    assert device.stored.has_unread
    device.now += READ_GRACE_S
    device.outputs.review_served()
    assert (device.stored.has_unread, device.posted[-1].tasks) == (False, ())
    device.report_position(1000)
    assert device.stored.has_unread


def test_a_restart_serves_the_output_again_without_hashing(
    device: Device, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is resent, so nothing is served before the rules are checked (TASK-243)."""
    manifest = device.send()
    monkeypatch.setattr(file_publisher, "build_manifest", Mock(side_effect=AssertionError))
    restarted = Device(tmp_path)
    events = restarted.outputs.sweep(Sweep((("t:1", 1),)), [restarted.folder])
    assert (events, restarted.server.offered()) == ([ResendRequested(0.0, "t:1")], [])
    assert restarted.send() == manifest
    assert restarted.read(manifest) == BODY


def test_a_program_cannot_redirect_a_served_output(device: Device, tmp_path: Path) -> None:
    """Replacing the file with a link to another one has no effect (TASK-246)."""
    manifest = device.send()
    (tmp_path / "secret").write_bytes(bytes(len(BODY)))
    device.file.unlink()
    device.file.symlink_to(tmp_path / "secret")
    assert device.read(manifest) == BODY


def test_a_program_cannot_change_an_output_from_guarded_data(device: Device) -> None:
    """Writes through its open descriptor reach neither readers nor resends (TASK-246)."""
    allow(device.data, RULE)
    with device.file.open("r+b", buffering=0) as kept_open:
        manifest = device.send()
        kept_open.write(b"more private data")
    device.send()
    assert device.server.offered() == [manifest]
    assert device.read(manifest) == BODY
    assert not device.file.exists()


def test_the_rules_must_cover_the_blob_topics(device: Device) -> None:
    """Otherwise nothing is offered or sent, and only the refusal is logged (TASK-246)."""
    allow(device.data, ("attic", ["program:x"], ["to"]))
    [sent] = device.outputs.send(EFFECT)
    assert "may not publish to blobs/p1/#" in sent.refused.message
    assert device.server.offered() == device.transport.sent == []
    assert [record.what for record in device.logged] == ["refusal"]
    assert not device.stored.has_unread


@pytest.mark.parametrize(
    "rule", [("attic", ["program:y"], ["#"]), ("attic", ["program:x"], ["to"])]
)
def test_a_revoked_permission_ends_the_transfer(device: Device, rule: Any) -> None:
    """The rules are rechecked for as long as an output is served (TASK-246)."""
    allow(device.data, RULE)
    manifest = device.send()
    device.outputs.review_served()
    assert device.server.offered() == [manifest]
    allow(device.data, rule)
    device.outputs.review_served()
    assert (device.server.offered(), device.stored.has_unread) == ([], False)


@pytest.mark.parametrize("reports", [True, False])
def test_upload_progress_needs_the_permission_to_report(device: Device, *, reports: bool) -> None:
    """The size of an output from guarded data is a detail that may be withheld (TASK-244)."""
    allow(device.data, RULE, more=f"reports = {str(reports).lower()}")
    device.send()
    device.report_position(1000)
    device.now += 2
    device.stored.meter.measure()
    assert [report.bytes for report in device.stored.meter.current] == ([1000] if reports else [])


def test_read_outputs_are_evicted_before_unread_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stored outputs take at most as much space as is free, but the newest stays (TASK-247)."""
    monkeypatch.setattr(stored_outputs, "MIN_STORED_BYTES", 0)
    stored = StoredOutputs(lambda: 0.0)
    unread, read, newest = (AttemptFolder(Path(name)) for name in "abc")
    for folder in (unread, read, newest):
        stored.record_size(folder, folder.root.name, 100)
    stored.begin_serving(unread, "a", "f", lambda: None)
    assert stored.find_excess(300, keep=newest) == []
    assert stored.find_excess(100, keep=newest) == [read]
    assert stored.find_excess(0, keep=newest) == [read, unread]


def test_listing_attempts_skips_a_task_that_was_just_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: withdrawing one task's blobs failed while another task was being discarded."""
    folders, list_folder = TaskFolders(tmp_path), Path.iterdir
    removed, remaining = folders.attempt("a", 1), folders.attempt("b", 1)
    for attempt in (removed, remaining):
        attempt.root.mkdir(parents=True)

    def remove_then_list(folder: Path) -> Any:
        if folder == removed.root.parent:
            removed.root.rmdir()
            folder.rmdir()
        return list_folder(folder)

    monkeypatch.setattr(Path, "iterdir", remove_then_list)
    assert list(folders.all_attempts()) == [remaining]
