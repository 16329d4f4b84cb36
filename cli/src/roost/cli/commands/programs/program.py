"""`roost program allow|list|show|remove`: commands that tasks may run on this machine."""

import shlex
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import click
from roost.chassis.secret_arguments import has_secret
from roost.cli import platform_guards
from roost.cli.commands.programs import program_extend, program_files, program_review
from roost.cli.details import print_details, select_rows
from roost.cli.device.decision_note import note_option
from roost.cli.device_options import device_dir_option, dir_option, on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.message_field_options import Option, OptionSpec, field_options
from roost.cli.options import (
    CommandContext,
    combine_options,
    no_sandbox_option,
    parse_key_values,
    with_local_options,
)
from roost.cli.output import DATASET_HEADINGS
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.proplet.file_names import PROGRAMS_FILE_NAME
from roost.proplet.runtimes.program.config import GPU, POLL_S, ProgramEntry
from roost.proplet.runtimes.program.device_secret import PUBLIC_SEEDS_VARIABLE
from roost.proplet.runtimes.program.sandbox import sandbox_unavailable_reason
from roost.proplet.runtimes.program.sandbox_consent import NO_SANDBOX_VARIABLE
from roost.site.device import allowed_programs, local_proplets, unit_access
from roost.site.device.project_approvals import find_devices, find_versions
from roost.site.systemd_unit import UNIT, add_writable_paths, install_unit_command


@click.group(name="program")
def group() -> None:
    """Choose which commands, projects and requests may run on this machine."""


group.add_command(program_review.review)
group.add_command(program_review.approve)
group.add_command(program_extend.extend)
group.add_command(program_review.trust)
group.add_command(program_review.distrust)
group.add_command(program_files.files)


_scope_options = combine_options(
    on_option(
        "proplet",
        show_default="all proplets of `roost up`",
        help="Proplet that may run the program.",
    ),
    click.option(
        "--file",
        type=click.Path(path_type=Path),
        help="Programs file of a proplet that has not enrolled, instead of --on.",
    ),
)
_PATH_OPTIONS: dict[str, OptionSpec | Option] = {
    "read": OptionSpec("--read PATH", "Let the program read this file or folder.", multiple=True),
    "write": OptionSpec(
        "--write PATH", "Let the program write to this file or folder.", multiple=True
    ),
    "overlay": OptionSpec(
        "--overlay PATH",
        "Give each device that runs the program a private, writable overlay of this folder. The "
        "original stays unchanged.",
        multiple=True,
    ),
}
_ENTRY_OPTIONS: dict[str, OptionSpec | Option] = {
    "mounts": OptionSpec(
        "--dataset NAME",
        "Dataset that the program reads in every task.",
        "those that a task names",
        multiple=True,
    ),
    **_PATH_OPTIONS,
    "env": OptionSpec("--env K=V", "Set an environment variable.", multiple=True),
    "gpu": click.option("--gpu", is_flag=True, help="Let the program use the GPUs."),
    "devices": OptionSpec("--device /dev/…", "Let the program use this device.", multiple=True),
    "network": click.option("--network", is_flag=True, help="Let the program access the network."),
    "memory_mb": OptionSpec(
        "--memory-mb",
        "Memory limit for all of the program's processes together, in MiB.",
        "the device's memory",
    ),
    "wall_s": OptionSpec(
        "--wall-s", "Kill the program if a task runs for this many seconds.", "the task's own limit"
    ),
    "user": OptionSpec(
        "--user",
        "User that the program runs as. Only a proplet that runs as root can switch.",
        "a dedicated user under root, else the proplet's user",
    ),
    "script": click.option(
        "--script",
        is_flag=True,
        help="Let each task supply a script, which must be signed by the site. COMMAND runs it, "
        "unless its shebang line (#!) names another interpreter.",
    ),
    "stay": click.option(
        "--stay",
        is_flag=True,
        help="Keep the program running between tasks, and pass them to it through ROOST_CONTROL.",
    ),
}


