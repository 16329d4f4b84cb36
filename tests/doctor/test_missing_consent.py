"""The doctor names what waits for a device owner's consent."""

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client.state.read_model import ReadModel
from roost.doctor.enrolled_device import EnrolledDevice, check_consent
from roost.doctor.missing_consent import check_fleet_consent
from roost.protocol.task.consent import ConsentStatus
from roost.site.device.mount_rules import add_grant
from roost.site.device_enrollment import DeviceFolder

from tests.dashboard.messages import presence

TRAINING = load_purposes()["training"]


def findings(local=(), **fields):
    site = ReadModel()
    site.apply(presence("north", guarded=("t",), **fields), 0.0)
    return [finding.found for finding in check_fleet_consent(site, local)]


def test_a_purpose_below_this_release_is_reported_once():
    [found] = findings(purposes={"t": {"training": 1, "unknown": 1}})
    assert "`roost data allow --dataset t --renew`" in found
    assert findings(purposes={"t": {"training": TRAINING.level}}) == []
    assert findings(["north"], purposes={"t": {"training": 1}}) == []


@pytest.mark.parametrize(
    ("subject", "shown"), [("trees", "boosted trees"), ("sha256:ab", "sha256:ab")]
)
def test_a_pending_request_is_reported_with_its_command(subject, shown):
    command = "roost program approve 0123456789ab"
    statuses = tuple(
        ConsentStatus(id="0" * 64, dataset="t", subject=subject, state=state, approve=command)
        for state in ("pending", "approved", "rejected")
    )
    [found] = findings(consents=statuses)
    assert (shown in found, command in found) == (True, True)


def test_a_device_names_an_outdated_purpose_until_its_owner_allows_it(tmp_path):
    device, rules = EnrolledDevice(DeviceFolder(tmp_path)), tmp_path / "data/mounts.toml"
    add_grant(rules, "t", [f"sha256:{next(iter(TRAINING.released))}"], ["fl/#"], reports=False)
    [finding] = check_consent(device)
    assert f"data allow --dir {tmp_path} --dataset t --renew`" in finding.found
    add_grant(rules, "t", [TRAINING.image], ["fl/#"], reports=False)
    assert list(check_consent(device)) == []
