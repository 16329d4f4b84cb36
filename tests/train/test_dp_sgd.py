"""Scripts in private rounds: one more line, and nothing without noise gets out."""

import json
import math
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgpack
import numpy as np
import pytest
from roost.protocol.task.privacy_budgets import Cost
from roost.train.errors import UsageError
from roost.train.privacy import DpSgdSettings, secure_normal
from roost.train.trainer import Trainer

from .device import ScriptTask, environment, run, warm_script

DP = {"noise": 1.5, "rate": 0.1, "steps": 5, "clip": 0.5, "count_noise": 4, "delta": 1e-5,
      "epsilon": 3, "input": "private_model"}  # fmt: skip
COST = [{"noise": 1.5, "rate": 0.1, "steps": 5}, {"noise": 4, "rate": 1, "steps": 1}]
ROWS, SECRET = 200, "4711081"
W = {"w": np.zeros(3, np.float32)}
GUIDE = Path(__file__).parents[2] / "docs/guides/training/scripts.md"
NUMPY = f"""
import numpy as np
import roost.train as fl

print({SECRET})
model = {{"w": np.zeros(3, np.float32)}}
with fl.round(model, samples=9):
    model["w"] += 1
"""
SCIKIT = """
import roost.train as fl
from sklearn.linear_model import SGDClassifier

model = SGDClassifier()
with fl.round(model, samples=2):
    model.fit([[0.0], [1.0]], [0, 1])
fl.private
"""

slow = pytest.mark.slow  # importing PyTorch takes seconds
pytestmark = [pytest.mark.filterwarnings("ignore:Full backward hook", "ignore::DeprecationWarning")]


def private_task(folder: Path, base: Any = W, *, dp: Any = None, **more: Any) -> ScriptTask:
    """Return a task of a private round."""
    return ScriptTask(folder, base, settings={"dp_sgd": {**DP, **(dp or {})}}, **more)


def write_script(folder: Path, text: str) -> Path:
    """Write a script and return it."""
    (folder / "train.py").write_text(text)
    return folder / "train.py"


def cost_of(given: ScriptTask) -> Any:
    """Return the privacy cost that the script reported, as the device reads it."""
    return list(Cost.decode((given.folder / "out/cost").read_bytes()).model_dump()["gaussian"])


def outputs(given: ScriptTask) -> set[str]:
    """Return the names of the script's outputs."""
    return {each.name for each in (given.folder / "out").iterdir()}


def test_secure_noise_is_standard_normal_and_not_repeatable() -> None:
    found = secure_normal(200_001)
    assert len(found) == 200_001
    assert found.std() == pytest.approx(1, rel=0.02)
    assert np.mean(np.abs(found) > 2) == pytest.approx(0.0455, rel=0.1)
    assert abs(np.corrcoef(found[:100_000], found[100_001:])[0, 1]) < 0.03
    assert not np.array_equal(secure_normal(4), secure_normal(4))


def test_batch_sizes_are_binomial_and_the_row_count_is_noisy() -> None:
    privacy = DpSgdSettings.of(DP)
    sizes = [len(privacy.sample_rows(1000)) for _ in range(3000)]
    assert np.mean(sizes) == pytest.approx(100, rel=0.02)
    assert np.std(sizes) == pytest.approx(math.sqrt(90), rel=0.1)
    assert np.std([privacy.noisy_count(1000) for _ in range(3000)]) == pytest.approx(4, rel=0.1)


@pytest.mark.parametrize(
    "told",
    [None, {}, {**DP, "noise": 0}, {**DP, "rate": 0}, {**DP, "steps": 1.5}, {**DP, "clip": "1"},
     {**DP, "noise": math.nan}, {**DP, "groups": 2}],
)  # fmt: skip
def test_invalid_dp_sgd_settings_are_rejected(told: Any) -> None:
    """Partly applied settings would not match the privacy accounting."""
    with pytest.raises(UsageError, match="dp_sgd"):
        DpSgdSettings.of(told)


