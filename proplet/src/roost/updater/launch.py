"""Turns a proplet's process, at its start, into the version of Roost that the board is to run.

While a version is on trial the kernel ends its process when the time is up, whatever the version
does. Whoever starts the proplet again, such as systemd, then gets the one before.
"""

import json
import os
import signal
import sqlite3
import sys
import time
from collections.abc import Iterator, Mapping, MutableMapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.updater import NOBODY, SETTINGS
from roost.updater.folder import INSTALLED, Updates
from roost.updater.record import Record, Switch

LAUNCHED: Final = "ROOST_LAUNCHED"
"""Environment: the version that was chosen."""
STDERR: Final = "ROOST_STDERR"
"""Environment: the descriptor of the real standard error, while a version is on trial."""
_BOOT: Final = Path("/proc/sys/kernel/random/boot_id")
_SAID_BYTES: Final = 65_536
_SAID_CHARS: Final = 500


def updates_of(state: Path) -> Updates | None:
    """Return the versions of the board with this state folder; None: it never joined a site."""
    home = state.absolute().parent
    if not (home / SETTINGS).exists():
        return None
    return Updates(home / "updates", state.absolute() / "state.sqlite")


def launch(environ: MutableMapping[str, str] = os.environ) -> None:
    """Become the version that the board is to run; returns if this is the one."""
    state = environ.get("ROOST_STATE_DIR")
    updates = updates_of(Path(state)) if state else None
    if sys.platform != "linux" or updates is None or LAUNCHED in environ:
        return
    by_hand = environ.get("ROOST_SITE_KEYS") == NOBODY
    try:
        record = _chosen(updates, by_hand=by_hand)
        while (error := _become(updates, record, environ)) is not None:
            _tell(f"{record.runs} cannot be started: {error}")
            if record.trial is not None:
                updates.write(record.rejected(f"cannot be started: {error}"))
            else:
                updates.write(record.returning_to_installed())
            failed, record = record.runs, _chosen(updates, by_hand=by_hand)
            if record.runs == failed:  # another process holds the state
                raise error
    except (OSError, ValueError) as problem:
        _tell(f"the version that was installed by hand runs: {problem}")
        environ[LAUNCHED] = INSTALLED


def other_release(record: Record, environ: Mapping[str, str] = os.environ) -> str | None:
    """Return the release of this process if it is not the recorded one, otherwise None."""
    launched = environ.get(LAUNCHED)
    return None if launched == (record.runs or INSTALLED) else launched


def _become(updates: Updates, record: Record, environ: MutableMapping[str, str]) -> OSError | None:
    """Execute the recorded release.

    Returns:
        None if this process is that release already, otherwise why it cannot be executed.
    """
    environ[LAUNCHED] = record.runs or INSTALLED
    if record.trial is not None:
        if sys.platform == "linux":
            signal.setitimer(signal.ITIMER_REAL, max(1.0, record.trial.until - _now()))
        environ[STDERR] = str(_redirect(updates.log, fresh=record.trial.starts == 1))
    if record.runs is None:
        return None
    python = str(updates.python(record.runs))
    try:
        os.execve(python, [python, "-m", "roost.proplet"], environ)  # noqa: S606 - no shell
    except OSError as error:
        _leave_trial(updates, environ)
        return error


def _chosen(updates: Updates, *, by_hand: bool) -> Record:
    updates.root.mkdir(exist_ok=True)
    with _alone(updates.state.with_name("lock")) as alone:
        if not alone:  # this proplet will be told so, and end
            return updates.read()
        return choose(updates, _now(), _BOOT.read_text().strip(), by_hand=by_hand)


def settle(updates: Updates, environ: MutableMapping[str, str] = os.environ) -> Record:
    """End the trial of the version that runs: it does.

    Raises:
        OSError: that cannot be written.
    """
    record = updates.write(updates.read().settled())
    _leave_trial(updates, environ)
    return record


