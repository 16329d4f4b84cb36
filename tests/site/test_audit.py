"""Attribution, the analyst's limits and the audit trail in the manager, and `roost audit`."""

import csv
import io
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.audit import AuditEntry
from roost.chassis.core import Decision, Started
from roost.chassis.received_message import ReceivedMessage
from roost.cli import app
from roost.client.errors import RoostError
from roost.manager.adapters.audit import audit
from roost.manager.core.bindings.forwarding import forwarded_copy
from roost.manager.core.events import RequestReceived
from roost.manager.core.handle import ManagerCore
from roost.site.accounts.user_changes import record_user_changes
from roost.site.accounts.users import BrokerUsers, Role, User
from roost.site.audit_report import AuditRow, read_audit
from roost.site.paths import SitePaths
from roost.site.state_dir import StateDir
from roost.wire.requester import Requester

from tests.manager.core.test_schedules import ClockedWorld
from tests.manager.world import EACH_BINDING, IMAGE, bindings_of
from tests.support.audit import ADA, BOB, CLEO, open_trail

SCHEDULE = {"cron": "* * * * *", "task": {"image": IMAGE, "proplet": "a", "mounts": ["beds?"]}}
SET = "tasks/schedules/job/set"


class AuditedCore(ManagerCore):
    """A manager's core whose decisions are audited, as the runner does."""

    trail: Any

    def handle(self, event: Any, view: Any) -> Decision:
        """Decide, and write the audit records."""
        decision, received = super().handle(event, view), None
        if isinstance(event, RequestReceived):
            received = ReceivedMessage(event.topic, event.payload, requester=event.requester)
        self.trail.write(audit(event, received, decision, view))
        return decision


class Site(ClockedWorld):
    """A manager with the devices a and b, and its audit trail."""

    folder: Path

    def send(self, user: Requester | None, topic: str, payload: Any = b"") -> None:
        """Send a request as a user."""
        self.receive(topic, payload, requester=user)

    def run(self, user: Requester | None, task_id: str, **fields: Any) -> None:
        """Launch a task as a user."""
        self.send(user, "tasks/launch", {"task_id": task_id, "image": IMAGE, **fields})

    def rows(self) -> list[AuditRow]:
        """Read the audit trail."""
        return read_audit(StateDir.at(self.folder))

    def requested_by(self) -> list[str | None]:
        """Take the start requests, and return the user in each."""
        return [body["task"].get("requested_by") for _, body in self.bodies("/start")]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    core = AuditedCore()
    world = Site(core)
    world.folder = tmp_path
    world.set_clock("2026-03-02T09:00:30+00:00")
    database, core.trail = open_trail(tmp_path, "manager", lambda: world.at)
    world.handle(Started(world.at))
    world.load(bindings_of(EACH_BINDING.replace("deadline_s", 'mounts = ["heart"]\ndeadline_s')))
    world.connect()
    for name in "ab":
        world.presence(name, slots=9, mounts=["heart"], runtimes=["wasm", "services"])
    world.wait(3)
    yield world
    database.close()


def job(id_: str, **fields: Any) -> dict[str, Any]:
    return {"id": id_, "devices": ["a", "b"], "image": IMAGE, "options": "", **fields}


def test_requester_is_taken_only_from_the_topic(site: Site) -> None:
    """A rerun is attributed to the user who requested the rerun (AUDIT-004)."""
    site.run(ADA, "t1", proplet="a", requested_by="cleo")
    site.run(BOB, "t1", proplet="a", requested_by="cleo")
    site.run(None, "t2", proplet="a", requested_by="cleo")
    site.send(BOB, "tasks/t1/rerun", {"task_id": "t3"})
    site.run(ADA, "t4", proplets=["a", "b"])
    assert site.requested_by() == ["ada", None, "bob", "ada", "ada"]
    assert site.state("t1")["launch"]["requested_by"] == "ada"
    assert [(row.user, row.action, row.subject, row.devices) for row in site.rows()] == [
        ("ada", "run task", "t1", ("a",)),
        ("anonymous", "run task", "t2", ("a",)),
        ("bob", "rerun task", "t3", ("a",)),
        ("ada", "run task", "t4", ("a", "b")),
    ]


