"""The guest's SCAFFOLD, beside the algorithm as its paper has it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pytest
from roost.client_wasm.reference import Layer

from .runner import IDS, Job, Run, mount, run, safetensors_model

if TYPE_CHECKING:
    from numpy.typing import NDArray

    Floats = NDArray[np.float64]

STEPS, LR = 5, 0.5
SETTINGS = {"epochs": STEPS, "lr": LR, "batch_size": 1000}


def train_corrected(
    gradient: Callable[[Floats], Floats],
    x: Floats,
    own: Floats,
    server: Floats,
    lr: float,
    steps: int,
) -> tuple[Floats, Floats]:
    """Return a device's new numbers and control (Karimireddy et al. 2020, option II)."""
    y = x
    for _ in range(steps):
        y = y - lr * (gradient(y) - own + server)
    return y, own - server + (x - y) / (steps * lr)


@pytest.mark.parametrize(("server", "moved"), [(0.0, (0.05, 0.1)), (0.1, (0.04, 0.09))])
def test_reference_scaffold_matches_published_values(
    server: float, moved: tuple[float, float]
) -> None:
    """The values come from pfl-research's test of a linear model with mean absolute error."""
    x, target = np.array([[1.0, 0], [0, 2]]), np.array([[4.0, 6], [8, 12]])
    before = np.array([[2.0, 4], [3, 5]])
    none = np.zeros_like(before)
    after, _ = train_corrected(
        lambda w: x.T @ np.sign(x @ w - target) / 2, before, none, none + server, 0.1, 1
    )
    np.testing.assert_allclose(after - before, np.repeat(moved, 2).reshape(2, 2))


class Device:
    """One with data of its own kind: mostly one label."""

    def __init__(self, folder: Path, number: int) -> None:
        random = np.random.default_rng(number)
        self.keep = folder / str(number)
        self.keep.mkdir()
        self.y = np.where(random.random(40) < 0.8, number, random.integers(0, 3, 40))
        self.x = (random.normal(size=(40, 6)) + np.eye(3, 6)[self.y]).astype("<f4")

    def gradient(self, w: Floats) -> Floats:
        """Of the mean cross-entropy, where the last column of `w` is the bias."""
        x = np.hstack([self.x, np.ones((len(self.x), 1))])
        p = np.exp(x @ w.T)
        p /= p.sum(axis=1, keepdims=True)
        p[np.arange(len(x)), self.y] -= 1
        found: Floats = p.T @ x / len(x)
        return found

    def train(self, w: Floats, version: int, *, keep: bool = True, **more: Any) -> Run:
        """Let the guest train."""
        env = {**IDS, "MODEL_URI": f"fl/models/m_v{version}"}
        model = safetensors_model([Layer(w[:, :-1], w[:, -1])])
        folder = self.keep if keep else None
        return run(Job(model, mount(self.x, self.y), {**SETTINGS, **more}, env=env, keep=folder))


def numbers(update: Run) -> Floats:
    """Return the parameters of an update in one matrix."""
    [layer] = update.layers
    return np.hstack([layer.weight, layer.bias[:, None]])


def test_guest_matches_reference_scaffold(tmp_path: Path) -> None:
    """The guest derives the server control variate from the change of the global model."""
    devices = [Device(tmp_path, number) for number in range(3)]
    start = np.random.default_rng(9).normal(size=(3, 7)).astype("<f4").astype(float)
    found, right, server = start, start, np.zeros_like(start)
    own = [np.zeros_like(start) for _ in devices]
    for version in range(5):
        found = np.mean(
            [numbers(each.train(found, version, scaffold=1)) for each in devices], axis=0
        )
        made = [
            train_corrected(each.gradient, right, control, server, LR, STEPS)
            for each, control in zip(devices, own, strict=True)
        ]
        right = np.mean([y for y, _ in made], axis=0)
        server = server + np.mean(
            [new - old for (_, new), old in zip(made, own, strict=True)], axis=0
        )
        own = [new for _, new in made]
        np.testing.assert_allclose(found, right, atol=1e-4)
    assert np.abs(found - start).max() > 0.1


def test_scaffold_without_usable_history_equals_plain_training(tmp_path: Path) -> None:
    """Covers the first round, a missing `/keep`, an unused update and a rollback."""
    device, w = Device(tmp_path, 1), np.ones((3, 7))
    plain = device.train(w, 3)
    assert not list(device.keep.iterdir())
    assert device.train(w, 3, keep=False, scaffold=1).files == plain.files
    for version in (3, 3):
        assert device.train(w, version, scaffold=1).files == plain.files
    again, after = device.train(w, 5), device.train(w, 5, scaffold=1)
    assert after.files == again.files, "the model is what it was before"
    moved = device.train(w + 0.1, 6, scaffold=1)
    assert moved.files != device.train(w + 0.1, 6).files
