"""The progress of downloads, uploads and model rollouts on the dashboard."""

from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.client.mqtt.connection import BrokerConnection

from tests.conftest import Mosquitto
from tests.dashboard.messages import telemetry
from tests.dashboard.test_model_serving import rollout
from tests.dashboard.test_transfers import DOWNLOAD, DOWNLOADING, UPLOADING, round_with_transfers
from tests.ios_bridge.conftest import Operator

from .dashboards import FITS, SAID, open_dashboard, visit

pytestmark = [pytest.mark.system, pytest.mark.thorough]


def test_a_round_shows_bytes_rate_and_time_left(broker: Mosquitto, tmp_path: Path) -> None:
    """The page follows the devices' reports, and fits a phone's screen (ROUND-124)."""
    operator = Operator(broker.url)

    def publish(*messages: ReceivedMessage) -> None:
        for message in messages:
            operator.session.publish(Publish(message.topic, message.payload, retain=True))

    try:
        publish(*round_with_transfers())
        with open_dashboard(tmp_path, broker.url) as (page, _):
            visit(page, "rounds/r")
            page.when(SAID, ".lanes", DOWNLOADING)
            page.when(SAID, ".lanes", UPLOADING)
            assert page.run(FITS)
            page.screenshot(tmp_path / "transfers.png")
            publish(telemetry("attic", transfers=(DOWNLOAD.model_copy(update={"rate": 0}),)))
            page.when(SAID, ".lanes", "downloading 500 MB of 2.0 GB, stalled")
    finally:
        operator.session.stop()


def test_a_model_shows_the_version_of_each_device(broker: Mosquitto, tmp_path: Path) -> None:
    with BrokerConnection.connect(broker.url) as connection:
        for message in rollout():
            connection.publish(message.topic, message.payload, retain=True, expiry_s=None)
    with open_dashboard(tmp_path, broker.url) as (page, _):
        visit(page, "models/m")
        page.when(SAID, "#serving", "Version 2 · promoted manually: <b>2</b>")
        page.when(SAID, "#serving", "Version 1 offline · not the production version")
        page.when(SAID, "#serving", "7 answers · 2 errors · 1 input outside the schema")
        assert page.run(FITS)
        page.screenshot(tmp_path / "serving.png")
