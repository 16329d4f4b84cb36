"""The demo's training as a script whose steps take a set time, on any machine and at any load."""

import time

import numpy as np
import roost.train as fl
from roost.client.demo import LAYERS
from roost.modeling.architectures import init_mlp

NAMES = ("layers.0.weight", "layers.0.bias", "layers.1.weight", "layers.1.bias")
model = {name: array.copy() for name, array in init_mlp(LAYERS, 0).items()}
folder = fl.data_folder("train")
x, y = np.load(folder / "x.npy"), np.load(folder / "y.npy")


class Shuffled:
    """Batches that are reshuffled on every pass."""

    def __iter__(self) -> object:
        """Yield each batch's row indices."""
        count = -(-len(y) // fl.settings["batch_size"])
        return iter(np.array_split(np.random.permutation(len(y)), count))  # noqa: NPY002 - seeded


for settings in fl.rounds(model, samples=len(y)):
    w, b, v, c = parameters = [model[name] for name in NAMES]
    velocities = [np.zeros_like(tensor) for tensor in parameters]
    due = time.monotonic()
    for rows in fl.batches(Shuffled(), epochs=settings["epochs"]):
        hidden = np.maximum(x[rows] @ w.T + b, 0)
        scores = hidden @ v.T + c
        wrong = np.exp(scores - scores.max(axis=1, keepdims=True))
        wrong /= wrong.sum(axis=1, keepdims=True)
        wrong[np.arange(len(rows)), y[rows]] -= 1
        wrong /= len(rows)
        lower = (wrong @ v) * (hidden > 0)
        gradients = (lower.T @ x[rows], lower.sum(axis=0), wrong.T @ hidden, wrong.sum(axis=0))
        for parameter, velocity, gradient in zip(parameters, velocities, gradients, strict=True):
            velocity[...] = settings["momentum"] * velocity + gradient
            parameter[...] -= settings["lr"] * velocity
        due += settings["step_s"]
        time.sleep(max(0.0, due - time.monotonic()))
