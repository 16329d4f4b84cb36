"""`roost model serve`: run a model's production version on devices."""

from typing import Any

import click
from roost.cli.device_options import split_devices
from roost.cli.help_sections import SectionedCommand
from roost.cli.model_selection import ModelSelection, model_option
from roost.cli.options import CommandContext, parse_key_values, with_broker_options
from roost.cli.project_options import PROJECT_SECTION, pop_project, project_options
from roost.cli.tasks.launch import launch_task
from roost.client.errors import UsageError
from roost.client.model_serving import THEN_AT_ONCE, check_deployment, serving_request
from roost.client.project_requests import UNPACKED_IMAGE
from roost.client.projects.packing import names_folder
from roost.client.state.production import promotion_history
from roost.client.tasks import parse_task
from roost.protocol.round.promotion import PRODUCTION
from roost.protocol.task.request import DEFAULT_SESSION_EXPIRY_S, MAX_SESSION_EXPIRY_S


@click.command(
    "serve",
    cls=SectionedCommand,
    sections={
        "Service": "--on --read --publish --session-expiry --id",
        "Rolling updates": "--at-once --then-at-once --monitor --detach",
        **PROJECT_SECTION,
    },
)
@click.argument("name", required=False)
@click.argument("program", required=False)
@model_option("Model to serve, instead of NAME. Its only VERSION is production.")
@click.option(
    "--on",
    "devices",
    multiple=True,
    metavar="A,B,…|K=V",
    show_default="all devices",
    help="Devices that serve the model, by name or label. A label includes later devices.",
)
@click.option(
    "--read",
    multiple=True,
    metavar="FILTER",
    show_default="$local/NAME/readings",
    help="Topics of the inputs. Can be repeated.",
)
@click.option(
    "--publish",
    metavar="TOPIC",
    show_default="$local/NAME/predictions",
    help="Topic of the answers.",
)
@click.option(
    "--session-expiry",
    type=click.IntRange(1, MAX_SESSION_EXPIRY_S),
    show_default=str(DEFAULT_SESSION_EXPIRY_S),
    metavar="SECONDS",
    help="Time for which local messages wait while the service is not running. "
    "It does not cover readings that a collection has yet to assemble into samples.",
)
@click.option("--id", "task_id", show_default="serve-NAME", help="Task id of the service.")
@click.option(
    "--at-once",
    type=click.IntRange(min=1),
    default=1,
    metavar="N",
    help="Number of devices that switch versions first, as canaries.",
)
@click.option(
    "--then-at-once",
    type=click.IntRange(min=1),
    metavar="N",
    show_default=f"{THEN_AT_ONCE}, or --at-once if larger",
    help="Number of devices that switch concurrently after a canary has passed.",
)
@click.option(
    "--monitor",
    "monitor_s",
    type=click.FloatRange(min=0),
    default=30.0,
    metavar="SECONDS",
    help="Time that a version must run on a device before the next device switches.",
)
@click.option("--detach", is_flag=True, help="Do not wait for the update of a running service.")
@project_options
@with_broker_options
def serve(call: CommandContext, name: str | None, program: str | None, **options: Any) -> int:
    """Serve a model's production version on devices.

    The service answers each JSON message with a prediction, and follows `roost model promote`. By
    default, it uses each device's local broker. Models for tables and time series need no PROGRAM.
    For others, give a project folder or program:NAME that calls `fl.serve`. Repeat the command to
    change the service, and stop it with `roost task stop serve-NAME`.
    """
    reference = options.pop("model")
    if reference is not None and program is None:
        name, program = None, name
    model = ModelSelection.parse_name(reference, name)
    model.require_version(PRODUCTION, "devices serve the one that `roost model promote` selects")
    if (name := model.name) is None:
        raise UsageError("specify the model to serve; `roost model list` shows all models")
    names, labels = split_devices(options["devices"])
    if names and labels:
        raise UsageError("--on takes either names or labels, not both")
    project = pop_project(call, program if names_folder(program) else None, options)
    options["then_at_once"] = options["then_at_once"] or max(THEN_AT_ONCE, options["at_once"])
    fields = {
        "proplets": names or "all",
        "selector": parse_key_values("--on", labels),
        "update": {key: options[key] for key in ("at_once", "then_at_once", "monitor_s")},
        **({"task_id": options["task_id"]} if options["task_id"] else {}),
    }
    if options["session_expiry"]:
        fields["stream"] = {"session_expiry_s": options["session_expiry"]}
    with call.connect() as connection:
        fields = serving_request(
            connection,
            name,
            UNPACKED_IMAGE if project else program,
            read=options["read"],
            publish=options["publish"],
            fields=fields,
            note=call.out.note,
        )
        is_promoted = bool(promotion_history(connection, name))
    request = parse_task(fields)
    code = launch_task(call, request, project, detach=options["detach"])
    if code == 0 and (stream := request.stream):
        if is_promoted:  # Otherwise the manager selects no devices yet.
            with call.connect() as connection:
                check_deployment(
                    connection, request.task_id, call.out.note, call.timeout_s, call.target_flags
                )
        call.out.note(f"it reads {', '.join(stream.topics)}, and answers on {stream.to}")
        if stream.uses_local_broker:
            call.out.note("device owners allow local topics with `roost data local-broker`")
    return code
