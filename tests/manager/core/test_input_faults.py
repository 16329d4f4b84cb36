"""A device's unavailable input is a problem of that device, and rolls back no update."""

import pytest
from roost.protocol.task.services.health import restart_message

from .test_problems import start_site
from .test_service_membership import declare, members, report

STREAM = {"topics": ["$local/in"], "to": "$local/out"}
RUNTIMES = ["program", "services", "streams", "streams-2"]
UNREACHABLE_REASON = "input_unavailable: cannot connect to the local broker: timed out after 5 s"
BROKER_DOWN = {"code": "local_broker_down"}


def run(site, seconds, **faults):
    """Let devices start their tasks, and send heartbeats with the given faults."""
    for _ in range(seconds // 5):
        for name in site.online:
            site.receive(f"proplets/{name}/telemetry", {"input_faults": faults.get(name)})
            if (task := site.get("task", f"s:{name}")) and task.status == "dispatched":
                report(site, name, service={"restarts": 0})
        site.wait(5)


def exit_with(site, name, reason=UNREACHABLE_REASON, restarts=1, restarting=True):
    service = {"restarts": restarts, "pause_s": 8.0, "restarting": restarting}
    report(site, name, service=service, message=restart_message(8, reason))


def outcome(site):
    update = site.state("s")["update"]
    return update["state"], update["updated"]


@pytest.fixture
def site():
    site = start_site()
    site.add("abc", runtimes=RUNTIMES)
    site.wait(3)
    declare(site, stream=STREAM)
    run(site, 10)
    return site


def test_a_device_without_its_broker_is_reported_skipped_and_updated_later(site):
    """An outage opens a problem, and the update completes on the other devices.

    The device counts as updated, and the problem closes, once its broker is back (TASK-209,
    STREAM-028).
    """
    run(site, 10, a=[BROKER_DOWN])
    assert site.listed == ["local_broker_down a: is unreachable"]
    declare(site, "2", stream=STREAM)
    run(site, 700, a=[BROKER_DOWN])
    assert (outcome(site), members(site)) == (("completed", 2), {"a": "1", "b": "2", "c": "2"})
    assert "a cannot reach its local broker" in site.state("s")["update"]["message"]
    assert site.listed == ["local_broker_down a: is unreachable"]
    run(site, 60)
    assert (outcome(site), site.listed) == (("completed", 3), [])
    opened, closed = site.alerts
    assert opened.startswith("local broker a is unreachable")
    assert closed.startswith("local broker a no longer has")


@pytest.mark.parametrize("is_current_release", [True, False])
def test_a_broker_that_is_found_dead_by_the_update_rolls_nothing_back(site, is_current_release):
    """Exits caused by an unreachable local broker do not fail the new version (TASK-209)."""
    declare(site, "2", stream=STREAM)
    for restarts in range(1, 8):
        exit_with(site, "a", restarts=restarts, restarting=is_current_release or None)
        run(site, 15)
    assert outcome(site) == ("completed", 2)
    assert "a cannot reach its local broker" in site.state("s")["update"]["message"]
    if is_current_release:
        report(site, "a", service={"restarts": 7, "restarting": False})
    run(site, 90)
    assert (outcome(site), site.all("update")) == (("completed", 3), {})


def test_a_version_that_fails_after_the_recovery_is_rolled_back_there(site):
    declare(site, "2", stream=STREAM)
    exit_with(site, "a")
    run(site, 60)
    exit_with(site, "a", "exit_code: 3", restarts=2)
    assert members(site) == {"a": "1", "b": "2", "c": "2"}


@pytest.mark.parametrize("is_known", [True, False])
def test_an_update_that_no_device_can_verify_waits_and_can_still_roll_back(site, is_known):
    """With every local broker down, the update waits, and a later crash fails it (TASK-209)."""
    faults = {name: [BROKER_DOWN] for name in "abc"} if is_known else {}
    run(site, 5, **faults)
    declare(site, "2", stream=STREAM)
    for name in "" if is_known else "abc":
        exit_with(site, name)
    run(site, 600, **faults)
    assert outcome(site) == ("updating", 0)
    assert "c cannot reach its local broker" in site.state("s")["update"]["message"]
    run(site, 15 * is_known)
    exit_with(site, "a", "exit_code: 3", restarts=2)
    assert (outcome(site), {*members(site).values()}) == (("rolled_back", 0), {"1"})


@pytest.mark.parametrize(
    ("reason", "state"),
    [
        ("unhealthy: it printed nothing", "completed"),
        ("exit_code: 3", "rolled_back"),
        ("input_unavailable: input 'table': timed out", "rolled_back"),
    ],
)
def test_a_broker_that_dies_during_monitoring_excuses_only_silence(site, reason, state):
    declare(site, "2", stream=STREAM)
    while members(site)["b"] == "1":
        run(site, 5)
    report(site, "b", service={"restarts": 0})
    run(site, 5, b=[BROKER_DOWN])
    exit_with(site, "b", reason)
    run(site, 60, b=[BROKER_DOWN])
    assert outcome(site) == (state, 2 * (state == "completed"))


@pytest.mark.parametrize("reason", [UNREACHABLE_REASON, "unhealthy: it printed nothing"])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_version_that_takes_the_first_broker_down_reaches_no_other(site, reason, is_restarted):
    """If the canary's broker fails after the update, the update is rolled back (TASK-209)."""
    declare(site, "2", stream=STREAM)
    run(site, 5)
    run(site, 5, a=[BROKER_DOWN])
    exit_with(site, "a", reason)
    for _ in range(8):
        if is_restarted:
            report(site, "a", service={"restarts": 1, "restarting": False})
            run(site, 5)
        run(site, 5 if is_restarted else 10, a=[BROKER_DOWN])
        assert members(site) == {"a": "2", "b": "1", "c": "1"}
    assert "a cannot reach its local broker" in site.state("s")["update"]["message"]
    run(site, 30, a=[BROKER_DOWN])
    assert (outcome(site), {*members(site).values()}) == (("rolled_back", 0), {"1"})
    assert "a: its local broker went down after" in site.state("s")["update"]["message"]


def test_a_broker_that_returns_in_time_lets_the_update_continue(site):
    declare(site, "2", stream=STREAM)
    run(site, 5)
    run(site, 40, a=[BROKER_DOWN])
    run(site, 90)
    assert outcome(site) == ("completed", 3)


@pytest.mark.parametrize(
    ("reason", "version"), [(UNREACHABLE_REASON, "2"), ("exit_code: 3", "1"), (None, "2")]
)
def test_an_exit_during_an_outage_is_judged_only_when_its_reason_arrives(site, reason, version):
    """An exit during an outage causes a rollback only if its reason is a crash.

    A restart count that is recovered from a presence has no reason (TASK-209, TASK-194).
    """
    declare(site, "2", stream=STREAM)
    exit_with(site, "a")
    report(site, "a", service={"restarts": 3, "restarting": reason is not None})
    run(site, 5)
    assert (outcome(site), members(site)["a"]) == (("updating", 0), "2")
    if reason:
        exit_with(site, "a", reason, restarts=3)
    run(site, 90)
    assert members(site) == dict.fromkeys("abc", version)


def test_an_excused_device_that_goes_offline_rolls_nothing_back(site):
    faults = {name: [BROKER_DOWN] for name in "bc"}
    run(site, 5, **faults)
    declare(site, "2", stream=STREAM)
    exit_with(site, "a", restarting=None)
    site.online = "bc"
    run(site, 400, **faults)
    assert outcome(site) == ("updating", 0)


def test_a_version_that_first_needs_the_broker_does_not_replace_a_working_one(site):
    declare(site, "2")
    run(site, 90, a=[BROKER_DOWN])
    assert outcome(site) == ("completed", 3)
    run(site, 5)
    declare(site, "3", stream=STREAM)
    exit_with(site, "a")
    assert outcome(site) == ("rolled_back", 0)


def test_faults_of_a_collection_are_problems_while_its_device_reports_them(site):
    """Each known fault is a problem, which survives a restart until it is fixed (STREAM-042)."""
    codes = (
        "input_missing",
        "labels_unmatched",
        "declaration_refused",
        "collection_stalled",
        "new",
    )
    faults = [{"code": code, "dataset": "pump", "inputs": ["flow"]} for code in codes]
    run(site, 10, b=faults)
    assert [(p.code, p.title) for p in site.problems] == [
        (code, "collection pump on b") for code in codes[:-1]
    ]
    assert site.problems[0].text == "receives no value for flow"
    assert "`roost data collect --dataset pump`" in site.problems[0].fix
    before = site.problems
    site.disconnect()
    site.restart()
    site.connect()
    site.wait(6)
    assert site.problems == before
    run(site, 10)
    assert site.problems == ()


def test_a_service_whose_answers_all_lack_an_input_for_long_is_a_problem(site):
    """Incomplete answers open a problem after a while, and complete ones close it (STREAM-008)."""
    for printed, incomplete, seconds, expected in [
        (10, 9, 700, []),
        (20, 19, 300, []),
        (30, 29, 310, ["service_input_missing s: answers without some of its inputs on a"]),
        (40, 29, 10, []),
    ]:
        report(site, "a", progress={"printed": printed, "incomplete_lines": incomplete})
        run(site, seconds)
        assert site.listed == expected


@pytest.mark.parametrize(
    ("counter", "problem"),
    [
        ("flagged_lines", "service_flagging s: flags most of its readings on a"),
        ("warning_lines", "service_out_of_range s: mostly receives values outside the range"),
    ],
)
def test_mostly_unusual_answers_are_a_problem_but_a_short_burst_is_not(site, counter, problem):
    """A problem is open only while most of enough recent answers are unusual (STREAM-043)."""
    for lines, unusual, is_open in [
        (10, 10, False),
        (30, 10, False),
        (50, 21, True),
        (70, 31, False),
    ]:
        report(site, "a", progress={"read": lines, "printed": lines, counter: unusual})
        run(site, 70)
        assert [text[: len(problem)] for text in site.listed] == [problem] * is_open


def test_readings_that_wait_for_their_answers_do_not_hide_the_flags(site):
    """A backlog of unanswered readings does not prevent the flagging problem (STREAM-043)."""
    for read, printed, flagged in [(900, 900, 0), (1500, 950, 50), (1500, 1500, 600)]:
        report(site, "a", progress={"read": read, "printed": printed, "flagged_lines": flagged})
    run(site, 70)
    assert [problem.code for problem in site.problems] == ["service_flagging"]
