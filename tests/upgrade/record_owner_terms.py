"""Record the rules file that a release's own commands write.

``python -m tests.upgrade.record_owner_terms COMMIT`` writes ``owner_terms/COMMIT.toml``.
"""

import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.releases import export_release

FOLDER = Path(__file__).parent / "owner_terms"
PARTNER = f"barn:{'0' * 32}"
COMMANDS = (
    "data allow --mount topics --topic 'fl/#' --reports",
    "data allow --mount training --training",
    f"data allow --mount partners --sum-of 4 --partner {PARTNER}",
    "data allow --mount summed --sum-of 5 --numbers 660",
    "data allow --mount budget --epsilon 8",
    "data allow --mount requesters --training --requester ada",
    f"data allow --mount pinned --image sha256:{'7' * 64} --topic 'outputs/#'",
    "stats allow --data statistics",
    (
        "stats allow --data limited --analyses describe,glm --columns age,sex --min-subset 20 "
        "--min-cell 10 --sum-of 4"
    ),
    "data allow --mount trees --trees",
)
"""Commands in the spellings that every release up to 0.6.0 accepts, if it has the feature."""


def record(release: str) -> None:
    """Run the commands with a release's code. Those that the release lacks write nothing."""
    with tempfile.TemporaryDirectory() as name:
        file = Path(name, "mounts.toml")
        environment = os.environ | {"PYTHONPATH": export_release(Path(name), release=release)}
        for command in COMMANDS:
            argv = [sys.executable, "-m", "roost.cli", *shlex.split(command), "--file", str(file)]
            subprocess.run(argv, env=environment, cwd=name, check=False)
        FOLDER.mkdir(exist_ok=True)
        (FOLDER / f"{release}.toml").write_text(file.read_text())


if __name__ == "__main__":
    record(sys.argv[1])
