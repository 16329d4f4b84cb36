"""A task for several devices, as its user sees it."""

from __future__ import annotations

import io
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

import click
import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli.output import CommandOutput
from roost.cli.tasks.follow import first_long_error_in_full, follow_task_group
from roost.cli.tasks.request import build_task_request, request_options
from roost.client.errors import RoostError, UsageError
from roost.client.formatting.text_table import MAX_MESSAGE_LENGTH
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import Tally, TaskState, TaskStatus
from roost.protocol.task.workloads import WorkloadsState

from tests.support.cli import Roost, RunningRoost


@click.command()
@click.argument("image")
@click.argument("args", nargs=-1)
@request_options
def asked(file: None, **options: Any) -> TaskRequest:
    """Return the request that options make."""
    return build_task_request(file, options)


def request_of(*options: str) -> TaskRequest:
    """Return the request that `roost task run program:df` with these options makes."""
    made: TaskRequest = asked.main(["program:df", *options], standalone_mode=False)
    return made


@pytest.mark.parametrize(
    ("options", "wanted"),
    [
        (["--on", "pi-1"], {"proplet": "pi-1"}),
        (["--on", "pi-1", "--on", "pi-2"], {"proplets": ("pi-1", "pi-2")}),
        (["--on", "pi-1,pi-2"], {"proplets": ("pi-1", "pi-2")}),
        (
            ["--on", "room=attic", "--on", "os=linux", "--all"],
            {"proplets": "all", "selector": {"room": "attic", "os": "linux"}},
        ),
        (["--count", "3"], {"proplets": 3}),
    ],
)
def test_placement_options_select_devices_by_name_or_label(
    options: list[str], wanted: dict[str, Any]
) -> None:
    request = request_of(*options)
    assert {name: getattr(request, name) for name in wanted} == wanted


@pytest.mark.parametrize(
    "options",
    [
        ["--on", "pi-1", "--all"],
        ["--on", "pi-1", "--on", "room=attic"],
        ["--all", "--count", "2"],
        ["--on", "two words"],
    ],
)
def test_conflicting_or_invalid_placement_options_are_rejected(options: list[str]) -> None:
    with pytest.raises(UsageError):
        request_of(*options)


@pytest.mark.parametrize(
    ("devices", "why"), [("2", "a secure sum needs at least 3"), ("2001", "not in the range")]
)
def test_out_of_range_sum_of_is_rejected_with_the_reason(devices: str, why: str) -> None:
    with pytest.raises(click.BadParameter, match=why):
        request_of("--all", "--sum-of", devices)


def test_stream_options_for_binary_payloads_and_no_input() -> None:
    stream = request_of("--publish", "out", "--base64").stream
    assert (stream.topics, stream.lines) == ((), "base64")
    flags = ("--read", "in", "--publish", "out", "--base64", "--json-lines")
    assert request_of(*flags).stream.lines == "json-base64"


@pytest.mark.parametrize("option", ["--share", "--json-lines"])
def test_stream_options_require_read_and_publish(option: str) -> None:
    with pytest.raises(UsageError, match="needs both --read and --publish"):
        request_of(option)


def member(name: str, status: str, **more: Any) -> ReceivedMessage:
    """Return news of one device's part."""
    state = TaskState(
        task_id=f"t:{name}", state=TaskStatus(status), proplet=name, group="t", **more
    )
    return ReceivedMessage(f"tasks/t:{name}/state", state.encode())


def whole(status: str, *counts: int, **more: Any) -> ReceivedMessage:
    """Return news of the task that stands for all."""
    tally = Tally(proplets=counts[0], succeeded=counts[1], failed=counts[2]) if counts else None
    state = TaskState(task_id="t", state=TaskStatus(status), tally=tally, **more)
    return ReceivedMessage("tasks/t/state", state.encode())


def follow(
    news: Iterable[ReceivedMessage], retained: Iterable[ReceivedMessage] = (), **more: Any
) -> tuple[int, str, str]:
    """Return exit code, output and notes."""
    waiting, out, err = list(news), io.StringIO(), io.StringIO()
    wire: Any = SimpleNamespace(
        next=lambda _timeout_s: waiting.pop(0) if waiting else None,
        collect=lambda _filter: retained,
    )
    call: Any = SimpleNamespace(out=CommandOutput(out=out, err=err))
    code = follow_task_group(call, wire, "t", 5.0, **more)
    return code, out.getvalue(), err.getvalue()


