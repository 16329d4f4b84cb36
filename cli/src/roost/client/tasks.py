"""Tasks: list, launch, watch and cancel them."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from roost.chassis.received import Received
from roost.client.connection import Wire, await_state, kept, read
from roost.client.errors import NotFound, RoostError, UsageProblem
from roost.client.follow import subscribe_task, task_changes
from roost.client.ids import fresh_id, require_id
from roost.client.news import hear_refusal
from roost.client.orders import Fields, decode_order, refuse_local_file
from roost.client.retained import task_states
from roost.client.rounds import ANSWER_S, KNOWN_WITHIN_S, Connect, to_known
from roost.client.table import Listed
from roost.protocol.task.request import CancelTask, RerunTask, TaskRequest
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import (
    CANCEL,
    LAUNCH,
    RERUN,
    RESEND,
    SCHEDULE_RUN,
    STATE,
    WORKLOADS_STATE,
)
from roost.protocol.task.workloads import WorkloadsState
from roost.wire.topic import topic_problem

_COLUMNS: Mapping[str, Callable[[TaskState], object]] = {
    "task_id": lambda each: each.task_id,
    "state": lambda each: each.state.value,
    "proplet": lambda each: each.proplet,
    "seconds": lambda each: each.durations.running_s,
    "message": lambda each: each.message,
}


def cancel_task(wire: Wire, task_id: str, reason: str, timeout_s: float) -> TaskState:
    """End a task, and return its last state.

    Raises:
        NotFound: nothing is known of it.
        WaitedTooLong: it has not ended in time.
    """
    _known(wire, task_id)
    topic = STATE.format(task_id=task_id)
    wire.subscribe(topic)
    wire.publish(CANCEL.format(task_id=task_id), CancelTask(reason=reason))
    late = f"task {task_id} has not ended yet"
    return await_state(wire, STATE, TaskState, lambda each: each.state.final, timeout_s, late)


def kept_state(wire: Wire, task_id: str) -> TaskState | None:
    """How a task stands; None: nothing is known of it."""
    return kept(wire, STATE, TaskState, task_id=task_id)


def starts_again(request: TaskRequest, earlier: TaskState) -> bool:
    """Tell whether a launch can have the id of an earlier one: that of a service that has ended."""
    return request.stays_up and earlier.state.final


def _can_start_again(order: TaskRequest | RerunTask, earlier: TaskState) -> bool:
    if isinstance(order, TaskRequest):
        return starts_again(order, earlier)
    return earlier.state.final  # whether it was a service the manager knows


def _known(wire: Wire, task_id: str) -> TaskState:
    """How a task stands.

    Raises:
        NotFound: nothing is known of it.
    """
    state = kept_state(wire, require_id("task", task_id))
    if state is None:
        raise NotFound(f"nothing is known of task {task_id}; `roost task list` shows the others")
    return state


def rerun_task(wire: Wire, task_id: str, new_id: str | None, timeout_s: float) -> TaskState:
    """Run a task once more, whoever launched it, and return the new task's first state.

    Raises:
        NotFound: nothing is known of it.
        RoostError: the manager no longer has what it was, or the new id was used before.
        WaitedTooLong: no manager answered.
    """
    name = require_id("task", new_id or fresh_id("t"))
    order = decode_order(RerunTask, {"task_id": name})
    _known(wire, task_id)
    return _launch(wire, name, RERUN.format(task_id=task_id), order, timeout_s)


def run_schedule(wire: Wire, schedule_id: str, timeout_s: float) -> TaskState:
    """Launch a schedule's task now, beside its planned runs, and return the task's first state.

    Raises:
        RoostError: the manager refused it.
        WaitedTooLong: no manager answered.
    """
    name = fresh_id("t")
    topic = SCHEDULE_RUN.format(schedule_id=schedule_id)
    return _launch(wire, name, topic, decode_order(RerunTask, {"task_id": name}), timeout_s)


def output_of_task(wire: Wire, task_id: str, topic: str | None, timeout_s: float) -> bytes:
    """What a task that has succeeded published; its device sends it again.

    Args:
        wire: to the broker.
        task_id: which task.
        topic: where it published that; None: it has one output.
        timeout_s: how long to wait for it.

    Raises:
        UsageProblem: it has several outputs, or that is no topic.
        RoostError: there is no such task, it has not succeeded, it has no outputs, or its deadline
            is over: until then devices keep outputs.
        WaitedTooLong: nothing came: its device is away.
    """
    state = _known(wire, task_id)
    if state.state is not TaskStatus.SUCCEEDED:
        raise RoostError(f"task {task_id} is {state.state}: only one that succeeded has outputs")
    wanted = _topic_of_output(state, topic)

    def has_come(received: Received) -> bool:
        if received.retain:
            return False
        if refused := read(WORKLOADS_STATE, received, WorkloadsState):
            hear_refusal(task_id, refused.last_refusal)
        return received.topic == wanted

    wire.subscribe(wanted, WORKLOADS_STATE.template)
    wire.publish(RESEND.format(task_id=task_id), b"")
    received = wire.await_message(
        has_come,
        timeout_s,
        f"nothing came on {wanted}: {state.proplet} sends outputs again while it is online",
    )
    return wire.content(received, timeout_s)


def _launch(
    wire: Wire, name: str, topic: str, order: TaskRequest | RerunTask, timeout_s: float
) -> TaskState:
    """Give an order that makes a new task, and return the first state of that."""
    earlier = kept_state(wire, name)
    again = earlier is not None and _can_start_again(order, earlier)
    if earlier is not None and not again:
        raise RoostError(f"task {name} was launched before: choose another id")
    subscribe_task(wire, name, retained=False)
    wire.publish(topic, order)
    return next(task_changes(wire, name, timeout_s))


def update_changes(wire: Wire, order: TaskRequest, timeout_s: float) -> Iterator[TaskState]:
    """Replace a service that runs, and yield its states from the update's beginning on.

    Args:
        wire: to the broker.
        order: the new version; its `update` has an id.
        timeout_s: how long to wait for a first state.

    Raises:
        RoostError: the manager refused it.
        WaitedTooLong: no manager answered.
    """
    wanted = order.update and order.update.id

    def ours(state: TaskState) -> bool:
        return state.update is not None and state.update.id == wanted  # else an earlier one's end

    subscribe_task(wire, order.task_id)
    wire.publish(LAUNCH.template, order)
    yield from filter(ours, task_changes(wire, order.task_id, timeout_s, answers=ours))


def _topic_of_output(state: TaskState, wanted: str | None) -> str:
    """Where a task published what is wanted."""
    topics = [each.topic for each in state.outputs or ()]
    if wanted is None:
        if len(topics) == 1:
            return topics[0]
        if not topics:
            raise RoostError(f"task {state.task_id} has published nothing")
        raise UsageProblem(f"task {state.task_id} has several outputs: {', '.join(topics)}")
    if "+" in wanted or "#" in wanted or topic_problem(wanted):
        raise UsageProblem(f"{wanted!r} cannot be the topic of an output")
    if topics and wanted not in topics:  # earlier managers tell none
        raise UsageProblem(
            f"task {state.task_id} published on {', '.join(topics)}, not on {wanted}"
        )
    return wanted


@dataclass(frozen=True)
class Tasks:
    """The tasks of one Roost; called, it lists those whose state is still kept."""

    _connect: Connect = field(repr=False)

    def __call__(self) -> list[TaskState]:
        """Every task whose state is still kept."""
        with self._connect() as wire:
            return Listed(task_states(wire), _COLUMNS)

    def launch(self, image: str, task_id: str | None = None, **request: object) -> TaskState:
        """Run a program on a proplet, and return the task's first state.

        Args:
            image: what to run: `blob:…`, `oci://…`, `file:…` or `program:…`.
            task_id: an id that was never used, or that of a service that has ended; left out, a
                new one.
            **request: other fields of a task request, such as `proplet`, `args` and `env`. With
                `update={}` it replaces the service that runs under this id.

        Raises:
            UsageProblem: the request cannot be carried out as it is.
            RoostError: the manager refused it, or the id was used before.
            WaitedTooLong: no manager answered.
        """
        fields: Fields = {**request, "image": image, "task_id": task_id or fresh_id("t")}
        if isinstance(policy := fields.get("update"), Mapping):
            fields = {**fields, "update": {"id": fresh_id("u"), **policy}}
        name = require_id("task", fields["task_id"])
        refuse_local_file(image)
        order = decode_order(TaskRequest, fields)
        with self._connect() as wire:
            earlier = None if order.update is None else kept_state(wire, name)
            if earlier is not None and not earlier.state.final:
                return next(update_changes(wire, order, ANSWER_S))
            return _launch(wire, name, LAUNCH.template, order, ANSWER_S)

    def rerun(self, task_id: str, new_id: str | None = None) -> TaskState:
        """Run a task once more, whoever launched it, and return the new task's first state.

        Args:
            task_id: the earlier task.
            new_id: an id that was never used; left out, a new one.

        Raises:
            RoostError: the manager no longer has what the task was, or the new id was used before.
            WaitedTooLong: no manager answered.
        """
        with self._connect() as wire:
            return rerun_task(wire, task_id, new_id, ANSWER_S)

    def watch(self, task_id: str) -> Iterator[TaskState]:
        """Yield each change of a task as it comes; the last one is its end.

        Raises:
            NotFound: nothing is known of it.
            NoBroker: the broker went away and did not come back.
        """
        with self._connect() as wire:
            subscribe_task(wire, require_id("task", task_id))
            yield from to_known(wire, "task", task_id, task_changes(wire, task_id, KNOWN_WITHIN_S))

    def output(self, task_id: str, topic: str | None = None) -> bytes:
        """What a task that has succeeded published; its device sends it again.

        Args:
            task_id: which task.
            topic: where it published that; may be left out for a task with one output.

        Raises:
            UsageProblem: it has several outputs, or that is no topic.
            RoostError: there is no such task, it has not succeeded, it has no outputs, or its
                deadline is over: until then devices keep outputs.
            WaitedTooLong: nothing came: its device is away.
        """
        with self._connect() as wire:
            return output_of_task(wire, task_id, topic, ANSWER_S)

    def cancel(self, task_id: str, reason: str = "cancelled") -> TaskState:
        """End a task, and return its last state.

        Raises:
            NotFound: nothing is known of it.
            WaitedTooLong: it has not ended in time.
        """
        with self._connect() as wire:
            return cancel_task(wire, task_id, reason, ANSWER_S)
