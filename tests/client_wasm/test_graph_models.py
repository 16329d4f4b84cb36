"""The guest's training features on a graph model. These tests need no PyTorch."""

import hashlib
import json
import subprocess
from dataclasses import replace
from pathlib import Path
from runpy import run_path

import numpy as np
import pytest
import safetensors.numpy
from roost.client.errors import UsageError
from roost.coordinator.adapters.aggregation import AggregationPlan, aggregate_updates
from roost.coordinator.core.aggregation.strategy_loader import strategy_class, strategy_names
from roost.modeling.graph_models import check_graph_allows_dp
from roost.protocol.round.formats.model import Model, encode_model, parse_model
from roost.protocol.round.formats.secure_aggregation_total import read_total, total_to_deltas
from roost.protocol.round.formats.tensorfile import read_layout
from roost.protocol.round.formats.update import parse_update

from tests.support.tensor_files import quantize_model

from .runner import IDS, Job, mount, npy, random_layers, run, safetensors_model
from .test_hostile import RESOURCES, assert_refused

ROOT = Path(__file__).parents[2]
MODEL = Path(__file__).with_name("sampler.safetensors").read_bytes()
BASE = parse_model(MODEL).tensors
FROZEN = [name for name in BASE if name.startswith("frozen.")]
STATISTICS = [name for name in BASE if "running_" in name]
TRAINED = [name for name in BASE if name not in (*FROZEN, *STATISTICS)]
X = np.random.default_rng(0).normal(size=(41, 3)).astype("f4")
Y = (X.sum(1) > 0).astype("i8")
SETTINGS = {"epochs": 3, "batch_size": 8, "seed": 1}
JOB = Job(MODEL, mount(X, Y), SETTINGS)
DP_SGD = {"noise": 1, "rate": 0.5, "steps": 2, "clip": 1, "count_noise": 1}


def job_with(hyperparams=(), job=JOB, **env):
    return replace(job, hyperparams={**job.hyperparams, **dict(hyperparams)}, env={**IDS, **env})


def deltas(job, folder):
    """Return the change in each tensor after the coordinator aggregates the job's update."""
    outcome = run(job)
    assert outcome.code == 0, outcome.stderr
    update = parse_update(outcome.files["update"])
    assert dict(update.shapes) == {name: tensor.shape for name, tensor in BASE.items()}
    base, sent, result = folder / "base", folder / "update", folder / "result"
    base.write_bytes(MODEL)
    sent.write_bytes(update.file)
    aggregate_updates([sent], [update.num_samples], read_layout(MODEL), result, origin=base)
    return {name: new - BASE[name] for name, new in safetensors.numpy.load_file(result).items()}


def flat(tensors, names=TRAINED):
    return np.concatenate([tensors[name].ravel() for name in names])


def test_training_lowers_the_loss():
    """The last batch has one sample, which batch normalization cannot use (GUEST-080)."""
    events = run(job_with({"epochs": 20, "optimizer": "adamw", "lr": 0.02})).events
    assert events[-1]["loss"] < events[0]["loss"] / 2
    assert events[-1]["num_samples"] == len(X) - 1


@pytest.mark.parametrize(("kind", "error"), [("F32", 0), ("F16", 1e-3), ("I8", 1e-2)])
def test_frozen_tensors_are_neither_trained_nor_sent(kind, error, tmp_path):
    """GUEST-081, GUEST-082, UPDATE-013."""
    job = job_with(UPDATE_TYPE=kind)
    sent = safetensors.numpy.load(run(job).update["update"])
    assert [sent[name].size for name in FROZEN] == [0, 0]
    exact, rounded = deltas(JOB, tmp_path), deltas(job, tmp_path)
    assert not flat(rounded, FROZEN).any()
    for name in (*TRAINED, *STATISTICS):
        assert abs(rounded[name] - exact[name]).max() <= error * abs(exact[name]).max() + 2e-7
    assert flat(exact, STATISTICS).all()
    assert (abs(flat(rounded, STATISTICS)) <= abs(flat(exact, STATISTICS)) + 2e-7).all()


