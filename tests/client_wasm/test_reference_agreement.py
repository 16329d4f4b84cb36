"""The guest computes what the NumPy reference computes, to 1e-5."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from unittest import mock

import numpy as np
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from roost.client_wasm import reference
from roost.client_wasm.reference import Hyperparams

from tests.support.hypothesis_settings import examples

from .runner import IDS, Job, json_model, mount, npy, random_layers, run, safetensors_model

TOLERANCE = 1e-5
STABLE_STEP = 0.1
"""The largest effective learning rate per sample. From about 0.4, training can be chaotic."""


@dataclass(frozen=True)
class Case:
    """One training to compare."""

    sizes: tuple[int, ...]
    count: int
    hyperparams: Hyperparams
    seed: int


def case_data(case: Case) -> tuple[np.ndarray, np.ndarray]:
    """Samples and labels for a case."""
    random = np.random.default_rng(case.seed)
    x = random.standard_normal((case.count, case.sizes[0])).astype(np.float32)
    return x, random.integers(0, max(2, case.sizes[-1]), case.count)


def compare(case: Case, *, as_json: bool = False) -> None:
    """Train with both and compare parameters, losses and accuracies of every epoch."""
    x, y = case_data(case)
    layers = random_layers(case.sizes, case.seed)
    model = json_model(layers[0]) if as_json else safetensors_model(layers)
    outcome = run(Job(model, mount(x, y), asdict(case.hyperparams)))
    seed = reference.derived_seed(IDS["ROUND_ID"], IDS["PROPLET_ID"])
    expected = reference.train(layers, reference.prepare(x), y, case.hyperparams, seed)
    assert outcome.update["num_samples"] == case.count
    # float32 rounds in proportion to the numbers it adds: the tolerance follows the largest one.
    largest = max(float(abs(array).max()) for w in expected.layers for array in (w.weight, w.bias))
    allowed = TOLERANCE * max(1.0, largest)
    for got, want in zip(outcome.layers, expected.layers, strict=True):
        np.testing.assert_allclose(got.weight, want.weight, rtol=0, atol=allowed)
        np.testing.assert_allclose(got.bias, want.bias, rtol=0, atol=allowed)
    for event, metrics in zip(outcome.events, expected.history, strict=True):
        assert event["loss"] == pytest.approx(metrics.loss, rel=TOLERANCE, abs=TOLERANCE)
        # Scores that tie to within rounding may fall either way.
        assert event["accuracy"] == pytest.approx(metrics.accuracy, abs=1.01 / case.count)


@pytest.mark.parametrize(
    "case",
    [
        Case((5, 1), 40, Hyperparams(epochs=3), 1),
        Case((7, 3), 41, Hyperparams(epochs=3, batch_size=10), 2),
        Case((13, 12, 4), 50, Hyperparams(epochs=2, batch_size=7, momentum=0.9, lr=0.05), 3),
        Case((12, 24, 36, 10), 33, Hyperparams(epochs=2, batch_size=4, weight_decay=0.01), 4),
        Case((1, 1, 1), 9, Hyperparams(batch_size=2, proximal_mu=0.5), 5),
        Case((30, 25, 20, 15, 10, 5), 64, Hyperparams(epochs=2, batch_size=1, lr=0.02), 6),
        Case((64, 32, 10), 100, Hyperparams(2, 0.05, 16, 0.9, 1e-3, 0.1), 7),
        Case((3, 5, 1), 20, Hyperparams(epochs=4, batch_size=1000), 8),
    ],
    ids=lambda case: "-".join(map(str, case.sizes)),
)
def test_training_agrees_with_the_reference(case: Case) -> None:
    compare(case)


@pytest.mark.parametrize("outputs", [1, 3])
def test_json_regression_agrees_with_the_reference(outputs: int) -> None:
    hyperparams = Hyperparams(3, 0.2, 6, 0.5, 0.01, 0.1)
    compare(Case((4, outputs), 25, hyperparams, outputs), as_json=True)


cases = st.builds(
    Case,
    sizes=st.lists(st.integers(1, 40), min_size=2, max_size=5).map(tuple),
    count=st.integers(1, 60),
    hyperparams=st.builds(
        Hyperparams,
        epochs=st.integers(1, 3),
        lr=st.sampled_from([0.001, 0.01, 0.0625, 0.1]),
        batch_size=st.integers(1, 20),
        momentum=st.sampled_from([0.0, 0.5, 0.875]),
        weight_decay=st.sampled_from([0.0, 0.01]),
        proximal_mu=st.sampled_from([0.0, 0.25]),
    ),
    seed=st.integers(0, 10_000),
)


def amplifies_rounding(case: Case) -> bool:
    """Whether float32 and float64 can disagree although both are correct.

    They can if training is chaotic, or if rounding decides whether a ReLU passes its gradient.
    """
    settings = case.hyperparams
    if settings.lr / (1 - settings.momentum) / min(settings.batch_size, case.count) > STABLE_STEP:
        return True
    x, y = case_data(case)
    layers = random_layers(case.sizes, case.seed)
    seed = reference.derived_seed(IDS["ROUND_ID"], IDS["PROPLET_ID"])
    forward, near_zero = reference._forward, []

    def recording_forward(current, batch):
        values = forward(current, batch)
        for layer, inputs in zip(current[:-1], values, strict=False):
            distances = abs(inputs @ layer.weight.T + layer.bias)
            near_zero.extend(distances[(distances > 0) & (distances < TOLERANCE)])
        return values

    with mock.patch.object(reference, "_forward", recording_forward):
        one, other = (
            reference.train(layers, reference.prepare(samples), y, settings, seed).layers
            for samples in (x, np.nextafter(x, np.float32(np.inf)))
        )
    largest = max(float(abs(layer.weight).max()) for layer in one)
    apart = max(float(abs(a.weight - b.weight).max()) for a, b in zip(one, other, strict=True))
    return bool(near_zero) or apart > TOLERANCE / 3 * max(1.0, largest)


def test_rounding_filter_excludes_only_unstable_training() -> None:
    """An excessive learning rate makes float32 and float64 results diverge."""
    assert amplifies_rounding(Case((27, 1, 1), 33, Hyperparams(2, 0.1, 1, 0.875), 209))
    assert amplifies_rounding(Case((38, 20, 36, 21, 30), 38, Hyperparams(3, 0.1, 1, 0.875), 401))
    assert not amplifies_rounding(Case((27, 1, 1), 33, Hyperparams(2, 0.01, 1, 0.875), 209))


def test_rounding_filter_excludes_a_relu_input_near_zero() -> None:
    """The two cases differ only in their seed, and both train stably."""
    assert amplifies_rounding(Case((20, 40, 40, 3), 60, Hyperparams(1, 0.001, 20), 8))
    assert not amplifies_rounding(Case((20, 40, 40, 3), 60, Hyperparams(1, 0.001, 20), 9))


@examples(60)
@given(case=cases)
def test_any_shape_agrees_with_the_reference(case: Case) -> None:
    assume(not amplifies_rounding(case))
    compare(case)


@examples(25)
@given(
    count=st.integers(1, 300),
    share=st.sampled_from([0.0, 1e-300, 0.01, 0.1, 0.2, 1 / 3, 0.45, 0.5]) | st.floats(0, 0.5),
    as_json=st.booleans(),
)
def test_holdout_training_and_evaluation_agree_with_the_reference(
    count: int, share: float, as_json: bool
) -> None:
    case = Case((4, 3), count, Hyperparams(epochs=2, batch_size=7), count)
    x, y = case_data(case)
    layers = random_layers(case.sizes, count)
    model = json_model(layers[0]) if as_json else safetensors_model(layers)
    outcome = run(Job(model, mount(x, y), {**asdict(case.hyperparams), "holdout": share}))
    held = reference.held_out(count, share)
    assert len(held) == len(set(held)) <= count // 2
    others = np.setdiff1d(np.arange(count), held)
    seed, seen = reference.derived_seed(IDS["ROUND_ID"], IDS["PROPLET_ID"]), reference.prepare(x)
    trained = reference.train(layers, seen[others], y[others], case.hyperparams, seed)
    np.testing.assert_allclose(outcome.layers[0].weight, trained.layers[0].weight, atol=TOLERANCE)
    assert outcome.update["num_samples"] == len(others)
    base = outcome.update["metrics"].pop("base", None)
    assert (base is None) == (not held)
    if base is not None:
        expected = reference.evaluate(layers, seen[held], y[held])
        assert base["num_samples"] == len(held)
        assert base["loss"] == pytest.approx(expected.loss, rel=TOLERANCE)
        assert base["accuracy"] == pytest.approx(expected.accuracy, abs=1.01 / len(held))
    hyperparams, argv = {"holdout": share}, ["evaluate", "held_out"]
    alone = run(Job(model, mount(x, y), hyperparams, argv=argv, env={})).events
    assert alone == [{"event": "evaluated", "num_samples": 0, **(base or {})}]


@examples(25)
@given(
    sizes=st.lists(st.integers(1, 30), min_size=2, max_size=4),
    count=st.integers(1, 600),
    seed=st.integers(0, 10_000),
)
def test_evaluation_agrees_with_the_reference(sizes: list[int], count: int, seed: int) -> None:
    """Evaluate mode gives the reference's loss and accuracy, on stdout and as a file."""
    case = Case(tuple(sizes), count, Hyperparams(), seed)
    x, y = case_data(case)
    layers = random_layers(sizes, seed)
    outcome = run(Job(safetensors_model(layers), mount(x, y), argv=["evaluate"], env={}))
    expected = reference.evaluate(layers, reference.prepare(x), y)
    assert outcome.code == 0, outcome.stderr
    (event,) = outcome.events
    assert event["event"] == "evaluated"
    assert event["num_samples"] == count
    assert event["loss"] == pytest.approx(expected.loss, rel=TOLERANCE)
    assert event["accuracy"] == pytest.approx(expected.accuracy, abs=1.01 / count)
    assert outcome.files["metrics.json"] == outcome.stdout


