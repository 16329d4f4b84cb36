"""What is told while a task is waited for."""

from __future__ import annotations

import io
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli.options import CommandContext
from roost.cli.output import CommandOutput
from roost.cli.wait_with_progress import wait_for_task
from roost.client.errors import RoostError, WaitTimeoutError
from roost.client.rounds import watch_existing
from roost.client.state.watch import experiment_changes
from roost.protocol.round.messages import (
    CoordinatorState,
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.topics import COORDINATOR_STATE, EXPERIMENT_STATE, ROUND_COMPLETE
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import STATE, WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState
from roost.site.state_dir import StateDir
from roost.wire.message import Message
from roost.wire.service_messages import TROUBLE, ServiceTrouble
from roost.wire.topic import Topic

LOST = "proplet 'nobody' was never seen; known: proplet-1"


class Wire:
    """The states of a task, one after the other."""

    def __init__(self, states: Iterable[TaskState]) -> None:
        self._states = list(states)

    def next(self, _timeout_s: float | None) -> ReceivedMessage | None:
        """Return the next message."""
        return ReceivedMessage("tasks/t/state", self._states.pop(0).encode())


def state(status: TaskStatus, message: str | None = None) -> TaskState:
    """Return a state of the task."""
    return TaskState(task_id="t", state=status, message=message)


@pytest.mark.parametrize("detached", [True, False])
def test_queued_task_reason_is_printed_immediately_and_once(*, detached: bool) -> None:
    """TASK-015."""
    said = io.StringIO()
    out = CommandOutput(as_json=False, err=said)
    wire: Any = Wire(
        [
            state(TaskStatus.QUEUED, LOST),
            state(TaskStatus.QUEUED, LOST),
            state(TaskStatus.RUNNING),
            state(TaskStatus.SUCCEEDED),
        ]
    )
    end = wait_for_task(wire, out, "t", 5.0, accepted_only=detached)
    assert end.state is (TaskStatus.QUEUED if detached else TaskStatus.SUCCEEDED)
    assert said.getvalue() == f"task t is waiting for a proplet until its deadline: {LOST}\n"


def test_stalled_dispatched_task_reason_is_printed() -> None:
    """Regression: if the image never arrived, nothing was printed until the deadline."""
    said, slow = io.StringIO(), "its image or inputs are still on their way to the device"
    states = [state(TaskStatus.DISPATCHED, slow), state(TaskStatus.EXPIRED, "too late")]
    wire: Any = Wire(states)
    wait_for_task(wire, CommandOutput(as_json=False, err=said), "t", 5.0)
    assert said.getvalue() == f"task t is waiting on its proplet until its deadline: {slow}\n"


class Inbox:
    """Messages of any kind, one after the other."""

    def __init__(self, *coming: tuple[Topic, Message]) -> None:
        self.coming = [*coming]

    def next(self, _timeout_s: float | None) -> ReceivedMessage | None:
        """Return the next message."""
        if not self.coming:
            return None
        topic, message = self.coming.pop(0)
        name = topic.template.format(experiment_id="e-1", task_id="t", round_id="e-1:0001")
        return ReceivedMessage(name, message.encode())

    def catch_up(self) -> None:
        """Hear of the end only now, as from a broker that is far away."""
        self.coming.append(goes(ExperimentStatus.COMPLETED))


def refused(who: str) -> tuple[Topic, Message]:
    """Return a coordinator's state that tells of the refusal of an order."""
    said = f"bad_experiment (307): experiment '{who}' was started before by another order: running."
    return COORDINATOR_STATE, CoordinatorState(last_refusal=said)


def goes(state: ExperimentStatus) -> tuple[Topic, Message]:
    """Return a state of the experiment ``e-1``."""
    told = ExperimentState(experiment_id="e-1", state=state, rounds=1, rounds_completed=0)
    return EXPERIMENT_STATE, told


def end_of(wire: Any, **more: Any) -> ExperimentState:
    """Follow the experiment ``e-1`` to its end."""
    *_, end = experiment_changes(wire, "e-1", 5.0, **more)
    assert isinstance(end, ExperimentState)
    return end


RUNS, ENDS = goes(ExperimentStatus.RUNNING), goes(ExperimentStatus.COMPLETED)


def test_watcher_ignores_a_rejected_duplicate_request() -> None:
    assert end_of(Inbox(RUNS, refused("e-1"), ENDS)).state is ExperimentStatus.COMPLETED


def test_requester_gets_the_rejection_even_if_the_id_is_running() -> None:
    with pytest.raises(RoostError, match="another order"):
        end_of(Inbox(RUNS, refused("e-1"), ENDS), order=lambda: None)


FULL = "cannot write to /srv/roost (No space left on device; 0 MB are free): make room there"


def full(service: str) -> tuple[Topic, Message]:
    """Return what a service says while its disk is full."""
    told = ServiceTrouble(service=service, machine="attic", trouble=FULL)
    return replace(TROUBLE, template=TROUBLE.format(service=service)), told


def test_full_disk_is_reported_once_per_involved_service() -> None:
    """WIRE-074."""
    order = {"participants": ["board-1"]}
    runs = (EXPERIMENT_STATE, RUNS[1].model_copy(update={"order": order}))
    boards = (full("board-1"), full("board-2"))
    said: list[str] = []
    wire = Inbox(full("coordinator"), *boards, full("coordinator"), runs, *boards, ENDS)
    assert end_of(wire, tell=said.append).state is ExperimentStatus.COMPLETED
    assert [each.split(" on attic ")[0] for each in said] == ["coordinator", "board-1"]
    assert all(FULL in each for each in said)


def test_wait_timeout_names_the_full_disk() -> None:
    """WIRE-074."""
    wire: Any = Inbox(full("manager"))
    with pytest.raises(
        WaitTimeoutError, match=r"no service answered.*manager on attic cannot write"
    ):
        next(experiment_changes(wire, "e-1", 0.01))


def test_task_wait_reports_full_disks_of_only_the_manager_and_its_device() -> None:
    """WIRE-074."""
    runs = state(TaskStatus.RUNNING).model_copy(update={"proplet": "board-1"})
    full_ones = [full(each) for each in ("coordinator", "manager", "board-1")]
    err = io.StringIO()
    wire: Any = Inbox(*full_ones, (STATE, runs), *full_ones, (STATE, state(TaskStatus.SUCCEEDED)))
    assert (
        wait_for_task(wire, CommandOutput(as_json=False, err=err), "t", 5.0).state
        is TaskStatus.SUCCEEDED
    )
    said = [line for line in err.getvalue().splitlines() if FULL in line]
    assert [each.split(" on attic ")[0] for each in said] == ["manager", "board-1"]
    vain: Any = Inbox(full("manager"))
    with pytest.raises(WaitTimeoutError, match="manager on attic cannot write"):
        wait_for_task(vain, CommandOutput(err=err), "t", 0.01)


@pytest.mark.parametrize("other", ["e-10", "e-1.2", "the-e-1", "e-1-b"])
def test_rejection_of_a_similar_id_is_ignored(other: str) -> None:
    end = end_of(Inbox(refused(other), RUNS, ENDS), order=lambda: None)
    assert end.state is ExperimentStatus.COMPLETED


def test_rejected_duplicate_launch_does_not_abort_waiting_for_the_task() -> None:
    said = "launch_reused (204): t was launched with other bytes."
    wire: Any = Inbox(
        (STATE, state(TaskStatus.RUNNING)),
        (WORKLOADS_STATE, WorkloadsState(last_refusal=said)),
        (STATE, state(TaskStatus.SUCCEEDED)),
    )
    out = CommandOutput(as_json=False, err=io.StringIO())
    assert wait_for_task(wire, out, "t", 5.0).state is TaskStatus.SUCCEEDED


@pytest.mark.parametrize("command", [True, False])
def test_slow_retained_state_is_not_reported_as_not_found(*, command: bool) -> None:
    wire: Any = Inbox()
    if command:
        with CommandContext(CommandOutput(), StateDir.at("x")).timeout_as_not_found(
            wire, "experiment", "e-1"
        ):
            assert end_of(wire).state is ExperimentStatus.COMPLETED
    else:
        changes = watch_existing(wire, "experiment", "e-1", experiment_changes(wire, "e-1", 5.0))
        assert [each.state for each in changes if isinstance(each, ExperimentState)] == [
            ExperimentStatus.COMPLETED
        ]


def test_duplicate_round_outcome_is_yielded_once() -> None:
    """A broker that was restarted sends all retained outcomes again."""
    ended = RoundComplete(round_id="e-1:0001", outcome=RoundStatus.COMPLETED)
    wire: Any = Inbox(RUNS, (ROUND_COMPLETE, ended), (ROUND_COMPLETE, ended), ENDS)
    changes = experiment_changes(wire, "e-1", 5.0)
    assert [each for each in changes if isinstance(each, RoundComplete)] == [ended]


def test_wait_of_the_final_evaluation_is_reported() -> None:
    """ROUND-144."""
    measuring = ENDS[1].model_copy(update={"measuring": True})
    waiting = measuring.model_copy(update={"message": "waiting for a (running)"})
    wire: Any = Inbox((EXPERIMENT_STATE, measuring), (EXPERIMENT_STATE, waiting), ENDS)
    notes: list[str] = []
    assert list(experiment_changes(wire, "e-1", 5.0, tell=notes.append)) == [ENDS[1]]
    assert notes == ["final evaluation: waiting for a (running)"]