@pytest.mark.parametrize("words", [(), ("-m", "roost.train")])
def test_script_declares_its_privacy_cost_before_reading_data(
    tmp_path: Path, words: tuple[str, ...]
) -> None:
    """Nothing after the import runs, and tasks with an unbounded cost are rejected (BUDGET-010)."""
    script = write_script(tmp_path, "import roost.train as fl\n1 / 0\nfl.round, fl.private\n")

    def ask(given: ScriptTask) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, *words, script]
        return subprocess.run(
            command, env=environment(given), capture_output=True, text=True, check=False
        )

    asked = {"ROOST_COST": "ask"}
    given = private_task(tmp_path / "a", env=asked)
    assert (ask(given).returncode, cost_of(given)) == (0, COST)
    plain = ScriptTask(tmp_path / "b", W, env=asked)
    assert ask(plain).stderr == "this request adds no noise: submit it with --epsilon\n"
    first = private_task(tmp_path / "c", None, env=asked)
    task = first.folder / "task.json"
    task.write_text(task.read_text().replace("ROUND_ID", "A").replace("MODEL_URI", "B"))
    assert "`roost model push FILE" in ask(first).stderr
    assert outputs(plain) == outputs(first) == set()
    for name, value in (("UPDATE_TYPE", "topk:0.1"), ("STEPS", "5")):
        conflicting = private_task(tmp_path / name, env={**asked, name: value})
        assert "cannot combine differential privacy" in ask(conflicting).stderr
        assert outputs(conflicting) == set()


@pytest.mark.parametrize(
    ("text", "args"),
    [(NUMPY, ()), (NUMPY + "fl.private", ()), (NUMPY + "fl.private", ("evaluate", "all")),
     pytest.param(SCIKIT, (), marks=[pytest.mark.extra, slow])],
    ids=["by its text", "numpy", "measuring", "scikit-learn"],
)  # fmt: skip
def test_non_pytorch_scripts_are_rejected_without_output_or_cost(
    tmp_path: Path, text: str, args: tuple[str, ...]
) -> None:
    given = private_task(tmp_path, args=args)
    ended = run(write_script(tmp_path, text), given)
    assert ended.returncode == 1
    assert "NumPy, scikit-learn, JAX and Keras are not supported" in ended.stderr
    assert SECRET not in ended.stdout + ended.stderr
    assert (outputs(given), cost_of(given)) == ({"cost"}, [])


class Script:
    """A linear model on made-up rows, trained in this process."""

    def __init__(self, torch: Any, folder: Path, inputs: int = 4) -> None:
        self.torch, self.folder = torch, folder
        self.model = torch.nn.Sequential(torch.nn.Linear(inputs, 2))
        self.x, self.y = torch.randn(ROWS, inputs), torch.randint(0, 2, (ROWS,))
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=1)
        self.number = 0

    def step(self, x: Any, y: Any) -> None:
        """Do what scripts do with a batch."""
        self.optimizer.zero_grad()
        self.torch.nn.functional.cross_entropy(self.model(x), y).backward()
        self.optimizer.step()

    def epoch(self, loader: Any) -> None:
        """Go through a loader."""
        for x, y in loader:
            self.step(x, y)

    def loader(self, **more: Any) -> Any:
        """Return the script's own."""
        data = self.torch.utils.data
        return data.DataLoader(data.TensorDataset(self.x, self.y), batch_size=16, **more)

    def round(
        self, train: Callable[[Callable[[], Any]], object] | None = None, **order: Any
    ) -> ScriptTask:
        """Take part in a round on a model of zeros; ``train`` gets what makes the added line."""
        self.number += 1
        base = {name: np.zeros(each.shape, np.float32)
                for name, each in self.model.state_dict().items()}  # fmt: skip
        self.given = private_task(self.folder / str(self.number), base, **order)
        fl, model = Trainer(environment(self.given)), self.model
        fl.evaluate(lambda: {"loss": 1.0}, samples=5)
        with fl.round(model, samples=len(self.x)):
            fl.log(loss=0.5)
            (train or (lambda line: self.epoch(line())))(
                lambda **more: fl.private(model, self.optimizer, self.loader(**more))
            )
        return self.given


def change(given: ScriptTask) -> Any:
    """Return the sum of a round's steps, as it was before the division and the learning rate."""
    dp = given.settings["dp_sgd"]
    numbers = np.concatenate([each.ravel() for _, each in sorted(given.updated_tensors().items())])
    return -numbers * dp["rate"] * max(given.update().num_samples, dp["count_noise"])


