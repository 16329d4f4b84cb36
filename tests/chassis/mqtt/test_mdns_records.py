"""What is told on the local network, and which of it is worth a try."""

import pytest
from roost.chassis.mqtt.mdns_records import (
    PHONES,
    BrokerNotFoundError,
    ServiceRecord,
    parse_record,
    select_brokers,
)

HUB = ServiceRecord(site="hub", addresses=("10.0.0.1",), port=8883, authorities=("aa" * 16,))
BARN = ServiceRecord(site="barn", addresses=("10.0.0.2",), port=8883, authorities=("bb" * 16,))
BRIDGE = ServiceRecord(site="hub", kind=PHONES, addresses=("10.0.0.1",), port=8080, url="http://h/")


@pytest.mark.parametrize(
    "told", [HUB, BARN, BRIDGE, ServiceRecord(site="x", port=1, join_port=8885)]
)
def test_service_record_round_trips_through_txt_records(told: ServiceRecord) -> None:
    """BROKER-030."""
    records: dict[bytes, bytes | None] = {
        name.encode(): text.encode() for name, text in told.text_records().items()
    }
    assert parse_record(records, told.addresses, told.port) == told


@pytest.mark.parametrize(
    "records",
    [
        {},
        {b"v": b"2", b"site": b"x"},
        {b"v": b"1"},
        {b"v": b"1", b"site": None},
        {b"\xff": b"\xff"},
    ],
)
def test_malformed_records_are_ignored(records: dict[bytes, bytes | None]) -> None:
    """BROKER-030."""
    assert parse_record(records, ["10.0.0.1"], 8883) is None
    assert parse_record({b"v": b"1", b"site": b"x"}, ["10.0.0.1"], None) is None
    odd = parse_record({b"v": b"1", b"site": b"x", b"join": b"\xb2"}, [], 1)
    assert odd == ServiceRecord(site="x", port=1)


def test_control_characters_and_invalid_ports_are_stripped() -> None:
    """BROKER-030."""
    records: dict[bytes, bytes | None] = {
        b"v": b"1",
        b"site": b"hub\x1b]0;owned\x07\nbarn\xe2\x80\xae",
        b"url": b"http://h/\x1b[2J",
        b"join": b"9" * 200,
    }
    assert parse_record(records, [], 1) == ServiceRecord(
        site="hub]0;ownedbarn", url="http://h/[2J", port=1
    )


def test_only_broker_is_selected_and_bridges_are_ignored() -> None:
    """BROKER-031."""
    assert select_brokers([BRIDGE, HUB], None, []) == [HUB]


def test_multiple_sites_require_a_site_name_or_ca_fingerprint() -> None:
    """BROKER-031."""
    with pytest.raises(BrokerNotFoundError, match=r"barn, hub.*ROOST_SITE"):
        select_brokers([HUB, BARN], None, [])
    assert select_brokers([HUB, BARN], "barn", []) == [BARN]
    assert select_brokers([HUB, BARN], None, ["bb" * 32]) == [BARN]


def test_all_records_of_the_same_site_are_selected() -> None:
    """The certificate determines which record is genuine (BROKER-031)."""
    copy = ServiceRecord(site="hub", addresses=("10.0.0.9",), port=8883)
    assert select_brokers([HUB, copy], "hub", []) == [HUB, copy]


@pytest.mark.parametrize(
    ("seen", "site", "authorities", "said"),
    [
        ([], None, [], "no broker found.*multicast"),
        ([BRIDGE], None, [], "no broker found"),
        ([HUB], "attic", [], "no broker named attic.*found only hub"),
        ([HUB], "hub", ["cc" * 32], "ROOST_CA_FILE trusts.*found only hub"),
    ],
)
def test_no_matching_broker_raises_with_the_reason(
    seen: list[ServiceRecord], site: str | None, authorities: list[str], said: str
) -> None:
    """BROKER-031."""
    with pytest.raises(BrokerNotFoundError, match=said):
        select_brokers(seen, site, authorities)
