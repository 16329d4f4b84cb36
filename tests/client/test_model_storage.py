"""Requests to delete models, when the model server cannot answer."""

from typing import Any

import pytest
from roost.client.errors import WaitTimeoutError
from roost.client.model_storage import delete_model
from roost.client.mqtt.connection import BrokerConnection
from roost.wire.service_messages import TROUBLE, ServiceTrouble


@pytest.mark.system
@pytest.mark.parametrize(
    ("service", "expected"),
    [("model-server", "cannot delete m yet: .* disk is full"), ("manager", "is it running")],
)
def test_a_timeout_names_the_model_servers_full_disk(
    broker: Any, service: str, expected: str
) -> None:
    """The model server cannot record the request until some space is free (MODEL-071)."""
    fault = ServiceTrouble(service=service, machine="nas", trouble="cannot write: disk is full")
    with BrokerConnection.connect(broker.url) as connection:
        connection.subscribe(TROUBLE.filter)
        connection.publish(TROUBLE.format(service=service), fault)
        with pytest.raises(WaitTimeoutError, match=expected):
            delete_model(connection, "m", None, 0.3)
