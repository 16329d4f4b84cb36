"""Checks of service logs, for unresolved errors and crash loops."""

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

from roost.chassis.alerts.channels import SUBJECT_KIND
from roost.chassis.version import roost_version
from roost.client.formatting.timestamps import format_local_time
from roost.doctor import disk_space, log_parser
from roost.doctor.finding import (
    PROBLEM,
    WARNING,
    ConnectivityFinding,
    Finding,
    fault_finding,
    modified_at,
)
from roost.doctor.log_parser import LogEntry
from roost.doctor.success_messages import OK
from roost.doctor.suspended_processes import check_process_tree
from roost.site.ports import find_port_owner
from roost.site.state_dir import StateDir
from roost.site.supervision import restart_site_advice
from roost.supervisor.processes.log_sink import PROCESS_ENDED_EVENT
from roost.wire.quantities import format_count

_LOOKBACK: Final = timedelta(hours=1)
# Extra time to allow for the next occurrence of a recurring event.
_SLACK: Final = timedelta(minutes=2)
_MIN_REPEATS: Final = 3
# A process that cannot work exits again within this time.
_STARTUP_S: Final = 10.0
_KILLED: Final = ("-9", "-15")
_CRASHES: Final = {"-4": "SIGILL", "-6": "SIGABRT", "-7": "SIGBUS", "-11": "SIGSEGV"}
_MAX_FINDINGS: Final = 5
_COMPARED_CHARS: Final = 40
_TAIL_BYTES: Final = 500_000
_PERSISTENT_PREFIXES: Final = frozenset({"alert", "backup", "broker", "objects", "state"})
"""Event prefixes for which one error counts, however old, until a success event clears it."""
_IGNORED_PREFIXES: Final = frozenset(
    {"average", "experiment", "image", "member", "order", "outputs", "process", "programs",
     "proplet", "round", "rules", "schedule", "service", "start", "sum", "task", "update",
     "workloads"}
)  # fmt: skip
"""Event prefixes that other checks cover, or that occur in normal use."""
_REJECTED_SUFFIX: Final = ".refused"
"""The suffix of events that record a rejected request.

The requester gets the error, so only many repeats, as from an unattended program, count as a
fault. The exceptions are `_OWN_REFUSALS`, where the service's own request was rejected.
"""
_MIN_REJECTIONS: Final = 10
_OWN_REFUSALS: Final = ("broker", "subscription")
# Reconnecting normally takes a few seconds.
_RECONNECT_GRACE: Final = timedelta(seconds=30)
_REMEDY_BY_EVENT: Final = {
    "alert.": "Test the channels with `roost site test-alert`, then restart the site with a "
    "working `--alert-command` or `--alert-url`",
    "broker.refused": "Restart the site to rewrite its users and passwords",
    "backup.": "Choose a writable folder with the option `--backups DIR`",
}
_REINSTALL: Final = "Reinstall Roost: its Python environment is damaged"
_REMEDY_BY_PHRASE: Final = {
    os.strerror(errno.EADDRINUSE): "Find the process that holds the port with `sudo ss -ltnp` and "
    "stop it, or use another port",
    "certificate has expired": "If this machine's `date` is right, run `roost broker renew` on "
    "the broker's machine",
    "No module named": _REINSTALL,
    "ImportError": _REINSTALL,
}
_SPACE_FREED: Final = "There is free space again"
_PATH: Final = re.compile(r"(?<!\w)(/[^\s'\"`:;,()]*)")


def check_site_logs(state: StateDir, reported: Sequence[Finding]) -> Iterator[Finding]:
    """Check the logs of all processes of a running `roost up`.

    Args:
        state: The instance's state folder.
        reported: Earlier findings, which are not repeated.
    """
    supervisor = state.running_pid()
    if supervisor is None:
        return
    yield from check_process_tree(supervisor, reported)
    started_at = modified_at(state.root / "lock")
    for log in sorted(state.logs.glob("*.log")):
        name = log.stem
        lines = log_parser.read_log_lines(log, _TAIL_BYTES)
        yield from _check_running_version(name, log, started_at)
        if (crash_loop := find_crash_loop(name, log, lines, started_at)) is not None:
            if not _has_status_finding(name, reported):
                yield crash_loop
        else:
            yield from _recent_crashes(name, log, lines, started_at)
            yield from check_unresolved_errors(
                name, lines, reported, f"`tail {shlex.quote(str(log))}`", started_at
            )


