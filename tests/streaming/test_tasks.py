"""Tasks that somebody behind a log does."""

from __future__ import annotations

import json
import socket
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.program_task_reader import ProgramTask, iter_tasks
from roost.streaming.file_encoding import unpack_file
from roost.streaming.record_log import LogRejectedError, LogUnavailableError
from roost.streaming.task_delegation import RemoteTaskError, delegate_task
from roost.streaming.worker import run_worker

from .conftest import Log, MemoryLog

pytestmark = pytest.mark.extra

TOPICS = ("tasks", "answers")
COUNT = """
import json, os, pathlib
task = json.load(open(os.environ["ROOST_TASK"]))
text = pathlib.Path(os.environ["ROOST_IN"], "text").read_text()
if task["args"]:
    raise SystemExit(f"no {task['args'][0]} here")
print("what it prints is nobody's business")
pathlib.Path(os.environ["ROOST_OUT"], "count").write_text(str(len(text.split())))
"""


class Enough(Exception):  # noqa: N818 - ends a loop that has no end
    """The test has seen what it wanted."""


@pytest.fixture
def log() -> Log:
    """An empty log."""
    return Log()


def make_task(folder: Path, task_id: str, *args: str, text: str = "to be or not") -> ProgramTask:
    """Return a task as a proplet gives it."""
    inputs, outputs = folder / task_id / "in", folder / task_id / "out"
    inputs.mkdir(parents=True)
    outputs.mkdir()
    (inputs / "text").write_text(text)
    return ProgramTask(task_id, args, {"TIMEOUT_S": "60"}, inputs, outputs)


def start_work(log: Log, *, now: float = 0.0, tasks: int = 1) -> threading.Thread:
    """Do so many tasks on a thread."""
    left = iter(range(tasks - 1))

    def on_done(_task: str, _problem: str | None) -> None:
        if next(left, None) is None:
            raise Enough

    def run() -> None:
        command = (sys.executable, "-c", COUNT)
        with pytest.raises(Enough):
            run_worker(MemoryLog(log, "work"), "north", TOPICS, command, lambda: now, on_done)

    thread = threading.Thread(target=run)
    thread.start()
    return thread


def test_delegated_task_returns_outputs_and_skips_unrelated_responses(
    log: Log, tmp_path: Path
) -> None:
    MemoryLog(log, "x").send("answers", [("", b"no JSON"), ("", b"1"), ("", b'{"task_id": "b"}')])
    worker = start_work(log)
    task = make_task(tmp_path, "a")
    delegate_task(MemoryLog(log, "ask"), task, "north", TOPICS, lambda: 0.0)
    worker.join()
    assert (task.outputs / "count").read_text() == "4"


def test_remote_failure_is_raised_with_the_program_error(log: Log, tmp_path: Path) -> None:
    worker = start_work(log)
    with pytest.raises(RemoteTaskError, match="exit code 1: no cake here"):
        delegate_task(
            MemoryLog(log, "ask"), make_task(tmp_path, "a", "cake"), "north", TOPICS, lambda: 0.0
        )
    worker.join()


def test_unanswered_task_times_out_and_is_skipped_by_a_late_worker(
    log: Log, tmp_path: Path
) -> None:
    times = iter([0.0, 61.0])
    with pytest.raises(RemoteTaskError, match="north did not respond within 57 s"):
        delegate_task(
            MemoryLog(log, "ask"), make_task(tmp_path, "old"), "north", TOPICS, lambda: next(times)
        )
    ask_other = {"node": "south", "task_id": "other", "until": 99.0}
    strange = json.dumps({**ask_other, "args": [], "env": {}, "in": {"a": {}}})
    MemoryLog(log, "x").send("tasks", [("south", json.dumps(ask_other).encode())])
    MemoryLog(log, "x").send("tasks", [("north", b"?"), ("north", strange.encode())])
    worker = start_work(log, now=61.0, tasks=4)
    delegate_task(MemoryLog(log, "ask"), make_task(tmp_path, "new"), "north", TOPICS, lambda: 61.0)
    worker.join()
    told = [json.loads(value) for _, value in log.topics["answers"]]
    assert [each["task_id"] for each in told] == [None, "other", "new"]
    assert (
        told[1]["failed"]
        == "cannot read the task's inputs: a file must have json, base64 or sha256, got []"
    )


