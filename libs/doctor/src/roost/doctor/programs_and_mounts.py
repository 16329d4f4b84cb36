"""Checks for what the device owner gives tasks: allowed programs, writable paths and data."""

import math
import re
import shlex
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from difflib import get_close_matches
from itertools import islice
from pathlib import Path

from roost.client.errors import UsageError
from roost.client.formatting.timestamps import format_local_time
from roost.doctor import disk_space, success_messages
from roost.doctor.finding import (
    PROBLEM,
    WARNING,
    Finding,
    fault_finding,
    modified_at,
    passed_finding,
)
from roost.doctor.missing_consent import check_own_consent
from roost.doctor.sandbox_consent import check_project_consent, check_script_consent
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.sandbox import sandbox_unavailable_reason
from roost.site.context import SiteContext
from roost.site.device.allowed_programs import (
    all_program_files,
    outdated_library_warning,
    read_programs,
)
from roost.site.device.local_proplets import get_local_proplet
from roost.site.device.project_approvals import find_devices, find_versions

_EXECUTE_BITS = 0o111
_MAX_FINDINGS = 5
_SCRIPT = re.compile(r"[\w./-]+\.(py|sh|R|r|js|pl|rb|jl|lua|jar)")
_HEADER_BYTES = 4096
_NPY_HEADER = re.compile(
    rb"'descr': '.[biuf](?P<bytes>\d+)'.*?'shape': \((?P<shape>[\d, ]*)\).*?\n"
)


def check_programs(call: SiteContext, *more: Path) -> Iterator[Finding]:
    """Check the allowed programs and their sandbox, including any extra program files."""
    try:
        entries = [*_allowed_programs(call, more)]
        devices = find_devices(call.state, None, None)
        versions = find_versions(devices, None)
    except UsageError as error:
        yield Finding("programs", PROBLEM, str(error))
        return
    allowed, sandbox_gap = sorted({name for name, _ in entries}), sandbox_unavailable_reason()
    allowed += sorted({f"project {version}" for version in versions if version.record.entry})
    causes = (device.find_missing_sandbox() for device in devices)
    sandbox_gap = sandbox_gap or next(filter(None, causes), None)
    if not allowed:
        yield passed_finding("programs", success_messages.NO_PROGRAMS)
    elif sandbox_gap is None:
        yield passed_finding("programs", success_messages.PROGRAMS, names=", ".join(allowed))
    else:
        exposure = "Those that run can access the network and every file that their user can read"
        yield Finding("programs", WARNING, f"{', '.join(allowed)}; {sandbox_gap}. {exposure}")
    yield from check_script_consent(entries)
    for device in devices:
        yield from check_project_consent(device)
    for name, file in sorted({(name, entry.command[0]) for name, entry in entries}):
        yield from _check_executable(name, Path(file))
    for name, script in sorted(
        {(name, script) for name, entry in entries for script in _scripts(entry)}
    ):
        yield from _check_exists(name, script)
    for name, path in sorted({(name, path) for name, entry in entries for path in entry.write}):
        yield from _check_writable(name, Path(path))
    # Upgrading a proplet leaves the environments of its owner's scripts unchanged.
    for name, entry in {(name, e.command): (name, e) for name, e in entries}.values():
        if warning := outdated_library_warning(entry):
            yield Finding(f"program:{name}", WARNING, warning)


def _allowed_programs(
    call: SiteContext, more: Iterable[Path]
) -> Iterator[tuple[str, ProgramEntry]]:
    for file in {*all_program_files(call.state), *more}:
        yield from read_programs(file).items()


def _check_executable(program: str, file: Path) -> Iterator[Finding]:
    """Check that a program's executable exists and can be run."""
    yield from _check_exists(program, file)
    try:
        status = file.stat()
    except OSError:
        return  # It is missing, or belongs to another user.
    if not status.st_mode & _EXECUTE_BITS:
        yield fault_finding(
            f"program:{program}",
            "cannot be run",
            f"Run `chmod +x {shlex.quote(str(file))}`",
            since=datetime.fromtimestamp(status.st_ctime, UTC),
            why=f"{file} is not executable",
        )