@pytest.mark.parametrize("name", strategy_names())
def test_no_strategy_moves_frozen_tensors(name, tmp_path):
    """GUEST-081, UPDATE-014. The files are whole messages, as large updates are spooled."""
    base, result = tmp_path / "base", tmp_path / "result"
    base.write_bytes(MODEL)
    sent = [tmp_path / f"update{seed}" for seed in range(5)]
    for seed, (path, kind) in enumerate(zip(sent, ("F32", "F16", "I8", "F32", "I8"), strict=True)):
        path.write_bytes(run(job_with({"seed": seed}, UPDATE_TYPE=kind)).files["update"])
    strategy = strategy_class(name)()
    states = [tmp_path / kind for kind in strategy.state]
    plan = AggregationPlan(strategy, [{"steps": 15}] * 5, base, next_states=states)
    aggregate_updates(sent, [41, 7, 13, 100, 3], read_layout(MODEL), result, plan, base)
    model = parse_model(result.read_bytes())
    np.testing.assert_array_equal(flat(model.tensors, FROZEN), flat(BASE, FROZEN))
    assert (flat(model.tensors) != flat(BASE)).any()
    assert model.metadata == parse_model(MODEL).metadata


def test_top_k_carries_a_residual_but_sends_all_statistics(tmp_path):
    """GUEST-082."""
    job = replace(job_with(UPDATE_TYPE="topk:0.1"), keep=tmp_path)
    exact, first = deltas(JOB, tmp_path), deltas(job, tmp_path)
    assert 0.05 < np.mean(flat(first) != 0) < 0.15
    np.testing.assert_allclose(flat(first, STATISTICS), flat(exact, STATISTICS), atol=0.01)
    idle = job_with(
        {"lr": 1e-30}, job, UPDATE_TYPE="topk:0.1", MODEL_URI="fl/models/global_model_v1"
    )
    second = deltas(idle, tmp_path)
    errors = [np.linalg.norm(flat(exact) - flat(first) - more) for more in (0, flat(second))]
    assert errors[1] < 0.9 * errors[0]


def test_fedprox_pulls_toward_the_base_model(tmp_path):
    """The second step also moves back by lr * mu times the first step."""
    runs = [(0, 1), (0, 2), (5, 2)]
    jobs = [job_with({"proximal_mu": mu, "batch_size": 64, "epochs": n}) for mu, n in runs]
    first, free, held = (flat(deltas(job, tmp_path)) for job in jobs)
    np.testing.assert_allclose(held, free - 0.1 * 5 * first, atol=1e-6)


def test_scaffold_corrects_only_trained_tensors(tmp_path):
    """With a negligible learning rate, a device follows the global model's last move."""
    job = replace(job_with({"scaffold": 1, "lr": 1e-30}), keep=tmp_path)
    model = parse_model(MODEL)
    earlier = {name: tensor - np.float32(0.01) for name, tensor in BASE.items()}
    run(replace(job, model=encode_model(Model(model.form, earlier, model.metadata))))
    corrected = deltas(job_with((), job, MODEL_URI="fl/models/global_model_v1"), tmp_path)
    np.testing.assert_allclose(flat(corrected), 0.01, atol=1e-5)
    assert not flat(corrected, FROZEN).any()


def test_a_step_budget_scales_parameters_but_not_statistics(tmp_path):
    """GUEST-082."""
    plain, scaled = (deltas(job_with(STEPS="7", UPDATE_SCALE=s), tmp_path) for s in ("1", "2"))
    np.testing.assert_allclose(flat(scaled), 2 * flat(plain), atol=1e-6)
    np.testing.assert_array_equal(flat(scaled, STATISTICS), flat(plain, STATISTICS))


@pytest.mark.parametrize("env", [{}, {"STEPS": "13"}])
def test_a_resumed_run_gives_the_same_bytes(env, tmp_path):
    """AdamW's state, the statistics and the dropout masks all continue."""
    job = job_with({"optimizer": "adamw", "checkpoint_s": 0}, **env)
    whole, resumed = (run(replace(job, checkpoint=tmp_path)) for _ in range(2))
    assert [event["epoch"] for event in resumed.events] == [3]
    assert resumed.files == whole.files == run(job).files


