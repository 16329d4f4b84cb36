"""This machine as a board that joined a site: its disk, its clock, its proplet and its versions."""

import errno
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cached_property
from itertools import chain
from pathlib import Path
from urllib.parse import urlsplit

from roost.chassis.logs import LAST
from roost.cli import success
from roost.cli.checks import logged, room, tasks, words
from roost.cli.checks.finding import PROBLEM, WARNING, Finding, changed_at, fault, ok
from roost.cli.checks.process import stopped
from roost.cli.checks.signs import SET_CLOCK
from roost.cli.checks.words import Said
from roost.cli.options import Call
from roost.cli.state import BOARD, holder
from roost.client.words import counted
from roost.site.board import Board
from roost.site.unit_writes import UNIT, UNITS
from roost.updater.launch import updates_of

_LINES = 1000
_JOURNAL_S = 10.0
_MB = 1024 * 1024
_PROGRAM = re.compile(r'^ExecStart="?(/[^"\s]+)', re.MULTILINE)
_CLIENT = re.compile(r" client_id=([\w-]+)")
_LONG_AGO = timedelta(hours=1)
_MOMENT = timedelta(seconds=30)
_JUST_NOW = timedelta(minutes=15)
_CRASH_LOOP = 3


@dataclass(frozen=True)
class Here:
    """A board, seen from itself.

    Attributes:
        board: where it keeps what it needs.
    """

    board: Board

    @cached_property
    def settings(self) -> dict[str, str]:
        """Its proplet's; none where the file is gone."""
        return self.board.read() if self.board.settings.exists() else {}

    @property
    def name(self) -> str:
        """Its proplet's, if need be by what that logged."""
        told = (found[1] for line in reversed(self.lines) if (found := _CLIENT.search(line)))
        return self.settings.get("ROOST_PROPLET_ID") or next(told, "NAME")

    @property
    def what(self) -> str:
        """How findings call it."""
        return f"proplet {self.name}"

    @property
    def state(self) -> Path:
        """Its proplet's state folder."""
        return Path(self.settings.get("ROOST_STATE_DIR", str(self.board.root / "state")))

    @property
    def data(self) -> Path:
        """The folder of its mounts and its owner's rules."""
        return Path(self.settings.get("ROOST_DATA_DIR", str(self.board.root / "data")))

    @cached_property
    def lines(self) -> Sequence[str]:
        """What its proplet printed last, from systemd's journal or its state folder."""
        return _journal() or words.lines_of(self.state / LAST)

    @cached_property
    def said(self) -> Sequence[Said]:
        """What it said by that."""
        return words.read(self.lines)

    @cached_property
    def pid(self) -> int | None:
        """Its proplet's process."""
        return holder(self.state)

    @property
    def since_cut_off(self) -> datetime | None:
        """Since when its proplet has no connection, as far as that told."""
        return next((each.at for each in words.cut_off(self.said)), None)


def find(call: Call) -> Here | None:
    """The board that this machine is, by its settings or its usual folder; None: it is none."""
    told = os.environ.get("ROOST_STATE_DIR")
    places = [Path(told).absolute().parent] if told else []
    found = (Board(place) for place in (*places, call.state.board))
    usual = (each for each in found if each.settings.exists() or each.authority.exists())
    # Where `roost proplet join --dir` may have put it.
    near = map(Board, (call.state.root / "board", call.state.root, Path.cwd()))
    return next(map(Here, chain(usual, (each for each in near if each.settings.exists()))), None)


def closed() -> Iterator[Finding]:
    """A board whose folder only root may look at."""
    if BOARD.is_dir() and not os.access(BOARD, os.X_OK):
        cure = "`sudo roost doctor` looks at it"
        yield Finding("board", WARNING, f"{BOARD} is another user's: {cure}")


