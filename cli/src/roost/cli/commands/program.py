"""`roost program allow|list|forbid`: commands that tasks may run on this machine."""

import shlex
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import click
from roost.cli import local_proplets, on_linux, programs
from roost.cli.errors import UsageProblem
from roost.cli.field_options import Option, Row, field_options
from roost.cli.options import Call, local, pairs, together
from roost.client.ids import require_id
from roost.proplet.runtimes.program.entries import GPU, LOOK_S, NAME, Entry
from roost.site.unit_writes import UNIT, install, let_write


@click.group(name="program")
def group() -> None:
    """Allow tasks to run commands of this machine, by names that you give them."""


_whose = together(
    click.option(
        "--proplet",
        metavar="ID",
        show_default="all proplets of `roost up`",
        help="Proplet that may run the program.",
    ),
    click.option(
        "--file",
        type=click.Path(path_type=Path),
        help="File with the allowed programs, instead of --proplet: the ROOST_PROGRAMS of a board.",
    ),
)
_PATHS: dict[str, Row | Option] = {
    "read": Row("--read PATH", "Let the program read this file or folder.", multiple=True),
    "write": Row("--write PATH", "Let the program change this file or folder.", multiple=True),
    "overlay": Row(
        "--overlay PATH",
        "Let each device that runs the program change this folder for itself alone. What is in it "
        "stays as it is.",
        multiple=True,
    ),
}
_ENTRY: dict[str, Row | Option] = {
    "mounts": Row(
        "--mount NAME",
        "Data that the program reads in every task.",
        "those that a task names",
        multiple=True,
    ),
    **_PATHS,
    "env": Row("--env K=V", "Set an environment variable.", multiple=True),
    "gpu": click.option("--gpu", is_flag=True, help="Let the program use the GPUs."),
    "devices": Row("--device /dev/…", "Let the program use this device.", multiple=True),
    "network": click.option("--network", is_flag=True, help="Let the program reach the network."),
    "memory_mb": Row("--memory-mb", "Limit of the memory of all its processes together, in MiB."),
    "wall_s": Row(
        "--wall-s", "Kill the program after this many seconds of a task.", "the task's own limit"
    ),
    "user": Row(
        "--user",
        "User that the program runs as. Only a proplet that runs as root can switch.",
        "the proplet's user",
    ),
    "script": click.option(
        "--script",
        is_flag=True,
        help="Let each task bring a script, which COMMAND runs unless its first line (#!) names "
        "another interpreter. It must be signed by the site.",
    ),
    "stay": click.option(
        "--stay",
        is_flag=True,
        help="Keep the program running, and hand it one task after another (ROOST_CONTROL).",
    ),
}


@group.command("allow")
@click.argument("name")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--folder",
    type=click.Path(path_type=Path),
    default=".",
    show_default="this folder",
    help="Folder that the command runs in.",
)
@together(*field_options(Entry, _ENTRY))
@programs.no_sandbox_option
@_whose
@local
def allow(
    call: Call,
    name: str,
    command: tuple[str, ...],
    folder: Path,
    proplet: str | None,
    file: Path | None,
    *,
    no_sandbox: bool,
    **said: Any,
) -> None:
    """Let tasks run COMMAND on this machine as the image program:NAME.

    Write -- before COMMAND. A task names the program and gives it files; it cannot change the
    command, its folder or its variables. The proplets of this machine learn of it
    within a second.
    """
    require_id("program", name)
    entry = _entry(command, folder, **said)
    named = _places(call, proplet, file)
    programs.demand_consent(call.out, is_given=no_sandbox or on_linux.here())
    files = named or programs.common_files(call.state)
    if proplet is not None:
        _tell_strange(call, proplet)
    apart = programs.apart(entry)
    for each in files:
        programs.allow(each, name, apart if each == call.state.programs else entry)
    _await_told(call, name, proplet, file)
    call.out.result(
        {"program": name, "image": f"program:{name}", **entry.model_dump(mode="json"),
         "files": list(map(str, files))},
        f"program:{name} is allowed here: {shlex.join(entry.command)} in {entry.folder} "
        f"({', '.join(map(str, files))})",
    )  # fmt: skip
    if apart != entry and call.state.programs in files:
        call.out.note(
            f"Each device that this machine plays changes {', '.join(apart.overlay)} for itself "
            "alone, since scripts that train save files of the same names. They lie in "
            f"{call.state.proplet('ID')}/state/programs/changes/{name}"
        )
    if file is not None and (warning := local_proplets.unread_programs_warning(call.state, file)):
        call.out.note(warning)
    if named is None and not programs.is_read(call.state):
        call.out.note(
            "No proplet reads this file yet; `roost up` starts some that do. On a board that "
            "joined with sudo, use sudo here as well; on one that joined with --dir DIR, say "
            f"--file DIR/data/{NAME}"
        )
    _tell_rights(call, entry, files)