def test_a_secure_sum_input_holds_the_plain_update(tmp_path):
    total = run(job_with(UPDATE_TYPE="sum", MAX_SAMPLES="1000")).files["total"]
    blocks = total_to_deltas(total, read_total(total).share, read_layout(MODEL).entries)
    summed, plain = safetensors.numpy.load(b"".join(blocks)), deltas(JOB, tmp_path)
    np.testing.assert_allclose(flat(summed, BASE), flat(plain, BASE), atol=1e-6)


def test_a_quantized_model_gives_a_similar_loss():
    jobs = (replace(JOB, model=m, argv=["evaluate"]) for m in (MODEL, bytes(quantize_model(MODEL))))
    exact, quantized = (run(job).events[0]["loss"] for job in jobs)
    assert quantized == pytest.approx(exact, rel=0.02)


def test_dp_sgd_rejects_batch_norm_before_declaring_a_cost():
    """GUEST-084."""
    job = replace(job_with({"dp_sgd": DP_SGD}, ROOST_COST="ask"), files={}, input="private_model")
    assert_refused(outcome := run(job), "batch normalization", "GroupNorm")
    assert not outcome.files
    assert_refused(run(replace(job, env=IDS)), "batch normalization")
    with pytest.raises(UsageError, match="batch normalization"):
        check_graph_allows_dp(parse_model(MODEL).metadata, "m")


def lookup_model(kind, loss):
    """Return a model that maps the inputs 0, 1 and 2 to the outputs 0.5, 2 and 0."""
    nodes = [
        {"op": "input", "shape": [[0, 1], 1]},
        {"op": "tensor", "name": "table", "trained": True},
        {"op": "lookup", "in": [1, 0], "axis": 0, "frozen_index": -1},
    ]
    graph = {"version": 1, "input": kind, "loss": loss, "ignore_index": -100, "nodes": nodes}
    metadata = {"architecture": "graph", "graph": json.dumps(graph)}
    return safetensors.numpy.save({"table": np.array([0.5, 2, 0], "f4")}, metadata)


@pytest.mark.parametrize("mode", ["train", "evaluate"])
@pytest.mark.parametrize(
    ("loss", "value", "words"),
    [("mse", 7, "out of range"), ("bce", 1, "outputs from"), ("bce_with_logits", 2, "targets")],
)
def test_a_computed_value_never_fails_a_private_task(mode, loss, value, words):
    """A failure would reveal, without noise, whatever the graph computes (GUEST-089)."""
    x = np.array([[0]] * 9 + [[value]], "f4")
    job = Job(lookup_model("float", loss), {"train/x.npy": npy(x)}, argv=[mode])
    assert_refused(run(job), words)
    settings = {"dp_sgd": {**DP_SGD, "rate": 1}, "holdout": 0}
    outcome = run(replace(job, hyperparams=settings, input="private_model"))
    assert (outcome.code, outcome.stderr) == (0, "")


def test_token_ids_are_checked_before_any_sample_is_drawn():
    """GUEST-089."""
    job = Job(lookup_model("token", "mse"), mount(np.array([[0], [3]]), np.zeros(2, "f4")))
    refused = run(job)
    assert_refused(refused, "a token id out of range", "ids 0 to 2")
    assert b"sample 1 has the token id 3" in refused.files["private-cause"]
    settings = {"dp_sgd": {**DP_SGD, "rate": 0.001}, "holdout": 0}
    private = replace(job, hyperparams=settings, input="private_model")
    assert_refused(run(private), "withholds details")


def test_too_little_memory_is_reported_before_the_first_step():
    """GUEST-085."""
    many = mount(np.zeros((200_000, 3), "u1"), np.zeros(200_000, "u1"))
    outcome = run(Job(MODEL, many, {"batch_size": 200_000}))
    assert_refused(outcome, "batches of 180000 needs", "MB", "lower batch_size", code=RESOURCES)


