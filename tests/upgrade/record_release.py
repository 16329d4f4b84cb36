"""Record a release for the upgrade tests: ``python -m tests.upgrade.record_release COMMIT``.

Each recording is written by the code of that commit. An existing recording is never rewritten, so
the command can be repeated after a failure.
"""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.releases import LAST_RELEASE

from .stored_fields import FOLDER, UNRELEASED

RECORDERS = {
    "api": "public_api",
    "commands": "test_commands",
    "coordinator_state": "test_coordinator_state",
    "device_state": "test_device_state",
    "fields": "test_stored_fields",
    "local_records": "test_local_records",
    "manager_state": "test_manager_state",
    "model_defaults": "test_model_defaults",
    "released_shapes": "test_shapes",
    "replay": "test_replay",
    "side_files": "test_side_files",
    "study": "test_study",
}
"""The module that writes a release's recording into each folder."""


def missing_recordings(release: str) -> list[str]:
    """Return the folders that lack a recording of a release."""
    return [name for name in RECORDERS if not any(Path(__file__).parent.glob(f"{name}/{release}*"))]


def record_release(release: str) -> None:
    """Write the missing recordings of the last release."""
    if release != LAST_RELEASE:
        sys.exit(f"first add {release} to the end of RELEASES in tests/support/releases.py")
    for name in missing_recordings(release):
        print(f"recording {name}", flush=True)
        command = [sys.executable, "-m", f"{__package__}.{RECORDERS[name]}", release]
        subprocess.run(command, check=True)
    for folder in FOLDER.glob(f"{UNRELEASED}*"):  # The release's recording has their fields.
        shutil.rmtree(folder)


if __name__ == "__main__":
    record_release(sys.argv[1])
