"""`roost data local-broker`: an MQTT broker whose messages stay on the device."""

from pathlib import Path
from typing import Any, TextIO

import click
from roost.cli.commands.datasets.policy_options import file_option, select_rules_file
from roost.cli.device.decision_note import note_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError
from roost.proplet.adapters.data.rules_file import LOCAL_BROKER_FILE_NAME
from roost.proplet.adapters.streams.local_broker_file import (
    LocalBrokerDeclaration,
    parse_declaration,
    read_declaration,
)
from roost.proplet.adapters.streams.spool_file import SPOOL_DIR, read_losses
from roost.proplet.core.data_grants import InvalidRulesError
from roost.protocol.task.stream_topics import LOCAL_PREFIX
from roost.site.device import local_proplets, mount_rules
from roost.site.device.local_broker import store_declaration

_MAX_PASSWORD_CHARS = 16_000


@click.command(
    "local-broker",
    cls=SectionedCommand,
    sections={
        "Device": "--on --dir --remove",
        "Access": "--read --publish --export --reports --image",
        "Connection": "--username --password-file --ca-file",
    },
)
@click.argument("url", required=False)
@click.option("--on", "proplet", metavar="NAME", help="Proplet that connects to the local broker.")
@file_option
@click.option("--remove", is_flag=True, help="Remove the declaration and stop its services.")
@click.option(
    "--read",
    multiple=True,
    metavar="FILTER",
    help="Local topics that services may read. Can be repeated.",
)
@click.option(
    "--publish",
    multiple=True,
    metavar="FILTER",
    help="Local topics that services may publish on. Can be repeated.",
)
@click.option(
    "--export",
    multiple=True,
    metavar="FILTER",
    help="Topics on the site's broker that readers of local topics may publish on. Can be "
    "repeated.",
)
@click.option("--reports", is_flag=True, help="Also publish their logs, counts and errors.")
@click.option(
    "--image",
    "images",
    multiple=True,
    metavar="REF",
    show_default="any sandboxed one",
    help="Program that may use the broker: program:NAME, sha256:… or a Wasm file. Can be repeated.",
)
@click.option("--username", help="User name at the local broker.")
@click.option(
    "--password-file",
    type=click.File(encoding="utf-8-sig"),
    help="File whose first line is the password, or - for standard input.",
)
@click.option(
    "--ca-file",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True),
    help="CA certificate of an mqtts:// broker.",
)
@note_option
@with_local_options
def local_broker(
    call: CommandContext,
    proplet: str | None,
    file: Path | None,
    password_file: TextIO | None,
    *,
    remove: bool,
    **fields: Any,
) -> None:
    """Let services use a local MQTT broker, whose data stays here.

    Services name its topics as $local/TOPIC. Each call replaces the whole declaration and restarts
    them. Without URL, show the declaration and the number of lines that streams have dropped.
    """
    rules_file = select_rules_file(call, proplet, file)
    path = rules_file.with_name(LOCAL_BROKER_FILE_NAME)
    is_declaring = password_file is not None or any(fields.values())
    if remove and is_declaring:
        raise UsageError("--remove deletes the whole declaration; omit the URL and its options")
    try:
        if remove or is_declaring:
            store_declaration(path, None if remove else _parse_options(fields, password_file))
        declaration = read_declaration(path)
    except InvalidRulesError as error:
        raise UsageError(str(error)) from error
    _show(call, path, declaration)
    if warning := local_proplets.unused_rules_file_warning(call.state, rules_file):
        call.out.note(warning)


def _parse_options(fields: dict[str, Any], password_file: TextIO | None) -> LocalBrokerDeclaration:
    if not fields["url"] or not (fields["read"] or fields["publish"]):
        raise UsageError(
            "specify the broker's URL, such as mqtt://127.0.0.1:1884, and --read or --publish"
        )
    for name in ("read", "publish"):
        fields[name] = [topic.removeprefix(LOCAL_PREFIX) for topic in fields[name]]
    fields["images"] = [mount_rules.image_name_in_rules(image) for image in fields["images"]]
    if password_file is not None:
        try:
            fields["password"] = password_file.readline(_MAX_PASSWORD_CHARS).rstrip("\r\n")
        except UnicodeError:
            raise UsageError(f"{password_file.name} is not UTF-8 text") from None
    return parse_declaration(fields, "cannot declare the local broker")


def _show(call: CommandContext, path: Path, declared: LocalBrokerDeclaration | None) -> None:
    if declared is None:
        call.out.result({"url": None, "file": str(path)}, "no local broker is declared")
        return
    losses = read_losses(mount_rules.state_dir_of_rules_file(path) / SPOOL_DIR)
    leaving = [*declared.export, *(["logs, counts and errors"] if declared.reports else [])]
    lines = (
        f"local broker: {declared.url} ({path})",
        f"programs: {', '.join(declared.images) or 'any sandboxed one'}",
        f"read: {', '.join(declared.read) or 'nothing'}",
        f"publish: {', '.join(declared.publish) or 'nothing'}",
        f"leaves this device: {', '.join(leaving) or 'nothing'}",
        *(f"lines dropped by {stream}: {count} ({reason})" for stream, count, reason in losses),
    )
    fields = declared.model_dump(mode="json", exclude={"password"})
    dropped = [dict(zip(("task", "lines", "reason"), loss, strict=True)) for loss in losses]
    call.out.result({**fields, "file": str(path), "dropped": dropped}, "\n".join(lines))
    if leaving and declared.read and not declared.images:
        call.out.note("any service can send raw readings this way; limit that with --image")
