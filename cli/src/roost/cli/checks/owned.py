"""What this machine's owner allows tasks: programs, what they write to, and private data."""

import math
import re
import shlex
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from difflib import get_close_matches
from itertools import islice
from pathlib import Path

from roost.cli import mount_rules, success
from roost.cli.checks import room
from roost.cli.checks.finding import PROBLEM, WARNING, Finding, changed_at, fault, ok
from roost.cli.errors import UsageProblem
from roost.cli.options import Call
from roost.cli.programs import files
from roost.cli.programs import read as read_programs
from roost.cli.views import local_time
from roost.proplet.runtimes.program.entries import Entry
from roost.proplet.runtimes.program.sandbox import missing

_RUN_BY_ANYBODY = 0o111
_NAMED = 5
_SCRIPT = re.compile(r"[\w./-]+\.(py|sh|R|r|js|pl|rb|jl|lua|jar)")
_HEADER_BYTES = 4096
_ARRAY = re.compile(rb"'descr': '.[biuf](?P<bytes>\d+)'.*?'shape': \((?P<shape>[\d, ]*)\).*?\n")


def programs(call: Call, *more: Path) -> Iterator[Finding]:
    """The programs that tasks may run here, or by more files, and what shuts them in."""
    try:
        entries = [*_allowed(call, more)]
    except UsageProblem as problem:
        yield Finding("programs", PROBLEM, str(problem))
        return
    allowed, open_to = sorted({name for name, _ in entries}), missing()
    if not allowed:
        yield ok("programs", success.NO_PROGRAMS)
    elif open_to is None:
        yield ok("programs", success.PROGRAMS, names=", ".join(allowed))
    else:
        reach = "they reach the network, and all files that their user may read"
        yield Finding("programs", WARNING, f"{', '.join(allowed)}; {open_to}, so {reach}")
    for name, file in sorted({(name, entry.command[0]) for name, entry in entries}):
        yield from _command(name, Path(file))
    for name, script in sorted(
        {(name, each) for name, entry in entries for each in _scripts(entry)}
    ):
        yield from _gone(name, script)
    for name, place in sorted({(name, each) for name, entry in entries for each in entry.write}):
        yield from _place(name, Path(place))


def _allowed(call: Call, more: Iterable[Path]) -> Iterator[tuple[str, Entry]]:
    for file in {*files(call.state), *more}:
        yield from read_programs(file).items()


def _command(program: str, file: Path) -> Iterator[Finding]:
    """Whether the file of a program can be run."""
    yield from _gone(program, file)
    try:
        found = file.stat()
    except OSError:
        return  # it is gone, or another user's
    if not found.st_mode & _RUN_BY_ANYBODY:
        yield fault(
            f"program:{program}",
            "cannot be run",
            f"`chmod +x {shlex.quote(str(file))}` lets it",
            since=datetime.fromtimestamp(found.st_ctime, UTC),
            why=f"{file} is not executable",
        )


def _scripts(entry: Entry) -> list[Path]:
    """The script that a program's command gives to its interpreter, if it seems to have one."""
    return [Path(entry.folder, word) for word in entry.command[1:2] if _SCRIPT.fullmatch(word)]


def _gone(program: str, file: Path) -> Iterator[Finding]:
    """A file that a program needs and that is not there, with one that it may have become."""
    try:
        file.stat()
    except FileNotFoundError:
        names = [each.name for each in file.parent.glob("*")]
        alike = [file.with_name(each) for each in get_close_matches(file.name, names, 1)]
        moves = [shlex.join(["mv", str(each), str(file)]) for each in alike]
        back = "".join(f" (if it was renamed: `{move}`)" for move in moves)
        cure = f"Put it back{back}, or name another command: `roost program allow {program}`"
        why, since = f"{file} is gone", changed_at(file)
        yield fault(f"program:{program}", "cannot be run", cure, since=since, why=why)
    except OSError:
        return  # it is another user's


def _place(program: str, place: Path) -> Iterator[Finding]:
    """Whether a program can write where it may; that may be on a disk of its own."""
    if (lack := room.lack(place)) is not None:
        why, cure = lack
        written = room.written_at(place)
        last = written and f"; written there last at {local_time(written.isoformat())}"
        yield fault(
            f"program:{program}", f"cannot write much to {place}", cure, why=why + (last or "")
        )


def mounts(proplet: str, data: Path) -> Iterator[Finding]:
    """Private data that is not there, or not whole; an empty folder waits for its disk."""
    try:
        empty = [
            each for each in sorted(data.iterdir()) if each.is_dir() and not any(each.iterdir())
        ]
    except OSError:
        return
    for each in empty:
        yield fault(
            f"proplet {proplet}",
            f"has nothing in its mount {each.name}",
            f"Is its disk mounted? `lsblk` shows disks, `sudo mount {shlex.quote(str(each))}` "
            "mounts one that /etc/fstab has; `roost data import` fills the folder",
            since=changed_at(each),
            why=f"{each} is empty",
            level=WARNING,
        )
    for file in islice(filter(_is_cut_off, sorted(data.glob("*/*.npy"))), _NAMED):
        yield fault(
            f"proplet {proplet}",
            f"has a damaged file in its mount {file.parent.name}",
            "Copy it again, or import its table again: `roost data import FILE --label COLUMN "
            f"--data {shlex.quote(str(data))} --mount {file.parent.name} --replace`",
            since=changed_at(file),
            why=f"{file} ends before all its numbers",
        )


def _is_cut_off(file: Path) -> bool:
    """Whether a file of NumPy's is shorter than its header says; a board has no NumPy to ask."""
    try:
        with file.open("rb") as opened:
            header = opened.read(_HEADER_BYTES)
        size = file.stat().st_size
    except OSError:
        return False
    found = _ARRAY.search(header)
    if found is None:
        return b"\n" not in header  # else it holds no plain numbers
    count = math.prod(map(int, re.findall(rb"\d+", found["shape"])))
    return size < found.end() + count * int(found["bytes"])


def private_data(call: Call) -> Iterator[Finding]:
    """Data here whose owner allowed the training guest that came before an update of Roost."""
    for proplet in call.state.proplet_names():
        yield from mounts(proplet, call.state.proplet(proplet) / "data")
        what = f"data of {proplet}"
        try:
            grants = mount_rules.left_behind(call.state.mount_rules(proplet))
            for mount in dict.fromkeys(grant.mount for grant in grants):
                cure = f"roost data allow --proplet {proplet} --mount {mount} --renew"
                found = (
                    f"only an earlier training guest may read {mount!r}, so rounds there use it "
                    "and lack newer features"
                )
                yield Finding(what, WARNING, f"{found}: `{cure}` allows the current one")
        except UsageProblem as problem:
            yield Finding(what, PROBLEM, str(problem))
