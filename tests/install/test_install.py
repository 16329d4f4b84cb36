"""``pip install`` from the repository gives a whole Roost, outside any clone and for any user."""

import os
import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.conftest import Mosquitto
from tests.ports import free_port
from tests.uv import LIMIT_S, ROOT, uv

pytestmark = [pytest.mark.slow, pytest.mark.system]

NOBODY = 65534
SYSTEM_PYTHONS = ("/usr/bin/python3.14", "/usr/bin/python3.13", "/usr/bin/python3.12",
                  "/usr/bin/python3.11", "/usr/local/bin/python3")  # fmt: skip
GENERATED = (
    "client_wasm/fl-client.wasm",
    "ios_bridge/page/index.html",
    "dashboard/page/index.html",
    "client/digits.csv.gz",
    "cli/workloads/federated-learning.toml",
)


@dataclass(frozen=True)
class Installed:
    """Roost as an ordinary user has it: a program, and an empty folder to be in."""

    program: Path
    folder: Path
    user: int | None

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        """Run `roost` in the folder, with nothing of this clone in its environment."""
        return subprocess.run(
            [self.program, *map(str, words)], cwd=self.folder, user=self.user, group=self.user,
            extra_groups=[] if self.user else None, timeout=LIMIT_S, capture_output=True,
            text=True, check=False,
            env={"HOME": str(self.folder), "PATH": os.environ["PATH"], "ROOST_MDNS": "127.0.0.1"},
        )  # fmt: skip


@pytest.fixture(scope="module")
def installed(place: Path, wheel: Path) -> Installed:
    """The wheel in an empty environment; root becomes somebody else, where a Python allows it."""
    python = next((each for each in SYSTEM_PYTHONS if Path(each).exists()), None)
    switches = os.geteuid() == 0 and python is not None
    chosen = ["--python", python] if python is not None else []
    uv(["venv", *chosen, place / "venv"])
    uv(["pip", "install", "--python", place / "venv/bin/python", wheel])
    folder = place / "empty"
    folder.mkdir()
    if switches:
        shutil.chown(folder, NOBODY, NOBODY)
    return Installed(place / "venv/bin/roost", folder, NOBODY if switches else None)


def test_the_wheel_has_all_built_files(wheel: Path) -> None:
    """The guest, the pages, the demo's data and the workload bindings."""
    with ZipFile(wheel) as archive:
        names = set(archive.namelist())
    assert {f"roost/{name}" for name in GENERATED} <= names


def test_the_demo_runs_where_only_the_wheel_is_installed(installed: Installed) -> None:
    """In an empty folder; only `.roost` is written there."""
    ended = installed.run("demo", "--port", free_port())
    assert ended.returncode == 0, ended.stdout[-3000:] + ended.stderr[-3000:]
    assert "the goal was 95%: done" in ended.stdout
    assert [each.name for each in installed.folder.iterdir()] == [".roost"]


def test_the_bindings_can_be_added_to(installed: Installed) -> None:
    """The state folder has the packaged ones, and `roost workload` works with them."""
    folder = installed.folder / ".roost/workloads"
    (folder / "broken.toml").write_text("x = 1\n")
    ended = installed.run("workload", "check")
    assert ended.returncode == 1
    assert "broken.toml:1: unknown key 'x'" in ended.stdout
    (folder / "broken.toml").unlink()
    assert installed.run("workload", "check").returncode == 0


@pytest.fixture(scope="module")
def board(place: Path) -> Path:
    """An environment with the board's distribution and nothing else."""
    uv(["build", "--wheel", "--out-dir", place, ROOT / "deploy/board"])
    [built] = place.glob("roost_board-*.whl")
    uv(["venv", "--python", sys.executable, place / "board"])
    uv(["pip", "install", "--python", place / "board/bin/python", built])
    return place / "board/bin"


def told(*words: object, cwd: Path, env: dict[str, str] | None = None) -> tuple[int, str]:
    """Exit code and output of a command."""
    ended = subprocess.run(
        [str(word) for word in words], cwd=cwd, timeout=LIMIT_S, text=True, check=False,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=env or {"PATH": os.environ["PATH"]},
    )  # fmt: skip
    return ended.returncode, ended.stdout


def test_a_board_needs_no_part_of_the_servers(board: Path, tmp_path: Path) -> None:
    """It joins and runs guests without NumPy; what needs it says so."""
    assert "ModuleNotFoundError" in told(board / "python", "-c", "import numpy", cwd=tmp_path)[1]
    (tmp_path / "text").write_text("to be or not to be")
    guest = ROOT / "examples/word-count/word-count.wasm"
    ran = ["guest", "run", guest, "--in", "text=text", "--env", "TOP=2", "--out", "out"]
    code, said = told(board / "roost", *ran, cwd=tmp_path)
    assert code == 0, said
    assert '"to"' in (tmp_path / "out/counts").read_text()
    line = f"roost-join://127.0.0.1:{free_port()}/{'a' * 22}.{'A' * 43}"
    code, said = told(board / "roost", "proplet", "join", line, cwd=tmp_path)
    assert (code, "does not answer" in said) == (3, True), said
    code, said = told(board / "roost", "model", "list", cwd=tmp_path)
    assert (code, "the Python package numpy" in said) == (1, True), said


def test_a_boards_proplet_runs_tasks(board: Path, broker: Mosquitto, tmp_path: Path) -> None:
    """It announces itself at the broker, until it is ended."""
    settings = {"ROOST_BROKER": broker.url, "ROOST_PROPLET_ID": "attic", "ROOST_MDNS": "off"}
    listen = f"mosquitto_sub -V 5 -p {broker.port} -t proplets/attic/presence -C 1 -W 60"
    argv = [board / "python", "-m", "roost.proplet"]
    with subprocess.Popen(argv, cwd=tmp_path, env={**os.environ, **settings}) as process:
        code, said = told(*shlex.split(listen), cwd=tmp_path)
        process.terminate()
    assert (code, '"online"' in said) == (0, True), said
