"""A frozen backbone runs in slices and is cached per sample, without changing any result."""

import os
from dataclasses import replace

import numpy as np
import pytest
import wasmtime
from roost.modeling.training_memory import estimate_training_memory
from roost.protocol.round.formats.model import encode_model

from tests.support.frozen_models import GraphSketch, N, frozen_mlp, wide_activations
from tests.support.releases import read_training_guest

from . import runner
from .runner import Job, mount, npy, run

X = np.random.default_rng(0).normal(size=(41, 64)).astype("f4")
Y = np.arange(41) % 10
SETTINGS = {"epochs": 2, "batch_size": 7, "seed": 1, "holdout": 0.2, "lr": 0.01}
JOB = Job(encode_model(frozen_mlp(64)), mount(X, Y), SETTINGS)
ENTRY_BYTES = 48 + 16 * 4


@pytest.fixture(scope="module")
def run_unsliced():
    """Return a function that runs a job in a released guest, which computes whole batches."""
    engine = wasmtime.Engine()
    compiled = engine, wasmtime.Module(engine, read_training_guest("74215343"))

    def run_released(job):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(runner, "_compiled", lambda: compiled)
            return run(job)

    return run_released


def time_major(g, x):
    return g.add("take", x, shape=[4, N, 4], strides=[4, 16, 1], offset=0)


def batch_major(g, x):
    return g.add("take", x, shape=[N, 4, 4], strides=[4, [0, 4], 1], offset=0)


def attention(g, x):
    heads = g.add("reshape", time_major(g, x), shape=[4, [0, 2], 2])
    rows = g.add("take", heads, shape=[[0, 2], 4, 2], strides=[2, [0, 4], 1], offset=0)
    columns = g.add("take", rows, shape=[[0, 2], 2, 4], strides=[8, 1, 2], offset=0)
    return g.add("matmul", g.add("softmax", g.add("matmul", rows, columns)), rows)


def recurrence(g, x):
    state = g.add("take", g.tensor(4), shape=[N, 4], strides=[0, 1], offset=0)
    inputs = time_major(g, x), g.tensor(4, 4), g.tensor(4), state
    return batch_major(g, g.add("rnn_tanh", *inputs, reverse=False))


def convolution(g, x):
    window = {"stride": [1, 1], "padding": [1, 1], "dilation": [1, 1], "size": [4, 4]}
    image = g.add("reshape", x, shape=[N, 1, 4, 4])
    maps = g.add("conv", image, g.tensor(1, 1, 3, 3), g.tensor(1), groups=1, **window)
    maps = g.add("group_norm", maps, g.tensor(1), g.tensor(1), eps=1e-5, groups=1)
    return g.add("max_pool", maps, kernel=[2, 2], **window)


def transposed(g, x):
    return g.add("take", x, shape=[16, N], strides=[1, 16], offset=0)


def restored(g, x):
    return g.add("take", x, shape=[N, 16], strides=[1, N], offset=0)


def column_sum(g, x):
    total = g.add("sum", transposed(g, x), axis=0)
    return g.add("add", x, g.add("reshape", total, shape=[N, 1]))


def outer_product(g, x):
    first = g.add("take", x, shape=[N], strides=[16], offset=0)
    pairs = g.add("mul", first, g.add("reshape", first, shape=[N, 1]))
    return g.add("add", x, g.add("mean", pairs, axis=1))


def adapter(g, x):
    steps = time_major(g, x)
    return batch_major(g, g.add("add", g.linear(steps, 4, 4), g.linear(steps, 4, 4, trained=True)))