@pytest.mark.parametrize(
    ("job", "words"),
    [
        (replace(JOB, files=mount(X[:, :2].copy(), Y)), ["(n, 2)", "expects (n, 3)"]),
        (replace(JOB, files=mount(X, X)), ["y.npy has the shape (n, 3)"]),
        (replace(JOB, files=mount(X, Y + 1)), ["labels 0 to 1"]),
        (replace(JOB, files=mount(X, Y[1:])), ["counts must match"]),
        (replace(JOB, files={"train/x.npy": npy(X)}), ["cannot open", "y.npy"]),
        (job_with({"optimizer": "adam"}), ['"sgd" or "adamw"']),
        (job_with({"optimizer": "adamw", "momentum": 0.9}), ["only to SGD"]),
        (replace(JOB, model=MODEL.replace(b'"graph":', b'"other":')), ["has no graph"]),
        (replace(JOB, model=MODEL.replace(b'"head.bias":', b'"head\\"ias":')), ["quotes"]),
        (replace(JOB, argv=["predict", "0"]), ["from 1 to 100"]),
        (replace(job_with({"dp_sgd": DP_SGD}), argv=["predict"]), ["no noise"]),
    ],
)
def test_invalid_input_is_rejected_with_a_reason(job, words):
    """GUEST-083."""
    assert_refused(run(job), *words)


@pytest.mark.parametrize("model", [MODEL, safetensors_model(random_layers((3, 4, 2), 1))])
def test_predictions_agree_with_evaluation(model):
    """GUEST-086."""
    outcome = run(Job(model, {"train/predict.npy": npy(X)}, argv=["predict"]))
    lines = [json.loads(line) for line in outcome.files["predictions"].splitlines()]
    scores = run(Job(model, mount(X, Y), argv=["evaluate"])).events[0]
    assert np.mean([line["class"] for line in lines] == Y) == scores["accuracy"]
    chances = [
        line["probabilities"][line["top"].index(y)] for line, y in zip(lines, Y, strict=True)
    ]
    assert -np.log(chances).mean() == pytest.approx(scores["loss"], rel=1e-5)


def test_predictions_never_read_the_training_samples():
    """GUEST-086."""
    assert_refused(run(replace(JOB, argv=["predict", "raw"])), "predict.npy")
    assert_refused(run(replace(job_with(ROOST_COST="ask"), argv=["predict"])), "privacy budget")


def test_the_swift_tests_expect_the_bytes_of_wasmtime():
    x = np.array([[i % 5, i % 3, i % 7] for i in range(20)], "f4")
    settings = {"epochs": 2, "batch_size": 6, "optimizer": "adamw", "max_grad_norm": 0.5}
    env = {"ROUND_ID": "r", "MODEL_URI": "m", "PROPLET_ID": "p"}
    update = run(Job(MODEL, mount(x, np.arange(20) % 2), settings, env=env)).files["update"]
    digest = hashlib.sha256(update).hexdigest()
    tests = (ROOT / "ios-bridge/swift/Tests/RoostTests/ProgramTests.swift").read_text()
    is_expected = digest in tests
    assert is_expected, f"set the digest in testAGraphGivesTheBytesOfWasmtime to {digest}"


@pytest.mark.thorough
def test_the_native_build_gives_the_same_bytes(tmp_path):
    """GUEST-088."""
    pytest.importorskip("ziglang", reason="SKIPPED LOUDLY: `make guest` installs the compiler")
    run_path(str(ROOT / "client-wasm/build.py"))["GUEST"].build_native(tmp_path / "guest")
    for name in ("in", "out", "data/train"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "in/model").write_bytes(MODEL)
    for name, content in JOB.files.items():
        (tmp_path / "data" / name).write_bytes(content)
    for job in (
        job_with({"momentum": 0.9}),
        job_with({"optimizer": "adamw", "max_grad_norm": 0.5}),
    ):
        env = {**IDS, "HYPERPARAMS": json.dumps(job.hyperparams)}
        subprocess.run([tmp_path / "guest"], cwd=tmp_path, env=env, check=True, capture_output=True)
        assert (tmp_path / "out/update").read_bytes() == run(job).files["update"]
