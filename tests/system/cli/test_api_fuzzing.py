"""Requests that schemathesis makes of the OpenAPI document, against a real Roost.

All of it runs in a network namespace with loopback alone: made-up addresses of images would be
asked for otherwise. Run as a module, this file is what happens inside.
"""

import os
import socket
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.waiting import DEADLINE_S

ROOT = Path(__file__).parents[3]
#: Random requests per operation. With a time limit instead, a slow machine would skip operations.
EXAMPLES = os.environ.get("ROOST_TEST_FUZZ_EXAMPLES", "5")
ALONE = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--map-root-user"])]
LOOPBACK_UP = "ip link set lo up"
CONFIG = """
[parameters]
"query.wait" = 0

# No schema can say that a device must be online, or that a file must be a table.
[checks.positive_data_acceptance]
expected-statuses = ["2xx", 404, 409, 422]

# An oversized body is rejected with 413, which schemathesis does not expect by default.
[checks.negative_data_rejection]
expected-statuses = [400, 401, 403, 404, 405, 406, 409, 413, 415, 422, 428, 429]

# A preview returns a rejection in its `problem`. Released programs may rely on lenient types in the
# requests that stop an experiment or launch a task, such as 1 for true and null for a generated id.
[[operations]]
include-name = [
    "POST /api/v1/previews",
    "POST /api/v1/experiments/{experiment_id}/stop",
    "POST /api/v1/tasks",
]
checks.negative_data_rejection.expected-statuses = ["2xx", "4xx"]

# A generated token is well formed, but it must never log in.
[[operations]]
include-name = "POST /api/v1/session"
checks.positive_data_acceptance.expected-statuses = [401]
"""


def fuzz(folder: Path) -> int:
    """Start a Roost with a model and an experiment, and return the exit code of schemathesis."""
    routes = Path("/proc/self/net/route").read_text().splitlines()[1:]
    assert (routes, [name for _, name in socket.if_nameindex()]) == ([], ["lo"])
    (folder / "schemathesis.toml").write_text(CONFIG)
    with up(
        StateDir.at(folder / "state"),
        "--proplets",
        1,
        "--dashboard-port",
        0,
        "--broker",
        "embedded",
    ) as ready:
        api = f"{ready['dashboard']}/api/v1"
        httpx.post(
            f"{api}/samples/digits?wait=120", json={"rounds": 1}, timeout=DEADLINE_S
        ).raise_for_status()
        command = [Path(sys.executable).with_name("schemathesis"), "run", f"{api}/openapi.json"]
        command += [
            "--checks=all",
            "--max-response-time=90",
            "--exclude-path=/api/v1/events",
            f"--max-examples={EXAMPLES}",
        ]
        command += [
            f"--seed={os.environ.get('ROOST_TEST_FUZZ_SEED', '0')}",
            "--request-timeout=90",
            "--no-color",
        ]
        env = {**os.environ, "PYTHONPATH": ""}  # it needs rich, which tests hide
        return subprocess.run(command, cwd=folder, env=env, check=False).returncode


@pytest.mark.extra
@pytest.mark.system
@pytest.mark.slow
@pytest.mark.thorough
def test_schemathesis_finds_no_server_errors_or_schema_violations(tmp_path: Path) -> None:
    """API-005."""
    pytest.importorskip("schemathesis")
    tried = subprocess.run(["sh", "-c", f"{' '.join(ALONE)} {LOOPBACK_UP}"], check=False)
    if tried.returncode != 0:
        pytest.skip("SKIPPED LOUDLY: no network namespace can be made here")
    inside = f'{LOOPBACK_UP} && exec "$0" -m tests.system.cli.test_api_fuzzing "$1"'
    env = {name: value for name, value in os.environ.items() if "proxy" not in name.lower()}
    done = subprocess.run(
        [*ALONE, "sh", "-c", inside, sys.executable, tmp_path],
        cwd=ROOT,
        env={**env, "ROOST_MDNS": "off"},
        capture_output=True,
        text=True,
        check=False,
    )
    print(done.stdout)
    assert done.returncode == 0, done.stderr


if __name__ == "__main__":
    sys.exit(fuzz(Path(sys.argv[1])))
