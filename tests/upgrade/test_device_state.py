"""The small records that a release left on real and simulated devices keep their effect.

``python -m tests.upgrade.test_device_state COMMIT`` records them with that commit's code. Never
change a recording.
"""

import json
import shutil
import sqlite3
import sys
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import pytest
from roost.agent.events import GuestEnded
from roost.chassis.core import Connected, Started
from roost.client.projects.packing import Project, pack_project
from roost.coordinator.core.model.ancestry import Ancestry
from roost.projects.bundle import read_bundle
from roost.proplet.runtimes.program.project_records import Approval, Decisions, Extension
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.runtimes.project.inbox import ProjectInbox
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason, Usage
from roost.simulation.isolation.copy_plan import Entry, EntryKind
from roost.simulation.isolation.folder_copies import FolderCopy
from roost.tables.collecting.inbox import Inbox
from roost.tables.collecting.message_values import Message
from roost.tables.collecting.sample_declaration import SampleDeclaration
from roost.tables.collecting.sample_feed import SampleFeed

from tests.proplet.core.test_services import JOB, ServiceHarness
from tests.support.package_index import write_files
from tests.support.releases import call_in_release
from tests.train.device import PROPLET, ScriptTask
from tests.train.in_process import trainer_for

from .test_waiting_states import dump, load

FOLDER = Path(__file__).with_name("device_state")
T0 = 1_800_000_000
SCRIPT = """\
import random

noise = random.Random(0)
with fl.round(model, samples=1):
    noise.random()
"""


def run_script(folder, number):
    """Run round 1 or 2 of a script whose generator starts over in every round."""
    history = Ancestry() if number == 1 else Ancestry().extended("e:0001", [PROPLET], [])
    model, label = {"w": np.zeros(1)}, {"roost_ancestry": history.encode()}
    task = ScriptTask(
        folder / f"e{number}", model, number, metadata=label, env={"ROUND_ID": f"e:000{number}"}
    )
    variables = {"__name__": "__main__", "fl": trainer_for(task), "model": model}
    with suppress(SystemExit):
        exec(compile(SCRIPT, str(folder / "train.py"), "exec"), variables)


def copy_study(folder):
    """Return a simulated device's copy of the folder `/study`, which has two files."""
    write_files(folder, {"original": "text"})
    file = Entry(EntryKind.FILE, str(folder / "original"))
    layout = {"/study": Entry(EntryKind.FOLDER), "/study/cache": file, "/study/data": file}
    return FolderCopy(folder / "copy", layout)


def record_failed_job(target):
    device = ServiceHarness()
    device.handle(Connected(device.at, 1))
    device.start("job", JOB)
    outcome = AttemptOutcome(FailureReason.EXIT_CODE, usage=Usage(wall_s=2.0, queue_s=7.0))
    device.handle(GuestEnded(device.at, "job", 1, outcome))
    (target / "proplet.json").write_text(json.dumps(dump(device.core, device)) + "\n")


def record_projects(target, scratch):
    """Deliver the same code for two datasets."""
    project = Project(write_files(scratch / "study", {"main.py": "", "requirements.txt": ""}))
    inbox = ProjectInbox(ProjectStore(scratch), tuple)
    for dataset in ("scans", "follow-up"):
        bundle = pack_project(project, [dataset], print).bundle
        inbox.receive(write_files(scratch / "inputs", {"bundle": bundle}), "deliver", "ada")
    shutil.copytree(scratch / "projects", target / "projects")


def record_advanced_objects(target, scratch):
    run_script(scratch, 1)
    shutil.copy(scratch / PROPLET / "m.advanced", target)


def record_deletion(target, scratch):
    copy, changes = copy_study(scratch), scratch / "changes"
    copy.load(changes)
    (copy.root / "study/cache").unlink()
    copy.save()
    links = {str(link.relative_to(changes)): str(link.readlink()) for link in changes.glob("*/*")}
    (target / "links.json").write_text(json.dumps(links) + "\n")


def record_journal(target, scratch):
    """Checkpoint two readings whose window a gap interrupted, and journal two queued ones."""
    inputs = {"heat": {"topic": "r/heat"}}
    document = {"inputs": inputs, "window": 2, "max_gap_s": 90, "label": {"input": "heat"}}
    with closing(Inbox.open(scratch / "inbox.db")) as inbox:
        feed = SampleFeed(inbox)
        feed.follow(SampleDeclaration.from_json({**document, "trigger": "r/heat"}))
        for seconds in (0, 60, 300):
            feed.receive(Message("r/heat", b"20", T0 + seconds))
        feed.commit(checkpoint=True)
        for heat in (b"21", b"22"):
            feed.receive(Message("r/heat", heat, T0 + 1000, is_queued=True))
        feed.commit()
        (target / "inbox.sql").write_text("\n".join(inbox.database.iterdump()) + "\n")


def write_recording(release):
    (target := FOLDER / release).mkdir(parents=True)
    record_failed_job(target)
    for record in (record_projects, record_advanced_objects, record_deletion, record_journal):
        with TemporaryDirectory() as scratch:
            record(target, Path(scratch))


@pytest.fixture(params=sorted(FOLDER.glob("*")), ids=lambda path: path.name)
def recorded(request):
    return request.param


def test_a_finished_job_is_reported_again_with_its_time_in_the_queue(recorded):
    device, states = ServiceHarness(), json.loads((recorded / "proplet.json").read_text())
    device.states = {(kind, id_): state for kind, id_, state in load(device.core, states)}
    device.handle(Started(device.at))
    device.handle(Connected(device.at, 1))
    assert device.said[-1]["usage"] == {"wall_s": 2.0, "queue_s": 7.0}


def test_an_extended_approval_covers_a_project_that_was_already_received(recorded):
    """PROJ-015. Today's digest of the code must equal the stored one."""
    store = ProjectStore(recorded)
    digests = {record.datasets: digest for digest, record in store.records().items()}
    approved, waiting = digests["scans",], digests["follow-up",]
    code = read_bundle(store.bundle_file(approved), approved).code_digest
    extension = Extension(code=code, datasets=("follow-up", "scans"))
    decisions = Decisions(approved={approved: Approval()}, extensions={approved: extension})
    assert decisions.approval_of(waiting, store.records()[waiting]) == Approval()


def test_a_generator_that_repeats_the_recorded_round_is_reported(recorded, tmp_path, capsys):
    """CSTATE-003."""
    (tmp_path / PROPLET).mkdir()
    shutil.copy(recorded / "m.advanced", tmp_path / PROPLET)
    run_script(tmp_path, 2)
    assert "generator `noise`" in capsys.readouterr().out


def test_a_file_that_a_simulated_device_deleted_stays_deleted(recorded, tmp_path):
    for name, target in json.loads((recorded / "links.json").read_text()).items():
        (link := tmp_path / "changes" / name).parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(target)
    copy = copy_study(tmp_path)
    copy.load(tmp_path / "changes")
    assert [path.name for path in (copy.root / "study").iterdir()] == ["data"]


def test_a_journal_keeps_its_interrupted_count_and_its_queued_readings(recorded, tmp_path):
    """TABLE-055, TABLE-056. Queued readings have no known time, so they are in no window."""
    with closing(sqlite3.connect(tmp_path / "inbox.db")) as database:
        database.executescript((recorded / "inbox.sql").read_text())
    with closing(Inbox.open(tmp_path / "inbox.db")) as inbox:
        counts = SampleFeed(inbox).assembler.counts
    # The checkpoint has two interrupted readings, and the outage interrupts the third.
    assert (counts["interrupted"], counts["untimed"]) == (2 + 1, 2)


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
