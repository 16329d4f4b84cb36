"""Reading and editing the file in which a device's owner allows programs.

Hand-written content is preserved, except for the program being changed. The file is replaced
atomically, so that a proplet never reads a partial one.
"""

import json
import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from pydantic import ValidationError
from roost.chassis.files import write_atomic
from roost.client.errors import UsageError
from roost.proplet.file_names import PROGRAMS_FILE_NAME
from roost.proplet.runtimes.program.config import (
    InvalidProgramsFileError,
    ProgramEntry,
    parse_programs_file,
)
from roost.proplet.runtimes.program.sandbox import sandbox_unavailable_reason
from roost.proplet.runtimes.program.sandbox_mounts import paths_to_expose
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.site.device import local_proplets
from roost.site.device.decision_history import Setting, Settings, noting, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.machine_report import require_usable_folder
from roost.site.device.private_files import write_private
from roost.site.device.toml_editing import Table, edit_toml, set_table
from roost.site.reporting import Reporter
from roost.site.state_dir import StateDir
from roost.site.supervision import Systemd, find_supervisor
from roost.wire.message import summarize_validation_error
from roost.wire.purposes import is_reserved_image

WORK_FILE_NAME = "work.toml"
"""The file that allows the command of `roost work`. Every start rewrites it."""
_PROBE_S = 60.0
# Prints the paths in which a Python interpreter looks for packages.
_PROBE = """
import json, site, sys
users = site.getuserbase() if site.ENABLE_USER_SITE else None
print(json.dumps([sys.path, [sys.prefix, sys.base_prefix], users]))
"""
# Prints whether an interpreter has a `roost.train` that lacks secret seeds, without importing it.
_OUTDATED_PROBE = """
import importlib.util, os
folder = importlib.util.find_spec("roost.train").submodule_search_locations[0]
print(not os.path.exists(os.path.join(folder, "task_seeds.py")))
"""
_SHEBANG_BYTES = 1024
_TRAIN = "roost.train"
# Matches a Python shebang, including the /bin/sh form that pip writes for long paths.
_INTERPRETER = re.compile(rb"#!(/bin/sh\n'''exec' )?\"?(?P<python>/[^\n\"]*/python[0-9.]*)[ \"\n]")


def describe_missing_sandbox(known_cause: str | None = None) -> str | None:
    """Return a warning if this machine cannot run programs in a sandbox, else None.

    Args:
        known_cause: Why the proplet has no sandbox, or None to probe as this user.
    """
    if (cause := known_cause or sandbox_unavailable_reason()) is None:
        return None
    return (
        f"{cause}. Without a sandbox, the program runs with your permissions: it can access the "
        "network and all your files, including this device's password, its keys, and data "
        "protected by `roost data allow`. Those rules apply to what it passes to Roost, not to "
        "what it sends directly"
    )


def require_consent_if_unsandboxed(
    out: Reporter | None, known_cause: str | None = None, *, is_given: bool
) -> None:
    """Require the owner's consent before allowing a program on a machine without a sandbox.

    Args:
        out: Receives the warning, or None.
        known_cause: Why the proplet has no sandbox, or None to probe as this user.
        is_given: Whether the owner consents.

    Raises:
        UsageError: If there is no sandbox and `--no-sandbox` was not given.
    """
    if (warning := describe_missing_sandbox(known_cause)) is None:
        return
    if not is_given:
        raise UsageError(f"{warning}. If you trust it, pass --no-sandbox")
    if out is not None:
        out.note(warning)


def shared_program_files(state: StateDir) -> dict[Path, str]:
    """Return the machine-wide allowed-programs files, each labelled with its proplets.

    These are the files of `roost up`, of an enrolled device, and of a device that is configured in
    the environment or the working directory. Under systemd, each proplet reads only its own file.
    """
    enrolled = (
        {state.device_dir / "data" / PROGRAMS_FILE_NAME: "board"} if state.is_enrolled else {}
    )
    managed = {state.programs_of(name) for name in state.proplet_names()}
    for device in local_proplets.find_local_proplets(state):
        file = device.programs[0]
        if file not in managed and file.resolve() not in map(Path.resolve, enrolled):
            enrolled[file] = device.name
    shared = {state.programs: "all"} if state.proplet_names() or not enrolled else {}
    if isinstance(find_supervisor(state), Systemd) and state.proplet_names():
        shared = {state.programs_of(name): name for name in state.proplet_names()}
    return {**shared, **enrolled}


def has_local_proplet(state: StateDir) -> bool:
    """Return whether any local proplet visible to this user reads an allowed-programs file."""
    return bool(state.proplet_names()) or list(shared_program_files(state)) != [state.programs]


def all_program_files(state: StateDir) -> dict[Path, str]:
    """Return the machine-wide allowed-programs files and existing ones of `roost up` proplets."""
    single = {state.programs_of(name): name for name in state.proplet_names()}
    return {
        **shared_program_files(state),
        **{file: name for file, name in single.items() if file.exists()},
    }


