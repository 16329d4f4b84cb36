"""A worker that reads tasks from Kafka, runs a command for each and responds with its outputs.

The command runs as it would under a proplet: `ROOST_TASK` points to its arguments and variables,
and `ROOST_IN` and `ROOST_OUT` to its input and output directories. It stays loaded between tasks
if it supports that, and it has the permissions of the user who started the worker.
"""

import json
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from roost.streaming.command_runner import CommandRunner
from roost.streaming.file_encoding import pack_files, parse_record, unpack_file
from roost.streaming.record_log import LogRejectedError, LogUnavailableError, Record, RecordLog

_POLL_INTERVAL_S = 1.0
_FIELD_TYPES = {"task_id": str | int, "until": float | int, "args": list, "env": dict, "in": dict}


def run_worker(
    log: RecordLog,
    node: str,
    topics: tuple[str, str],
    command: Sequence[str],
    clock: Callable[[], float] = time.time,
    on_done: Callable[[str, str | None], None] = lambda _task, _problem: None,
) -> None:
    """Read a node's tasks from the record log, run each one and respond, indefinitely.

    A task is committed after its response is sent, so a worker killed in between runs it again.
    Expired tasks, such as those sent while the node was offline, are skipped. Any other problem
    with a record is reported in the response.

    Args:
        log: The log, under a consumer name that only this node uses.
        node: The node whose tasks to process.
        topics: The topics for tasks and for responses.
        command: The command that runs the tasks.
        clock: Returns the Unix time in seconds.
        on_done: Called with each task's id and why it failed or was skipped, or None on success.

    Raises:
        LogUnavailableError: If the log is unavailable.
    """
    with CommandRunner(command) as program:
        for record in log.follow(topics[0], _POLL_INTERVAL_S):
            if record is None:
                continue
            if (task := _task_of(record, node)) is not None:
                problem = _process_task(log, node, topics[1], task, program, clock)
                on_done(str(task.get("task_id")), problem)
            log.commit(record)


def _task_of(record: Record, node: str) -> dict[str, Any] | None:
    """Parse a record whose key, or `node` field if it has no key, is this node; else None."""
    if record.key not in (node.encode(), b""):
        return None
    task = parse_record(record.value)
    return task if record.key or task.get("node") == node else None


def _process_task(
    log: RecordLog,
    node: str,
    topic: str,
    task: dict[str, Any],
    program: CommandRunner,
    clock: Callable[[], float],
) -> str | None:
    """Run a task and send the response. Return why it failed or was skipped, or None."""
    missing = [name for name, kind in _FIELD_TYPES.items() if not isinstance(task.get(name), kind)]
    if missing:
        outcome = {"failed": f"the task's record has no valid {', '.join(missing)}"}
    elif (left_s := task["until"] - clock()) > 0:
        outcome = _run(log, task, program, left_s)
    else:
        return f"skipped: its deadline passed {-left_s:.0f} s ago, by this machine's clock"
    answer = {"node": node, "task_id": task.get("task_id"), **outcome}
    log.send(topic, [(node, json.dumps(answer, ensure_ascii=False).encode())])
    return outcome.get("failed")


def _run(
    log: RecordLog, task: dict[str, Any], command: CommandRunner, left_s: float
) -> dict[str, Any]:
    """Run the command, and return the response fields: its outputs or the reason it failed."""
    with TemporaryDirectory(prefix="roost-") as name:
        folder = Path(name)
        inputs, outputs = folder / "in", folder / "out"
        inputs.mkdir()
        outputs.mkdir()
        try:
            for filename, packed in task["in"].items():
                (inputs / Path(filename).name).write_bytes(unpack_file(log, packed))
        except (ValueError, OSError, LogUnavailableError) as problem:
            return {"failed": f"cannot read the task's inputs: {problem}"}
        spec = {field: task[field] for field in ("task_id", "args", "env")}
        (folder / "task.json").write_text(json.dumps({**spec, "attempt": 1}))
        paths = {
            "ROOST_TASK": str(folder / "task.json"),
            "ROOST_IN": str(inputs),
            "ROOST_OUT": str(outputs),
        }
        if failed := command.run_task(paths, left_s):
            return {"failed": failed}
        try:
            return {"out": pack_files(log, (path for path in outputs.iterdir() if path.is_file()))}
        except LogRejectedError as problem:
            return {"failed": f"cannot send the task's outputs: {problem}"}
