"""A device tells its owner what waits, what runs on the data and what is wrong."""

import errno
import os
import shlex
import time
from itertools import count
from pathlib import Path

import pytest
from roost.chassis.storage.state_lock import lock_state
from roost.client.errors import RoostError
from roost.proplet.adapters.activity import ActivityRecorder, DataUse
from roost.proplet.adapters.owner_alerts import CHANNELS_FILE, ProjectAnnouncer
from roost.proplet.adapters.owner_requests import OwnerRequest, OwnerRequestServer
from roost.proplet.adapters.streams.stdio_lines import StreamStats
from roost.site.device.local_proplets import require_enrolled_device
from roost.site.device.proplet_requests import request_from_proplet

from tests.support.waiting import wait_until

MANIFEST = {"pyproject.toml": '[project]\nname = "study"\n[tool.roost]\ndatasets = ["cohort"]\n'}
SERVICE = DataUse("health:clinic", "program:detect", (), ("$local/air",), "$local/out", "ada")


@pytest.fixture
def folder(device, monkeypatch):
    """The folder of an enrolled device whose proplet holds its lock."""
    root = device.root / "device"
    for name in ("ROOST_STATE_DIR", "ROOST_DATA_DIR", "ROOST_PROPLET_ID"):
        monkeypatch.delenv(name)
    (root / "data/cohort").mkdir(parents=True)
    (root / "state").mkdir(exist_ok=True)
    (root / "proplet.env").write_text("ROOST_PROPLET_ID=clinic\n")
    lock = lock_state(root / "state")
    yield root
    os.close(lock)


def announce(folder):
    """Run a new proplet's announcer until it has delivered its alerts."""
    announcer = ProjectAnnouncer(folder / "state", "clinic", count(0.0, 60.0).__next__)
    announcer.poll()
    wait_until(lambda: not announcer.is_busy)
    announcer.stop()


def test_status_shows_what_waits_what_runs_and_the_remaining_budget(roost, device, folder):
    """PROJ-101."""
    digest = device.send(MANIFEST)
    assert roost("data", "allow", "--dataset", "cohort", "--epsilon", 3, "--dir", folder).code == 0
    recorder = ActivityRecorder(folder / "state", dict, lambda: 1_800_000_000.0)
    with recorder.record(DataUse("r-1:clinic", digest, ("cohort",), requested_by="ada")):
        recorder.write()
        shown = roost("status", "--dir", folder)
    assert shown.code == 0, shown
    assert (
        f"waiting     project study {digest[:12]} from ada, which asks to read cohort" in shown.out
    )
    assert f"running     cohort: project study {digest[:12]} for ada (task r-1:clinic" in shown.out
    assert "budgets     cohort: epsilon 3 of 3 is left" in shown.out

    recorder.stop()
    (after,) = roost("status", "--dir", folder, "--json").json
    assert (after["running"], after["last_used"][0]["task_id"]) == ([], "r-1:clinic")


def test_a_killed_proplet_runs_nothing(roost, tmp_path):
    (tmp_path / "state").mkdir()
    (tmp_path / "proplet.env").write_text("ROOST_PROPLET_ID=clinic\n")
    recorder = ActivityRecorder(tmp_path / "state", dict, lambda: 0.0)
    with recorder.record(SERVICE):
        recorder.write()
        shown = roost("status", "--dir", tmp_path)
    assert shown.code == 1
    assert "device      clinic, not running\nwaiting     nothing\nrunning     nothing" in shown.out


@pytest.mark.parametrize(
    ("answer", "every", "codes"),
    [
        (b'{"anomaly":true,"anomaly_score":316}', 1, ["service_flagging"]),
        (b'{"flagged": true}', 1, ["service_flagging"]),
        (b'{"warnings":["co2 is outside the range"],"class":"ok"}', 1, ["service_out_of_range"]),
        (b'{"anomaly":false}', 1, []),
        (b'{"anomaly":true}', 3, []),  # A program that prints only its alarms.
        (b'{"warnings": [], "class": "ok"}', 1, []),
        (b'{"warnings":["co2 is missing"],"missing":["co2"]}', 1, []),
    ],
)
def test_wrong_answers_are_a_local_problem_until_they_end(roost, folder, answer, every, codes):
    """STREAM-043."""
    stats = StreamStats()
    counts = lambda: {SERVICE.task_id: stats.line_counts()}  # noqa: E731
    recorder = ActivityRecorder(folder / "state", counts, lambda: 1_800_000_000.0)

    def answer_readings(line):
        for number in range(90):
            stats.count_stdin_line()
            if number % every == 0:
                stats.count_stdout_line(line)
        recorder.write()
        result = roost("status", "--dir", folder, "--json")
        return result.code, [problem["code"] for problem in result.json[0]["problems"]]

    with recorder.record(SERVICE):
        assert answer_readings(answer) == (len(codes), codes)
        if codes:
            assert "service health " in (text := roost("status", "--dir", folder).out)
            assert "the topic 'out' of this device's local broker" in text
        assert answer_readings(b"{}") == (0, [])


