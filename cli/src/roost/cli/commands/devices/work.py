"""`roost work`: run tasks on this computer, without root or a system service."""

import os
import re
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import click
from roost.cli.options import (
    CommandContext,
    device_folder_option,
    no_sandbox_option,
    parse_key_values,
    with_local_options,
)
from roost.cli.output import CommandOutput
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client.mqtt.broker_discovery import resolve_broker_url
from roost.client.mqtt.connection import broker_settings
from roost.proplet.file_names import PROGRAMS_FILE_NAME
from roost.proplet.runtimes.program.config import GPU
from roost.proplet.settings import PropletSettings
from roost.site.device import allowed_programs
from roost.site.device.machine_report import report_limitations
from roost.site.device_enrollment import DeviceFolder, enroll
from roost.site.invitations import InvitationUrl
from roost.site.login_check import broker_settings_from_env, find_login_error
from roost.site.state_dir import lock_holder_pid

_INVITATION_PREFIX = "roost-join:"
_NOT_AUTHORIZED = "Not authorized"


@click.command("work")
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="[INVITATION] [-- COMMAND]")
@click.option(
    "--node",
    metavar="NAME",
    help="Name that tasks use to address this computer. Use it instead of INVITATION if the broker "
    "does not require one.",
)
@click.option(
    "--broker",
    metavar="URL",
    show_default="ROOST_BROKER, else the state folder's broker",
    help="With --node, the broker URL (mqtt://HOST[:PORT]).",
)
@click.option(
    "--program",
    metavar="NAME",
    show_default="the name of the script in COMMAND",
    help="Name that tasks use to request COMMAND, as program:NAME.",
)
@click.option(
    "--env",
    multiple=True,
    metavar="K=V",
    help="Set an environment variable for COMMAND. Can be repeated.",
)
@no_sandbox_option
@click.option("--on-battery", is_flag=True, help="Also accept tasks while on battery.")
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="K=V",
    help="Override a proplet setting, such as slots=2. Can be repeated.",
)
@device_folder_option
@with_local_options
def work(  # noqa: PLR0913 - one for each option
    call: CommandContext,
    words: tuple[str, ...],
    node: str | None,
    broker: str | None,
    program: str | None,
    settings: tuple[str, ...],
    directory: Path | None,
    *,
    env: tuple[str, ...],
    no_sandbox: bool,
    on_battery: bool,
) -> int:
    """Run tasks on this computer (Linux, macOS or Windows) until Ctrl-C.

    INVITATION comes from `roost device invite`, or pass - to read it from standard input. It is
    needed only the first time. Tasks can run Wasm guests and, if you give one, COMMAND, such as a
    training script. COMMAND may use this computer's GPU and memory.

    By default, no task starts on battery. After sleep, the computer resumes work automatically.
    """
    first = words[0].strip("'") if words else ""  # cmd.exe does not strip single quotes.
    is_invited = first == "-" or first.startswith(_INVITATION_PREFIX)
    command = words[1:] if is_invited else words
    device = DeviceFolder((directory or call.state.device_dir).absolute())
    overrides = _parse_overrides(parse_key_values("--set", settings))
    if (program is not None or env) and not command:
        raise UsageError(f"{'--env' if env else '--program'} needs a command; put it after --")
    name = require_id("program", program or _program_name(command)) if command else None
    entry = None
    if command:
        _require_command(command)
        allowed_programs.require_consent_if_unsandboxed(call.out, is_given=no_sandbox)
        entry = allowed_programs.build_program_entry(
            command, Path.cwd(), devices=[GPU], env=parse_key_values("--env", env)
        )
    _require_not_running(device)
    if is_invited:
        if node is not None or broker is not None:
            raise UsageError("the invitation sets the node and broker; omit --node and --broker")
        _enroll(
            call.out, device, InvitationUrl.parse(sys.stdin.readline() if first == "-" else first)
        )
    elif node is not None:
        _save_identity(device, require_id("node", node), broker, call.state.root)
    elif broker is not None or not device.settings.exists():
        raise UsageError(
            "specify a site: run `roost work INVITATION` with an invitation from "
            "`roost device invite`, or `roost work --node NAME --broker URL`"
        )
    from roost.cli.device.foreground_proplet import run_proplet  # noqa: PLC0415 - not for --help

    command_file = device.root / allowed_programs.WORK_FILE_NAME
    allowed_programs.delete_programs_file(command_file)
    if name is not None and entry is not None:
        allowed_programs.allow_program(command_file, name, entry)
    report_limitations(call.out, device.state, runs_programs=not command)
    os.environ.setdefault("ROOST_LOG_LEVEL", "warning")
    os.environ.update(device.read_settings())
    os.environ.update(
        ROOST_PROGRAMS=os.pathsep.join(
            map(str, (command_file, device.root / "data" / PROGRAMS_FILE_NAME))
        ),
        ROOST_PERSONAL="true",
        ROOST_ON_BATTERY=str(on_battery),
    )
    os.environ.update(overrides)
    return run_proplet(call.out, name)


