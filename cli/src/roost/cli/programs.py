"""The file in which a device's owner allows programs, as the owner reads and changes it.

What a person wrote there stays as it is, but for the program that is changed; the file is replaced
as a whole, so that a proplet never reads a part of it.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import click
from pydantic import ValidationError
from roost.chassis.files import write_whole
from roost.cli import local_proplets
from roost.cli.editing import editing
from roost.cli.errors import UsageProblem
from roost.cli.output import Output
from roost.cli.state import StateDir
from roost.proplet.runtimes.program.entries import NAME, EntriesInvalid, Entry, read_entries
from roost.proplet.runtimes.program.sandbox import missing
from roost.proplet.runtimes.program.view import SYSTEM
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.message import describe

_PROBE_S = 60.0
_ON_ONE_LINE = 8
#: What a Python needs beside its own files: where it finds packages.
_PROBE = """
import json, site, sys
users = site.getuserbase() if site.ENABLE_USER_SITE else None
print(json.dumps([sys.path, [sys.prefix, sys.base_prefix], users]))
"""
_FIRST_LINES = 1024
_TRAIN = "roost.train"
#: Also as pip begins scripts in folders whose path is too long for a first line.
_INTERPRETER = re.compile(rb"#!(/bin/sh\n'''exec' )?\"?(?P<python>/[^\n\"]*/python[0-9.]*)[ \"\n]")
_HEADER = re.compile(
    r"""\s*\[\s*program\s*\.\s*(?P<quote>["']?)(?P<name>[^"'\]]*?)(?P=quote)\s*[.\]]"""
)
_ANY_HEADER = re.compile(r"\s*\[")


no_sandbox_option = click.option(
    "--no-sandbox",
    is_flag=True,
    help="Allow the command although this machine has no sandbox, as on macOS and Windows.",
)


def demand_consent(out: Output, *, is_given: bool) -> None:
    """Say what cannot be guarded here, before a program is allowed.

    Raises:
        UsageProblem: something cannot, and the owner has not agreed.
    """
    if (why := missing()) is None:
        return
    open_to = (
        f"{why}, so the program runs with your own rights: it reaches the network and all your "
        "files, also this device's password, its keys, and data that `roost data allow` guards. "
        "Those rules hold for what it hands to Roost, not for what it sends by itself"
    )
    if not is_given:
        raise UsageProblem(f"{open_to}. If you trust it, say --no-sandbox")
    out.note(open_to)


def common_files(state: StateDir) -> dict[Path, str]:
    """The files that allow programs to this whole machine, and whose proplets read them.

    That is the one for `roost up`, that of a board that joined, and that of a device whose
    settings are in the environment or the working directory.
    """
    joined = {state.board / "data" / NAME: "board"} if state.has_joined else {}
    managed = {state.programs_of(name) for name in state.proplet_names()}
    for device in local_proplets.find(state):
        file = device.programs[0]
        if file not in managed and file.resolve() not in map(Path.resolve, joined):
            joined[file] = device.name
    ours = {state.programs: "all"} if state.proplet_names() or not joined else {}
    return {**ours, **joined}


def is_read(state: StateDir) -> bool:
    """Whether a proplet of this machine reads any of these files, as far as this user can see."""
    return bool(state.proplet_names()) or list(common_files(state)) != [state.programs]


def files(state: StateDir) -> dict[Path, str]:
    """The same, and the files of single proplets of `roost up`."""
    single = {state.programs_of(name): name for name in state.proplet_names()}
    return {**common_files(state), **{file: name for file, name in single.items() if file.exists()}}


def that_can_send(state: StateDir, images: Collection[str]) -> list[str]:
    """Those of these images that are programs of this machine with a way to the network."""
    allowed = [entries for file in files(state) for entries in read(file).items()]
    return sorted(
        {
            name
            for name, entry in allowed
            if f"{PROGRAM_SCHEME}{name}" in images and (entry.network or entry.unconfined)
        }
    )


def read(file: Path) -> dict[str, Entry]:
    """What it allows; nothing if there is no such file.

    Raises:
        UsageProblem: it has errors, or cannot be read.
    """
    try:
        return read_entries(str(file), file.read_bytes())
    except FileNotFoundError:
        return {}
    except OSError as problem:
        raise UsageProblem(f"cannot read {file}: {problem.strerror}") from problem
    except EntriesInvalid as problem:
        raise UsageProblem(f"{problem}; correct it by hand: nothing in it counts now") from problem


def entry_of(command: Sequence[str], folder: Path, **more: Any) -> Entry:
    """An entry for a command as it would run in `folder` now.

    Args:
        command: its words; the first one is looked for as a shell does.
        folder: the folder that it runs in.
        more: other fields of the entry.

    Raises:
        UsageProblem: there is no such command or folder, or a field cannot be used.
    """
    folder = folder.expanduser().absolute()
    if not folder.is_dir():
        raise UsageProblem(f"there is no folder {folder}")
    path = _find(command[0], folder)
    env = dict(more.pop("env", {}))
    read, found = _needed_by(path, env)
    # Such as a script that lies elsewhere: the program would say that there is no such file.
    read += [word for word in (path, *command[1:]) if word[:1] == "/" and os.path.isfile(word)]  # noqa: PTH113 - a word of any length
    wanted = {
        "command": [path, *command[1:]],
        "folder": str(folder),
        "env": {**found, **env},
        "read": [*more.pop("read", ()), *_outside(read, folder)],
        **more,
    }
    try:
        return Entry.model_validate_json(json.dumps(wanted))
    except (ValidationError, UnicodeError) as problem:
        said = describe(problem) if isinstance(problem, ValidationError) else str(problem)
        raise UsageProblem(said) from problem


def apart(entry: Entry) -> Entry:
    """The entry for several devices of one machine: a script that trains does not mix their files.

    Each one would save its `best.pt` in the same place, and load another's. Other programs change
    the folders themselves, as their owner said.
    """
    folders = tuple(path for path in entry.write if Path(path).is_dir())
    if not folders or not _trains(entry):
        return entry
    write = tuple(path for path in entry.write if path not in folders)
    return entry.model_copy(update={"write": write, "overlay": (*entry.overlay, *folders)})


def _trains(entry: Entry) -> bool:
    """Whether a command is a script with the lines of `roost.train`."""
    if _TRAIN in entry.command:
        return True
    scripts = [Path(entry.folder, word) for word in entry.command[1:] if word.endswith(".py")]
    return any(each.is_file() and _TRAIN.encode() in each.read_bytes() for each in scripts)


def allow(file: Path, name: str, entry: Entry) -> None:
    """Allow a program, durably, in the place of what its name stood for.

    Raises:
        UsageProblem: the file has errors, or cannot be written.
    """
    with editing(file) as target:
        before = read(target)
        text = _without(target, name)
        gap = "" if not text or text.endswith("\n\n") else "\n" if text.endswith("\n") else "\n\n"
        _write(target, text + gap + _section(name, entry), {**before, name: entry})


def forbid(file: Path, name: str) -> bool:
    """Forbid a program; whether it was allowed.

    Raises:
        UsageProblem: the file has errors, or cannot be written.
    """
    if name not in read(file):
        return False
    with editing(file) as target:
        others = {other: entry for other, entry in read(target).items() if other != name}
        _write(target, _without(target, name), others)
    return True


def _write(file: Path, text: str, wanted: Mapping[str, Entry]) -> None:
    """Replace the file, if that gives what is wanted."""
    try:
        found = read_entries(str(file), text.encode())
    except (EntriesInvalid, UnicodeError):
        found = {}
    if found != wanted:
        raise UsageProblem(f"{file} says this in a way that only you can change: do it by hand")
    try:
        write_whole(file, text.encode())
    except OSError as problem:
        raise UsageProblem(f"cannot write {file}: {problem.strerror}") from problem


def _without(file: Path, name: str) -> str:
    """The file's text without a program."""
    if not file.exists():
        return ""
    kept, inside = [], False
    for line in file.read_text(encoding="utf-8").splitlines(keepends=True):
        if _ANY_HEADER.match(line):
            header = _HEADER.match(line)
            inside = header is not None and header["name"] == name
        if not inside:
            kept.append(line)
    return "".join(kept)


def _section(name: str, entry: Entry) -> str:
    key = name if re.fullmatch(r"[A-Za-z0-9_-]+", name) else _quoted(name)
    said = entry.model_dump(mode="json", exclude_defaults=True)
    lines = [f"{field} = {_value(value)}\n" for field, value in said.items()]
    return f"[program.{key}]\n{''.join(lines)}"


def _value(value: object) -> str:
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{name} = {_value(each)}" for name, each in value.items()) + " }"
    if isinstance(value, list):
        if len(value) > _ON_ONE_LINE:
            return "[\n" + "".join(f"    {_value(each)},\n" for each in value) + "]"
        return f"[{', '.join(map(_value, value))}]"
    return _quoted(value)


def _quoted(value: object) -> str:
    """A value as TOML has it; JSON's escapes and numbers are among TOML's."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


def _find(command: str, folder: Path) -> str:
    is_path = "/" in command or os.sep in command
    found = shutil.which(str(folder / command) if is_path else command)
    if found is None:
        what = "no program that may be run" if is_path else "no such command here"
        raise UsageProblem(f"{command}: {what}; give it as you would in a shell, in {folder}")
    return str(Path(found).absolute())


def _needed_by(path: str, env: Mapping[str, str]) -> tuple[list[str], dict[str, str]]:
    """The folders that a command lies in, links followed, and where a Python has its packages."""
    folders = [each.parent for each in _links(Path(path))]
    # What lies in /bin is the system's, and does not need all of /.
    places = [each.parent for each in folders if each.name == "bin" and each != Path("/bin")]
    needed = [str(each) for each in places]
    python = _python_of(Path(path))
    if python is None:
        return needed, {}
    system = os.environ if sys.platform == "win32" else {}  # no Python starts there without
    try:
        done = subprocess.run(  # noqa: S603 - the owner's own interpreter
            [python, "-c", _PROBE],
            env={**system, "PATH": os.defpath, "HOME": str(Path.home()), **env},
            cwd="/",
            capture_output=True,
            timeout=_PROBE_S,
            check=True,
        )
        packages, prefixes, user_base = json.loads(done.stdout)
    except (OSError, subprocess.SubprocessError, ValueError) as problem:
        raise UsageProblem(f"{python} does not run: {problem}") from problem
    # The program has a home of its own, and would look for the user's packages there.
    more = {"PYTHONUSERBASE": user_base} if user_base and Path(user_base).is_dir() else {}
    return [*needed, *packages, *prefixes], more


def _python_of(path: Path) -> str | None:
    """The interpreter that a command is, or that a script such as `torchrun` names; None: none."""
    if path.name.startswith("python"):
        return str(path)
    with path.open("rb") as file:
        found = _INTERPRETER.match(file.read(_FIRST_LINES))
    return None if found is None else os.fsdecode(found["python"])


def _links(path: Path) -> Iterator[Path]:
    """The file and, if it is a link, all that it leads to."""
    yield path
    while path.is_symlink():
        path = Path(os.path.normpath(path.parent / path.readlink()))
        yield path


def _outside(paths: Sequence[str], folder: Path) -> list[str]:
    """Those that a program would not see anyway, the outermost ones."""
    seen = [folder, *(Path("/", name) for name in SYSTEM)]
    for path in sorted({Path(each) for each in paths}):
        if (
            path.is_absolute()
            and path.exists()
            and not any(path.is_relative_to(each) for each in seen)
        ):
            seen.append(path)
    return [str(path) for path in seen[1 + len(SYSTEM) :]]