def programs_with_network(state: StateDir, images: Collection[str]) -> list[str]:
    """Return the names of the local programs among `images` that have network access."""
    allowed = [
        entries for file in all_program_files(state) for entries in read_programs(file).items()
    ]
    return sorted(
        {
            name
            for name, entry in allowed
            if f"{PROGRAM_SCHEME}{name}" in images and (entry.network or entry.unconfined)
        }
    )


def read_programs(file: Path) -> dict[str, ProgramEntry]:
    """Return the programs that the file allows, or none if it does not exist.

    Raises:
        UsageError: If the file is invalid or unreadable.
    """
    try:
        return parse_programs_file(str(file), file.read_bytes())
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}") from error
    except InvalidProgramsFileError as error:
        raise UsageError(
            f"{error}; fix it by hand: the whole file is ignored until then"
        ) from error


def build_program_entry(command: Sequence[str], folder: Path, **more: Any) -> ProgramEntry:
    """Build the allowed-program entry for a command as it would currently run in `folder`.

    Args:
        command: The command line. The executable is looked up as a shell would.
        folder: The working directory.
        more: Other fields of the entry.

    Raises:
        UsageError: If the command or folder does not exist, or a field is invalid.
    """
    folder = folder.expanduser().absolute()
    if not folder.is_dir():
        raise UsageError(f"folder {folder} does not exist")
    path = _find_executable(command[0], folder)
    env = dict(more.pop("env", {}))
    read, python_env = _runtime_requirements(path, env)
    # Expose files named by absolute path, such as a script, which the sandbox would otherwise hide.
    read += [word for word in (path, *command[1:]) if word[:1] == "/" and os.path.isfile(word)]  # noqa: PTH113 - a word of any length
    fields = {
        "command": [path, *command[1:]],
        "folder": str(folder),
        "env": {**python_env, **env},
        "read": [*more.pop("read", ()), *paths_to_expose(read, folder)],
        **more,
    }
    try:
        return ProgramEntry.model_validate_json(json.dumps(fields))
    except (ValidationError, UnicodeError) as error:
        message = (
            summarize_validation_error(error) if isinstance(error, ValidationError) else str(error)
        )
        raise UsageError(message) from error


def isolate_writes_per_device(entry: ProgramEntry) -> ProgramEntry:
    """Adapt an allowed training script's entry so that simulated devices do not share files.

    Otherwise each device would save its `best.pt` to the same path and load another's. Other
    programs write to the folders directly, as their owner specified.
    """
    folders = tuple(path for path in entry.write if Path(path).is_dir())
    if not folders or not _is_training_script(entry):
        return entry
    write = tuple(path for path in entry.write if path not in folders)
    return entry.model_copy(update={"write": write, "overlay": (*entry.overlay, *folders)})


def outdated_library_warning(entry: ProgramEntry) -> str | None:
    """Return a warning if a training script's `roost.train` cannot use secret seeds, else None."""
    with suppress(OSError, subprocess.SubprocessError):  # It is unreadable, or lacks the library.
        python = _python_of(Path(entry.command[0])) if _is_training_script(entry) else None
        if python and _probe(python, _OUTDATED_PROBE, entry.env).strip() == b"True":
            return (
                f"{python} has a roost.train from before 0.5.0, so the server can compute "
                "the script's random numbers, including privacy noise. Upgrade Roost there"
            )
    return None


def _is_training_script(entry: ProgramEntry) -> bool:
    """Return whether the command runs a script that uses `roost.train`."""
    if _TRAIN in entry.command:
        return True
    scripts = [Path(entry.folder, word) for word in entry.command[1:] if word.endswith(".py")]
    return any(script.is_file() and _TRAIN.encode() in script.read_bytes() for script in scripts)


def allow_program(file: Path, name: str, entry: ProgramEntry, *, is_private: bool = True) -> None:
    """Add a program to an allowed-programs file, replacing any entry with the same name.

    Clear `is_private` if the proplet may run as an unknown user. The file then stays readable,
    unless it holds a secret.

    Raises:
        UsageError: If the name is reserved, or the file is invalid or cannot be written.
    """
    if is_reserved_image(PROGRAM_SCHEME + name):
        raise UsageError(f"the name {name} is reserved for the terms of datasets; choose another")
    require_usable_folder(file)

    def change(document: Table) -> None:
        if "program" not in document:
            document["program"] = {name: {}}
        elif name not in document["program"]:
            document["program"][name] = {}
        set_table(document["program"][name], entry.model_dump(mode="json", exclude_defaults=True))

    _edit(file, change, is_private=is_private)


def forbid_program(file: Path, name: str, note: str | None = None) -> bool:
    """Remove a program from an allowed-programs file, and return whether it was there.

    Raises:
        UsageError: If the file is invalid or cannot be written.
    """
    if name not in read_programs(file):
        return False
    with noting(note):
        _edit(file, lambda document: document["program"].pop(name, None))
    return True


