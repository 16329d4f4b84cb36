"""The doctor's verdict on clusters, silent limits and ejabberd (BROKER-060)."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.transfer.fetcher import publish_all
from roost.client.errors import NoBroker
from roost.client.mqtt.connection import BrokerConnection, broker_settings
from roost.site.broker import feature_probe, limit_probe
from roost.site.broker import missing_features as missing
from roost.site.broker.feature_probe import find_missing_features

from tests import conftest as broker_setup
from tests.conftest import Mosquitto
from tests.support import limited_brokers
from tests.support.cli import Roost
from tests.support.ejabberd import RECOMMENDED, running_ejabberd

pytestmark = pytest.mark.system

MakeBroker = Callable[..., Mosquitto]


@pytest.fixture(autouse=True)
def patient_probe(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip mDNS, and publish all wildcard probe messages even on a busy machine."""
    monkeypatch.setenv("ROOST_MDNS", "off")
    monkeypatch.setattr(limit_probe, "_WILDCARD_PUBLISH_S", 300.0)


def verdict(roost: Roost, url: str) -> dict[str, str]:
    """Return the level of each of the doctor's findings on the broker's features."""
    findings = roost("doctor", "--json", "--broker", url).json
    return {row["found"]: row["level"] for row in findings if row["what"] == "broker features"}


def test_cluster_without_shared_retained_messages_is_reported_as_a_problem(
    make_broker: MakeBroker, roost: Roost
) -> None:
    """Regression: the probe wrote and read on one connection, so it passed and rounds failed."""
    with limited_brokers.round_robin(make_broker().port, make_broker().port) as url:
        assert verdict(roost, url) == {str(missing.NO_SHARED_RETAINED): "problem"}


def test_default_ejabberd_gets_wildcard_cap_and_short_session_warnings(
    roost: Roost, tmp_path: Path
) -> None:
    with running_ejabberd(tmp_path) as broker:
        assert verdict(roost, broker.url) == {
            str(missing.capped_wildcards(1000, [])): "warning",
            str(missing.short_sessions(300, 86_400)): "warning",
        }


def test_reached_wildcard_cap_is_fatal_and_names_the_truncated_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limit_probe, "WILDCARD_TOPICS", 30)
    with (
        running_ejabberd(tmp_path, RECOMMENDED.replace("infinity", "20")) as broker,
        BrokerConnection.connect(broker.url) as connection,
    ):
        states = (Publish(f"tasks/t{n}/state", b"{}", retain=True) for n in range(21))
        publish_all(connection.session, states, 60)
        found = find_missing_features(broker_settings(broker=broker.url), lists_many=True)
    assert found == [missing.capped_wildcards(20, ["tasks/+/state"])]
    assert found[0].is_fatal


@pytest.mark.parametrize("dropped", [range(1000, 1500), range(0, 1500, 4)], ids=["last", "spread"])
def test_dropped_retained_messages_are_not_reported_as_a_wildcard_cap(
    make_broker: MakeBroker, dropped: range
) -> None:
    """Like EMQX above its rate limit, this broker acknowledges what it does not store."""

    def drop_some(first: int, body: bytearray) -> tuple[int, bytearray]:
        last_level = body[2 : 2 + int.from_bytes(body[:2])].rpartition(b"/")[2]
        is_dropped = last_level.isdigit() and int(last_level) in dropped
        return limited_brokers.drop_retain_flags(first, body) if is_dropped else (first, body)

    with (
        limited_brokers.altered_broker(make_broker().port, drop_some) as url,
        BrokerConnection.connect(url) as connection,
    ):
        (finding,) = limit_probe.probe_wildcard_cap(connection)
    assert f"stored only {1500 - len(dropped)} of 1500 retained messages" in finding.problem
    assert "retainer.max_publish_rate" in finding.fix
    assert not finding.is_fatal


@pytest.mark.thorough
def test_ejabberd_with_recommended_options_passes(roost: Roost, tmp_path: Path) -> None:
    with running_ejabberd(tmp_path, RECOMMENDED) as broker:
        assert list(verdict(roost, broker.url).values()) == ["ok"]


def test_late_batches_are_not_mistaken_for_a_cap(make_broker: MakeBroker) -> None:
    """Nothing is missing, and the probe leaves nothing behind."""
    broker = make_broker()
    with limited_brokers.late_retained(broker.port, batch=1000, pause_s=0.3) as url:
        assert find_missing_features(broker_settings(broker=url), lists_many=True) == []
    with BrokerConnection.connect(broker.url) as connection:
        assert connection.collect("blobs/#") == []


def test_unannounced_packet_limit_is_fatal_until_configured(
    make_broker: MakeBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """WIRE-019."""
    with limited_brokers.unannounced_limit(make_broker().port, 131_072) as url:
        (before,) = find_missing_features(broker_settings(broker=url))
        monkeypatch.setenv("ROOST_MAX_PACKET_BYTES", "131072")
        after = find_missing_features(broker_settings(broker=url))
    assert before.is_fatal
    assert "set ROOST_MAX_PACKET_BYTES=131072 for every service" in before.fix
    assert after == [missing.small_packets(131_072)]
    assert not after[0].is_fatal


def test_broker_imposed_keepalive_is_reported_and_used(
    make_broker: MakeBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """WIRE-028."""
    monkeypatch.setattr(broker_setup, "CONFIG", broker_setup.CONFIG + "max_keepalive 10\n")
    settings = broker_settings(broker=make_broker().url)
    assert list(limit_probe.probe_connack(settings, "probe")) == [missing.changed_keepalive(10, 15)]
    with BrokerConnection.connect_as(settings) as connection:
        assert connection.session._client.keepalive == 10


def test_subscription_limit_is_reported_with_the_granted_count(make_broker: MakeBroker) -> None:
    with limited_brokers.few_subscriptions(make_broker().port, 10) as url:
        found = list(limit_probe.probe_subscriptions(broker_settings(broker=url), "probe"))
    assert found == [missing.few_subscriptions(10, limit_probe.NEEDED_SUBSCRIPTIONS)]


def test_an_aborted_probe_is_repeated(
    make_broker: MakeBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One lost connection gives no verdict."""
    outcomes = [[missing.NO_WILLS], NoBroker("the connection was lost")]

    def probe(*_args: object, **_options: object) -> object:
        if isinstance(outcome := outcomes.pop(), Exception):
            raise outcome
        return outcome

    monkeypatch.setattr(feature_probe, "_probe", probe)
    assert find_missing_features(broker_settings(broker=make_broker().url)) == [missing.NO_WILLS]
