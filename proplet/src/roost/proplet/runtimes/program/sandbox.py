"""The bubblewrap sandbox for programs: probing whether it works, and building its command line.

When the proplet is root, programs run as another user. Normally root switches to that user inside
the sandbox. Some systems, such as Ubuntu 25.04 and later, strip all capabilities from processes
that bubblewrap starts. On those, bubblewrap itself is started as that user.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Final

from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.limits import memory_limit_mb
from roost.proplet.runtimes.program.run_as_user import User, is_root
from roost.proplet.runtimes.program.sandbox_mounts import (
    SYSTEM_DIR_NAMES,
    SandboxDirectories,
    Step,
    program_mounts,
    sort_mount_options,
    system_mounts,
)

_OTHER_USER: Final = str(Path(__file__).parents[2] / "worker/other_user.py")
_PROBE_S: Final = 10.0
_MB: Final = 1024 * 1024
_BINDS: Final = ("--bind", "--ro-bind", "--dev-bind")
_NO_SIZE: Final = "--size"
_APPTAINER_GPU_LIBRARIES: Final = ".singularity.d/libs"
_DENIED: Final = ("uid map", "RTM_NEWADDR")
"""Parts of bubblewrap's errors when Ubuntu 24.04 allows only root to create namespaces."""
_APPARMOR_HINT: Final = (
    "on Ubuntu 24.04, enable it with `sudo apt install apparmor-profiles && sudo cp "
    "/usr/share/apparmor/extra-profiles/bwrap-userns-restrict /etc/apparmor.d/ && "
    "sudo apparmor_parser -r /etc/apparmor.d/bwrap-userns-restrict`"
)
_NAMESPACE_HINT: Final = (
    "run Roost outside any container or systemd unit that forbids user namespaces, or enable them"
)


@dataclass(frozen=True, slots=True)
class Bubblewrap:
    """A working bubblewrap installation.

    Attributes:
        path: The executable.
        version: The version that it reports.
        switches_user_first: Whether root must switch users before starting it, because that fails
            inside.
        supports_size: Whether it can limit the size of shared memory, which version 0.6 cannot.
    """

    path: str
    version: str = ""
    switches_user_first: bool = False
    supports_size: bool = True

    def wrap(self, entry: ProgramEntry, user: User | None, view: SandboxDirectories) -> list[str]:
        """Return the command line that runs an approved program inside a bubblewrap sandbox."""
        steps = [*self._system(memory_limit_mb(entry)), *program_mounts(entry, view)]
        options = [*_isolation(network=entry.network), "--chdir", entry.folder]
        return self._command(steps, options, user, entry.command)

    def probe(self) -> list[str]:
        """Return a command line that runs ``true`` in the same kind of sandbox as programs."""
        nobody = User("nobody", 65534, 65534) if is_root() else None
        return self._command([*self._system(1)], [*_isolation(network=False)], nobody, ["true"])

    def _system(self, shared_mb: int) -> Iterator[Step]:
        yield from system_mounts()
        # Shared memory uses RAM too, so limit its size.
        size = ("--size", str(shared_mb * _MB)) if self.supports_size else ()
        yield Path("/dev/shm"), (*size, "--perms", "1777", "--tmpfs", "/dev/shm")  # noqa: S108

    def _command(
        self, steps: list[Step], options: list[str], user: User | None, command: Sequence[str]
    ) -> list[str]:
        if user is None or not self.switches_user_first:
            return [self.path, *sort_mount_options(steps), *options, *_as_user(user), *command]
        steps = [(target, _resolved(args)) for target, args in steps]
        config = {
            "user": (user.uid, user.gid, user.groups),
            "needed": [self.path, *(args[1] for _, args in steps if args[0] in _BINDS)],
            "covered": [str(target) for target, args in steps if args[0] == "--tmpfs"],
        }
        switch_user = [sys.executable, "-I", "-S", "-B", _OTHER_USER, json.dumps(config)]
        unprivileged = ["--unshare-user", "--cap-drop", "ALL", "--"]
        return [
            *switch_user,
            self.path,
            *sort_mount_options(steps),
            *options,
            *unprivileged,
            *command,
        ]


