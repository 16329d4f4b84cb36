"""`roost top`: a live terminal view of devices, tasks and rounds."""

import shutil
import sys
import textwrap
import time
from collections.abc import Iterator
from contextlib import contextmanager

import click
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.top_devices import DeviceRefresher
from roost.cli.top_screen import TOPICS, fleet_as_json, render_screen
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.fleet_reader import FLEET_FILTERS
from roost.client.state.read_model import ReadModel

_REFRESH_S = 1.0
_ENTER_ALT_SCREEN, _LEAVE_ALT_SCREEN = "\x1b[?1049h\x1b[?25l", "\x1b[?25h\x1b[?1049l"
_HOME, _CLEAR_REST_OF_LINE, _CLEAR_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"
_UNLIMITED_HEIGHT = 1_000_000


@click.command("top")
@click.option("--once", is_flag=True, help="Print one snapshot and exit, as when piped.")
@with_broker_options
def top(call: CommandContext, *, once: bool) -> None:
    """Show a live view of devices, running tasks and rounds.

    The busiest come first. Runs until Ctrl-C. With --json, prints one snapshot as a single object.
    """
    site = ReadModel(keeps_read=True)
    with call.connect() as connection:
        for received in connection.collect(*TOPICS):
            site.apply(received, time.time())
        if once or call.out.as_json or not sys.stdout.isatty():
            call.out.result(
                fleet_as_json(site), "\n".join(render_screen(site, _UNLIMITED_HEIGHT, time.time()))
            )
            return
        connection.subscribe(*(name for name in TOPICS if name not in FLEET_FILTERS))
        with _alternate_screen():
            _refresh_forever(connection, site)


def _refresh_forever(connection: BrokerConnection, site: ReadModel) -> None:
    devices = DeviceRefresher(connection, site)
    while True:
        devices.refresh()
        now = time.monotonic()
        site.expire(time.time())
        width, height = shutil.get_terminal_size()
        banner = "" if connection.session.connected else "  BROKER UNREACHABLE"
        status = textwrap.wrap(devices.status, width)
        first, *rest = render_screen(site, height - 1 - len(status), time.time())
        lines = (line[:width] + _CLEAR_REST_OF_LINE for line in (first + banner, *status, *rest))
        sys.stdout.write(_HOME + "\r\n".join(lines) + _CLEAR_BELOW)
        sys.stdout.flush()
        while (remaining_s := now + _REFRESH_S - time.monotonic()) > 0:
            if received := connection.next(remaining_s):
                site.apply(received, time.time())


@contextmanager
def _alternate_screen() -> Iterator[None]:
    """Switch to the terminal's alternate screen, and restore the original on exit."""
    sys.stdout.write(_ENTER_ALT_SCREEN)
    try:
        yield
    finally:
        sys.stdout.write(_LEAVE_ALT_SCREEN)
        sys.stdout.flush()
