"""`roost model remove` and `roost model retain`: free up space, or retain a version's chunks."""

import sys

import click
from roost.cli.commands.log import parse_duration
from roost.cli.model_selection import ModelSelection, model_argument, model_option
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import UsageError
from roost.client.model_storage import delete_model, retain_version
from roost.client.models import find_version
from roost.client.state.queries import model_index


@click.command("remove")
@click.argument("name", required=False)
@click.argument("versions", nargs=-1, type=click.IntRange(min=0))
@model_option("Model or version to delete, instead of the argument NAME.")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@with_broker_options
def delete(
    call: CommandContext,
    name: str | None,
    versions: tuple[int, ...],
    model: str | None,
    *,
    yes: bool,
) -> int:
    """Remove a model, or some of its versions.

    Without VERSIONS or NAME@VERSION, deletes all of model NAME, and the name can be used again.
    Version 0 and the latest version can only be deleted that way. Nothing is deleted if a round or
    an experiment is using one of the versions.
    """
    if model is not None:
        if name is not None and not name.isdecimal():
            raise UsageError(f"with --model, the arguments must be version numbers, got {name!r}")
        name, versions = model, versions if name is None else (int(name), *versions)
    selection = ModelSelection.parse_name(None, name)
    if (name := selection.name) is None:
        raise UsageError("specify the model to delete; `roost model list` shows all models")
    with call.connect() as connection:
        if selection.version is not None:
            versions = (find_version(connection, name, selection.version).version, *versions)
        for which in versions or ("latest",):
            find_version(connection, name, str(which))
        if not yes:
            _confirm(call, name, versions)
        outcome = delete_model(connection, name, versions or None, call.timeout_s)
    count = f"{outcome.versions} version{'' if outcome.versions == 1 else 's'}"
    call.out.result(
        outcome.model_dump(mode="json", exclude_none=True),
        f"deleted {count} of {name} ({outcome.size / 1e6:,.1f} MB)",
    )
    return 0


def _confirm(call: CommandContext, name: str, versions: tuple[int, ...]) -> None:
    """Ask whether to delete the versions.

    Raises:
        UsageError: If there is no terminal to prompt on.
        click.Abort: If the user declines.
    """
    chosen = ", ".join(f"v{number}" for number in versions) or "all versions"
    if call.out.as_json or not sys.stdin.isatty():
        raise UsageError(f"{chosen} of {name} would be deleted permanently: confirm with --yes")
    click.confirm(f"Permanently delete {chosen} of {name}?", abort=True)


@click.command("retain")
@model_argument
@click.option(
    "--for",
    "duration",
    default="10m",
    metavar="DURATION",
    help="How long to retain it, such as 90s, 10m or 2h. 0 ends an earlier request.",
)
@with_broker_options
def retain(call: CommandContext, model: ModelSelection, duration: str) -> int:
    """Retain a version in the broker for plain MQTT clients.

    Large versions are served on demand, which clients such as `mosquitto_sub` cannot request. This
    keeps the chunks of VERSION in the broker's memory for a while. VERSION is a number, `latest`
    (the default), `best` or `production`.
    """
    seconds = 0.0 if duration == "0" else parse_duration(duration)
    with call.connect() as connection:
        chosen = find_version(connection, model.name_to_write(model_index(connection)), model.which)
        outcome = retain_version(connection, chosen, seconds, call.timeout_s)
    status = f"is retained in the broker for {duration}" if seconds else "is no longer held"
    call.out.result(outcome.model_dump(mode="json", exclude_none=True), f"{chosen.topic} {status}")
    return 0
