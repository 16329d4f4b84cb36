"""Boards without a clock, and certificates that begin when such a board believes not to be.

A certificate is made whose time is years from now: this machine is then in the place of a board
that believes that it is 1970.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from pydantic import SecretStr
from roost.chassis.mqtt import tls
from roost.chassis.mqtt.tls import diagnose_tls_failure
from roost.chassis.settings import BrokerSettings
from roost.client.errors import NoBroker
from roost.site import device_enrollment
from roost.site.accounts.users import new_password
from roost.site.broker_folder import BrokerFolder
from roost.site.login_check import log_in
from roost.site.tls import certificates
from roost.site.tls.certificates import CertificateAuthority, create_ca, issue_certificate

from tests.support.secured_broker import (
    NOW,
    SecuredBroker,
    Serve,
    await_certificate,
    invitation_url,
    make_site,
    running_broker,
)
from tests.support.waiting import DEADLINE_S

YEAR = timedelta(days=365)
FUTURE = NOW + 8 * YEAR


def show(
    folder: BrokerFolder, authority: CertificateAuthority, begin: datetime, now: datetime
) -> None:
    """Let the broker's machine show a certificate of another time."""
    certificate, key = issue_certificate(authority, folder.site().names, now, begin=begin)
    folder.paths.ca_file.write_bytes(authority.certificate)
    folder.paths.certificate.write_bytes(certificate)
    folder.paths.certificate_key.write_bytes(key)
    folder.reload()


def future_authority() -> CertificateAuthority:
    """One that begins years from now, as one made elsewhere does for a board without a clock."""
    key = certificates._new_key()
    name = certificates._name("from elsewhere")
    public = key.public_key()
    builder = certificates._build(name, name, public, public, FUTURE + 2 * YEAR, FUTURE - YEAR)
    signed = certificates._add_ca_extensions(builder).sign(key, hashes.SHA256())
    return CertificateAuthority(certificates._pem(signed), certificates._key_pem(key))


@pytest.fixture
def late(tmp_path: Path) -> Iterator[SecuredBroker]:
    """A broker whose certificate the test replaces."""
    with running_broker(tmp_path, make_site(tmp_path)) as broker:
        broker.add("p1")
        yield broker


def settings(broker: SecuredBroker, least: datetime | None) -> dict[str, str]:
    """Those of a board that knows of a time that has passed."""
    made = broker.folder.environment("p1", broker.passwords["p1"], broker.site.url)
    return made if least is None else {**made, "ROOST_LEAST_TIME": str(int(least.timestamp()))}


def why(broker: SecuredBroker, least: datetime | None) -> str:
    """Why such a board does not trust the broker."""
    seconds = 0 if least is None else int(least.timestamp())
    found = diagnose_tls_failure(
        BrokerSettings(
            broker=broker.site.url,
            ca_file=broker.authority,
            password=SecretStr("x"),
            least_time=seconds,
        )
    )
    return found or "trusted"


@pytest.mark.system
def test_least_time_overrides_a_clock_that_is_behind(late: SecuredBroker) -> None:
    """BROKER-050."""
    show(late.folder, create_ca("elsewhere", NOW), FUTURE - YEAR, FUTURE)
    await_certificate(late)
    before, said, after = datetime.now(UTC), why(late, None), datetime.now(UTC)
    assert "not yet valid" in said
    assert any(f"clock shows {moment:%Y-%m-%d}" in said for moment in (before, after))
    assert "ROOST_LEAST_TIME" in said
    assert why(late, FUTURE) == "trusted"
    log_in(settings(late, FUTURE))
    assert "not yet valid" in why(late, NOW - YEAR)


@pytest.mark.system
def test_certificate_expired_before_least_time_is_rejected(late: SecuredBroker) -> None:
    """BROKER-050."""
    show(late.folder, create_ca("elsewhere", NOW), NOW - YEAR, NOW)
    await_certificate(late)
    assert why(late, None) == "trusted"
    assert "certificate has expired" in why(late, FUTURE)
    with pytest.raises(NoBroker, match="expired"):
        log_in(settings(late, FUTURE), within_s=0.1)


def test_existing_tls_context_uses_the_clock_after_correction(
    folder: BrokerFolder, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process started in 1970 must not keep accepting expired certificates (BROKER-050)."""
    begin, clock = NOW - 9 * YEAR, [0.0]
    authority = create_ca("elsewhere", begin)
    show(folder, authority, begin, begin)
    serve(folder)
    line = invitation_url(folder)
    monkeypatch.setattr(tls, "time", SimpleNamespace(time=lambda: clock[0]))
    trusting = tls.new_context(begin.timestamp())
    trusting.load_verify_locations(cadata=authority.certificate.decode())

    def connect() -> None:
        address = (line.host, line.port)
        with (
            socket.create_connection(address, timeout=DEADLINE_S) as plain,
            trusting.wrap_socket(plain, server_hostname=line.host),
        ):
            pass

    connect()
    clock[0] = NOW.timestamp()
    with pytest.raises(ssl.SSLCertVerificationError, match="expired"):
        connect()


def test_device_without_a_clock_enrolls_and_derives_least_time(
    folder: BrokerFolder, serve: Serve, tmp_path: Path
) -> None:
    """The lower bound comes from the CA certificate and the server's response (BROKER-051)."""
    authority = future_authority()
    show(folder, authority, FUTURE - timedelta(days=9), FUTURE)
    serve(folder, NOW)
    line = invitation_url(folder, "attic")
    password = new_password()
    joined = device_enrollment.redeem_invitation(
        line, password, device_enrollment.fetch_ca_certificate(line)
    )
    written = device_enrollment.DeviceFolder(tmp_path / "b").save_enrollment(
        joined, password, authority.certificate
    )
    begins = x509.load_pem_x509_certificate(authority.certificate).not_valid_before_utc
    assert int(written["ROOST_LEAST_TIME"]) == int(begins.timestamp())
    assert device_enrollment.earliest_possible_time(
        authority.certificate, int(FUTURE.timestamp())
    ) == int(FUTURE.timestamp())
    assert device_enrollment.earliest_possible_time(create_ca("own", NOW).certificate) == 0


def test_enrollment_stores_least_time_site_name_and_join_port(
    folder: BrokerFolder, serve: Serve, tmp_path: Path
) -> None:
    """BROKER-051, JOIN-008."""
    serve(folder, NOW)
    line = invitation_url(folder, "attic")
    authority = device_enrollment.fetch_ca_certificate(line)
    password = new_password()
    joined = device_enrollment.redeem_invitation(line, password, authority)
    written = device_enrollment.DeviceFolder(tmp_path / "b").save_enrollment(
        joined, password, authority
    )
    site = folder.site()
    assert written["ROOST_LEAST_TIME"] == str(int(NOW.timestamp()))
    assert written["ROOST_SITE"] == site.name
    assert written["ROOST_JOIN_PORT"] == str(site.join_port)