def test_the_trail_has_data_and_outcomes_and_outlives_the_tasks(site: Site) -> None:
    """AUDIT-020, AUDIT-021."""
    site.send(ADA, "jobs/start", job("j", query={"column": "age"}))
    assert site.rows()[0].outcome == "unfinished"
    site.report("a", "j:a", 1, "succeeded")
    site.report("b", "j:b", 1, "failed", reason="data_refused")
    site.send(None, "tasks/j:a/resend")
    site.send(BOB, "jobs/start", {"id": "k"})
    site.at += 8 * 86_400
    site.restart()
    assert site.get("ended", "j:a") is None
    launch, rejected = site.rows()
    assert (launch.mounts, launch.devices) == (("heart",), ("a", "b"))
    assert (launch.outcome, launch.detail) == ("failed", "data_refused (1 of 2)")
    assert launch.request["query"] == {"column": "age"}
    assert (rejected.user, rejected.outcome) == ("bob", "rejected")
    assert rejected.detail.startswith("launch_")


def test_scheduled_runs_are_attributed_to_the_owner_after_a_restart(site: Site) -> None:
    """AUDIT-005."""
    site.send(ADA, SET, SCHEDULE)
    site.restart()
    site.connect()
    site.presence("a")
    site.wait(31)
    assert set(site.requested_by()) == {"ada"}
    assert json.loads(site.retained["tasks/schedules/job/state"])["requested_by"] == "ada"
    assert [(row.user, row.action, row.mounts) for row in site.rows()] == [
        ("ada", "set schedule", ("beds",)),
        ("ada", "scheduled run", ("beds",)),
    ]


SERVICE = {"task_id": "s", "image": IMAGE, "proplet": "a", "restart": "always"}


@pytest.mark.parametrize(
    ("topic", "payload"),
    [
        ("tasks/s/cancel", b""),
        ("tasks/s/discard", b""),
        ("tasks/launch", {**SERVICE, "args": ["2"], "update": {}}),
        (SET, {**SCHEDULE, "cron": "@daily"}),
        ("tasks/schedules/job/pause", b""),
        ("tasks/schedules/job/run", {"task_id": "now"}),
        ("tasks/schedules/job/remove", b""),
    ],
)
@pytest.mark.parametrize("allowed", [ADA, CLEO, None], ids=str)
def test_analysts_manage_only_their_own_tasks_and_schedules(
    site: Site, topic: str, payload: Any, allowed: Requester | None
) -> None:
    """AUDIT-011."""
    site.send(ADA, "tasks/launch", SERVICE)
    site.send(ADA, SET, SCHEDULE)
    before = dict(site.all("task")), dict(site.all("schedule"))
    site.send(BOB, topic, payload)
    assert (site.all("task"), site.all("schedule")) == before
    assert "analyst bob may not" in site.rows()[-1].detail
    site.send(allowed, topic, payload)
    assert site.logged_reasons("order.refused") == ["forbidden"]


@pytest.mark.parametrize(
    ("topic", "payload"),
    [
        ("workloads/reload", {"reload_id": "r"}),
        ("tasks/launch", {**SERVICE, "task_id": "roost-update"}),
        ("tasks/launch", {**SERVICE, "image": f"{IMAGE} program:roost-update"}),
        ("jobs/start", job("j", image="program:roost-update")),
        (SET, {**SCHEDULE, "task": {"image": "program:roost-update"}}),
    ],
)
def test_analysts_cannot_administer(site: Site, topic: str, payload: Any) -> None:
    """AUDIT-012."""
    site.send(ADA, topic, payload)
    assert not site.all("task")
    site.send(CLEO, topic, payload)
    assert site.logged_reasons("order.refused") == ["forbidden"]


def roost_audit(site: Site, capsys: pytest.CaptureFixture[str], *options: str) -> str:
    assert app.main(["audit", "--state", str(site.folder), *options]) == 0
    return capsys.readouterr().out


