"""Bubblewrap, which shuts programs in: whether it works here, and its command line.

A program of a proplet that is root has another user. Inside the sandbox root becomes that user; but
some systems take all rights from what bubblewrap starts, as Ubuntu does from 25.04 on. There
bubblewrap itself is started as that user.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Final

from roost.proplet.runtimes.program.entries import Entry
from roost.proplet.runtimes.program.identity import User, is_root
from roost.proplet.runtimes.program.view import Step, View, files, in_order, system

_OTHER_USER: Final = str(Path(__file__).parents[2] / "worker/other_user.py")
_PROBE_S: Final = 10.0
_MB: Final = 1024 * 1024
_BINDS: Final = ("--bind", "--ro-bind", "--dev-bind")
_NO_SIZE: Final = "--size"
#: For what bubblewrap says where Ubuntu 24.04 lets only root make namespaces.
_DENIED: Final = ("uid map", "RTM_NEWADDR")
_CURE: Final = (
    "on Ubuntu 24.04 this allows it: `sudo apt install apparmor-profiles && sudo cp "
    "/usr/share/apparmor/extra-profiles/bwrap-userns-restrict /etc/apparmor.d/ && "
    "sudo apparmor_parser -r /etc/apparmor.d/bwrap-userns-restrict`"
)


@dataclass(frozen=True, slots=True)
class Bubblewrap:
    """A bubblewrap that works here.

    Attributes:
        path: The program.
        version: What it says of itself.
        early: Whether root changes the user before it, since that fails inside.
        sized: Whether it can limit the size of shared memory, which 0.6 cannot.
    """

    path: str
    version: str = ""
    early: bool = False
    sized: bool = True

    def wrap(self, entry: Entry, user: User | None, view: View) -> list[str]:
        """Return the command that runs an entry's inside a sandbox."""
        steps = [*self._system(entry.memory_mb), *files(entry, view)]
        options = [*_isolation(network=entry.network), "--chdir", entry.folder]
        return self._command(steps, options, user, entry.command)

    def probe(self) -> list[str]:
        """Return the command that does nothing as programs are run."""
        nobody = User("nobody", 65534, 65534) if is_root() else None
        return self._command([*self._system(1)], [*_isolation(network=False)], nobody, ["true"])

    def _system(self, shared_mb: int) -> Iterator[Step]:
        yield from system()
        # Shared memory takes memory as well.
        size = ("--size", str(shared_mb * _MB)) if self.sized else ()
        yield Path("/dev/shm"), (*size, "--perms", "1777", "--tmpfs", "/dev/shm")  # noqa: S108

    def _command(
        self, steps: list[Step], options: list[str], user: User | None, command: Sequence[str]
    ) -> list[str]:
        if user is None or not self.early:
            return [self.path, *in_order(steps), *options, *_as_user(user), *command]
        steps = [(seen, _resolved(words)) for seen, words in steps]
        order = {
            "user": (user.uid, user.gid, user.groups),
            "needed": [self.path, *(words[1] for _, words in steps if words[0] in _BINDS)],
            "covered": [str(seen) for seen, words in steps if words[0] == "--tmpfs"],
        }
        become = [sys.executable, "-I", "-S", "-B", _OTHER_USER, json.dumps(order)]
        alone = ["--unshare-user", "--cap-drop", "ALL", "--"]
        return [*become, self.path, *in_order(steps), *options, *alone, *command]


def bubblewrap() -> Bubblewrap | None:
    """Return the bubblewrap of this device, if it is there and may do its work."""
    found = _look()
    return found if isinstance(found, Bubblewrap) else None


def missing() -> str | None:
    """Say why programs are not shut in here, and what to do about it; None: they are."""
    found = _look()
    return found if isinstance(found, str) else None


def _look() -> Bubblewrap | str:
    if sys.platform != "linux":
        return "Roost has a sandbox for programs on Linux alone"
    path = shutil.which("bwrap")
    return "bubblewrap is not installed (`apt install bubblewrap`)" if path is None else _try(path)


@cache
def _try(path: str) -> Bubblewrap | str:
    """Run something harmless as programs are run; the answer is what works, or why it does not."""
    found = Bubblewrap(path)
    refusals = [_run(found.probe())]
    if _NO_SIZE in (refusals[0] or ""):
        found = replace(found, sized=False)
        refusals = [_run(found.probe())]
    if refusals[0] is not None and is_root():
        found = replace(found, early=True)
        refusals.append(_run(found.probe()))
    if refusals[-1] is None:
        said = subprocess.run([path, "--version"], capture_output=True, check=False).stdout  # noqa: S603
        return replace(found, version=said.decode(errors="replace").strip().rpartition(" ")[2])
    denied = any(mark in (said or "") for said in refusals for mark in _DENIED)
    return f"bubblewrap does not work here ({refusals[0]}){f'; {_CURE}' if denied else ''}"


def _run(command: Sequence[str]) -> str | None:
    """Run a command as a keeper does; return what it says if it fails."""
    # A bubblewrap that is root's by its set-uid bit gets no rights then.
    alone = ["setpriv", "--no-new-privs", "--"] if shutil.which("setpriv") else []
    try:
        done = subprocess.run(  # noqa: S603 - bubblewrap
            [*alone, *command], capture_output=True, timeout=_PROBE_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if done.returncode == 0:
        return None
    said = done.stderr.decode(errors="replace").strip().splitlines() or ["it failed"]
    return f"{said[0]:.200}"


def _isolation(*, network: bool) -> list[str]:
    alone = ["--unshare-pid", "--unshare-ipc", "--unshare-uts", "--unshare-cgroup-try"]
    return [*alone, *([] if network else ["--unshare-net"]), "--die-with-parent"]


def _resolved(words: tuple[str, ...]) -> tuple[str, ...]:
    """Return a step whose source needs no links: the user may not be able to follow them."""
    option, *others = words
    return (option, os.path.realpath(others[0]), *others[1:]) if option in _BINDS else words


def _as_user(user: User | None) -> list[str]:
    """Return what turns root inside the sandbox into somebody else, for good."""
    if user is None:
        return ["--"]
    groups = f"--groups={','.join(map(str, user.groups))}" if user.groups else "--clear-groups"
    may = [
        word for name in ("SETUID", "SETGID", "SETPCAP") for word in ("--cap-add", f"CAP_{name}")
    ]
    who = [f"--reuid={user.uid}", f"--regid={user.gid}", groups]
    return [*may, "--", "setpriv", *who, "--bounding-set=-all", "--inh-caps=-all", "--"]
