"""A Swift app is judged by the built-in guest that it announces (RELEASE-014, TASK-113)."""

import pytest
from roost.client.errors import RoostError
from roost.client.requests.defaults import default_image
from roost.client.requests.previous_guest import add_previous_guest
from roost.client.requests.validation import check_devices
from roost.protocol.round.messages import RoundStart
from roost.protocol.task.presence import Presence

from tests.ios_bridge import world as phones
from tests.manager.core.test_runtimes import launch, started_images
from tests.manager.world import EACH_BINDING, make_world
from tests.support.partial_requests import partial_request
from tests.support.releases import LAST_RELEASE, TRAINING_GUESTS

APP = {"device_model": "iPhone16,2", "os": "iOS 18.5.0", "mounts": ("train",)}
REQUEST = {
    "round_id": "r",
    "task_wasm_image": default_image(),
    "model_uri": "fl/models/m_v0",
    "participants": ["phone"],
    "k_of_n": 1,
}


def announce_app(release):
    """Return the presence messages of an app of a release, while it is asleep and awake."""
    bridge = phones.world("phone")
    bridge.restart(0.0)
    bridge.do(phones.phone_status(**APP, built_in_images=(TRAINING_GUESTS[release],)))
    asleep, *_, awake = bridge.take_published("proplets/phone/presence")
    return asleep, awake


def complete_request(message):
    presence = Presence.model_validate(message, strict=False)
    request = add_previous_guest(partial_request(REQUEST), [presence])
    request = RoundStart.model_validate(request.fields, strict=False)
    check_devices(request, [presence])
    return request


@pytest.mark.parametrize("is_awake", [True, False])
def test_an_app_of_the_previous_release_gets_its_guest_at_once(is_awake):
    (asleep, awake), manager = announce_app(LAST_RELEASE), make_world(EACH_BINDING)
    request = complete_request(awake if is_awake else asleep)
    manager.receive("proplets/phone/presence", awake)
    launch(manager, request.task_wasm_image, "phone")
    assert started_images(manager)["phone"].endswith(TRAINING_GUESTS[LAST_RELEASE])


def test_an_app_with_a_retired_guest_is_refused_by_name():
    _, awake = announce_app("f58996fd")
    with pytest.raises(RoostError, match=r"(?s)phone.*rebuild the app"):
        complete_request(awake)
