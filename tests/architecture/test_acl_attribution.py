"""Attributed requests under the ACL that existing sites have."""

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from roost.chassis.settings import BrokerSettings
from roost.client.errors import ForbiddenError
from roost.client.mqtt.connection import BrokerConnection
from roost.wire.requester import Requester


def test_a_request_is_never_sent_without_its_requester(
    tmp_path: Path, start_mosquitto: Callable[[Path, str], Iterator[int]]
) -> None:
    """An ACL that denies the requester's topic must not hide who sent a request (AUDIT-007)."""
    released = Path(__file__).with_name("released.acl")
    (tmp_path / "acl").write_text(released.read_text())
    (tmp_path / "acl").chmod(0o600)
    for port in start_mosquitto(tmp_path, f"acl_file {tmp_path}/acl\n"):
        settings = partial(BrokerSettings, broker=f"mqtt://127.0.0.1:{port}", username="dashboard")
        with BrokerConnection.connect_as(settings()) as connection:
            connection.requester = Requester.parse("operator/olga")
            with pytest.raises(ForbiddenError):
                connection.publish("tasks/launch", b"{}")
        with (
            BrokerConnection.connect_as(settings(requester="analyst/dashboard")) as connection,
            pytest.raises(ForbiddenError),
        ):
            connection.publish("tasks/launch", b"{}")
