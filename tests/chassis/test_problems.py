"""Tracking of open problems, in a core and for a service's machine."""

import errno
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

from roost.chassis import host_problems
from roost.chassis.metrics import Metrics
from roost.chassis.problems.gauge import register_problem_gauge
from roost.chassis.problems.records import OPEN_PROBLEMS, Fault, OpenProblems
from roost.chassis.problems.tracker import CheckTimes, track
from roost.chassis.storage.serialization import Serializer
from roost.protocol.task.topics import HOST_PROBLEMS
from roost.wire.problems import MAX_PER_CODE, MAX_TEXT_CHARS, ProblemList

from tests.support.problems import last_list

FAULT = Fault("broken", "pump", "p", "is broken", "Repair it", "it leaks")
EPOCH = 1_800_000_000.0


def check(before, faults, at, alert_after_s=600.0):
    return track(before, faults, CheckTimes(EPOCH + at, alert_after_s, lambda moment: moment))


def test_a_lasting_problem_is_alerted_once_and_again_when_it_ends():
    """WIRE-100, WIRE-102."""
    problems, sent = OpenProblems(), {}
    for at in range(0, 1800, 300):
        faults = [replace(FAULT, cause=f"{at} drops")] if at < 1500 else []
        problems, alerts = check(problems, faults, at)
        sent.update((at, " ".join(line)) for line in alerts)
        assert {entry.began_at for entry in problems.entries} <= {EPOCH}
    assert list(sent) == [600, 1500]
    assert sent[600].startswith("pump p is broken since 2027-01-")
    assert sent[600].endswith(": 600 drops. Repair it")
    assert sent[1500].startswith("pump p no longer has the problem broken")


def test_a_brief_problem_is_listed_but_not_alerted():
    problems, alerts = check(OpenProblems(), [FAULT], 0)
    assert (len(problems.entries), alerts) == (1, [])
    assert check(problems, [], 900) == (OpenProblems(), [])


def test_a_long_list_counts_the_newcomers():
    """WIRE-101."""
    faults = [replace(FAULT, subject=f"p{n}", cause="x\udc80" * 2000) for n in range(1000)]
    first, _ = check(OpenProblems(), faults[-MAX_PER_CODE:], 0)
    later, alerts = check(first, faults, 600)
    assert [e.problem for e in later.entries] == [e.problem for e in first.entries]
    assert (later.count_by_code(), len(alerts)) == ({"broken": 1000}, MAX_PER_CODE)
    assert len(ProblemList.decode(later.message().encode()).problems[0].cause) == MAX_TEXT_CHARS


def test_the_gauge_counts_stored_and_unstored_problems():
    problems, metrics = check(OpenProblems(), [FAULT], 0)[0], Metrics()
    body = Serializer({OPEN_PROBLEMS: OpenProblems}, ()).dump_state((OPEN_PROBLEMS, ""), problems)
    state = SimpleNamespace(entities=lambda _kind: [("", body)])
    register_problem_gauge(metrics, ["broken", "other"], state, lambda: problems)
    read = metrics.registry.get_sample_value
    assert [read("roost_problems", {"code": code}) for code in ("broken", "other")] == [2, 0]


class _Host:
    """A machine with a monitor, a clock and a broker connection."""

    def __init__(self, folder):
        self.at, self.faults, self.published, self.alerts = EPOCH, [FAULT], [], []
        self.file = folder / host_problems.FILE_NAME
        self.session = SimpleNamespace(generation=1, connected=True, publish=self.published.append)
        self.start()

    def start(self):
        context = SimpleNamespace(session=self.session, clock=lambda: self.at)
        self.monitor = host_problems.HostProblemMonitor(
            context, HOST_PROBLEMS.template, self.file, lambda _at: self.faults,
            deliver=self.alerts.append, alert_after_s=60,
        )  # fmt: skip

    def wait(self, seconds):
        for _ in range(seconds // 30):
            self.monitor.check()
            self.monitor.send_alerts()
            self.at += 30


def test_a_full_disk_is_published_and_alerted_without_a_write(tmp_path):
    """WIRE-104."""
    host = _Host(tmp_path)
    with patch.object(host_problems, "write_atomic", side_effect=OSError(errno.ENOSPC, "full")):
        host.wait(300)
    assert (len(host.published), len(host.alerts)) == (1, 1)
    assert last_list(host.published, HOST_PROBLEMS).problems[0].title == "pump p"
    host.session.generation += 1
    host.wait(30)
    assert len(host.published) == 2


def test_a_restart_neither_repeats_nor_loses_a_host_alert(tmp_path):
    host = _Host(tmp_path)
    host.wait(120)
    host.start()
    host.wait(120)
    host.faults = []
    host.monitor.check()
    host.start()
    host.wait(30)
    assert ["no longer" in text for text in host.alerts] == [False, True]
    assert last_list(host.published, HOST_PROBLEMS) == ProblemList()
