"""PyTorch modules in rounds."""

import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.train.errors import InvalidModelError
from roost.train.frameworks.model_detection import as_model
from roost.train.trainer import Trainer
from roost.train.updates.local_tensors import LocalTensors
from roost.train.updates.tensor_exchange import shared_tensors

from .device import ScriptTask, environment, run, warm_script

pytestmark = [
    pytest.mark.slow,  # importing PyTorch takes seconds
    pytest.mark.extra,
]

NOTHING_KEPT = LocalTensors((), Path("/nowhere"))
SCRIPT = """
import torch
import roost.train as fl

torch.manual_seed(0)
model = torch.nn.Sequential(torch.nn.Linear(4, 3), torch.nn.BatchNorm1d(3), torch.nn.Linear(3, 2))
x, y = torch.randn(32, 4), torch.randint(0, 2, (32,))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)

def test():
    model.eval()
    return {"loss": torch.nn.functional.cross_entropy(model(x), y).item()}

fl.evaluate(test, samples=len(x))
for _ in fl.rounds(model, samples=len(x), keep="*.running_*"):
    assert model.training
    loss = torch.nn.functional.cross_entropy(model(x), y)
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    fl.log(loss=loss)
"""


def net(torch: Any) -> Any:
    """Return a module with parameters, running means and a counter."""
    return torch.nn.Sequential(torch.nn.Conv2d(1, 2, 3), torch.nn.BatchNorm2d(2))


def test_parameters_and_running_statistics_are_shared_but_counters_are_not(torch: Any) -> None:
    found = shared_tensors(as_model(net(torch)).tensors(), NOTHING_KEPT)
    assert set(found) == {
        "0.weight", "0.bias", "1.weight", "1.bias", "1.running_mean", "1.running_var",
    }  # fmt: skip


def test_buffers_and_frozen_parameters_are_non_trainable(torch: Any) -> None:
    class Scaled(torch.nn.Module):  # type: ignore[misc]
        """A part that measures by itself."""

        def __init__(self) -> None:
            """Begin with 1."""
            super().__init__()
            self.inner = net(torch)
            self.running_var = torch.nn.Parameter(torch.ones(2))
            self.register_buffer("spread", torch.ones(2))
            self.inner[0].bias.requires_grad = False

    expected = {
        "inner.0.bias", "inner.1.running_mean", "inner.1.running_var",
        "inner.1.num_batches_tracked", "spread",
    }  # fmt: skip
    for module in (
        Scaled(),
        torch.nn.DataParallel(Scaled()),
        torch.compile(Scaled(), backend="eager"),
    ):
        assert as_model(module).non_trainable() == expected


@pytest.mark.parametrize("dtype", ["float32", "bfloat16"])
def test_unchanged_module_gets_a_warning(
    torch: Any, tmp_path: Path, capsys: pytest.CaptureFixture[str], dtype: str
) -> None:
    """The update equals the base exactly, even if the module has lower precision."""

    def take_part(change: Any) -> str:
        module = net(torch)
        base = as_model(module).tensors()
        given = ScriptTask(
            tmp_path, {name: base[name] for name in shared_tensors(base, NOTHING_KEPT)}
        )
        module = module.to(getattr(torch, dtype))
        module[0].weight.requires_grad = False
        with Trainer(environment(given)).round(module, samples=3), torch.no_grad():
            change(module)
        sent = given.updated_tensors()
        assert np.array_equal(sent["0.weight"], base["0.weight"])
        return capsys.readouterr().out

    said = "this round changed nothing in"
    assert take_part(lambda _: net(torch)[0].bias.add_(1)).startswith(
        f"{said} '0.bias', '1.weight', '1.bias': train"
    )

    def forget(module: Any) -> None:
        """Leave one of two unused gradients as it is before batch normalisation: nearly 0."""
        module[0].bias.add_(1)
        for parameter, size in ((module[1].weight, 1), (module[1].bias, 1e-8)):
            parameter.grad = torch.full_like(parameter, size)

    assert take_part(forget).startswith(f"{said} '1.weight': they have gradients")
    assert not take_part(lambda module: module[0].bias.add_(1)), "a part may be unused"


@pytest.mark.parametrize("name", ["bfloat16", "float16", "float32", "float64"])
def test_every_float_dtype_round_trips(torch: Any, name: str) -> None:
    """As a NumPy array, BF16 is float32, which holds all its values."""
    module = net(torch).to(getattr(torch, name))
    before = {key: value.clone() for key, value in module.state_dict().items()}
    tensors = {key: array.copy() for key, array in as_model(module).tensors().items()}
    expected = {"bfloat16": "float32"}.get(name, name)
    assert tensors["0.weight"].dtype == np.dtype(expected)
    with torch.no_grad():
        for parameter in module.parameters():
            parameter.zero_()
    as_model(module).load(tensors)
    after = module.state_dict()
    assert all(torch.equal(after[key], before[key]) for key in before)
    assert after["0.weight"].dtype == getattr(torch, name)


