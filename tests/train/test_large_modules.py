"""PyTorch modules as they are used for large models: bfloat16, accelerators and checkpoints."""

import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from roost.train import ModelMismatchError, load
from roost.train.checkpoints import checkpoint_file
from roost.train.diagnostics.unchanged_parameters import BF16_HINT, ROUNDED_AWAY_MESSAGE
from roost.train.frameworks.model_detection import as_model
from roost.train.frameworks.torch_tensors import TorchTensor
from roost.train.trainer import Trainer
from roost.train.weights.dtypes import BF16, cast, widen
from roost.train.weights.model_files import open_model, read_metadata, write_model
from roost.train.weights.tensors import BLOCK_SIZE, ArrayTensor

from .device import ScriptTask, environment

pytestmark = [
    pytest.mark.slow,  # importing PyTorch takes seconds
    pytest.mark.extra,
]

VALUES = np.array([[1, -2.5, 3]], np.float32)


def bf16(array: np.ndarray) -> np.ndarray:
    """Return an array rounded to bfloat16."""
    return cast(array.reshape(-1), BF16).reshape(array.shape)


def linear(torch: Any, dtype: str) -> Any:
    """Return a module whose only tensor has the shape of `VALUES`."""
    return torch.nn.Linear(3, 1, bias=False, dtype=getattr(torch, dtype))


def add_in_round(task: ScriptTask, model: Any, change: float, **options: Any) -> dict[str, Any]:
    """Run a round that adds to each trainable parameter, and return the update's tensors."""
    with Trainer(environment(task)).round(model, samples=3, **options):
        is_dict = isinstance(model, dict)
        arrays = (
            model.values() if is_dict else [p.data for p in model.parameters() if p.requires_grad]
        )
        for array in arrays:
            array[...] += change
    task.updated_tensors()
    return open_model(task.folder / "new")


def first_version(folder: Path, model: Any, **options: Any) -> Path:
    """Create version 0 and return its file."""
    trainer = Trainer(environment(ScriptTask(folder)))
    with pytest.raises(SystemExit), trainer.round(model, samples=3, **options):
        pass
    return folder / "out/model"


def test_bf16_rounding_matches_pytorch(torch: Any) -> None:
    bits = np.random.default_rng(0).integers(0, 2**32, 100_000, np.uint32)
    halfway = np.arange(2**16, dtype=np.uint32) << 16 | 0x8000
    values = np.concatenate([bits, halfway, np.uint32([0x7F800001, 0xFFFFFFFF])]).view(np.float32)
    expected = torch.from_numpy(values).bfloat16().float().numpy()
    np.testing.assert_array_equal(widen(cast(values, BF16)), expected)


def test_version_0_of_a_bf16_module_is_bf16(torch: Any, tmp_path: Path) -> None:
    """PROG-062."""
    from safetensors.torch import load_file  # noqa: PLC0415 - it imports PyTorch

    module = linear(torch, "bfloat16")
    file = first_version(tmp_path, module)
    stored = load_file(file)["weight"]
    assert stored.dtype == torch.bfloat16
    assert torch.equal(stored, module.weight)
    other = linear(torch, "bfloat16")
    load(other, file)
    assert torch.equal(other.weight, module.weight)


@pytest.mark.parametrize("script", ["bfloat16", "float16", "float32", "numpy"])
@pytest.mark.parametrize("base", [VALUES, bf16(VALUES)], ids=["F32", "BF16"])
def test_an_update_has_the_type_of_the_base(
    torch: Any, tmp_path: Path, script: str, base: Any
) -> None:
    """PROG-062."""
    model = {"weight": np.zeros((1, 3))} if script == "numpy" else linear(torch, script)
    sent = add_in_round(ScriptTask(tmp_path / "t", {"weight": base}), model, 0.5)["weight"]
    assert sent.dtype == base.dtype
    assert sent.to_array().tolist() == (VALUES + 0.5).tolist()


