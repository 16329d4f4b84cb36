"""The proxy that simulates slow links."""

import socket

from benchmarks.large.shaped_link import ShapedLink
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S


def test_connections_are_closed_while_the_target_is_down():
    with ShapedLink(free_port(), mbit_s=1000, round_trip_s=0, outage_s=0) as link:
        for _ in range(2):
            with socket.create_connection(("127.0.0.1", link.port), timeout=DEADLINE_S) as client:
                assert client.recv(1) == b""
