"""Adapters that Roost trains and writes give the same outputs in PEFT (MODEL-090)."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from roost.checkpoints.attachments import read_attachments
from roost.checkpoints.reading import read_checkpoint
from roost.checkpoints.writing import write_directory
from roost.client.errors import RoostError, UsageError
from roost.protocol.round.formats.model import Model, encode_model
from roost.train import ModelMismatchError, load

from tests.train.device import ScriptTask
from tests.train.in_process import run_round

pytestmark = [pytest.mark.extra, pytest.mark.slow, pytest.mark.filterwarnings("ignore")]

QUERY = {"target_modules": ["q_proj"]}
PROMPT = {"num_virtual_tokens": 3}
REGULAR = (
    "LORA ADAMSS BEFT BOFT DEFT DELORA FOURIERFT GLORA GRALORA HIRA HRA LILY LOHA LOKR MISS OFT "
    "OSF PEANUT PSOFT PVERA RANDLORA ROAD SHADOW TINYLORA UNILORA VERA WAVEFT"
)
ADAPTERS: dict[str, dict[str, Any]] = {
    **dict.fromkeys(REGULAR.split(), QUERY),
    "LORA dora": {**QUERY, "use_dora": True},
    "LORA head": {**QUERY, "modules_to_save": ["lm_head"]},
    "LORA tokens": {**QUERY, "trainable_token_indices": [1, 2]},
    "LORA embedding": {"target_modules": ["embed_tokens"]},
    "ADALORA": {**QUERY, "total_step": 10},
    "ADAPTION_PROMPT": {"adapter_len": 2, "adapter_layers": 1},
    "C3A": {**QUERY, "block_size": 4},
    "IA3": {},
    "LN_TUNING": {},
    "PREFIX_TUNING": PROMPT,
    "PROMPT_TUNING": PROMPT,
    "TRAINABLE_TOKENS": {"token_indices": [1, 2]},
    "VBLORA": {**QUERY, "vector_length": 8},
}


class Workbench:
    """A tiny language model, and the steps of its round trip through Roost."""

    def __init__(self, folder: Path, torch: Any) -> None:
        self.folder, self.torch = folder, torch
        self.peft, self.transformers = map(pytest.importorskip, ("peft", "transformers"))
        torch.manual_seed(0)
        config = self.transformers.LlamaConfig(
            vocab_size=32,
            hidden_size=64,
            intermediate_size=64,
            num_hidden_layers=1,
            num_attention_heads=2,
        )
        self.transformers.LlamaForCausalLM(config).save_pretrained(folder / "base")
        self.loading: dict[str, Any] = {}
        self.tokens = torch.arange(8)[None]

    def base(self) -> Any:
        """Load the pretrained model."""
        return self.transformers.LlamaForCausalLM.from_pretrained(
            self.folder / "base", **self.loading
        )

    def adapted(self, kind: str, options: dict[str, Any], name: str = "default") -> Any:
        """Return the model with a new adapter."""
        config = {"peft_type": kind.split(maxsplit=1)[0], "task_type": "CAUSAL_LM", **options}
        return self.peft.get_peft_model(self.base(), self.peft.get_peft_config(config), name)

    def perturb(self, module: Any) -> None:
        """Change every trainable parameter."""
        for parameter in module.parameters():
            if parameter.requires_grad:
                parameter.data += 0.2 * self.torch.randn_like(parameter)

    def push(self, module: Any) -> Model:
        """Return version 0 from a directory that PEFT wrote."""
        module.save_pretrained(self.folder / "pushed")
        return read_checkpoint(self.folder / "pushed", pytest.fail).model

    def train_and_pull(
        self, module: Any, first: Model | None = None, warn: Any = pytest.fail
    ) -> None:
        """Run one round, and write its result as a directory."""
        if first is None:
            task = run_round(ScriptTask(self.folder / "t0"), module, id, keep_frozen=True)
            first = task.initial_model()

        def train(_fl: object) -> None:
            self.loaded_outputs = self.outputs(module)
            self.perturb(module)

        task = ScriptTask(self.folder / "t1", first.tensors, metadata=first.metadata)
        self.sent = run_round(task, module, train, keep_frozen=True).updated_tensors()
        assert self.sent.keys() == first.tensors.keys()
        file = self.folder / "trained"
        file.write_bytes(encode_model(replace(first, tensors=self.sent)))
        files = read_attachments(first.metadata, {}.get, pytest.fail)
        write_directory(file, files, self.folder / "pulled", warn)

    def outputs(self, module: Any) -> Any:
        """Return a module's logits."""
        with self.torch.no_grad():
            return module.eval()(input_ids=self.tokens).logits

    def assert_pulled_equals(self, module: Any) -> None:
        """Check that PEFT loads the trained adapter."""
        pulled = self.peft.PeftModel.from_pretrained(self.base(), self.folder / "pulled")
        assert not self.outputs(module).equal(self.loaded_outputs)
        assert self.outputs(pulled).allclose(self.outputs(module), atol=1e-6)


