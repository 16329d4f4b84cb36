"""Restarting long-running tasks."""

from roost.client.errors import RoostError
from roost.client.rounds import ConnectionFactory
from roost.client.state.queries import task_states
from roost.client.tasks import cancel_task, rerun_task
from roost.protocol.task.state import TaskState


def restart_service(connect: ConnectionFactory, task_id: str, timeout_s: float) -> TaskState:
    """Restart a service on all its devices, and return its first new state.

    Raises:
        RoostError: If the task is unknown or not a service, or the manager rejects the request.
    """
    with connect() as connection:
        states = [task for task in task_states(connection) if task_id in (task.task_id, task.group)]
        if states and not any(task.service or task.deployment for task in states):
            raise RoostError(
                f"task {task_id} is not a service that has run; use `roost task rerun {task_id}` "
                "to run it again as a new task"
            )
        if any(task.task_id == task_id and not task.state.final for task in states):
            cancel_task(connection, task_id, "restart", timeout_s)
    with connect() as connection:  # The first connection may redeliver the final state.
        return rerun_task(connection, task_id, task_id, timeout_s)
