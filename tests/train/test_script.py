"""A script with the two lines: alone, in a round, and in several rounds that stay loaded."""

import json
import os
import subprocess
import sys
import venv
from pathlib import Path

import numpy as np
import pytest
from roost.protocol.task.warnings import warnings_in
from roost.train.output.progress_output import WARNINGS

from tests.support.waiting import DEADLINE_S

from .device import ScriptTask, environment, run, warm_script

ONE = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(3, np.float32), "steps": np.array(7)}

@fl.evaluate
def held_out():
    return {"loss": float(model["w"].sum()), "num_samples": 5}

with fl.round(model, samples=12):
    model["w"] += fl.settings.get("lr", 1)
    fl.log(loss=0.5, accuracy=np.float32(0.25))
    fl.log(loss=0.125)
print("trained", model["w"].tolist())
"""
MANY = """
import numpy as np
import roost.train as fl

model = {"w": np.zeros(2, np.float32)}
print("loaded", flush=True)
for settings in fl.rounds(model, samples=3):
    model["w"] += settings.get("lr", 1)
print("after", model["w"].tolist())
"""
BASE = {"w": np.array([1, 2, 3], np.float32)}


@pytest.fixture
def script(tmp_path: Path) -> Path:
    """Return a file for the script."""
    return tmp_path / "train.py"


def test_standalone_script_trains_once_and_writes_no_output(script: Path, tmp_path: Path) -> None:
    given = ScriptTask(tmp_path / "t")
    nothing = dict.fromkeys(given.environ, "")
    for text, said in ((ONE, "trained [1.0, 1.0, 1.0]"), (MANY, "after [1.0, 1.0]")):
        script.write_text(text)
        found = run_alone(script, nothing)
        assert found.endswith(said)
    assert not list((tmp_path / "t/out").iterdir())


def run_alone(script: Path, nothing: dict[str, str]) -> str:
    """Run a script as a person does."""
    env = {name: value for name, value in os.environ.items() if name not in nothing}
    return subprocess.check_output([sys.executable, script], env=env, text=True).strip()


def test_round_loads_the_base_model_and_submits_an_update(script: Path, tmp_path: Path) -> None:
    script.write_text(ONE)
    given = ScriptTask(tmp_path / "t", BASE, settings={"lr": 10})
    done = run(script, given)
    assert done.returncode == 0, done.stderr
    update = given.update()
    assert given.updated_tensors()["w"].tolist() == [11, 12, 13]
    assert set(given.updated_tensors()) == {"w"}  # the counter stays
    assert (update.round_id, update.base_model_uri, update.num_samples) == (
        "r-1",
        "fl/models/m_v0",
        12,
    )
    assert update.metrics == {"loss": 0.125, "accuracy": 0.25}
    assert done.stdout.splitlines()[:2] == ['{"loss": 0.5, "accuracy": 0.25}', '{"loss": 0.125}']
    assert done.stderr == ""


def test_printed_lines_become_progress_events(script: Path, tmp_path: Path) -> None:
    lines = ("""'{"loss": 2}'""", "'{x}'", r"'10 %\r90 %'", "", "'end', end=''")
    script.write_text(ONE + "".join(f"print({line})\n" for line in lines))
    done = run(script, ScriptTask(tmp_path / "t", BASE))
    assert [json.loads(line) for line in done.stdout.splitlines()[2:]] == [
        {"printed": "trained [2.0, 3.0, 4.0]"},
        {"loss": 2},
        {"printed": "{x}"},
        {"printed": "90 %"},
        {"printed": "end"},
    ]


@pytest.mark.parametrize("step", ["w -= 1", "w = w - 1"])
def test_rebinding_an_array_causes_an_unchanged_model_warning(
    script: Path, tmp_path: Path, step: str
) -> None:
    begin = ONE.partition("@fl")[0].replace('"w": np', '"w": (w := np').replace("32)", "32))")
    script.write_text(f"{begin}with fl.round(model, samples=12):\n    {step}\n    print('well')\n")
    done = run(script, ScriptTask(tmp_path / "t", BASE))
    assert done.returncode == 0, done.stderr
    last = json.loads(done.stdout.splitlines()[-1])
    assert last["printed"] == "well"
    found = ["nothing in 'w'" in each for each in last.get(WARNINGS, ())]
    assert found == [True] * (step == "w = w - 1")


def test_task_without_a_base_model_submits_the_initial_model(script: Path, tmp_path: Path) -> None:
    script.write_text(ONE)
    given = ScriptTask(tmp_path / "t")
    done = run(script, given)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert given.initial_model().tensors["w"].tolist() == [0, 0, 0]
    assert set(given.initial_model().tensors) == {"w"}


def test_initial_model_is_untrained_even_after_earlier_rounds(script: Path, tmp_path: Path) -> None:
    script.write_text(MANY)
    again = ScriptTask(tmp_path / "t1")
    with warm_script(
        script, ScriptTask(tmp_path / "t0", {"w": np.full(2, 5, np.float32)})
    ) as process:
        process.await_done()
        process.run_task(again)
    assert again.initial_model().tensors["w"].tolist() == [0, 0]


def test_evaluate_argument_evaluates_without_training(script: Path, tmp_path: Path) -> None:
    script.write_text(ONE)
    given = ScriptTask(tmp_path / "t", BASE, args=("evaluate",))
    done = run(script, given)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == '{"event": "evaluated", "loss": 6.0, "num_samples": 5}\n'
    assert not (given.folder / "out/update").exists()


def test_rounds_loop_handles_all_tasks_in_one_process(script: Path, tmp_path: Path) -> None:
    script.write_text(MANY)
    tasks = [ScriptTask(tmp_path / "t0")]
    tasks += [
        ScriptTask(tmp_path / f"t{n}", {"w": np.full(2, 100 * n, np.float32)}, n, {"lr": n})
        for n in (1, 2, 3)
    ]
    with warm_script(script, tasks[0]) as process:
        process.await_done()
        for given in tasks[1:]:
            process.run_task(given)
        out, err = process.finish()
        assert process.process.returncode == 0
    assert (out, err) == (
        '{"printed": "loaded"}\n',
        "",
    )  # what follows the loop is for scripts that run alone
    assert tasks[0].initial_model().tensors["w"].tolist() == [0, 0]
    assert [given.updated_tensors()["w"].tolist() for given in tasks[1:]] == [
        [101] * 2,
        [202] * 2,
        [303] * 2,
    ]
    assert [given.update().round_id for given in tasks[1:]] == ["r-1", "r-2", "r-3"]


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("raise RuntimeError('no data')", "RuntimeError: no data"),
        ("model['w'][1] = np.nan", "'w' holds NaN or infinity"),
        ("model['w'] = np.zeros(4)", "'w' is (4,) in the script and (3,) in the global model"),
        ("model['v'] = np.zeros(4)", "'v' is not in the global model"),
        ("fl.evaluate(held_out)", "call evaluate before the round"),
        ("fl.round(model, samples=1).__enter__()", "cannot be nested"),
    ],
)
def test_failing_script_prints_a_traceback_and_submits_nothing(
    script: Path, tmp_path: Path, line: str, says: str
) -> None:
    script.write_text(ONE.replace("    fl.log(loss=0.125)", f"    {line}"))
    given = ScriptTask(tmp_path / "t", BASE)
    done = run(script, given)
    assert done.returncode == 1
    assert done.stderr.startswith("Traceback")
    assert says in done.stderr.splitlines()[-1]
    assert not list((given.folder / "out").iterdir())


def test_script_that_ignores_scaffold_fails(script: Path, tmp_path: Path) -> None:
    given = ScriptTask(tmp_path / "t", BASE, settings={"scaffold": 0.5, "lr": 2})
    script.write_text(ONE)
    done = run(script, given)
    assert done.returncode == 1
    assert "`scaffold`" in done.stderr.splitlines()[-1]
    assert not list((given.folder / "out").iterdir())
    script.write_text(ONE.replace('"lr", 1', '"scaffold", 1'))
    assert run(script, given).returncode == 0
    assert given.updated_tensors()["w"].tolist() == [1.5, 2.5, 3.5]
    script.write_text(ONE)
    assert run(script, ScriptTask(tmp_path / "u", BASE, settings={"scaffold": 0})).returncode == 0


def test_script_that_ignores_proximal_mu_only_warns(script: Path, tmp_path: Path) -> None:
    """Earlier releases accepted such scripts in FedProx rounds."""
    script.write_text(ONE)
    done = run(script, ScriptTask(tmp_path / "t", BASE, settings={"proximal_mu": 0.5}))
    assert done.returncode == 0
    assert "`proximal_mu`" in done.stdout
    script.write_text(ONE.replace('"lr", 1', '"proximal_mu", 1'))
    done = run(script, ScriptTask(tmp_path / "u", BASE, settings={"proximal_mu": 0.5}))
    assert "`proximal_mu`" not in done.stdout


@pytest.mark.parametrize("text", ["import roost.train", MANY.replace("model[", "break; model[", 1)])
def test_exit_without_an_update_is_reported(script: Path, tmp_path: Path, text: str) -> None:
    """Breaking out of a round also fails the task."""
    script.write_text(text)
    done = run(script, ScriptTask(tmp_path / "t", {"w": np.zeros(2, np.float32)}))
    assert done.returncode == ("break" in text)
    assert "without submitting an update" in done.stderr


@pytest.mark.parametrize(
    ("last", "told"),
    [
        ("sys.exit(1)", "there is no data.csv\n"),
        ("sys.exit('no data')", "no data\n"),
        ("print('no data', file=sys.stderr); sys.exit(1)", "no data\n"),
    ],
)
def test_last_message_of_a_failing_script_goes_to_stderr(
    tmp_path: Path, last: str, told: str
) -> None:
    """Users see the last line of standard error first."""
    script = tmp_path / "train.py"
    text = f"import sys\nprint('there is no data.csv')\n{last}\n"
    script.write_text(f"{text}import roost.train as fl\nwith fl.round({{}}, samples=1): pass\n")
    done = subprocess.run(
        [sys.executable, "-m", "roost.train", script],
        env=environment(ScriptTask(tmp_path / "t", {"w": np.zeros(2, np.float32)})),
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (1, told)


def test_evaluate_called_after_the_round_gets_a_warning(script: Path, tmp_path: Path) -> None:
    base = {"w": np.zeros(2, np.float32)}
    one = """
