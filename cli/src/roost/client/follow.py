"""Following a round, an experiment or a task until it has ended."""

import math
import time
from collections.abc import Callable, Iterator, Sequence

from roost.client._legacy_messages import NO_PARTICIPANTS
from roost.client.connection import Wire, read
from roost.client.errors import RoostError
from roost.client.news import News, Order
from roost.client.troubles import FOR_ROUNDS, FOR_TASKS, TROUBLES, Tell, quietly
from roost.protocol.round import topics as rounds
from roost.protocol.round.messages import (
    CoordinatorState,
    ExperimentState,
    RoundComplete,
    RoundState,
)
from roost.protocol.task import topics as tasks
from roost.protocol.task.state import TaskState
from roost.protocol.task.workloads import WorkloadsState
from roost.wire.ids import DERIVED_SEPARATOR, derive

_FOLLOW_EVERY_S = 30.0
_LOOK_S = 0.2
_WATCHED = 100
#: The last news of a group's tasks come together with its end, in any order.
_STRAGGLERS_S = 2.0


def subscribe_round(wire: Wire, round_id: str) -> None:
    """Let everything about a round arrive in the inbox."""
    wire.subscribe(
        rounds.ROUND_STATE.format(round_id=round_id),
        rounds.ROUND_COMPLETE.format(round_id=round_id),
        rounds.COORDINATOR_STATE.template,
        TROUBLES,
    )


def round_changes(
    wire: Wire,
    round_id: str,
    answer_s: float,
    *,
    order: Order | None = None,
    tell: Tell = quietly,
    on_task: Callable[[TaskState], None] | None = None,
) -> Iterator[RoundState | RoundComplete]:
    """Yield each new state of a subscribed round, and its outcome last.

    Args:
        wire: subscribed to it.
        round_id: which round.
        answer_s: how long to wait for its first state.
        order: starts it; repeated until its state arrives, which is harmless.
        tell: gets what keeps a service from its part in it, such as a full disk.
        on_task: gets each new state of the tasks that it waits for first.

    Raises:
        WaitedTooLong: no sign of it came.
        RoostError: the coordinator refused the order.
    """
    news = News(wire, f"round {round_id}", answer_s, FOR_ROUNDS, order=order, tell=tell)
    watched = set[str]()
    while True:
        received = news.next()
        if complete := read(rounds.ROUND_COMPLETE, received, RoundComplete):
            yield complete
            return
        if state := read(rounds.ROUND_STATE, received, RoundState):
            news.answered = True
            news.troubles.await_also(state.missing)
            if on_task is not None and len(watched) < _WATCHED and {*state.missing} - watched:
                ids = (derive(round_id, who) for who in state.missing if who not in watched)
                wire.subscribe(*(tasks.STATE.format(task_id=each) for each in ids))
                watched.update(state.missing)
            yield state
        elif on_task is not None and (task := read(tasks.STATE, received, TaskState)):
            on_task(task)
        elif refused := read(rounds.COORDINATOR_STATE, received, CoordinatorState):
            news.hear_refusal(round_id, refused.last_refusal, was_there=received.retain)


def subscribe_experiment(wire: Wire, experiment_id: str) -> None:
    """Let an experiment and the rounds of all experiments arrive in the inbox."""
    wire.subscribe(
        rounds.EXPERIMENT_STATE.format(experiment_id=experiment_id),
        rounds.ROUND_COMPLETE.filter,
        rounds.COORDINATOR_STATE.template,
        TROUBLES,
    )


def experiment_changes(
    wire: Wire,
    experiment_id: str,
    answer_s: float,
    *,
    order: Order | None = None,
    quiet_s: float | None = None,
    tell: Tell = quietly,
) -> Iterator[ExperimentState | RoundComplete]:
    """Yield each new state of a subscribed experiment and the outcomes of its rounds.

    The last one is the experiment's final state. What a broker sends again after a broken
    connection is left out.

    Args:
        wire: subscribed to it.
        experiment_id: which experiment.
        answer_s: how long to wait for its first state.
        order: starts it; repeated until its state arrives, which is harmless.
        quiet_s: how long to wait for each further state.
        tell: gets what keeps a service from its part in it, such as a full disk.

    Raises:
        WaitedTooLong: no sign of it came.
        RoostError: the coordinator refused the order.
    """
    about = f"experiment {experiment_id}"
    news = News(wire, about, answer_s, FOR_ROUNDS, order=order, quiet_s=quiet_s, tell=tell)
    told: set[str] = set()
    while True:
        received = news.next()
        if complete := read(rounds.ROUND_COMPLETE, received, RoundComplete):
            is_its = complete.round_id.startswith(f"{experiment_id}:")
            # Nobody ordered the measuring of the last version: the model's evaluation has it.
            if is_its and not complete.round_id.endswith(".last") and complete.round_id not in told:
                told.add(complete.round_id)
                yield complete
        elif state := read(rounds.EXPERIMENT_STATE, received, ExperimentState):
            news.answered = True
            if order is not None:
                _refuse_forgotten_rule(wire, state)
            invited = (state.order or {}).get("participants")
            news.troubles.await_also(map(str, invited) if isinstance(invited, list) else ())
            if state.measuring:
                continue  # one more comes once its last version was measured
            yield state
            if state.state.final:
                return
        elif refused := read(rounds.COORDINATOR_STATE, received, CoordinatorState):
            news.hear_refusal(experiment_id, refused.last_refusal, was_there=received.retain)


