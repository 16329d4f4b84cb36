"""`simulate` with functions, and `roost try` with notebooks and projects."""

import json
import subprocess
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar

import nbformat
import numpy as np
import pytest
import roost.train as fl
from nbclient import NotebookClient
from roost.client.errors import RoostError, UsageError
from roost.coordinator.core.strategies import Block, Floats, Strategy
from roost.simulation import load_runs, simulate
from roost.simulation.function_script import function_sources
from roost.simulation.session_state import changed_constants

from tests.support.cli import CommandResult
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("in_tmp_path")]

CELLS = [
    """
import dataclasses
import numpy as np
import roost.train as fl
from roost.simulation import compare, simulate
from helper import double

@dataclasses.dataclass
class Options:
    scale: float = 1

class Step:
    extra = 0

    def size(self):
        return double(options.scale) + self.extra

rate, options, data = 5, Options(3), np.ones(2000)
Step.extra = 1
""",
    """
def client(rate=rate):
    data[0] += 1
    model = {"w": np.zeros(3)}
    with fl.round(model, samples=1):
        model["w"] += [rate, Step().size(), data[0]]
        fl.log(loss=model["w"][0])

rate = 1000
""",
    """
def interrupt(outcome):
    raise KeyboardInterrupt

try:
    simulate(client, devices=2, rounds=4, name="a", on_round=interrupt)
except KeyboardInterrupt:
    pass
run = simulate(client, devices=2, rounds=4, name="a")
compare([run])
""",
]


def check_cells_result() -> None:
    """Check the run that `CELLS` stored."""
    (run,) = load_runs()
    assert run.model["w"].tolist() == [20, 28, 8]
    assert [row["training loss"] for row in run.history] == [5, 10, 15, 20]


def notebook_of(*cells: str) -> Any:
    """Return a notebook with these code cells, and write the module that they import."""
    Path("helper.py").write_text("def double(x): return 2 * x")
    return nbformat.v4.new_notebook(cells=list(map(nbformat.v4.new_code_cell, cells)))


def test_function_from_a_notebook_kernel() -> None:
    """PROG-094: its classes, variables and defaults arrive with their current values."""
    notebook = notebook_of("%config InlineBackend.rc = {}" + CELLS[0], *CELLS[1:])
    outputs = NotebookClient(notebook, timeout=round(DEADLINE_S)).execute().cells[-1].outputs
    assert "resuming run a" in str(outputs)
    assert "image/svg+xml" in outputs[-1].data
    check_cells_result()


def test_script_without_a_main_guard_runs_once() -> None:
    """PROG-094."""
    notebook_of()
    Path("sweep.py").write_text("".join(CELLS))
    subprocess.run([sys.executable, "sweep.py"], check=True, timeout=DEADLINE_S)
    check_cells_result()
    Path("itself.py").write_text("import roost.simulation as s\ns.simulate(__file__), round")
    with pytest.raises(RoostError, match="called by the code that is being simulated"):
        simulate("itself.py", devices=1)


def test_closure_with_arguments_and_its_error() -> None:
    """A failed run's name is free for the corrected function."""
    scale = 3

    def client(divisor: int) -> None:
        model = {"w": np.zeros(1)}
        with fl.round(model, samples=1):
            model["w"] += scale / divisor

    with pytest.raises(RoostError, match=r"(?s)client failed on proplet-1.*ZeroDivisionError"):
        simulate(partial(client, 0), devices=1, rounds=1, name="a")
    assert simulate(partial(client, 2), devices=1, rounds=1, name="a").model["w"] == 1.5
    assert [run.status for run in load_runs()] == ["failed", "finished"]


def test_strategy_class_is_kept_and_reloaded() -> None:
    """Its random numbers repeat, and a changed class does not resume an earlier run."""
    notebook_of()
    Path("train.py").write_text("step = 1" + TRAIN)
    sizes, offset = {"devices": 1, "rounds": 1}, 0

    class Scaled(Strategy):
        sums_only: ClassVar[bool] = True
        factor: float = 1

        def average(self, block: Block) -> Floats:
            return block.mean() * self.factor + offset + block.rng.random()

    first = simulate("train.py", strategy=Scaled, name="a", **sizes)
    offset = 10
    second = simulate("train.py", strategy=Scaled(factor=3), **sizes)
    assert second.model["w"] - first.model["w"] == pytest.approx(14)
    assert "offset = 10" in (second.folder / "strategies/scaled.py").read_text()
    with pytest.raises(UsageError, match="strategy_code was"):
        simulate("train.py", strategy=Scaled, name="a", **sizes)


