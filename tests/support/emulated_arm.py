"""`make arm`: Roost on an emulated aarch64 board. Takes root on Debian; never runs in CI.

    python -m tests.support.emulated_arm [--root DIR] [tests] [task] [demo] [-- WORDS FOR PYTEST]

The board is a separate Debian below `build/arm`, with a copy of this repository. Each step has
its own mounts, processes and network there, so that nothing of it outlives the step.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.support.uv import ROOT, find_uv

_PACKAGES = "qemu-user-static binfmt-support debootstrap iproute2"
_EMULATOR = Path("/proc/sys/fs/binfmt_misc/qemu-aarch64")
_SITE = "venv/lib/python3.11/site-packages"
_PYTHON = "/venv/bin/python"
_ENTER = """
ip link set lo up && mount -t proc proc "$0/proc" && mount --rbind /dev "$0/dev" &&
exec chroot "$0" /usr/bin/env -i -C /roost PATH=/venv/bin:/usr/sbin:/usr/bin HOME=/root \
    LANG=C.UTF-8 ROOST_MDNS=off /bin/sh -c '"$@"; exit $?' sh "$@"
"""
_TESTS = ("tests/chassis", "tests/agent", "tests/proplet")
#: No bubblewrap works under the emulator, and without it root's programs are refused.
_AS_A_USER = (
    "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups",
    "env", "HOME=/tmp", "HYPOTHESIS_STORAGE_DIRECTORY=/tmp/hypothesis",
)  # fmt: skip
_NOT_EMULATED = (
    # The emulator's own memory would count, and its words at a crash.
    "proplet/guest/test_guest.py::test_successful_guest_has_stdout_and_usage_recorded",
    "proplet/guest/test_memory.py::test_guest_can_grow_to_4_gib_without_committing_memory",
    "proplet/runtimes/test_programs.py::test_fatal_signal_is_named_in_the_message",
    # It has no limit of address space, no seccomp, and lets nobody adopt orphans.
    "proplet/guest/test_memory.py::test_limited_address_space_runs_the_guest_or_reports_the_limit",
    "proplet/test_old_kernel.py",
    "proplet/runtimes/test_programs.py::test_detached_children_and_workspace_are_removed_when_a_program_ends[bare-pass",
    # These need bubblewrap.
    "proplet/adapters/test_budgets.py::test_program_that_declares_no_cost_is_denied_data",
    "proplet/adapters/test_sum_only_data.py::test_persistent_files_are_hidden_from_a_later_task_without_the_mount",
    # It truncates TCP_INFO to four bytes.
    "chassis/mqtt/test_packet_loss.py::test_counters_come_from_the_kernel",
)
_ROUNDS = 3
_LEARNT = 0.8


def check_requirements() -> None:
    """Exit with instructions unless this machine can emulate the board."""
    if os.geteuid() != 0:
        sys.exit("error: making an aarch64 system takes root: sudo make arm")
    if not all(map(shutil.which, ("debootstrap", "ip", "unshare"))):
        sys.exit(f"error: this needs: apt-get install {_PACKAGES}")
    if not _EMULATOR.exists():
        sys.exit(
            f"error: this kernel runs no aarch64 programs yet: apt-get install {_PACKAGES}; "
            "mount -t binfmt_misc none /proc/sys/fs/binfmt_misc; "
            "update-binfmts --enable qemu-aarch64"
        )


def on_board(root: Path, *command: object, capture: bool = False) -> tuple[int, str]:
    """Run a command on the board; its exit code, and if asked for what it printed."""
    alone = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child")
    done = subprocess.run(
        [*alone, "sh", "-c", _ENTER, str(root), *map(str, command)],
        stdout=subprocess.PIPE if capture else None, text=True, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout or ""


def prepare(root: Path) -> None:
    """Make the board unless it is there, and give it this repository as it is now."""
    if (root / "debootstrap").exists() or not (root / "lib/ld-linux-aarch64.so.1").exists():
        if root.exists() and any(root.iterdir()):
            sys.exit(f"error: {root} holds no whole aarch64 system: remove it, or name another")
        root.parent.mkdir(parents=True, exist_ok=True)
        wanted = "--include=ca-certificates,python3,python3-venv,mosquitto"
        how = ["--arch=arm64", "--variant=minbase", wanted, "bookworm", str(root)]
        subprocess.run(["debootstrap", *how], check=True)
    listed = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    shutil.rmtree(root / "roost", ignore_errors=True)
    for name in subprocess.check_output(listed, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (root / "roost" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, root / "roost" / name)
    if not (root / _SITE).exists():
        assert on_board(root, "python3", "-m", "venv", "--without-pip", "/venv")[0] == 0
    _install(root)


def _install(root: Path) -> None:
    """Install the locked wheels for aarch64 from outside, where nothing is emulated."""
    uv, copy = find_uv(), root / "roost"
    groups = ["--all-packages", "--no-default-groups", "--group", "test"]
    export = [uv, "export", "--quiet", "--frozen", "--no-hashes", *groups]
    board = ["--python-platform", "aarch64-manylinux_2_34", "--python-version", "3.11"]
    subprocess.run(
        [uv, "pip", "install", "--quiet", "--python", sys.executable, *board, "--no-deps",
         "--link-mode", "copy", "--target", root / _SITE, "-r", "-"],
        input=subprocess.check_output(export, cwd=copy), cwd=copy, check=True,
    )  # fmt: skip
    for paths in (root / _SITE).glob("*.pth"):
        paths.write_text(paths.read_text().replace(str(copy), "/roost"))
    if sys.version_info[:2] == (3, 11):  # else the board compiles them, slowly
        compiling = [sys.executable, "-m", "compileall", "-qq", "-s", root, "-p", "/"]
        subprocess.run([*compiling, root / _SITE, copy], check=False)


def tests(root: Path, words: Sequence[str]) -> bool:
    """The fast tests of chassis, agent, proplet and guest."""
    fast = ("-q", "--no-header", "--tb=short", "-m", "not slow and not system and not extra")
    left_out = (f"--deselect=tests/{name}" for name in _NOT_EMULATED)
    pytest = (_PYTHON, "-m", "pytest", "-p", "no:cacheprovider", *fast, *left_out)
    return on_board(root, *_AS_A_USER, *pytest, *(words or _TESTS))[0] == 0


def task(root: Path, _words: Sequence[str]) -> bool:
    """A guest, which Wasmtime compiles for aarch64."""
    (root / "tmp/words").write_text("to be or not to be")
    guest = ("guest", "run", "examples/word-count/word-count.wasm", "--in", "text=/tmp/words")
    shutil.rmtree(root / "tmp/out", ignore_errors=True)
    code, _ = on_board(root, _PYTHON, "-m", "roost.cli", *guest, "--out", "/tmp/out")
    return code == 0 and '"be":2' in (root / "tmp/out/counts").read_text().replace(" ", "")


def demo(root: Path, _words: Sequence[str]) -> bool:
    """Three rounds on two devices, which are too few for the demo's own goal."""
    shutil.rmtree(root / "tmp/demo", ignore_errors=True)
    how = ("--rounds", _ROUNDS, "--proplets", 2, "--state", "/tmp/demo", "--no-stay", "--json")
    _, said = on_board(root, _PYTHON, "-m", "roost.cli", "demo", *how, capture=True)
    last = json.loads(said.splitlines()[-1]) if said else {}
    print(last)
    return last.get("model", "").endswith(f"_v{_ROUNDS}") and last["accuracy"] > _LEARNT


STEPS = {step.__name__: step for step in (task, demo, tests)}


def main() -> int:
    """Run the steps that are named, or all; the exit code."""
    said = sys.argv[1:]
    cut = said.index("--") if "--" in said else len(said)
    parser = argparse.ArgumentParser(prog="make arm", description=__doc__)
    parser.add_argument("--root", type=Path, default=ROOT / "build/arm")
    parser.add_argument("steps", nargs="*", metavar="|".join(STEPS))
    options = parser.parse_args(said[:cut])
    if unknown := set(options.steps) - set(STEPS):
        parser.error(f"there is no step {', '.join(sorted(unknown))}")
    check_requirements()
    root, failed = options.root.absolute(), False
    prepare(root)
    for name in options.steps or STEPS:
        began = time.monotonic()
        is_good = STEPS[name](root, said[cut + 1 :])
        failed |= not is_good
        took = f"{time.monotonic() - began:.0f} s"
        print(f"aarch64, {name}: {'passed' if is_good else 'FAILED'} in {took}", flush=True)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
