"""Launching a task from the command line."""

from roost.cli.options import CommandContext
from roost.cli.tasks.follow import follow_rolling_update, follow_task_group, report_task_outcome
from roost.cli.tasks.secure_sums import follow_sum_task
from roost.cli.wait_with_progress import wait_for_task
from roost.client.formatting.notices import format_reminders
from roost.client.formatting.reporter import NoticeReporter
from roost.client.projects.packing import Project
from roost.client.state.watch import subscribe_new_task_group, subscribe_task
from roost.client.tasks import prepare_task
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.topics import LAUNCH


def launch_task(
    call: CommandContext,
    request: TaskRequest,
    project: Project | None,
    *,
    detach: bool,
    noun: str = "task",
) -> int:
    """Start or update a task, report its progress, and return the exit code.

    `noun` is the command group that hints name: `task` or `service`.
    """
    note = NoticeReporter(call.out.note)
    code = _launch(call, request, project, note, detach=detach, noun=noun)
    for line in format_reminders(note.notices):
        call.out.note(line)
    return code


def _launch(
    call: CommandContext,
    request: TaskRequest,
    project: Project | None,
    note: NoticeReporter,
    *,
    detach: bool,
    noun: str,
) -> int:
    name, several = request.task_id, request.proplets is not None
    with call.connect() as connection:
        request, is_update = prepare_task(
            connection, request, note, prefer_sum=True, project=project
        )
        if is_update:
            return follow_rolling_update(call, connection, request, detach=detach, noun=noun)
        detach = detach or request.is_service
        if several:
            subscribe_new_task_group(connection, name)
        else:
            subscribe_task(connection, name, retained=False)
        connection.publish(LAUNCH.template, request)
        if request.is_summed and not detach:
            return follow_sum_task(call, connection, request)
        watch = "task watch" if noun == "task" else f"{noun} show"
        with call.hint_on_interrupt(f"{watch} {name}", f"{noun} stop {name}"):
            if several:
                code = follow_task_group(
                    call, connection, name, call.timeout_s, accepted_only=detach
                )
            else:
                code = report_task_outcome(
                    call,
                    wait_for_task(connection, call.out, name, call.timeout_s, accepted_only=detach),
                )
    if request.is_service and code == 0:
        call.out.note(f"check its health with `roost {noun} show {name}{call.target_flags}`")
    return code