def delete_programs_file(file: Path) -> None:
    """Delete an allowed-programs file, even an invalid one, and record what it allowed."""
    with lock_for_edit(file) as target:
        before: Settings = {}
        with suppress(UsageError):
            before = read_settings(target)
        record_change(target, before, {})
        file.unlink(missing_ok=True)


def read_settings(file: Path) -> Settings:
    """Return the allowed programs, for the history. Raise `UsageError` if the file is invalid."""
    return _describe_programs(read_programs(file))


def _describe_programs(programs: Mapping[str, ProgramEntry]) -> Settings:
    settings = {}
    for name, entry in programs.items():
        values = entry.without_secrets().model_dump(mode="json", exclude_defaults=True)
        if entry.env:  # Any value may be a secret, and the history is permanent.
            values["env"] = sorted(entry.env)
        settings[name] = Setting("program", "allowed", name, values)
    return settings


@contextmanager
def note_if_made_private(out: Reporter, file: Path) -> Iterator[None]:
    """Report if the block closes a programs file to other users, or creates it with a secret."""
    existed, was_public = os.path.exists(file), _is_public(file)  # noqa: PTH110 - never raises
    yield
    if sys.platform == "win32" or _is_public(file) or (existed and not was_public):
        return
    holds_secret = any(entry.holds_secret() for entry in read_programs(file).values())
    if holds_secret or was_public:
        reason = "holds a secret" if holds_secret else "is in Roost's state folder"
        out.note(
            f"{file} is now private (mode {stat.S_IMODE(file.stat().st_mode):04o}), because it "
            f"{reason}. A proplet that cannot read it runs no programs; if yours runs as another "
            f"user, run `sudo chown USER {shlex.quote(str(file))}`"
        )


def _is_public(file: Path) -> bool:
    with suppress(OSError):
        return bool(file.stat().st_mode & stat.S_IROTH)
    return False


def _edit(file: Path, change: Callable[[Table], None], *, is_private: bool = False) -> None:
    with lock_for_edit(file) as target:
        before = read_settings(target)
        content = edit_toml(target, change)
        try:
            programs = parse_programs_file(str(file), content)
            record_change(target, before, _describe_programs(programs))
            entries = programs.values()
            was_private = target.exists() and not target.stat().st_mode & stat.S_IRWXO
            if is_private or was_private or any(entry.holds_secret() for entry in entries):
                write_private(target, content)
            else:
                write_atomic(target, content)
        except InvalidProgramsFileError as error:
            raise UsageError(str(error)) from error
        except OSError as error:
            raise UsageError(f"cannot write {file}: {error.strerror}") from error


def _find_executable(command: str, folder: Path) -> str:
    is_path = "/" in command or os.sep in command
    executable = shutil.which(str(folder / command) if is_path else command)
    if executable is None:
        reason = "not an executable file" if is_path else "command not found"
        raise UsageError(f"{command}: {reason}; specify it as you would in a shell in {folder}")
    return str(Path(executable).absolute())


def _runtime_requirements(path: str, env: Mapping[str, str]) -> tuple[list[str], dict[str, str]]:
    """Return the folders and variables that a command needs, including a Python's package paths."""
    folders = [p.parent for p in _symlink_chain(Path(path))]
    # Use the prefix above each bin/, except for /bin, which would expose all of /.
    install_roots = [p.parent for p in folders if p.name == "bin" and p != Path("/bin")]
    needed = [str(p) for p in install_roots]
    python = _python_of(Path(path))
    if python is None:
        return needed, {}
    try:
        packages, prefixes, user_base = json.loads(_probe(python, _PROBE, env))
    except (OSError, subprocess.SubprocessError, ValueError) as error:
        raise UsageError(f"cannot run {python}: {error}") from error
    # The sandbox has a separate home, where Python would look for the user's packages.
    extra_env = {"PYTHONUSERBASE": user_base} if user_base and Path(user_base).is_dir() else {}
    return [*needed, *packages, *prefixes], extra_env


def _probe(python: str, code: str, env: Mapping[str, str]) -> bytes:
    """Run code with a program's interpreter and variables, and return its output."""
    system = os.environ if sys.platform == "win32" else {}  # Python needs these on Windows.
    return subprocess.run(  # noqa: S603 - the owner's own interpreter
        [python, "-c", code],
        env={**system, "PATH": os.defpath, "HOME": str(Path.home()), **env},
        cwd="/",
        capture_output=True,
        timeout=_PROBE_S,
        check=True,
    ).stdout


def _python_of(path: Path) -> str | None:
    """Return the Python interpreter that a command is, or that its shebang names; else None."""
    if path.name.startswith("python"):
        return str(path)
    with path.open("rb") as file:
        shebang = _INTERPRETER.match(file.read(_SHEBANG_BYTES))
    return None if shebang is None else os.fsdecode(shebang["python"])


def _symlink_chain(path: Path) -> Iterator[Path]:
    """Yield the path and each target in its chain of symbolic links."""
    yield path
    while path.is_symlink():
        path = Path(os.path.normpath(path.parent / path.readlink()))
        yield path