def test_delegation_retries_during_a_log_outage_until_the_deadline(
    log: Log, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("roost.streaming.task_delegation._RETRY_DELAY_S", 0.0)
    connection = MemoryLog(log, "ask", is_down=True)
    times = iter([0.0, 1.0, 2.0])

    def clock() -> float:
        now = next(times, 3.0)
        connection.is_down = now < 2.0
        return now

    worker = start_work(log)
    delegate_task(connection, make_task(tmp_path, "a"), "north", TOPICS, clock)
    worker.join()
    assert len(log.topics["tasks"]) == 1
    connection.is_down, later = True, iter([0.0, 1.0, 61.0])
    with pytest.raises(LogUnavailableError):
        delegate_task(connection, make_task(tmp_path, "b"), "north", TOPICS, lambda: next(later))


def test_malformed_response_is_mentioned_in_the_timeout_error(log: Log, tmp_path: Path) -> None:
    MemoryLog(log, "x").send("answers", [("north", b"{'task_id': 'a'}"), ("", b"?")])
    times = iter([0.0, 1.0, 61.0])
    with pytest.raises(RemoteTaskError, match="is not a JSON object with a task_id"):
        delegate_task(
            MemoryLog(log, "ask"), make_task(tmp_path, "a"), "north", TOPICS, lambda: next(times)
        )


WHOLE = {"node": "north", "task_id": "a", "until": 60, "args": [], "env": {}, "in": {}}


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"args": None}, "the task's record has no valid args"),
        ({"until": "2026-12-22T16:00:00Z", "in": []}, "the task's record has no valid until, in"),
        ({"in": {"f": "text"}}, "cannot read the task's inputs: a file must be an object"),
        ({"in": {"f": {"base64": 1}}}, "cannot read the task's inputs: "),
        (
            {"in": {"f": {"sha256": "", "partition": 0, "offsets": []}}},
            "cannot read the task's inputs: ",
        ),
        (
            {"in": {"f": {"sha256": "", "partition": 0, "offsets": [7]}}},
            "cannot read the task's inputs: record 7",
        ),
        ({"in": {"..": {"json": 1}}}, "cannot read the task's inputs: "),
        ({"until": -9.5}, "skipped: its deadline passed 10 s ago, by this machine's clock"),
    ],
)
def test_invalid_task_record_is_reported_and_the_next_task_runs(
    log: Log, changed: dict[str, Any], why: str
) -> None:
    heard: list[tuple[str, str | None]] = []

    def on_done(task: str, problem: str | None) -> None:
        heard.append((task, problem))
        if task == "b":
            raise Enough

    good = json.dumps({**WHOLE, "task_id": "b"}).encode()
    connection = MemoryLog(log, "x")
    connection.send("tasks", [("north", json.dumps({**WHOLE, **changed}).encode()), ("", good)])
    with pytest.raises(Enough):
        run_worker(MemoryLog(log, "work"), "north", TOPICS, ["true"], lambda: 0.0, on_done)
    assert heard == [("a", heard[0][1]), ("b", None)]
    assert (heard[0][1] or "").startswith(why)
    answers = [json.loads(value) for _, value in log.topics["answers"]]
    assert answers[-1] == {"node": "north", "task_id": "b", "out": {}}


def test_outputs_too_large_for_one_record_are_chunked(log: Log) -> None:
    """Kafka accepts 1 MB per record. Folders are not outputs."""
    script = "cd $ROOST_OUT; mkdir x; for i in 1 2 3; do head -c 450000 /dev/urandom > $i; done"
    connection = MemoryLog(log, "x")
    connection.send("tasks", [("north", json.dumps(WHOLE).encode())])

    def on_done(_task: str, problem: str | None) -> None:
        assert problem is None
        raise Enough

    with pytest.raises(Enough):
        run_worker(
            MemoryLog(log, "work"), "north", TOPICS, ["sh", "-c", script], lambda: 0.0, on_done
        )
    ((_, answer),) = log.topics["answers"]
    assert len(answer) < 1_000_000
    files = json.loads(answer)["out"]
    assert {
        name: len(unpack_file(connection, told)) for name, told in files.items()
    } == dict.fromkeys("123", 450_000)


