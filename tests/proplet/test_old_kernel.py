"""Kernels before Linux 5.3, such as 4.9 of NVIDIA's JetPack 4: they lack `pidfd_open`."""

import errno
from pathlib import Path

from tests.support.seccomp import PIDFD_OPEN, run_without


def test_guest_exit_and_timeout_are_detected_without_pidfd_open(tmp_path: Path) -> None:
    """GUEST-030."""
    code = """
from pathlib import Path
folder = Path.cwd()
from roost.proplet.guest import GuestRun, ModuleCache, run_guest
from tests.proplet import guests
for then, wall_s in (("", 60.0), (guests.SLEEP, 0.5)):
    (folder / "guest").write_bytes(guests.prints("hello", then=then))
    run = GuestRun(folder / "guest", folder / "out", folder / "text", wall_s=wall_s)
    outcome = run_guest(run, ModuleCache(folder / "modules"))
    print(outcome.reason, (folder / "text").read_text())
"""
    assert run_without(PIDFD_OPEN, errno.ENOSYS, code, tmp_path).split() == [
        "None",
        "hello",
        "time_limit",
        "hello",
    ]


def test_program_exit_and_timeout_are_detected_without_pidfd_open(tmp_path: Path) -> None:
    """PROG-020."""
    code = """
from pathlib import Path
folder = Path.cwd()
from roost.proplet.guest import Stopper
from tests.proplet.programs import allowed_program, run_request
for command in ("echo hello", "echo hello; sleep 3600"):
    program = allowed_program(folder, ["/bin/sh", "-c", command])
    outcome = program.run(run_request(folder, wall_s=1.0), Stopper(), None)
    print(outcome.reason, (folder / "stdout").read_text())
"""
    assert run_without(PIDFD_OPEN, errno.ENOSYS, code, tmp_path).split() == [
        "None",
        "hello",
        "time_limit",
        "hello",
    ]