def disk(here: Here) -> Iterator[Finding]:
    """Whether its proplet can write."""
    folder = here.state if here.state.is_dir() else here.board.root
    free = shutil.disk_usage(folder).free // _MB
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            file.write(bytes(_MB // 16))
            file.flush()
    except OSError as problem:
        yield fault(
            here.what,
            "cannot write to its disk",
            room.cure(folder, is_full=problem.errno != errno.EROFS),
            since=words.unwritable(here.said) or room.written_at(here.state),
            why=f"{folder}: {problem.strerror}, {room.left(folder) or f'{free} MB are free'}",
        )
    else:
        yield ok("disk", success.DISK, free=free, place=folder)


def data_folder(here: Here) -> Iterator[Finding]:
    """Whether the folder is there in which its settings say that its data is."""
    usual = here.board.root / "data"
    if here.data.is_dir():
        yield from _lost_mounts(here, datetime.now(UTC))
    elif here.data != usual:
        yield fault(
            here.what,
            "finds neither data nor programs",
            f"Correct ROOST_DATA_DIR in {here.board.settings} (it joined with {usual}), or mount "
            f"that disk. Then `{_start(here.board)}`",
            since=changed_at(here.board.settings),
            why=f"its ROOST_DATA_DIR, {here.data}, is not there",
        )
    elif "ROOST_DATA_DIR" in here.settings:
        yield fault(
            here.what,
            "has lost its data folder",
            f"Restore it from a backup, or create it with `mkdir {shlex.quote(str(usual))}` and "
            "import its data and allow its programs again",
            since=changed_at(usual),
            why=f"its ROOST_DATA_DIR, {usual}, is not there",
        )


def _lost_mounts(here: Here, now: datetime) -> Iterator[Finding]:
    """Report the mounts that disappeared within the last hour, according to the proplet's log."""
    last_seen: dict[str, datetime] = {}
    current: list[str] = []
    for entry in here.said:
        if entry.event == "mounts.found":
            before = [*current, *entry.fields.get("before", "").split(",")]
            last_seen.update(dict.fromkeys(before, entry.at))
            current = entry.fields.get("mounts", "").split(",")
    last_seen.update(dict.fromkeys(current, changed_at(here.data)))
    for name, since in sorted(last_seen.items()):
        if name and now - since < _LONG_AGO and not (here.data / name).is_dir():
            yield fault(
                here.what,
                f"has lost its mount {name}",
                "Mount its disk (`lsblk`), restore it from a backup, or run `roost data import` "
                "again. If it was removed on purpose, this report ends after an hour",
                since=since,
                why=f"{here.data / name} is not there",
            )


def clock(here: Here, now: datetime) -> Iterator[Finding]:
    """Whether the time can be right: the board has known a later one."""
    least = datetime.fromtimestamp(int(here.settings.get("ROOST_LEAST_TIME", "0")), UTC)
    if now < least:
        yield fault(
            here.what,
            "has a wrong clock",
            SET_CLOCK,
            since=max([least, *(each.at for each in here.said)]),
            why=f"it says {now:%Y-%m-%d %H:%M} UTC, and has known a later time",
        )


def service(here: Here, now: datetime) -> Iterator[Finding]:
    """Whether its proplet runs, and what that said last; a second one may take its name."""
    if not here.settings:
        return  # it cannot run before it has joined again
    twin = words.twin([each for each in here.said if now - each.at < _LONG_AGO])
    last = words.reason(here.lines)
    if twin is not None and not (here.pid and words.is_steady(here.said, now)):
        name = here.settings.get("ROOST_PROPLET_ID")
        yield fault(
            here.what,
            "shares its name with another board",
            "Was its card copied? On the broker's machine: `roost proplet invite --name OTHER`. On "
            f"one of the two: remove {here.board.settings}, then `roost proplet join LINE`",
            since=twin.at,
            why=f"both connect as {name}, and take turns",
        )
    elif here.pid is not None:
        if (still := stopped(here.what, here.pid, here.said)) is not None:
            yield still
            return
        yield ok(here.what, success.BOARD_RUNS, pid=here.pid)
        if twin is None:  # else that was the cause, and is over
            yield from _line(here, now)
    else:
        helps = logged.cure(last or "", "")
        yield fault(
            here.what,
            "does not run",
            f"{helps}. Then `{_start(here.board)}`"
            if helps
            else f"`{_start(here.board)}` starts it",
            since=here.since_cut_off or room.written_at(here.state),
            why=last and f"it said last: {last}",
        )


def troubles(here: Here, told: Sequence[Finding]) -> Iterator[Finding]:
    """What its proplet warns of and has not got over, unless that was told before."""
    if here.pid is not None:
        look = "`journalctl -u roost-proplet`"
        if not (UNITS / UNIT).exists():
            look = f"`tail {shlex.quote(str(here.state / LAST))}`"
        begun = datetime.min.replace(tzinfo=UTC)
        yield from logged.going_on(here.what, here.lines, told, look, begun)


def last_tasks(here: Here, now: datetime) -> Iterator[Finding]:
    """Programs whose last tasks here failed lately."""
    reported = set[str | None]()  # A task that tried several guests failed with each of them.
    for failed in words.failed_tasks(here.said):
        last = failed[-1]
        task, why = last.fields.get("task"), f"{last.fields.get('reason')}: {last.text}"
        if now - last.at < _JUST_NOW and task not in reported:
            reported.add(task)
            yield fault(
                here.what,
                f"has failed {counted(len(failed), 'task')} of one program",
                tasks.cure(why, f"On the broker's machine `roost task show {task}` says more"),
                since=failed[0].at,
                why=why,
                level=WARNING,
            )


def last_services(here: Here, now: datetime) -> Iterator[Finding]:
    """Services here that have ended again and again, until just now."""
    ends = [
        each for each in here.said if each.event == "service.ended" and now - each.at < _LONG_AGO
    ]
    for task in sorted({each.fields.get("task", "") for each in ends}):
        its = [each for each in ends if each.fields.get("task") == task]
        if len(its) > 1 and now - its[-1].at < _MOMENT + 2 * (its[-1].at - its[-2].at):
            yield fault(
                f"service {task}",
                f"ended {len(its)} times",
                tasks.cure(its[-1].why, f"On the broker's machine: `roost task logs {task}`"),
                since=its[0].at,
                why=its[-1].why,
                level=PROBLEM if len(its) >= _CRASH_LOOP else WARNING,
            )


def unit(here: Here) -> Iterator[Finding]:
    """Whether systemd can start its proplet, and does so after the next reboot."""
    file = UNITS / UNIT
    try:
        program = _PROGRAM.search(file.read_text(encoding="utf-8"))
    except OSError:
        return  # it is started otherwise
    if program is not None and not Path(program[1]).exists():
        yield fault(
            here.what,
            "cannot be started by systemd",
            f"Install Roost there again, or correct ExecStart in {file}, then `sudo systemctl "
            "daemon-reload` and `sudo systemctl restart roost-proplet`",
            why=f"{program[1]} is gone",
        )
    if not any(UNITS.glob(f"*.wants/{UNIT}")):
        yield fault(
            here.what,
            "does not start after a reboot",
            "`sudo systemctl enable roost-proplet` changes that",
            why="its service is not enabled",
            level=WARNING,
        )


def _line(here: Here, now: datetime) -> Iterator[Finding]:
    """Whether its connection lasts."""
    ends = words.unsteady([each for each in here.said if now - each.at < _LONG_AGO], now)
    if ends:
        host = urlsplit(here.settings.get("ROOST_BROKER", "")).hostname or "BROKER"
        yield fault(
            here.what,
            f"lost its connection {len(ends)} times",
            "Look after its Wi-Fi or cable: `ping` the broker's machine for a minute. If that is "
            f"answered and `ping -M do -s 1400 {host}` is not, the line drops large packets: lower "
            "the MTU, `sudo ip link set DEVICE mtu 1280`. If other boards lose theirs too, on that "
            "machine: `roost doctor`",
            since=ends[0].at,
            why=ends[-1].why,
            level=WARNING,
        )


def version(here: Here) -> Iterator[Finding]:
    """A version of Roost that did not do, so that the one before runs."""
    updates = updates_of(here.state)
    if updates is None:
        return
    try:
        failure = updates.read().failure
    except ValueError as problem:
        found = f"{updates.root}/record.json is damaged ({problem}): remove it"
        yield Finding("version of Roost", WARNING, found)
        return
    if failure is not None:
        yield fault(
            here.what,
            "runs the Roost of before, as a newer one failed",
            "On the broker's machine `roost proplet update` tries again",
            since=changed_at(updates.root / "record.json"),
            why=failure.why,
            level=WARNING,
        )


def _start(board: Board) -> str:
    """The command that starts a board's proplet."""
    if (UNITS / UNIT).exists():
        return f"sudo systemctl restart {UNIT.removesuffix('.service')}"
    return f"set -a; . {shlex.quote(str(board.settings))}; {sys.executable} -m roost.updater"


def _journal() -> list[str]:
    """What systemd kept of the board's unit; empty where it runs none."""
    if not (UNITS / UNIT).exists() or shutil.which("journalctl") is None:
        return []
    command = [
        "journalctl",
        f"_SYSTEMD_UNIT={UNIT}",
        "--output=cat",
        f"--lines={_LINES}",
        "--quiet",
    ]
    try:
        done = subprocess.run(  # noqa: S603
            [*command, "--no-pager"], capture_output=True, timeout=_JOURNAL_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return []
    return done.stdout.decode(errors="replace").splitlines()
