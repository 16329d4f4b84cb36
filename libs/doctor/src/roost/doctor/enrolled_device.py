"""Checks for this machine as an enrolled device: its disk, clock, proplet and Roost version."""

import errno
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from itertools import chain
from pathlib import Path
from urllib.parse import urlsplit

from roost.chassis.logs import LAST_LOG_FILE
from roost.client.errors import UsageError
from roost.doctor import disk_space, log_parser, service_logs, success_messages
from roost.doctor.finding import (
    PROBLEM,
    SET_CLOCK_REMEDY,
    WARNING,
    Finding,
    fault_finding,
    modified_at,
    passed_finding,
)
from roost.doctor.log_parser import LogEntry
from roost.doctor.missing_consent import check_own_consent
from roost.doctor.suspended_processes import check_process_suspended
from roost.proplet.file_names import RULES_FILE_NAME
from roost.protocol.task.failure_remedies import suggest_remedy
from roost.site.context import SiteContext
from roost.site.device.dataset_returns import find_removals
from roost.site.device.local_proplets import proplet_from_settings
from roost.site.device_enrollment import DeviceFolder
from roost.site.state_dir import SYSTEM_DEVICE_DIR, lock_holder_pid
from roost.site.systemd_unit import SYSTEMD_UNIT_DIR, UNIT
from roost.updater.launch import find_release_store
from roost.wire.quantities import format_count

_JOURNAL_LINES = 1000
_JOURNAL_TIMEOUT_S = 10.0
_MB = 1024 * 1024
_EXEC_START = re.compile(r'^ExecStart=(?:/usr/bin/env )?"?((?<=")/[^"]+|/[^"\s]+)', re.MULTILINE)
_CLIENT_ID = re.compile(r" client_id=([\w-]+)")
_LOOKBACK = timedelta(hours=1)
_RESTART_SLACK = timedelta(seconds=30)
_RECENT = timedelta(minutes=15)
_CRASH_LOOP = 3


@dataclass(frozen=True)
class EnrolledDevice:
    """The enrolled device that `roost doctor` is running on.

    Attributes:
        board: The device's folder layout.
    """

    board: DeviceFolder

    @cached_property
    def settings(self) -> dict[str, str]:
        """The proplet's settings, or an empty dict if the file is missing."""
        return self.board.read_settings() if self.board.settings.exists() else {}

    @property
    def name(self) -> str:
        """The proplet's ID, from its settings or else from its log."""
        logged_ids = (
            match[1] for line in reversed(self.log_lines) if (match := _CLIENT_ID.search(line))
        )
        return self.settings.get("ROOST_PROPLET_ID") or next(logged_ids, "NAME")

    @property
    def subject(self) -> str:
        """The subject of findings about this device."""
        return f"proplet {self.name}"

    @property
    def state(self) -> Path:
        """The proplet's state folder."""
        return Path(self.settings.get("ROOST_STATE_DIR", str(self.board.root / "state")))

    @property
    def data(self) -> Path:
        """The folder that holds the mounts and the device owner's rules."""
        return Path(self.settings.get("ROOST_DATA_DIR", str(self.board.root / "data")))

    @cached_property
    def log_lines(self) -> Sequence[str]:
        """The proplet's recent log lines, from the systemd journal or its state folder."""
        return _read_journal() or log_parser.read_log_lines(self.state / LAST_LOG_FILE)

    @cached_property
    def log_entries(self) -> Sequence[LogEntry]:
        """The proplet's recent log lines, parsed into entries."""
        return log_parser.parse_log(self.log_lines)

    @cached_property
    def pid(self) -> int | None:
        """The proplet's process ID, or None if it is not running."""
        return lock_holder_pid(self.state)

    @property
    def disconnected_at(self) -> datetime | None:
        """The time when the proplet lost its connection, or None if its log shows no outage."""
        return next((entry.at for entry in log_parser.outage_events(self.log_entries)), None)


