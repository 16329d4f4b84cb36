"""The simulated phone runs the shared state traces, and has a body."""

import itertools
import json
from pathlib import Path
from typing import Any

import pytest
from roost.ios_bridge.simulator.core.handset import step
from roost.ios_bridge.simulator.core.hardware_model import HardwareState
from roost.ios_bridge.simulator.core.states import Handset, PhoneProfile, Stage

from .traces import EVENTS, event_of, serialize_effect

VECTORS = Path(__file__).parents[2] / "specs" / "vectors" / "phone"
CASES = json.loads((VECTORS / "traces.json").read_text())["cases"]


@pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
def test_handset_actions_match_the_trace(case: dict[str, Any]) -> None:
    """The traces cover these rules.

    PHONE-002, PHONE-010, PHONE-011, PHONE-014, PHONE-015, PHONE-016, PHONE-017, PHONE-018,
    PHONE-019.
    """
    handset = Handset(PhoneProfile("test 1", "b1"))
    for found in case["steps"]:
        handset, wants = step(handset, event_of(found["event"]))
        assert [serialize_effect(want) for want in wants] == found["wants"], found["event"]


def test_traces_cover_every_event_in_every_stage() -> None:
    """PHONE-002."""
    stages, seen, wanted = {"none", *Stage}, set(), set()
    for case in CASES:
        handset = Handset(PhoneProfile("test 1", "b1"))
        for found in case["steps"]:
            seen.add((handset.job.stage if handset.job else "none", found["event"]["type"]))
            wanted |= {next(iter(want)) for want in found["wants"]}
            handset, _ = step(handset, event_of(found["event"]))
    assert set(itertools.product(stages, EVENTS)) == seen
    assert wanted == {"say", "work", "hand_in", "halt", "drop"}


def test_spec_lists_every_stage() -> None:
    """PHONE-014."""
    page = (VECTORS.parents[1] / "phone.md").read_text(encoding="utf-8")
    table = page.partition("| stage | meaning |")[2].partition("\n\n")[0]
    named = {row.split("|")[1].strip(" `") for row in table.splitlines()[2:]}
    assert named == {"none", *Stage}


def test_battery_drains_faster_under_load_and_stays_within_0_to_100() -> None:
    body = HardwareState(50.0)
    assert body.after(3600, working=False, plugged=False).battery == 47.0
    assert body.after(3600, working=True, plugged=False).battery == 20.0
    assert body.after(3600, working=False, plugged=True).battery == 87.0
    assert body.after(36_000, working=True, plugged=False).battery == 0.0
    assert body.after(36_000, working=False, plugged=True).battery == 100.0


def test_thermal_state_rises_under_load_and_recovers_when_idle() -> None:
    body, words = HardwareState(90.0), []
    for _ in range(60):
        body = body.after(60, working=True, plugged=True)
        if body.thermal not in words:
            words.append(body.thermal)
    assert words == ["nominal", "fair", "serious"]
    assert HardwareState(90.0, warmth=0.99).thermal == "critical"
    assert body.after(3600, working=False, plugged=True).thermal == "nominal"


def test_reading_reflects_the_hardware_state() -> None:
    """PHONE-025."""
    body = HardwareState(61.23, warmth=0.6, low_power=True).after(0, working=False, plugged=True)
    reading = body.reading(24 * 60 + 5.7)
    assert reading.model_dump(exclude_none=True) == {
        "battery": 61.2, "on_power": True, "low_power": True, "thermal": "fair", "local_minute": 5,
    }  # fmt: skip
