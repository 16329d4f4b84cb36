"""The doctor names the owners whose consent the current training guest needs."""

import pytest
from roost.client.requests.defaults import default_image
from roost.client.requests.guest_compatibility import earlier_guest_images
from roost.client.state.read_model import ReadModel
from roost.doctor.earlier_guests import check_allowed_guests
from roost.protocol.task.presence import image_reader_id

from tests.dashboard.messages import presence


@pytest.mark.parametrize(("is_renewed", "local"), [(False, []), (True, []), (False, ["north"])])
def test_an_enrolled_device_with_old_rules_is_reported_once(is_renewed, local):
    image = default_image() if is_renewed else next(iter(earlier_guest_images()))
    site = ReadModel()
    site.apply(presence("north", guarded=("t",), readers={"t": {image_reader_id(image): 0}}), 0.0)
    findings = [(f.what, "--renew" in f.found) for f in check_allowed_guests(site, local)]
    assert findings == ([] if is_renewed or local else [("data of north", True)])