@group.command(
    "allow",
    cls=SectionedCommand,
    sections={
        "Execution": "--folder --env --user --script --stay --public-seeds",
        "Sandbox": "--dataset --read --write --overlay --gpu --device --network --no-sandbox",
        "Resource limits": "--memory-mb --wall-s",
        "Scope": "--on --dir --file",
    },
)
@click.argument("name")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--folder",
    type=click.Path(path_type=Path),
    show_default="this folder",
    help="Working directory of the command.",
)
@combine_options(*field_options(ProgramEntry, _ENTRY_OPTIONS))
@program_review.public_seeds_option
@no_sandbox_option
@note_option
@_scope_options
@device_dir_option("device_dir")
@with_local_options
def allow(
    call: CommandContext,
    name: str,
    command: tuple[str, ...],
    folder: Path | None,
    proplet: str | None,
    file: Path | None,
    *,
    device_dir: Path | None,
    no_sandbox: bool,
    **options: Any,
) -> None:
    """Let tasks run COMMAND on this machine as the image program:NAME.

    Put -- before COMMAND. A task selects the program and gives it files, but cannot change the
    command, its working directory or its environment. This machine's proplets pick up the change
    within a second.
    """
    require_id("program", name)
    file = _resolve_dir(device_dir, proplet, file)
    selected = _select_programs_file(call, proplet, file)
    files = selected or allowed_programs.shared_program_files(call.state)
    is_confined = unit_access.is_read_by_units(call.state, files)
    if folder is None:
        folder = unit_access.choose_default_folder(call, command) if is_confined else Path()
    entry = _build_entry(command, folder, no_sandbox=no_sandbox, **options)
    is_exempt = platform_guards.is_linux() and not entry.script  # The owner wrote the command.
    allowed_programs.require_consent_if_unsandboxed(call.out, is_given=no_sandbox or is_exempt)
    if proplet is not None:
        _warn_if_unknown_proplet(call, proplet)
    isolated = allowed_programs.isolate_writes_per_device(entry)
    for path in files:
        with allowed_programs.note_if_made_private(call.out, path):
            allowed_programs.allow_program(
                path,
                name,
                isolated if path == call.state.programs else entry,
                is_private=path.is_relative_to(call.state.root),
            )
    _wait_until_advertised(call, name, proplet, file)
    shown = entry.without_secrets()
    call.out.result(
        {"program": name, "image": f"program:{name}", **shown.model_dump(mode="json"),
         "files": list(map(str, files))},
        f"program:{name} is allowed here: {shlex.join(shown.command)} in {entry.folder} "
        f"({', '.join(map(str, files))})",
    )  # fmt: skip
    _describe_sandbox(call, entry)
    if any(map(has_secret, command)):
        call.out.note(
            "While the program runs, other users can see its secret in the process list. Pass it "
            "in a file instead; `roost kafka` has --config FILE"
        )
    if outdated := allowed_programs.outdated_library_warning(entry):
        call.out.warn(outdated)
    for note in unit_access.describe_inaccessible_paths(call.state, entry) if is_confined else ():
        call.out.note(note)
    if isolated != entry and call.state.programs in files:
        call.out.note(
            f"Each simulated device on this machine gets a private overlay of "
            f"{', '.join(isolated.overlay)}, since training scripts save files under the same "
            "names. The changes are stored in "
            f"{call.state.proplet('ID')}/state/programs/changes/{name}"
        )
    if file is not None and (
        warning := local_proplets.unused_programs_file_warning(call.state, file)
    ):
        call.out.note(warning)
    if selected is None and not allowed_programs.has_local_proplet(call.state):
        call.out.note(
            "No proplet reads this file yet; `roost up` starts some that do. On a device that "
            "enrolled with sudo, use sudo here too; on one that enrolled with --dir DIR, add "
            "--dir DIR"
        )
    _grant_unit_write_access(call, entry, files)


def _resolve_dir(folder: Path | None, proplet: str | None, file: Path | None) -> Path | None:
    """Return the programs file that `--dir` or `--file` selects, if any."""
    if folder is None:
        return file
    if proplet is not None or file is not None:
        raise UsageError("specify only one of --dir, --on and --file")
    return local_proplets.require_enrolled_device(folder).programs[0]


