"""`roost status` fits one screen, and its exit code shows whether anything is wrong."""

from contextlib import nullcontext
from dataclasses import replace

import pytest
from roost.cli.commands import status as command
from roost.site.context import SiteContext
from roost.site.lockout import Lockout
from roost.site.service_status import DOWN, RUNNING
from roost.site.status import ServedModel, SiteStatus
from roost.wire.problems import Problem, ProblemList

from tests.support.ports import free_port

HEALTHY = SiteStatus({"manager": RUNNING}, {"online": 1000}, (), {}, (), ProblemList())
LOCKOUT = Lockout("1 enrolled device cannot connect", "Run `roost up --listen ::`", "")


def problem(code: str, subject: str) -> Problem:
    since, fix = "2026-01-06T02:00:00+00:00", "Check its power and its network. " * 4
    return Problem(code=code, kind="x", subject=subject, since=since, text="fails", fix=fix)


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({}, 0),
        ({"services": {"manager": DOWN}}, 1),
        ({"problems": ProblemList(problems=(problem("disk_full", "disk"),))}, 1),
        ({"lockout": LOCKOUT}, 1),
    ],
)
def test_exit_code(roost, monkeypatch, changes, code) -> None:
    monkeypatch.setattr(SiteContext, "connect", lambda _: nullcontext())
    monkeypatch.setattr(
        "roost.cli.commands.status.read_status", lambda *_: replace(HEALTHY, **changes)
    )
    assert roost("status").code == code
    assert roost("status", "--json").json[0]["devices"] == {"online": 1000}


def test_a_dead_server_exits_with_3(roost) -> None:
    assert roost("status", "--broker", f"mqtt://127.0.0.1:{free_port()}").code == 3


def test_a_large_fleet_fits_one_screen_and_hides_no_other_problem() -> None:
    offline = [problem("device_offline", f"pi-{n}") for n in range(100)]
    problems = ProblemList(
        problems=(*offline, problem("disk_full", "disk")), omitted={"device_offline": 900}
    )
    site = replace(
        HEALTHY,
        experiments=tuple(f"experiment-{n}" for n in range(50)),
        models=tuple(ServedModel(f"model-{n}", 1, 1000) for n in range(50)),
        problems=problems,
        lockout=LOCKOUT,
    )
    text = command.format_status(site)
    assert sum(-(-len(line) // 80) for line in text.splitlines()) < 24
    assert all(part in text for part in ("problems    1,001", "x disk fails", "more; see"))
    assert text.endswith(LOCKOUT.fix)


def test_alerts_that_a_restore_turned_off_are_a_warning() -> None:
    site = replace(HEALTHY, restored="these options are off since the restore: alert_url")
    assert (HEALTHY.is_healthy, site.is_healthy) == (True, False)
    assert command.format_status(site).endswith(f"warning     {site.restored}")