def _check_running_version(name: str, log: Path, started_at: datetime) -> Iterator[Finding]:
    """Warn about a service of this `roost up` that was not restarted after an upgrade."""
    start = _last_start(log) or _last_start(log.with_suffix(".log.1"))
    if start is None or start.at < started_at:
        return
    running, installed = start.fields.get("version"), roost_version()
    if running is not None and running != installed:
        remedy = restart_site_advice()
        why = f"it runs Roost {running}, but {installed} is installed"
        yield fault_finding(
            name, "runs an outdated version", remedy, since=start.at, why=why, level=WARNING
        )


def _last_start(log: Path) -> log_parser.LogEntry | None:
    """Return the service's last start-up entry anywhere in a log, or None if it has none."""
    lines = (line for line in log_parser.read_log_lines(log) if log_parser.STARTED in line)
    entries = reversed(log_parser.parse_log(lines))
    return next((entry for entry in entries if entry.event == log_parser.STARTED), None)


def _recent_crashes(
    name: str, log: Path, lines: Sequence[str], started_at: datetime
) -> Iterator[Finding]:
    """Warn about a process that crashed recently and has been restarted."""
    after = max(started_at, datetime.now(UTC) - _LOOKBACK)
    exits = (
        entry
        for entry in log_parser.parse_log(lines)
        if entry.event == PROCESS_ENDED_EVENT and entry.at >= after
    )
    crashes = [entry for entry in exits if entry.fields.get("code") in _CRASHES]
    if crashes:
        action = "install a newer mosquitto" if name == "broker" else "reinstall Roost"
        yield fault_finding(
            name,
            f"has crashed {format_count(len(crashes), 'time')}",
            f"If this continues, {action}; `tail {shlex.quote(str(log))}` shows more",
            since=crashes[0].at,
            why=f"{_CRASHES[crashes[-1].fields['code']]}. It was restarted, and nothing was lost",
            level=WARNING,
        )


def check_broker_crash_loop(state: StateDir) -> Finding | None:
    """Report why the broker of a running `roost up` keeps exiting; None if it does not."""
    log = state.logs / "broker.log"
    lines, started_at = (
        log_parser.read_log_lines(log, _TAIL_BYTES),
        modified_at(state.root / "lock"),
    )
    finding, instance = find_crash_loop("broker", log, lines, started_at), state.read_instance()
    taken = finding is not None and os.strerror(errno.EADDRINUSE) in finding.found
    if finding is None or not taken or instance is None:
        return finding
    holder = find_port_owner(instance.port)
    detail = "" if holder is None else f" Port {instance.port} is taken by {holder}"
    return replace(finding, found=finding.found + detail)


def find_crash_loop(
    name: str, log: Path, lines: Sequence[str], started_at: datetime
) -> Finding | None:
    """Report a process in a crash loop, with its last error; None if it stays up."""
    exits = [
        entry
        for entry in log_parser.parse_log(lines)
        if entry.event == PROCESS_ENDED_EVENT and entry.at >= started_at
    ]
    if not exits:
        return None
    again_s = float(exits[-1].fields.get("again_s", "0"))
    if datetime.now(UTC) - exits[-1].at > timedelta(seconds=again_s + _STARTUP_S):
        return None  # It has stayed up since.
    times = int(exits[-1].fields.get("in_a_row", "0"))
    code = exits[-1].fields.get("code", "?")
    if times < (_MIN_REPEATS if code in _KILLED else 2):
        return None
    why = log_parser.exit_reason(lines) or f"exit code {code}"
    return fault_finding(
        name,
        "keeps exiting",
        suggest_remedy(why, f"`tail {shlex.quote(str(log))}` shows more"),
        since=exits[-times:][0].at,
        why=f"it exited {times} times; last error: {why}",
    )


