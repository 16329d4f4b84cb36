"""DP-SGD rejects scripts that break its assumptions, and trains the others as before (DP-015)."""

import os
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.train.errors import UsageError
from roost.train.trainer import Trainer

from .device import environment
from .test_dp_sgd import COST, cost_of, outputs, private_task

torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
opacus = pytest.importorskip("opacus", reason="SKIPPED LOUDLY: `make torch` installs Opacus")
nn, F = torch.nn, torch.nn.functional
pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:Full backward hook", "ignore::DeprecationWarning"),
]
# These tests need forked probes. The first backward pass of a process decides whether autograd
# starts threads, so run it before any test calls `torch.export`; see test_autograd_threads.py.
torch.ones((), requires_grad=True).backward()
ROWS, LENGTH, WORDS = 300, 8, 5
Loss = Callable[[Any, Any, Any], Any]


class Scale(nn.Module):
    """A layer that Opacus differentiates with functorch."""

    def __init__(self) -> None:
        super().__init__()
        self.gain = nn.Parameter(torch.ones(4))

    def forward(self, x: Any, shift: Any = 0) -> Any:
        """Scale and shift the features."""
        return x * self.gain + shift


def layers() -> Any:
    """Return layers that the losses below combine; `output` shares the weights of `words`."""
    model = nn.ModuleDict({
        "body": nn.Linear(4, 4), "head": nn.Linear(4, 2), "scale": Scale(), "norm": nn.LayerNorm(4),
        "words": nn.Embedding(WORDS, 4), "output": nn.Linear(4, WORDS, bias=False),
        "places": nn.Embedding(LENGTH, 4), "padded": nn.Embedding(WORDS, 4, padding_idx=0),
        "conv": nn.Conv1d(LENGTH, 1, 3, padding=1),
        "lstm": opacus.layers.DPGRU(4, 4, batch_first=True),
    })  # fmt: skip
    model.output.weight = model.words.weight
    nn.init.zeros_(model.head.weight)
    return model


def table() -> Any:
    """Return rows of which one has the minority class."""
    labels = torch.zeros(ROWS, dtype=torch.long)
    labels[77] = 1
    return torch.utils.data.TensorDataset(torch.randn(ROWS, 4), labels)


def texts() -> Any:
    """Return token sequences padded with zeros, of which one is longer than the rest."""
    tokens = torch.randint(1, WORDS, (ROWS, LENGTH))
    tokens[1:, 2:] = 0
    return torch.utils.data.TensorDataset(tokens, tokens)


class Run:
    """One private round of a script that computes `loss(model, x, y)`."""

    def __init__(self, folder: Path, data: Callable[[], Any] = table, **dp: Any) -> None:
        self.model, self.data = layers(), data()
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.1)
        state = self.model.state_dict()
        self.base = {n: t.numpy().copy() for n, t in state.items() if n != "output.weight"}
        self.given = private_task(folder, self.base, dp=dp)
        self.steps = 0

    def step(self, loss: Loss, batch: Any, edit: Callable[[Any], object] = id) -> None:
        """Take one step; `edit` runs between `backward()` and `step()`."""
        self.optimizer.zero_grad()
        loss(self.model, *batch).backward()
        edit(self.model)
        self.optimizer.step()
        self.steps += 1

    def loop(self, body: Callable[[Any], object], collate: Any = None, **options: Any) -> None:
        """Run the round, and pass the private loader to `body`."""
        fl = Trainer(environment(self.given))
        loader = torch.utils.data.DataLoader(self.data, batch_size=16, collate_fn=collate)
        with fl.round(self.model, samples=len(self.data)):
            body(fl.private(self.model, self.optimizer, loader, **options))

    def train(self, loss: Loss, edit: Callable[[Any], object] = id, **options: Any) -> None:
        """Run the round with the usual loop."""
        self.loop(lambda loader: [self.step(loss, batch, edit) for batch in loader], **options)


def plain(m: Any, x: Any, y: Any, **options: Any) -> Any:
    """Return the cross-entropy of a small classifier."""
    return F.cross_entropy(m.head(m.body(x).relu()), y, **options)


def tokens(m: Any, x: Any, y: Any, **options: Any) -> Any:
    """Return the cross-entropy of a language model with tied weights and dropout."""
    scores = m.output(F.dropout(m.words(x), 0.2)).transpose(1, 2)
    return F.cross_entropy(scores, y, ignore_index=0, **options)


