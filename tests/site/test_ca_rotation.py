"""A new authority reaches boards that joined before it, and nobody is locked out."""

from __future__ import annotations

import contextlib
import random
import ssl
import threading
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr
from roost.chassis.mqtt import ca_rotation
from roost.chassis.mqtt.ca_rotation import CAWatcher, UntrustedCAError, parse_certificates, renew_ca
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.client.errors import UsageError
from roost.site import mdns, settings
from roost.site.broker_folder import BrokerFolder
from roost.site.mdns import AddressAndCertificateRefresher
from roost.site.tls import certificates
from roost.site.tls.certificate_renewal import ROTATE_CA_BEFORE, renew_server_certificate, rotate_ca
from roost.site.tls.certificates import CA_DAYS, create_ca, issue_certificate

from tests.support.full_disk import fill_the_disk
from tests.support.secured_broker import NOW, SecuredBroker, Serve, await_certificate
from tests.support.waiting import DEADLINE_S

HERE = "127.0.0.1"
OLD_AGE = NOW + timedelta(days=CA_DAYS) - ROTATE_CA_BEFORE + timedelta(days=1)


class Log:
    """Takes what is logged."""

    def __init__(self) -> None:
        self.said: list[str] = []

    def warning(self, event: str, **fields: object) -> None:
        """Keep it."""
        self.said.append(f"{event} {fields}")

    info = warning


@pytest.fixture
def log(monkeypatch: pytest.MonkeyPatch) -> Log:
    """What the parts of this page log."""
    made = Log()
    for module in (ca_rotation, mdns):
        monkeypatch.setattr(module, "get_logger", lambda: made)
    return made


@pytest.fixture
def board(folder: BrokerFolder, tmp_path: Path) -> BrokerSettings:
    """A board that joined with the folder's first authority."""
    return joined(folder, tmp_path)


def joined(folder: BrokerFolder, place: Path, **more: Any) -> BrokerSettings:
    """Settings with a copy of the present authority."""
    file = place / "board-ca.pem"
    file.write_bytes(folder.paths.ca_file.read_bytes())
    site = folder.site()
    return BrokerSettings(
        broker=site.url, site=site.name, ca_file=file, join_port=site.join_port, **more
    )


def count(settings: BrokerSettings) -> int:
    """How many authorities a board trusts."""
    assert settings.ca_file is not None
    return len(parse_certificates(settings.ca_file.read_text()))


def test_new_ca_is_fetched_once_keeping_the_old_ca_and_file_mode(
    folder: BrokerFolder, board: BrokerSettings, serve: Serve
) -> None:
    """BROKER-040."""
    serve(folder)
    assert board.ca_file is not None
    board.ca_file.chmod(0o600)
    assert renew_ca(board, HERE) == 0
    rotate_ca(folder.paths, folder.site(), NOW)
    assert renew_ca(board, HERE) == 1
    assert renew_ca(board, HERE) == 0
    first, *rest = parse_certificates(board.ca_file.read_text())
    assert ssl.PEM_cert_to_DER_cert(folder.paths.ca_file.read_text()) == first
    assert len(rest) == 1
    assert board.ca_file.stat().st_mode & 0o777 == 0o600


def test_updated_device_no_longer_needs_the_cross_certificate(
    folder: BrokerFolder, board: BrokerSettings, serve: Serve
) -> None:
    """BROKER-040."""
    serve(folder)
    rotate_ca(folder.paths, folder.site(), NOW)
    renew_ca(board, HERE)
    folder.paths.cross_certificates.unlink()
    renew_server_certificate(folder.paths, folder.site(), NOW)
    assert renew_ca(board, HERE) == 0


def test_ca_from_an_untrusted_server_is_rejected(
    folder: BrokerFolder, board: BrokerSettings, serve: Serve
) -> None:
    """BROKER-040."""
    stranger = create_ca("stranger", NOW)
    certificate, key = issue_certificate(stranger, folder.site().names, NOW)
    folder.paths.ca_file.write_bytes(stranger.certificate)
    folder.paths.certificate.write_bytes(certificate)
    folder.paths.certificate_key.write_bytes(key)
    serve(folder)
    with pytest.raises(ssl.SSLCertVerificationError):
        renew_ca(board, HERE)
    assert count(board) == 1


@pytest.mark.parametrize("told", ["another authority", "no certificate", "damaged"])
def test_mismatched_or_damaged_ca_leaves_the_trust_store_unchanged(
    folder: BrokerFolder, board: BrokerSettings, serve: Serve, told: str
) -> None:
    """BROKER-041."""
    serve(folder)
    folder.paths.ca_file.write_bytes(
        {
            "another authority": create_ca("another", NOW).certificate,
            "no certificate": b"nothing",
            "damaged": b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        }[told]
    )
    with pytest.raises(UntrustedCAError):
        renew_ca(board, HERE)
    assert count(board) == 1


