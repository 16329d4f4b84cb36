"""Queries about a model in production: its promotions, and the devices that serve it."""

from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.state.queries import model_index, online_proplets
from roost.client.state.serving_status import ServingDevice, describe_serving_device, follows_model
from roost.client.version_selection import select_version
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.promotion import Promotion
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import STATE


def promotion_history(connection: BrokerConnection, name: str) -> tuple[Promotion, ...]:
    """Return a model's recent promotions, oldest first. Raise `NotFound` for an unknown model."""
    index = model_index(connection) or ModelIndex()
    select_version(index, name, "latest")
    return index.models[name].promotions or ()


def list_serving_devices(connection: BrokerConnection, name: str) -> list[ServingDevice]:
    """Return the devices that serve a model, as they last reported.

    Raises:
        NotFound: If there is no such model.
    """
    promotion_history(connection, name)
    tasks = {task.task_id: task for task in list_retained(connection, STATE, TaskState)}
    online = set(online_proplets(connection))
    index = model_index(connection) or ModelIndex()
    return [
        describe_serving_device(
            task, tasks.get(task.group or "", task), name, index, is_online=task.proplet in online
        )
        for task in tasks.values()
        if task.proplet and follows_model(task, name)
    ]
