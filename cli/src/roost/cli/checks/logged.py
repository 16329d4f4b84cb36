"""What services logged lately that still goes on, and processes that do not stay up."""

import errno
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import islice, pairwise
from pathlib import Path
from typing import Final

from roost.chassis.version import roost_version
from roost.cli.checks import room, words
from roost.cli.checks.finding import (
    PROBLEM,
    WARNING,
    ConnectivityFinding,
    Finding,
    changed_at,
    fault,
)
from roost.cli.checks.process import stopped_of
from roost.cli.checks.words import Said
from roost.cli.logs import ENDED
from roost.cli.ports import holder_of
from roost.cli.state import StateDir
from roost.cli.success import OK
from roost.cli.views import local_time
from roost.client.words import counted

_LATELY: Final = timedelta(hours=1)
#: One more might come just when somebody looks.
_SLACK: Final = timedelta(minutes=2)
_OFTEN: Final = 3
#: So soon a process that cannot work has ended again.
_TRIES_S: Final = 10.0
_KILLED: Final = ("-9", "-15")
_CRASHES: Final = {"-4": "SIGILL", "-6": "SIGABRT", "-7": "SIGBUS", "-11": "SIGSEGV"}
_NAMED: Final = 5
_COMPARED: Final = 40
_LAST_BYTES: Final = 500_000
_LASTING: Final = frozenset({"alert", "backup", "broker", "state"})
"""Nouns of events of which a good one ends a bad one, so that one is enough, however old."""
_NO_FAULT: Final = frozenset(
    {"average", "experiment", "image", "member", "order", "outputs", "process", "programs",
     "proplet", "round", "rules", "schedule", "service", "start", "sum", "task", "update",
     "workloads"}
)  # fmt: skip
"""Nouns of events that other checks name, or that belong to normal use."""
_HEARD: Final = ".refused"
"""The end of events of which somebody was told who asked for something: who goes on with it so
often is a program that nobody watches. Of these nouns a service itself was refused something:"""
_MANY: Final = 10
_OWN_REFUSALS: Final = ("broker", "subscription")
#: A connection is made anew within seconds.
_PATIENCE: Final = timedelta(seconds=30)
_BY_EVENT: Final = {
    "alert.": "Try the command or address of `roost up --alert-command` or `--alert-url` by hand, "
    "and start `roost up` with the right one",
    "broker.refused": "Start `roost up` again: it writes its users and passwords anew",
    "backup.": "Name a folder that can be written to: `roost up --backups DIR`",
}
_DAMAGED: Final = "Install Roost anew: its Python environment is damaged"
_BY_WORDS: Final = {
    os.strerror(errno.EADDRINUSE): "`sudo ss -ltnp` shows who has the port: end that, or take "
    "another",
    "certificate has expired": "If this machine's `date` is right: `roost broker renew` on the "
    "broker's machine",
    "No module named": _DAMAGED,
    "ImportError": _DAMAGED,
}
_ROOM: Final = "There is room again"
_PLACE: Final = re.compile(r"(?<!\w)(/[^\s'\"`:;,()]*)")


def of_site(state: StateDir, told: Sequence[Finding]) -> Iterator[Finding]:
    """What the processes of a running `roost up` have logged.

    Args:
        state: where they run.
        told: what other checks have found, which is not said again.
    """
    supervisor = state.running_pid()
    if supervisor is None:
        return
    yield from stopped_of(supervisor, told)
    begun = changed_at(state.root / "lock")
    for log in sorted(state.logs.glob("*.log")):
        name = log.stem
        lines = words.lines_of(log, _LAST_BYTES)
        yield from _outdated(name, lines)
        if (loop := ends(name, log, lines, begun)) is not None:
            if not _is_known(name, told):
                yield loop
        else:
            yield from _crashed(name, log, lines, begun)
            yield from going_on(name, lines, told, f"`tail {shlex.quote(str(log))}`", begun)


def _outdated(name: str, lines: Sequence[str]) -> Iterator[Finding]:
    """A service that was not started again after an update."""
    started = [each for each in words.read(lines) if each.event == words.STARTED][-1:]
    runs, here = (started[0].fields.get("version") if started else None), roost_version()
    if runs is not None and runs != here:
        cure = "End `roost up`, and start it again"
        why = f"it runs Roost {runs}, and {here} is installed"
        yield fault(name, "was not updated", cure, since=started[0].at, why=why, level=WARNING)


def _crashed(name: str, log: Path, lines: Sequence[str], begun: datetime) -> Iterator[Finding]:
    """A process that crashed lately, and runs again."""
    after = max(begun, datetime.now(UTC) - _LATELY)
    said = (each for each in words.read(lines) if each.event == ENDED and each.at >= after)
    crashes = [each for each in said if each.fields.get("code") in _CRASHES]
    if crashes:
        newer = "a newer mosquitto" if name == "broker" else "Roost anew"
        yield fault(
            name,
            f"has crashed {counted(len(crashes), 'time')}",
            f"If that goes on, install {newer}; `tail {shlex.quote(str(log))}` shows more",
            since=crashes[0].at,
            why=f"{_CRASHES[crashes[-1].fields['code']]}. It runs again, and nothing was lost",
            level=WARNING,
        )


