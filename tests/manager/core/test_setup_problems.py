"""The problems of lost datasets, wrong clocks, unmatched schedules and failing programs."""

import pytest

from tests.manager.world import IMAGE

from .test_problems import start_site
from .test_service_membership import announce


@pytest.fixture
def site():
    site = start_site()
    site.add("ab", mounts=["train"], runtimes=["wasm"])
    site.run(70)
    return site


def report_clocks(site, seconds, **ahead_s):
    """Let each named device report a clock that is ahead by its number of seconds."""
    for _ in range(seconds // 10):
        for name, offset in ahead_s.items():
            site.telemetry(name, clock=site.at + site.shift + offset)
        site.run(10)


def run_task(site, task_id, status="failed", reason="exit_code"):
    site.launch(task_id, proplet="a")
    site.report("a", task_id, 1, status, **({"reason": reason} if status == "failed" else {}))
    site.run(10)


@pytest.mark.parametrize("returns", [True, False])
def test_a_lost_dataset_is_a_problem_until_it_returns_or_for_an_hour(site, returns):
    announce(site, "a", room="hall", mounts=[])
    site.run(610)
    assert site.listed == ["dataset_missing a: is missing its dataset train"]
    if returns:
        announce(site, "a", mounts=["train"])
    site.run(10 if returns else 3000)
    assert site.listed == []
    _, closing = site.alerts
    assert ("it still lacks train" in closing) != returns


def test_a_wrong_clock_is_a_problem_until_it_is_nearly_right(site):
    report_clocks(site, 20, a=250, b=0)
    report_clocks(site, 130, a=320, b=0)
    assert site.listed == ["clock_skew a: has a wrong clock"]
    assert site.problems[0].cause.startswith("it is 5 minutes ahead of the server's")
    report_clocks(site, 10, a=200, b=0)
    assert site.listed == []


def test_a_heartbeat_that_waited_at_the_broker_is_no_wrong_clock(site):
    report_clocks(site, 60, a=-600, unknown=-600)
    assert site.listed == []


def test_the_servers_clock_is_wrong_if_all_devices_agree(site):
    report_clocks(site, 130, a=18_000, b=18_020)
    assert site.listed == ["clock_skew clock: is wrong"]
    assert site.problems[0].cause == "it is 5 hours behind those of all 2 devices"


@pytest.mark.parametrize(
    ("target", "cause"),
    [
        ({"proplet": "c"}, "no enrolled device is named c"),
        ({"proplets": ["a", "c"]}, "no enrolled device is named c"),
        ({"selector": {"room": "hall"}}, "no device has room=hall"),
    ],
)
def test_a_schedule_without_its_device_is_a_problem_before_it_runs(site, target, cause):
    site.schedule(cron="0 3 * * *", task={"image": IMAGE, **target})
    site.run(10)
    assert [(p.code, p.cause) for p in site.problems] == [("schedule_unmatched", cause)]
    site.add("c", room="hall")
    site.run(10)
    assert site.listed == []


@pytest.mark.parametrize("end", ["success", "hour", "removal"])
def test_three_failures_of_a_program_in_a_row_are_a_problem(site, end):
    run_task(site, "t1")
    run_task(site, "t2")
    run_task(site, "refused", reason="data_refused")
    assert site.listed == []
    run_task(site, "t3")
    assert site.listed == [f"tasks_failing {IMAGE} on a: has failed 3 times in a row"]
    if end == "success":
        run_task(site, "t4", "succeeded")
    elif end == "removal":
        site.online = "b"
        site.presence("a", "offline")
        site.receive("proplets/a/presence", b"")
    site.run(3600 if end == "hour" else 10)
    assert site.listed == []


def test_queries_for_a_dataset_that_the_device_lacks_are_no_problem(site):
    for name in ("t1", "t2", "t3"):
        site.launch(name, proplet="a", mounts=["absent?"])
        site.report("a", name, 1, "failed", reason="exit_code")
    site.run(70)
    assert [site.state(name)["state"] for name in ("t1", "t3")] == ["failed"] * 2
    assert site.listed == []
