"""Experiments for devices that come and go, by the clock and with a reserve, as users order."""

import asyncio
import re
import shlex
from datetime import datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import httpx
import pytest
from roost.client import aio, connect
from roost.client.errors import UsageError
from roost.client.requests.readiness_rule import (
    parse_schedule,
    restore_device_selector,
    save_device_selector,
)
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentState, RoundComplete

from tests.support.cli import Roost, RunningRoost, kill_and_wait
from tests.support.partial_requests import partial_request
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S

PAGE = Page("../guides/training/stragglers.md")
GUEST = "blob:operator/guest"


def ordered(given: dict[str, Any], **filled: Any) -> dict[str, Any]:
    """Return what is sent for an order, if a and b are online."""
    kept = save_device_selector(partial_request(given))
    whole = {
        "task_wasm_image": GUEST,
        "participants": ["a", "b"],
        "k_of_n": 2,
        **kept.fields,
        **filled,
    }
    return restore_device_selector(partial_request(whole).replace(labels=None), kept, GUEST).fields


def test_request_without_a_selection_rule_lists_its_participants() -> None:
    sent = ordered({"reserve": ["x"], "idle": False})
    assert (sent["participants"], sent["k_of_n"], "at_least" in sent) == (["a", "b"], 2, False)


def test_selection_rule_replaces_the_participant_list_idempotently() -> None:
    """`roost tune` applies the defaults to a request twice."""
    sent = ordered({"labels": {"room": "attic"}, "cron": "2:05"})
    assert sent == {
        "task_wasm_image": GUEST, "participants": [], "k_of_n": MAX_PARTICIPANTS, "at_least": 1,
        "cron": "5 2 * * *", "among": {"labels": {"room": "attic"}, "mount": "train"},
    }  # fmt: skip
    assert ordered(sent) == sent


@pytest.mark.parametrize(
    ("given", "filled", "least", "mount"),
    [
        ({"k_of_n": 4}, {}, 4, "train"),
        ({}, {"update_type": "sum", "sum_of": 5}, 5, "train"),
        ({"hyperparams": {"dataset": "fruit"}}, {}, 1, "fruit"),
        ({"task_wasm_image": "program:mine"}, {}, 1, None),
        ({"task_wasm_image": f"program:site {GUEST}"}, {}, 1, None),
    ],
)
def test_selection_rule_gets_a_default_minimum_and_mount(
    given: dict[str, Any], filled: dict[str, Any], least: int, mount: str | None
) -> None:
    sent = ordered({"idle": True, **given}, **filled)
    assert (sent["at_least"], sent["among"].get("mount")) == (least, mount)


@pytest.mark.parametrize(
    ("said", "zone", "why"),
    [
        ("24:00", "UTC", "a time of day such as 02:00"),
        ("0 25 * * *", "UTC", "bad hour"),
        ("02:00", "Berlin", "unknown time zone 'Berlin'"),
    ],
)
def test_invalid_schedule_or_time_zone_is_rejected(said: str, zone: str, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        parse_schedule(said, zone)


def printed() -> list[list[str]]:
    """Return the page's commands."""
    blocks = [code for step, code in PAGE.commands.items() if step.startswith("ready ")]
    return [shlex.split(line)[1:] for block in blocks for line in block.splitlines()]


@pytest.mark.system
@pytest.mark.slow
def test_documented_commands_work_and_match_the_rest_api(
    roost: Roost, running: RunningRoost, monkeypatch: Any
) -> None:
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    opened, nightly, stopped, backed = (roost(*line, *running.at) for line in printed())
    assert [each.code for each in (opened, nightly, stopped, backed)] == [0] * 4
    assert opened.out.count("2 updates") == 2, opened.out
    assert re.search(r"0 of 30 rounds, waiting until \S+T02:00:00\+09:00$", nightly.out), (
        nightly.out
    )
    told = (
        "reserve proplet-2 took part, invited after 0 s: 1 of 2 participants were able to respond"
    )
    PAGE.check("ready reserve", backed.out)
    assert len(re.findall(told.replace("0 s", r"\d+ s"), backed.out)) == 2, backed.out
    assert "    proplet-2: " in roost("round", "show", "backed:0001", *running.at).out
    slip = roost("round", "start", "--reserve", "cluod", *running.at)
    assert "unknown proplet 'cluod' in the reserve" in slip.err
    with httpx.Client(base_url=f"{running.ready['dashboard']}/api/v1/", timeout=DEADLINE_S) as web:
        settings = web.get("experiments/backed").json()["settings"]
        assert settings.items() >= {("Devices", "all ready devices"), ("Updates needed", "all")}
        assert web.get("rounds/backed:0001").json()["reserve_told"][0].startswith(told[:27])
        lanes = web.get("rounds/backed:0001/timeline").json()["devices"]
        assert [lane["bars"][-1]["state"] for lane in lanes] == ["sent", "sent"]
        wish = {"experiment_id": "rest", "cron": "02:00", "labels": {"room": "none"}}
        far = web.post("experiments", json=wish).json()["far"]
        assert re.fullmatch(r"round 1 of 10 waiting until \S+T02:00:00\+00:00", far)
        assert web.post("experiments/rest/stop", json={}).json()["state"] == "stopped"


@pytest.mark.system
@pytest.mark.slow
def test_experiment_waits_for_a_drained_device_across_a_coordinator_crash(
    roost: Roost, running: RunningRoost
) -> None:
    """RULE-003."""
    client = connect(state=running.state.root)
    assert roost("device", "drain", "proplet-2", *running.at).code == 0

    async def order() -> None:
        site = await aio.connect(state=running.state.root)
        await site.experiments.start("w", rounds=1, at_least=2)

    asyncio.run(order())
    changes = client.experiments("w").watch()
    wanted = "waiting with 1 of 2 devices ready; drained: proplet-2"
    assert any(each.message == wanted for each in changes)
    kill_and_wait(running.ready["pids"]["coordinator"])
    assert roost("device", "drain", "proplet-2", "--undo", *running.at).code == 0
    *rest, end = changes
    assert isinstance(end, ExperimentState)
    assert end.state == "completed"
    assert [each.updates for each in rest if isinstance(each, RoundComplete)] == [2]


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.thorough
def test_round_starts_at_its_scheduled_time(running: RunningRoost) -> None:
    """Uses the real clock and a time zone with a 45-minute offset (RULE-007)."""
    zone = "Asia/Kathmandu"
    due = (datetime.now(ZoneInfo(zone)) + timedelta(seconds=70)).replace(second=0, microsecond=0)
    started = connect(state=running.state.root).experiments.start(
        "timed", rounds=1, at=f"{due:%H:%M}", zone=zone, on_power=True
    )
    assert started.state().next_round_at == due.isoformat()
    first = next(each for each in started.watch() if isinstance(each, RoundComplete))
    assert (first.updates, datetime.now(ZoneInfo(zone)) > due) == (2, True)
