"""The launcher, which execs the selected Roost release when a proplet process starts.

While a release is on trial, a kernel timer kills its process when time runs out, whatever the
release is doing. The next start, by systemd for example, then rolls back to the previous release.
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

from roost.updater import NO_SITE_KEYS, SETTINGS_FILE_NAME
from roost.updater.record import PendingReleaseSwitch, UpdateRecord
from roost.updater.release_store import INSTALLED, ReleaseStore
from roost.updater.settings_file import load_unread_settings

LAUNCHED: Final = "ROOST_LAUNCHED"
"""The environment variable that holds the selected release."""
STDERR: Final = "ROOST_STDERR"
"""The environment variable that holds the original stderr's file descriptor during a trial."""
_BOOT: Final = Path("/proc/sys/kernel/random/boot_id")
_LOG_TAIL_BYTES: Final = 65_536
_MAX_REASON_CHARS: Final = 500


def find_release_store(state: Path) -> ReleaseStore | None:
    """Return the Roost release store for a state directory; None if the device is not enrolled."""
    home = state.absolute().parent
    if not (home / SETTINGS_FILE_NAME).exists():
        return None
    return ReleaseStore(home / "updates", state.absolute() / "state.sqlite")


def launch(environ: MutableMapping[str, str] = os.environ) -> None:
    """Exec the selected release, or return if this process should keep running."""
    load_unread_settings(environ)
    state = environ.get("ROOST_STATE_DIR")
    updates = find_release_store(Path(state)) if state else None
    if sys.platform != "linux" or updates is None or LAUNCHED in environ:
        return
    by_hand = environ.get("ROOST_SITE_KEYS") == NO_SITE_KEYS
    try:
        record = _select_locked(updates, by_hand=by_hand)
        while (error := _exec_release(updates, record, environ)) is not None:
            _print_notice(f"{record.runs} cannot be started: {error}")
            if record.trial is not None:
                updates.write(record.rejected(f"cannot be started: {error}"))
            else:
                updates.write(record.with_installed_release_selected())
            failed, record = record.runs, _select_locked(updates, by_hand=by_hand)
            if record.runs == failed:  # another process holds the state
                raise error
    except (OSError, ValueError) as launch_error:
        _print_notice(f"running the manually installed version: {launch_error}")
        environ[LAUNCHED] = INSTALLED


def find_unexpected_running_release(
    record: UpdateRecord, environ: Mapping[str, str] = os.environ
) -> str | None:
    """Return the Roost release of this process if the update record selects another, else None."""
    launched = environ.get(LAUNCHED)
    return None if launched == (record.runs or INSTALLED) else launched


def _exec_release(
    updates: ReleaseStore, record: UpdateRecord, environ: MutableMapping[str, str]
) -> OSError | None:
    """Replace this process with the Roost release that the update record selects.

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


def _select_locked(updates: ReleaseStore, *, by_hand: bool) -> UpdateRecord:
    updates.root.mkdir(exist_ok=True)
    with _try_lock(updates.state.with_name("lock")) as locked:
        if not locked:  # the proplet will also find the state locked, and exit
            return updates.read()
        return select_release(updates, _now(), _BOOT.read_text().strip(), by_hand=by_hand)


def commit_update(
    updates: ReleaseStore, environ: MutableMapping[str, str] = os.environ
) -> UpdateRecord:
    """Accept the newly installed Roost release, ending its trial period.

    Raises:
        OSError: If the record cannot be written.
    """
    record = updates.write(updates.read().committed())
    _leave_trial(updates, environ)
    return record


def _leave_trial(updates: ReleaseStore, environ: MutableMapping[str, str]) -> None:
    """Cancel the timeout of a new release's trial period, and restore standard error."""
    if sys.platform == "linux":
        signal.setitimer(signal.ITIMER_REAL, 0)
    if (stderr_fd := environ.pop(STDERR, None)) is not None:
        _forward_log(updates.log, int(stderr_fd))
        os.dup2(int(stderr_fd), sys.stderr.fileno())
        os.close(int(stderr_fd))