@pytest.mark.parametrize("kind", ["F16", "BF16", "I8"])
def test_deltas_are_not_rounded_to_a_bf16_base(
    torch: Any, tmp_path: Path, capsys: pytest.CaptureFixture[str], kind: str
) -> None:
    """PROG-062."""
    task = ScriptTask(tmp_path / "t", {"weight": bf16(VALUES)}, env={"UPDATE_TYPE": kind})
    sent = add_in_round(task, linear(torch, "float32"), 2**-12)["weight"]
    np.testing.assert_allclose(sent.to_array(), 2**-12, rtol=1e-6)
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize(
    ("dtype", "warning"), [("bfloat16", BF16_HINT), ("float32", ROUNDED_AWAY_MESSAGE)]
)
def test_a_change_lost_in_rounding_causes_one_warning(
    torch: Any, tmp_path: Path, capsys: pytest.CaptureFixture[str], dtype: str, warning: str
) -> None:
    """PROG-062."""
    task = ScriptTask(tmp_path / "t", {"weight": bf16(VALUES)})
    add_in_round(task, linear(torch, dtype), 1e-4)
    [line] = capsys.readouterr().out.splitlines()
    assert line.endswith(warning)
    add_in_round(task, linear(torch, dtype), 0.5)
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize(("number", "warns"), [(1, True), (2, False)])
def test_some_unchanged_bf16_tensors_are_reported_in_the_first_round_only(
    torch: Any, tmp_path: Path, capsys: pytest.CaptureFixture[str], number: int, warns: bool
) -> None:
    """Normalization weights near 1 rarely move in bfloat16."""
    module = torch.nn.Linear(3, 1).bfloat16()
    module.weight.grad = torch.ones_like(module.weight)
    base = {"weight": bf16(VALUES), "bias": np.zeros(1, BF16)}
    add_in_round(ScriptTask(tmp_path / "t", base, number), module, 1e-4)
    assert (BF16_HINT in capsys.readouterr().out) == warns


@pytest.mark.parametrize("is_in_host_memory", [True, False], ids=["cpu", "accelerator"])
@pytest.mark.parametrize("dtype", ["bfloat16", "float32", "float8_e4m3fn"])
def test_a_strided_tensor_is_loaded_in_place(
    torch: Any, monkeypatch: pytest.MonkeyPatch, dtype: str, is_in_host_memory: bool
) -> None:
    """An accelerator is simulated by taking its code path on the CPU."""
    monkeypatch.setattr(
        "roost.train.frameworks.torch_tensors._is_in_host_memory", lambda _: is_in_host_memory
    )
    value = torch.zeros(301, 7, 129).to(getattr(torch, dtype)).permute(2, 0, 1)
    assert value.numel() > BLOCK_SIZE
    expected = np.random.default_rng(0).integers(-8, 8, tuple(value.shape)).astype(np.float32)
    for source in (-expected, bf16(expected)):
        TorchTensor(value).assign(ArrayTensor(source))
        np.testing.assert_array_equal(value.float().numpy(), widen(source))
        np.testing.assert_array_equal(TorchTensor(value).to_array(), widen(source))


def test_load_applies_state_dict_hooks(torch: Any) -> None:
    """Writing into `state_dict()` alone would not reach computed entries."""
    module = torch.nn.Linear(1, 1)
    module.register_state_dict_post_hook(lambda m, state, *_: state.update(bias=m.bias.data * 2))
    module.register_load_state_dict_pre_hook(
        lambda _m, state, *_: state.update(bias=state["bias"] / 2)
    )
    as_model(module).load({"bias": np.array([6], np.float32)})
    assert module.bias.tolist() == [3]


@pytest.mark.filterwarnings("ignore:Sparse")
def test_a_module_may_have_a_sparse_buffer(torch: Any, tmp_path: Path) -> None:
    """A graph network stores its adjacency matrix like this."""
    module = linear(torch, "float32")
    module.register_buffer("adjacency", torch.eye(3).to_sparse(), persistent=False)
    sent = add_in_round(ScriptTask(tmp_path / "t", {"weight": VALUES}), module, 1)
    assert sent["weight"].to_array().tolist() == (VALUES + 1).tolist()


@pytest.mark.parametrize("is_widened", [False, True])
def test_a_local_bf16_tensor_is_restored(torch: Any, tmp_path: Path, is_widened: bool) -> None:
    """Releases up to 0.6.0 stored such a tensor as float32."""
    first, second = (torch.nn.Linear(3, 1).bfloat16() for _ in range(2))
    first.bias.data.fill_(0.5)
    add_in_round(ScriptTask(tmp_path / "t1", {"weight": VALUES}), first, 1, keep="bias")
    file = tmp_path / "device-1/m.safetensors"
    assert open_model(file)["bias"].dtype == BF16
    if is_widened:
        write_model(file, {"bias": np.array([1.5], np.float32)}, read_metadata(file))
    add_in_round(ScriptTask(tmp_path / "t2", {"weight": VALUES}, 2), second, 1, keep="bias")
    assert (second.bias.dtype, second.bias.tolist()) == (torch.bfloat16, [2.5])


def test_a_checkpoint_restores_large_optimizer_state(torch: Any, tmp_path: Path) -> None:
    state = torch.randn(40, 50).bfloat16()
    checkpoint_file.write(tmp_path / "loop-1", b"run", [state, state, state.T, state.float()])
    first, alias, transposed, wide = checkpoint_file.read(tmp_path / "loop-1", b"run")
    assert first is alias
    assert (first.dtype, wide.dtype) == (torch.bfloat16, torch.float32)
    assert all(torch.equal(state, restored.bfloat16()) for restored in (first, transposed.T, wide))


