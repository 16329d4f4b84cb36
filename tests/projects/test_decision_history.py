"""An owner's decisions are a history, whichever command or function makes them."""

import csv
import gc
import json
import stat

import pytest
from roost.client.errors import UsageError
from roost.proplet.adapters.logs.egress_log import EgressLog, EgressRecord
from roost.site.device import project_decisions
from roost.site.device.decision_history import HISTORY_FILE_NAME
from roost.site.device.owner_record import FOUND
from roost.site.device.project_approvals import find_devices
from roost.site.state_dir import StateDir

pytestmark = pytest.mark.system
ALLOW = ("data", "allow", "--dataset", "cohort", "--on", "clinic", "--training")


def history(roost, *fields):
    result = roost("data", "history", "--json")
    assert result.code == 0, result.err
    rows = map(json.loads, result.out.splitlines())
    return [tuple(row[field] for field in fields) for row in rows]


@pytest.fixture
def projects(device):
    (found,) = find_devices(StateDir.at(device.root / ".roost"), "clinic", None)
    return found


def test_a_withdrawal_does_not_erase_the_approval(roost, device):
    """OWNER-010, OWNER-013."""
    first = device.send({"main.py": "print(1)"})
    assert roost("program", "approve", first, "--note", "ethics vote 12").code == 0
    second = device.send({"main.py": "print(2)"})
    assert roost("program", "remove", "study", "--note", "study ended").code == 0
    assert history(roost, "action", "subject", "digest", "note") == [
        ("approved", "study", f"sha256:{first}", "ethics vote 12"),
        ("withdrawn", "study", f"sha256:{first}", "study ended"),
        ("rejected", "study", f"sha256:{second}", "study ended"),
    ]
    assert all(time and user not in (None, FOUND) for time, user in history(roost, "time", "user"))
    device.state(first)
    lines = roost("program", "list").out.splitlines()
    assert "withdrawn" in next(line for line in lines if first[:8] in line)
    assert "rejected" in next(line for line in lines if second[:8] in line)


def test_the_note_of_a_rejected_command_is_not_stored_with_the_next_decision(roost, device):
    """A usage error discards the note, even if the process runs further commands."""
    digest = device.send({"main.py": "print(1)"})
    gc.disable()  # Garbage collection would hide a note that was left behind.
    try:
        assert roost(*ALLOW, "--note", "vote 12", "--epsilon", "low").code == 2
        assert roost("program", "approve", digest).code == 0
    finally:
        gc.enable()
    assert history(roost, "action", "note") == [("approved", None)]


def test_every_kind_of_terms_is_recorded_without_its_secrets(roost, device):
    """OWNER-010."""
    (password := device.root / "password").write_text("hunter2")
    broker = ("data", "local-broker", "--on", "clinic")
    for command in (
        ALLOW,
        ALLOW,  # It changes nothing.
        (*ALLOW, "--epsilon", "3"),
        ("stats", "allow", "--dataset", "visits", "--on", "clinic"),
        (
            *broker,
            "mqtt://127.0.0.1:1",
            "--read",
            "a",
            "--username",
            "u",
            "--password-file",
            password,
        ),
        (*broker, "--remove"),
        ("program", "allow", "--env", "TOKEN=hunter2", "count", "true"),
        ("program", "remove", "count"),
        ("program", "trust", "site"),
        ("program", "distrust", "site"),
        ("guest", "allow-http", "sha256:" + "a" * 64),
        ("guest", "forbid-http", "sha256:" + "a" * 64),
    ):
        result = roost(*command, "--note", "why")
        assert result.code == 0, result.err
    assert history(roost, "kind", "action") == [
        *[("terms", "set")] * 3,
        ("local-broker", "set"), ("local-broker", "removed"),
        ("program", "allowed"), ("program", "removed"),
        ("signer", "trusted"), ("signer", "removed"),
        ("http", "allowed"), ("http", "removed"),
    ]  # fmt: skip
    assert set(history(roost, "note")) == {("why",)}
    assert '"epsilon": 3.0' in history(roost, "details")[1][0]
    file = device.root / "device/data" / HISTORY_FILE_NAME
    assert "hunter2" not in file.read_text()
    assert not file.stat().st_mode & stat.S_IRWXO


def test_an_edit_by_hand_is_noticed_and_retained(roost, device):
    """OWNER-012."""
    roost(*ALLOW)
    (device.root / "device/data/mounts.toml").write_text("")
    assert history(roost, "action", "user")[1:] == [("removed", FOUND)]
    roost(*ALLOW)
    assert history(roost, "action") == [("set",), ("removed",), ("set",)]


