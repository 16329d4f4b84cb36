"""Watching a round, an experiment or a task until it ends."""

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence

from roost.client.mqtt.connection import BrokerConnection, decode_received, list_retained
from roost.client.state.service_faults import (
    FAULT_TOPICS,
    ROUND_SERVICES,
    TASK_SERVICES,
    Notify,
    noop_notify,
)
from roost.client.state.status_reader import SendRequest, StatusReader
from roost.protocol.round import topics as rounds
from roost.protocol.round.messages import (
    CoordinatorState,
    ExperimentState,
    RoundComplete,
    RoundState,
)
from roost.protocol.round.planning.evaluation_rounds import is_promotion_round
from roost.protocol.task import topics as tasks
from roost.protocol.task.presence import Telemetry
from roost.protocol.task.state import TaskState
from roost.protocol.task.workloads import WorkloadsState
from roost.wire.ids import DERIVED_SEPARATOR, derive_id
from roost.wire.refusal import FORBIDDEN
from roost.wire.transfers import TransferProgress, largest_by_task

_FOLLOW_EVERY_S = 30.0
_POLL_INTERVAL_S = 0.2
_MAX_WATCHED_TASKS = 100
_STRAGGLERS_S = 2.0
"""How long to wait after a group ends for its members' final states, which may arrive later."""


def subscribe_round(wire: BrokerConnection, round_id: str) -> None:
    """Subscribe to the topics needed to follow a round with `round_changes`."""
    wire.subscribe(
        rounds.ROUND_STATE.format(round_id=round_id),
        rounds.ROUND_COMPLETE.format(round_id=round_id),
        rounds.COORDINATOR_STATE.template,
        FAULT_TOPICS,
    )


def round_changes(
    wire: BrokerConnection,
    round_id: str,
    answer_s: float,
    *,
    order: SendRequest | None = None,
    tell: Notify = noop_notify,
    on_task: Callable[[TaskState], None] | None = None,
) -> Iterator[RoundState | RoundComplete]:
    """Yield each new state of a subscribed round, and finally its outcome.

    Args:
        wire: A connection prepared with `subscribe_round`.
        round_id: The round's ID.
        answer_s: The timeout for the first state.
        order: Publishes the idempotent start request; retried until a state arrives.
        tell: Receives service faults that block the round, such as a full disk.
        on_task: Receives each new state of the first tasks that the round waits for.

    Raises:
        WaitTimeoutError: If no state arrives in time.
        RoostError: If the coordinator rejects the request.
    """
    news = StatusReader(wire, f"round {round_id}", answer_s, ROUND_SERVICES, order=order, tell=tell)
    watched = set[str]()
    while True:
        received = news.next()
        if complete := decode_received(rounds.ROUND_COMPLETE, received, RoundComplete):
            yield complete
            return
        if state := decode_received(rounds.ROUND_STATE, received, RoundState):
            news.answered = True
            news.troubles.track(state.missing)
            if (
                on_task is not None
                and len(watched) < _MAX_WATCHED_TASKS
                and {*state.missing} - watched
            ):
                ids = (
                    derive_id(round_id, device) for device in state.missing if device not in watched
                )
                wire.subscribe(*(tasks.STATE.format(task_id=task_id) for task_id in ids))
                watched.update(state.missing)
            yield state
        elif on_task is not None and (task := decode_received(tasks.STATE, received, TaskState)):
            on_task(task)
        elif coordinator := decode_received(rounds.COORDINATOR_STATE, received, CoordinatorState):
            news.check_refusal(round_id, coordinator.last_refusal, was_there=received.retain)


def subscribe_experiment(wire: BrokerConnection, experiment_id: str) -> None:
    """Subscribe to an experiment's state and to the outcomes of all rounds."""
    wire.subscribe(
        rounds.EXPERIMENT_STATE.format(experiment_id=experiment_id),
        rounds.ROUND_COMPLETE.filter,
        rounds.COORDINATOR_STATE.template,
        FAULT_TOPICS,
    )