def broker_ends(state: StateDir) -> Finding | None:
    """Why the broker of a running `roost up` does not stay up; None: it does."""
    log = state.logs / "broker.log"
    lines, begun = words.lines_of(log, _LAST_BYTES), changed_at(state.root / "lock")
    found, instance = ends("broker", log, lines, begun), state.read_instance()
    taken = found is not None and os.strerror(errno.EADDRINUSE) in found.found
    if found is None or not taken or instance is None:
        return found
    holder = holder_of(instance.port)
    who = "" if holder is None else f" Port {instance.port} is taken by {holder}"
    return replace(found, found=found.found + who)


def ends(name: str, log: Path, lines: Sequence[str], begun: datetime) -> Finding | None:
    """A process that ends again and again, with its last words; None: it stays up."""
    said = [each for each in words.read(lines) if each.event == ENDED and each.at >= begun]
    if not said:
        return None
    again_s = float(said[-1].fields.get("again_s", "0"))
    if datetime.now(UTC) - said[-1].at > timedelta(seconds=again_s + _TRIES_S):
        return None  # it runs
    times = int(said[-1].fields.get("in_a_row", "0"))
    code = said[-1].fields.get("code", "?")
    if times < (_OFTEN if code in _KILLED else 2):
        return None
    why = words.last_words(lines) or f"exit code {code}"
    return fault(
        name,
        "does not stay up",
        cure(why, f"`tail {shlex.quote(str(log))}` shows more"),
        since=said[-times:][0].at,
        why=f"it ended {times} times, and said last: {why}",
    )


def going_on(
    what: str, lines: Sequence[str], told: Sequence[Finding], look: str, begun: datetime
) -> Iterator[Finding]:
    """The warnings and errors of a process that has not got over them.

    Args:
        what: the service or board.
        lines: its log.
        told: what other checks have found, which is not said again.
        look: the command that shows the log.
        begun: what is older does not count.
    """
    now = datetime.now(UTC)
    troubles: dict[str, list[Said]] = {}
    for each in words.read(lines):
        if each.at < begun:
            continue
        noun = _noun(each.event)
        if each.event in (words.STARTED, ENDED):
            troubles.clear()
        elif each.level in ("warning", "error", "critical"):
            if _counts(each):
                troubles.setdefault(noun if noun in _LASTING else each.event, []).append(each)
        elif noun in _LASTING:
            troubles.pop(noun, None)
    found = [them for them in troubles.values() if _goes_on(them, now)]
    if any(each.what == what and isinstance(each, ConnectivityFinding) for each in told):
        found = [them for them in found if _noun(them[-1].event) != "broker"]  # its cause was told
    new = (them for them in found if not _is_said(them[-1].text, told))
    for them in islice(new, _NAMED):
        last = them[-1]
        often = f" ({len(them)} times, the last at {local_time(last.at.isoformat())})"
        helps = cure(last.text, _by_event(last.event) or f"{look} shows more")
        yield fault(
            what,
            f"logs {last.event}",
            helps,
            since=them[0].at,
            why=last.text + (often if len(them) > 1 else ""),
            level=WARNING if last.level == "warning" or _ROOM in helps else PROBLEM,
        )


def cure(why: str, otherwise: str) -> str:
    """What helps, by what the system said of a file; else something that is right at any time."""
    otherwise = next((cure for words, cure in _BY_WORDS.items() if words in why), otherwise)
    found = _PLACE.search(why)
    if found is None:
        return otherwise
    file = Path(found[1])
    there = next(each for each in (file, *file.parents) if os.access(each, os.F_OK))
    if os.strerror(errno.EROFS) in why:
        return room.cure(there, is_full=False)
    if os.strerror(errno.ENOSPC) in why:
        if room.lack(there) is None:
            return f"{_ROOM} at {there}, so the next try should do"
        return room.cure(there, is_full=True)
    if os.strerror(errno.EACCES) in why:
        return f"`ls -ld {shlex.quote(str(there))}` shows whose it is, `sudo chown` gives it back"
    return otherwise


def _noun(event: str) -> str:
    return event.partition(".")[0]


def _counts(each: Said) -> bool:
    """Whether an event may be a fault."""
    noun = _noun(each.event)
    if noun == words.MOSQUITTO:  # it warns of what is harmless, and of each line that breaks
        return each.level == "error" and "OpenSSL" not in each.text
    return noun not in _NO_FAULT


def _goes_on(them: Sequence[Said], now: datetime) -> bool:
    first, last = them[0], them[-1]
    if _noun(last.event) in _LASTING:
        return now - first.at > (_PATIENCE if _noun(last.event) == "broker" else timedelta(0))
    if now - last.at > _LATELY:
        return False
    longest = max((b.at - a.at for a, b in pairwise(them)), default=timedelta(0))
    is_heard = last.event.endswith(_HEARD) and _noun(last.event) not in _OWN_REFUSALS
    least = _MANY if is_heard else _OFTEN
    often = len(them) >= least and now - last.at < 2 * longest + _SLACK
    return often or (last.level != "warning" and not is_heard)


def _is_said(text: str, told: Sequence[Finding]) -> bool:
    return any(text[:_COMPARED] in each.found for each in told if each.level != OK)


def _is_known(name: str, told: Sequence[Finding]) -> bool:
    """Whether it was said that a process does not run, or that it does."""
    names = (name, name.replace("-", " "), f"proplet {name}")
    return any(each.what in names and each.level in (OK, PROBLEM) for each in told)


def _by_event(event: str) -> str | None:
    return next((cure for start, cure in _BY_EVENT.items() if event.startswith(start)), None)
