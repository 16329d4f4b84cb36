"""A real browser hands in to a private sum, and helps to open it."""

import json
import signal
from collections.abc import Callable

import pytest
from roost.protocol.task.request import TaskOutput, TaskRequest
from roost.protocol.task.secure_sum.sums import PrivateSum

from tests.proplet.guests import build

from .conftest import Phone
from .deployment import LINUX

pytestmark = [pytest.mark.system, pytest.mark.thorough]
TASK_DEADLINE_S = 60.0
WARM = """
  (drop (call $write (i32.const 2) (i32.const 1024) (i32.const 5)))
  (drop (call $write (i32.const 1) (i32.const 1024) (i32.const 5)))"""


def test_secure_sum_reveals_the_total_but_not_the_phone_value(phone: Phone) -> None:
    """With only two other devices, the phone is also a committee member.

    SUM-040, SUM-043, SUM-044, SUM-046.
    """
    device = phone.device
    assert "can still isolate" in phone.browser.text("who-reads")
    phone.plug_in()
    total, said = add_up(phone, "warm")
    assert total == b"64.5\n"
    told = [each for topic, all_ in said.items() if device in topic for each in all_]
    assert len(told) > 3
    assert not any(b"21.5" in each for each in told)
    phone.browser.when("document.querySelector('[data-outcome=\"sent\"]') !== null")


def add_up(
    phone: Phone, name: str, meanwhile: Callable[[], None] = lambda: None
) -> tuple[bytes, dict[str, list[bytes]]]:
    """Run a sum of all three devices; return the total, and all that was published."""
    site, sum_id = phone.site, f"{name}-{phone.device}"
    topic = f"outputs/house/{sum_id}"
    request = TaskRequest(
        task_id=sum_id, image=site.publish_image(build(WARM, "21.5\n")),
        proplets=(*LINUX, phone.device), deadline_s=TASK_DEADLINE_S,
        outputs=(TaskOutput(file="warm", topic=topic, sum=PrivateSum(at_least=3)),),
    )  # fmt: skip
    site.operator.publish("tasks/launch", request)
    meanwhile()
    said = site.operator.collect_until(topic)
    return said[topic][0], said


def test_reloaded_page_resubmits_the_same_masked_input(phone: Phone) -> None:
    """The bridge is killed before the upload completes (SUM-015)."""
    site, browser = phone.site, phone.browser
    phone.plug_in()
    phone.hold_guest()

    def vanish() -> None:
        browser.await_phase("working")
        # The reloaded page is not charging, so it gets only a task that is known to be running.
        report = f"proplets/{phone.device}/tasks/again-{phone.device}:{phone.device}/report"
        site.operator.wait(report, lambda message: message["status"] == "running")
        site.bridge.stop(signal.SIGKILL)
        phone.release_guest()
        browser.await_phase("sending")
        site.start_bridge()
        browser.open(site.bridge.url)
        browser.await_phase("ready")
        browser.click("start")

    assert add_up(phone, "again", vanish)[0] == b"64.5\n"


def test_secure_aggregation_round_publishes_no_plain_phone_update(phone: Phone) -> None:
    """SUM-044."""
    site, device = phone.site, phone.device
    phone.plug_in()
    phone.open_notices()
    round_id = f"masked-{device}"
    site.start_round(round_id, [*LINUX, device], update_type="sum")
    end = f"fl/rounds/{round_id}/complete"
    said = site.operator.collect_until(end)
    outcome = json.loads(said[end][0])
    assert outcome["outcome"] == "completed", outcome
    assert f"fl/rounds/{round_id}/updates/{device}" not in said
    phone.browser.when(
        "document.querySelector('[data-outcome=\"sent\"]').innerText.includes('masked')"
    )