def test_a_torn_line_hides_no_other_entry(roost, device):
    """OWNER-011."""
    roost(*ALLOW)
    with (device.root / "device/data" / HISTORY_FILE_NAME).open("ab") as file:
        file.write(b'{"at": 17')
    roost(*ALLOW, "--epsilon", "3")
    assert history(roost, "action") == [("set",), ("damaged",), ("set",)]


def test_a_change_that_cannot_be_recorded_is_not_made(roost, device, monkeypatch):
    """OWNER-011."""

    def fail(_descriptor):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("roost.site.device.decision_history.sync_descriptor", fail)
    digest = device.send({})
    assert "cannot record the decision" in roost("program", "approve", digest).err
    assert "cannot record the decision" in roost(*ALLOW).err
    assert device.state(digest) == "pending"
    assert not (device.root / "device/data/mounts.toml").exists()


@pytest.mark.parametrize("note", ["=1+1", " @SUM(A1)", '-1,"\r\n=2', "\t+\x1b[2J\u202e\udcff"])
def test_a_note_stays_text_beside_what_was_sent(roost, device, note):
    """OWNER-014."""
    roost(*ALLOW, f"--note={note}")
    (state := device.root / "device/state").mkdir(exist_ok=True)
    log = EgressLog(state, lambda: 4e9)
    log.add(EgressRecord("output", "=task", "program:count", "fl/x", 3, requested_by="ada"))
    log.stop()
    for name in ("record.csv", "record.jsonl"):
        assert roost("data", "history", "-o", device.root / name).code == 0
    with (device.root / "record.csv").open(encoding="utf-8-sig", newline="") as file:
        decision, sent = csv.DictReader(file)
    assert decision["note"].isprintable()
    assert decision["note"].lstrip()[0] not in "=+-@"
    assert (sent["action"], sent["subject"], sent["user"]) == ("sent", "'=task", "ada")
    assert json.loads((device.root / "record.jsonl").read_text().splitlines()[0])["note"] == note
    assert [
        line.replace("\t", "").isprintable() for line in roost("data", "history").out.splitlines()
    ] == [True] * 2


def test_an_approval_covers_only_the_digest_and_plan_of_the_review(device, projects, index):
    """OWNER-015."""
    index.add("alpha")
    digest = device.send({"requirements.txt": "alpha"})
    with pytest.raises(UsageError, match="review it first"):
        project_decisions.approve_reviewed(projects, digest, "none", "", "")
    review = project_decisions.review_project(projects.versions()[0])
    for other in ("none", "0" * 64):
        with pytest.raises(UsageError, match="not those that the review showed"):
            project_decisions.approve_reviewed(
                projects, digest, other, review.inherited, review.terms
            )
    project_decisions.approve_reviewed(
        projects, digest, review.plan, review.inherited, review.terms, no_sandbox=True
    )
    assert projects.decisions().approved[digest].plan == review.plan
    assert device.state(digest) == "ready"
    assert project_decisions.reject_project(projects, digest).status == "withdrawn"


def test_a_budget_reset_and_an_undone_edit_stay_in_the_history(roost, device):
    """OWNER-010, OWNER-012."""
    cohort, rules = (
        ("--dataset", "cohort", "--on", "clinic"),
        device.root / "device/data/mounts.toml",
    )
    assert roost("data", "allow", *cohort, "--epsilon", 3).code == 0
    assert roost("data", "budget", *cohort, "--reset", "--yes", "--note", "new people").code == 0
    terms = rules.read_bytes()
    rules.write_bytes(b"")
    roost("data", "history")
    rules.write_bytes(terms)
    entries = roost("data", "history", "--json").json
    assert [entry["action"] for entry in entries] == ["set", "reset", "removed", "set"]
    assert entries[1]["note"] == "new people"


def test_no_secret_of_a_command_line_enters_the_history(roost, device):
    """OWNER-010."""
    words = ["--token", "s3cret", "--api-key=s3cret", "postgres://ada:s3cret@db/x", "--rows", "70"]
    words += ["https://example.org/a?sig=s3cret", "curl --password s3cret -H 'Bearer s3cret'"]
    assert roost("program", "allow", "sync", "--on", "clinic", "--", "echo", *words).code == 0
    stored = (device.root / "device/data/.decisions.jsonl").read_text()
    assert ("s3cret" in stored, "db/x" in stored, "70" in stored) == (False, True, True)