PER_SAMPLE = {
    "attention": attention,
    "recurrence": recurrence,
    "convolution": convolution,
    "centering": lambda g, x: g.add("sub", x, g.add("mean", x, axis=1)),
    "concatenation": lambda g, x: g.linear(g.add("cat", x, 0, axis=1), 80, 16),
}
NOT_PER_SAMPLE = {
    "batch mean": lambda g, x: g.add("sub", x, g.add("mean", x, axis=0)),
    "batch norm": lambda g, x: g.add(
        "batch_norm", x, g.tensor(16), g.tensor(16), eps=1e-5, momentum=0.1
    ),
    "batch softmax": lambda g, x: restored(g, g.add("softmax", transposed(g, x))),
    "dropout": lambda g, x: g.add("dropout", x, p=0.5),
    "first sample": lambda g, x: g.add("take", x, shape=[N, 16], strides=[0, 1], offset=0),
    "overlapping rows": lambda g, x: g.add("take", x, shape=[N, 16], strides=[8, 1], offset=0),
    "position": lambda g, x: g.add(
        "add", x, g.add("take", g.tensor(99), shape=[N, 1], strides=[1, 0], offset=0)
    ),
    "flattened steps": time_major,
    "wrong strides": batch_major,
    "column sum": column_sum,
    "outer product": outer_product,
    "adapter": adapter,
}


@pytest.mark.parametrize("name", [*PER_SAMPLE, *NOT_PER_SAMPLE])
def test_backbone_ends_where_samples_interact(name, run_unsliced, tmp_path):
    """GRAPH-030, GUEST-091."""
    g = GraphSketch(64)
    x = (PER_SAMPLE | NOT_PER_SAMPLE)[name](g, g.linear(g.linear(0, 64, 64), 64, 16))
    g.linear(g.linear(g.add("reshape", x, shape=[N, 16]), 16, 3), 3, 10, trained=True)
    features = estimate_training_memory(g.model()).feature_bytes // 4
    assert features == 3 if name in PER_SAMPLE else features >= 16
    job = replace(JOB, model=encode_model(g.model()))
    expected = run_unsliced(job).update["update"]
    for cache in (None, tmp_path, tmp_path):
        assert run(replace(job, cache=cache)).update["update"] == expected


def test_autoencoder_targets_are_the_samples_and_not_their_features(run_unsliced):
    g = GraphSketch(64)
    g.linear(g.linear(g.linear(0, 64, 64), 64, 8), 8, 64, trained=True)
    job = Job(encode_model(g.model("mse")), {"train/x.npy": npy(X)}, SETTINGS)
    assert run(job).update["update"] == run_unsliced(job).update["update"]


def test_frozen_activations_do_not_grow_with_the_batch():
    """GUEST-091."""
    model = wide_activations(trained=False)
    assert estimate_training_memory(model, {"batch_size": 32}).total_mb < 20
    assert run(Job(encode_model(model), mount(X, Y), {"batch_size": 32})).code == 0


def test_guest_requests_the_memory_that_its_graph_needs():
    """GUEST-039, GUEST-085."""
    model = wide_activations(trained=True)
    needed_mb = estimate_training_memory(model, {"batch_size": 32}).total_mb
    outcome = run(Job(encode_model(model), mount(X, Y), {"batch_size": 32, "holdout": 0}))
    [request] = outcome.events
    assert (outcome.code, request["event"]) == (4, "memory_requested")
    assert needed_mb < request["memory_mb"] < 1.3 * needed_mb


def test_later_tasks_compute_no_features(tmp_path):
    """GUEST-092: a miss would write its entry."""
    run(replace(JOB, cache=tmp_path))
    file = tmp_path / "features"
    assert file.stat().st_size == len(X) * ENTRY_BYTES
    os.utime(file, (0, 0))
    model = frozen_mlp(64)
    model.tensors["head.4"][:] = 0.5
    for argv in ([], ["evaluate", "held_out"], ["evaluate", "all"]):
        job = replace(JOB, model=encode_model(model), files=mount(X[::-1], Y), argv=argv)
        assert run(replace(job, cache=tmp_path)) == run(job)
    assert file.stat().st_mtime == 0


@pytest.mark.parametrize(
    "change",
    [
        {"model": encode_model(frozen_mlp(64, seed=1))},
        {"model": JOB.model.replace(b"tanh", b"relu")},
        {"hyperparams": {**SETTINGS, "scale": 0.5}},
        {"files": mount(np.c_[X[:, :-1], -X[:, -1]], Y)},
    ],
    ids=["weights", "graph", "scale", "samples"],
)
def test_cache_is_keyed_by_content(change, tmp_path):
    run(replace(JOB, cache=tmp_path))
    job = replace(JOB, **change)
    assert run(replace(job, cache=tmp_path)).update == run(job).update


