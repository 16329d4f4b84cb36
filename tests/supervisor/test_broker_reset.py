"""A broker of a pair is emptied once its clients have left, and only then (BROKER-092)."""

import socket

import pytest
from roost.site.ports import connected_peers
from roost.supervisor.broker_reset import IDLE_POLLS, AbandonmentDetector

CLIENT = [{"client"}] * 2


def health_checks(count: int) -> list[set[str]]:
    """Return polls that each catch another short connection."""
    return [{f"check-{number}"} for number in range(count)]


def resets(polls: list[set[str]]) -> list[int]:
    """Return the numbers of the polls that reset the broker, counting from 1."""
    detector = AbandonmentDetector()
    return [number for number, peers in enumerate(polls, 1) if detector.observe(peers)]


def test_a_broker_that_never_had_a_client_is_not_restarted() -> None:
    assert resets(health_checks(3 * IDLE_POLLS)) == []


def test_an_abandoned_broker_is_restarted_once() -> None:
    assert resets(CLIENT + health_checks(3 * IDLE_POLLS)) == [len(CLIENT) + IDLE_POLLS]


def test_brief_client_absence_does_not_restart_the_broker() -> None:
    assert resets((CLIENT + health_checks(IDLE_POLLS - 2)) * 3) == []


@pytest.mark.parametrize(("address", "wildcard"), [("127.0.0.1", "0.0.0.0"), ("::1", "::")])
def test_connected_peers_are_filtered_by_address_and_port(address: str, wildcard: str) -> None:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        server = socket.create_server((address, 0), family=family)
    except OSError:
        pytest.skip(f"this machine does not have the address {address}")
    with server:
        ports = [server.getsockname()[1]]
        assert connected_peers(address, ports) == set()
        with socket.create_connection((address, *ports)), server.accept()[0]:
            assert len(connected_peers(address, ports)) == 1
            assert connected_peers(wildcard, ports) == connected_peers(address, ports)
            assert connected_peers("127.0.0.2", ports) == set()