def test_session_state_is_carried_or_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    monkeypatch.setattr(torch, "get_default_dtype", lambda: torch.float64)
    _, sources = function_sources(check_cells_result)
    assert b"torch.set_default_dtype(torch.float64)" in sources.files[sources.entry]
    monkeypatch.setitem(sys.modules, "config", SimpleNamespace(LR=5, EPOCHS=1))
    (warning,) = changed_constants({"config.py": b"LR = 3\nEPOCHS = 1"})
    assert warning.startswith("config.LR is 5 here")


LOCK = threading.Lock()


def uses_lock() -> None:
    """Use a variable that cannot be saved."""
    LOCK.locked()


@pytest.mark.parametrize(
    ("program", "options", "message"),
    [
        (uses_lock, {}, "cannot save the variable 'LOCK'"),
        (lambda: None, {}, "define it with `def`"),
        (lambda _lr: None, {}, "without arguments"),
        ("missing.py", {}, "cannot read .*missing.py"),
        (__file__, {"devices": 0}, "devices must be an int from 1"),
        (__file__, {"name": "../a"}, "a run's name must"),
        (__file__, {"hyperparams": {"a": LOCK}}, "must be JSON values"),
    ],
)
def test_invalid_arguments(program: Any, options: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        simulate(program, **options)


TRAIN = """
import numpy as np
import roost.train as fl
from helper import double

model = {"w": np.zeros(1)}
with fl.round(model, samples=1):
    model["w"] += double(step)
"""
SMALL = ("--devices", 1, "--rounds", 2, "--state", ".roost")


def test_try_runs_a_notebook_or_names_the_cell(roost: Callable[..., CommandResult]) -> None:
    """PROG-095."""
    file = Path("my nötebook.ipynb")
    file.write_text(json.dumps(notebook_of("%matplotlib inline\nstep = 2", TRAIN)), "utf-8-sig")
    assert roost("try", file, *SMALL).code == 0
    assert load_runs()[0].model["w"] == 8
    file.write_text(json.dumps(notebook_of(TRAIN, "%cd data")))
    assert f"cell 2 of {file} is not plain Python ('%cd data'" in roost("try", file, *SMALL).err


def test_try_runs_exactly_the_packed_files_of_a_project(
    roost: Callable[..., CommandResult],
) -> None:
    """PROG-095."""
    Path("project/src").mkdir(parents=True)
    files = {
        "requirements.txt": "numpy",
        ".gitignore": "ignored.py",
        "ignored.py": "",
        "step.toml": "3",
        "parameters.json": "{}",
        "src/helper.py": "def double(x): return 2 * x",
        "train.py": "step = int(open('step.toml').read())" + TRAIN,
    }
    for name, text in files.items():
        Path("project", name).write_text(text)
    done = roost("try", "./project", "--workers", 1, *SMALL)
    assert "src/helper.py" in done.out, done.err
    assert load_runs()[0].model["w"] == 12
    assert [notice.code for notice in load_runs()[0].notices].count("left_out") == 1
    assert done.err.count("runs without parameters.json") == 2  # at the start and at the end
    Path("project/src/helper.py").write_text("import ignored")
    assert "No module named 'ignored'" in roost("try", "./project", *SMALL).err


def test_project_reads_its_local_data_only_through_data_folder(
    roost: Callable[..., CommandResult],
) -> None:
    """PROG-095."""
    Path("project/data").mkdir(parents=True)
    data, script = Path("project/data/step.csv"), Path("project/train.py")
    data.write_text("3")
    Path("project/requirements.txt").touch()
    Path("project/helper.py").write_text("def double(x): return 2 * x")
    script.write_text("step = int(open('./data/step.csv').read())" + TRAIN)
    failed = roost("try", "./project", *SMALL)
    assert failed.code != 0
    assert "'./data/step.csv' is not packed" in failed.out

    load = "import roost.train as fl\nstep = int((fl.data_folder('data') / 'step.csv').read_text())"
    script.write_text(load + TRAIN)
    done = roost("try", "./project", *SMALL)
    assert (done.code, "is not packed" in done.out) == (0, False), done
    assert load_runs()[0].model["w"] == 12

    assert "changed after" not in roost("try", "--resume", "./project", *SMALL).err
    data.write_text("40")
    assert "data/ changed after" in roost("try", "--resume", "./project", *SMALL).err


def test_client_hyperparameters_reach_the_code_before_the_round(roost, monkeypatch):
    """CODE-012. The process that created version 0 also receives the first round."""
    notebook_of()
    step = "import roost.train as fl\nstep = fl.settings.get('step', 1)"
    Path("train.py").write_text(step + TRAIN)
    Path("mine").mkdir()
    Path("mine/configuring.py").write_text(
        "from roost.coordinator.core.strategies import ClientStrategy\n"
        "class Configuring(ClientStrategy):\n"
        "    def configure(self, client, plan):\n"
        "        return {'step': 5}\n"
    )
    monkeypatch.setenv("ROOST_STRATEGIES", "mine")
    done = roost("try", "train.py", "--devices=1", "--rounds=1", "--strategy=configuring")
    assert done.code == 0, done
    assert load_runs()[0].model["w"] == 10


def test_stored_run_warns_of_changed_data_and_environment(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """PROG-092."""
    notebook_of()
    step = "import os\nstep = len(open('data.csv').read() + os.getenv('SUFFIX', ''))"
    Path("train.py").write_text(step + TRAIN)
    Path("data.csv").write_text("1")
    repeat = partial(simulate, "train.py", devices=1, rounds=1, name="a")
    assert repeat().model == repeat().model
    assert "warning" not in capsys.readouterr().err
    Path("data.csv").write_text("12")
    monkeypatch.setenv("SUFFIX", "3")
    repeat()
    assert "$SUFFIX, data.csv changed after run a started" in capsys.readouterr().err


@pytest.mark.parametrize("path", ["os.path.join('data', 'user-0')", "f'data/user-{0}'"])
def test_stored_run_warns_of_a_change_inside_a_data_folder(path, capsys):
    """PROG-092."""
    notebook_of()
    Path("train.py").write_text(f"import os\nstep = len(open({path}).read())" + TRAIN)
    Path("data").mkdir()
    Path("data/user-0").write_text("1")
    repeat = partial(simulate, "train.py", devices=1, rounds=1, name="a")
    assert repeat().model == repeat().model
    assert "warning" not in capsys.readouterr().err
    Path("data/user-0").write_text("12")
    repeat()
    assert "data/ changed after run a started" in capsys.readouterr().err


def test_strategy_that_keeps_state_on_itself_causes_a_warning(monkeypatch, capsys):
    notebook_of()
    Path("train.py").write_text("step = 1" + TRAIN)
    Path("counting.py").write_text(
        "from roost.coordinator.core.strategies import Strategy\n"
        "class Counting(Strategy):\n"
        "    _calls: int = 0\n"
        "    def average(self, block):\n"
        "        self._calls += 1\n"
        "        return block.mean() / self._calls\n"
    )
    monkeypatch.setenv("ROOST_STRATEGIES", str(Path.cwd()))
    simulate("train.py", devices=1, rounds=2, strategy="counting")
    assert "the strategy changed self._calls" in capsys.readouterr().err


@pytest.mark.parametrize("update_type", [None, pytest.param("sum", marks=pytest.mark.thorough)])
def test_a_pooled_score_can_be_the_callers_objective(update_type: str | None) -> None:
    def client() -> None:
        model, y = {"w": np.zeros(1)}, np.arange(2 + 4 * fl.partition()[0]) % 2

        def evaluate() -> dict[str, Any]:
            p = np.where(np.arange(len(y)) < 4 * round(model["w"][0]), y, 1 - y) * 0.8 + 0.1
            return fl.metrics.classification(y, p > 0.5, classes=2, probabilities=p)

        fl.evaluate(evaluate, objective="max:auc")
        with fl.round(model, samples=1):
            model["w"] += 1

    run = simulate(client, devices=3, rounds=2, objective="max:f1", update_type=update_type)
    assert (run.verdict.objective, run.verdict.best.round) == ("max:f1", 2)
    assert run.verdict.best.value == pytest.approx(16 / 18)
    assert run.verdict.best.metrics["auc"] == pytest.approx(8 / 9)
    with pytest.raises(UsageError, match="invalid objective 'f1': expected max:METRIC"):
        simulate(client, objective="f1")
