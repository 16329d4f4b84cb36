"""The secrets that a proplet gives to programs (PROG-016), and its seed setting (SEED-006)."""

import json
import stat
import sys
from pathlib import Path

import pytest
from roost.proplet.__main__ import create_program_runtime
from roost.proplet.errors import PropletError
from roost.proplet.guest import Stopper
from roost.proplet.settings import PropletSettings

from tests.proplet.programs import allow, entry, run_request, sandboxed

pytestmark = [pytest.mark.system, sandboxed]
SECRETS = ("ROOST_PROGRAM_SECRET", "ROOST_VERSION_SECRET")
DUMP = """\
import json, os, sys
seen = dict(os.environ, has_file=os.path.exists(sys.argv[1]))
json.dump(seen, open(os.environ["ROOST_OUT"] + "/result", "w"))
"""


def start(folder: Path, name: str = "a", request: dict | None = None, **settings) -> dict:
    """Start a proplet's runtime, run a program, and return the program's environment."""
    folder.mkdir(exist_ok=True)
    program = entry(folder, [sys.executable, "-c", DUMP, str(folder / "state/device-secret")])
    file = allow(folder, a=program, b=program)
    runtime = create_program_runtime(
        PropletSettings(proplet_id="p", state_dir=folder / "state", programs=(file,), **settings)
    )
    run = run_request(folder, env=request or {})
    assert not runtime.find(f"program:{name}", 1).run(run, Stopper(), None).reason
    return json.loads((run.out / "result").read_text())


def test_each_program_and_device_has_its_own_lasting_secrets(tmp_path):
    first, restarted = start(tmp_path), start(tmp_path)
    assert [first[name] for name in SECRETS] == [restarted[name] for name in SECRETS]
    runs = first, start(tmp_path, "b"), start(tmp_path / "other")
    file = tmp_path / "state/device-secret"
    assert len({file.read_bytes().hex(), *(run[name] for run in runs for name in SECRETS)}) == 7
    assert not first["has_file"]
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_only_the_owner_allows_public_seeds(tmp_path):
    seen = start(tmp_path, request=dict.fromkeys((*SECRETS, "ROOST_PUBLIC_SEEDS"), "1"))
    assert "ROOST_PUBLIC_SEEDS" not in seen
    assert "1" not in [seen[name] for name in SECRETS]
    assert start(tmp_path, public_seeds=True)["ROOST_PUBLIC_SEEDS"] == "1"


def test_truncated_secret_is_not_used(tmp_path):
    (tmp_path / "state").mkdir()
    (tmp_path / "state/device-secret").touch()
    with pytest.raises(PropletError, match="device-secret is damaged"):
        start(tmp_path)