def _describe_sandbox(call: CommandContext, entry: ProgramEntry) -> None:
    """Print the files and the network that a program sees, if it is sandboxed."""
    if sandbox_unavailable_reason() is not None:
        return
    readable = dict.fromkeys((entry.folder, *entry.read))
    writable = ["its own HOME and /tmp", *entry.write, *entry.overlay]
    datasets = "the datasets that a task names" if entry.mounts is None else ", ".join(entry.mounts)
    text = (
        "It runs in a sandbox, with its own process list and "
        f"{'the' if entry.network else 'no'} network. It can read the system folders (such as /usr "
        f"and /etc), {', '.join(filter(None, (*readable, datasets)))}, and write to "
        f"{', '.join(writable)}"
    )
    if "/" not in readable:
        text += (
            ". Other folders and disks are hidden, even from `df`; add one with --read PATH, or "
            "all with --read /"
        )
    call.out.note(text)


def _build_entry(
    command: tuple[str, ...],
    folder: Path,
    *,
    env: tuple[str, ...],
    gpu: bool,
    public_seeds: bool,
    no_sandbox: bool,
    devices: tuple[str, ...],
    **options: Any,
) -> ProgramEntry:
    """Build an allowed-program entry from the `roost program allow` options.

    Paths are resolved against the working directory.
    """
    options |= {
        name: [str(Path(path).absolute()) for path in options[name]] for name in _PATH_OPTIONS
    }
    grants = {
        PUBLIC_SEEDS_VARIABLE: public_seeds,
        NO_SANDBOX_VARIABLE: no_sandbox and options["script"],
    }
    return allowed_programs.build_program_entry(
        command,
        folder,
        env=parse_key_values("--env", env) | {name: "1" for name in grants if grants[name]},
        devices=[*([GPU] if gpu else []), *devices],
        **{field: value for field, value in options.items() if value not in (None, ())},
    )


def _warn_if_unknown_proplet(call: CommandContext, proplet: str) -> None:
    """Warn if a proplet is not known on this machine."""
    local_names = [known.name for known in local_proplets.find_local_proplets(call.state)]
    if proplet not in local_names and not call.state.will_start_proplet(proplet):
        others = f", only {', '.join(local_names)}" if local_names else ""
        call.out.note(
            f"`roost up` here has no proplet {proplet}{others}. For a "
            "remote device, run this command there, or specify its folder with --dir"
        )


def _grant_unit_write_access(
    call: CommandContext, entry: ProgramEntry, files: Iterable[Path]
) -> None:
    """Explain how to give the device's systemd service write access to the program's paths."""
    for unit in (file.parent.parent / UNIT for file in files):
        if opened := add_writable_paths(unit, entry.write):
            call.out.note(
                f"To let the device's service write to {', '.join(opened)}, run "
                f"`{install_unit_command(unit)} && sudo systemctl daemon-reload && sudo systemctl "
                f"restart {UNIT}`"
            )


def _wait_until_advertised(
    call: CommandContext, name: str, proplet: str | None, file: Path | None
) -> None:
    """Wait until local proplets advertise a newly allowed program, so that tasks can use it."""
    instance = call.state.read_instance()
    if file is not None or instance is None or call.state.running_pid() is None:
        if call.state.is_enrolled:
            time.sleep(2 * POLL_S)  # An enrolled device's proplet cannot be queried from here.
        return
    from roost.site.device.program_availability import wait_until_advertised  # noqa: PLC0415 - only where a Roost runs

    proplets = call.state.proplet_names() if proplet is None else [proplet]
    wait_until_advertised(instance.broker, name, proplets)


@group.command("list")
@_scope_options
@dir_option
@with_local_options
def list_(
    call: CommandContext, proplet: str | None, file: Path | None, folder: Path | None
) -> None:
    """List the programs, projects, requests and trusted signers."""
    file = file or (folder and folder / "data" / PROGRAMS_FILE_NAME)
    files = _select_programs_file(call, proplet, file) or allowed_programs.all_program_files(
        call.state
    )
    call.out.table(
        ("program", "proplets", "command", "folder", "may"),
        [row for path, proplets in files.items() for row in _rows(path, proplets)],
        empty="no programs are allowed, apart from any projects; "
        "add one with `roost program allow NAME -- COMMAND`",
    )
    program_review.list_projects(call, find_devices(call.state, proplet, file))


