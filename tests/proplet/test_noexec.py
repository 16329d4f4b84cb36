"""A state folder on a file system that runs nothing, as fstab's `user` has it for USB disks."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import DEADLINE_S

IN_A_SPACE = ["unshare", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"]), "sh", "-c"]
GUEST = """
import os
from pathlib import Path
from roost.proplet.guest import GuestRun, ModuleCache, run_guest
from tests.proplet import guests
assert os.statvfs(".").f_flag & os.ST_NOEXEC
folder = Path.cwd()
(folder / "guest").write_bytes(guests.prints("hello"))
run = GuestRun(folder / "guest", folder / "out", folder / "text", wall_s=60.0)
print(run_guest(run, ModuleCache(folder / "modules")).message, (folder / "text").read_text())
"""


def test_guest_runs_from_a_noexec_state_folder(tmp_path: Path) -> None:
    """Regression: the compiled module could not be mapped from that folder (GUEST-030)."""
    mount = f"mount -t tmpfs -o noexec tmpfs '{tmp_path}' && cd '{tmp_path}'"
    if subprocess.run([*IN_A_SPACE, mount], capture_output=True, check=False).returncode != 0:
        pytest.skip("SKIPPED LOUDLY: nothing may be mounted here")
    done = subprocess.run(
        [*IN_A_SPACE, f'{mount} && exec "$0" -c "$1"', sys.executable, GUEST],
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert (done.returncode, done.stdout.split()) == (0, ["hello"]), done.stderr