@pytest.fixture
def bench(tmp_path: Path, torch: Any) -> Workbench:
    """A new workbench."""
    return Workbench(tmp_path, torch)


@pytest.mark.parametrize("kind", ADAPTERS)
def test_adapter_created_by_a_script_loads_in_peft_after_training(
    bench: Workbench, kind: str
) -> None:
    """The script creates version 0."""
    module = bench.adapted(kind, ADAPTERS[kind])
    bench.train_and_pull(module)
    bench.assert_pulled_equals(module)


@pytest.mark.parametrize("kind", ADAPTERS)
def test_a_pushed_adapter_is_trained_further(bench: Workbench, kind: str) -> None:
    """The round starts from the pushed values."""
    pushed, module = (bench.adapted(kind, ADAPTERS[kind]) for _ in range(2))
    bench.perturb(pushed)
    bench.train_and_pull(module, bench.push(pushed))
    assert bench.loaded_outputs.allclose(bench.outputs(pushed), atol=1e-6)
    bench.assert_pulled_equals(module)


@pytest.mark.parametrize("name", ["default", "medical"])
@pytest.mark.parametrize("is_pushed", [False, True])
def test_adapter_added_by_transformers_loads_in_peft_after_training(
    bench: Workbench, name: str, is_pushed: bool
) -> None:
    """The module's tensor names lack the prefix used in the file."""
    module = bench.base()
    module.add_adapter(bench.peft.LoraConfig(**QUERY), name)
    bench.train_and_pull(module, bench.push(module) if is_pushed else None)
    bench.assert_pulled_equals(module)


@pytest.mark.parametrize(
    "quantization",
    [
        {"load_in_4bit": True},
        {"load_in_4bit": True, "bnb_4bit_quant_type": "nf4", "bnb_4bit_use_double_quant": True},
        {"load_in_8bit": True},
    ],
)
def test_qlora_exchanges_only_the_adapter(bench: Workbench, quantization, monkeypatch) -> None:
    """The scales of quantized weights stay on the device."""
    # With AVX-512 BF16, bitsandbytes repacks the frozen weights for inference, which rounds them.
    monkeypatch.setattr("bitsandbytes.nn.modules.has_avx512bf16", lambda: False)
    config = bench.transformers.BitsAndBytesConfig(**quantization)
    bench.loading = {"quantization_config": config, "device_map": "cpu"}
    module = bench.adapted("LORA", QUERY)
    bench.train_and_pull(module)
    assert [name for name in bench.sent if ".lora_" not in name] == []
    bench.assert_pulled_equals(module)


@pytest.mark.parametrize(
    ("kind", "options"), [("P_TUNING", {}), ("PREFIX_TUNING", {"prefix_projection": True})]
)
def test_a_computed_prompt_is_refused_with_a_working_fix(
    bench: Workbench, kind: str, options: dict[str, Any]
) -> None:
    """PEFT saves the encoder's output instead of its parameters."""
    options = {**PROMPT, "encoder_hidden_size": 8, **options}
    module, other = bench.adapted(kind, options), bench.adapted(kind, options)
    with pytest.raises(RoostError, match="only PEFT can compute its prompt"):
        bench.train_and_pull(module)
    load(other, bench.folder / "pulled/prompt_encoder.safetensors")
    other.save_pretrained(bench.folder / "pulled")
    bench.assert_pulled_equals(module)
    with pytest.raises(ModelMismatchError, match="only the output of its prompt encoder"):
        bench.train_and_pull(other, bench.push(module))


def test_an_adapter_with_integer_tensors_is_reported_as_incomplete(bench: Workbench) -> None:
    """Integers are never exchanged."""
    module, warnings = bench.adapted("SHIRA", QUERY), list[str]()
    bench.train_and_pull(module, warn=warnings.append)
    assert "shira_indices" in warnings[0]
    bench.assert_pulled_equals(module)  # PEFT derives the default mask from the configuration
    with pytest.raises(UsageError, match="integer tensor"):
        bench.push(module)


@pytest.mark.parametrize("uses_round_seed", [False, True])
def test_a_trainer_with_a_constant_seed_is_reported(
    bench: Workbench, capsys: pytest.CaptureFixture[str], uses_round_seed: bool
) -> None:
    """A Trainer seeds all generators when it is created."""
    module, library = bench.adapted("LORA", QUERY), bench.transformers
    rows = [{"input_ids": [n, n], "labels": [n, n]} for n in range(32)]

    def train(fl: Any) -> None:
        seed = {"seed": fl.seed()} if uses_round_seed else {}
        arguments = library.TrainingArguments(
            bench.folder / "out", max_steps=1, save_strategy="no", report_to=[], **seed
        )
        library.Trainer(module, arguments, train_dataset=rows).train()

    first = bench.push(module)
    for number in (1, 2):
        task = ScriptTask(
            bench.folder / str(number), first.tensors, number, metadata=first.metadata
        )
        run_round(task, module, train, keep_frozen=True)
    assert ("reseeds PyTorch" in capsys.readouterr().out) != uses_round_seed