def test_outputs_that_kafka_rejects_fail_the_task_with_the_reason(log: Log) -> None:
    class Restricted(MemoryLog):
        def send(self, topic: str, records: Any) -> Any:
            if topic == "roost-files":
                raise LogRejectedError("no permission")
            return super().send(topic, records)

    def on_done(_task: str, _problem: str | None) -> None:
        raise Enough

    MemoryLog(log, "x").send("tasks", [("north", json.dumps(WHOLE).encode())])
    command = ["sh", "-c", "head -c 600000 /dev/zero > $ROOST_OUT/large"]
    with pytest.raises(Enough):
        run_worker(Restricted(log, "work"), "north", TOPICS, command, lambda: 0.0, on_done)
    ((_, answer),) = log.topics["answers"]
    assert json.loads(answer)["failed"] == "cannot send the task's outputs: no permission"


def test_duplicate_response_after_a_worker_crash_is_ignored(log: Log, tmp_path: Path) -> None:
    first = start_work(log)  # ends before it can commit
    delegate_task(MemoryLog(log, "ask"), make_task(tmp_path, "a"), "north", TOPICS, lambda: 0.0)
    first.join()
    second = start_work(log, tasks=2)
    later = make_task(tmp_path, "b", text="to be")
    delegate_task(MemoryLog(log, "ask"), later, "north", TOPICS, lambda: 0.0)
    second.join()
    told = [json.loads(value)["task_id"] for _, value in log.topics["answers"]]
    assert told == ["a", "a", "b"]
    assert (later.outputs / "count").read_text() == "2"


@pytest.mark.parametrize("answer", [{}, {"out": 1}, {"out": {"f": {}}}, {"out": {"f": None}}])
def test_invalid_response_fails_the_task(log: Log, tmp_path: Path, answer: dict[str, Any]) -> None:
    told = json.dumps({"task_id": "a", "node": "north", **answer}).encode()
    MemoryLog(log, "x").send("answers", [("north", told)])
    with pytest.raises(RemoteTaskError, match="north sent an invalid response"):
        delegate_task(MemoryLog(log, "ask"), make_task(tmp_path, "a"), "north", TOPICS, lambda: 0.0)


def test_output_names_cannot_escape_the_output_folder(log: Log, tmp_path: Path) -> None:
    told = {"task_id": "a", "out": {"../../x": {"json": 1}}}
    MemoryLog(log, "x").send("answers", [("north", json.dumps(told).encode())])
    task = make_task(tmp_path, "a")
    delegate_task(MemoryLog(log, "ask"), task, "north", TOPICS, lambda: 0.0)
    assert [each.name for each in task.outputs.iterdir()] == ["x"]


def test_iter_tasks_yields_tasks_until_the_control_socket_closes(tmp_path: Path) -> None:
    assert list(iter_tasks({})) == []
    ours, theirs = socket.socketpair()

    def place(name: str) -> dict[str, str]:
        file = tmp_path / name
        file.write_text(json.dumps({"task_id": name, "args": ["x"], "env": {"A": "1"}}))
        return {"task": str(file), "in": str(tmp_path), "out": str(tmp_path)}

    one = place("one")
    environ = {"ROOST_TASK": one["task"], "ROOST_IN": one["in"], "ROOST_OUT": one["out"]}
    assert [each.task_id for each in iter_tasks(environ)] == ["one"]
    tasks: Iterator[ProgramTask] = iter_tasks({**environ, "ROOST_CONTROL": str(theirs.detach())})
    assert next(tasks).task_id == "one"
    ours.sendall(json.dumps(place("two")).encode() + b"\n")
    two = next(tasks)
    assert (two.task_id, two.args, two.env) == ("two", ("x",), {"A": "1"})
    assert ours.recv(100) == b'{"done": true}\n'
    ours.shutdown(1)
    assert next(tasks, None) is None
    ours.close()
