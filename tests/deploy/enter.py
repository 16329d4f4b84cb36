"""Starts a container's process in new namespaces: `python enter.py SPEC`, as root.

The root folder is created from only the paths in the specification, and is read-only. The
process gets the container's user, environment and command, no capability, and no way to any.
"""

from __future__ import annotations

import ctypes
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

_PDEATHSIG, _CAPBSET_DROP, _NO_NEW_PRIVS, _MDWE = 1, 24, 38, 65
_LAST_CAPABILITY = Path("/proc/sys/kernel/cap_last_cap")
#: Of this machine's system: programs, libraries, devices.
_SYSTEM = ("bin", "lib", "lib64", "sbin", "usr", "etc", "dev", "proc")
_LIBC = ctypes.CDLL(None, use_errno=True)


def mount(*words: object) -> None:
    """Call `mount`."""
    subprocess.run(["mount", *map(str, words)], check=True)


def bind(source: Path, root: Path, target: str, *, read_only: bool) -> None:
    """Bind-mount a file or folder below the new root."""
    place = root / target.lstrip("/")
    if source.is_dir():
        place.mkdir(parents=True, exist_ok=True)
    elif not place.exists():
        place.parent.mkdir(parents=True, exist_ok=True)
        place.touch()
    mount("--bind", source, place)
    if read_only:
        mount("-o", "remount,bind,ro", place)


def build(spec: dict[str, object], root: Path) -> None:
    """Make the root folder."""
    mount("--make-rprivate", "/")
    mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", root)
    for name in _SYSTEM:
        place = Path("/", name)
        if place.is_symlink():
            (root / name).symlink_to(place.readlink())
        elif place.exists():
            bind(place, root, name, read_only=name not in ("dev", "proc"))
    for target in spec["tmpfs"]:  # type: ignore[attr-defined]
        place = root / target.lstrip("/")
        place.mkdir(parents=True, exist_ok=True)
        execution = "exec" if spec.get("private_tmp") else "noexec"  # systemd's, or Docker's
        mount("-t", "tmpfs", "-o", f"{execution},nosuid,nodev,mode=1777", "tmpfs", place)
    for source, target, read_only in spec["binds"]:  # type: ignore[attr-defined]
        bind(Path(source), root, target, read_only=read_only)
    mount("-o", f"remount,{'ro,' if spec['read_only'] else ''}mode=755", root)


def call(*words: int) -> None:
    """Call `prctl`."""
    if _LIBC.prctl(*words, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), f"prctl {words}")


def drop_privileges(uid: int, gid: int) -> None:
    """Switch to a user who cannot regain privileges."""
    for capability in range(int(_LAST_CAPABILITY.read_text()) + 1):
        call(_CAPBSET_DROP, capability)
    os.setgroups([])
    os.setgid(gid)
    os.setuid(uid)
    call(_NO_NEW_PRIVS, 1)
    call(_PDEATHSIG, signal.SIGKILL)


def main() -> None:
    """Execute the container's command."""
    spec = json.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))
    root = Path(spec["root"])
    build(spec, root)
    os.chroot(root)
    os.chdir(spec["folder"])
    os.umask(0o022)
    if spec["uid"] != 0:
        drop_privileges(spec["uid"], spec["gid"])
    if spec.get("no_writable_code"):  # MemoryDenyWriteExecute=, by the kernel's own means
        call(_MDWE, 1)
    os.execvpe(spec["argv"][0], spec["argv"], spec["environment"])


if __name__ == "__main__":
    main()