@pytest.mark.parametrize("dtype", ["f4", "f8", "u1", "u2", "u4", "u8", "i1", "i2", "i4", "i8", "?"])
@pytest.mark.parametrize("scale", [1.0, 1 / 255])
def test_every_sample_dtype_and_scale_agrees_with_the_reference(dtype: str, scale: float) -> None:
    random = np.random.default_rng(3)
    x = random.integers(0, 2 if dtype == "?" else 128, (20, 2, 3)).astype(dtype)
    y = random.integers(0, 4, 20)
    layers = random_layers((6, 4), 3)
    job = Job(safetensors_model(layers), mount(x, y), {"scale": scale}, argv=["evaluate"], env={})
    expected = reference.evaluate(layers, reference.prepare(x, scale), y)
    assert run(job).events[0]["loss"] == pytest.approx(expected.loss, rel=TOLERANCE)


@pytest.mark.parametrize("version", [(1, 0), (2, 0), (3, 0)])
@pytest.mark.parametrize("label_type", ["u1", "i1", "i4", "i8", "u8", "?"])
def test_every_label_type_and_npy_version_is_read(
    version: tuple[int, int], label_type: str
) -> None:
    x = np.arange(8, dtype="f4").reshape(4, 2)
    y = np.array([0, 1, 1, 0]).astype(label_type)
    model = safetensors_model(random_layers((2, 2), 1))
    flat = {"train/x.npy": npy(x, version), "train/y.npy": npy(y, version)}
    column = {**flat, "train/y.npy": npy(y[:, None], version)}
    plain = run(Job(model, mount(x, y.astype("i8"))))
    assert plain.code == 0, plain.stderr
    assert run(Job(model, flat)).files == plain.files
    assert run(Job(model, column)).files == plain.files


def test_shuffling_follows_the_specified_seed() -> None:
    case = Case((6, 3), 30, Hyperparams(batch_size=4), 9)
    x, y = case_data(case)
    model = safetensors_model(random_layers(case.sizes, 9))
    derived = run(Job(model, mount(x, y), {"batch_size": 4}))
    seed = reference.derived_seed(IDS["ROUND_ID"], IDS["PROPLET_ID"])
    assert run(Job(model, mount(x, y), {"batch_size": 4, "seed": seed})).files == derived.files
    assert run(Job(model, mount(x, y), {"batch_size": 4, "seed": 0})).files != derived.files


def test_splitmix64_and_fnv1a_match_published_test_vectors() -> None:
    state, first = reference.next_random(1234567)
    _, second = reference.next_random(state)
    assert (first, second) == (6457827717110365317, 3203168211198807973)
    assert reference.fnv1a(b"foobar") == 0x85944171F73967E8