def test_device_keeps_at_most_four_cas(
    folder: BrokerFolder, board: BrokerSettings, serve: Serve
) -> None:
    """BROKER-040."""
    serve(folder)
    for _ in range(6):
        rotate_ca(folder.paths, folder.site(), NOW)
        assert renew_ca(board, HERE) == 1
    assert count(board) == 4


@pytest.mark.system
def test_running_device_trusts_the_new_ca_without_a_restart(
    secured_broker: SecuredBroker, tmp_path: Path, serve: Serve
) -> None:
    """BROKER-040, BROKER-009."""
    secured_broker.add("p1")
    serve(secured_broker.folder)
    password = SecretStr(secured_broker.passwords["p1"])
    settings = joined(secured_broker.folder, tmp_path, username="p1", password=password)
    session = Session(settings, "p1", rng=random.Random(1))
    connected = threading.Semaphore(0)
    session.on_connected = lambda _generation: connected.release()
    watch = CAWatcher(settings, lambda: session.peer, random.Random(1))
    assert watch.poll() <= 100  # not connected yet: soon again
    session.start()
    try:
        assert connected.acquire(timeout=DEADLINE_S)
        rotate_ca(secured_broker.folder.paths, secured_broker.site, NOW)
        secured_broker.folder.paths.cross_certificates.unlink()
        old = secured_broker.folder.paths.certificate.read_bytes()
        secured_broker.folder.reload()
        watch.poll()
        assert count(settings) == 2
        renew_server_certificate(secured_broker.folder.paths, secured_broker.site, NOW)
        assert secured_broker.folder.paths.certificate.read_bytes() != old
        secured_broker.folder.reload()
        await_certificate(secured_broker)
        session._client.socket().shutdown(2)
        assert connected.acquire(timeout=DEADLINE_S)
    finally:
        session.stop()


def test_failed_ca_poll_is_logged_and_retried_later(
    folder: BrokerFolder, board: BrokerSettings, log: Log
) -> None:
    """BROKER-040."""
    watch = CAWatcher(board, lambda: (HERE, 8883), random.Random(1))
    assert watch.poll() > 3600
    said, *_ = log.said
    assert said.startswith("authority.not_renewed")
    assert folder.exists


@pytest.mark.parametrize("whole", [True, False])
def test_non_ascii_ca_file_does_not_stop_the_watcher(
    folder: BrokerFolder, board: BrokerSettings, log: Log, serve: Serve, *, whole: bool
) -> None:
    """Regression: a non-ASCII comment stopped the watcher permanently (BROKER-040)."""
    serve(folder)
    assert board.ca_file is not None
    text = board.ca_file.read_text()
    board.ca_file.write_text(("# Zürich\n" + text) if whole else text.replace("M", "ü", 1), "utf-8")
    rotate_ca(folder.paths, folder.site(), NOW)
    assert CAWatcher(board, lambda: (HERE, 8883), random.Random(1)).poll() > 3600
    said, *_ = log.said
    assert said.startswith("authority.renewed" if whole else "authority.not_renewed")
    assert str(board.ca_file) in said


def test_refresh_renews_ca_a_year_and_certificate_a_month_before_expiry(
    folder: BrokerFolder,
) -> None:
    """BROKER-042."""
    paths, before = folder.paths, folder.paths.ca_file.read_bytes()
    assert not folder.refresh(NOW)
    soon = certificates.valid_until(paths.certificate.read_bytes()) - timedelta(days=29)
    assert folder.refresh(soon)
    assert paths.ca_file.read_bytes() == before
    assert not folder.refresh(soon)
    renew_server_certificate(paths, folder.site(), OLD_AGE)  # the authority alone is due
    assert folder.refresh(OLD_AGE)
    assert paths.ca_file.read_bytes() != before
    assert certificates.valid_until(paths.ca_file.read_bytes()) > OLD_AGE + timedelta(days=3000)
    assert not folder.refresh(OLD_AGE)


