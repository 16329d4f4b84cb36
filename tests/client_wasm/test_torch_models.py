"""Converted models: the guest's optimizers, data formats and predictions, against PyTorch."""

import copy
import json
from dataclasses import replace

import numpy as np
import pytest
import safetensors.numpy
from roost.client.errors import UsageError
from roost.modeling.torch_models import model_from_torch
from roost.protocol.round.formats.model import encode_model

from .runner import Job, mount, npy, random_layers, run, safetensors_model
from .test_hostile import assert_refused

torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
nn, functional = torch.nn, torch.nn.functional

pytestmark = pytest.mark.extra

RANDOM = np.random.default_rng(0)
IMAGES = RANDOM.integers(0, 256, (12, 2, 5, 6)).astype("u1")
LABELS = np.arange(12) % 3
TOKENS = RANDOM.integers(0, 9, (12, 6))
NET = """
from torch import nn
def make(width=2): return nn.Sequential(nn.Flatten(), nn.Linear(60, width))
class Sized(nn.Linear): pass
number = 3
"""


class _NextToken(nn.Module):
    def __init__(self):
        super().__init__()
        self.embedding, self.head = nn.Embedding(9, 4), nn.Linear(4, 9)
        self.gru = nn.GRU(4, 4, batch_first=True)
        self.head.weight = self.embedding.weight

    def forward(self, x):
        return self.head(self.gru(self.embedding(x))[0])


@pytest.fixture(scope="module")
def cnn():
    torch.manual_seed(0)
    module = nn.Sequential(nn.Conv2d(2, 3, 3), nn.Tanh(), nn.Flatten(), nn.Linear(36, 3))
    return module, encode_model(model_from_torch(module, IMAGES[:1], "cross_entropy"))


@pytest.fixture(scope="module")
def language():
    torch.manual_seed(0)
    module = _NextToken()
    model = model_from_torch(module, TOKENS[:, :5], "cross_entropy", ignore_index=0)
    return module, encode_model(model)


def cnn_loss(module, rows=slice(None)):
    outputs = module(torch.tensor(IMAGES[rows]) / 255)
    return functional.cross_entropy(outputs, torch.tensor(LABELS[rows]))


def assert_trained_like(outcome, module, names=None, atol=1e-5):
    actual = safetensors.numpy.load(outcome.update["update"])
    for (name, expected), alias in zip(module.named_parameters(), names or [""] * 4, strict=True):
        np.testing.assert_allclose(actual[alias or name], expected.detach(), atol=atol)


def train(module, optimizer, loss, max_norm=float("inf")):
    for _ in range(4):
        optimizer.zero_grad()
        loss().backward()
        nn.utils.clip_grad_norm_(module.parameters(), max_norm)
        optimizer.step()


def predictions(model, x, *args):
    outcome = run(Job(model, {"train/predict.npy": npy(x)}, argv=["predict", *args]))
    assert outcome.code == 0, outcome.stderr
    return [json.loads(line) for line in outcome.files["predictions"].splitlines()]


@pytest.mark.parametrize("more", [{"momentum": 0.9}, {"optimizer": "adamw"}])
def test_optimizers_and_clipping_match_pytorch(cnn, more):
    """uint8 images are divided by 255 (GUEST-083)."""
    module, settings = copy.deepcopy(cnn[0]), {"lr": 0.02, "weight_decay": 0.1}
    kind, own = (torch.optim.SGD, more) if "momentum" in more else (torch.optim.AdamW, {})
    train(module, kind(module.parameters(), **settings, **own), lambda: cnn_loss(module), 0.2)
    settings |= {**more, "epochs": 4, "max_grad_norm": 0.2}
    assert_trained_like(run(Job(cnn[1], mount(IMAGES, LABELS), settings)), module)


def test_an_mlp_trains_with_adamw_too():
    layers = random_layers((60, 13, 3), 1)
    module = nn.Sequential(nn.Flatten(), nn.Linear(60, 13), nn.ReLU(), nn.Linear(13, 3))
    arrays = [array for layer in layers for array in (layer.weight, layer.bias)]
    for parameter, array in zip(module.parameters(), arrays, strict=True):
        parameter.data = torch.tensor(array).float()
    train(module, torch.optim.AdamW(module.parameters(), weight_decay=0), lambda: cnn_loss(module))
    settings = {"optimizer": "adamw", "epochs": 4, "scale": 1 / 255}
    outcome = run(Job(safetensors_model(layers), mount(IMAGES, LABELS), settings))
    names = [f"layers.{i}.{part}" for i in (0, 1) for part in ("weight", "bias")]
    assert_trained_like(outcome, module, names)