def _leave_trial(updates: Updates, environ: MutableMapping[str, str]) -> None:
    """Cancel the trial's timer and restore standard error."""
    if sys.platform == "linux":
        signal.setitimer(signal.ITIMER_REAL, 0)
    if (real := environ.pop(STDERR, None)) is not None:
        _pass_on(updates.log, int(real))
        os.dup2(int(real), sys.stderr.fileno())
        os.close(int(real))


def choose(updates: Updates, now: float, boot: str, *, by_hand: bool = False) -> Record:
    """Do what is due at a start, and return which version runs.

    Args:
        updates: The board's versions.
        now: Seconds of the boot's clock.
        boot: Which boot that is.
        by_hand: Whether the owner wants the version that was installed by hand.

    Raises:
        ValueError: the record is damaged.
    """
    record = updates.read()
    try:
        if by_hand and (cancelled := record.returning_to_installed()) != record:
            record = cancelled
            updates.write(record)
        if record.trial is not None:
            record = record.started(now, boot, _last_words(updates.log))
            updates.write(record)
            if record.trial is None:
                _pass_on(updates.log, sys.stderr.fileno())
        if record.switch is not None:
            record = _switch(updates, record, record.switch, now, boot)
    except (OSError, sqlite3.Error) as problem:
        _tell(f"the version of Roost cannot be changed now: {problem}")
        if record.switch is not None and record.switch.order is None:
            # The way back is not noted, so the next start takes it again.
            return replace(record, runs=record.switch.to, trial=None)
    return record


def _switch(updates: Updates, record: Record, switch: Switch, now: float, boot: str) -> Record:
    """Begin another version, with a state that it can read."""
    if not switch.saved:
        try:
            updates.save_state(record.runs)
        except (OSError, sqlite3.Error) as problem:
            if switch.order is not None:  # the way back goes on without a copy
                why = f"the state could not be copied before the update: {problem}"
                return updates.write(record.given_up(why))
        record = updates.write(record.saved())
    updates.fit_state(switch.to)
    return updates.write(record.switched(now, boot))


@contextmanager
def _alone(lock: Path) -> Iterator[bool]:
    """Tell whether no other process uses the state, and let none begin meanwhile."""
    if sys.platform != "linux":
        raise OSError("versions are changed on Linux alone")
    import fcntl  # noqa: PLC0415 - Windows has none

    lock.parent.mkdir(parents=True, exist_ok=True)
    handle = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield True
    except BlockingIOError:
        yield False
    finally:
        os.close(handle)


def _now() -> float:
    if sys.platform != "linux":
        return time.monotonic()
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _redirect(log: Path, *, fresh: bool) -> int:
    """Let a file get what this process complains of; returns a descriptor of who got it before."""
    real = os.dup(sys.stderr.fileno())
    os.set_inheritable(real, True)  # noqa: FBT003 - its only argument
    how = os.O_WRONLY | os.O_CREAT | os.O_APPEND | (os.O_TRUNC if fresh else 0)
    file = os.open(log, how, 0o600)
    os.dup2(file, sys.stderr.fileno())
    os.close(file)
    return real


def _pass_on(log: Path, to: int) -> None:
    """Bring what was said during a trial to where it belongs."""
    if log.exists():
        os.write(to, _tail(log))
        log.unlink()


def _tail(log: Path) -> bytes:
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - _SAID_BYTES))
        return file.read()


def _last_words(log: Path) -> str:
    """Return the last reason that a version gave for its end, or its last line."""
    try:
        lines = _tail(log).decode(errors="replace").splitlines()
    except OSError:
        return ""
    said = [line.strip() for line in lines if line.strip()]
    for line in reversed(said):
        if (why := _why(line)) is not None:
            return why[:_SAID_CHARS]
    return said[-1][:_SAID_CHARS] if said else ""


def _why(line: str) -> str | None:
    """Return the ``why`` of a line of the log, if it has one."""
    try:
        found = json.loads(line)
    except ValueError:
        return None
    why = found.get("why") if isinstance(found, dict) else None
    return why if isinstance(why, str) else None


def _tell(text: str) -> None:
    print(f"roost: {text}", file=sys.stderr, flush=True)  # noqa: T201 - there is no log yet