def test_launches_of_an_analysis_are_grouped_into_one_row(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    """Other users' launches stay separate, and a failed sum counts as a failure.

    AUDIT-021, AUDIT-025.
    """
    for user, id_ in ((ADA, "g1"), (ADA, "g2"), (BOB, "g3")):
        site.send(user, "jobs/start", job(id_, batch="g", description="glm y ~ age", query=id_))
        for name in "ab":
            site.report(name, f"{id_}:{name}", 1, "succeeded")
    database, sums = open_trail(site.folder, "sum-server", lambda: site.at + 1)
    sums.write([AuditEntry("secure sum", "g2", outcome="failed", detail="too few people")])
    database.close()
    _, ada, bob = (" ".join(line.split()[2:]) for line in roost_audit(site, capsys).splitlines())
    assert ada == (
        "ada launch jobs/start (+1) g heart a, b 1 succeeded, 1 failed glm y ~ age; too few people"
    )
    assert bob == "bob launch jobs/start g3 heart a, b succeeded glm y ~ age"
    assert "query=g2" in roost_audit(site, capsys, "--all")
    for options, expected in {
        ("--user", "bob"): ["g3"],
        ("--outcome", "failed"): ["g2"],
        ("--search", "G1"): ["g1"],
        ("--dataset", "heart", "--on", "b"): ["g1", "g2", "g3"],
        ("--dataset", "beds"): [],
        ("--on", "c"): [],
        ("--since", "1d"): [],
    }.items():
        lines = roost_audit(site, capsys, "--json", *options).splitlines()
        assert [json.loads(line)["subject"] for line in lines] == expected


def test_cancelling_an_analysis_adds_a_row_only_for_another_user(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    """AUDIT-025."""
    site.send(ADA, "jobs/start", job("g1", batch="g"))
    for user, task_id in ((ADA, "g1:a"), (CLEO, "g1:b")):
        site.send(user, f"tasks/{task_id}/cancel")
    lines = [line.split()[2:6] for line in roost_audit(site, capsys).splitlines()[1:]]
    assert lines == [["ada", "launch", "jobs/start", "(+1)"], ["cleo", "cancel", "task", "g1:b"]]


def test_exports_hold_no_formulas_or_control_characters(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    """AUDIT-025."""
    site.send(ADA, "jobs/start", job("j", batch="=1+1", description="a;=2+2\n\x1b[8mhidden"))
    text = roost_audit(site, capsys, "--csv")
    (row,) = csv.DictReader(io.StringIO(text))
    assert (row["user"], row["batch"], row["devices"]) == ("ada", "'=1+1", "a b")
    assert ";=" not in text
    assert "a;=2+2  [8mhidden" in roost_audit(site, capsys)


def test_a_folder_without_a_trail_is_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert app.main(["audit", "--state", str(tmp_path)]) == 2
    assert "no audit trail" in capsys.readouterr().err


@pytest.mark.parametrize("topic", ["tasks/launch", "tasks/by/+/+/tasks/launch"])
def test_a_stream_cannot_read_requests(site: Site, topic: str) -> None:
    """A launch request holds the values of environment variables, under any name."""
    site.run(ADA, "t", proplet="a", restart="always", stream={"topics": [topic], "to": "out"})
    assert "reserved for Roost" in site.rows()[0].detail


@pytest.mark.parametrize("topic", ["tasks/by/administrator/cleo/tasks/launch", "tasks/launch"])
def test_output_to_a_request_topic_is_rejected_for_tasks_and_schedules(
    site: Site, topic: str
) -> None:
    """AUDIT-003."""
    outputs = [{"file": "out", "topic": topic}]
    site.run(ADA, "t", outputs=outputs)
    site.send(ADA, SET, {"cron": "@daily", "task": {"image": IMAGE, "outputs": outputs}})
    assert ["reserved for Roost" in row.detail for row in site.rows()] == [True, True]


def test_a_forward_drops_the_senders_label() -> None:
    """A device's output may be forwarded to a launch topic (AUDIT-007)."""
    labeled = ReceivedMessage("alarms/a", properties=(("sent-by", "operator"),))
    assert forwarded_copy(labeled, "jobs/start").properties == (("source-topic", "alarms/a"),)


def test_user_changes_are_listed(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """A damaged line is reported, but does not block a revocation (AUDIT-026)."""
    paths = SitePaths(site.folder / "broker")
    paths.root.mkdir()
    roles = {"ada": Role.ANALYST, "p1": Role.DEVICE, "manager": Role.SERVICE}
    users = BrokerUsers({name: User(name, role, "x") for name, role in roles.items()})
    record_user_changes(paths, BrokerUsers(), users, 1)
    record_user_changes(paths, users, users.with_password("ada", "y"), 2)
    record_user_changes(paths, users, users.without("ada"), 3)
    assert [(row.user, row.action, row.subject, row.request["role"]) for row in site.rows()] == [
        ("server", "add user", "ada", "analyst"),
        ("server", "enroll device", "p1", "device"),
        ("server", "revoke user", "ada", "analyst"),
    ]
    assert len(read_audit(StateDir.at(site.folder), since=2)) == 1
    paths.user_changes.write_bytes(b"old\n\xff")
    monkeypatch.setattr("roost.site.accounts.user_changes.MAX_CHANGES", 2)
    record_user_changes(paths, users, users.without("p1"), 4)
    assert len(paths.user_changes.read_bytes().splitlines()) == 2
    with pytest.raises(RoostError, match=r"line 1 of .* is damaged"):
        site.rows()
