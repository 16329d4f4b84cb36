"""The guide to stored runs and its example notebook, run as printed."""

import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import nbformat
import pytest
from nbclient import NotebookClient
from nbclient.exceptions import DeadKernelError
from roost.proplet.runtimes.program.run_as_user import login_name
from roost.protocol.round.formats.model import digest
from roost.simulation import load_runs
from roost.site.state_dir import StateDir
from roost.train.weights.model_files import read_model

from benchmarks.simulation.dataset import fashion_mnist_folder
from tests.support.cli import CommandResult, up
from tests.support.ports import free_port
from tests.support.tutorial import Page

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[3]
PAGE = Page("../guides/training/simulation.md")
KILL = """
def simulate(*args, real=simulate, **options):
    def kill(outcome):
        if (options["strategy"], outcome.round_id) == ("fedavgm", "try-1:0004"):
            os.kill(os.getpid(), 9)
    return real(*args, on_round=kill, **options)
"""


def test_guide(tmp_path: Path) -> None:
    sweep, commands = PAGE.commands["sweep"], PAGE.commands["compare"]
    (tmp_path / "sweep.py").write_text(sweep)
    env = {**os.environ, "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    command = ["sh", "-ec", f"python sweep.py >&2\nexec 2>&1\n{commands}"]
    output = subprocess.check_output(command, cwd=tmp_path, env=env, text=True)
    PAGE.check("compare", output)
    assert (tmp_path / ".roost/runs/fedavgm-1/sources/client-function.py").exists()


@pytest.mark.slow
@pytest.mark.thorough
def test_notebook_resumes_and_its_best_strategy_matches_real_proplets(
    roost: Callable[..., CommandResult],
    state: StateDir,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """PROG-092, PROG-094."""
    pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    monkeypatch.setenv("FASHION_MNIST", str(data := fashion_mnist_folder()))
    monkeypatch.chdir(tmp_path)
    killed, notebook = (nbformat.read(ROOT / "examples/strategies.ipynb", 4) for _ in range(2))
    killed.cells[1].source += KILL
    with pytest.raises(DeadKernelError):
        NotebookClient(killed).execute()
    assert [run.status for run in load_runs()] == ["finished"] * 4 + ["interrupted"]
    cells = NotebookClient(notebook).execute().cells
    assert "resuming run fashion-fedavgm-1" in str(cells[3].outputs)
    assert "fresh process" not in str(cells[3].outputs)
    assert "strategy=fedadam" in cells[4].outputs[0].data["image/svg+xml"]
    printed = "".join(output.text for output in cells[-1].outputs if output.name == "stdout")
    allow, start = (shlex.split(line)[1:] for line in printed.splitlines())
    at, (small,) = ("--state", state.root), load_runs("fashion-small")
    access = ("--user", login_name(), "--read", data)
    assert roost(*allow[:3], *access, *at, "--", sys.executable, *allow[5:]).code == 0
    with up(state, "--proplets", 3, "--port", free_port(), "--dashboard-port", "off"):
        done = roost(*start, *at)
        assert done.code == 0, done.out + done.err
        assert roost("model", "pull", "--model", "client", "-o", "real", *at).code == 0
    assert digest(read_model(tmp_path / "real")) == digest(small.model)
    assert small.result["accuracy"] > 0.6
