"""The manager reports the expiry of a site's certificates."""

from datetime import UTC, datetime

from roost.manager.adapters import host_faults
from roost.site import certificates
from roost.site.broker_folder import BrokerFolder
from roost.site.certificate_renewal import certificate_files

from tests.support.secured_broker import make_site

DAY = 86_400


def test_a_certificate_is_a_fault_three_weeks_before_it_expires(tmp_path):
    paths = BrokerFolder(tmp_path).paths
    BrokerFolder(tmp_path).setup(make_site(tmp_path), datetime.now(UTC))
    files = [*certificate_files(paths), tmp_path / "missing.pem"]
    expiry = certificates.valid_until(paths.certificate.read_bytes()).timestamp()

    def texts(wall):
        faults = host_faults.find_certificate_faults(files, wall)
        return [fault.text for fault in faults if fault.subject == paths.certificate.name]

    assert list(host_faults.find_certificate_faults(files, datetime.now(UTC).timestamp())) == []
    assert texts(expiry - 22 * DAY) == []
    assert (texts(expiry - 20 * DAY), texts(expiry)) == (["is about to expire"], ["has expired"])
