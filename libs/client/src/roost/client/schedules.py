"""Setting, pausing, removing and inspecting schedules."""

from collections.abc import Callable
from hashlib import sha256

from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import NotFound
from roost.client.formatting.reporter import NoticeReporter, log_notice
from roost.client.ids import require_id
from roost.client.mqtt.connection import (
    BrokerConnection,
    decode_received,
    get_retained,
    list_retained,
)
from roost.client.state.queries import list_labeled_presences
from roost.client.state.service_faults import Notify
from roost.client.state.status_reader import raise_if_rejected
from roost.protocol.task.cron import find_misleading_steps
from roost.protocol.task.schedule import PauseSchedule, ScheduleState, SetSchedule
from roost.protocol.task.topics import (
    SCHEDULE_PAUSE,
    SCHEDULE_REMOVE,
    SCHEDULE_SET,
    SCHEDULE_STATE,
    WORKLOADS_STATE,
)
from roost.protocol.task.workloads import WorkloadsState
from roost.wire.message import Message


def schedule_states(wire: BrokerConnection) -> list[ScheduleState]:
    """Return the state of every schedule, sorted by name."""
    return list_retained(wire, SCHEDULE_STATE, ScheduleState)


def schedule_state(wire: BrokerConnection, name: str) -> ScheduleState:
    """Return a schedule's state.

    Raises:
        NotFound: If there is no such schedule.
    """
    state = get_retained(
        wire, SCHEDULE_STATE, ScheduleState, schedule_id=require_id("schedule", name)
    )
    if state is None:
        raise NotFound(f"unknown schedule {name}; run `roost schedule list` to see all schedules")
    return state


def set_schedule(
    wire: BrokerConnection,
    name: str,
    order: SetSchedule,
    timeout_s: float,
    tell: Notify | None = None,
    *,
    prefer_sum: bool = False,
) -> ScheduleState:
    """Create or update a schedule, and return its state. Warnings go to `tell`, or the log.

    The task becomes a secure sum if all its devices require one, or with `prefer_sum` if any does.

    Raises:
        UsageError: If the task is invalid.
        RoostError: If the manager rejects the request. The message gives the reason.
        WaitTimeoutError: If no manager responds.
    """
    from roost.client import tasks  # noqa: PLC0415 - loads NumPy
    from roost.client.requests import task_placement, task_sums  # noqa: PLC0415

    tell = tell or log_notice
    task = tasks.parse_task({**order.task, "task_id": require_id("schedule", name)})
    tasks.warn_of_denied_topics(wire, task, tell)
    devices = list_labeled_presences(wire)
    task = task_sums.use_secure_sum_if_required(tell, devices, task, prefer_sum=prefer_sum)
    task_sums.require_enough_devices(task)
    fields = task.model_dump(mode="json", exclude={"task_id", "v"}, exclude_defaults=True)
    order = order.model_copy(update={"task": fields})
    digest, topic = sha256(order.encode()).hexdigest(), SCHEDULE_SET.format(schedule_id=name)
    state = _send_request(wire, name, topic, order, lambda s: s.sha256 == digest, timeout_s)
    for problem in find_misleading_steps(order.cron):
        NoticeReporter.of(tell).warn(problem)
    unable = task_placement.explain_no_eligible_device(devices, task)
    if warning := unable or task_placement.skipped_devices_warning(devices, task):
        tell(warning)
    if task.proplet is None and task.proplets is None:
        tell("Each run goes to one eligible proplet; use --all to run on every one.")
    return state


def pause_schedule(
    wire: BrokerConnection, name: str, timeout_s: float, *, pause: bool
) -> ScheduleState:
    """Pause or resume a schedule, and return its state.

    Raises:
        NotFound: If there is no such schedule.
        WaitTimeoutError: If no manager responds.
    """
    schedule_state(wire, name)
    topic, request = SCHEDULE_PAUSE.format(schedule_id=name), PauseSchedule(pause=pause)
    return _send_request(wire, name, topic, request, lambda s: s.paused == pause, timeout_s)


def remove_schedule(wire: BrokerConnection, name: str, timeout_s: float) -> None:
    """Remove a schedule. A run that has already started continues.

    Raises:
        NotFound: If there is no such schedule.
        WaitTimeoutError: If no manager responds.
    """
    owner = schedule_state(wire, name).requested_by
    topic = SCHEDULE_STATE.format(schedule_id=name)
    wire.subscribe(topic)
    wire.publish(SCHEDULE_REMOVE.format(schedule_id=name), b"")
    wire.raise_unless_owner(owner, f"remove schedule '{name}'")
    wire.await_message(
        lambda r: r.topic == topic and not r.payload, timeout_s, _timeout_message(name)
    )


def _send_request(
    wire: BrokerConnection,
    name: str,
    topic: str,
    order: Message,
    done: Callable[[ScheduleState], bool],
    timeout_s: float,
) -> ScheduleState:
    """Publish a schedule request and wait for a new state that satisfies the predicate `done`."""

    def has_come(received: ReceivedMessage) -> bool:
        if received.retain:
            return False  # A retained message predates the request.
        if workloads := decode_received(WORKLOADS_STATE, received, WorkloadsState):
            raise_if_rejected(name, workloads.last_refusal)
        state = decode_received(SCHEDULE_STATE, received, ScheduleState)
        return state is not None and done(state)

    wire.subscribe(SCHEDULE_STATE.format(schedule_id=name), WORKLOADS_STATE.template)
    wire.publish(topic, order)
    state = decode_received(
        SCHEDULE_STATE,
        wire.await_message(has_come, timeout_s, _timeout_message(name)),
        ScheduleState,
    )
    assert state is not None
    return state


def _timeout_message(name: str) -> str:
    return f"no manager responded about schedule {name}; `roost doctor` shows if one is running"