def test_each_waiting_version_is_announced_once_also_if_the_channel_comes_later(
    roost, device, folder
):
    """PROJ-100. The alert's command reviews the project."""
    first, inbox = device.send(MANIFEST), device.root / "inbox"
    announce(folder)
    command = f"cat >> {shlex.quote(str(inbox))}"
    tested = roost("device", "notify", "--alert-command", command, "--dir", folder)
    assert (tested.code, tested.out) == (0, "command: delivered (exit code 0)\n")
    assert (folder / "state" / CHANNELS_FILE).stat().st_mode & 0o077 == 0
    announce(folder)
    second = device.send({"main.py": "print(2)\n"})
    announce(folder)
    announce(folder)
    _, *alerts = inbox.read_text().splitlines()
    assert [alert.partition(". ")[0] for alert in alerts] == [
        f"clinic needs your decision on project study {digest[:12]} from ada, which asks to read "
        "cohort"
        for digest in (first, second)
    ]
    review = roost(*shlex.split(alerts[1].split("`")[-2])[1:])
    assert (review.code, "print(2)" in review.out) == (0, True)


def test_a_failing_channel_is_a_problem_until_it_is_turned_off(roost, device, folder):
    assert roost("device", "notify", "--alert-command", "exit 3", "--dir", folder).code == 1
    device.send(MANIFEST)
    announcer = ProjectAnnouncer(folder / "state", "clinic", lambda: 0.0)
    announcer.poll()
    wait_until(lambda: roost("status", "--dir", folder).code == 1)
    assert announcer.is_busy
    announcer.stop()
    assert "command does not deliver alerts: exit code 3" in roost("status", "--dir", folder).out
    assert roost("device", "notify", "--alert-command", "off", "--dir", folder).code == 0
    assert roost("status", "--dir", folder).code == 0


def test_an_invalid_alert_url_is_refused_without_being_repeated(roost, folder):
    refused = roost("device", "notify", "--alert-url", "ntfy.sh/secret", "--dir", folder)
    assert (refused.code, "secret" in refused.err) == (2, False)
    assert not Path(folder / "state" / CHANNELS_FILE).exists()


def test_a_device_that_cannot_reach_its_site_is_not_healthy(roost, folder):
    now, link = [1_800_000_000.0], [False]
    recorder = ActivityRecorder(folder / "state", dict, lambda: now[0], lambda: link[0])
    for seconds, link[0], code in [(2, False, 0), (10, False, 1), (2, True, 0)]:
        now[0] += seconds
        recorder.write()
        shown = roost("status", "--dir", folder)
        assert (shown.code, "has not reached its site" in shown.out) == (code, bool(code))


def test_a_request_whose_reply_cannot_be_written_fails_at_once(folder, monkeypatch):
    """OWNER-002."""

    def fill_disk(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("roost.proplet.adapters.owner_requests.write_atomic", fill_disk)
    server = OwnerRequestServer(folder / "state", None, lambda *_: True)
    request = OwnerRequest(action="release", subject="cohort", timeout_s=1)
    server.start()
    with (
        pytest.raises(RoostError, match="could not respond"),
        request_from_proplet(require_enrolled_device(folder), request),
    ):
        pass
    server.stop()


@pytest.mark.parametrize("has_had_data", [True, False])
def test_a_series_of_short_tasks_is_running_unless_its_budget_refused_it(
    roost, folder, has_had_data
):
    recorder = ActivityRecorder(folder / "state", dict, time.time)
    with recorder.record(DataUse("fit:clinic", "program:fit", ("cohort",)), lambda: has_had_data):
        pass
    recorder.write()
    (status,) = roost("status", "--dir", folder, "--json").json
    uses = [use["task_id"] for use in (*status["running"], *status["last_used"])]
    assert uses == ["fit:clinic"] * has_had_data
