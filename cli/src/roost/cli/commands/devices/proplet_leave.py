"""`roost device leave`: unenroll this device and uninstall Roost from it."""

import re
import shlex
import shutil
import subprocess
import sys
import time
from contextlib import suppress
from importlib.metadata import distributions
from pathlib import Path

import click
from roost.chassis.files import write_atomic
from roost.cli.options import CommandContext, device_folder_option, with_local_options
from roost.client.errors import RoostError, UsageError
from roost.site.systemd_unit import SYSTEMD_UNIT_DIR, UNIT

_BIN_DIR = Path("/usr/local/bin")
_PACKAGING_TOOLS = frozenset({"pip", "setuptools", "wheel", "uv"})


@click.command("leave")
@device_folder_option
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@with_local_options
def leave_(call: CommandContext, directory: Path | None, *, yes: bool) -> None:
    """Unenroll this device and uninstall Roost from it.

    This removes its service, state, private data and allowed programs. Files that its programs
    wrote elsewhere are kept, and the history of your decisions is saved beside its folder.
    """
    from roost.site.device_enrollment import DeviceFolder, unenroll  # noqa: PLC0415 - slow

    device = DeviceFolder((directory or call.state.device_dir).absolute())
    if not device.settings.exists():
        raise UsageError(f"no device is enrolled in {device.root}; specify its folder with --dir")
    environment = _dedicated_venv()
    to_remove = [str(device.root), *([] if environment is None else [str(environment)])]
    if not yes:
        click.confirm(
            f"Remove {' and '.join(to_remove)}, including this device's data?", abort=True, err=True
        )
    record = _export_history(call, device.root)
    is_saved = not record or _save_history(call, record, device.root, to_remove)
    _remove_service(call)
    settings = device.read_settings()
    name = settings["ROOST_PROPLET_ID"]
    try:
        unenroll(settings, device.ca_file.read_bytes())
    except (RoostError, OSError) as error:
        call.out.note(f"cannot notify the site ({error}); run `roost device remove {name}` there")
    shutil.rmtree(device.root)
    if not (is_saved or _save_history(call, record, device.root, to_remove)):  # Space is free now.
        text = record.decode("utf-8-sig")
        call.out.warn(f"cannot save the history of your decisions; copy it now:\n{text}")
    call.out.result(
        {"proplet": name, "removed": to_remove}, f"{name} has left; removed: {', '.join(to_remove)}"
    )
    if environment is None:
        call.out.note(
            f"kept {sys.prefix}, which contains other packages; remove Roost from it with "
            f"`{shlex.quote(sys.executable)} -m pip uninstall roost`"
        )
        return
    for command in _BIN_DIR.glob("roost*"):
        if command.is_symlink() and command.readlink().is_relative_to(environment):
            command.unlink()
    shutil.rmtree(environment, ignore_errors=True)


def _export_history(call: CommandContext, folder: Path) -> bytes:
    """Return a device's record as CSV. It is empty without a record or a readable history."""
    from roost.cli.device.record_descriptions import read_described_record  # noqa: PLC0415 - slow
    from roost.site.device import local_proplets, owner_record  # noqa: PLC0415 - slow

    try:
        device = local_proplets.require_enrolled_device(folder)
        entries = owner_record.read_decisions(device)
        try:
            entries = read_described_record(device)
        except (RoostError, OSError) as error:
            call.out.warn(f"the saved history omits what was sent: {error}")
    except (RoostError, OSError) as error:
        call.out.warn(f"the history of your decisions is not saved: {error}")
        return b""
    return owner_record.export_record(entries, "csv") if entries else b""


def _save_history(call: CommandContext, record: bytes, folder: Path, removed: list[str]) -> bool:
    """Try to save a record beside a device's folder, or else at home, but in no removed folder."""
    name = f"{folder.name}-history-{time.strftime('%Y%m%d-%H%M%S')}.csv"
    for place in (folder.parent, Path("~")):
        with suppress(OSError, RuntimeError):  # A user may have no home folder.
            file = place.expanduser() / name
            if not any(file.resolve().is_relative_to(Path(gone).resolve()) for gone in removed):
                write_atomic(file, record, mode=0o600)
                call.out.note(f"saved the history of your decisions in {file}")
                return True
    return False


def _dedicated_venv() -> Path | None:
    """Return the current virtual environment if it holds only Roost and its dependencies."""
    if sys.prefix == sys.base_prefix:
        return None
    requirements = {
        _normalize_name(package.name): package.requires or [] for package in distributions()
    }
    needed, pending = (
        set(_PACKAGING_TOOLS),
        [name for name in requirements if name.startswith("roost")],
    )
    while pending:
        name = pending.pop()
        if name not in needed:
            needed.add(name)
            pending += [_normalize_name(requirement) for requirement in requirements.get(name, ())]
    return Path(sys.prefix) if requirements.keys() <= needed else None


def _normalize_name(requirement: str) -> str:
    """Return a requirement's package name, normalized as pip does."""
    name = re.match(r"[A-Za-z0-9._-]+", requirement)
    return re.sub(r"[-_.]+", "-", name[0] if name else requirement).lower()


def _remove_service(call: CommandContext) -> None:
    """Stop and remove the device's systemd unit, if it is installed."""
    unit = SYSTEMD_UNIT_DIR / UNIT
    if not unit.exists() or shutil.which("systemctl") is None:
        return
    for args in (["disable", "--now", UNIT], ["daemon-reload"]):
        result = subprocess.run(["systemctl", *args], capture_output=True, text=True, check=False)  # noqa: S603, S607
        if result.returncode:
            call.out.note(f"systemctl {shlex.join(args)}: {result.stderr.strip()}")
        unit.unlink(missing_ok=True)