def experiment_changes(
    wire: BrokerConnection,
    experiment_id: str,
    answer_s: float,
    *,
    order: SendRequest | None = None,
    quiet_s: float | None = None,
    tell: Notify = noop_notify,
    on_transfers: Callable[[Mapping[str, TransferProgress]], None] | None = None,
) -> Iterator[ExperimentState | RoundComplete]:
    """Yield each new state of a subscribed experiment, and the outcomes of its rounds.

    The last item is the experiment's final state. Outcomes that the broker redelivers after a
    reconnect are skipped.

    Args:
        wire: A connection prepared with `subscribe_experiment`.
        experiment_id: The experiment's ID.
        answer_s: The timeout for the first state.
        order: Publishes the idempotent start request; retried until a state arrives.
        quiet_s: The timeout for each later message; None waits indefinitely.
        tell: Receives service faults that block the experiment, such as a full disk.
        on_transfers: Receives the long transfers of the current round by device, whenever they
            change. They are empty once the last one has ended.

    Raises:
        WaitTimeoutError: If no state arrives in time.
        RoostError: If the coordinator rejects the request.
    """
    about = f"experiment {experiment_id}"
    news = StatusReader(
        wire, about, answer_s, ROUND_SERVICES, order=order, quiet_s=quiet_s, tell=tell
    )
    seen: set[str] = set()
    refusals: Mapping[str, int] | None = None
    report_transfers = _follow_transfers(wire, experiment_id, on_transfers)
    report_evaluation = _follow_final_evaluation(tell)
    while True:
        received = news.next()
        if complete := decode_received(rounds.ROUND_COMPLETE, received, RoundComplete):
            is_ours = complete.round_id.startswith(f"{experiment_id}:")
            # Skip the final evaluation, local baselines and comparisons, which the results show.
            if (
                is_ours
                and not complete.round_id.endswith((".last", ".local"))
                and not is_promotion_round(complete.round_id)
                and complete.round_id not in seen
            ):
                seen.add(complete.round_id)
                yield complete
        elif state := decode_received(rounds.EXPERIMENT_STATE, received, ExperimentState):
            if order is not None and received.retain and state.failed_while and not news.answered:
                continue  # An earlier try, whose id the request takes over.
            news.answered = True
            invited = (state.order or {}).get("participants")
            news.troubles.track(map(str, invited) if isinstance(invited, list) else ())
            if state.measuring:
                report_evaluation(state)
                continue  # Another state follows once the last version has been evaluated.
            yield state
            if state.state.final:
                return
        elif round_state := decode_received(rounds.ROUND_STATE, received, RoundState):
            report_transfers(round_state)
        elif coordinator := decode_received(rounds.COORDINATOR_STATE, received, CoordinatorState):
            # Each state repeats the last refusal, which may concern another user's stop or resume.
            is_old = received.retain or coordinator.refusals == refusals
            is_foreign = news.answered and (coordinator.last_refusal or "").startswith(
                FORBIDDEN.name
            )
            refusals = coordinator.refusals
            news.check_refusal(
                experiment_id, coordinator.last_refusal, was_there=is_old or is_foreign
            )


def _follow_final_evaluation(tell: Notify) -> Callable[[ExperimentState], None]:
    """Return a handler that reports whom the evaluation of a finished experiment waits for."""
    last: ExperimentState | None = None

    def report(state: ExperimentState) -> None:
        nonlocal last
        if last and last.current_round == state.current_round and state.message != last.message:
            tell(f"final evaluation: {state.message}")
        last = state

    return report


def _follow_transfers(
    wire: BrokerConnection,
    experiment_id: str,
    on_transfers: Callable[[Mapping[str, TransferProgress]], None] | None,
) -> Callable[[RoundState], None]:
    """Subscribe to round states, and return a handler that reports an experiment's transfers."""
    if on_transfers is None:
        return lambda _state: None
    wire.subscribe(rounds.ROUND_STATE.filter, retained=False)
    last: Mapping[str, TransferProgress] = {}

    def report(state: RoundState) -> None:
        nonlocal last
        transfers = state.transfers or {}
        if state.round_id.startswith(experiment_id + DERIVED_SEPARATOR) and transfers != last:
            last = transfers
            on_transfers(transfers)

    return report


def subscribe_task(wire: BrokerConnection, task_id: str, *, retained: bool = True) -> None:
    """Subscribe to the topics needed to follow a task, with its current state if `retained`."""
    subscribe = wire.subscribe if retained else wire.subscribe_changes
    subscribe(tasks.STATE.format(task_id=task_id), tasks.WORKLOADS_STATE.template)
    wire.subscribe(FAULT_TOPICS, retained=retained)


def task_changes(
    wire: BrokerConnection,
    task_id: str,
    answer_s: float,
    *,
    answers: Callable[[TaskState], bool] = lambda _: True,
    tell: Notify = noop_notify,
    on_transfer: Callable[[TransferProgress], None] | None = None,
) -> Iterator[TaskState]:
    """Yield each new state of a subscribed task, ending with its final state.

    Args:
        wire: A connection prepared with `subscribe_task`.
        task_id: The task's ID.
        answer_s: The timeout for the first state that satisfies `answers`.
        answers: Whether a state results from our request. Until one does, a refusal that names
            the task counts as ours.
        tell: Receives faults that block the manager or the task's proplet.
        on_transfer: Receives the progress of the task's long downloads and uploads.

    Raises:
        WaitTimeoutError: If no such state arrives within `answer_s`.
        RoostError: If the manager rejects the request.
    """
    news = StatusReader(wire, f"task {task_id}", answer_s, TASK_SERVICES, tell=tell)
    watched: str | None = None
    while True:
        received = news.next()
        if state := decode_received(tasks.STATE, received, TaskState):
            news.answered = news.answered or answers(state)
            news.troubles.track([state.proplet] if state.proplet else ())
            if on_transfer is not None and state.proplet not in (None, watched):
                watched = state.proplet
                wire.subscribe(tasks.TELEMETRY.format(proplet_id=watched or ""), retained=False)
            yield state
            if state.state.final:
                return
        elif on_transfer and (telemetry := decode_received(tasks.TELEMETRY, received, Telemetry)):
            if transfer := largest_by_task(telemetry.transfers or ()).get(task_id):
                on_transfer(transfer)
        elif workloads := decode_received(tasks.WORKLOADS_STATE, received, WorkloadsState):
            news.check_refusal(task_id, workloads.last_refusal, was_there=received.retain)


