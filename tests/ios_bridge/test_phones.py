"""Sleep, readings, orders, presence: what a phone says and what it is told."""

import re
from dataclasses import replace
from pathlib import Path

from roost.agent.task import Phase
from roost.chassis.core import Connected, Disconnected
from roost.chassis.effects import Publish
from roost.chassis.packet_sizes import packet_size
from roost.ios_bridge.core.events import (
    PhoneDisconnected,
    SensorReadingReceived,
    TaskFilesPrepared,
    Tick,
)
from roost.ios_bridge.core.phone_handlers import GONE_S
from roost.ios_bridge.core.state_changes import LINK, PHONE
from roost.protocol.phone.messages import PhoneReportStatus, Reading
from roost.protocol.task.presence import Resources
from roost.protocol.task.request import Limits

from .world import CHARGING, IMAGE, SPEC, notes, phone_report, phone_status, start, stop, world

ORDER = "/down/order"


def test_silent_phone_is_asleep_after_30_s_and_offline_after_a_day() -> None:
    """PHONE-037."""
    made = world("phone")
    made.do(
        phone_status(10.0, resources=Resources(cpus=6, memory_mb=4096, arch="arm64"), mounts=("a",))
    )
    card = made.take_published("/presence")[-1]
    assert (card["status"], card["mounts"]) == ("online", ["a"])
    assert card["resources"]["arch"] == "arm64"
    made.do(Tick(40.0))
    assert made.take_published("/presence") == []
    made.do(Tick(40.1))
    assert made.take_published("/presence")[-1]["status"] == "asleep"
    made.do(Tick(10.0 + GONE_S - 1))
    assert made.take_published("/presence") == []
    made.do(Tick(10.0 + GONE_S))
    assert made.take_published("/presence")[-1]["status"] == "offline"
    made.do(phone_status(10.0 + GONE_S + 1))
    assert made.take_published("/presence")[-1]["status"] == "online"


def test_model_and_os_are_published_in_presence_and_phone_list() -> None:
    """PHONE-062."""
    made = world("phone")
    made.do(phone_status(10.0, device_model="Pixel 8", os="Android 15"))
    for entry in (
        made.take_published("/presence")[-1],
        made.take_published("phones/state")[-1]["phones"][0],
    ):
        assert (entry["device_model"], entry["os"]) == ("Pixel 8", "Android 15")


def test_only_the_current_connections_last_will_marks_the_phone_asleep() -> None:
    """PHONE-038."""
    made = world("phone")
    made.do(phone_status(10.0, connection_id="c2"))
    late = made.do(PhoneDisconnected(11.0, "phone", "c1"))
    assert ("sleep.ignored", "older_connection") in notes(late)
    assert made.get(LINK, "phone").awake
    made.do(PhoneDisconnected(12.0, "phone", "c2"))
    assert made.take_published("/presence")[-1]["status"] == "asleep"
    assert made.get(PHONE, "phone").seen == 10.0
    again = made.do(PhoneDisconnected(13.0, "phone", "c2"))
    assert again.puts == {}


def test_task_for_a_sleeping_phone_is_queued_until_wakeup() -> None:
    """PHONE-030."""
    made = world("phone")
    made.do(start("t"))
    assert made.phase("phone", "t") is Phase.QUEUED
    assert made.take_published("/report")[-1]["status"] == "accepted"
    made.do(phone_status(20.0))
    assert made.phase("phone", "t") is Phase.PREPARING


def test_disconnected_phone_starts_no_task_despite_good_readings() -> None:
    """PHONE-031."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.do(PhoneDisconnected(2.0, "phone", "c1"))
    assert made.get(LINK, "phone").verdict.readiness.allows_new_work
    made.do(start("t", at=3.0))
    assert made.phase("phone", "t") is Phase.QUEUED


def test_task_is_resent_when_the_phone_reconnects_mid_task() -> None:
    """PHONE-012, PHONE-030."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.run_until_ready("phone", "t", 1.0)
    made.do(phone_report("t", PhoneReportStatus.RUNNING))
    made.do(PhoneDisconnected(4.0, "phone", "c1"))
    assert made.take_published("/presence")[-1]["running"] == [{"task_id": "t", "attempt": 1}]
    made.published.clear()
    made.do(phone_status(10.0, connection_id="c2"))
    order = made.last_request("phone")
    assert (order["task"]["task_id"], order["task"]["remaining_s"]) == ("t", 51.0)


def test_tasks_run_sequentially_in_start_order() -> None:
    """PHONE-031."""
    made = world("phone")
    made.do(phone_status(1.0))
    for name in ("t1", "t2", "t3"):
        made.do(start(name))
    phases = [made.phase("phone", name) for name in ("t1", "t2", "t3")]
    assert phases == [Phase.PREPARING, Phase.QUEUED, Phase.QUEUED]
    made.do(stop("t1"))
    assert made.phase("phone", "t2") is Phase.PREPARING