def _parse_overrides(overrides: Mapping[str, str]) -> dict[str, str]:
    """Validate the `--set` values and convert them to environment variables."""
    names = {name: name.lower().removeprefix("roost_").replace("-", "_") for name in overrides}
    for given, name in names.items():
        if name not in PropletSettings.model_fields:
            known = ", ".join(sorted(PropletSettings.model_fields))
            raise UsageError(f"--set {given}: unknown proplet setting; choose from {known}")
    return {f"ROOST_{names[given].upper()}": value for given, value in overrides.items()}


def _require_command(command: Sequence[str]) -> None:
    """Fail early if the command or its script does not exist."""
    if shutil.which(command[0]) is None:
        raise UsageError(f"command not found: {command[0]!r}")
    script = next(iter(command[1:]), "")
    if re.fullmatch(r"[^-].*\.py", script) and not Path(script).is_file():
        raise UsageError(f"there is no script {script!r} in {Path.cwd()}")


def _program_name(command: Sequence[str]) -> str:
    """Derive a program name from a command's script, as `roost try` does, or its executable."""
    file = next((word for word in command if word.endswith(".py")), command[0])
    return re.sub(r"[^A-Za-z0-9_-]+", "-", Path(file).stem).strip("-_")[:48] or "script"


def _enroll(out: CommandOutput, device: DeviceFolder, invitation: InvitationUrl) -> None:
    """Enroll this computer with an invitation, unless it is enrolled and still accepted.

    Users often rerun the same command.
    """
    has_service = device.unit.exists()
    if device.is_enrolled(invitation):
        if not device.trusts_invitation_ca(invitation):
            raise UsageError(
                f"{device.root} already belongs to another site; omit the invitation to work for "
                "that site, or choose another folder with --dir"
            )
        settings = device.read_settings()
        name = settings["ROOST_PROPLET_ID"]
        if find_login_error(broker_settings_from_env(settings)) != _NOT_AUTHORIZED:
            out.note(f"{name} is already enrolled; ignoring the invitation")
            return
        out.note(f"{name} was rejected by the broker; enrolling again")
    enroll(device, invitation, stores_proxy=False)  # A laptop moves between networks.
    if not has_service:  # Otherwise `roost program allow` would suggest restarting it.
        device.unit.unlink(missing_ok=True)


def _save_identity(device: DeviceFolder, node: str, broker: str | None, state: Path) -> None:
    """Store this computer's identity for a broker that needs no invitation."""
    known = device.read_settings() if device.settings.exists() else {}
    if "ROOST_PASSWORD" in known or known.get("ROOST_PROPLET_ID", node) != node:
        raise UsageError(
            f"{device.root} already belongs to {known.get('ROOST_PROPLET_ID')}; omit --node to "
            "work under that name, or choose another folder with --dir"
        )
    url = resolve_broker_url(broker or known.get("ROOST_BROKER"), state)
    data = device.root / "data"
    device.write_settings(
        {
            "ROOST_BROKER": broker_settings(broker=url).broker,
            "ROOST_PROPLET_ID": node,
            "ROOST_STATE_DIR": str(device.state),
            "ROOST_DATA_DIR": str(data),
        }
    )
    data.mkdir(exist_ok=True)


def _require_not_running(device: DeviceFolder) -> None:
    """Fail if a proplet already uses this folder, so that its allowed programs stay intact."""
    if (pid := lock_holder_pid(device.state)) is not None:
        raise UsageError(
            f"a proplet is already using {device.root} (pid {pid}); stop it with Ctrl-C first"
        )
