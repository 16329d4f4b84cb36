"""`roost work`: this computer takes tasks, without root and without a service."""

import os
import re
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import click
from roost.cli import programs
from roost.cli.errors import UsageProblem
from roost.cli.options import Call, local, pairs
from roost.cli.output import Output
from roost.cli.state import holder
from roost.client.connection import broker_settings
from roost.client.finding import broker_url
from roost.client.ids import require_id
from roost.proplet.adapters.device import resources
from roost.proplet.runtimes.program.entries import GPU, NAME
from roost.proplet.settings import PropletSettings
from roost.site.board import Board, enrol
from roost.site.invitations import JoinLine
from roost.site.login import broker_of, why_refused

_INVITATION = "roost-join:"
_SHUT_OUT = "Not authorized"
#: Allows COMMAND. It is written anew at each start, so that nothing stays allowed.
_COMMAND_FILE = "work.toml"


@click.command("work")
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="[INVITATION] [-- COMMAND]")
@click.option(
    "--node",
    metavar="NAME",
    help="Name of this computer, as the tasks have it: instead of INVITATION, for a broker that "
    "needs none.",
)
@click.option(
    "--broker",
    metavar="URL",
    show_default="ROOST_BROKER, else the state folder's broker",
    help="With --node: the broker, mqtt://HOST[:PORT].",
)
@click.option(
    "--program",
    metavar="NAME",
    show_default="that of the script in COMMAND",
    help="Name by which tasks ask for COMMAND, as program:NAME.",
)
@programs.no_sandbox_option
@click.option("--on-battery", is_flag=True, help="Take tasks on battery, too.")
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="K=V",
    help="Set a setting of the proplet, such as slots=2. Can be repeated.",
)
@click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path),
    show_default="/var/lib/roost for root, else .roost/board",
    help="Folder for this computer's settings, state and data.",
)
@local
def work(
    call: Call,
    words: tuple[str, ...],
    node: str | None,
    broker: str | None,
    program: str | None,
    settings: tuple[str, ...],
    directory: Path | None,
    *,
    no_sandbox: bool,
    on_battery: bool,
) -> int:
    """Run the tasks that come for this computer, until Ctrl-C: on Linux, macOS or Windows.

    INVITATION is the line of `roost proplet invite`, or - to read it from standard input; it is
    needed the first time alone. Tasks are Wasm guests, and COMMAND if you name one, such as a
    training script. It may use this computer's GPU and memory.

    On battery no task begins. A computer that slept goes on by itself.
    """
    first = words[0].strip("'") if words else ""  # cmd.exe knows no single quotes
    is_invited = first == "-" or first.startswith(_INVITATION)
    command = words[1:] if is_invited else words
    place = Board((directory or call.state.board).absolute())
    said = _checked(pairs("--set", settings))
    if program is not None and not command:
        raise UsageProblem("--program names a command: write -- and the command after it")
    name = require_id("program", program or _name_of(command)) if command else None
    entry = None
    if command:
        _demand_there(command)
        programs.demand_consent(call.out, is_given=no_sandbox)
        entry = programs.entry_of(
            command, Path.cwd(), devices=[GPU], memory_mb=resources().memory_mb
        )
    _refuse_second(place)
    if is_invited:
        if node is not None or broker is not None:
            raise UsageProblem("the invitation names node and broker: leave out --node, --broker")
        _join(call.out, place, JoinLine.parse(sys.stdin.readline() if first == "-" else first))
    elif node is not None:
        _name(place, require_id("node", node), broker, call.state.root)
    elif broker is not None or not place.settings.exists():
        raise UsageProblem(
            "say where to work: `roost work INVITATION`, with the line that `roost proplet invite` "
            "prints, or `roost work --node NAME --broker URL`"
        )
    from roost.cli.working import run_proplet  # noqa: PLC0415 - not for --help

    own = place.root / _COMMAND_FILE
    own.unlink(missing_ok=True)
    if name is not None and entry is not None:
        programs.allow(own, name, entry)
    os.environ.setdefault("ROOST_LOG_LEVEL", "warning")
    os.environ.update(place.read())
    os.environ.update(
        ROOST_PROGRAMS=os.pathsep.join(map(str, (own, place.root / "data" / NAME))),
        ROOST_PERSONAL="true",
        ROOST_ON_BATTERY=str(on_battery),
    )
    os.environ.update(said)
    return run_proplet(call.out, name)


def _checked(said: Mapping[str, str]) -> dict[str, str]:
    """The variables that `--set` means."""
    names = {name: name.lower().removeprefix("roost_").replace("-", "_") for name in said}
    for given, name in names.items():
        if name not in PropletSettings.model_fields:
            known = ", ".join(sorted(PropletSettings.model_fields))
            raise UsageProblem(f"--set {given}: a proplet has no such setting; it has {known}")
    return {f"ROOST_{names[given].upper()}": value for given, value in said.items()}


def _demand_there(command: Sequence[str]) -> None:
    """Refuse now what would fail in every task."""
    if shutil.which(command[0]) is None:
        raise UsageProblem(f"there is no program {command[0]!r} here")
    script = next(iter(command[1:]), "")
    if re.fullmatch(r"[^-].*\.py", script) and not Path(script).is_file():
        raise UsageProblem(f"there is no script {script!r} in {Path.cwd()}")


def _name_of(command: Sequence[str]) -> str:
    """What `roost try` calls the script of a command; without one, the command's own name."""
    file = next((word for word in command if word.endswith(".py")), command[0])
    return re.sub(r"[^A-Za-z0-9_-]+", "-", Path(file).stem).strip("-_")[:48] or "script"


def _join(out: Output, place: Board, line: JoinLine) -> None:
    """Join, unless this site still knows the computer: people call a command again as it was."""
    has_service = place.unit.exists()
    if place.is_taken(line):
        if not place.is_of(line):
            raise UsageProblem(
                f"{place.root} belongs to another site already: leave out the invitation to work "
                "for that one, or name another folder with --dir"
            )
        known = place.read()
        name = known["ROOST_PROPLET_ID"]
        if why_refused(broker_of(known)) != _SHUT_OUT:
            out.note(f"{name} has joined already, and does not use the invitation")
            return
        out.note(f"{name} was shut out, and joins anew")
    enrol(place, line)
    if not has_service:  # else `roost program allow` would tell how to restart it
        place.unit.unlink(missing_ok=True)


def _name(place: Board, node: str, broker: str | None, state: Path) -> None:
    """Keep who this computer is at a broker that needs no invitation."""
    known = place.read() if place.settings.exists() else {}
    if "ROOST_PASSWORD" in known or known.get("ROOST_PROPLET_ID", node) != node:
        raise UsageProblem(
            f"{place.root} belongs to {known.get('ROOST_PROPLET_ID')} already: leave out --node "
            "to work as that one, or name another folder with --dir"
        )
    url = broker_url(broker or known.get("ROOST_BROKER"), state)
    data = place.root / "data"
    place.keep(
        {
            "ROOST_BROKER": broker_settings(broker=url).broker,
            "ROOST_PROPLET_ID": node,
            "ROOST_STATE_DIR": str(place.state),
            "ROOST_DATA_DIR": str(data),
        }
    )
    data.mkdir(exist_ok=True)


def _refuse_second(place: Board) -> None:
    """Leave alone what a proplet is allowed that runs on this folder."""
    if (pid := holder(place.state)) is not None:
        raise UsageProblem(
            f"a proplet works with {place.root} already (pid {pid}): end it with Ctrl-C there"
        )