@pytest.mark.parametrize("after", range(12))
def test_full_disk_during_rotation_keeps_certificates_matching_their_keys(
    folder: BrokerFolder, monkeypatch: pytest.MonkeyPatch, after: int
) -> None:
    """BROKER-046."""
    paths = folder.paths
    with monkeypatch.context() as patch, contextlib.suppress(OSError):
        fill_the_disk(patch, after)
        rotate_ca(paths, folder.site(), NOW)
    assert certificates.matches_key(paths.ca_file.read_bytes(), paths.ca_key.read_bytes())
    assert certificates.matches_key(
        paths.certificate.read_bytes(), paths.certificate_key.read_bytes()
    )
    folder.setup(folder.site(), NOW)
    assert certificates.is_issued_by(paths.certificate.read_bytes(), paths.ca_file.read_bytes())


def test_interrupted_ca_rotation_is_rolled_back(folder: BrokerFolder) -> None:
    """The new certificate was written, but its key was not (BROKER-046)."""
    paths = folder.paths
    old, key = paths.ca_file.read_bytes(), paths.ca_key.read_bytes()
    rotate_ca(paths, folder.site(), NOW)
    paths.ca_key.write_bytes(key)
    folder.setup(folder.site(), NOW)
    assert paths.ca_file.read_bytes() == old


def test_interrupted_first_setup_creates_a_new_ca(folder: BrokerFolder) -> None:
    """BROKER-046."""
    paths = folder.paths
    for file in (paths.ca_key, paths.certificate, paths.certificate_key):
        file.unlink()
    folder.setup(folder.site(), NOW)
    assert certificates.matches_key(paths.ca_file.read_bytes(), paths.ca_key.read_bytes())


def test_ca_with_an_offline_key_is_not_replaced(folder: BrokerFolder) -> None:
    """A new CA would lock out every device (BROKER-043)."""
    paths, before = folder.paths, folder.paths.ca_file.read_bytes()
    paths.ca_key.rename(paths.root.parent / "elsewhere")
    assert not folder.refresh(NOW)
    folder.setup(folder.site(), NOW)
    soon = certificates.valid_until(paths.certificate.read_bytes()) - timedelta(days=29)
    for needs_it in (
        lambda: folder.refresh(soon),
        lambda: folder.setup(replace(folder.site(), hosts=("hub",)), NOW),
        lambda: renew_server_certificate(paths, folder.site(), NOW),
        lambda: rotate_ca(paths, folder.site(), NOW),
    ):
        with pytest.raises(UsageError, match="cannot issue a certificate"):
            needs_it()
    assert paths.ca_file.read_bytes() == before


def test_rotation_keeps_the_ca_key_at_its_legacy_path(folder: BrokerFolder) -> None:
    """An earlier release must still find the key (BROKER-043)."""
    earlier = folder.paths.root / "ca-key.pem"
    folder.paths.ca_key.rename(earlier)
    before = earlier.read_bytes()
    rotate_ca(folder.paths, folder.site(), NOW)
    assert earlier.read_bytes() != before
    assert list(folder.paths.ca_key_dir.iterdir()) == []


def test_refresher_continues_after_an_error(
    folder: BrokerFolder, monkeypatch: pytest.MonkeyPatch, log: Log
) -> None:
    """BROKER-042."""
    done = threading.Event()
    answers: list[Any] = [OSError("no space left on device"), True]

    def keep_up(_self: BrokerFolder, _now: object) -> bool:
        answer = answers.pop(0) if answers else False
        if isinstance(answer, OSError):
            raise answer
        if not answers:
            done.set()
        return bool(answer)

    monkeypatch.setattr(BrokerFolder, "refresh", keep_up)
    upkeep = AddressAndCertificateRefresher(folder, lambda: NOW, every_s=0.01)
    upkeep.start()
    try:
        assert done.wait(DEADLINE_S)
    finally:
        upkeep.stop()
    assert "no space left" in log.said[0]
    assert log.said[1].startswith("broker.kept_up")


def test_refresh_adds_a_changed_address_to_the_certificate(
    folder: BrokerFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-042."""
    wild = replace(folder.site(), listen="0.0.0.0", hosts=("192.0.2.1", "hub"))
    folder.setup(wild, NOW)
    monkeypatch.setattr(settings, "local_addresses", lambda _listen: ("192.0.2.2", "hub"))
    assert folder.refresh(NOW)
    assert folder.site().hosts == ("192.0.2.2", "hub", "192.0.2.1")
    shown = certificates.covered_hosts(folder.paths.certificate.read_bytes())
    assert shown == {"192.0.2.2", "hub", "192.0.2.1", wild.name}
    assert not folder.refresh(NOW)
    for kept in (
        replace(wild, hosts=("hub", "192.0.2.1")),
        replace(wild, listen="192.0.2.1"),
        replace(wild, chosen_hosts=True),  # the address of a router, for example
    ):
        assert settings.refreshed_site_hosts(kept) == kept.hosts