def test_queued_task_past_its_deadline_is_skipped() -> None:
    """PHONE-035."""
    made = world("phone")
    made.do(start("t1", remaining_s=5.0))
    made.do(start("t2"))
    made.do(phone_status(7.0))
    assert made.phase("phone", "t1") is Phase.QUEUED
    assert made.phase("phone", "t2") is Phase.PREPARING


def test_standby_blocks_new_tasks_but_continues_the_running_task() -> None:
    """PHONE-021."""
    idle = Reading(on_power=False, battery=40.0)
    made = world("phone")
    made.do(phone_status(1.0, reading=idle))
    made.do(start("t"))
    assert made.phase("phone", "t") is Phase.QUEUED
    made.do(phone_status(2.0))
    made.do(TaskFilesPrepared(2.0, "t", 1, IMAGE, (), device="phone"))
    assert made.last_request("phone")["task"]["task_id"] == "t"
    made.do(phone_status(2.5, reading=idle))
    assert "task" not in made.last_request("phone")
    made.do(phone_status(3.0))
    made.do(phone_report("t", PhoneReportStatus.RUNNING))
    assert made.last_request("phone")["task"]["task_id"] == "t"
    standing = made.get(LINK, "phone").sent
    made.do(phone_status(4.0, reading=idle, order_id=standing.order_id))
    order = made.last_request("phone")
    assert (order["task"]["task_id"], order["readiness"]) == ("t", "standby")
    assert "pause" not in order
    standing = made.get(LINK, "phone").sent
    made.do(phone_status(5.0, reading=idle, order_id=standing.order_id))
    assert made.get(LINK, "phone").sent == standing


def test_low_battery_pauses_the_running_task_until_25_percent() -> None:
    """PHONE-021, PHONE-022."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.run_until_ready("phone", "t", 1.0)
    made.do(phone_report("t", PhoneReportStatus.RUNNING))
    made.do(phone_status(5.0, reading=Reading(battery=19.0)))
    order = made.last_request("phone")
    assert (order["pause"], order["task"]["task_id"]) == ("low_battery", "t")
    made.do(phone_status(6.0, reading=Reading(battery=24.0)))
    assert made.get(LINK, "phone").sent.verdict.pause == "low_battery"
    made.do(phone_status(7.0, reading=Reading(battery=25.0)))
    order = made.last_request("phone")
    assert "pause" not in order
    assert order["task"]["task_id"] == "t"


def test_external_sensor_reading_can_make_a_phone_eligible() -> None:
    """PHONE-024."""
    made = world("phone")
    made.do(phone_status(1.0, reading=Reading()))
    made.do(start("t"))
    assert made.phase("phone", "t") is Phase.QUEUED
    made.do(SensorReadingReceived(2.0, "phone", Reading(on_power=True)))
    assert made.phase("phone", "t") is Phase.PREPARING


def test_request_carries_readiness_and_is_resent_on_change() -> None:
    """PHONE-028."""
    made = world("phone")
    made.do(phone_status(1.0, reading=Reading()))
    order = made.last_request("phone")
    assert (order["readiness"], order["why"]) == ("standby", "not_charging")
    made.do(SensorReadingReceived(2.0, "phone", Reading(battery=80.0)))
    order = made.last_request("phone")
    assert (order["readiness"], order["why"]) == ("eligible", "good_battery")
    made.do(SensorReadingReceived(3.0, "phone", Reading(battery=81.0)))
    assert made.take_published(ORDER) == []
    made.do(SensorReadingReceived(4.0, "phone", Reading(battery=15.0)))
    order = made.last_request("phone")
    assert (order["pause"], order["readiness"], order["why"]) == (
        "low_battery", "paused", "low_battery",
    )  # fmt: skip


def test_newer_sensor_reading_overrides_a_repeated_manual_setting() -> None:
    """PHONE-027."""
    made = world("phone")
    made.do(phone_status(100.0, reading=Reading(on_power=True, said_s=0.0)))
    made.do(phone_status(110.0, reading=Reading(on_power=True, said_s=10.0)))
    assert made.last_request("phone")["readiness"] == "eligible"
    made.do(SensorReadingReceived(112.0, "phone", Reading(on_power=False)))
    assert made.last_request("phone")["readiness"] == "standby"
    made.do(phone_status(120.0, reading=Reading(on_power=True, said_s=20.0)))
    assert made.last_request("phone")["readiness"] == "standby"
    made.do(phone_status(130.0, reading=Reading(on_power=True, said_s=1.0)))
    assert made.last_request("phone")["readiness"] == "eligible"


def test_readings_expire_after_15_minutes() -> None:
    """PHONE-023."""
    made = world("phone")
    made.do(phone_status(0.0))
    made.do(phone_status(890.0, reading=Reading()))
    made.do(Tick(899.0))
    assert made.get(LINK, "phone").verdict.readiness.allows_new_work
    made.do(phone_status(900.0, reading=Reading()))
    assert made.take_published("phones/state")[-1]["phones"][0]["readiness"] == "standby"


def test_request_is_resent_until_acknowledged() -> None:
    """PHONE-012."""
    made = world("phone")
    made.do(phone_status(1.0))
    first = made.last_request("phone")
    made.do(phone_status(2.0))
    assert made.last_request("phone") == first
    made.do(phone_status(3.0, order_id=first["order_id"]))
    assert made.take_published(ORDER) == []


def test_unconfirmed_assignment_is_reported_with_its_size_until_the_phone_confirms_it() -> None:
    """PHONE-099."""
    made = world("phone")
    made.core = replace(made.core, topic_prefix="p" * 300 + "/")
    made.do(phone_status(1.0))
    made.run_until_ready("phone", "t", 1.0)
    order = [message for message in made.published if message.topic.endswith(ORDER)][-1]
    made.take_published("/report")
    made.do(Tick(2.9))
    assert made.take_published("/report") == []
    made.do(Tick(3.0))
    made.do(Tick(8.0))
    [report] = made.take_published("/report")
    assert (report["status"], report["message_code"]) == ("accepted", "start_unanswered")
    stated = int(re.findall(r"up to (\d+) bytes", report["message"])[0])
    assert 0 < stated - packet_size(made.core.topic_prefix, order) < 150
    made.do(PhoneDisconnected(9.0, "phone", "c1"))
    made.do(phone_status(10.0, connection_id="c2"))
    assert made.take_published("/report") == []
    order_id = made.last_request("phone")["order_id"]
    made.do(phone_status(11.0, connection_id="c2", order_id=order_id))
    made.do(Tick(20.0))
    [report] = made.take_published("/report")
    assert (report["status"], report.get("message")) == ("accepted", None)


def test_stale_report_is_answered_with_the_current_request() -> None:
    """This makes the phone drop the outdated task (PHONE-013)."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.take_published(ORDER)
    made.do(phone_report("old", PhoneReportStatus.RUNNING))
    assert "task" not in made.last_request("phone")


