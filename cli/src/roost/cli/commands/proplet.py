"""`roost proplet`; its commands `update` and `leave` are in files of their own."""

import os
import platform
import shlex
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import click
from roost.cli.commands.proplet_leave import leave_
from roost.cli.commands.proplet_update import update
from roost.cli.errors import UsageProblem
from roost.cli.on_linux import here, not_on_windows
from roost.cli.options import Call, broker_folder, local, remote
from roost.cli.views import away_text, back_text, for_people, proplet_rows, rest_text, rivals_text
from roost.client.ids import require_id
from roost.client.read_model import Kind
from roost.client.retained import look
from roost.client.things import budgets_of
from roost.protocol.task.presence import ImageSource
from roost.protocol.task.topics import KEYS, PRESENCE, TELEMETRY
from roost.site.unit_writes import UNIT, install

_NO_WHEELS = ("armv6l", "armv7l", "armv8l", "i386", "i686")


@click.group(name="proplet")
def group() -> None:
    """List, drain, invite and revoke proplets; join as one."""


@group.command("list")
@remote
def list_(call: Call) -> None:
    """List all proplets that the broker has heard of, online or not."""
    with call.wire() as wire:
        site = look(wire, Kind.PROPLET)
    rows = proplet_rows(site)
    call.out.table(
        (
            "proplet",
            "status",
            "since",
            "labels",
            "drain",
            "mounts",
            "programs",
            "running",
            "load",
            "memory_free_mb",
            "arch",
            "protocol",
            "release",
        ),
        rows if call.out.as_json else for_people(rows),
        empty="no proplet has ever connected to this broker; `roost up` starts some",
    )
    for row in rows:
        if (rivals := rivals_text(row)) is not None:
            call.out.note(rivals)
        away = away_text(row)
        about = row["trouble"] or rest_text(row) or (away and f"offline {away}")
        about = about or back_text(row, time.time())
        if about is not None:
            call.out.note(f"{row['proplet']}: {about}")
        for mount, budget in budgets_of(site.presence(str(row["proplet"]))).items():
            call.out.note(f"{row['proplet']}, {mount}: {budget.problem or budget.in_words()}")


@group.command("drain")
@click.argument("name")
@click.option("--undo", is_flag=True, help="Let the proplet take new tasks again.")
@click.option("--detach", is_flag=True, help="Do not wait for the tasks that still run.")
@remote
def drain(call: Call, name: str, *, undo: bool, detach: bool) -> None:
    """Let proplet NAME finish its tasks and take no new ones, and wait until it has finished.

    The proplet stays drained until --undo, also over a restart. Tasks that only it may run wait.
    """
    require_id("proplet", name)
    from roost.cli import draining  # noqa: PLC0415 - not for `list`

    with call.wire() as wire:
        found = draining.order(wire, name, call.timeout_s, drain=not undo)
        if not undo and not detach:
            undoing = f"proplet drain {name} --undo"
            with call.goes_on("proplet list", undoing):
                found = draining.end(wire, call.out, found)
    call.out.result(
        {"proplet": name, "draining": found.draining, "running": len(found.running)},
        draining.text(found),
    )


@group.command("invite")
@not_on_windows
@click.option(
    "--name", metavar="NAME", show_default="the next free board-N", help="Id of the new proplet."
)
@click.option(
    "--label",
    "labels",
    multiple=True,
    metavar="NAME=VALUE",
    help="Label by which tasks can choose the proplet. Can be repeated.",
)
@click.option(
    "--minutes",
    type=click.IntRange(min=1, max=7 * 24 * 60),
    default=60,
    help="Minutes for which the invitation is valid.",
)
@click.option(
    "--images",
    type=click.Choice([each.value for each in ImageSource]),
    default=ImageSource.BROKER.value,
    help="Where the board gets oci:// images: from the broker, or from the registry itself.",
)
@click.option("--no-qr", is_flag=True, help="Do not print the QR code.")
@broker_folder
@local
def invite(
    call: Call,
    name: str | None,
    labels: tuple[str, ...],
    minutes: int,
    images: str,
    folder: Path | None,
    *,
    no_qr: bool,
) -> None:
    """Invite one board: print the command to run on it, and the same line as a QR code.

    The first board that uses the line becomes the proplet, so keep it secret. Run this command on
    the broker's machine.
    """
    from roost.site import inviting  # noqa: PLC0415 - not for `list`
    from roost.site.folder import BrokerFolder  # noqa: PLC0415

    broker = BrokerFolder(folder or call.state.broker)
    now = datetime.now(UTC)
    pairs = inviting.read_labels(labels)
    valid, source = timedelta(minutes=minutes), ImageSource(images)
    line, chosen = inviting.invite(broker, name, pairs, now, valid, source)
    command = f"python3 bootstrap.py join '{line}'"
    call.out.result(
        {"proplet": chosen, "line": str(line), "minutes": minutes, "command": command},
        f"Valid for {minutes} minutes and one board, which becomes {chosen}. On the board, run\n\n"
        f"  roost proplet join '{line}'\n\nor, in a clone of Roost:\n\n  {command}\n\n"
        "A laptop, a Mac or a Windows PC says `roost work` and the same line.\n",
    )
    if not inviting.is_served(broker.site()):
        call.out.note(
            "No join server is running yet: start `roost up --listen`, or, for a broker that you "
            "run yourself, `roost broker join-server`."
        )
    if not no_qr and not call.out.as_json:
        call.out.line(inviting.qr_code(str(line)))


