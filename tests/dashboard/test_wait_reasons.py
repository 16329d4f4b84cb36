"""The real reason wherever something waits, and how far each device is."""

from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.state.read_model import EntityChange, EntityKind, ReadModel
from roost.dashboard.core.overview import MAX_SHOWN, build_overview
from roost.dashboard.core.round_progress_summary import MAX_SHOWN as BARS
from roost.proplet.core.privacy_ledger import require_budget
from roost.proplet.errors import DataRefusedError
from roost.protocol.phone.messages import PhoneLine, PhonesState, Wakefulness
from roost.protocol.phone.topics import PHONES
from roost.protocol.round.messages import MeasureOn
from roost.protocol.task.compatibility import Incompatibility
from roost.protocol.task.presence import Presence, PresenceStatus, RunningTask
from roost.protocol.task.privacy_budgets import Budget, Cost, Gaussian
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.state import Durations
from roost.protocol.task.topics import PROPLET_STATE
from roost.wire.releases import Skew

from .conftest import DashboardHarness
from .messages import open_round_state, presence, retained_message, round_task, task, telemetry

THEN, THEN_S = "1970-01-01T00:01:40+00:00", 100.0
LEFT = "epoch 1,000 of 4,000, about 30 seconds left"
ON_BATTERY = telemetry("p", readiness="standby", on_power=False)
FULL = "cannot write to /var (database or disk is full; 0 MB are free): make room there"


def phone(why: str) -> ReceivedMessage:
    """What the bridge says of the phone `p`."""
    line = PhoneLine(device="p", presence=Wakefulness.AWAKE, readiness="paused", why=why)
    return retained_message(PHONES, PhonesState(phones=(line,)))


def known(status: str, **more: Any) -> ReceivedMessage:
    """What the manager knows of `p`."""
    card = Presence(proplet_id="p", status=PresenceStatus(status), boot_id="b")
    state = PropletState(proplet_id="p", status=card.status, card=card, since=THEN, **more)
    return retained_message(PROPLET_STATE, state, proplet_id="p")


def incompatible(skew: Skew, cause: str) -> list[ReceivedMessage]:
    """The presence of `p`, and the manager's verdict on its release."""
    verdict = Incompatibility(skew=skew, cause=cause, fix="Update it")
    return [presence("p"), known("online", incompatibility=verdict)]


def holding(*names: str) -> tuple[RunningTask, ...]:
    """The tasks in a presence."""
    return tuple(RunningTask(task_id=name, attempt=1) for name in names)


def of_round(who: str, status: str, **more: object) -> ReceivedMessage:
    """The task of a device in the round `r`."""
    return round_task("r", who, status, **more)


@pytest.mark.parametrize(
    ("messages", "text", "since"),
    [
        ([presence("p"), phone("not_charging")], "is waiting for its charger", None),
        ([presence("p"), ON_BATTERY], "is waiting for its charger", None),
        ([presence("p"), phone("metered")], "is waiting for Wi-Fi", None),
        ([presence("p"), phone("heat")], "is paused because it is too warm", None),
        ([presence("p"), phone("low_battery")], "is paused because its battery is low", None),
        ([presence("p"), phone("low_power")], "is paused in Low Power Mode", None),
        ([presence("p", "asleep"), phone("heat"), known("asleep")], "is asleep", THEN_S),
        ([presence("p", "offline"), known("offline", why="it was stopped")], "is offline", THEN_S),
        ([presence("p", "offline"), known("online", trouble=FULL)], "is offline", None),
        ([presence("p", draining=True), known("online", drained_since=THEN)], "is drained", THEN_S),
        (
            [presence("p"), telemetry("p", trouble=FULL, trouble_code="disk_full")],
            "has a full disk",
            None,
        ),
        (
            [presence("p"), telemetry("p", trouble="mounts.toml is broken")],
            "is not accepting tasks",
            None,
        ),
        (incompatible(Skew.TOO_OLD, "runs Roost 0.1.0"), "runs Roost 0.1.0", None),
        (incompatible(Skew.TOO_NEW, "runs Roost 9.0.0"), "runs Roost 9.0.0", None),
    ],
)
def test_wait_reason_is_consistent_across_views(
    harness: DashboardHarness, messages: list[ReceivedMessage], text: str, since: Any
) -> None:
    harness.publish(presence("q"), of_round("q", "running"), *messages)
    harness.publish(open_round_state("r", k_of_n=2, participants=2), of_round("p", "queued"))
    waits, now = harness.get("proplets/p")["waits"], harness.get("now")
    assert (waits["text"], waits["since"]) == (text, since)
    assert harness.get("tasks/r:p")["waits"] == waits
    for bars in (now["at_work"]["r"]["devices"], harness.get("rounds/r/timeline")["devices"]):
        assert [(each["text"], each["waits"]) for each in bars] == [
            (text, waits),
            ("is training", None),
        ]
    assert now["needs_a_hand"] == []


