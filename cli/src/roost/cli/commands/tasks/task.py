"""`roost task`: run programs on devices."""

import time
from pathlib import Path
from typing import Any

import click
from roost.cli.commands.tasks import task_logs
from roost.cli.commands.tasks.task_replay import replay
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.project_options import PROJECT_SECTION, pop_project, project_options
from roost.cli.table_rows import format_for_display, newest_tasks, task_rows, warn_if_truncated
from roost.cli.tasks.command_names import resolve_command_name
from roost.cli.tasks.follow import (
    first_long_error_in_full,
    follow_task,
    format_task,
    show_retained_output,
)
from roost.cli.tasks.launch import launch_task
from roost.cli.tasks.request import build_task_request, request_options
from roost.client.errors import RoostError
from roost.client.ids import require_id
from roost.client.mqtt.connection import BrokerConnection
from roost.client.project_requests import UNPACKED_IMAGE
from roost.client.projects.packing import names_folder
from roost.client.state.device_rows import Row
from roost.client.state.queries import load_snapshot
from roost.client.state.read_model import EntityKind
from roost.client.tasks import cancel_task, fetch_task_output, get_task_state, rerun_task
from roost.protocol.task.state import TaskStatus
from roost.site.output_file import open_output_file

_MAX_LISTED = 20
TASK_SECTIONS = {
    "Placement": "--on --all --online --count --free-memory-mb --cores --gpu --priority",
    "Input and output": "--env --in --out --dataset --keep --sum-of",
    "Streams": "--read --publish --share --json-lines --base64 --session-expiry",
    "WebAssembly": "--invoke --writable-root",
    "Limits and retries": "--memory-mb --wall-s --deadline --retries",
    "Dependencies": "--after --run-if",
    "Services and health checks": (
        "--restart --health-cmd --health-interval --health-retries --health-start-period"
    ),
    "Rolling updates": "--update --at-once --then --monitor",
}
"""The help headings for the options of a task request."""


@click.group(name="task")
def group() -> None:
    """Run commands and programs on devices."""


@group.command("run", cls=SectionedCommand, sections=TASK_SECTIONS | PROJECT_SECTION)
@click.argument("image", required=False)
@click.argument("args", nargs=-1)
@request_options
@project_options
@click.option("--detach", is_flag=True, help="Return when the manager has accepted the task.")
@with_broker_options
def run(call: CommandContext, **options: Any) -> int:
    """Run IMAGE with ARGS on one or more devices, and show its output.

    IMAGE is program:NAME (a command that the device owners have allowed) or a WebAssembly program
    (blob:…, oci://… or file:…). ARGS are not appended to an allowed command: it reads them from the
    file that ROOST_TASK points to. IMAGE can also be a local script, for devices whose owners allow
    scripts (`roost program allow script --script`), or a Python project folder, which runs once
    the owners have approved it.

    Exits with 1 if the task fails on any device. With --sum-of, only the secure sum matters: the
    command exits with 0 and lists the devices missing from it, or with 1 if there is no sum.
    """
    return run_task(call, **options)


def run_task(
    call: CommandContext, detach: bool, file: Path | None, noun: str = "task", **options: Any
) -> int:
    """Launch the task that the options of `roost task run` describe, and return the exit code."""
    project = pop_project(
        call, options["image"] if names_folder(options["image"]) else None, options
    )
    options |= {} if project is None else {"image": UNPACKED_IMAGE}
    request = build_task_request(file, resolve_command_name(call, options), call.state.broker)
    return launch_task(call, request, project, detach=detach, noun=noun)


@group.command("watch")
@click.argument("task_id")
@with_broker_options
def watch(call: CommandContext, task_id: str) -> int:
    """Watch a task until it finishes."""
    require_id("task", task_id)
    return follow_task(call, task_id)