@pytest.fixture
def script(torch: Any, tmp_path: Path) -> Script:
    """Return a private script, if Opacus is installed."""
    pytest.importorskip("opacus", reason="SKIPPED LOUDLY: `make torch` installs Opacus")
    return Script(torch, tmp_path)


@slow
def test_update_has_original_names_the_dp_flag_and_no_metrics(script: Script) -> None:
    """The model and the optimizer are unwrapped after the round."""
    given = script.round()
    said = msgpack.unpackb((given.folder / "out/update").read_bytes())
    assert set(given.updated_tensors()) == {"0.weight", "0.bias"}
    assert (said["dp_sgd"], said["metrics"], cost_of(given)) == (True, {}, COST)
    assert len({script.round().update().num_samples for _ in range(8)}) > 1
    script.step(script.x, script.y)
    assert not hasattr(script.model[0].weight, "grad_sample")


@slow
@pytest.mark.parametrize("rate", [0.1, 1e-9], ids=["batches", "empty batches"])
def test_noise_scale_and_step_count_match_the_request(script: Script, rate: float) -> None:
    wide = Script(script.torch, script.folder, 20_000)
    order = {"dp": {"rate": rate, "steps": 4}, "env": {"ROUND_ID": "same"}}

    def three_epochs(line: Any) -> None:
        loader = line()
        assert len(loader) == 4
        for _ in range(3):
            wide.epoch(loader)

    first, second = (change(wide.round(three_epochs, **order)) for _ in range(2))
    assert first.std() == pytest.approx(1.5 * 0.5 * math.sqrt(4), rel=0.03)
    assert abs(np.corrcoef(first, second)[0, 1]) < 0.05


@slow
@pytest.mark.parametrize("value", [1e6, 1e30, math.nan])
def test_single_row_changes_a_step_by_at_most_the_clip_norm(script: Script, value: float) -> None:
    order = {"dp": {"rate": 1, "steps": 1, "noise": 0.01}}
    without = change(script.round(**order))
    x, error = script.x.numpy(), 0.5 - np.eye(2)[script.y.numpy()]
    rows = np.hstack([error, np.einsum("ro,ri->roi", error, x).reshape(ROWS, -1)])
    clipped = rows * np.minimum(1, 0.5 / np.linalg.norm(rows, axis=1))[:, None]
    assert without == pytest.approx(clipped.sum(0), abs=0.04)
    script.x = script.torch.cat([script.x, script.torch.full((1, 4), value)])
    script.y = script.torch.cat([script.y, script.y[:1]])
    assert np.linalg.norm(change(script.round(**order)) - without) < 0.5 + 0.06


@slow
def test_empty_batch_leaks_neither_its_placeholder_row_nor_earlier_momentum(script: Script) -> None:
    script.optimizer = script.torch.optim.SGD(script.model.parameters(), lr=1e-9, momentum=0.9)
    script.step(script.x * 1e12, script.y)
    given = script.round(dp={"rate": 1e-9, "steps": 1, "noise": 0.01})
    assert np.abs(change(given) / 1e-9).max() < 0.04


def _shift(script: Script) -> None:
    script.model[0].bias.data += script.x.mean()


def _gather(script: Script, line: Any) -> None:
    for x, y in line():
        script.torch.nn.functional.cross_entropy(script.model(x), y).backward()


WAYS: dict[str, tuple[Callable[[Script, Any], object], str]] = {
    "no line": (lambda s, _: s.epoch(s.loader()), "took no batch from `fl.private`"),
    "the old loader": (lambda s, line: (line(), s.epoch(s.loader())), "took no batch"),
    "plain steps before": (
        lambda s, line: (s.epoch(s.loader()), s.epoch(line())), "parameters unchanged"),
    "plain steps after": (lambda s, line: (s.epoch(line()), s.epoch(s.loader())), "one batch"),
    "a change after": (lambda s, line: (s.epoch(line()), _shift(s)), "changed outside"),
    "a change between": (
        lambda s, line: [(_shift(s), s.step(*each)) for each in line()], "changed outside"),
    "a batch twice": (lambda s, line: [s.step(*b) for b in line() for _ in "ab"], "one batch"),
    "other rows": (lambda s, line: [s.step(s.x, s.y) for _ in line()], "one batch"),
    "gathered gradients": (_gather, "do not accumulate gradients"),
    "a closure": (lambda s, line: [s.optimizer.step(lambda: 0) for _ in line()], "closures"),
    "a sampler": (lambda s, line: s.epoch(line(sampler=[0, 0, 1])), "samples the rows itself"),
}  # fmt: skip


