"""Explanations of a simulated round's failure, from its tasks."""

from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.participant_failures import describe_hang, describe_task_failure
from roost.client.state.queries import get_task_states
from roost.protocol.round.messages import RoundComplete
from roost.protocol.task.state import TaskState, TaskStatus
from roost.simulation.config import SimulationConfig
from roost.wire.ids import derive_id


def invited_devices(simulation: SimulationConfig, complete: RoundComplete) -> list[str]:
    """Return the devices that took part in a round, in their order."""
    devices = simulation.proplets
    return [name for name in devices if name in complete.verdicts] or devices


def round_tasks(
    connection: BrokerConnection, complete: RoundComplete, devices: list[str]
) -> dict[str, TaskState]:
    """Return the states of some devices' tasks in a round."""
    ids = {name: derive_id(complete.round_id, name) for name in devices}
    return get_task_states(connection, ids)


def explain_failure(
    connection: BrokerConnection, simulation: SimulationConfig, complete: RoundComplete
) -> tuple[str | None, str | None]:
    """Return the script's traceback or last output, and the device on which it raised an error.

    Either is None if the round failed for another reason.
    """
    suspects = [failure.device for failure in complete.device_failures]
    tasks = round_tasks(connection, complete, suspects)
    with_stderr = [device for device, state in tasks.items() if state.stderr_tail]
    if with_stderr and any(state.state is TaskStatus.FAILED for state in tasks.values()):
        # Prefer a failed task; the others were cancelled when the round failed.
        device = min(with_stderr, key=lambda name: tasks[name].state is not TaskStatus.FAILED)
        failure = describe_task_failure(tasks[device])
        return f"{simulation.script} failed on {device}: {failure}", device
    for device, state in tasks.items():
        if complete.duration_s >= simulation.timeout_s and (detail := describe_hang(state)):
            timeout_s = simulation.round_s or round(complete.duration_s)
            return (
                f"{simulation.script} was still running on {device} when the round timed out "
                f"after {timeout_s:g} s (--round-time). {detail}"
            ), None
    return None, None
