"""`roost record`: outcomes, versions and telemetry as rows, for years."""

import time
from datetime import UTC, datetime

import click
from roost.chassis.received import Received
from roost.cli.errors import CliError
from roost.cli.options import Call, remote
from roost.cli.recording.database import opened
from roost.cli.recording.rows import TOPICS, Row, rows_of
from roost.client.connection import Wire
from roost.client.errors import NoBroker

_GATHER_S = 1.0
_AGAIN_S = 10.0


@click.command("record")
@click.argument("database")
@click.option(
    "--telemetry",
    "telemetry_s",
    type=click.IntRange(min=0),
    default=300,
    help="Seconds between two rows about each device. With 0 there are none.",
)
@click.option("--once", is_flag=True, help="Write what is known now, and end.")
@remote
def record(call: Call, database: str, telemetry_s: int, *, once: bool) -> None:
    """Keep outcomes of rounds and tasks, model versions and telemetry as rows in DATABASE.

    DATABASE is a file for SQLite, or postgresql://user:password@host/name. The command goes on
    until Ctrl-C. What happened while it did not run is added at the next start, as far as the
    broker still keeps it: tasks for a week, the last 200 rounds.
    """
    felt: dict[str, float] = {}

    def wanted(row: Row) -> bool:
        """Leave out most of what devices say every ten seconds."""
        if row.table != "telemetry":
            return True
        now, who = time.monotonic(), row.values[0]
        if not telemetry_s or now < felt.get(who, -telemetry_s) + telemetry_s:
            return False
        felt[who] = now
        return True

    has_connected = False
    while True:
        try:
            with call.wire() as wire, opened(database, call.out.note) as found:
                wire.subscribe(*TOPICS)
                wire.catch_up()
                has_connected = True
                call.out.note(f"recording to {found.name}")
                while messages := _gathered(wire, once=once):
                    now = datetime.now(UTC)
                    found.write(
                        row for each in messages for row in rows_of(each, now) if wanted(row)
                    )
        except (CliError, NoBroker) as problem:
            if once or not has_connected:  # Most likely a mistake in the arguments.
                raise
            call.out.note(f"{problem}; the next attempt is in {_AGAIN_S:g} s")
            time.sleep(_AGAIN_S)
        else:
            return


def _gathered(wire: Wire, *, once: bool) -> list[Received]:
    """What came since the last time, some of it at least; nothing: this is the end."""
    first = wire.next(_GATHER_S if once else None)
    if first is None:
        return []
    found, until = [first], time.monotonic() + _GATHER_S
    while (received := wire.next(until - time.monotonic())) is not None:
        found.append(received)
    return found
