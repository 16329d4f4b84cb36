"""`roost service`: long-running tasks. These commands are front ends to those of `roost task`."""

import time
from copy import copy
from typing import Any

import click
from roost.cli.commands.tasks import task
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.project_options import PROJECT_SECTION, project_options
from roost.cli.table_rows import format_for_display, task_rows
from roost.cli.tasks.request import request_options
from roost.client.services import restart_service
from roost.client.state.queries import load_snapshot
from roost.client.state.read_model import EntityKind


@click.group(name="service")
def group() -> None:
    """Keep long-running tasks running on devices."""


@group.command("start", cls=SectionedCommand, sections=task.TASK_SECTIONS | PROJECT_SECTION)
@click.argument("image", required=False)
@click.argument("args", nargs=-1)
@request_options
@project_options
@click.option("--detach", is_flag=True, help="With --update, do not wait for the rolling update.")
@with_broker_options
def start(call: CommandContext, **options: Any) -> int:
    """Start IMAGE as a service, which runs until you stop it.

    The device restarts the program whenever it exits, and after a reboot. IMAGE and ARGS are those
    of `roost task run`. Name the service with --id. To replace it with a new version, repeat the
    command with --update.
    """
    options["restart"] = "always"
    return task.run_task(call, noun="service", **options)


start.params = [param for param in start.params if param.name != "restart"]


@group.command("list")
@click.option("--all", "everything", is_flag=True, help="Include the services that have stopped.")
@with_broker_options
def list_(call: CommandContext, *, everything: bool) -> None:
    """List the services, and on how many devices each is healthy."""
    with call.connect() as connection:
        site = load_snapshot(connection, EntityKind.TASK, EntityKind.PROPLET)
    states = {name: site.task(name) for name in site.names(EntityKind.TASK)}
    services = {state.group or name for name, state in states.items() if state.is_service}
    known = [name for name in states if name in services]
    shown = [name for name in known if everything or not states[name].state.final]
    rows = [{"service": row["task"], **row} for row in task_rows(site, time.time(), shown)]
    call.out.table(
        ("service", "image", "state", "proplet", "since", "reason", "message"),
        rows if call.out.as_json else format_for_display(rows),
        empty="no services are running; start one with `roost service start`",
    )
    if stopped := len(known) - len(shown):
        call.out.note(
            f"{stopped} stopped; `roost service list --all{call.target_flags}` shows them"
        )


@group.command("restart")
@click.argument("task_id", metavar="SERVICE")
@with_broker_options
def restart(call: CommandContext, task_id: str) -> None:
    """Restart a service on all its devices, with the same settings."""
    state = restart_service(call.connect, task_id, call.timeout_s)
    call.out.result(state, f"service {task_id} {state.state}")


def _add_task_command(command: click.Command, help_text: str) -> None:
    """Add a command of `roost task`, with a help text and a required argument for services."""
    front_end = copy(command)
    options = [param for param in command.params if param.name != "task_id"]
    front_end.params = [click.Argument(["task_id"], metavar="SERVICE"), *options]
    front_end.help = help_text
    group.add_command(front_end)


_add_task_command(task.show, "Show a service's state and health on each device.")
_add_task_command(task.logs, "Show a service's stored logs, or stream its output.")
_add_task_command(task.stop, "Stop a service on all its devices, and wait for it.")
