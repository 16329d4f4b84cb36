"""The dashboard and the doctor display the published problems, and detect none themselves."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.chassis.heartbeats import HeartbeatWatcher
from roost.chassis.received_message import ReceivedMessage
from roost.client.state.problems import read_problems
from roost.client.state.read_model import EntityChange, EntityKind, ReadModel
from roost.dashboard.adapters.silent_servers import SilentServers
from roost.dashboard.core.overview import build_overview
from roost.doctor.open_problems import show_problems
from roost.protocol.round.notices import DeviceFailure
from roost.protocol.round.topics import COORDINATOR_PROBLEMS
from roost.protocol.task.topics import HOST_PROBLEMS, PROBLEMS
from roost.wire.problems import ProblemList
from roost.wire.redaction import HIDDEN
from roost.wire.service_messages import HEARTBEAT, Heartbeat

from tests.support.problems import make_problem

from .messages import experiment, presence, retained_message, round_outcome, task


def publish(site, topic, *problems, **omitted):
    message = ProblemList(problems=problems, omitted=omitted)
    return site.apply(retained_message(topic, message), 2.0)


def alerts(site):
    return [
        (a.what, a.why, a.kind, a.id) for a in build_overview(site, connected=True).needs_a_hand
    ]


def start_site():
    site = ReadModel()
    site.apply(presence("p"), 1.0)
    site.apply(task("camera", proplet="p"), 1.0)
    return site


def test_each_owners_problems_are_shown_until_it_clears_them():
    site, changed = start_site(), (EntityChange(EntityKind.TASK, "camera"),)
    assert publish(site, PROBLEMS, make_problem(cause="no lens")) == changed
    publish(site, HOST_PROBLEMS, make_problem("server", "disk", "disk_full", text="is full"))
    publish(site, COORDINATOR_PROBLEMS, make_problem("experiment", "e", "new", text="waits"))
    assert alerts(site) == [
        ("Server disk is full", "", None, None),
        ("Service camera exited 3 times", "no lens", "task", "camera"),
        ("Experiment e waits", "", "experiment", "e"),
    ]
    assert alerts(site.redacted())[1][1] == HIDDEN
    assert [(f.what, f.level) for f in show_problems(read_problems(site), site)] == [
        ("server disk", "warning"),
        ("service camera", "problem"),
        ("experiment e", "warning"),
    ]
    assert publish(site, PROBLEMS) == changed
    assert len(alerts(site)) == 2


def test_a_device_is_shown_once_and_omitted_problems_are_counted():
    site = start_site()
    offline = make_problem("proplet", "q", "device_offline", text="is offline")
    publish(site, PROBLEMS, offline, device_offline=1200)
    expected = ["q is offline", "1,200 more problems of the type device_offline"]
    assert [what for what, *_ in alerts(site)] == expected
    site.apply(presence("q", "offline"), 3.0)
    site.apply(task("t", "queued", proplet="q"), 3.0)
    assert [what for what, *_ in alerts(site)] == expected


def test_failures_repeat_the_open_problems_of_training_and_nothing_else():
    """Regression: a deliberate stop, and a failure that a resume had fixed, stayed listed."""
    site = start_site()
    site.apply(round_outcome("stopped:0001", "failed", reason="cancelled"), 1.0)
    site.apply(round_outcome("resumed:0001", "failed", message="too few updates"), 1.0)
    assert (build_overview(site, connected=True).failures, alerts(site)) == ((), [])
    failed = make_problem("experiment", "e", "experiment_failed", text="has failed", cause="NaN")
    publish(site, COORDINATOR_PROBLEMS, failed, make_problem("round", "r", "publishing_stuck"))
    overview = build_overview(site, connected=True)
    assert [(f.kind, f.id, f.what, f.why) for f in overview.failures] == [
        ("experiment", "e", "Experiment e has failed", "NaN")
    ]
    assert [(a.code, a.kind) for a in overview.needs_a_hand] == [
        ("experiment_failed", "experiment"),
        ("publishing_stuck", "round"),
    ]


@pytest.mark.parametrize(
    ("status", "code"), [("failed", "experiment_failed"), ("running", "participants_failing")]
)
def test_a_failure_names_a_failed_task(status, code):
    site = start_site()
    failure = DeviceFailure(
        device="p", round_id="e:0001", kind="failed", cause="exit_code", task_id="camera"
    )
    site.apply(experiment("e", status, device_failures=(failure,)), 1.0)
    publish(site, COORDINATOR_PROBLEMS, make_problem("experiment", "e", code))
    assert [f.task_id for f in build_overview(site, connected=True).failures] == ["camera"]


def test_silent_servers_are_shown_when_no_service_is_left_to_report_them(harness):
    """`roost status` reports them too. The site no longer starts the sum server."""
    session, now = Mock(), [1000.0]
    context = SimpleNamespace(session=session, clock=lambda: now[0])
    servers = SilentServers(HeartbeatWatcher(context, "dashboard"), context.clock)

    def beat(name, *, retain=False):
        payload = Heartbeat(site_services=("coordinator", "dashboard")).encode()
        message = ReceivedMessage(HEARTBEAT.format(service=name), payload, retain)
        session.subscribe.call_args.args[1](message, None)

    def shown_after(seconds, *running):
        for _ in range(seconds // 3):
            now[0] += 3
            for name in ("dashboard", *running):
                beat(name)
        harness.watch.check_problems(servers.check())
        return [alert["what"] for alert in harness.get("now")["needs_a_hand"] if alert["code"]]

    assert shown_after(90) == [], "a server of an earlier release has no heartbeat"
    beat("sum-server", retain=True)
    assert shown_after(90, "manager", "coordinator") == shown_after(30) == []
    before = harness.watch.feed.last
    expected = ["Server manager has not responded", "Server coordinator has not responded"]
    assert shown_after(33) == expected
    assert harness.watch.feed.last > before, "an open page reloads"
    down = make_problem("server", "manager", "server_down", text="has not responded")
    harness.publish(retained_message(HOST_PROBLEMS, ProblemList(problems=(down,))))
    assert sorted(shown_after(3)) == sorted(expected)
    harness.publish(retained_message(HOST_PROBLEMS, ProblemList()))
    assert shown_after(3, "manager", "coordinator") == []
