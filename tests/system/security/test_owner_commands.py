"""An owner's commands on an enrolled device, with Mosquitto and the site's real ACL."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.site.broker_config.mosquitto import find_mosquitto

from tests.architecture.test_board_commands import HIDE_PACKAGES, dependencies
from tests.support.cli import roost  # noqa: F401
from tests.support.enrolled_devices import await_online, command, json_result, proplet, up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed"),
]
ON_A_BOARD = f"{HIDE_PACKAGES}\nfrom roost.cli.app import main\nsys.exit(main(commands))"
TABLE = "size,kind\n" + "".join(f"{n},{'ab'[n > 30]}\n" for n in range(60))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Yield a folder with a running `server` that has two models, and the device `north`."""
    root = tmp_path_factory.mktemp("owner")
    (root / "table.csv").write_text(TABLE)
    at = ("--state", root / "server")
    listen = ("--listen", f"127.0.0.1:{free_port(2)}", "--port", free_port())
    with up(*at, *listen, "--proplets", 0, "--dashboard-port", "off"):
        invitation = json_result("device", "invite", "north", *at)["line"]
        alerts = ("--alert-command", f"cat >> {root}/alerts")
        json_result("device", "join", invitation, "--dir", root / "north", *alerts)
        assert "test alert from north" in (root / "alerts").read_text()
        table = ("--table", root / "table.csv", "--label", "kind")
        with command("model", "init", "--model", "kinds", *table, *at) as created:
            created.communicate(timeout=DEADLINE_S)
        json_result("model", "init", "--arch", "mlp", "--layers", "900,900,2", *at)  # A blob.
        yield root


def run_on_a_board(*words: object) -> subprocess.CompletedProcess[str]:
    missing = " ".join(dependencies(".") - dependencies("deploy/board"))
    argv = [sys.executable, "-c", ON_A_BOARD, missing, *map(str, words)]
    return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=DEADLINE_S)


def test_an_owner_gets_the_models_without_displacing_the_proplet(site, roost, monkeypatch):  # noqa: F811
    """OWNER-001, OWNER-002, OWNER-003."""
    server, north = ("--state", site / "server"), ("--dir", site / "north")
    assert roost("model", "pull", "-o", "expected", *server).code == 0
    predict = ("model", "predict", site / "table.csv", "--model", "kinds")
    expected = roost(*predict, *server).out
    assert roost("model", "pull", "-o", "direct", *north).code == 0  # The proplet is stopped.
    with proplet(site / "north/proplet.env"):
        assert run_on_a_board("model", "pull", "-o", "relayed", *north).returncode == 0
        assert "device      north, running" in run_on_a_board("status", *north).stdout
        assert "pip install" in run_on_a_board(*predict, *north).stderr
        assert roost(*predict, *north).out == expected
        assert roost("model", "export", "kinds", *north).code == 0
        assert "sees no scores" in roost("model", "pull", "best", *north).err
        for line in (site / "north/proplet.env").read_text().splitlines():
            monkeypatch.setenv(*line.split("=", 1))
        rows = map(json.loads, roost("model", "list", "--json").out.splitlines())
        assert [row["model"] for row in rows] == ["global_model", "kinds"]
        for other in ("experiment list", "device list", "status", "task list"):
            assert "Traceback" not in roost(*other.split()).err
        assert "user account" in roost("experiment", "list").err
        assert (site / "north/log").read_text().count("broker.connected") == 1
    assert len({Path(name).read_bytes() for name in ("expected", "direct", "relayed")}) == 1
    assert not [*(site / "north/state/owner-requests").iterdir()]


@pytest.mark.skipif(shutil.which("bwrap") is None, reason="bubblewrap is not installed")
def test_removal_stops_a_task_which_cannot_read_the_history(site, roost):  # noqa: F811
    """OWNER-010, OWNER-021."""
    server, north = ("--state", site / "server"), ("--dir", site / "north")
    assert roost("data", "import", site / "table.csv", "--dataset", "cohort", *north).code == 0
    script = f"cat {site}/north/data/.decisions.jsonl > ~/seen; touch ~/started; sleep 600"
    allow = ("program", "allow", "hold", "--read", "/", *north, "--", "sh", "-c", script)
    assert roost(*allow).code == 0
    with proplet(site / "north/proplet.env"):
        await_online("north", *server)
        with command("task", "run", "program:hold", "--dataset", "cohort", *server) as task:
            homes = site / "north/state/programs/homes"
            (started,) = wait_until(lambda: [*homes.rglob("started")], "the task has started")
            assert started.with_name("seen").read_bytes() == b""
            removed = roost("data", "remove", "cohort", "--yes", *north)
            assert removed.code == 0, removed.err
            assert "owner removed the dataset" in task.communicate(timeout=DEADLINE_S)[0]
    assert not started.exists()
