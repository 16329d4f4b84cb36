"""`roost device page`: serve the web page for this device's owner."""

import getpass
import os
import socket
import stat
import sys
import time
from contextlib import suppress
from pathlib import Path

import click
from roost.cli.device_options import dir_option
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError
from roost.site.device.local_proplets import require_enrolled_device


@click.command("page")
@dir_option
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    show_default="a free port",
    help="Port on 127.0.0.1.",
)
@with_local_options
def page(call: CommandContext, folder: Path | None, port: int) -> None:
    """Serve a web page for this device's owner.

    The page shows the device's datasets and their terms, its projects, the history of decisions
    and the models. There you can approve, reject or withdraw a project, remove a dataset, and
    download a model.

    The page is served only on this machine, until you press Ctrl-C. The printed link works once.
    With roost-board, this command needs the extra `owner`.
    """
    from roost.cli.owner_page import access, server, views  # noqa: PLC0415 - the help needs no extra

    device = require_enrolled_device(folder or call.state.device_dir)
    _refuse_output_to_file()

    def report_opened() -> None:
        now = time.strftime("%H:%M:%S")
        call.out.note(f"The page was opened at {now}. If that was not you, press Ctrl-C.")

    with server.listen_on_loopback(port) as listener, suppress(KeyboardInterrupt):
        port = listener.getsockname()[1]
        session = access.Session(port, report_opened)
        app = views.create_app(device, session)
        tunnel = f"ssh -N -L {port}:{session.host} {_find_ssh_destination()}"
        call.out.result(
            {"proplet": device.name, "url": session.link, "tunnel": tunnel},
            f"Open the page of {device.name} in a browser. The link works once:\n\n"
            f"  {session.link}\n\n"
            "If your browser is on another computer, run this there first:\n\n"
            f"  {tunnel}\n\n"
            "Press Ctrl-C to close the page.",
        )
        server.serve(app, listener)


def _refuse_output_to_file() -> None:
    """Raise `UsageError` if the link would be written to a file, where a task might read it."""
    with suppress(OSError):
        if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            raise UsageError(
                "the page's link is secret, so it is not written to a file; run `roost device "
                "page` in a terminal, without redirecting its output"
            )


def _find_ssh_destination() -> str:
    """Return `USER@HOST` for this machine, with the address of the current SSH session, if any."""
    match os.environ.get("SSH_CONNECTION", "").split():
        case [_, _, host, port]:
            option = "" if port == "22" else f"-p {port} "
        case _:
            host, option = socket.gethostname(), ""
    user = "USER"
    with suppress(KeyError, OSError):  # A container's user may have no name.
        user = os.environ.get("SUDO_USER") or getpass.getuser()
    return f"{option}{user}@{host}"