import numpy as np
import roost.train as fl
model = {"w": np.zeros(2)}
with fl.round(model, samples=1):
    model["w"] += 1
"""
    late = "fl.evaluate(lambda: {'loss': 1}, samples=1)\n"
    script.write_text(one + late)
    done = run(script, ScriptTask(tmp_path / "t", base))
    assert done.returncode == 0
    assert "evaluate was called after the round" in done.stdout
    script.write_text(one.replace("with", late + "with"))
    assert "evaluate was" not in run(script, ScriptTask(tmp_path / "u", base)).stdout


def test_random_numbers_differ_by_round_and_device(script: Path, tmp_path: Path) -> None:
    """This holds even if the script sets a seed; a repeated round gets the same numbers."""
    script.write_text(ONE.replace("import numpy as np", "import numpy as np; np.random.seed(0)")
                      .replace('fl.settings.get("lr", 1)', "np.random.random()"))  # fmt: skip
    drawn = []
    for place, (number, proplet) in enumerate([(1, "a"), (1, "a"), (2, "a"), (1, "b")]):
        given = ScriptTask(tmp_path / f"t{place}", BASE, number, proplet=proplet)
        assert run(script, given).returncode == 0
        drawn.append(float(given.updated_tensors()["w"][0]))
    assert drawn[0] == drawn[1]
    assert len(set(drawn)) == 3


AGAIN = """
import os, sys
import numpy as np
import roost.train as fl

