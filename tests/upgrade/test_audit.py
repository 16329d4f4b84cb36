"""Recorded audit trails, requesters and roles are still read.

``python -m tests.upgrade.test_audit 2`` records today's formats. Recorded files stay.
"""

import json
import shutil
import sqlite3
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
from roost.chassis.audit import AuditEntry, AuditOutcome, AuditTask
from roost.chassis.storage.serialization import Serializer
from roost.coordinator.core.events import RoundRequested
from roost.coordinator.core.handle import CoordinatorCore
from roost.dashboard.adapters.credentials import Credentials
from roost.manager.core.handle import ManagerCore
from roost.protocol.round.messages import RoundStart
from roost.site.accounts.dashboard_users import update_dashboard
from roost.site.accounts.user_changes import read_user_changes
from roost.site.accounts.users import BrokerUsers, Role, User
from roost.site.audit_report import read_audit
from roost.site.paths import SitePaths
from roost.site.state_dir import StateDir

from tests.coordinator.core.test_attribution import ADA_START_TOPIC, start_experiment_as
from tests.coordinator.core.test_experiments import connected_world
from tests.coordinator.world import sha
from tests.manager.world import IMAGE, make_world
from tests.support.audit import ADA, open_trail
from tests.upgrade.test_waiting_states import migrate

FOLDER = Path(__file__).parent / "audit"
PEOPLE = Path(__file__).parent / "people"
SERIALIZER = Serializer({**CoordinatorCore.kinds, **ManagerCore.kinds}, ())
NOW = 1_000_000.0


def record(file: Path) -> None:
    """Record the states of Ada's task, schedule, experiment and round, a trail, and two users."""
    manager, coordinator = make_world(), connected_world()
    manager.receive("tasks/launch", {"task_id": "t", "image": IMAGE}, requester=ADA)
    schedule = {"cron": "@daily", "task": {"image": IMAGE}}
    manager.receive("tasks/schedules/s/set", schedule, requester=ADA)
    start_experiment_as(coordinator, ADA)
    text = coordinator.published_on(ADA_START_TOPIC)[0].decode()
    start = RoundStart.decode(text.encode())
    coordinator.handle(RoundRequested(coordinator.now, start, text, sha(text), ADA))
    states = {
        "task": manager.get("task", "t"),
        "schedule": manager.get("schedule", "s"),
        "experiment": coordinator.states.get("experiment", "e"),
        "round": coordinator.round("e:0001"),
    }
    with tempfile.TemporaryDirectory() as folder:
        database, trail = open_trail(Path(folder), "manager", lambda: NOW)
        entry = AuditEntry("run task", "t", "ada", "analyst", request="{}", mounts="a b", key="k")
        trail.write([entry, AuditTask("k", "t", "p1", "unfinished")])
        statements = list(database.iterdump())
        database.close()
    roles = (Role.ADMINISTRATOR, Role.ANALYST)
    recorded = {
        "states": {
            kind: json.loads(SERIALIZER.dump_state((kind, ""), state))
            for kind, state in states.items()
        },
        "trail": statements,
        "users": json.loads(BrokerUsers({r: User(r.value, r, "x") for r in roles}).dump()),
    }
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(recorded, indent=1) + "\n")


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def test_recorded_formats_are_read(file: Path, tmp_path: Path) -> None:
    """An entry of an earlier process still gets its outcome (AUDIT-005, AUDIT-022, WIRE-045)."""
    recorded = json.loads(file.read_text())
    states = {
        kind: SERIALIZER.load_state(kind, json.dumps(migrate(kind, body)).encode())
        for kind, body in recorded["states"].items()
    }
    assert states.pop("task").launch.requested_by == "ada"
    assert states.pop("round").origin.requester == ADA
    assert {state.requester for state in states.values()} == {ADA}
    users = BrokerUsers.parse(json.dumps(recorded["users"]))
    assert users.names_with_role(Role.ANALYST) == ["analyst"]
    (tmp_path / "manager").mkdir()
    with closing(sqlite3.connect(tmp_path / "manager" / "state.sqlite")) as database:
        database.executescript("\n".join(recorded["trail"]))
    database, trail = open_trail(tmp_path, "manager", lambda: NOW)
    trail.write([AuditOutcome("k", "failed")])
    database.close()
    (row,) = read_audit(StateDir.at(tmp_path))
    assert (row.user, row.mounts, row.devices, row.outcome) == (
        "ada",
        ("a", "b"),
        ("p1",),
        "failed",
    )


@pytest.mark.parametrize("recorded", sorted(PEOPLE.iterdir()), ids=lambda path: path.name)
def test_recorded_user_files_are_read(recorded: Path, tmp_path: Path) -> None:
    """A revocation still reaches the dashboard's copy of the list (AUDIT-014, AUDIT-026)."""
    state = shutil.copytree(recorded, tmp_path / "state")
    paths, credentials = (
        SitePaths(state / "broker"),
        Credentials(None, state / "dashboard/users.json"),
    )
    caller = credentials.by_token("example")
    assert caller is not None
    assert caller.requester == ADA
    update_dashboard(paths, BrokerUsers())
    assert credentials.by_token("example") is None
    (change,) = read_user_changes(paths)
    assert (change.at, change.entry.action, change.entry.subject) == (NOW, "add user", "ada")


def test_a_released_state_file_has_an_empty_trail(tmp_path: Path) -> None:
    (tmp_path / "manager").mkdir()
    with closing(sqlite3.connect(tmp_path / "manager" / "state.sqlite")) as database:
        database.execute("CREATE TABLE entities (kind TEXT)")
    assert read_audit(StateDir.at(tmp_path)) == []


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
