"""Commands that run as an ordinary user who may not mount, as on Ubuntu 24.04 or in Docker."""

import ctypes
import errno
import json
import os
import stat
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.support.seccomp import MOUNT, UNSHARE, forbid

USER = 65534
"""The user and group id that root switches to. Any other user stays who it is."""
OTHER_GROUP = 65533
"""A second group of that user, like a lab's."""
_ROOT = Path(__file__).parents[2]
_CLONE_NEWNS = 0x2_0000
_MS_BIND, _MS_REC, _MS_PRIVATE = 0x1000, 0x4000, 0x4_0000


def as_ordinary_user(folder: Path, *, mounts: str = "denied") -> list[str]:
    """Give a folder to an ordinary user, and return the prefix that runs a command as that user.

    The command replaces the prefix's process, so signals reach it. Its home is `folder/home`,
    unless `HOME` is already inside the folder.

    Args:
        folder: The test's folder. Call this again after root has added files to it.
        mounts: `denied`; `bubblewrap` if only bubblewrap may create mount namespaces, as with
            Ubuntu's AppArmor profile for it; or `allowed`.
    """
    assert mounts in {"denied", "bubblewrap", "allowed"}
    (folder / "home").mkdir(exist_ok=True)
    if os.geteuid() == 0:
        for path in (folder, *folder.rglob("*")):
            if path.lstat().st_uid == 0:
                os.lchown(path, USER, path.lstat().st_gid or USER)
    code = (
        f"import sys; sys.path.append({str(_ROOT)!r}); from {__name__} import execute; "
        f"execute({json.dumps(str(folder))}, {mounts!r}, sys.argv[1:])"
    )
    return [sys.executable, "-BP", "-c", code]


def execute(folder: str, mounts: str, command: Sequence[str]) -> None:
    """Restrict this process, and replace it with a command."""
    if os.geteuid() == 0:
        _expose([Path(path).resolve() for path in (folder, _ROOT, sys.prefix, sys.base_prefix)])
        os.setgroups([OTHER_GROUP])
        os.setgid(USER)
        os.setuid(USER)
        for name in [name for name in os.environ if name.startswith("XDG_")]:
            if not os.environ[name].startswith(folder):
                del os.environ[name]
        os.environ.update(USER="nobody", LOGNAME="nobody")
    if not Path.home().is_relative_to(folder):
        os.environ["HOME"] = f"{folder}/home"
    if mounts == "denied":
        forbid(UNSHARE, errno.EACCES)
        forbid(MOUNT, errno.EACCES)
    elif mounts == "bubblewrap":  # It gets its mount namespace from clone().
        forbid(UNSHARE, errno.EACCES, flags=_CLONE_NEWNS)
    os.execvp(command[0], list(command))


def _expose(paths: Sequence[Path]) -> None:
    """Let all users reach paths below private folders, such as pytest's, in a mount namespace."""
    parents = {parent for path in paths for parent in path.parents}
    private = sorted(
        parent
        for parent in parents
        if not parent.stat().st_mode & stat.S_IXOTH and parent.stat().st_uid != USER
    )
    if not private:
        return
    libc, working_folder = ctypes.CDLL(None, use_errno=True), Path.cwd()

    def mount(source: str, target: Path, kind: bytes | None, flags: int) -> None:
        failed = libc.mount(source.encode(), bytes(target), kind, ctypes.c_ulong(flags), None)
        assert not failed, f"cannot mount {target}: {os.strerror(ctypes.get_errno())}"

    assert libc.unshare(_CLONE_NEWNS) == 0, os.strerror(ctypes.get_errno())
    mount("none", Path("/"), None, _MS_REC | _MS_PRIVATE)
    for parent in private:
        children = {
            child: os.open(child, os.O_PATH) for child in parent.iterdir()
            if child.is_dir() and any(path.is_relative_to(child.resolve()) for path in paths)
        }  # fmt: skip
        mount("tmpfs", parent, b"tmpfs", 0)
        parent.chmod(0o755)
        for child, descriptor in children.items():
            child.mkdir()
            mount(f"/proc/self/fd/{descriptor}", child, None, _MS_BIND | _MS_REC)
    os.chdir(working_folder)
