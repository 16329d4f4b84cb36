"""Models of arrays in each other, also of such as never change: the script binds new ones."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from .device import ScriptTask, run, warm_script

#: How a script makes its model, what its first array is called there, and what a step returns.
MODELS = {
    "lists": ("[np.zeros(2), (np.zeros(1), None)]", "0", "[p[0] + 1, p[1]]"),
    "tuple": ("(np.zeros(2), {'b': np.zeros(1)})", "0", "(p[0] + 1, p[1])"),
    "names": ("{'a': {'w': np.zeros(2)}, 'b': 1.5}", "a.w", "{**p, 'a': {'w': p['a']['w'] + 1}}"),
    "fields": ("Fields(np.zeros(2), 'relu')", "w", "Fields(p.w + 1, p.name)"),
    "state": ("State({'w': np.zeros(2)}, np.ones(9), 3)", "params.w",
              "replace(p, params={'w': p.params['w'] + 1})"),
}  # fmt: skip
HEAD = """
from collections import namedtuple
from dataclasses import dataclass, replace
from typing import Any
import numpy as np
import roost.train as fl

Fields = namedtuple("Fields", "w name")

@dataclass(frozen=True)
class State:
    params: dict
    opt_state: Any
    step: int

def step(p):
    return {step}
"""
PLAIN = """
params = {model}
with fl.round(params, samples=1):
    params = step(params)
"""
LOOP = """
params = {model}
for _ in fl.rounds(params, samples=1):
    params = step(params)
"""
FUNCTION = """
def main():
    params = {model}
    fl.evaluate(lambda: {{"loss": float(params is None)}}, samples=1)
    with fl.round(params, samples=1):
        for _ in range(1):
            params = step(params)
main()
"""
OBJECT = """
class Trainer:
    def __init__(self):
        self.params = {model}
    def fit(self):
        with fl.round(self.params, samples=1):
            self.params = step(self.params)
Trainer().fit()
"""


@pytest.mark.parametrize("place", [PLAIN, LOOP, FUNCTION, OBJECT])
@pytest.mark.parametrize("kind", ["lists", "tuple", "names", "state"])
def test_pytree_is_loaded_and_its_rebound_value_is_submitted(
    tmp_path: Path, place: str, kind: str
) -> None:
    model, name, step = MODELS[kind]
    script = tmp_path / "train.py"
    script.write_text(HEAD.replace("{step}", step) + place.format(model=model))
    first = ScriptTask(tmp_path / "t0")
    assert run(script, first).returncode == 0
    base: dict[str, Any] = {key: array + 5 for key, array in first.initial_model().tensors.items()}
    assert base[name].tolist() == [5, 5]
    tasks = [ScriptTask(tmp_path / f"t{n}", base, n) for n in (1, 2)]
    with warm_script(("-m", "roost.train", str(script)), tasks[0]) as process:
        process.await_done()
        process.run_task(tasks[1])
        assert process.finish()[1] == ""
    for task in tasks:
        assert task.updated_tensors()[name].tolist() == [6, 6]
        assert task.updated_tensors().keys() == base.keys()


def test_non_array_leaf_is_named_in_the_error(tmp_path: Path) -> None:
    script = tmp_path / "train.py"
    model, _, step = MODELS["fields"]
    script.write_text(HEAD.replace("{step}", step) + PLAIN.format(model=model))
    done = run(script, ScriptTask(tmp_path / "t"))
    assert "'name' is a str" in done.stderr.splitlines()[-1]


def test_immutable_pytree_must_be_bound_to_a_variable(tmp_path: Path) -> None:
    """Otherwise the script would start each round from its own parameters."""
    script = tmp_path / "train.py"
    text = "import numpy as np\nimport roost.train as fl\nmodels = [(np.float64(0),)]\n"
    script.write_text(f"{text}with fl.round(models[0], samples=1): pass\n")
    done = run(script, ScriptTask(tmp_path / "t", {"0": np.ones(())}))
    assert "needs a variable" in done.stderr.splitlines()[-1]


FLAX = """
import jax, jax.numpy as jnp
from flax import linen, nnx
import roost.train as fl

def loss(params, x):
    return ((net.apply(params, x) - 1) ** 2).mean()

net, x = linen.Dense(2), jnp.ones((4, 3))
params = net.init(jax.random.key(0), x)
step = jax.jit(lambda p: jax.tree.map(lambda a, g: a - 0.1 * g, p, jax.grad(loss)(p, x)))
with fl.round(params, samples=4):
    for _ in range(5):
        params = step(params)
"""
NNX = """
from flax import nnx
import jax.numpy as jnp
import roost.train as fl

class Net(nnx.Module):
    def __init__(self, rngs):
        self.layer, self.norm = nnx.Linear(3, 2, rngs=rngs), nnx.BatchNorm(2, rngs=rngs)
        self.drop = nnx.Dropout(0.1, rngs=rngs)

model = Net(nnx.Rngs(0))
with fl.round(model, samples=4):
    model.layer.kernel[...] += 1
"""


@pytest.mark.extra
@pytest.mark.parametrize(
    ("text", "name"), [(FLAX, "params.kernel"), (NNX, "layer.kernel")], ids=["linen", "nnx"]
)
def test_flax_linen_and_nnx_models_train_in_a_round(tmp_path: Path, text: str, name: str) -> None:
    pytest.importorskip("flax", reason="Flax is not installed: `pip install flax` to run this")
    script = tmp_path / "train.py"
    script.write_text(text)
    first = ScriptTask(tmp_path / "t0")
    # What `tests/conftest.py` puts on the path hides packages that Flax needs.
    done = run(script, first, PYTHONPATH="")
    assert done.returncode == 0, done.stderr
    base: dict[str, Any] = {key: array + 5 for key, array in first.initial_model().tensors.items()}
    task = ScriptTask(tmp_path / "t1", base)
    done = run(script, task, PYTHONPATH="")
    assert (done.returncode, done.stderr) == (0, "")
    changed = np.abs(task.updated_tensors()[name] - base[name])
    assert changed.min() > 0
    assert changed.max() < 6
