"""`roost broker clean`: remove Roost's retained topics from a broker."""

import sys

import click
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.retained_cleanup import clear_retained
from roost.protocol.task.presence import CLEANUP_PROPERTY
from roost.site.broker.retained_topics import (
    RetainedTopic,
    find_online_clients,
    find_retained_topics,
    topic_totals_by_template,
)

_MAX_TOPICS_SHOWN = 5


@click.command("clean")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@click.option("--force", is_flag=True, help="Remove even while services are online.")
@with_broker_options
def clean(call: CommandContext, *, yes: bool, force: bool) -> int:
    """Remove Roost's retained topics from the broker in --broker.

    Other topics are not touched. Models are removed from the broker too, but stay on the model
    server's disk and in backups.
    """
    if call.broker is None:
        raise UsageError("specify the broker to clean with --broker mqtt://HOST[:PORT]")
    with call.connect() as connection:
        online = find_online_clients(connection)
        if online and not force:
            raise RoostError(
                f"these services are online at {call.broker} and would publish their topics again: "
                f"{', '.join(online)}. Stop them first, or use --force",
                online=online,
            )
        retained = find_retained_topics(connection)
        _confirm_removal(call, retained, yes=yes)
        removed = _clear_all(connection, retained)
        remaining = find_retained_topics(connection)
    rows = topic_totals_by_template(removed)
    call.out.result(
        {"removed": len(removed), "topics": {row: count for row, (count, _) in rows.items()}},
        "\n".join([*_format_rows(rows), f"removed {len(removed)} retained topics"]),
    )
    if remaining:
        first = ", ".join(message.topic for message in remaining[:_MAX_TOPICS_SHOWN])
        raise RoostError(
            f"{len(remaining)} topics reappeared, such as {first}; stop their publisher"
        )
    return 0


def _confirm_removal(call: CommandContext, retained: list[RetainedTopic], *, yes: bool) -> None:
    """Show the retained topics that would be removed, and ask for confirmation.

    Raises:
        UsageError: If there is no terminal to prompt on.
        click.Abort: If the user declines.
    """
    if yes or not retained:
        return
    if call.out.as_json or not sys.stdin.isatty():
        raise UsageError(f"{len(retained)} retained topics would be removed: confirm with --yes")
    for line in _format_rows(topic_totals_by_template(retained)):
        call.out.line(line)
    click.confirm(f"Remove these {len(retained)} retained topics from {call.broker}?", abort=True)


def _clear_all(connection: BrokerConnection, retained: list[RetainedTopic]) -> list[RetainedTopic]:
    """Clear retained topics until no new ones appear: some brokers deliver only 100 at a time."""
    removed: dict[str, RetainedTopic] = {}
    while new := [message for message in retained if message.topic not in removed]:
        clear_retained(connection, (message.topic for message in new), (CLEANUP_PROPERTY,))
        removed |= {message.topic: message for message in new}
        retained = find_retained_topics(connection)
    return [removed[topic] for topic in sorted(removed)]


def _format_rows(rows: dict[str, tuple[int, int]]) -> list[str]:
    return [f"{count:>7} {size:>13,} bytes  {row}" for row, (count, size) in sorted(rows.items())]