@group.command("show")
@click.argument("name", required=False)
@_scope_options
@dir_option
@with_local_options
def show(
    call: CommandContext,
    name: str | None,
    proplet: str | None,
    file: Path | None,
    folder: Path | None,
) -> None:
    """Show a program's permissions, or a project's state.

    NAME is a program, a project or the digest of one version. `roost program review` shows a
    project's code and permissions.
    """
    file = file or (folder and folder / "data" / PROGRAMS_FILE_NAME)
    files = _select_programs_file(call, proplet, file) or allowed_programs.all_program_files(
        call.state
    )
    devices = find_devices(call.state, proplet, file)
    name = name and name.removeprefix("program:")
    rows = [row for path, proplets in files.items() for row in _rows(path, proplets)]
    versions = find_versions(devices, name)
    if versions and name is not None and all(row["program"] != name for row in rows):
        rows, name = [], None  # NAME may be a digest, which the rows' names do not match.
    projects = program_review.project_rows(call, versions or find_versions(devices, None))
    rows += [{"program": row["project"], **row} for row in projects]
    empty = "no programs are allowed; add one with `roost program allow NAME -- COMMAND`"
    fields = (
        "program", "digest", "proplets", "proplet", "state", "requested_by", "message", "command",
        "folder", "mounts", "read", "user", "may", "file",
    )  # fmt: skip
    selected = select_rows(rows, "program", name, noun="program", empty=empty)
    print_details(call.out, selected, fields, DATASET_HEADINGS)


def _rows(file: Path, proplets: str) -> Iterator[dict[str, object]]:
    for name, stored in allowed_programs.read_programs(file).items():
        entry = stored.without_secrets()
        yield {
            "program": name,
            "proplets": proplets,
            "command": shlex.join(entry.command),
            "folder": entry.folder,
            "may": ", ".join(_describe_permissions(entry)),
            **entry.model_dump(mode="json", exclude={"command", "folder"}),
            "file": str(file),
        }


def _describe_permissions(entry: ProgramEntry) -> Iterator[str]:
    yield "all memory" if entry.memory_mb is None else f"{entry.memory_mb} MB"
    if entry.wall_s is not None:
        yield f"{entry.wall_s:g} s"
    if entry.network:
        yield "network"
    yield from entry.devices
    yield from (f"write {path}" for path in entry.write)
    yield from (f"change {path} for itself" for path in entry.overlay)
    if entry.unconfined:
        yield "all that its user may"
    if entry.env.get(PUBLIC_SEEDS_VARIABLE) == "1":
        yield "public seeds"
    if entry.stay:
        yield "stay loaded"
    if entry.script:
        yield "run what tasks bring"
    if entry.env.get(NO_SANDBOX_VARIABLE) == "1":
        yield "run without a sandbox"


@group.command("remove")
@click.argument("name")
@note_option
@_scope_options
@dir_option
@with_local_options
def remove(
    call: CommandContext, name: str, proplet: str | None, file: Path | None, folder: Path | None
) -> None:
    """Stop tasks from running program NAME on this machine.

    NAME can also be a project or the digest of one version, or the id of a request. That rejects
    it or withdraws its approval, and stops its processes.
    """
    name = ",".join(require_id("program", word.removeprefix("sha256:")) for word in name.split(","))
    file = file or (folder and folder / "data" / PROGRAMS_FILE_NAME)
    files = _select_programs_file(call, proplet, file) or allowed_programs.all_program_files(
        call.state
    )
    removed = []
    for path in files:
        with allowed_programs.note_if_made_private(call.out, path):
            removed.append(allowed_programs.forbid_program(path, name))
    is_project = program_review.forbid_project(call, find_devices(call.state, proplet, file), name)
    if is_project and not any(removed):
        return
    if not any(removed):
        names = sorted(
            {program for path in files for program in allowed_programs.read_programs(path)}
        )
        allowed = ", ".join(names) or "none"
        raise UsageError(f"no program {name!r} is allowed here; allowed: {allowed}")
    call.out.result({"program": name}, f"program:{name} is no longer allowed here")


def _select_programs_file(
    call: CommandContext, proplet: str | None, file: Path | None
) -> dict[Path, str] | None:
    """Return {programs file: proplet} for `--on` or `--file`; None if neither is given."""
    if proplet is not None and file is not None:
        raise UsageError("specify only one of --on and --file")
    if proplet is not None:
        return {local_proplets.get_local_proplet(call.state, proplet).programs[0]: proplet}
    return None if file is None else {file.absolute(): "all"}
