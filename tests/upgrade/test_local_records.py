"""The files that a release wrote outside the services' stores keep their effect.

They are an owner's records and spools, a queue of alerts, a tree model's constraints, and a run's
logs and best model. ``python -m tests.upgrade.test_local_records COMMIT`` records them with that
commit's code. Never change a recording.
"""

import json
import shutil
import sys
import tarfile
from contextlib import chdir, closing
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import numpy as np
import pytest
import roost.train as fl
from roost.boosting.constraints import inherit_constraints, store_constraints
from roost.boosting.settings import BoostingSettings
from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.chassis.alerts.settings import AlertSettings
from roost.client.projects.packing import Project, pack_project
from roost.proplet.adapters.activity import ActivityRecorder, read_activity
from roost.proplet.adapters.owner_alerts import CHANNELS_FILE, ProjectAnnouncer
from roost.proplet.adapters.streams.spool import Spool
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.runtimes.project.inbox import ProjectInbox
from roost.simulation import simulate
from roost.simulation.config import BEST_FOLDER
from roost.simulation.runs.device_logs import log_file, read_log
from roost.site.collection.declaration import CollectionDeclaration, CollectionFiles
from roost.site.device.dataset_removal import remove_dataset
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.owner_record import read_record
from roost.site.state_dir import StateDir
from roost.tables.collecting.inbox import Delivery, Inbox

from tests.proplet.adapters.test_spool import Link
from tests.support.package_index import write_files
from tests.support.releases import call_in_release
from tests.tables.test_analysis import store

FOLDER = Path(__file__).with_name("local_records")
T0 = 1_800_000_000.0
STATE, RUN = Path("state"), Path(".roost/runs/a")
DEVICE = LocalProplet("north", STATE, Path("tables/mounts.toml"), (), Path("tables"))
ALERTS = {"state_dir": Path("service"), "alert_command": "test -e online && cat >> received"}
COLLECTION = {
    "session": "0123456789abcdef", "topic": "room/#", "label": "state", "predict": "classes",
    "leave_out": ("id",), "ranges": {"heat": (0.0, 50.0)}, "max_rows": 900, "interval_s": 60.0,
    "forecast": "heat", "horizon": 2, "anomalies": True, "window": 4, "inputs": ("co2", "heat"),
}  # fmt: skip
ROWS = "".join(f"p{n // 2},{n % 7},{n % 3},{'yes' if n % 2 else 'no'}\n" for n in range(20))
TABLE = f"person,dose,zip,died\n{ROWS}"
TREES = {"schema": '{"output": {"classes": ["ok", "worn"]}}'}
CONSTRAINTS = {"monotone_constraints": {"heat": 1, "oil": -1}}
SCRIPT = """\
import numpy as np
import roost.train as fl

model = {"w": np.zeros(1)}
fl.evaluate(lambda: {"loss": abs(model["w"][0] - 1)}, samples=1000)
with fl.round(model, samples=1):
    model["w"] += 1
    print("weight", model["w"][0])
"""


def announce_projects():
    """Return the number of alerts that a new proplet sends about waiting projects."""
    announcer = ProjectAnnouncer(STATE, DEVICE.name, lambda: T0)
    with patch.object(AlertDispatcher, "send") as send:
        announcer.poll()
        announcer.stop()
    return send.call_count


def record_outage():
    times = iter([T0])
    ActivityRecorder(STATE, dict, lambda: next(times, T0 + 60), lambda: False).write()


def record_announcement():
    with TemporaryDirectory() as scratch:
        study = write_files(Path(scratch, "study"), {"main.py": "", "requirements.txt": ""})
        bundle = pack_project(Project(study), ["scans"], lambda _note: None).bundle
        inputs = write_files(Path(scratch, "inputs"), {"bundle": bundle})
        ProjectInbox(ProjectStore(STATE), tuple).receive(inputs, "deliver", "ada")
    (STATE / CHANNELS_FILE).write_text('{"alert_command": "true"}')
    assert announce_projects() == 1


def record_removal():
    store(DEVICE.data, TABLE, "died", id="person", leave_out={"zip"})
    (DEVICE.data / "t.csv").unlink()
    remove_dataset(DEVICE, "data", note="consent withdrawn")