def select_release(
    updates: ReleaseStore, now: float, boot: str, *, by_hand: bool = False
) -> UpdateRecord:
    """Apply any pending release switch or rollback at startup, and return the update record.

    Args:
        updates: The device's releases.
        now: The time since boot, in seconds.
        boot: The id of the current boot.
        by_hand: Whether the owner requires the manually installed release.

    Raises:
        ValueError: If the record is corrupt.
    """
    record = updates.read()
    try:
        if by_hand and (cancelled := record.with_installed_release_selected()) != record:
            record = cancelled
            updates.write(record)
        if record.trial is not None:
            record = record.with_start_counted(now, boot, _last_error(updates.log))
            updates.write(record)
            if record.trial is None:
                _forward_log(updates.log, sys.stderr.fileno())
        if record.switch is not None:
            record = _switch(updates, record, record.switch, now, boot)
    except (OSError, sqlite3.Error) as error:
        _print_notice(f"cannot switch the Roost version now: {error}")
        if record.switch is not None and record.switch.order is None:
            # The rollback could not be recorded, so the next start repeats it.
            return replace(record, runs=record.switch.to, trial=None)
    return record


def _switch(
    updates: ReleaseStore, record: UpdateRecord, switch: PendingReleaseSwitch, now: float, boot: str
) -> UpdateRecord:
    """Switch to another Roost release, making sure that it can read the proplet's stored state."""
    if not switch.saved:
        try:
            updates.save_state(record.runs)
        except (OSError, sqlite3.Error) as error:
            if switch.order is not None:  # a rollback proceeds even without a copy
                reason = f"the state could not be copied before the update: {error}"
                return updates.write(record.switch_cancelled(reason))
        record = updates.write(record.with_state_saved())
    updates.restore_state_if_newer(switch.to)
    return updates.write(record.with_switch_applied(now, boot))


@contextmanager
def _try_lock(lock: Path) -> Iterator[bool]:
    """Try to lock the proplet's stored state within the context, and yield whether that worked."""
    if sys.platform != "linux":
        raise OSError("switching versions is supported only on Linux")
    import fcntl  # noqa: PLC0415 - not available on Windows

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
    """Redirect standard error to a file, and return a descriptor for the original stream."""
    original = os.dup(sys.stderr.fileno())
    os.set_inheritable(original, True)  # noqa: FBT003 - the argument is positional-only
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | (os.O_TRUNC if fresh else 0)
    file = os.open(log, flags, 0o600)
    os.dup2(file, sys.stderr.fileno())
    os.close(file)
    return original


def _forward_log(log: Path, to: int) -> None:
    """Copy the end of a new release's captured stderr to a file descriptor, then delete the log."""
    if log.exists():
        os.write(to, _tail(log))
        log.unlink()


def _tail(log: Path) -> bytes:
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - _LOG_TAIL_BYTES))
        return file.read()


def _last_error(log: Path) -> str:
    """Return the last failure reason in a new release's captured stderr, or else its last line."""
    try:
        lines = _tail(log).decode(errors="replace").splitlines()
    except OSError:
        return ""
    nonempty = [line.strip() for line in lines if line.strip()]
    for line in reversed(nonempty):
        if (reason := _why_field(line)) is not None:
            return reason[:_MAX_REASON_CHARS]
    return nonempty[-1][:_MAX_REASON_CHARS] if nonempty else ""


def _why_field(line: str) -> str | None:
    """Return the ``why`` field of a JSON log line, or None if it has none."""
    try:
        event = json.loads(line)
    except ValueError:
        return None
    reason = event.get("why") if isinstance(event, dict) else None
    return reason if isinstance(reason, str) else None


def _print_notice(text: str) -> None:
    print(f"roost: {text}", file=sys.stderr, flush=True)  # noqa: T201 - there is no log yet