def _scripts(entry: ProgramEntry) -> list[Path]:
    """Return the script that a program passes to its interpreter, if it appears to have one."""
    return [Path(entry.folder, word) for word in entry.command[1:2] if _SCRIPT.fullmatch(word)]


def _check_exists(program: str, file: Path) -> Iterator[Finding]:
    """Report a missing file that a program needs, and suggest what it may have been renamed to."""
    try:
        file.stat()
    except FileNotFoundError:
        names = [sibling.name for sibling in file.parent.glob("*")]
        similar = [file.with_name(name) for name in get_close_matches(file.name, names, 1)]
        moves = [shlex.join(["mv", str(candidate), str(file)]) for candidate in similar]
        hint = "".join(f" (if it was renamed: `{move}`)" for move in moves)
        remedy = f"Restore it{hint}, or change the command with `roost program allow {program}`"
        why, since = f"{file} is missing", modified_at(file)
        yield fault_finding(f"program:{program}", "cannot be run", remedy, since=since, why=why)
    except OSError:
        return  # It belongs to another user.


def _check_writable(program: str, path: Path) -> Iterator[Finding]:
    """Check that a program's writable path has space. It may be on a separate disk."""
    if (shortage := disk_space.diagnose_unwritable(path)) is not None:
        why, remedy = shortage
        written = disk_space.last_written_at(path)
        last = written and f"; last written at {format_local_time(written.isoformat())}"
        yield fault_finding(
            f"program:{program}", f"cannot write much to {path}", remedy, why=why + (last or "")
        )


def check_mounts(proplet: str, data: Path) -> Iterator[Finding]:
    """Report empty mounts, which may be unmounted disks, and truncated NumPy files."""
    try:
        empty = [
            mount
            for mount in sorted(data.glob("[!.]*"))
            if mount.is_dir() and not any(mount.iterdir())
        ]
    except OSError:
        return
    for mount in empty:
        yield fault_finding(
            f"proplet {proplet}",
            f"has no data in its dataset {mount.name}",
            f"Is its disk mounted? List disks with `lsblk`, and mount one from /etc/fstab with "
            f"`sudo mount {shlex.quote(str(mount))}`, or fill the folder with `roost data import`",
            since=modified_at(mount),
            why=f"{mount} is empty",
            level=WARNING,
        )
    for file in islice(filter(_is_truncated, sorted(data.glob("*/*.npy"))), _MAX_FINDINGS):
        yield fault_finding(
            f"proplet {proplet}",
            f"has a damaged file in its dataset {file.parent.name}",
            "Copy it again, or import its table again: `roost data import FILE --label COLUMN "
            f"--data-dir {shlex.quote(str(data))} --dataset {file.parent.name} --replace`",
            since=modified_at(file),
            why=f"{file} is truncated",
        )


def _is_truncated(file: Path) -> bool:
    """Return whether a .npy file is shorter than its header says, without needing NumPy."""
    try:
        with file.open("rb") as opened:
            header = opened.read(_HEADER_BYTES)
        size = file.stat().st_size
    except OSError:
        return False
    match = _NPY_HEADER.search(header)
    if match is None:
        return b"\n" not in header  # A complete header describes a non-numeric array.
    count = math.prod(map(int, re.findall(rb"\d+", match["shape"])))
    return size < match.end() + count * int(match["bytes"])


def check_private_data(call: SiteContext) -> Iterator[Finding]:
    """Check local proplets' mounts, and warn about what waits for their owner."""
    for proplet in call.state.proplet_names():
        yield from check_mounts(proplet, call.state.proplet(proplet) / "data")
        try:
            yield from check_own_consent(get_local_proplet(call.state, proplet), f"--on {proplet}")
        except UsageError as error:
            yield Finding(f"data of {proplet}", PROBLEM, str(error))