def record_collection():
    files = CollectionFiles(DEVICE.data / "room")
    files.inbox.parent.mkdir()
    for file in (files.declaration, files.stopped):
        file.write_bytes(CollectionDeclaration(**COLLECTION).to_file())
    with closing(Inbox.open(Path("running/inbox.db"))) as inbox:
        inbox.add_to_spool([Delivery(b'{"heat": 20.5}')], [(b"\xff", "not JSON")])
        shutil.copytree("running", files.inbox.parent, dirs_exist_ok=True)  # as after a crash
    shutil.rmtree("running")


def record_stream():
    with closing(Spool(STATE / "spool/site.db", Link().session)) as spool, spool.attach("alarm"):
        spool.append("alarm", "alarms/north", [b"31.5", b"\xff\n"])


def record_alert():
    alerts = AlertDispatcher(AlertSettings(**ALERTS), lambda: T0)
    alerts.send("roof is offline")
    assert not alerts.attempt(*alerts.channels)


def record_constraints():
    metadata = store_constraints(TREES, BoostingSettings(**CONSTRAINTS))
    Path("trees.json").write_text(json.dumps(metadata))


def record_run():
    Path("train.py").write_text(SCRIPT)
    simulate("train.py", devices=1, rounds=3, name="a", evaluate_every=1, objective="min:loss")


def write_recording(release):
    file = FOLDER / f"{release}.tar.gz"
    file.parent.mkdir(exist_ok=True)
    with TemporaryDirectory() as folder, chdir(folder):
        for path in (STATE, DEVICE.data, ALERTS["state_dir"], Path("running")):
            path.mkdir()
        for record in (
            record_outage, record_announcement, record_removal, record_collection, record_stream,
            record_alert, record_constraints, record_run,
        ):  # fmt: skip
            record()
        with tarfile.open(file, "x:gz") as archive:
            for path in (STATE, DEVICE.data, "service", "trees.json", RUN / "logs", RUN / "best"):
                archive.add(path)


@pytest.fixture(params=sorted(FOLDER.glob("*")), ids=lambda file: file.name, autouse=True)
def _unpack(request, tmp_path, monkeypatch):
    with tarfile.open(request.param) as archive:
        archive.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path)


def test_an_outage_keeps_its_start():
    assert read_activity(STATE).offline_since == T0


def test_an_announced_project_is_not_announced_again():
    """PROJ-100."""
    assert announce_projects() == 0
    (STATE / "projects/announced.json").unlink()
    assert announce_projects() == 1


def test_a_removal_stays_in_the_owners_history():
    *_, entry = read_record(DEVICE)
    assert (entry.action, entry.subject, entry.note) == ("removed", "data", "consent withdrawn")


def test_a_removed_dataset_still_withholds_its_columns_from_the_next_import():
    table = store(DEVICE.data, TABLE, "died")
    assert ([column.name for column in table.features], table.people) == (["dose"], 10)


def test_a_running_or_stopped_collection_keeps_every_option():
    files = CollectionFiles(DEVICE.data / "room")
    for declaration in (files.read_declaration(), files.read_stopped()):
        assert declaration.model_dump(include=set(COLLECTION)) == COLLECTION


def test_spooled_readings_reach_the_inbox():
    """TABLE-043."""
    with closing(Inbox.open(CollectionFiles(DEVICE.data / "room").inbox)) as inbox:
        assert list(inbox.read(9).values()) == [b'{"heat": 20.5}']
        assert inbox.rejections() == [(b"\xff", "not JSON")]


def test_spooled_answers_are_delivered():
    """STREAM-005."""
    link = Link()
    with closing(Spool(STATE / "spool/site.db", link.session)) as spool:
        spool.resume()
        assert link.receive(2) == [b"31.5", b"\xff\n"]


def test_a_queued_alert_is_delivered_when_its_channel_recovers():
    alerts = AlertDispatcher(AlertSettings(**ALERTS), lambda: T0 + 60)
    assert [channel.for_s for channel in alerts.failing_channels()] == [60]
    Path("online").touch()
    assert alerts.attempt(*alerts.channels)
    assert Path("received").read_text() == "roof is offline\n"


def test_the_next_fit_inherits_the_constraints():
    """BOOST-012."""
    assert inherit_constraints({}, json.loads(Path("trees.json").read_text()), TREES) == CONSTRAINTS


def test_a_runs_log_is_read_by_round():
    """PROG-110."""
    lines = read_log(log_file(StateDir(RUN), "proplet-1"), 2)
    assert [line for line in lines if line.startswith("weight")] == ["weight 2.0"]


def test_a_runs_best_model_loads():
    fl.load(model := {"w": np.zeros(1)}, RUN / BEST_FOLDER / "train.safetensors")
    assert model["w"] == 1


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