def test_report_before_any_state_is_answered_with_a_request() -> None:
    """After the bridge's restart a report may come first (PHONE-013)."""
    made = world("phone")
    made.do(phone_report("old", PhoneReportStatus.SUCCEEDED))
    assert "task" not in made.last_request("phone")


def test_requests_expire_after_30_s_and_are_not_retained() -> None:
    """PHONE-003, PHONE-012."""
    made = world("phone")
    decision = made.do(phone_status(1.0))
    said = [each for each in decision.effects if isinstance(each, Publish)]
    (order,) = [each for each in said if each.topic.endswith(ORDER)]
    assert (order.expiry_s, order.retain) == (30.0, False)


def test_phone_state_is_published_as_proplet_telemetry() -> None:
    """PHONE-039."""
    made = world("phone")
    made.do(phone_status(1.0, reading=CHARGING))
    (message,) = made.take_published("proplets/phone/telemetry")
    assert (message["battery"], message["on_power"]) == (80.0, True)
    assert (message["readiness"], message["running"]) == ("eligible", 0)
    assert "load" not in message


def test_reconnect_republishes_state_presence_and_requests() -> None:
    """PHONE-036, PHONE-060."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.do(Disconnected(2.0))
    made.published.clear()
    made.do(phone_status(3.0))
    assert made.published == []
    made.do(Connected(4.0, 2))
    topics = {each.topic for each in made.published}
    assert topics == {
        "phones/bridge", "phones/state", "proplets/phone/presence", "ios/phone/down/order",
    }  # fmt: skip


def test_resent_request_omits_a_stopped_task() -> None:
    """PHONE-012."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.run_until_ready("phone", "t", 1.0)
    made.do(stop("t"))
    made.do(start("t", attempt=2, at=6.0))
    made.do(phone_status(7.0))
    assert "task" not in made.last_request("phone")


def test_events_for_an_unpaired_phone_are_ignored() -> None:
    """PHONE-050."""
    made = world()
    for event in (phone_status(1.0), start("t"), phone_report("t", PhoneReportStatus.RUNNING)):
        decision = made.do(event)
        assert ("event.ignored", "unknown_phone") in notes(decision)
        assert decision.puts == {}


def test_spec_lists_every_task_phase() -> None:
    """PHONE-030."""
    page = (Path(__file__).parents[2] / "specs" / "phone.md").read_text()
    table = page.split("| phase | meaning |")[1].split("\n\n")[0]
    assert re.findall(r"^\| `(\w+)` \|", table, re.MULTILINE) == [str(each) for each in Phase]


def test_request_output_limits_are_capped_at_the_bridge_limit() -> None:
    """The guest then fails early instead of the upload failing later (PHONE-046)."""
    made = world("phone").with_output_limit(8)
    made.do(phone_status(1.0))
    made.run_until_ready("phone", "t1", 1.0)
    limits = made.last_request("phone")["task"]["limits"]
    assert (limits["out_mb"], limits["stdout_mb"]) == (8, 8)
    tight = SPEC.model_copy(update={"limits": Limits(out_mb=1, stdout_mb=2)})
    other = world("phone").with_output_limit(8)
    other.do(phone_status(1.0))
    other.run_until_ready("phone", "t1", 1.0, tight)
    limits = other.last_request("phone")["task"]["limits"]
    assert (limits["out_mb"], limits["stdout_mb"]) == (1, 2)