def pretrained(torch: Any) -> Any:
    """Return a module shaped like a language model of the transformers library."""
    module = torch.nn.Module()
    module.base_model_prefix = "transformer"
    module.transformer = torch.nn.ModuleDict({"wte": linear(torch, "float32")})
    module.transformer.base_model_prefix = "transformer"
    module.lm_head = linear(torch, "float32")
    module.lm_head.weight = module.transformer.wte.weight
    return module


@pytest.mark.parametrize("kind", ["F32", "I8"])
@pytest.mark.parametrize(
    ("name", "has_head"),
    [("wte.weight", True), ("lm_head.weight", True), ("transformer.wte.weight", False)],
)
def test_an_update_uses_the_names_of_a_pushed_checkpoint(
    torch: Any, tmp_path: Path, name: str, has_head: bool, kind: str
) -> None:
    """A legacy buffer is sent back unchanged (PROG-063)."""
    base = {name: VALUES, "h.0.attn.bias": np.ones(2, np.float32)}
    task = ScriptTask(tmp_path / "t", base, env={"UPDATE_TYPE": kind})
    module = pretrained(torch)
    sent = add_in_round(task, module if has_head else module.transformer, 1)
    assert module.lm_head.weight.tolist() == (VALUES + 1).tolist()
    assert sent.keys() == base.keys()
    assert sent["h.0.attn.bias"].to_array().tolist() == [kind == "F32"] * 2
    assert json.loads(read_metadata(task.folder / "new")["non_trainable"]) == ["h.0.attn.bias"]


@pytest.mark.parametrize(
    "extra", ["wte.weight", "h.0.attn.c_attn.bias"], ids=["ambiguous", "unknown"]
)
def test_unknown_or_ambiguous_checkpoint_tensors_are_rejected(
    torch: Any, tmp_path: Path, extra: str
) -> None:
    """PROG-063."""
    task = ScriptTask(tmp_path / "t", {"transformer.wte.weight": VALUES, extra: VALUES})
    with pytest.raises(ModelMismatchError, match=f"'{extra}' is missing from the script"):
        add_in_round(task, pretrained(torch), 1)


def test_version_0_has_the_config_of_a_complete_model(torch: Any, tmp_path: Path) -> None:
    """PROG-063."""
    module = torch.nn.Linear(1, 1)
    module.config = SimpleNamespace(to_json_string=lambda: '{"_name_or_path": "/a", "n": 1}')
    module.dtype = torch.float32
    config = json.loads(read_metadata(first_version(tmp_path, module))["roost.file.config.json"])
    assert config == {"architectures": ["Linear"], "dtype": "float32", "n": 1}
    assert "format" not in read_metadata(first_version(tmp_path, module, keep="bias"))


def test_a_pushed_adapter_needs_no_fingerprint(torch: Any, tmp_path: Path) -> None:
    """PROG-063."""
    module = torch.nn.Linear(3, 1)
    module.bias.requires_grad = False
    module.peft_config = {"default": SimpleNamespace(to_dict=lambda: {"targets": {"b", "a"}})}
    key = "roost.file.adapter_config.json"
    config = read_metadata(first_version(tmp_path / "t0", module, keep_frozen=True))[key]
    assert json.loads(config) == {"targets": ["a", "b"]}
    task = ScriptTask(tmp_path / "t1", {"weight": VALUES}, metadata={key: config})
    assert set(add_in_round(task, module, 1, keep_frozen=True)) == {"weight"}


MEMORY_SCRIPT = """
import re, sys
from pathlib import Path
import torch
import roost.train as fl

def kilobytes(field):
    return int(re.search(field + r":\\s+(\\d+)", Path("/proc/self/status").read_text())[1])

model = torch.nn.ParameterDict({"w": torch.ones(8000, 4000, dtype=torch.bfloat16).T})
optimizer = torch.optim.SGD(model.parameters(), momentum=0.9)
optimizer.state[model["w"]]["momentum_buffer"] = torch.ones(32_000_000, dtype=torch.bfloat16)
before = kilobytes("VmRSS")
with fl.round(model, samples=1):
    for _ in fl.epochs(2, optimizer):
        model["w"].data += 1
print(kilobytes("VmHWM") - before, file=sys.stderr)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.usefixtures("torch")
def test_a_round_copies_neither_module_nor_optimizer(tmp_path: Path) -> None:
    """Each has 64 MB, and tracemalloc cannot see PyTorch's memory (PROG-060)."""
    base = {"w": np.zeros((4000, 8000), BF16)}
    task = ScriptTask(tmp_path / "t", base, settings={"checkpoint_s": 0})
    env = environment(task, ROOST_CHECKPOINT=str(tmp_path))
    done = subprocess.run(
        [sys.executable, "-c", MEMORY_SCRIPT], env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    assert int(done.stderr) < 32_000
    assert (tmp_path / "loop-1").stat().st_size > 128e6
    for file in (tmp_path / "loop-1", task.folder / "in/model", task.folder / "out/update"):
        file.unlink()