@slow
@pytest.mark.parametrize("way", WAYS)
def test_non_private_model_changes_are_never_submitted(script: Script, way: str) -> None:
    train, why = WAYS[way]
    with pytest.raises(UsageError, match=why):
        script.round(lambda line: train(script, line))
    assert outputs(script.given) <= {"cost"}


@slow
@pytest.mark.parametrize(
    ("layer", "instead"),
    [
        (lambda nn: nn.BatchNorm2d(16), "nn.GroupNorm(8, 16)"),
        (lambda nn: nn.BatchNorm1d(3, affine=False), "nn.GroupNorm(1, 3)"),
        (lambda nn: nn.LSTM(2, 2), "opacus.layers.DPLSTM"),
    ],
)
def test_unsupported_layer_error_suggests_a_replacement(
    script: Script, layer: Any, instead: str
) -> None:
    script.model.append(layer(script.torch.nn))
    with pytest.raises(
        UsageError, match=f"layer '1' is a .*replace it with `{re.escape(instead)}`"
    ):
        script.round()


@slow
@pytest.mark.parametrize("steps", [0, 5])
def test_evaluation_reveals_at_most_a_noisy_row_count(script: Script, steps: int) -> None:
    with pytest.raises(SystemExit):
        script.round(dp={"steps": steps}, args=("evaluate", "all"))
    told = json.loads((script.given.folder / "out/metrics.json").read_text())
    assert told == {"dp_sgd": True, "num_samples": 0 if steps else pytest.approx(ROWS, abs=30)}
    assert len(cost_of(script.given)) == (0 if steps else 2)


@slow
def test_secure_sum_input_has_the_dp_marker_and_no_metrics(script: Script) -> None:
    """The marker is an extra trailing zero."""
    given = script.round(env={"UPDATE_TYPE": "sum"})
    total = np.fromfile(given.folder / "out/total", "<f4")
    assert len(total) == 10 + 10 + 1
    assert not total[1:10].any()
    assert total[-1] == 0 < total[0]


@slow
def test_outdated_binding_is_rejected_with_a_reload_hint(script: Script) -> None:
    """The old binding uses the input name that non-private programs train on."""
    with pytest.raises(UsageError, match="roost workload reload"):
        script.round(dp={"input": "model"})


def printed_script() -> str:
    """Return the guide's private script."""
    found = re.search(r"```python\n(import roost[^`]*fl\.private[^`]*)```", GUIDE.read_text())
    assert found is not None
    return found[1]


@slow
@pytest.mark.usefixtures("script")
def test_documented_script_alternates_private_and_plain_rounds_in_one_process(
    tmp_path: Path,
) -> None:
    """Printed output is visible only in non-private rounds."""
    loud = f"\n    import os; print({SECRET}); os.write(2, b'{SECRET}')\n"
    file = write_script(tmp_path, printed_script().rstrip() + loud)
    base = {"0.weight": np.zeros((2, 20), np.float32), "0.bias": np.zeros(2, np.float32)}
    tasks = [private_task(tmp_path / "a", base, dp={"steps": 30}), ScriptTask(tmp_path / "b", base),
             private_task(tmp_path / "c", base)]  # fmt: skip
    with warm_script(("-m", "roost.train", str(file)), tasks[0]) as process:
        process.await_done()
        process.run_task(tasks[1])
        process.run_task(tasks[2])
        out, err = process.finish()
    assert (out.count(SECRET), err.count(SECRET), out.count("step_finished")) == (1, 1, 35)
    assert [outputs(each) for each in tasks] == [{"update", "cost"}, {"update"}, {"update", "cost"}]
    weight = tasks[0].updated_tensors()["0.weight"]
    # The noise of this process is secret. The first column collects several hundred clipping norms
    # of gradient, and the other columns have a standard deviation below 50.
    assert np.argmax(weight[1] - weight[0]) == 0, "the label is the sign of the first column"