def test_deleted_samples_leave_the_cache_of_every_backbone(tmp_path):
    for seed in (0, 1):
        run(replace(JOB, model=encode_model(frozen_mlp(64, seed)), cache=tmp_path))
    job = replace(JOB, files=mount(X[10:], Y[10:]))
    assert run(replace(job, cache=tmp_path)).update == run(job).update
    assert (tmp_path / "features").stat().st_size == 2 * (len(X) - 10) * ENTRY_BYTES


def test_damaged_cache_changes_no_result(tmp_path):
    job, file = replace(JOB, cache=tmp_path), tmp_path / "features"
    expected, intact = run(job).update, file.read_bytes()
    flipped = [intact[:at] + bytes([intact[at] ^ 64]) + intact[at + 1 :] for at in range(0, 112, 3)]
    for content in (*flipped, intact[:-5], intact[7:], intact * 2, bytes(999)):
        file.write_bytes(content)
        assert run(job).update == expected
        assert file.stat().st_size <= len(intact) + ENTRY_BYTES
    file.unlink()
    file.mkdir()
    assert run(job).update == expected


def test_cache_stops_growing_at_its_limit(tmp_path):
    g = GraphSketch(64)
    rows = g.add("take", 0, shape=[N, 2**14, 64], strides=[64, 0, 1], offset=0)
    scores = g.add("mean", g.linear(g.linear(rows, 64, 64), 64, 2, trained=True), axis=1)
    g.add("reshape", scores, shape=[N, 2])
    job = Job(encode_model(g.model()), mount(X[:18], Y[:18] % 2), {"batch_size": 2}, cache=tmp_path)
    first = run(job)
    assert first.update == run(job).update
    assert 59 << 20 < (tmp_path / "features").stat().st_size <= 64 << 20
    assert [event["event"] for event in first.events] == ["batch_finished", "epoch_finished"]


def test_dp_sgd_caches_nothing(tmp_path):
    dp_sgd = {"noise": 1, "rate": 0.5, "steps": 2, "clip": 1, "count_noise": 1}
    job = replace(JOB, hyperparams={"dp_sgd": dp_sgd}, input="private_model", cache=tmp_path)
    assert run(job).code == 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("trained", [False, True])
def test_freeing_values_that_no_gradient_uses_changes_no_result(trained, run_unsliced):
    """The layers follow a trained one, so gradients flow through all of them."""
    g = GraphSketch(64)
    x = g.linear(0, 64, 16, trained=True)
    unary = ("relu", "sigmoid", "tanh", "softmax", "gelu", "hardswish", "silu", "log_softmax")
    for layer in (
        *(PER_SAMPLE | NOT_PER_SAMPLE).values(),
        *(lambda g, x, op=op: g.add(op, x) for op in unary),
        lambda g, x: g.add("hardtanh", x, min=-0.5, max=0.5),
        lambda g, x: g.add("mul", g.tensor(16, trained=trained), x),
    ):
        y = g.add("reshape", layer(g, g.linear(x, 16, 16, trained=trained)), shape=[N, 16])
        x = g.add("tanh", g.add("add", x, g.linear(y, 16, 16, trained=trained)))
    g.linear(x, 16, 10)
    job = replace(JOB, model=encode_model(g.model()))
    assert run(job).update["update"] == run_unsliced(job).update["update"]


def test_slow_backbone_reports_progress_within_a_batch(tmp_path):
    g = GraphSketch(64)
    rows = g.add("take", 0, shape=[N, 2**14, 64], strides=[64, 0, 1], offset=0)
    features = g.add("mean", g.linear(rows, 64, 256), axis=1)
    g.linear(g.add("reshape", features, shape=[N, 256]), 256, 10, trained=True)
    job = Job(encode_model(g.model()), mount(X[:9], Y[:9]), {"epochs": 2}, cache=tmp_path)
    assert run(job).events[:-2] == [
        {"event": "features_computed", "sample": sample, "samples": 9} for sample in (4, 8)
    ]
    assert [event["event"] for event in run(job).events] == ["epoch_finished"] * 2