def check_unresolved_errors(
    subject: str,
    lines: Sequence[str],
    reported: Sequence[Finding],
    log_command: str,
    started_at: datetime,
) -> Iterator[Finding]:
    """Report a process's unresolved warnings and errors.

    Args:
        subject: The service or device.
        lines: Its log.
        reported: Earlier findings, which are not repeated.
        log_command: The command that shows the log.
        started_at: The time before which entries are ignored.
    """
    now = datetime.now(UTC)
    errors: dict[str, list[LogEntry]] = {}
    for entry in log_parser.parse_log(lines):
        if entry.at < started_at:
            continue
        prefix = _event_prefix(entry.event)
        if entry.event in (log_parser.STARTED, PROCESS_ENDED_EVENT):
            errors.clear()
        elif entry.level in ("warning", "error", "critical"):
            if _may_be_fault(entry):
                errors.setdefault(
                    prefix if prefix in _PERSISTENT_PREFIXES else entry.event, []
                ).append(entry)
        elif prefix in _PERSISTENT_PREFIXES:
            errors.pop(prefix, None)
    ongoing = [entries for entries in errors.values() if _is_ongoing(entries, now)]
    if any(
        finding.what == subject and isinstance(finding, ConnectivityFinding) for finding in reported
    ):
        ongoing = [
            entries for entries in ongoing if _event_prefix(entries[-1].event) != "broker"
        ]  # explained
    if any(finding.what.startswith(f"{SUBJECT_KIND} ") for finding in reported):
        ongoing = [entries for entries in ongoing if entries[-1].event != "alert.unsent"]
    new = (entries for entries in ongoing if not _is_reported(entries[-1].text, reported))
    for entries in islice(new, _MAX_FINDINGS):
        last = entries[-1]
        repeats = f" ({len(entries)} times, the last at {format_local_time(last.at.isoformat())})"
        remedy = suggest_remedy(
            last.text, _remedy_for_event(last.event) or f"{log_command} shows more"
        )
        yield fault_finding(
            subject,
            f"logs {last.event}",
            remedy,
            since=entries[0].at,
            why=last.text + (repeats if len(entries) > 1 else ""),
            level=WARNING if last.level == "warning" or _SPACE_FREED in remedy else PROBLEM,
        )


def suggest_remedy(message: str, otherwise: str) -> str:
    """Suggest a remedy for an error message, or return `otherwise` if none is recognized."""
    otherwise = next(
        (remedy for phrase, remedy in _REMEDY_BY_PHRASE.items() if phrase in message), otherwise
    )
    match = _PATH.search(message)
    if match is None:
        return otherwise
    file = Path(match[1])
    existing = next(path for path in (file, *file.parents) if os.access(path, os.F_OK))
    if os.strerror(errno.EROFS) in message:
        return disk_space.suggest_disk_fix(existing, is_full=False)
    if os.strerror(errno.ENOSPC) in message:
        if disk_space.diagnose_unwritable(existing) is None:
            return f"{_SPACE_FREED} at {existing}, so the next try should succeed"
        return disk_space.suggest_disk_fix(existing, is_full=True)
    if os.strerror(errno.EACCES) in message:
        return f"Check `ls -ld {shlex.quote(str(existing))}`, and fix the owner with `sudo chown`"
    return otherwise


def _event_prefix(event: str) -> str:
    return event.partition(".")[0]


def _may_be_fault(entry: LogEntry) -> bool:
    """Return whether a log entry may indicate a fault."""
    prefix = _event_prefix(entry.event)
    if prefix == log_parser.MOSQUITTO:  # It logs harmless warnings, and every dropped connection.
        return entry.level == "error" and "OpenSSL" not in entry.text
    return prefix not in _IGNORED_PREFIXES


def _is_ongoing(entries: Sequence[LogEntry], now: datetime) -> bool:
    first, last = entries[0], entries[-1]
    if _event_prefix(last.event) in _PERSISTENT_PREFIXES:
        return now - first.at > (
            _RECONNECT_GRACE if _event_prefix(last.event) == "broker" else timedelta(0)
        )
    if now - last.at > _LOOKBACK:
        return False
    longest = max((b.at - a.at for a, b in pairwise(entries)), default=timedelta(0))
    is_rejection = (
        last.event.endswith(_REJECTED_SUFFIX) and _event_prefix(last.event) not in _OWN_REFUSALS
    )
    min_count = _MIN_REJECTIONS if is_rejection else _MIN_REPEATS
    often = len(entries) >= min_count and now - last.at < 2 * longest + _SLACK
    return often or (last.level != "warning" and not is_rejection)


def _is_reported(text: str, reported: Sequence[Finding]) -> bool:
    return any(
        text[:_COMPARED_CHARS] in finding.found for finding in reported if finding.level != OK
    )


def _has_status_finding(name: str, reported: Sequence[Finding]) -> bool:
    """Return whether an earlier check already reported if the named process is running."""
    names = (name, name.replace("-", " "), f"proplet {name}")
    return any(finding.what in names and finding.level in (OK, PROBLEM) for finding in reported)


def _remedy_for_event(event: str) -> str | None:
    return next(
        (remedy for prefix, remedy in _REMEDY_BY_EVENT.items() if event.startswith(prefix)), None
    )