def _entry(
    command: tuple[str, ...],
    folder: Path,
    *,
    env: tuple[str, ...],
    gpu: bool,
    devices: tuple[str, ...],
    **said: Any,
) -> Entry:
    """What the options allow; folders that they name are those of this shell."""
    said |= {name: [str(Path(each).absolute()) for each in said[name]] for name in _PATHS}
    return programs.entry_of(
        command,
        folder,
        env=pairs("--env", env),
        devices=[*([GPU] if gpu else []), *devices],
        **{field: value for field, value in said.items() if value not in (None, ())},
    )


def _tell_strange(call: Call, proplet: str) -> None:
    """Note that a proplet is none of this machine's, as far as is known here."""
    here = [known.name for known in local_proplets.find(call.state)]
    if here and proplet not in here and not call.state.may_come(proplet):
        call.out.note(
            f"`roost up` here has no proplet {proplet}, only {', '.join(here)}. For a board, run "
            "this command there, or name its ROOST_PROGRAMS with --file"
        )


def _tell_rights(call: Call, entry: Entry, files: Iterable[Path]) -> None:
    """Note what the system still keeps a program from."""
    for unit in (each.parent.parent / UNIT for each in files):
        if opened := let_write(unit, entry.write):
            call.out.note(
                f"The board's service can change {', '.join(opened)} after `{install(unit)} && "
                f"sudo systemctl daemon-reload && sudo systemctl restart {UNIT}`"
            )


def _await_told(call: Call, name: str, proplet: str | None, file: Path | None) -> None:
    """Return once an order that follows finds the proplets of `roost up` ready."""
    instance = call.state.read_instance()
    if file is not None or instance is None or call.state.running_pid() is None:
        if call.state.has_joined:
            time.sleep(2 * LOOK_S)  # nobody here can ask the board's proplet what it knows
        return
    from roost.cli.allowed import await_told  # noqa: PLC0415 - only where a Roost runs

    proplets = call.state.proplet_names() if proplet is None else [proplet]
    await_told(instance.broker, name, proplets)


@group.command("list")
@_whose
@local
def list_(call: Call, proplet: str | None, file: Path | None) -> None:
    """List the programs that tasks may run on this machine."""
    places = _places(call, proplet, file) or programs.files(call.state)
    call.out.table(
        ("program", "proplets", "command", "folder", "may"),
        [row for place, whose in places.items() for row in _rows(place, whose)],
        empty="no program is allowed here; `roost program allow NAME -- COMMAND` allows one",
    )


def _rows(file: Path, whose: str) -> Iterator[dict[str, object]]:
    for name, entry in programs.read(file).items():
        yield {
            "program": name,
            "proplets": whose,
            "command": shlex.join(entry.command),
            "folder": entry.folder,
            "may": ", ".join(_rights(entry)),
            **entry.model_dump(mode="json", exclude={"command", "folder"}),
            "file": str(file),
        }


def _rights(entry: Entry) -> Iterator[str]:
    yield f"{entry.memory_mb} MB"
    if entry.wall_s is not None:
        yield f"{entry.wall_s:g} s"
    if entry.network:
        yield "network"
    yield from entry.devices
    yield from (f"write {path}" for path in entry.write)
    yield from (f"change {path} for itself" for path in entry.overlay)
    if entry.unconfined:
        yield "all that its user may"
    if entry.stay:
        yield "stay loaded"
    if entry.script:
        yield "run what tasks bring"


@group.command("forbid")
@click.argument("name")
@_whose
@local
def forbid(call: Call, name: str, proplet: str | None, file: Path | None) -> None:
    """Let no further task run program NAME on this machine."""
    require_id("program", name)
    places = _places(call, proplet, file) or programs.files(call.state)
    found = [programs.forbid(place, name) for place in places]
    if not any(found):
        has = sorted({each for place in places for each in programs.read(place)})
        allowed = ", ".join(has) or "none"
        raise UsageProblem(f"no program {name!r} is allowed here; allowed: {allowed}")
    call.out.result({"program": name}, f"program:{name} is not allowed here any more")


def _places(call: Call, proplet: str | None, file: Path | None) -> dict[Path, str] | None:
    """The file that is meant, and whose it is; None: nobody said."""
    if proplet is not None and file is not None:
        raise UsageProblem("name the proplet with --proplet, or its file with --file")
    if proplet is not None:
        return {local_proplets.named(call.state, proplet).programs[0]: proplet}
    return None if file is None else {file.absolute(): "all"}