@group.command("list")
@click.option(
    "--all", "everything", is_flag=True, help=f"List all tasks, not only the newest {_MAX_LISTED}."
)
@with_broker_options
def list_(call: CommandContext, *, everything: bool) -> None:
    """List the tasks that the broker retains, oldest first.

    Running tasks come last. SINCE is when a task entered its current state. A multi-device task is
    one row, which shows on how many devices it succeeded or, for a service, is healthy.
    `roost task show` lists each device. With --json, all tasks are listed.
    """
    with call.connect() as connection:
        rows = _rows(connection)
    top_level = [row for row in rows if row["group"] is None]
    shown = rows if everything or call.out.as_json else newest_tasks(top_level, _MAX_LISTED)
    call.out.table(
        ("task", "image", "state", "proplet", "since", "seconds", "reason", "message"),
        shown if call.out.as_json else format_for_display(shown),
        empty="no tasks yet; start one with `roost task run`",
    )
    if len(shown) < len(rows):
        call.out.note(
            f"{len(rows) - len(shown)} more; `roost task list --all{call.target_flags}` shows them"
        )
    warn_if_truncated(call, rows)


@group.command("show")
@click.argument("task_id")
@with_broker_options
def show(call: CommandContext, task_id: str) -> None:
    """Show a task's state, failure reason and output on each device."""
    require_id("task", task_id)
    with call.connect() as connection:
        state = get_task_state(connection, task_id)
        rows = _rows(connection) if state is not None and state.tally is not None else []
        if rows and not call.out.as_json:
            show_retained_output(call, connection, task_id)
    if state is None:
        parent = click.get_current_context().parent  # `roost service show` shares this function.
        noun = "service" if parent and parent.command.name == "service" else "task"
        raise RoostError(f"unknown {noun} {task_id}; run `roost {noun} list` to see what exists")
    if rows and not call.out.as_json:
        subtasks = [row for row in rows if row["group"] == task_id]
        columns = ("proplet", "state", "since", "seconds", "reason", "message")
        call.out.table(columns, format_for_display(subtasks), empty="")
        if (message := first_long_error_in_full(subtasks)) is not None:
            call.out.line(message)
    call.out.result(state, format_task(state, with_history=True))


logs = group.command("logs")(task_logs.logs)
group.command("replay")(replay)


@group.command("stop")
@click.argument("task_id")
@click.option("--reason", default="cancelled", help="Reason to record in the task's state.")
@with_broker_options
def stop(call: CommandContext, task_id: str, reason: str) -> int:
    """Stop a task, and wait until it is cancelled."""
    with call.connect() as connection:
        state = cancel_task(connection, task_id, reason, call.timeout_s)
    call.out.result(state, format_task(state))
    return 0 if state.state is TaskStatus.CANCELLED else 1


@group.command("rerun")
@click.argument("task_id")
@click.option("--id", "new_id", show_default="generated", help="ID of the new task.")
@with_broker_options
def rerun(call: CommandContext, task_id: str, new_id: str | None) -> None:
    """Run a task again, as a new task with the same request."""
    with call.connect() as connection:
        state = rerun_task(connection, task_id, new_id, call.timeout_s)
    call.out.result(
        state,
        f"task {state.task_id} {state.state}; watch: roost task watch "
        f"{state.task_id}{call.target_flags}",
    )


@group.command("output")
@click.argument("task_id")
@click.option("--topic", help="Topic of the output to download, if the task has several.")
@click.option(
    "--output",
    "-o",
    "file",
    type=click.Path(path_type=Path),
    default="-",
    show_default="standard output",
    help="Write it to this file.",
)
@with_broker_options
def output(call: CommandContext, task_id: str, topic: str | None, file: Path) -> None:
    """Download a task's output from its device.

    The device stores the output until the task's deadline.
    """
    with call.connect() as connection:
        content = fetch_task_output(connection, task_id, topic, call.timeout_s)
    with open_output_file(file) as out:
        out.write(content)
    if str(file) != "-":
        summary = {"file": str(file), "size": len(content)}
        call.out.result(summary, f"{len(content)} bytes in {file}")


def _rows(connection: BrokerConnection) -> list[Row]:
    return task_rows(load_snapshot(connection, EntityKind.TASK, EntityKind.PROPLET), time.time())
