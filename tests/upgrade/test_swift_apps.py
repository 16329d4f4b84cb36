"""A Swift app of an earlier release trains with its built-in guest (RELEASE-008, TASK-113)."""

import pytest
from roost.client.requests.defaults import default_image
from roost.client.requests.guest_compatibility import add_fallback_guest_images
from roost.ios_bridge.core.events import TaskFilesPrepared
from roost.protocol.phone.messages import PhoneReportStatus
from roost.protocol.task.presence import Presence
from roost.protocol.task.report import FailureReason

from tests.ios_bridge import world as phones
from tests.manager.core.test_runtimes import launch, started_images
from tests.manager.world import EACH_BINDING, make_world
from tests.support.partial_requests import partial_request

BUILT_IN = {
    "d25cc5a": "701c8990fe104610366578c9f6c87e0348180241ebfdb78e589be62eab0f8445",
    "74215343": "194a8a96c5a1b1a6590436e59239325e00b3818e18f3329fe0c0007725ed954c",
    "800f087e": "c2e725bee7937502cdb13a08d826b4044164292ef4764331119d068bf3fd29d0",
    "30ccddfa": "53a08cc825d68846e09fe968dde902f536cb0f68cebce3fc0fabb966dd7c73bd",
    "f58996fd": "9d3722d72800c958ba55e082279b45ef6d0030886a60daf6f520395d336ca24b",
    "cc641a43c": "f70c2c60f085bdcf0e1956f9058032d0a65a9e45d3748d15a8c0067c8393fe12",
}
# An app names neither its release nor its programs.
APP = {"device_model": "iPhone16,2", "os": "iOS 18.5.0", "mounts": ("train",)}
REQUEST = {"task_wasm_image": default_image(), "model_uri": "m", "participants": ["phone"]}


@pytest.mark.parametrize("is_awake", [True, False])
@pytest.mark.parametrize("release", BUILT_IN)
def test_a_default_request_runs_the_guest_that_a_released_app_contains(release, is_awake):
    bridge, manager = phones.world("phone"), make_world(EACH_BINDING)
    bridge.restart(0.0)
    bridge.do(phones.phone_status(**APP))
    asleep, *_, awake = bridge.take_published("proplets/phone/presence")
    presence = Presence.model_validate(awake if is_awake else asleep, strict=False)
    request = add_fallback_guest_images(partial_request(REQUEST), [presence])
    manager.receive("proplets/phone/presence", awake)
    launch(manager, request.task_wasm_image, "phone")
    attempt = 0
    while image := started_images(manager).get("phone"):
        attempt += 1
        bridge.do(phones.start("j:phone", attempt, spec=phones.PLAIN))
        bridge.do(TaskFilesPrepared(1.0, "j:phone", attempt, phones.IMAGE, (), device="phone"))
        outcome = {"status": PhoneReportStatus.FAILED, "reason": FailureReason.IMAGE_REFUSED}
        if image.endswith(BUILT_IN[release]):
            outcome = {"status": PhoneReportStatus.RUNNING}
        bridge.do(phones.phone_report("j:phone", attempt=attempt, at=1.0, **outcome))
        for report in bridge.take_published("j:phone/report"):
            manager.receive("proplets/phone/tasks/j:phone/report", report)
        manager.wait(0)
    state = manager.state("j:phone")
    assert (state["state"], state["image"][-64:]) == ("running", BUILT_IN[release])