def stream_output(wire: BrokerConnection, state: TaskState) -> Iterator[bytes]:
    """Stream a running task's output until it ends. A finished task yields nothing.

    Args:
        wire: The broker connection.
        state: The state of a task that is assigned to a proplet.
    """
    return (text for _, text in stream_outputs(wire, [state]))


def stream_outputs(
    wire: BrokerConnection, states: Sequence[TaskState]
) -> Iterator[tuple[str, bytes]]:
    """Stream the output of several tasks as (task ID, text) until all of them have ended."""
    ids = [{"proplet_id": task.proplet or "", "task_id": task.task_id} for task in states]
    running = {task.task_id for task in states}
    wire.subscribe(
        *(
            topic.format(**topic_fields)
            for topic_fields in ids
            for topic in (tasks.PRINTED, tasks.STATE)
        )
    )
    asked_at, over_at = -math.inf, math.inf
    while (now := time.monotonic()) < over_at:
        if now - asked_at > _FOLLOW_EVERY_S:
            asked_at = now
            for topic_fields in ids:
                wire.publish(tasks.FOLLOW.format(**topic_fields), b"")
        received = wire.next(_POLL_INTERVAL_S)
        if received is None:
            continue
        if (match := tasks.PRINTED.match(received.topic)) is not None:
            yield match["task_id"], received.payload
        elif (
            state := decode_received(tasks.STATE, received, TaskState)
        ) is not None and state.state.final:
            running.discard(state.task_id)
            if not running:
                over_at = (
                    now + 2 * _POLL_INTERVAL_S
                )  # The last output may arrive after the final state.


def subscribe_task_group(wire: BrokerConnection, *, retained: bool = True) -> None:
    """Subscribe to the states of all tasks, since a group's member IDs are not known yet."""
    topics = (tasks.STATE.filter, tasks.WORKLOADS_STATE.template, FAULT_TOPICS)
    wire.subscribe(*topics, retained=retained)


def subscribe_new_task_group(wire: BrokerConnection, task_id: str) -> None:
    """Subscribe to the states of a multi-device task that is about to be launched."""
    subscribe_task(wire, task_id, retained=False)
    wire.subscribe(tasks.STATE.filter, retained=False)


def task_group_changes(
    wire: BrokerConnection, task_id: str, answer_s: float, *, tell: Notify = noop_notify
) -> Iterator[TaskState]:
    """Yield each new state of a multi-device task and its members, the group's final one last.

    Args:
        wire: A connection prepared with `subscribe_task_group` or `subscribe_new_task_group`.
        task_id: The ID of the group task.
        answer_s: The timeout for the first state.
        tell: Receives faults that block the manager or one of the group's proplets.

    Raises:
        WaitTimeoutError: If no state arrives within `answer_s`.
        RoostError: If the manager rejects the request.
    """
    news = StatusReader(wire, f"task {task_id}", answer_s, TASK_SERVICES, tell=tell)
    ended: set[str] = set()
    final: TaskState | None = None
    previous: TaskState | None = None
    while final is None or (final.tally is not None and len(ended) < final.tally.proplets):
        received = news.next() if final is None else wire.next(_STRAGGLERS_S)
        if received is None:
            yield from _missed_members(wire, task_id, ended)
            break
        topic_id = (tasks.STATE.match(received.topic) or {}).get("task_id", "")
        if topic_id == task_id or topic_id.startswith(f"{task_id}{DERIVED_SEPARATOR}"):
            state = decode_received(tasks.STATE, received, TaskState)
            # The group's state matches two filters, so it may arrive twice.
            if state is None or state == previous or task_id not in {topic_id, state.group}:
                continue
            previous = state
            news.answered = True
            news.troubles.track([state.proplet] if state.proplet else ())
            if topic_id != task_id and state.state.final:
                ended.add(topic_id)
            if topic_id == task_id and state.state.final:
                final = state
            else:
                yield state
        elif workloads := decode_received(tasks.WORKLOADS_STATE, received, WorkloadsState):
            news.check_refusal(task_id, workloads.last_refusal, was_there=received.retain)
    if final is not None:
        yield final


def _missed_members(wire: BrokerConnection, task_id: str, ended: set[str]) -> list[TaskState]:
    """Read the final states of a group's members that have not arrived."""
    states = list_retained(wire, tasks.STATE, TaskState)
    return [
        state
        for state in states
        if state.group == task_id and state.state.final and state.task_id not in ended
    ]
