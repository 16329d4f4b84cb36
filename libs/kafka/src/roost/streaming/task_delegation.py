"""A proplet program that delegates its tasks to a worker behind Kafka.

Each task is sent as a record, and the worker's response becomes the task's outputs. To the manager
and the submitter it is an ordinary task, which has a deadline and completes once.
"""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from roost.chassis.program_task_reader import ProgramTask
from roost.streaming.file_encoding import pack_files, parse_record, unpack_file
from roost.streaming.record_log import (
    LogRejectedError,
    LogUnavailableError,
    Record,
    RecordLog,
    SupportsSkipping,
)

_POLL_INTERVAL_S = 1.0
_RETRY_DELAY_S = 1.0
_TIMEOUT_S = 300.0
_DEADLINE_MARGIN_S = 3.0
"""Seconds to give up before the proplet does, to report why. At most a tenth of the timeout."""


class RemoteTaskError(Exception):
    """A task that failed or timed out at the worker. The message gives the reason."""


def delegate_task(
    log: RecordLog,
    task: ProgramTask,
    node: str,
    topics: tuple[str, str],
    clock: Callable[[], float] = time.time,
) -> None:
    """Send a task, wait for the response and write its outputs.

    Responses to earlier tasks are skipped. A task that is resent after a restart gets two
    responses, and the first one is used.

    Args:
        log: The log, under a consumer name that only this node uses.
        task: The task as the proplet provides it.
        node: The worker that should run it.
        topics: The topics for tasks and for responses.
        clock: Returns the Unix time in seconds.

    Raises:
        RemoteTaskError: If the task fails at the worker or times out.
        LogUnavailableError: If the log is unavailable until the deadline, or rejects the task.
    """
    timeout_s = float(task.env.get("TIMEOUT_S") or _TIMEOUT_S)
    timeout_s -= min(_DEADLINE_MARGIN_S, timeout_s / 10)
    deadline = clock() + timeout_s

    tasks, answers = topics
    timeout_message = (
        f"{node} did not respond within {timeout_s:.0f} s: check that it is running and reads the "
        f"Kafka topic {tasks}"
    )

    def has_time() -> bool:
        return clock() <= deadline

    _retry_until_deadline(lambda: _send(log, task, node, topics, deadline), has_time)
    _retry_until_deadline(
        lambda: _await_response(log, task, node, answers, has_time, timeout_message), has_time
    )


def _send(
    log: RecordLog, task: ProgramTask, node: str, topics: tuple[str, str], until: float
) -> None:
    tasks, answers = topics
    if isinstance(log, SupportsSkipping):
        # Skip the backlog: days of responses from all nodes, including their models. A task
        # resent after a restart skips nothing, so it finds a response that arrived meanwhile.
        log.pass_over(answers, task.task_id)
    request = {
        "node": node,
        "task_id": task.task_id,
        "until": until,
        "args": list(task.args),
        "env": dict(task.env),
        "in": pack_files(log, (path for path in task.inputs.iterdir() if path.is_file())),
    }
    log.send(tasks, [(node, json.dumps(request, ensure_ascii=False).encode())])


def _await_response(
    log: RecordLog,
    task: ProgramTask,
    node: str,
    answers: str,
    has_time: Callable[[], bool],
    late: str,
) -> None:
    hint, last_read = "", dict[int, Record]()
    for record in log.follow(answers, _POLL_INTERVAL_S):
        if not has_time():
            raise RemoteTaskError(f"{late}{hint}")
        if record is None:
            continue
        last_read[record.partition] = record
        answer = parse_record(record.value)
        if record.key == node.encode() and "task_id" not in answer:
            hint = f"; its record on {answers} is not a JSON object with a task_id"
        if answer.get("task_id") == task.task_id:
            _write_outputs(log, answer, task.outputs)
            for last in last_read.values():  # Offsets are committed per partition.
                log.commit(last)
            return


def _retry_until_deadline(action: Callable[[], None], has_time: Callable[[], bool]) -> None:
    """Run `action`, retrying until the deadline while the log is unavailable."""
    while True:
        try:
            action()
        except LogRejectedError:
            raise
        except LogUnavailableError:
            if not has_time():
                raise
            time.sleep(_RETRY_DELAY_S)
        else:
            return


def _write_outputs(log: RecordLog, answer: dict[str, Any], outputs: Path) -> None:
    if "failed" in answer:
        raise RemoteTaskError(str(answer["failed"]))
    try:
        for name, packed in answer["out"].items():
            (outputs / Path(name).name).write_bytes(unpack_file(log, packed))
    except (KeyError, AttributeError, TypeError, ValueError) as problem:
        raise RemoteTaskError(f"{answer.get('node')} sent an invalid response: {problem}") from None
