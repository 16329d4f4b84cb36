"""`roost record`: store outcomes, model versions and telemetry in a database for the long term."""

import time
from datetime import UTC, datetime

import click
from roost.chassis.received_message import ReceivedMessage
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import NoBroker, RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.site.history.database import open_database
from roost.site.history.schema import TOPICS, Row, message_to_rows

_BATCH_S = 1.0
_RETRY_S = 10.0


@click.command("record")
@click.argument("database")
@click.option(
    "--telemetry",
    "telemetry_s",
    type=click.IntRange(min=0),
    default=300,
    help="Seconds between telemetry rows for each device. 0 disables them.",
)
@click.option("--once", is_flag=True, help="Record the current state and exit.")
@with_broker_options
def record(call: CommandContext, database: str, telemetry_s: int, *, once: bool) -> None:
    """Record outcomes, model versions and telemetry in DATABASE.

    DATABASE is a SQLite file or postgresql://user:password@host/name. The command records rounds
    and tasks until Ctrl-C. On the next start, it backfills whatever the broker still retains: a
    week of tasks and the last 200 rounds.
    """
    last_recorded: dict[str, float] = {}

    def wanted(row: Row) -> bool:
        """Downsample telemetry, which devices send every ten seconds."""
        if row.table != "telemetry":
            return True
        now, device = time.monotonic(), row.values[0]
        if not telemetry_s or now < last_recorded.get(device, -telemetry_s) + telemetry_s:
            return False
        last_recorded[device] = now
        return True

    has_connected = False
    while True:
        try:
            with call.connect() as connection, open_database(database, call.out.note) as store:
                connection.subscribe(*TOPICS)
                connection.catch_up()
                has_connected = True
                call.out.note(f"recording to {store.name}")
                while messages := _next_batch(connection, once=once):
                    now = datetime.now(UTC)
                    store.write(
                        row
                        for message in messages
                        for row in message_to_rows(message, now)
                        if wanted(row)
                    )
        except (RoostError, NoBroker) as error:
            if once or not has_connected:  # Most likely a mistake in the arguments.
                raise
            call.out.note(f"{error}; retrying in {_RETRY_S:g} s")
            time.sleep(_RETRY_S)
        else:
            return


def _next_batch(connection: BrokerConnection, *, once: bool) -> list[ReceivedMessage]:
    """Return the next batch of messages. With `once`, an empty batch means that none are left."""
    first = connection.next(_BATCH_S if once else None)
    if first is None:
        return []
    batch, deadline = [first], time.monotonic() + _BATCH_S
    while (received := connection.next(deadline - time.monotonic())) is not None:
        batch.append(received)
    return batch