def test_dp_sgd_clips_each_sample_and_adds_noise(cnn):
    """GUEST-084."""
    module, clip = cnn[0], 0.5
    start = nn.utils.parameters_to_vector(module.parameters()).detach()
    expected = start.clone()
    for i in range(len(IMAGES)):
        gradients = torch.autograd.grad(cnn_loss(module, slice(i, i + 1)), [*module.parameters()])
        gradient = torch.cat([part.flatten() for part in gradients])
        expected -= gradient * min(1, clip / gradient.norm()) / len(IMAGES)
    dp = {"noise": 0.01, "rate": 1, "steps": 1, "clip": clip, "count_noise": 0.01}
    settings = {"dp_sgd": dp, "lr": 1, "holdout": 0}
    job = Job(cnn[1], mount(IMAGES, LABELS), settings, input="private_model")
    actual = safetensors.numpy.load(run(job).update["update"])
    actual = np.concatenate([actual[name].ravel() for name, _ in module.named_parameters()])
    assert 0.6 < np.std(actual - expected.numpy()) / (0.01 * clip / len(IMAGES)) < 1.5


def test_channels_last_images_are_rejected(cnn):
    """GUEST-083."""
    files = mount(np.ascontiguousarray(IMAGES.transpose(0, 2, 3, 1)), LABELS)
    assert_refused(run(Job(cnn[1], files)), "(n, 5, 6, 2)", "(n, 2, 5, 6)", "transpose")


def test_next_token_targets_come_from_y_or_from_x(language):
    """GUEST-083."""
    module, model = language
    x, y = TOKENS[:, :-1].copy(), TOKENS[:, 1:].copy()
    with_y, without_y = run(Job(model, mount(x, y))), run(Job(model, {"train/x.npy": npy(TOKENS)}))
    assert with_y.files == without_y.files
    logits = module(torch.tensor(x)).transpose(1, 2)
    loss = functional.cross_entropy(logits, torch.tensor(y), ignore_index=0).item()
    assert with_y.update["metrics"]["loss"] == pytest.approx(loss, rel=1e-5)
    assert with_y.update["num_samples"] == len(x)
    assert_refused(run(Job(model, {"train/x.npy": npy(x)})), "without y.npy it needs 6")
    assert_refused(run(Job(model, mount(x.astype("f4"), y))), "token ids")


def test_a_private_task_does_not_reveal_a_bad_token(language):
    dp = {"noise": 1, "rate": 1, "steps": 1, "clip": 1, "count_noise": 1}
    job = Job(language[1], mount(TOKENS[:, 1:] + 4711, TOKENS[:, 1:].copy()))
    private = replace(job, hyperparams={"dp_sgd": dp, "holdout": 0}, input="private_model")
    assert_refused(run(private), "withholds details")


def test_a_short_prompt_gives_its_next_tokens(language):
    """GUEST-086."""
    module, model = language
    expected = module(torch.tensor(TOKENS[:, :3]))[:, -1].softmax(-1).topk(2)
    lines = predictions(model, TOKENS[:, :3].copy(), "2")
    assert [line["top"] for line in lines] == expected.indices.tolist()
    actual = [line["probabilities"] for line in lines]
    np.testing.assert_allclose(actual, expected.values.detach(), rtol=1e-4)


def test_an_autoencoder_needs_no_labels_and_scores_anomalies():
    """GUEST-083, GUEST-086."""
    module = nn.Sequential(nn.Linear(6, 2), nn.Tanh(), nn.Linear(2, 6))
    x = TOKENS.astype("f4")
    model = encode_model(model_from_torch(module, x, "mse"))
    errors = ((module(torch.tensor(x)).detach().numpy() - x) ** 2).mean(1)
    scores = [line["anomaly_score"] for line in predictions(model, x)]
    np.testing.assert_allclose(scores, errors, rtol=1e-5)
    for files in ({"train/x.npy": npy(x)}, mount(x, LABELS), mount(x, x)):
        assert run(Job(model, files)).events[0]["loss"] == pytest.approx(errors.mean(), rel=1e-5)


class _ModeDependent(nn.Linear):
    def forward(self, x):
        return super().forward(x) * (1 if self.training else 2)


class _Hooked(nn.Linear):
    def forward(self, x):
        output = super().forward(x)
        if output.requires_grad and not torch.compiler.is_compiling():
            output.register_hook(torch.neg)
        return output


@pytest.mark.parametrize(
    ("kind", "words"), [(_ModeDependent, "evaluation mode"), (_Hooked, "training step")]
)
def test_a_module_that_the_guest_runs_differently_is_rejected(kind, words):
    """GUEST-087."""
    with pytest.raises(UsageError, match=words):
        model_from_torch(kind(6, 2), TOKENS.astype("f4"), "cross_entropy")