def mixup(m: Any, x: Any, y: Any) -> Any:
    """Return the loss of rows that are blended with other rows."""
    return plain(m, 0.7 * x + 0.3 * x[torch.randperm(len(x))], y)


def partial_mixup(m: Any, x: Any, y: Any) -> Any:
    """Blend all rows but the first and the middle one, as dead ReLUs can make mixup appear."""
    share = torch.full((len(x), 1), 0.3)
    share[[0, len(x) // 2 - 1]] = 0
    return F.cross_entropy(m.head(torch.lerp(x, x[torch.randperm(len(x))], share)), y)


def numpy_noise(x: Any) -> Any:
    """Add noise that PyTorch does not draw."""
    return x + torch.as_tensor(np.random.randn(*x.shape), dtype=x.dtype)  # noqa: NPY002


def autocast(m: Any, x: Any, y: Any) -> Any:
    """Return the loss in mixed precision."""
    with torch.autocast("cpu", torch.bfloat16):
        return plain(m, x, y)


WEIGHTS = torch.tensor([1.0, 9.0])
LOST, DEPENDS = "would lose gradient of ", "depends on the other rows.*reduction=.none"
REJECTED: dict[str, tuple[Any, Loss, str]] = {
    "weights used directly": (
        table, lambda m, x, y: F.cross_entropy(F.linear(x, m.head.weight), y),
        LOST + "'head.weight'"),
    "behind zero weights": (
        table, lambda m, x, y: F.cross_entropy(m.head(m.body.forward(x)), y),
        LOST + "'body.weight', 'body.bias'"),
    "tied by hand": (
        texts, lambda m, x, y: F.cross_entropy((m.words(x) @ m.words.weight.T).transpose(1, 2), y),
        LOST + "'words.weight'"),
    "a tiny penalty": (
        table, lambda m, x, y: plain(m, x, y) + 1e-7 * m.head.weight.square().sum(),
        LOST + "'head.weight'.*weight_decay"),
    "an unused forward pass": (table, lambda m, x, y: (m.body(x), plain(m, x, y))[1], "no_grad"),
    "mean over tokens": (texts, tokens, "'words.weight'.*" + DEPENDS),
    "mean over tokens by hand": (
        texts, lambda m, x, y: tokens(m, x, y, reduction="sum") / int((y > 0).sum()), DEPENDS),
    "class weights": (table, lambda m, x, y: plain(m, x, y, weight=WEIGHTS), DEPENDS),
    "batch statistics": (table, lambda m, x, y: plain(m, x - x.mean(0), y), DEPENDS),
    "batch statistics and noise": (
        table, lambda m, x, y: plain(m, numpy_noise(x - x.mean(0)), y), DEPENDS),
    "contrastive": (
        table, lambda m, x, _: F.cross_entropy((z := m.body(x)) @ z.T, torch.arange(len(x))),
        DEPENDS),
    "root of the mean": (table, lambda m, x, _: F.mse_loss(m.body(x), x).sqrt(), DEPENDS),
    "not repeatable": (
        table, lambda m, x, y: plain(m, x * (os.getpid() % 97), y), "same batch gave different"),
    "mixup": (table, mixup, DEPENDS),
    "mixup of some rows": (table, partial_mixup, DEPENDS),
    "an undeclared sum": (
        table, lambda m, x, y: plain(m, F.dropout(x), y, reduction="sum"), 'loss_reduction="sum"'),
    "shared positions": (
        texts, lambda m, x, _: (m.words(x) + m.places(torch.arange(LENGTH))).square().mean(),
        r"layer 'places'.*expand\(len\(x\), -1\)"),
    "flattened tokens": (
        texts, lambda m, x, _: m.body(m.words(x).flatten(0, 1)).mean(), "layer 'body'.*flatten"),
    "eval mode": (table, lambda m, x, y: plain(m.eval(), x, y), r"layer 'head'.*\.train\(\)"),
    "a custom layer with a number": (
        table, lambda m, x, y: plain(m, m.scale(x, 1), y), "layer 'scale'.*one positional tensor"),
    "in place": (table, lambda m, x, _: m.body(x).relu_().mean(), "layer 'body'.*in place"),
}  # fmt: skip
ACCEPTED: dict[str, tuple[Any, Loss]] = {
    "dropout and noise": (
        table, lambda m, x, y: plain(m, F.dropout(m.norm(F.dropout(x)) + torch.randn_like(x)), y)),
    "noise from NumPy": (table, lambda m, x, y: plain(m, numpy_noise(x), y)),
    "a fresh generator": (
        table, lambda m, x, y: plain(m, x * float(np.random.default_rng().random()), y)),
    "class weights per row": (
        table, lambda m, x, y: plain(m, x, y, weight=WEIGHTS, reduction="none").mean()),
    "tokens per row": (
        texts, lambda m, x, y: (tokens(m, x, y, reduction="none").sum(1) / (y > 0).sum(1)).mean()),
    "sequence layers": (texts, lambda m, x, _: m.conv(m.lstm(
        m.padded(x) + m.places(torch.arange(LENGTH).expand(len(x), -1)))[0]).square().mean()),
    "a custom layer, and a layer used twice": (
        table, lambda m, x, y: plain(m, m.scale(m.body(x)).type_as(m.head.weight), y)),
    "a penalty of zero": (table, lambda m, x, y: plain(m, x, y) + 0 * m.body.weight.norm()),
    "a padding token": (texts, lambda m, x, _: m.body(m.padded(x)).square().mean()),
    "mixed precision": (table, autocast),
}  # fmt: skip


@pytest.fixture
def no_fork(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run probes in the script's own process, as on an accelerator."""
    monkeypatch.setattr("roost.train.dp.dp_probe_steps.can_fork", lambda _module: False)


@pytest.mark.parametrize("case", REJECTED)
def test_a_broken_assumption_fails_before_the_first_step(tmp_path: Path, case: str) -> None:
    """The message names the tensor and the fix, has no number, and nothing is charged."""
    data, loss, message = REJECTED[case]
    run = Run(tmp_path, data)
    with pytest.raises(UsageError, match=message) as raised:
        run.train(loss)
    assert not re.search(r"\d", str(raised.value).replace("-1)", ""))
    assert (run.steps, outputs(run.given), cost_of(run.given)) == (0, {"cost"}, [])


@pytest.mark.parametrize("case", ACCEPTED)
def test_a_correct_script_sees_only_its_own_steps(tmp_path: Path, case: str) -> None:
    """Clipping its gradients is harmless too."""
    data, loss = ACCEPTED[case]
    run = Run(tmp_path, data)
    run.train(loss, lambda model: nn.utils.clip_grad_norm_(model.parameters(), 0.01))
    assert (run.steps, outputs(run.given), cost_of(run.given)) == (5, {"update", "cost"}, COST)


def test_the_declared_reduction_must_match_the_loss(tmp_path: Path) -> None:
    """A mean that is declared as a sum shrinks with the batch size."""
    with pytest.raises(UsageError, match='Pass `loss_reduction="mean"`'):
        Run(tmp_path / "a").train(plain, loss_reduction="sum")
    Run(tmp_path / "b").train(lambda *args: plain(*args, reduction="sum"), loss_reduction="sum")


def test_padding_to_the_longest_row_must_be_masked(tmp_path: Path) -> None:
    """The dependence comes from the collate function."""

    def collate(rows: list[Any]) -> Any:
        return nn.utils.rnn.pad_sequence(rows, batch_first=True), None

    run = Run(tmp_path, lambda: [row[row > 0] for row, _ in texts()])
    with pytest.raises(UsageError, match=DEPENDS):
        run.train(lambda m, x, _: m.words(x).square().mean(), collate=collate)


def test_a_penalty_that_starts_later_fails_even_if_the_error_is_caught(tmp_path: Path) -> None:
    """Every step is checked, and steps that were taken stay charged."""
    run = Run(tmp_path)

    def body(loader: Any) -> None:
        with pytest.raises(UsageError):  # noqa: PT012 - the script's own handler
            for batch in loader:
                run.step(lambda m, *b: plain(m, *b) + run.steps * m.body.bias.norm(), batch)

    with pytest.raises(UsageError, match=LOST + "'body.bias'"):
        run.loop(body)
    assert (run.steps, outputs(run.given), cost_of(run.given)) == (1, {"cost"}, COST)


@pytest.mark.parametrize("edit", [lambda p: p.grad.add_(1), lambda p: p.grad[0].zero_()])
def test_manual_gradient_edit_is_rejected(tmp_path: Path, edit: Any) -> None:
    """The edit would otherwise be silently discarded."""
    with pytest.raises(UsageError, match=r"edits the gradient of 'head\.weight'"):
        Run(tmp_path).train(plain, lambda model: edit(model.head.weight))


def test_a_layer_with_a_parameter_and_a_buffer_is_named_before_any_charge(tmp_path: Path) -> None:
    """This also fails the round that only counts rows."""
    run = Run(tmp_path)
    run.model.scale.register_buffer("offset", torch.zeros(4), persistent=False)
    with pytest.raises(UsageError, match=r"layer 'scale'.*buffer 'offset'.*submodule"):
        run.train(plain)
    assert outputs(run.given) == set()


@pytest.mark.parametrize("style", ["peeks", "one iterator per step", "skips small batches"])
def test_unusual_training_loops_are_checked(tmp_path: Path, style: str) -> None:
    def train(run: Run, loss: Loss) -> None:
        def body(loader: Any) -> None:
            if style == "peeks":
                next(iter(loader))
            is_fresh = style == "one iterator per step"
            for x, y in (next(iter(loader)) for _ in range(2)) if is_fresh else loader:
                if style != "skips small batches" or len(x) > 20:
                    run.step(loss, (x, y))

        run.loop(body)
        assert run.steps == 2

    train(Run(tmp_path / "a", rate=0.5, steps=2), plain)
    with pytest.raises(UsageError, match=DEPENDS):
        train(Run(tmp_path / "b", rate=0.5, steps=2), REJECTED["class weights"][1])


@pytest.mark.parametrize("forks", [True, False])
def test_the_checks_change_neither_the_model_nor_the_schedule(
    tmp_path: Path, forks: bool, request: pytest.FixtureRequest
) -> None:
    """With all rows, no clipping and no noise, the round equals plain gradient descent."""
    if not forks:
        request.getfixturevalue("no_fork")
    request.getfixturevalue("monkeypatch").setattr("roost.train.dp.dp_sgd.secure_normal", np.zeros)
    run = Run(tmp_path, rate=1, steps=4, clip=1000, count_noise=0.01)
    reference = Run(tmp_path / "reference")
    reference.model.load_state_dict(run.model.state_dict())

    def train(script: Run, loader: Any) -> None:
        schedule = torch.optim.lr_scheduler.OneCycleLR(script.optimizer, 1, len(loader))
        for batch in loader:
            script.step(plain, batch)
            schedule.step()

    run.loop(lambda loader: train(run, loader))
    train(reference, [run.data.tensors] * 4)
    for name, tensor in run.given.updated_tensors().items():
        assert tensor == pytest.approx(reference.model.state_dict()[name].numpy(), abs=1e-5)


@pytest.mark.usefixtures("no_fork")
@pytest.mark.parametrize("case", ["mean over tokens", "a tiny penalty"])
def test_the_checks_work_without_fork(tmp_path: Path, case: str) -> None:
    """PyTorch's random numbers work again afterwards."""
    data, loss, message = REJECTED[case]
    with pytest.raises(UsageError, match=message):
        Run(tmp_path, data).train(loss)
    assert torch.rand(9).std() > 0


@pytest.mark.usefixtures("no_fork")
def test_a_generator_of_the_script_is_rewound_without_fork(tmp_path):
    generator = np.random.default_rng()
    Run(tmp_path).train(lambda m, x, y: plain(m, x * float(generator.random()), y))


def test_probes_leave_no_trace_in_files_or_output(tmp_path, capfd):
    """Each real step logs once, before `optimizer.step()`."""
    with (tmp_path / "open.csv").open("w") as log:
        log.write("header\n")

        def write(_model):
            print("step", file=log, flush=True)
            os.write(1, b"step\n")
            with (tmp_path / "appended.csv").open("a") as appended:
                appended.write("step\n")

        Run(tmp_path).train(plain, write)
    assert (tmp_path / "open.csv").read_text() == "header\n" + "step\n" * 5
    assert (tmp_path / "appended.csv").read_text() == "step\n" * 5
    assert capfd.readouterr().out.count("step\n") == 5


@pytest.mark.parametrize(("caught", "message"), [((), ": repeated rows"), (ValueError, "")])
def test_exception_in_a_probe_is_shown(tmp_path, caught, message):
    """The message of an exception that the script catches stays on the device."""
    run = Run(tmp_path)

    def body(loader):
        for x, y in loader:
            with suppress(caught):
                if len(x.unique(dim=0)) < len(x):
                    raise ValueError("repeated rows")
                run.step(plain, (x, y))

    with pytest.raises(UsageError, match=rf"raised ValueError at \S+_checks.py:\d+{message}$"):
        run.loop(body)
    assert "update" not in outputs(run.given)
