"""Transfer progress while watching an experiment or a task."""

from typing import Any

from roost.client.mqtt.connection import BrokerConnection
from roost.client.state import watch
from roost.site.broker.selection import BrokerLaunchPlan

from tests.dashboard.messages import experiment, open_round_state, task, telemetry
from tests.dashboard.test_transfers import DOWNLOAD, UPLOAD


def publish(wire: BrokerConnection, *messages: Any) -> None:
    """Publish messages in order."""
    for message in messages:
        wire.publish(message.topic, message.payload)


def test_an_experiment_reports_only_changes_of_its_own_transfers(broker: BrokerLaunchPlan) -> None:
    """Rounds without transfers cause no call (ROUND-124)."""
    reports: list[Any] = []
    with BrokerConnection.connect(broker.url) as wire:
        watch.subscribe_experiment(wire, "e")
        changes = watch.experiment_changes(wire, "e", 30, quiet_s=30, on_transfers=reports.append)
        publish(wire, experiment("e"))
        next(changes)
        wire.catch_up()
        uploading = open_round_state("e:0001", transfers={"barn": UPLOAD})
        other = open_round_state("other:0001", transfers={"attic": DOWNLOAD})
        publish(
            wire,
            open_round_state("e:0001"),
            other,
            uploading,
            uploading,
            open_round_state("e:0001", 1),
        )
        wire.catch_up()
        publish(wire, experiment("e", "completed"))
        list(changes)
    assert reports == [{"barn": UPLOAD}, {}]


def test_a_task_reports_its_transfer_from_its_devices_telemetry(broker: BrokerLaunchPlan) -> None:
    """The transfers of the device's other tasks are ignored."""
    reports: list[Any] = []
    with BrokerConnection.connect(broker.url) as wire:
        watch.subscribe_task(wire, "r:attic")
        changes = watch.task_changes(wire, "r:attic", 30, on_transfer=reports.append)
        publish(wire, task("r:attic", "dispatched", proplet="attic"))
        next(changes)
        wire.catch_up()
        publish(wire, telemetry("attic"), telemetry("attic", transfers=(UPLOAD, DOWNLOAD)))
        wire.catch_up()
        publish(wire, task("r:attic", "succeeded", proplet="attic"))
        list(changes)
    assert reports == [DOWNLOAD]
