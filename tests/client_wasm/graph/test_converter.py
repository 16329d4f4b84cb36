"""PyTorch modules convert to graphs that compute the same outputs and gradients."""

import json
from dataclasses import replace

import pytest

torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")

# ruff: noqa: E402
from roost.client.errors import UsageError
from roost.modeling.torch_graph.converter import convert_module
from roost.modeling.torch_graph.dropout import DropoutDisabled
from roost.modeling.torch_graph.operators import LOWERINGS

from scripts.graph_driver import Case
from scripts.guest_build import ROOT

from .cases import LOSSES, assert_close, run_as_onnx
from .tutorial_models import MODELS, TOKENS

pytestmark = pytest.mark.extra


def random_inputs(shape, rows):
    if shape != TOKENS:
        return torch.randn(rows, *shape)
    tokens = torch.randint(1, 11, (rows, 6))
    tokens[0, -2:] = 0
    return tokens


@pytest.mark.parametrize("make", MODELS, ids=lambda make: make.__name__)
def test_model_matches_pytorch(engine, make):
    """The batch sizes differ from the batch size used for the export.

    GRAPH-004, GRAPH-006, GRAPH-023.
    """
    torch.manual_seed(0)
    model, (shape, loss) = make(), MODELS[make]
    inputs = random_inputs(shape, 5)
    converted = convert_module(model, inputs.numpy(), loss)
    with DropoutDisabled():
        outputs = converted.arrange_output(model.train()(inputs))
    if loss in ("cross_entropy", "nll"):
        targets = torch.randint(outputs.shape[-1], outputs.shape[:-1])
        LOSSES[loss](outputs.flatten(0, -2), targets.flatten()).backward()
    else:
        targets = torch.rand(outputs.shape)
        LOSSES[loss](outputs, targets).backward()

    case = Case(
        converted.graph_without_dropout(),
        converted.tensors,
        inputs.numpy(),
        targets.numpy(),
        spare_rows=2,
    )
    result = engine.run(case)
    assert_close(result.outputs, outputs, "output")
    gradients = {name: p.grad for name, p in model.named_parameters() if p.grad is not None}
    assert set(converted.trained) == set(gradients)
    floor = max(0.1 * float(gradient.abs().max()) for gradient in gradients.values())
    state = {name: model.state_dict()[name] for name in converted.tensors}
    for name, tensor in state.items():
        assert_close(result.gradients[name], gradients.get(name, 0 * tensor), name, floor=floor)
        assert_close(result.tensors[name], tensor, name)
    assert engine.run(replace(case, steps=5)).loss < result.loss

    has_dropout = any(node["op"] == "dropout" for node in json.loads(converted.graph)["nodes"])
    assert (engine.run(replace(case, graph=converted.graph)).loss != result.loss) == has_dropout

    tensors = {name: tensor.numpy() for name, tensor in state.items()}
    single = Case(converted.graph, tensors, case.inputs[:1], case.targets[:1], training=False)
    assert_close(engine.run(single).outputs, converted.arrange_output(model.eval()(inputs))[0])
    for rows in (1, 5):
        exported = run_as_onnx(converted.graph, tensors, case.inputs[:rows])
        assert_close(exported, converted.arrange_output(model(inputs))[:rows], "ONNX")


class Wrapper(torch.nn.Module):
    """A linear layer followed by a function."""

    def __init__(self, function):
        super().__init__()
        self.fc, self.function = torch.nn.Linear(4, 4), function

    def forward(self, x):
        """Apply both."""
        return self.function(self.fc(x))


def write_into_slice(x):
    x[:, :2].mul_(2)
    return x


@pytest.mark.parametrize(
    ("function", "reason"),
    [
        (
            lambda x: x.sort().values,
            r"aten.sort at .*test_converter.py:\d+ \(`return self.function",
        ),
        (lambda x: x + torch.randn(4), "aten.randn at .* not supported"),
        (lambda x: x / len(x), "depends on the batch size"),
        (lambda x: x.relu() if len(x) > 16 else x.tanh(), "aten.relu at .* for a batch of 520"),
        (lambda x: torch.cat([part - part.mean(0) for part in x.split(128)]), "batch of 520"),
        (lambda x: x * x[x > 0].mean(), "aten.index at .* instead of a mask"),
        (lambda x: x.view(8, 1), r"cannot run the model at .*test_converter.py.* any batch size"),
        (lambda x: x if x.sum() > 0 else -x, r"cannot export the model at .*test_converter.py"),
        (lambda x: x.sum(), "exactly one batch axis"),
        (lambda x: x.detach(), "no trainable parameter"),
        (write_into_slice, r"aten.mul_ at .* writes into part of a tensor"),
    ],
)
def test_unsupported_model_is_rejected(function, reason):
    with pytest.raises(UsageError, match=reason):
        convert_module(Wrapper(function), torch.ones(1, 4), "mse")


def test_unsupported_layer_in_sequential_is_named():
    model = torch.nn.Sequential(torch.nn.Linear(4, 4), torch.nn.Softshrink())
    with pytest.raises(UsageError, match=r"aten.softshrink in layer '1' \(Softshrink\)"):
        convert_module(model, torch.ones(1, 4), "mse")


def test_reference_page_lists_every_operator():
    page = (ROOT / "docs" / "reference" / "operators.md").read_text()
    assert [name for name in LOWERINGS if name[0] != "_" and f"`{name}`" not in page] == []
