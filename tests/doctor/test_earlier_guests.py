"""The doctor names the owners whose consent the current guests need."""

import pytest
from roost.client.requests.defaults import default_image
from roost.client.requests.guest_compatibility import earlier_guest_images
from roost.client.state.read_model import ReadModel
from roost.client_wasm import released_stats_guests, stats_guest_digest
from roost.doctor.earlier_guests import check_allowed_guests
from roost.doctor.enrolled_device import EnrolledDevice, check_guests
from roost.protocol.task.presence import image_reader_id
from roost.site.device.mount_rules import add_grant
from roost.site.device_enrollment import DeviceFolder

from tests.dashboard.messages import presence


@pytest.mark.parametrize(("is_renewed", "local"), [(False, []), (True, []), (False, ["north"])])
def test_an_enrolled_device_with_old_rules_is_reported_once(is_renewed, local):
    image = default_image() if is_renewed else next(iter(earlier_guest_images()))
    site = ReadModel()
    site.apply(presence("north", guarded=("t",), readers={"t": {image_reader_id(image): 0}}), 0.0)
    findings = [(f.what, "--renew" in f.found) for f in check_allowed_guests(site, local)]
    assert findings == ([] if is_renewed or local else [("data of north", True)])


@pytest.mark.parametrize(
    ("analysis", "command"),
    [
        ("cox", "stats allow {} --dataset patients`"),
        ("trees", "data allow {} --dataset patients --trees`"),
    ],
)
def test_a_device_names_the_statistics_that_need_new_consent_until_its_owner_gives_it(
    tmp_path, analysis, command
):
    device = EnrolledDevice(DeviceFolder(tmp_path))
    device.data.mkdir()
    rules, earlier = device.data / "mounts.toml", next(iter(released_stats_guests()))
    add_grant(
        rules,
        "patients",
        [f"sha256:{earlier}"],
        ["stats/#"],
        reports=False,
        settings={"analyses": [analysis]},
    )
    [finding] = check_guests(device)
    assert "`cox --holdout`, Poisson and Tweedie trees" in finding.found
    assert finding.found.endswith(command.format(f"--dir {tmp_path}"))
    add_grant(rules, "patients", [f"sha256:{stats_guest_digest()}"], ["stats/#"], reports=False)
    assert list(check_guests(device)) == []


def test_an_owner_who_allows_statistics_and_trees_renews_both_with_stats_allow(tmp_path):
    """`data allow --trees` would add the training terms, and fails under a privacy budget."""
    device = EnrolledDevice(DeviceFolder(tmp_path))
    device.data.mkdir()
    images = [f"sha256:{next(iter(released_stats_guests()))}"]
    for topic, settings in (("stats/#", {}), ("fl/#", {"analyses": ["trees"]})):
        add_grant(
            device.data / "mounts.toml", "t", images, [topic], reports=False, settings=settings
        )
    [finding] = check_guests(device)
    assert "`roost stats allow" in finding.found