@group.command("join")
@click.argument("line")
@click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path),
    show_default="/var/lib/roost for root, else .roost/board",
    help="Folder for the proplet's settings, state and data.",
)
@click.option("--run", is_flag=True, help="Start the proplet now, and run it until Ctrl-C.")
@local
def join(call: Call, line: str, directory: Path | None, *, run: bool) -> None:
    """Make this board a proplet, with the invitation LINE of `roost proplet invite`.

    With - for LINE the invitation is read from standard input: other users of the board can see a
    command's arguments.
    """
    if not here():
        raise UsageProblem(
            "`roost proplet join` needs Linux: this computer joins with `roost work LINE`"
        )
    # A 64-bit kernel says nothing of the system: Raspberry Pi OS boots one with 32 bits, too.
    if platform.machine() in _NO_WHEELS or sys.maxsize < 2**32:
        raise UsageProblem(
            f"Wasmtime does not support this board's 32-bit system ({platform.machine()}): Roost "
            "needs a 64-bit system (aarch64 or x86-64), which a Raspberry Pi 3 or newer can run"
        )
    from roost.site import board  # noqa: PLC0415 - not for `list`
    from roost.site.invitations import JoinLine  # noqa: PLC0415

    invitation = JoinLine.parse(sys.stdin.readline() if line == "-" else line)
    place = board.Board((directory or call.state.board).absolute())
    if place.is_taken(invitation):
        raise UsageProblem(
            f"{place.root} already belongs to a proplet: remove {place.settings} to join as "
            f"another one, or name another folder with --dir"
        )
    joined, settings = board.enrol(place, invitation)
    python, data, file = map(
        shlex.quote, (sys.executable, settings["ROOST_DATA_DIR"], str(place.settings))
    )
    roost = shlex.quote(str(Path(sys.executable).with_name("roost")))
    programs = shlex.quote(str(Path(settings["ROOST_DATA_DIR"], "programs.toml")))
    by_hand = f"set -a; . {file}; {python} -m roost.proplet"
    call.out.result(
        {"proplet": joined.name, "broker": joined.broker, "folder": str(place.root)},
        f"This board is now the proplet {joined.name}, and can log in at {joined.broker}.\n"
        f"Its data:        {roost} data import FILE.csv --label COLUMN --data {data}\n"
        f"Its programs:    {roost} program allow NAME --file {programs} -- COMMAND\n"
        f"Run it:          {by_hand}\n"
        f"or as a service: {install(place.unit)} && sudo systemctl enable --now {UNIT}",
    )
    from roost.proplet.guest.engine import why_no_guests  # noqa: PLC0415 - not for `list`

    if (limited := why_no_guests()) is not None:
        call.out.note(limited)
    if run:
        os.execve(sys.executable, [sys.executable, "-m", "roost.updater"],  # noqa: S606
                  {**os.environ, **settings})  # fmt: skip


@group.command("vouch")
@not_on_windows
@click.argument("names", nargs=-1, metavar="[NAME]...")
@broker_folder
@local
def vouch(call: Call, names: tuple[str, ...], folder: Path | None) -> None:
    """Vouch for the keys of proplets that joined before Roost had private sums.

    Without NAME these are all that have asked. Boards that join now need nothing. Run this command
    on the broker's machine.
    """
    from roost.site import inviting  # noqa: PLC0415 - not for `list`
    from roost.site.folder import BrokerFolder  # noqa: PLC0415

    found = inviting.vouch(BrokerFolder(folder or call.state.broker), names)
    for name, key in found.items():
        call.out.result({"proplet": name, "key": key}, f"{name}: gets a card for its key {key}")
    if not found:
        call.out.note("nobody waits for a card")


@group.command("revoke")
@not_on_windows
@click.argument("name")
@broker_folder
@local
def revoke(call: Call, name: str, folder: Path | None) -> None:
    """Remove proplet NAME: end its connection, refuse new ones, clear its retained messages.

    Run this command on the broker's machine.
    """
    require_id("proplet", name)
    from roost.site import inviting  # noqa: PLC0415 - not for `list`
    from roost.site.folder import BrokerFolder  # noqa: PLC0415

    broker = BrokerFolder(folder or call.state.broker)
    if folder is None and not broker.exists:
        _forget(call, name)
        return
    outcome = inviting.revoke(broker, name)
    call.out.result({"proplet": name, "outcome": outcome.name.lower()}, f"{name}: {outcome.value}")


group.command("update")(update)
group.command("leave")(leave_)


def _forget(call: Call, name: str) -> None:
    """Clear what a proplet told a broker that asks for no password, and so keeps nobody out.

    Raises:
        UsageProblem: it is connected, or was never there.
    """
    from roost.client.clearing import clear  # noqa: PLC0415
    from roost.client.retained import proplets  # noqa: PLC0415

    with call.wire() as wire:
        found = next((each for each in proplets(wire) if each.name == name), None)
        if found is None:
            raise UsageProblem(f"there is no proplet {name} here; `roost proplet list` names them")
        if found.online:
            raise UsageProblem(
                f"{name} is connected, and this broker asks for no password: end the proplet, or "
                "the site, where it runs, then revoke it"
            )
        clear(wire, [topic.format(proplet_id=name) for topic in (PRESENCE, TELEMETRY, KEYS)])
    call.out.result({"proplet": name, "outcome": "forgotten"}, f"{name}: is forgotten")