def portable_options(
    mounts: Iterable[Step], folder: str, user: User | None, *, network: bool
) -> list[str]:
    """Return bubblewrap's arguments before a command, for a host whose system folders may differ.

    Args:
        mounts: The program's own mounts.
        folder: Its working directory.
        user: The user to switch to, or None.
        network: Whether it has network access.
    """
    system = (Path("/", name) for name in (*SYSTEM_DIR_NAMES, _APPTAINER_GPU_LIBRARIES))
    steps: list[Step] = [
        *((path, ("--ro-bind-try", str(path), str(path))) for path in system),
        (Path("/proc"), ("--proc", "/proc")),
        (Path("/dev"), ("--dev", "/dev")),
        (Path("/dev/shm"), ("--perms", "1777", "--tmpfs", "/dev/shm")),  # noqa: S108
    ]
    for path, (option, *paths) in mounts:  # That host may lack the files of this one's resolver.
        is_optional = option == "--ro-bind" and paths[0].startswith(("/run/", "/var/lib/ca-"))
        steps.append((path, ("--ro-bind-try" if is_optional else option, *paths)))
    options = [*_isolation(network=network), "--chdir", folder]
    if user is None:  # In a rootless container, the proplet's user is root.
        options += ["--cap-drop", "ALL"]
    return [*sort_mount_options(steps), *options, *_as_user(user)]


def find_bubblewrap() -> Bubblewrap | None:
    """Return this device's bubblewrap if it is installed and works, otherwise None."""
    result = _detect()
    return result if isinstance(result, Bubblewrap) else None


def sandbox_unavailable_reason() -> str | None:
    """Return why programs are not sandboxed here and how to fix that, or None if they are."""
    result = _detect()
    return result if isinstance(result, str) else None


def _detect() -> Bubblewrap | str:
    if sys.platform != "linux":
        return "programs are sandboxed only on Linux"
    path = shutil.which("bwrap")
    return (
        "bubblewrap is not installed (`apt install bubblewrap`)" if path is None else _probe(path)
    )


@cache
def _probe(path: str) -> Bubblewrap | str:
    """Probe bubblewrap, and return a working configuration or the reason that none works."""
    sandbox = Bubblewrap(path)
    errors = [_run(sandbox.probe())]
    if _NO_SIZE in (errors[0] or ""):
        sandbox = replace(sandbox, supports_size=False)
        errors = [_run(sandbox.probe())]
    if errors[0] is not None and is_root():
        sandbox = replace(sandbox, switches_user_first=True)
        errors.append(_run(sandbox.probe()))
    if errors[-1] is None:
        output = subprocess.run([path, "--version"], capture_output=True, check=False).stdout  # noqa: S603
        return replace(sandbox, version=output.decode(errors="replace").strip().rpartition(" ")[2])
    denied = any(phrase in (error or "") for error in errors for phrase in _DENIED)
    hint = _APPARMOR_HINT if denied else _NAMESPACE_HINT
    return f"bubblewrap does not work here ({errors[0]}); {hint}, and restart Roost"


def _run(command: Sequence[str]) -> str | None:
    """Run a command as a subreaper would. Return its error message, or None on success."""
    # With no_new_privs, a setuid-root bubblewrap gains no privileges.
    prefix = ["setpriv", "--no-new-privs", "--"] if shutil.which("setpriv") else []
    try:
        result = subprocess.run(  # noqa: S603 - bubblewrap
            [*prefix, *command], capture_output=True, timeout=_PROBE_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if result.returncode == 0:
        return None
    lines = result.stderr.decode(errors="replace").strip().splitlines() or ["it failed"]
    return f"{lines[0]:.200}"


def _isolation(*, network: bool) -> list[str]:
    namespaces = ["--unshare-pid", "--unshare-ipc", "--unshare-uts", "--unshare-cgroup-try"]
    return [*namespaces, *([] if network else ["--unshare-net"]), "--die-with-parent"]


def _resolved(words: tuple[str, ...]) -> tuple[str, ...]:
    """Return a sandbox mount option with the symlinks in its source path resolved.

    The program's user may be unable to follow them.
    """
    option, *others = words
    return (option, os.path.realpath(others[0]), *others[1:]) if option in _BINDS else words


def _as_user(user: User | None) -> list[str]:
    """Return the arguments that permanently switch from root to ``user`` inside the sandbox."""
    if user is None:
        return ["--"]
    groups = f"--groups={','.join(map(str, user.groups))}" if user.groups else "--clear-groups"
    capabilities = [
        arg for name in ("SETUID", "SETGID", "SETPCAP") for arg in ("--cap-add", f"CAP_{name}")
    ]
    ids = [f"--reuid={user.uid}", f"--regid={user.gid}", groups]
    return [*capabilities, "--", "setpriv", *ids, "--bounding-set=-all", "--inh-caps=-all", "--"]