def test_load_handles_channels_last_and_read_only_arrays(torch: Any) -> None:
    """Memory-mapped files are read-only."""
    module = net(torch).to(memory_format=torch.channels_last)
    array = as_model(module).tensors()["0.weight"] + 1
    array.flags.writeable = False
    as_model(module).load({"0.weight": array})
    assert np.array_equal(module[0].weight.detach().numpy(), array)


def test_compiled_and_parallel_modules_keep_their_tensor_names(torch: Any) -> None:
    plain = set(as_model(net(torch)).tensors())
    compiled, parallel = (
        torch.compile(net(torch), backend="eager"),
        torch.nn.DataParallel(net(torch)),
    )
    for module in (compiled, parallel):
        found = as_model(module)
        assert set(found.tensors()) == plain
        found.load({"0.bias": np.array([3, 4], np.float32)})
        assert found.tensors()["0.bias"].tolist() == [3, 4]


@pytest.mark.parametrize("together", [lambda g, d: {"g": g, "d": d}, lambda g, d: (g, d)])
def test_dict_or_tuple_of_modules_forms_one_model(
    torch: Any, together: Callable[[Any, Any], Any]
) -> None:
    first, second = net(torch), torch.nn.Linear(2, 1)
    found = as_model(together(first, second))
    names = list(found.tensors())
    assert len(names) == len(first.state_dict()) + len(second.state_dict())
    assert any("running_mean" in name for name in found.non_trainable())
    found.load({names[-1]: np.array([7], np.float32)})
    assert second.bias.tolist() == [7]


@pytest.mark.usefixtures("torch")
def test_rebound_module_dictionary_is_submitted(tmp_path: Path) -> None:
    """Training functions may return copies."""
    script = tmp_path / "train.py"
    script.write_text(
        "import copy\nimport torch\nimport roost.train as fl\n"
        "nets = {'head': torch.nn.Linear(2, 1)}\n"
        "with fl.round(nets, samples=1):\n"
        "    nets = copy.deepcopy(nets)\n"
        "    torch.nn.init.constant_(nets['head'].bias, 7)\n"
    )
    base = {"head.weight": np.ones((1, 2), np.float32), "head.bias": np.ones(1, np.float32)}
    given = ScriptTask(tmp_path / "t", base)
    done = run(script, given)
    assert done.returncode == 0, done.stderr
    assert {name: array.tolist() for name, array in given.updated_tensors().items()} == {
        "head.weight": [[1, 1]],
        "head.bias": [7],
    }


def test_uninitialized_lazy_module_is_rejected(torch: Any) -> None:
    module = torch.nn.Sequential(torch.nn.LazyLinear(2))
    with pytest.raises(
        InvalidModelError,
        match=r"'0.weight' belongs to an uninitialized lazy layer.*before the round",
    ):
        as_model(module).tensors()
    module(torch.zeros(1, 3))
    assert as_model(module).tensors()["0.weight"].shape == (2, 3)


def test_complex_tensor_is_rejected(torch: Any) -> None:
    module = torch.nn.Module()
    module.register_buffer("phase", torch.zeros(2, dtype=torch.complex64))
    with pytest.raises(InvalidModelError, match="complex tensor 'phase'"):
        as_model(module).tensors()


def test_a_loss_with_a_gradient_is_logged_without_a_warning(torch: Any, tmp_path: Path) -> None:
    given, model = ScriptTask(tmp_path / "t", {"w": np.zeros(2, np.float32)}), {"w": np.zeros(2)}
    trainer = Trainer(environment(given))
    loss = torch.ones(1, requires_grad=True).sum()
    trainer.evaluate(lambda: {"loss": loss}, samples=1)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        with trainer.round(model, samples=1):
            model["w"] += 1
            trainer.log(loss=loss)
    assert given.update().metrics["loss"] == given.update().base["loss"] == 1


@pytest.mark.usefixtures("torch")
def test_local_running_statistics_persist_across_rounds_and_processes(tmp_path: Path) -> None:
    script = tmp_path / "train.py"
    script.write_text(SCRIPT)
    first = ScriptTask(tmp_path / "t0")
    with warm_script(script, first) as process:
        process.await_done()
        base = dict(first.initial_model().tensors)
        assert len(base) == 6
        for number in (1, 2):
            given = ScriptTask(tmp_path / f"t{number}", base, number)
            process.run_task(given)
            assert given.update().metrics["loss"] > 0
            base = given.updated_tensors()
        process.finish()
    kept = next(tmp_path.glob("device-1/m.safetensors"))
    before = kept.read_bytes()
    last = ScriptTask(tmp_path / "t3", base, 3)
    assert run(script, last).returncode == 0
    assert kept.read_bytes() != before
    assert set(last.updated_tensors()) == set(first.initial_model().tensors)