def find_enrolled_device(call: SiteContext) -> EnrolledDevice | None:
    """Find this machine's enrollment from its settings or default folder; None if it has none."""
    state_dir = os.environ.get("ROOST_STATE_DIR")
    roots = [Path(state_dir).absolute().parent] if state_dir else []
    devices = (DeviceFolder(root) for root in (*roots, call.state.device_dir))
    enrolled = (device for device in devices if device.settings.exists() or device.ca_file.exists())
    # Likely targets of `roost device join --dir`.
    nearby = map(DeviceFolder, (call.state.root / "board", call.state.root, Path.cwd()))
    return next(
        map(
            EnrolledDevice,
            chain(enrolled, (device for device in nearby if device.settings.exists())),
        ),
        None,
    )


def check_folder_access() -> Iterator[Finding]:
    """Warn if this machine is enrolled but its folder is not accessible to the current user."""
    if SYSTEM_DEVICE_DIR.is_dir() and not os.access(SYSTEM_DEVICE_DIR, os.X_OK):
        remedy = "run `sudo roost doctor` to check it"
        yield Finding("board", WARNING, f"{SYSTEM_DEVICE_DIR} belongs to another user; {remedy}")


def check_disk(device: EnrolledDevice) -> Iterator[Finding]:
    """Check that the proplet can write to its disk."""
    folder = device.state if device.state.is_dir() else device.board.root
    free = shutil.disk_usage(folder).free // _MB
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            file.write(bytes(_MB // 16))
            file.flush()
    except OSError as error:
        yield fault_finding(
            device.subject,
            "cannot write to its disk",
            disk_space.suggest_disk_fix(folder, is_full=error.errno != errno.EROFS),
            since=log_parser.unwritable_since(device.log_entries)
            or disk_space.last_written_at(device.state),
            why=f"{folder}: {error.strerror}, "
            f"{disk_space.describe_inode_shortage(folder) or f'{free} MB are free'}",
        )
    else:
        yield passed_finding("disk", success_messages.DISK, free=free, place=folder)


def check_data_folder(device: EnrolledDevice) -> Iterator[Finding]:
    """Check that the configured data folder and its recent mounts exist."""
    default = device.board.root / "data"
    if device.data.is_dir():
        yield from _lost_mounts(device, datetime.now(UTC))
    elif device.data != default:
        yield fault_finding(
            device.subject,
            "cannot find its data or programs",
            f"Correct ROOST_DATA_DIR in {device.board.settings} (it enrolled with {default}), or "
            f"mount that disk. Then run `{_start_command(device.board)}`",
            since=modified_at(device.board.settings),
            why=f"its ROOST_DATA_DIR, {device.data}, does not exist",
        )
    elif "ROOST_DATA_DIR" in device.settings:
        yield fault_finding(
            device.subject,
            "has lost its data folder",
            f"Restore it from a backup, or create it with `mkdir {shlex.quote(str(default))}` and "
            "import its data and allow its programs again",
            since=modified_at(default),
            why=f"its ROOST_DATA_DIR, {default}, does not exist",
        )


def check_consent(device: EnrolledDevice) -> Iterator[Finding]:
    """Warn about the requests and features that wait for the owner."""
    root = device.board.root
    selector = f"--dir {shlex.quote(str(root))}"
    with suppress(UsageError):  # The proplet reports an invalid file, and others may not read it.
        proplet = replace(proplet_from_settings(device.settings, root), name=device.name)
        yield from check_own_consent(proplet, selector, needs_sudo=root == SYSTEM_DEVICE_DIR)


def _lost_mounts(device: EnrolledDevice, now: datetime) -> Iterator[Finding]:
    """Report the mounts that disappeared within the last hour, according to the proplet's log."""
    last_seen: dict[str, datetime] = {}
    current: list[str] = []
    for entry in device.log_entries:
        if entry.event == "mounts.found":
            before = [*current, *entry.fields.get("before", "").split(",")]
            last_seen.update(dict.fromkeys(before, entry.at))
            current = entry.fields.get("mounts", "").split(",")
    last_seen.update(dict.fromkeys(current, modified_at(device.data)))
    with suppress(UsageError):
        for name in find_removals(device.data / RULES_FILE_NAME):  # Its owner withdrew it.
            last_seen.pop(name, None)
    for name, since in sorted(last_seen.items()):
        if name and now - since < _LOOKBACK and not (device.data / name).is_dir():
            yield fault_finding(
                device.subject,
                f"has lost its dataset {name}",
                "Mount its disk (`lsblk`), restore it from a backup, or run `roost data import` "
                "again. If it was removed on purpose, this report ends after an hour",
                since=since,
                why=f"{device.data / name} does not exist",
            )


def check_clock(device: EnrolledDevice, now: datetime) -> Iterator[Finding]:
    """Check that the device's clock is not behind a time that is known to have passed."""
    earliest = datetime.fromtimestamp(int(device.settings.get("ROOST_LEAST_TIME", "0")), UTC)
    if now < earliest:
        yield fault_finding(
            device.subject,
            "has a wrong clock",
            SET_CLOCK_REMEDY,
            since=max([earliest, *(entry.at for entry in device.log_entries)]),
            why=f"it shows {now:%Y-%m-%d %H:%M} UTC, but the device has already seen a later time",
        )


def check_proplet_running(device: EnrolledDevice, now: datetime) -> Iterator[Finding]:
    """Check that the proplet is running, and that no other device uses its name."""
    if not device.settings:
        return  # It cannot run until it has enrolled again.
    duplicate = log_parser.find_duplicate_client(
        [entry for entry in device.log_entries if now - entry.at < _LOOKBACK]
    )
    last_error = log_parser.last_logged_reason(device.log_lines)
    if duplicate is not None and not (
        device.pid and log_parser.is_connection_stable(device.log_entries, now)
    ):
        name = device.settings.get("ROOST_PROPLET_ID")
        yield fault_finding(
            device.subject,
            "shares its name with another device",
            "Was its SD card cloned? On the broker's machine, run `roost device invite "
            f"OTHER`. On one of the two devices, remove {device.board.settings}, then run "
            "`roost device join LINE`",
            since=duplicate.at,
            why=f"both connect as {name} and keep disconnecting each other",
        )
    elif device.pid is not None:
        if (
            suspended := check_process_suspended(device.subject, device.pid, device.log_entries)
        ) is not None:
            yield suspended
            return
        yield passed_finding(device.subject, success_messages.DEVICE_RUNNING, pid=device.pid)
        if duplicate is None:  # Otherwise the duplicate caused them, and it is gone.
            yield from _check_link_stability(device, now)
    else:
        is_setting = (last_error or "").startswith("ROOST_")
        otherwise = f"Correct that setting in {device.board.settings}" if is_setting else ""
        remedy = service_logs.suggest_remedy(last_error or "", otherwise)
        yield fault_finding(
            device.subject,
            "is not running",
            f"{remedy}. Then run `{_start_command(device.board)}`"
            if remedy
            else f"Start it with `{_start_command(device.board)}`",
            since=device.disconnected_at or disk_space.last_written_at(device.state),
            why=last_error and f"last error: {last_error}",
        )


def check_log_errors(device: EnrolledDevice, reported: Sequence[Finding]) -> Iterator[Finding]:
    """Report the proplet's unresolved warnings and errors, except those already reported."""
    if device.pid is not None:
        log_command = "`journalctl -u roost-proplet`"
        if not (SYSTEMD_UNIT_DIR / UNIT).exists():
            log_command = f"`tail {shlex.quote(str(device.state / LAST_LOG_FILE))}`"
        start = datetime.min.replace(tzinfo=UTC)
        yield from service_logs.check_unresolved_errors(
            device.subject, device.log_lines, reported, log_command, start
        )


def check_recent_tasks(device: EnrolledDevice, now: datetime) -> Iterator[Finding]:
    """Report programs whose most recent tasks on this device have just failed."""
    reported = set[str | None]()  # A task that tried several guests failed with each of them.
    for failed in log_parser.task_failures_by_program(device.log_entries):
        last = failed[-1]
        task, why = last.fields.get("task"), f"{last.fields.get('reason')}: {last.text}"
        if now - last.at < _RECENT and task not in reported:
            reported.add(task)
            yield fault_finding(
                device.subject,
                f"has failed {format_count(len(failed), 'task')} of one program",
                suggest_remedy(
                    why, f"For details, run `roost task show {task}` on the broker's machine"
                ),
                since=failed[0].at,
                why=why,
                level=WARNING,
            )


def check_crash_loops(device: EnrolledDevice, now: datetime) -> Iterator[Finding]:
    """Report services on this device that are in a crash loop."""
    exits = [
        entry
        for entry in device.log_entries
        if entry.event == "service.ended" and now - entry.at < _LOOKBACK
    ]
    for task in sorted({entry.fields.get("task", "") for entry in exits}):
        own = [entry for entry in exits if entry.fields.get("task") == task]
        if len(own) > 1 and now - own[-1].at < _RESTART_SLACK + 2 * (own[-1].at - own[-2].at):
            yield fault_finding(
                f"service {task}",
                f"exited {len(own)} times",
                suggest_remedy(
                    own[-1].why, f"Run `roost task logs {task}` on the broker's machine"
                ),
                since=own[0].at,
                why=own[-1].why,
                level=PROBLEM if len(own) >= _CRASH_LOOP else WARNING,
            )


def check_systemd_unit(device: EnrolledDevice) -> Iterator[Finding]:
    """Check that systemd can start the proplet, and will do so after a reboot."""
    file = SYSTEMD_UNIT_DIR / UNIT
    try:
        program = _EXEC_START.search(file.read_text(encoding="utf-8"))
    except OSError:
        return  # systemd does not manage it.
    if program is not None and not Path(program[1]).exists():
        yield fault_finding(
            device.subject,
            "cannot be started by systemd",
            f"Reinstall Roost there, or correct ExecStart in {file}, then run `sudo systemctl "
            "daemon-reload` and `sudo systemctl restart roost-proplet`",
            why=f"{program[1]} is missing",
        )
    if not any(SYSTEMD_UNIT_DIR.glob(f"*.wants/{UNIT}")):
        yield fault_finding(
            device.subject,
            "will not start after a reboot",
            "Run `sudo systemctl enable roost-proplet`",
            why="its service is not enabled",
            level=WARNING,
        )


def _check_link_stability(device: EnrolledDevice, now: datetime) -> Iterator[Finding]:
    """Warn if the proplet's connection keeps dropping."""
    disconnects = log_parser.frequent_disconnects(
        [entry for entry in device.log_entries if now - entry.at < _LOOKBACK], now
    )
    if disconnects:
        host = urlsplit(device.settings.get("ROOST_BROKER", "")).hostname or "BROKER"
        yield fault_finding(
            device.subject,
            f"lost its connection {len(disconnects)} times",
            "Check its Wi-Fi or cable: `ping` the broker's machine for a minute. If that works but "
            f"`ping -M do -s 1400 {host}` does not, the link drops large packets; lower the MTU "
            "with `sudo ip link set DEVICE mtu 1280`. If other devices disconnect too, run "
            "`roost doctor` on the broker's machine",
            since=disconnects[0].at,
            why=disconnects[-1].why,
            level=WARNING,
        )


def check_last_upgrade(device: EnrolledDevice) -> Iterator[Finding]:
    """Warn if a Roost upgrade failed and was rolled back."""
    updates = find_release_store(device.state)
    if updates is None:
        return
    try:
        failure = updates.read().failure
    except ValueError as error:
        message = f"{updates.root}/record.json is damaged ({error}); remove it"
        yield Finding("version of Roost", WARNING, message)
        return
    if failure is not None:
        yield fault_finding(
            device.subject,
            "has been running the previous Roost version after a failed upgrade",
            "To retry, run `roost device update` on the broker's machine",
            since=modified_at(updates.root / "record.json"),
            why=failure.why,
            level=WARNING,
        )


def _start_command(device: DeviceFolder) -> str:
    """Return the command that starts a device's proplet."""
    if (SYSTEMD_UNIT_DIR / UNIT).exists():
        return f"sudo systemctl restart {UNIT.removesuffix('.service')}"
    return f"set -a; . {shlex.quote(str(device.settings))}; {sys.executable} -m roost.updater"


def _read_journal() -> list[str]:
    """Return the recent journal lines of the proplet's systemd unit, if there is one."""
    if not (SYSTEMD_UNIT_DIR / UNIT).exists() or shutil.which("journalctl") is None:
        return []
    command = [
        "journalctl",
        f"_SYSTEMD_UNIT={UNIT}",
        "--output=cat",
        f"--lines={_JOURNAL_LINES}",
        "--quiet",
    ]
    try:
        result = subprocess.run(  # noqa: S603
            [*command, "--no-pager"], capture_output=True, timeout=_JOURNAL_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return []
    return result.stdout.decode(errors="replace").splitlines()
