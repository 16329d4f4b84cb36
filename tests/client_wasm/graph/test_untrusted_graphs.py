"""The engine rejects invalid graphs with a reason, and no graph corrupts memory."""

import json
import os
import random
import subprocess
from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

from scripts.graph_driver import SANITIZER_OPTIONS, Case, RejectedError

from .cases import OPERATORS, document, example

# It compiles the engine. If this directory began together, every worker would wait for that.
pytestmark = [pytest.mark.extra]

FUZZ_CASES = int(os.environ.get("GRAPH_FUZZ_CASES", "1000"))
INTEGERS = [0, 1, 1, 2, 2, 3, 4, 5, 7, 13, 2**16, 2**24 + 1, 2**28, 2**32, -1]
INPUT = {"op": "input", "shape": [[0, 1], 4]}
WEIGHT = {"op": "tensor", "name": "w", "trained": True}


def node(op, *inputs, **attributes):
    return {"op": op, "in": list(inputs), **attributes}


def spread(*shape):
    return node("take", 0, shape=list(shape), strides=[0] * len(shape), offset=0)


def run(engine, text, **options):
    return engine.run(Case(text, {"w": np.ones(3)}, np.ones((2, 4)), np.ones(1), **options))


@pytest.mark.parametrize(
    ("nodes", "reason"),
    [
        ([node("fft", 0)], 'unknown operator "fft"'),
        ([node("relu", 1)], "input 1 is not an earlier node"),
        ([node("relu", 0, p=1)], '"p" is not one of its attributes'),
        ([node("dropout", 0)], '"p" is missing'),
        ([node("add", 0)], "expected 2 to 2 inputs, got 1"),
        ([node("relu", 0), node("tanh", 0)], "node 1 .* never used"),
        ([{**WEIGHT, "name": "v"}], 'no float32 tensor "v"'),
        ([WEIGHT, WEIGHT], "an earlier node has the same tensor"),
        ([WEIGHT, node("add", 0, 1)], r"do not broadcast; .* \(1, 4\) \(3\)"),
        ([node("take", 0, shape=[[0, 1], 4], strides=[4, 1], offset=1)], "beyond its input"),
        ([node("take", 0, shape=[[0, 1], 4], strides=[5, 1], offset=0)], "beyond its input"),
        ([node("sum", 0, axis=0)], "must be the batch"),
        ([spread([0, 1], 2**16, 2**16)], "exceeds 268435456"),
        ([spread([0, 1], 2**13, 2**13), node("matmul", 1, 1)], r"more than 2\^36 operations"),
        ([spread([0, 1], 2**27), node("relu", 1)], "needs 2048 MiB"),
        ([node("relu", i) for i in range(8192)], "more than 8192 nodes"),
        (
            [node("constant", shape=[2], values="AAAAAA", repeats=""), node("add", 0, 1)],
            "number of values",
        ),
    ],
)
def test_invalid_graph_is_rejected(engine, nodes, reason):
    """GRAPH-002, GRAPH-003, GRAPH-004, GRAPH-005, GRAPH-006, GRAPH-010, GRAPH-011, GRAPH-012."""
    with pytest.raises(RejectedError, match=reason):
        run(engine, document([INPUT, *nodes]))


def test_other_version_is_rejected(engine):
    """GRAPH-001."""
    with pytest.raises(RejectedError, match="needs a newer training guest"):
        run(engine, document([INPUT]).replace('"version": 1', '"version": 2'))


def test_values_without_a_gradient_reuse_memory(engine):
    nodes = [INPUT, spread([0, 1], 2**14, 3), WEIGHT, node("add", 1, 2)]
    text = document([*nodes, *(node("relu", i) for i in range(3, 22))])
    assert run(engine, text, training=False).memory < run(engine, text).memory / 5
    assert run(engine, text.replace("true", "false")).memory < run(engine, text).memory / 5


def mutated(value, r):
    """Return `value` with one randomly chosen part changed."""
    if isinstance(value, list) and value:
        i = r.randrange(len(value))
        options = [[mutated(value[i], r)]] * 8 + [[], [value[i]] * 2]
        return [*value[:i], *r.choice(options), *value[i + 1 :]]
    if isinstance(value, bool):
        return not value
    if isinstance(value, str):
        return r.choice([*OPERATORS, "AAAAAA", "AgAAAA", ""])
    return r.choice([*INTEGERS, [r.choice(INTEGERS), r.choice(INTEGERS)]])


def fuzz_case(r):
    op = r.choice([*OPERATORS, *(name for name in OPERATORS if "pool" in name or "conv" in name)])
    case = example(op, r.randrange(1000)).case(op)
    graph, tensors = json.loads(case.graph), dict(case.tensors)
    nodes, name = graph["nodes"], r.choice(list(tensors))
    subject = nodes[-3]
    # Accept any shape from the operator, so that most valid mutants reach the passes.
    nodes[-2] = node("take", len(nodes) - 3, shape=[1], strides=[0], offset=0)
    for _ in range(r.randint(1, 2)):
        kind = r.randrange(10)
        if kind < 6:
            target = subject if kind < 5 else r.choice(nodes)
            key = r.choice([k for k in target if k not in ("op", "in")] * 4 + list(target))
            target[key] = mutated(target[key], r)
        elif kind == 6:
            shape = [r.choice([n, n, 1, n + 1]) for n in tensors[name].shape] + [2] * r.randrange(2)
            tensors[name] = np.resize(tensors[name], shape[r.choice([0, 0, 1]) :])
        elif kind == 7:
            tensors[name] = np.full_like(
                tensors[name], r.choice([np.nan, np.inf, -np.inf, 3e38, 0])
            )
        elif kind == 8:
            nodes[int(name) + 1] = node("constant", shape=[3], values="AACAPw", repeats="AwAAAA")
        else:
            nodes[int(name) + 1]["trained"] = False
            graph["loss"] = r.choice(["cross_entropy", "nll", "l1", "bce", "bce_with_logits"])
    text = json.dumps(graph)
    if r.random() < 0.1:
        cut = r.randrange(len(text))
        text = text[:cut] + r.choice(["", text[cut + 1 :], r.choice('"\\[{-e9') + text[cut:]])
    return replace(
        case,
        graph=text,
        tensors=tensors,
        inputs=np.zeros((r.randint(1, 2), 1)),
        targets=np.zeros(1),
        training=r.random() < 0.8,
        spare_rows=r.randrange(2),
    )


def test_mutated_graphs_never_corrupt_memory(sanitized, tmp_path):
    """GRAPH-010. Set GRAPH_FUZZ_CASES for a longer run."""
    names = [str(seed) for seed in range(FUZZ_CASES)]
    for name in names:
        (tmp_path / name).write_bytes(fuzz_case(random.Random(name)).encode())
    run = subprocess.run(
        [sanitized, *names],
        cwd=tmp_path,
        env=SANITIZER_OPTIONS,
        capture_output=True,
        text=True,
        check=True,
    )
    codes = Counter(run.stdout.split())
    reports = [line for line in run.stderr.splitlines() if not line.startswith("error: ")]
    assert not reports, "\n".join(reports[:40])
    assert set(codes) <= {"0", "2", "5"}  # Ran, rejected, or too costly to try.
    assert min(codes["0"], codes["2"]) > FUZZ_CASES / 10
