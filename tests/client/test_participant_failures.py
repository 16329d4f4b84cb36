"""What is said of participants that failed."""

from __future__ import annotations

from typing import Any, cast

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.participant_failures import (
    describe_failures,
    describe_hang,
    describe_task_failure,
)
from roost.protocol.round.messages import RoundComplete, RoundStatus
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import STATE


class RetainedStates:
    """A fake broker that retains task states."""

    def __init__(self, *states: TaskState) -> None:
        self._states = {STATE.format(task_id=s.task_id): s for s in states}

    def collect(self, *topics: str) -> list[ReceivedMessage]:
        """What is retained on these topics."""
        return [
            ReceivedMessage(topic=topic, payload=self._states[topic].encode(), retain=True)
            for topic in topics
            if topic in self._states
        ]


def lines(complete: RoundComplete, *states: TaskState) -> list[str]:
    """The lines on a round."""
    return describe_failures(cast("BrokerConnection", RetainedStates(*states)), complete)


def failed(who: str, **fields: str) -> TaskState:
    """A participant's task that failed."""
    return TaskState(task_id=f"r:{who}", state=TaskStatus.FAILED, **fields)  # type: ignore[arg-type]


def outcome(**verdicts: str) -> RoundComplete:
    """A failed round."""
    return RoundComplete(round_id="r", outcome=RoundStatus.FAILED, verdicts=verdicts)


def test_a_bare_reason_gets_the_last_line_of_stderr() -> None:
    state = failed("a", reason="exit_code", message="it ended with 2", stderr_tail="x\nno data\n")
    assert lines(outcome(a="exit_code", b="accepted", c="missing"), state) == [
        "  a: exit_code",
        "    no data",
        "  `roost task show r:a` shows the details of one failed task",
    ]


def test_shared_or_already_reported_reasons_are_not_repeated() -> None:
    states = [failed(who, reason="exit_code", stderr_tail="no data\n") for who in "ab"]
    said = lines(outcome(a="exit_code: no data", b="exit_code: no data"), *states)
    assert said[0] == "  a, b: exit_code: no data"
    complete = outcome(a="exit_code: no data", b="exit_code: no data")
    told = complete.model_copy(
        update={"message": "0 of 2 updates: a, b: exit_code: no data. Look."}
    )
    assert lines(told, *states) == said[1:]
    assert len(said) == 2


def test_trap_shows_its_message_and_stderr() -> None:
    state = failed("a", reason="trap", message="unreachable", stderr_tail="hello\n")
    assert lines(outcome(a="trap"), state)[1:3] == ["    unreachable", "    hello"]


def test_failure_description_ends_with_the_cause_despite_later_output() -> None:
    trace = "Traceback (most recent call last):\n  File x\nValueError: no data"
    state = failed(
        "a", reason="exit_code", message="it ended with exit code 1: ValueError: no data"
    )
    for after in ("", "\n\r100%|███| 4/4 [00:02<00:00]", "\nbye"):
        said = describe_task_failure(state.model_copy(update={"stderr_tail": trace + after}))
        assert said.startswith(f"\n{trace}")
        assert said.endswith("\nValueError: no data")


def test_possible_hang_is_reported_with_the_last_output() -> None:
    """Regression: an infinite loop only got the advice to allow more time."""

    def said(state: TaskStatus, reason: str | None, **progress: str) -> str | None:
        return describe_hang(
            TaskState(task_id="r:a", state=state, reason=reason, attempt=1, progress=progress)
        )

    loops = said(TaskStatus.EXPIRED, "expired", printed="epoch 3")
    assert (
        loops
        == "Last output: epoch 3. If it should have finished by now, it is stuck at that point"
    )
    assert (said(TaskStatus.RUNNING, None) or "").startswith("It printed nothing.")
    assert said(TaskStatus.FAILED, "time_limit") is not None
    assert said(TaskStatus.FAILED, "exit_code") is None
    assert said(TaskStatus.SUCCEEDED, None) is None


@pytest.mark.parametrize(
    ("fields", "stderr", "has_hint"),
    [
        ({"update_type": "sum"}, "", True),
        ({"hyperparams": {"dp_sgd": {}}}, "", True),
        ({"hyperparams": {"dp_sgd": {}}}, "no data\n", False),
        ({"update_type": "sum", "task_wasm_image": "program:mine"}, "", False),
        ({}, "", False),
    ],
)
def test_withheld_guest_failure_suggests_the_leave_out_option(
    fields: dict[str, Any], stderr: str, has_hint: bool
) -> None:
    """A device with a data policy cannot report that its table lacks a column of the model."""
    complete = outcome(a="exit_code: details withheld").model_copy(update={"order": fields})
    report = lines(complete, failed("a", reason="exit_code", stderr_tail=stderr))
    assert any("--leave-out" in line for line in report) is has_hint


@pytest.mark.parametrize(
    ("changes", "exit_code", "stderr", "has_hint"),
    [
        ({}, 2, "error: withheld\n", True),
        ({}, 3, "error: diverged\n", False),
        ({"hyperparams": {"dataset": "t"}, "update_type": "sum"}, None, "", True),
        ({"hyperparams": {"dataset": "t"}}, 2, "error: no data\n", False),
        ({"hyperparams": {"dp_sgd": {}}}, 2, "error: withheld\n", False),
        ({"measure_on": "holdout"}, 2, "error: withheld\n", False),
    ],
)
def test_private_training_that_rejects_its_data_suggests_adding_a_class(
    changes: dict[str, Any], exit_code: int | None, stderr: str, has_hint: bool
) -> None:
    """TABLE-074."""
    order = {"model_uri": "fl/models/pumps_v2", "hyperparams": {"dataset": "t", "dp_sgd": {}}}
    complete = outcome(a="exit_code").model_copy(update={"order": order | changes})
    state = failed("a", reason="exit_code", stderr_tail=stderr)
    report = lines(complete, state.model_copy(update={"exit_code": exit_code}))
    assert any("`roost model extend pumps --class CLASS`" in line for line in report) is has_hint