assert __name__ == "__main__" and sys.argv[1:] == ["--fast"]
model = {"w": np.zeros(2, np.float32)}
with fl.round(model, samples=3):
    model["w"] += 1
    if fl.settings.get("bad"):
        raise RuntimeError("no data")
print(os.getppid())
"""


def test_script_without_a_loop_reruns_in_a_fork_for_each_task(script: Path, tmp_path: Path) -> None:
    script.write_text(AGAIN)
    command = ("-m", "roost.train", str(script), "--fast")
    first = ScriptTask(tmp_path / "t0")
    tasks = [
        ScriptTask(tmp_path / f"t{n}", {"w": np.full(2, 10 * n, np.float32)}, n) for n in (1, 2)
    ]
    with warm_script(command, first) as process:
        process.await_done()
        for given in tasks:
            process.run_task(given)
        out, err = process.finish()
        assert (process.process.returncode, err) == (0, "")
    assert first.initial_model().tensors["w"].tolist() == [0, 0]
    assert [given.updated_tensors()["w"].tolist() for given in tasks] == [[11, 11], [21, 21]]
    assert out == f'{{"printed": "{process.process.pid}"}}\n' * 2


def test_edited_script_takes_effect_in_the_next_task(script: Path, tmp_path: Path) -> None:
    script.write_text(AGAIN)
    first, second = (
        ScriptTask(tmp_path / f"t{n}", {"w": np.zeros(2, np.float32)}, n) for n in (1, 2)
    )
    with warm_script(("-m", "roost.train", str(script), "--fast"), first) as process:
        process.await_done()
        script.write_text(AGAIN.replace("+= 1", "+= 5"))
        process.run_task(second)
        process.finish()
    assert [each.updated_tensors()["w"].tolist() for each in (first, second)] == [[1, 1], [5, 5]]


@pytest.mark.new_interpreters
def test_libraries_in_a_project_venv_stay_loaded_but_project_modules_reload(
    script: Path, tmp_path: Path
) -> None:
    venv.create(tmp_path / ".venv", symlinks=True)
    [packages] = tmp_path.glob(".venv/lib/python*/site-packages")
    for folder, name in ((packages, "library"), (tmp_path, "own")):
        (folder / f"{name}.py").write_text("import os\npid = os.getpid()\n")
    text = AGAIN.replace("import os, sys", "import os, sys, library, own")
    script.write_text(f"{text}assert (library.pid, own.pid) == (os.getppid(), os.getpid())\n")
    given = ScriptTask(tmp_path / "t", {"w": np.zeros(2, np.float32)})
    command, python = ("-m", "roost.train", str(script), "--fast"), tmp_path / ".venv/bin/python"
    with warm_script(
        command, given, python=python, PYTHONPATH=os.pathsep.join(sys.path)
    ) as process:
        process.await_done()
        process.finish()


def test_preloaded_script_fails_with_its_own_exit_code_and_traceback(
    script: Path, tmp_path: Path
) -> None:
    script.write_text(AGAIN)
    given = ScriptTask(tmp_path / "t", {"w": np.zeros(2, np.float32)}, settings={"bad": 1})
    with warm_script(("-m", "roost.train", str(script), "--fast"), given) as process:
        out, err = process.process.communicate(timeout=DEADLINE_S)
        assert (process.process.returncode, out) == (1, "")
    assert err.splitlines()[:2] == [
        "Traceback (most recent call last):",
        f'  File "{script}", line 11, in <module>',
    ]


def test_last_progress_event_includes_all_warnings(script: Path, tmp_path: Path) -> None:
    """Only the last progress event is stored."""
    text = """
import warnings
import numpy as np
import roost.train as fl
model = {"w": np.zeros(2), "b": np.zeros(1)}
with fl.round(model, samples=1):
    model["w"] += 1
    np.log(model["b"])
for _ in range(2):
    warnings.warn("slow")
warnings.warn_explicit("old", FutureWarning, "/lib/site-packages/x.py", 1)
fl.log(loss=1)
print("done")
"""
    script.write_text(text)
    done = run(script, ScriptTask(tmp_path / "t", {"w": np.zeros(2), "b": np.zeros(1)}))
    last = json.loads(done.stdout.splitlines()[-1])
    assert last["printed"] == "done"
    numeric, same, slow = warnings_in(last)
    assert numeric.startswith("RuntimeWarning: divide by zero")
    assert same.startswith("this round changed nothing in 'b'")
    assert slow == "UserWarning: slow (train.py, line 10)"
    assert done.stderr.count("UserWarning: slow") == 1