def _refuse_forgotten_rule(wire: Wire, state: ExperimentState) -> None:
    """Stop an experiment whose coordinator has read over its rule, and runs it for everybody.

    Raises:
        RoostError: it has.
    """
    if (state.order or {}).get("at_least") is None or state.waits is not None:
        return
    if not state.state.final:
        wire.publish(rounds.EXPERIMENT_STOP.format(experiment_id=state.experiment_id), b"")
    elif state.message != NO_PARTICIPANTS or "among" not in (state.order or {}):
        return
    raise RoostError(
        "the coordinator is of an earlier release, and cannot ask who is ready or go by the clock: "
        "update it, and start the experiment with a new id"
    )


def subscribe_task(wire: Wire, task_id: str, *, retained: bool = True) -> None:
    """Let everything about a task arrive in the inbox; how it stands already only if wanted."""
    topics = (tasks.STATE.format(task_id=task_id), tasks.WORKLOADS_STATE.template, TROUBLES)
    wire.subscribe(*topics, retained=retained)


def task_changes(
    wire: Wire,
    task_id: str,
    answer_s: float,
    *,
    answers: Callable[[TaskState], bool] = lambda _: True,
    tell: Tell = quietly,
) -> Iterator[TaskState]:
    """Yield each new state of a subscribed task, the final one last.

    Args:
        wire: subscribed to it.
        task_id: which task.
        answer_s: how long to wait for a state that answers.
        answers: whether a state is from after our order; until one is, a refusal is ours.
        tell: gets what keeps the manager or the task's proplet from its part in it.

    Raises:
        WaitedTooLong: no sign of it came within `answer_s`.
        RoostError: the manager refused the order.
    """
    news = News(wire, f"task {task_id}", answer_s, FOR_TASKS, tell=tell)
    while True:
        received = news.next()
        if state := read(tasks.STATE, received, TaskState):
            news.answered = news.answered or answers(state)
            news.troubles.await_also([state.proplet] if state.proplet else ())
            yield state
            if state.state.final:
                return
        elif refused := read(tasks.WORKLOADS_STATE, received, WorkloadsState):
            news.hear_refusal(task_id, refused.last_refusal, was_there=received.retain)


def printed(wire: Wire, state: TaskState) -> Iterator[bytes]:
    """Yield what a running task prints, as it comes, until it has ended; nothing of one that has.

    Args:
        wire: to the broker.
        state: of the task, which a proplet has.
    """
    return (text for _, text in printed_by(wire, [state]))


def printed_by(wire: Wire, states: Sequence[TaskState]) -> Iterator[tuple[str, bytes]]:
    """The same of several tasks until all of them have ended, each text with its task's id."""
    ids = [{"proplet_id": each.proplet or "", "task_id": each.task_id} for each in states]
    running = {each.task_id for each in states}
    wire.subscribe(
        *(topic.format(**each) for each in ids for topic in (tasks.PRINTED, tasks.STATE))
    )
    asked_at, over_at = -math.inf, math.inf
    while (now := time.monotonic()) < over_at:
        if now - asked_at > _FOLLOW_EVERY_S:
            asked_at = now
            for each in ids:
                wire.publish(tasks.FOLLOW.format(**each), b"")
        received = wire.next(_LOOK_S)
        if received is None:
            continue
        if (named := tasks.PRINTED.match(received.topic)) is not None:
            yield named["task_id"], received.payload
        elif (news := read(tasks.STATE, received, TaskState)) is not None and news.state.final:
            running.discard(news.task_id)
            if not running:
                over_at = now + 2 * _LOOK_S  # last words may come by another way


def subscribe_group(wire: Wire, *, retained: bool = True) -> None:
    """Let everything about tasks arrive in the inbox: the ids of a group's are not known yet."""
    topics = (tasks.STATE.filter, tasks.WORKLOADS_STATE.template, TROUBLES)
    wire.subscribe(*topics, retained=retained)


def group_changes(
    wire: Wire, task_id: str, answer_s: float, *, tell: Tell = quietly
) -> Iterator[TaskState]:
    """Yield each new state of a task for several proplets and of its members, its own end last.

    Args:
        wire: subscribed to it.
        task_id: which task.
        answer_s: how long to wait for its first state.
        tell: gets what keeps the manager or one of these proplets from its part in it.

    Raises:
        WaitedTooLong: no sign of it came within `answer_s`.
        RoostError: the manager refused the order.
    """
    news = News(wire, f"task {task_id}", answer_s, FOR_TASKS, tell=tell)
    ended: set[str] = set()
    end: TaskState | None = None
    while end is None or (end.tally is not None and len(ended) < end.tally.proplets):
        received = news.next() if end is None else wire.next(_STRAGGLERS_S)
        if received is None:
            break
        named = (tasks.STATE.match(received.topic) or {}).get("task_id", "")
        if named == task_id or named.startswith(f"{task_id}{DERIVED_SEPARATOR}"):
            state = read(tasks.STATE, received, TaskState)
            if state is None or task_id not in {named, state.group}:
                continue
            news.answered = True
            news.troubles.await_also([state.proplet] if state.proplet else ())
            if named != task_id and state.state.final:
                ended.add(named)
            if named == task_id and state.state.final:
                end = state
            else:
                yield state
        elif refused := read(tasks.WORKLOADS_STATE, received, WorkloadsState):
            news.hear_refusal(task_id, refused.last_refusal, was_there=received.retain)
    if end is not None:
        yield end
