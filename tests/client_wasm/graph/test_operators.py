"""Each operator and loss of the graph engine agrees with PyTorch in float64."""

import re
import subprocess
from dataclasses import replace

import numpy as np
import pytest

from scripts.graph_driver import GUEST, SANITIZER_OPTIONS, Case, RejectedError

from .cases import LOSSES, OPERATORS, F, assert_close, document, example, normal, torch

pytestmark = pytest.mark.extra

SEEDS = range(20)


@pytest.mark.parametrize("op", OPERATORS)
def test_operator_matches_pytorch(engine, op):
    """GRAPH-020, GRAPH-021, GRAPH-022, GRAPH-023."""
    for seed in SEEDS:
        call = example(op, seed)
        case = call.case(op)
        result = engine.run(case)
        trained = [x.requires_grad_() for x in call.operands[: len(call.operands) - call.frozen]]
        expected = call.reference(*call.operands).double().reshape(-1)
        assert_close(result.outputs, expected, f"seed {seed}, output")
        if expected.requires_grad:
            F.mse_loss(expected, torch.tensor(case.targets)).backward()
        gradients = [torch.zeros_like(x) if x.grad is None else x.grad for x in call.operands]
        # A saturated sigmoid or softmax has a tiny gradient, which float32 cannot resolve:
        # PyTorch in float32 has the same errors, up to 7e-8.
        floor = max(0.01, *(0.1 * float(g.abs().max()) for g in gradients[: len(trained)]))
        for i, x in enumerate(call.operands):
            name = f"seed {seed}, operand {i}"
            assert_close(result.gradients[str(i)], gradients[i], name, floor=floor)
            assert_close(result.tensors[str(i)], x, name)


def test_every_operator_is_tested_and_specified():
    source = "".join(path.read_text() for path in GUEST.glob("graph/graph_ops_*.c"))
    names = set(re.findall(r'(?:\{"|    OPERATOR\()(\w+)', source))
    assert names == {*OPERATORS, "input", "tensor", "constant", "reshape"}
    spec = (GUEST.parents[1] / "specs" / "graph.md").read_text()
    assert [name for name in names if f"`{name}`" not in spec] == []


def test_native_build_gives_identical_bytes(engine, sanitized):
    """The native build uses another compiler and instruction set, unoptimized (GRAPH-025)."""
    for op in OPERATORS:
        for seed in range(2):
            case = example(op, seed).case(op)
            native = subprocess.check_output(
                [sanitized], input=case.encode(), env=SANITIZER_OPTIONS
            )
            assert native == engine.run(case).raw, op


def loss_case(loss, outputs, targets):
    nodes = [
        {"op": "input", "shape": [[0, 1], 1, 1]},
        {"op": "tensor", "name": "outputs", "trained": True},
        {"op": "add", "in": [0, 1]},
    ]
    return Case(document(nodes, loss), {"outputs": outputs}, np.zeros((1, 1, 1)), targets)


@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("classes", [2, 7, 301])
def test_loss_matches_pytorch(engine, loss, classes):
    """GRAPH-024."""
    torch.manual_seed(classes)
    outputs, targets = 3 * normal(5, classes), torch.rand(5, classes).double()
    if loss == "bce":
        outputs = outputs.sigmoid().float().double()
    if loss in ("cross_entropy", "nll"):
        targets = torch.tensor([0, -100, classes - 1, 1, int(outputs[4].argmax())])
    result = engine.run(loss_case(loss, outputs.numpy(), targets.numpy()))
    expected = LOSSES[loss](outputs.requires_grad_(), targets)
    expected.backward()
    assert_close(result.loss, expected)
    assert_close(result.gradients["outputs"], outputs.grad)
    if targets.dim() == 1:
        assert (result.count, result.correct) == (4, (outputs.argmax(1) == targets).sum())


def test_batch_of_ignored_labels_has_no_gradient(engine):
    result = engine.run(loss_case("cross_entropy", np.ones((2, 3)), np.array([-100, -100])))
    assert result.count == 0
    assert not result.gradients["outputs"].any()


@pytest.mark.parametrize("index", [-1, 99, 0.5, np.nan, np.inf])
def test_invalid_labels_and_token_ids_are_rejected(engine, index):
    """GRAPH-013."""
    with pytest.raises(RejectedError, match="classes 0 to 2"):
        engine.run(loss_case("cross_entropy", np.ones((1, 3)), np.array([index])))
    case = example("lookup", 0).case("lookup")
    with pytest.raises(RejectedError, match="token id or index is out of range"):
        engine.run(
            replace(case, tensors={**case.tensors, "1": np.full_like(case.tensors["1"], index)})
        )