def test_long_list_of_awaited_devices_is_truncated(harness: DashboardHarness) -> None:
    """Awaited devices are listed before working devices."""
    names = [f"p{number}" for number in range(MAX_SHOWN + 3)]
    harness.publish(presence("a"), of_round("a", "running"), open_round_state("r", k_of_n=3))
    for name in names:
        harness.publish(presence(name, "offline"), of_round(name, "queued"))
    now = harness.get("now")
    bars = now["at_work"]["r"]
    assert [each["proplet"] for each in bars["devices"]] == names[:BARS]
    assert bars["more"] == len(names) + 1 - BARS


def test_started_task_waits_for_heat_but_not_for_charger_or_drain(
    harness: DashboardHarness,
) -> None:
    harness.publish(presence("p"), task("t", proplet="p"), phone("not_charging"))
    assert harness.get("tasks/t")["waits"] is None
    harness.publish(telemetry("p", running=1))
    assert harness.get("proplets/p")["waits"] is None
    harness.publish(phone("heat"))
    assert harness.get("tasks/t")["waits"]["reason"] == "heat"
    harness.publish(presence("p", draining=True, running=holding("t")))
    assert harness.get("proplets/p")["waits"]["text"] == "is being drained"
    harness.publish(task("t", "dispatched", proplet="p"))
    assert harness.get("tasks/t")["waits"] is None


def test_dispatched_task_shows_busy_only_if_all_slots_are_taken(harness: DashboardHarness) -> None:
    harness.publish(task("long", proplet="p"), open_round_state("r"), of_round("p", "dispatched"))
    for slots, text in (
        (1, "is busy with 1 other task"),
        (2, "is downloading the model and program"),
    ):
        harness.publish(presence("p", slots=slots, running=holding("long", "r:p")))
        now = harness.get("now")
        assert (now["at_work"]["r"]["devices"][0]["text"], now["needs_a_hand"]) == (text, [])


def test_data_refusal_uses_the_device_message_as_the_fix(harness: DashboardHarness) -> None:
    harness.publish(presence("p"), open_round_state("r", k_of_n=3))
    harness.publish(of_round("p", "failed", reason="data_refused", message="ask its owner"))
    waits = harness.get("tasks/r:p")["waits"]
    assert (waits["reason"], waits["cure"]) == ("data_refused", "ask its owner")


def test_exhausted_privacy_budget_is_recognized_from_the_proplet_error(
    harness: DashboardHarness,
) -> None:
    cost = Cost(gaussian=(Gaussian(noise=0.5, rate=1.0, steps=1),))
    with pytest.raises(DataRefusedError) as refusal:
        require_budget("wards", Budget(epsilon=1.0, delta=1e-5), cost)
    harness.publish(
        task("t", "failed", reason="data_refused", message_code=refusal.value.message_code)
    )
    assert harness.get("tasks/t")["waits"]["text"] == "has too little privacy budget left"


def test_wait_reason_change_notifies_both_device_and_task() -> None:
    """Regression: phone changes did not propagate to devices, nor device changes to tasks."""
    site = ReadModel()
    for each in (presence("p"), task("t", "dispatched", proplet="p")):
        site.apply(each, 1.0)
    both = (EntityChange(EntityKind.PROPLET, "p"), EntityChange(EntityKind.TASK, "t"))
    assert site.apply(phone("heat"), 2.0) == both
    assert site.apply(telemetry("p", load=1.0), 3.0) == both[:1]
    assert site.apply(retained_message(PHONES, None), 4.0) == both
    assert build_overview(site, connected=True).needs_a_hand == ()


@pytest.mark.parametrize(
    ("status", "progress", "done", "text"),
    [
        ("running", {"epoch": 1000, "epochs": 4000}, 0.25, LEFT),
        ("running", {"step": 12, "steps": 12}, 1.0, "step 12 of 12"),
        ("running", {"epoch": 5, "epochs": 4, "step": "x", "of": 0}, None, "is evaluating"),
        ("running", {"epoch": 1, "epochs": 10**300}, None, "is evaluating"),
        ("running", {"queue": "waiting for 40 s"}, None, "is queued for 40 s"),
        ("running", {"queue": "left after 40 s"}, None, "is evaluating"),
        ("queued", None, 0.0, "is waiting: never seen"),
        ("succeeded", None, 1.0, "sent"),
        ("cancelled", None, 0.0, "was stopped"),
    ],
)  # fmt: skip
def test_device_progress_bar_handles_arbitrary_or_missing_reports(
    harness: DashboardHarness, status: str, progress: Any, done: Any, text: str
) -> None:
    said = {"progress": progress, "durations": Durations(running_s=10.0), "message": "never seen"}
    harness.publish(open_round_state("r", measure_on=MeasureOn.ALL), of_round("p", status, **said))
    assert harness.get("now")["at_work"]["r"] == {
        "done": (done or 0.0) / 2,
        "text": "0 of 2 updates received",
        "devices": [{"proplet": "p", "done": done, "text": text, "waits": None, "transfer": None}],
        "more": 0,
    }
