"""A broker that lacks what Roost needs is named so, with the cure, before anything starts there."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from roost.client.mqtt.connection import BrokerConnection, broker_settings
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker.external_broker_checks import check_external_broker
from roost.site.broker.feature_probe import find_missing_features
from roost.site.broker.missing_features import (
    NO_DOTS,
    NO_EXPIRY,
    NO_PROPERTIES,
    NO_RETAINED,
    NO_WILDCARDS,
    NO_WILLS,
    MissingBrokerFeature,
)

from tests import conftest as broker_setup
from tests.conftest import Mosquitto
from tests.support import limited_brokers
from tests.support.cli import Roost

pytestmark = pytest.mark.system

MakeBroker = Callable[..., Mosquitto]
LACKS = {
    limited_brokers.drop_retain_flags: NO_RETAINED,
    limited_brokers.skip_retained_for_wildcards: NO_WILDCARDS,
    limited_brokers.drop_content_types: NO_PROPERTIES,
    limited_brokers.suppress_last_will: NO_WILLS,
    limited_brokers.drop_expiry: NO_EXPIRY,
}


@pytest.fixture(autouse=True)
def no_search(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep doctor from looking around on the network, which takes seconds."""
    monkeypatch.setenv("ROOST_MDNS", "off")


@pytest.fixture(params=LACKS, ids=lambda alter: alter.__name__)
def lacking(
    request: pytest.FixtureRequest, make_broker: MakeBroker
) -> Iterator[tuple[str, MissingBrokerFeature]]:
    """The URL of a broker without one feature, and that feature."""
    with limited_brokers.altered_broker(make_broker().port, request.param) as url:
        yield url, LACKS[request.param]


def test_probe_reports_exactly_the_missing_feature(
    lacking: tuple[str, MissingBrokerFeature],
) -> None:
    """BROKER-060."""
    url, lack = lacking
    assert find_missing_features(broker_settings(broker=url)) == [lack]


def test_last_will_is_not_read_back_while_the_broker_stores_it(make_broker: MakeBroker) -> None:
    """Regression: the doctor occasionally reported that ejabberd has no last wills."""
    with limited_brokers.slow_wills(make_broker().port) as url:
        assert find_missing_features(broker_settings(broker=url)) == []


def test_one_empty_wildcard_listing_is_no_missing_feature(make_broker: MakeBroker) -> None:
    """The probe repeats an empty listing, because a busy broker may send the marker first."""
    listings = []

    def alter(first, body):
        if first == 0x82 and b"replies/" in body and b"+" in body:  # SUBSCRIBE
            listings.append(body)
            if len(listings) <= 2:  # The probe tries two filters.
                return limited_brokers.skip_retained_for_wildcards(first, body)
        return first, body

    with limited_brokers.altered_broker(make_broker().port, alter) as url:
        assert find_missing_features(broker_settings(broker=url)) == []


def test_doctor_and_up_fail_with_the_missing_feature(make_broker: MakeBroker, roost: Roost) -> None:
    """Regression: lists were empty on RabbitMQ while doctor reported no problem (BROKER-060)."""
    with limited_brokers.altered_broker(
        make_broker().port, limited_brokers.skip_retained_for_wildcards
    ) as url:
        told = roost("doctor", "--json", "--broker", url)
        refused = roost("up", "--broker", url)
    found = {each["found"]: each["level"] for each in told.json}
    assert (told.code, found[str(NO_WILDCARDS)]) == (1, "problem")
    assert (refused.code, refused.out) == (3, "")
    assert str(NO_WILDCARDS) in refused.err


def test_doctor_fails_but_up_starts_on_a_broker_that_loses_data(make_broker, roost, tmp_path):
    """Regression: the doctor approved RMQTT's default expiry and Artemis's dots (BROKER-060)."""

    def alter(first, body):
        return limited_brokers.impose_expiry(*limited_brokers.split_at_dots(first, body))

    with limited_brokers.altered_broker(make_broker().port, alter) as url:
        doctor = roost("doctor", "--json", "--broker", url)
        dots, expiry = check_external_broker(url, tmp_path, [])
    assert dots == NO_DOTS
    assert 'message_expiry_interval = "0s"' in expiry.fix
    problems = [finding["found"] for finding in doctor.json if finding["level"] == "problem"]
    assert str(NO_DOTS) in problems
    assert any("imposes an expiry" in problem for problem in problems)


def test_managed_brokers_pass_the_probe_with_no_topics_left_behind(
    broker: BrokerLaunchPlan,
) -> None:
    assert find_missing_features(broker_settings(broker=broker.url)) == []
    with BrokerConnection.connect(broker.url) as wire:
        assert wire.collect("#") == []


@pytest.mark.parametrize(
    ("setting", "why"),
    [
        ("max_packet_size 200000", "limit is 200000 bytes: allow packets of 4 MiB"),
        ("retain_available false", "does not support retained messages, which Roost needs"),
    ],
)
def test_doctor_reports_restrictive_mosquitto_settings(
    setting: str, why: str, make_broker: MakeBroker, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-060."""
    settings = broker_setup.CONFIG.replace("max_packet_size 4194304\n", "") + setting + "\n"
    monkeypatch.setattr(broker_setup, "CONFIG", settings)
    told = roost("doctor", "--broker", make_broker().url)
    assert why in told.out
    assert "\nok       broker features" not in told.out


@pytest.mark.parametrize("refuses", [True, False], ids=["refuses", "hangs up"])
def test_doctor_and_up_reject_an_mqtt3_broker(
    refuses: bool, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: services restarted forever (BROKER-060)."""
    monkeypatch.setattr("roost.client.mqtt.connection._CONNECT_TIMEOUT_S", 0.5)
    with limited_brokers.old_broker(refuses=refuses) as url:
        refused, told = roost("up", "--broker", url), roost("doctor", "--broker", url)
    assert (refused.code, told.code) == (3, 1)
    assert "the broker supports only MQTT 3.1.1; Roost needs MQTT 5" in refused.err
    assert "problem  broker: " in told.out
    assert "the broker supports only MQTT 3.1.1; Roost needs MQTT 5" in told.out
