"""What somebody is told whose connection fails for want of trust."""

from __future__ import annotations

import gc
import queue
import random
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
from pydantic import SecretStr
from roost.chassis.errors import TLSConfigError
from roost.chassis.mqtt.session import Session
from roost.chassis.mqtt.tls import diagnose_no_response, diagnose_tls_failure, tls_context
from roost.chassis.settings import BrokerSettings
from roost.client.errors import NoBroker, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.site.tls.certificates import create_ca, issue_certificate

from tests.support.secured_broker import NOW, SecuredBroker
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system


@pytest.fixture
def stranger(tmp_path: Path) -> Path:
    """The certificate of an authority that signed nothing here."""
    file = tmp_path / "stranger.pem"
    file.write_bytes(create_ca("stranger", NOW).certificate)
    return file


class Log:
    """Takes what a session says."""

    def __init__(self) -> None:
        self.errors: queue.SimpleQueue[tuple[str, dict[str, str]]] = queue.SimpleQueue()
        self.debugs: queue.SimpleQueue[str] = queue.SimpleQueue()

    def error(self, event: str, **fields: str) -> None:
        """Keep it."""
        self.errors.put((event, fields))

    def debug(self, event: str, **_fields: object) -> None:
        """Keep that it was said."""
        self.debugs.put(event)

    info = warning = debug


@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")  # paho's, of failed handshakes
def test_service_logs_an_untrusted_broker_once(
    shared_broker: SecuredBroker, stranger: Path
) -> None:
    """Without the error, the broker would appear to be permanently offline (BROKER-001)."""
    settings = BrokerSettings(broker=shared_broker.site.url, ca_file=stranger)
    session = Session(settings, "p1", rng=random.Random(1))
    session._client.reconnect_delay_set(0.01, 0.01)  # type: ignore[arg-type] # fractions work
    log = Log()
    session._log = session._outages._log = log  # type: ignore[assignment]
    session.start()
    try:
        event, fields = log.errors.get(timeout=DEADLINE_S)
        for _ in range(3):
            log.debugs.get(timeout=DEADLINE_S)
    finally:
        session.stop()
        gc.collect()
    assert event == "broker.distrusted"
    assert str(stranger) in fields["why"]
    assert log.errors.empty()


@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
def test_service_reloads_the_ca_file_on_reconnect(
    shared_broker: SecuredBroker, stranger: Path
) -> None:
    settings = BrokerSettings(broker=shared_broker.site.url, ca_file=stranger)
    session = Session(settings, "p1", rng=random.Random(1))
    session._client.reconnect_delay_set(0.01, 0.01)  # type: ignore[arg-type] # fractions work
    log, answered = Log(), threading.Event()
    session._log = log  # type: ignore[assignment]
    session.on_fatal = lambda _reason: answered.set()  # it has no password
    session.start()
    try:
        assert log.errors.get(timeout=DEADLINE_S)[0] == "broker.distrusted"
        stranger.unlink()
        assert "No such file" in log.errors.get(timeout=DEADLINE_S)[1]["why"]
        stranger.write_bytes(shared_broker.authority.read_bytes())
        assert answered.wait(DEADLINE_S)
    finally:
        session.stop()
        gc.collect()


def test_command_reports_a_wrong_or_missing_ca_file(
    shared_broker: SecuredBroker, stranger: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-001."""
    monkeypatch.setenv("ROOST_CA_FILE", str(stranger))
    with (
        pytest.raises(NoBroker, match="signed by the CA"),
        BrokerConnection.connect(shared_broker.site.operator_url),
    ):
        pass
    monkeypatch.setenv("ROOST_CA_FILE", str(stranger.with_name("nowhere")))
    with (
        pytest.raises(UsageError, match="ROOST_CA_FILE"),
        BrokerConnection.connect(shared_broker.site.operator_url),
    ):
        pass


def test_diagnosis_distinguishes_untrusted_ca_from_a_non_tls_port(
    shared_broker: SecuredBroker, stranger: Path
) -> None:
    def why(url: str, ca_file: Path | None) -> str:
        return diagnose_tls_failure(BrokerSettings(broker=url, ca_file=ca_file)) or "nothing"

    site = shared_broker.site
    assert "signed by the CA" in why(site.url, stranger)
    assert "Set ROOST_CA_FILE" in why(site.url, None)
    assert "TLS handshake" in why(f"mqtts://127.0.0.1:{site.loopback_port}", stranger)
    assert why(site.url, shared_broker.authority) == "nothing"
    assert why("mqtts://127.0.0.1:1", stranger) == "nothing"
    assert why("mqtt://127.0.0.1:1", None) == "nothing"


def test_plain_url_to_a_tls_port_suggests_mqtts(shared_broker: SecuredBroker) -> None:
    secured, plain = shared_broker.site.url, f"mqtt://127.0.0.1:{shared_broker.site.loopback_port}"
    forgotten = BrokerSettings(broker=secured.replace("mqtts://", "mqtt://"))
    assert f"use mqtts://{forgotten.host}:{forgotten.port}" in diagnose_no_response(forgotten)
    for url in (secured, plain):
        assert "an MQTT broker's port" in diagnose_no_response(BrokerSettings(broker=url))


@pytest.mark.parametrize("damage", [Path.unlink, lambda file: file.write_text("no certificate")])
def test_unusable_tls_file_error_names_its_environment_variable(
    tmp_path: Path, damage: Callable[[Path], object]
) -> None:
    authority = create_ca("here", NOW)
    certificate, key = issue_certificate(authority, ["p1"], NOW)
    files = {"ca_file": authority.certificate, "cert_file": certificate, "key_file": key}
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    given = {name: tmp_path / name for name in files}
    settings = BrokerSettings(broker="mqtts://h", password=SecretStr("x"), **given)
    assert tls_context(settings)
    for name in ("key_file", "ca_file"):
        damage(tmp_path / name)
        with pytest.raises(TLSConfigError, match=f"ROOST_{name.upper()}"):
            tls_context(settings)