def test_device_results_are_printed_on_completion_and_failures_summarized() -> None:
    """Events may arrive in any order, and unrelated tasks are ignored."""
    other = TaskState(task_id="t:x", state=TaskStatus.FAILED)
    code, out, err = follow(
        [
            member("c", "queued", message="it is not online"),
            whole("running", 4, 0, 0),
            ReceivedMessage("tasks/t:x/state", other.encode()),
            member("a", "succeeded", stdout_tail="up 3 days"),
            member("b", "failed", reason="exit_code", message="exit code 1", stderr_tail="x\nbusy"),
            whole("failed", 4, 2, 2),
            member("d", "succeeded", stdout_tail="one\ntwo"),
            member("c", "expired", reason="expired"),
        ]
    )
    assert code == 1
    assert out.splitlines()[:5] == [
        "a: up 3 days", "b failed: exit code 1: busy", "d:", "  one", "  two",
    ]  # fmt: skip
    assert out.splitlines()[-1] == "task t failed: 2 of 4 proplets succeeded"
    assert err == "c is waiting: it is not online\n"


def test_failure_cause_is_printed_once_and_in_full() -> None:
    """The message may already contain the last stderr line, and tables truncate it."""
    said = f"exit code 1: {'x' * MAX_MESSAGE_LENGTH}: no such file"
    rows = [{"proplet": "a", "message": None}, {"proplet": "b", "message": said}]
    assert first_long_error_in_full(rows) == f"b: {said}"
    assert first_long_error_in_full(rows[:1]) is None
    failed = member("b", "failed", message="exit code 1: busy (wait)", stderr_tail="x\nbusy")
    _, out, _ = follow([failed, whole("failed", 1, 0, 1)])
    assert out.splitlines()[0] == "b failed: exit code 1: busy (wait)"


def test_stderr_of_a_successful_task_is_shown() -> None:
    """Regression: a failed first command in a script went unnoticed."""
    ended = member("a", "succeeded", stdout_tail="hi", stderr_tail="uname: extra operand")
    _, out, _ = follow([ended, whole("succeeded", 1, 1, 0)])
    assert out.splitlines()[:3] == ["a:", "  hi", "  uname: extra operand"]


def test_group_success_is_reported_even_if_a_device_event_is_lost() -> None:
    assert follow([member("a", "succeeded"), whole("succeeded", 2, 2, 0)]) == (
        0, "a: done\ntask t succeeded on all 2 proplets\n", "",
    )  # fmt: skip


def test_a_lost_device_event_is_read_from_the_retained_state() -> None:
    members = [member("a", "succeeded"), member("b", "succeeded")]
    _, out, _ = follow([members[0], whole("succeeded", 2, 2, 0)], retained=members)
    assert out == "a: done\nb: done\ntask t succeeded on all 2 proplets\n"


def test_success_on_a_single_proplet_uses_the_singular() -> None:
    _, out, _ = follow([member("a", "succeeded"), whole("succeeded", 1, 1, 0)])
    assert out.endswith("\ntask t succeeded on 1 proplet\n")


def test_no_matching_device_fails_with_the_reason() -> None:
    code, out, _ = follow([whole("failed", message="no proplet has it")])
    assert (code, out) == (1, "task t failed: no proplet has it\n")


def test_detached_launch_returns_after_the_first_state() -> None:
    assert follow([whole("running", 2, 0, 0)], accepted_only=True)[:2] == (0, "task t running\n")


def test_rejected_launch_raises_instead_of_waiting() -> None:
    state = WorkloadsState(last_refusal="launch_task (202): 't': no")
    with pytest.raises(RoostError, match="launch_task"):
        follow([ReceivedMessage("workloads/state", state.encode())])


@pytest.mark.system
def test_run_on_all_devices_prints_outputs_and_fails_if_any_device_fails(
    running: RunningRoost, roost: Roost
) -> None:
    script = 'case "$(cat "$ROOST_TASK")" in *proplet-2*) exit 3;; *) echo hello;; esac'
    allow = ["program", "allow", "where", *running.at, "--", "/bin/sh", "-c", script]
    assert roost(*allow).code == 0
    done = roost("task", "run", "program:where", "--all", "--id", "t-all", *running.at)
    assert done.code == 1, done
    assert "proplet-1: hello" in done.out
    assert "proplet-2 failed" in done.out
    assert "proplet-1: hello" in roost("task", "show", "t-all", *running.at).out
    shown = roost("task", "show", "t-all", "--json", *running.at).json[0]
    assert shown["tally"]["failed"] == 1