class _TimeMajor(_NextToken):
    def forward(self, x):
        return super().forward(x).transpose(0, 1).reshape(-1, 9)


@pytest.mark.parametrize("example", [TOKENS, np.ones((1, 6), "i8")])
def test_module_that_mixes_rows_across_the_batch_is_rejected(example):
    """The guest would pair the rows of a flattened (T, N, classes) with the wrong labels."""
    with pytest.raises(UsageError, match="position in the batch"):
        model_from_torch(_TimeMajor(), example, "cross_entropy")


class _TwoHeads(nn.Module):
    def __init__(self):
        super().__init__()
        self.body = nn.Sequential(nn.Conv2d(2, 3, 3), nn.AdaptiveAvgPool2d(1))
        self.head, self.auxiliary = (
            nn.Sequential(nn.BatchNorm1d(3), nn.Linear(3, 2)) for _ in range(2)
        )

    def forward(self, x):
        x = self.body(x).squeeze()
        return self.head(x), self.auxiliary(x)


def test_an_auxiliary_head_is_left_out():
    """The single example has a batch axis that `squeeze()` removes."""
    torch.manual_seed(0)
    graph = model_from_torch(_TwoHeads(), IMAGES[:1], "cross_entropy").metadata["graph"]
    assert "head.0.running_mean" in graph
    assert "auxiliary" not in graph


def test_an_example_of_zeros_still_exercises_the_module():
    """GUEST-087."""
    with pytest.raises(UsageError, match="evaluation mode"):
        model_from_torch(_ModeDependent(6, 2, bias=False), np.zeros((1, 6)), "cross_entropy")


def test_a_file_gives_a_seeded_module_or_pretrained_weights(tmp_path):
    (tmp_path / "net.py").write_text(NET)
    source, weights = f"{tmp_path}/net.py:make", tmp_path / "weights.pt"
    first, again = (model_from_torch(source, IMAGES, "mse", seed=1).tensors for _ in range(2))
    np.testing.assert_array_equal(first["1.weight"], again["1.weight"])
    torch.save({"1.weight": torch.ones(2, 60), "1.bias": torch.ones(2)}, weights)
    assert (model_from_torch(source, IMAGES, "mse", weights=weights).tensors["1.bias"] == 1).all()
    torch.save({"1.weight": torch.ones(2, 60)}, weights)
    with pytest.raises(UsageError, match=r"lacks '1\.bias'"):
        model_from_torch(source, IMAGES, "mse", weights=weights)


@pytest.mark.parametrize(
    ("source", "example", "words"),
    [
        ("net.py", IMAGES, "FILE.py:NAME"),
        ("other.py:make", IMAGES, "there is no file"),
        ("net.py:Net", IMAGES, "does not define 'Net'"),
        ("net.py:Sized", IMAGES, "name a function"),
        ("net.py:number", IMAGES, "got int"),
        ("net.py:make", IMAGES[0], r"cannot run the example .* shape \(5, 6\)"),
        ("net.py:make", LABELS, "first axis"),
        ("net.py:make", __file__, "not a .npy file"),
    ],
)
def test_invalid_model_source_raises_usage_error(source, example, words, tmp_path):
    (tmp_path / "net.py").write_text(NET)
    with pytest.raises(UsageError, match=words):
        model_from_torch(f"{tmp_path}/{source}", example, "mse")


@pytest.mark.parametrize("key", [None, "model_state_dict", "state_dict", "net"])
@pytest.mark.parametrize("prefix", ["", "module.", "module._orig_mod."])
def test_weights_load_from_a_training_checkpoint(key, prefix, tmp_path):
    from roost.modeling.torch_loading import load_weights  # noqa: PLC0415 - needs PyTorch

    source, target = nn.Linear(2, 2), nn.Linear(2, 2)
    state = {prefix + name: value for name, value in source.state_dict().items()}
    optimizer = torch.optim.Adam(source.parameters()).state_dict()
    saved = {"epoch": 25, key: state, "optimizer": optimizer} if key else state
    torch.save(saved, tmp_path / "checkpoint.pt")
    load_weights(target, tmp_path / "checkpoint.pt")
    assert torch.equal(target.weight, source.weight)


def test_an_ambiguous_checkpoint_is_rejected_with_its_keys(tmp_path):
    state = nn.Linear(2, 2).state_dict()
    torch.save({"student": state, "teacher": state}, tmp_path / "both.pt")
    with pytest.raises(UsageError, match="several state_dicts, under 'student', 'teacher'"):
        model_from_torch(nn.Linear(2, 2), np.ones((4, 2)), "mse", weights=tmp_path / "both.pt")
