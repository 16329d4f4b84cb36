"""The accuracy of the example strategy `devicedp`, as device-dp.md records it.

Run ``python -m benchmarks.privacy.per_device``. It takes about a minute.
"""

import tempfile
from pathlib import Path
from runpy import run_path

import numpy as np
from numpy.typing import NDArray
from roost.client.digits import Split

from benchmarks.learning.mnist import deal, fetch

STRATEGY = Path(__file__).parents[2] / "examples/strategies/server/devicedp.py"
FLEETS, EPSILONS = (10, 100, 1000), (None, 8.0, 3.0, 1.0)
ROWS, ROUNDS, STEPS, LR, RUNS = 60, 10, 5, 0.5, 3


def add_bias(x: NDArray[np.float32]) -> NDArray[np.float32]:
    """Append a constant input."""
    return np.concatenate([x, np.ones((*x.shape[:-1], 1), np.float32)], axis=-1)


def measure_accuracy(shares: list[Split], test: Split, epsilon: float | None, run: int) -> float:
    """Train softmax regression, and return its test accuracy. None is plain FedAvg."""
    strategy = run_path(str(STRATEGY))["DeviceDp"](epsilon=epsilon or 1.0, rounds=ROUNDS)
    x = add_bias(np.stack([share.x for share in shares]))
    y = np.eye(10, dtype=np.float32)[np.stack([share.y for share in shares])]
    model = np.zeros(x.shape[-1] * 10)
    for number in range(ROUNDS):
        local = np.tile(model.reshape(-1, 10).astype(np.float32), (len(x), 1, 1))
        for _ in range(STEPS):
            logits = x @ local
            p = np.exp(logits - logits.max(axis=2, keepdims=True))
            local -= LR / ROWS * (x.transpose(0, 2, 1) @ (p / p.sum(axis=2, keepdims=True) - y))
        updates, seed = local.reshape(len(x), -1), run * ROUNDS + number
        model = strategy.combine(model, updates, rounds=seed) if epsilon else updates.mean(axis=0)
    return float(np.mean((add_bias(test.x) @ model.reshape(-1, 10)).argmax(axis=1) == test.y))


def main() -> None:
    """Print the rows of the table."""
    with tempfile.TemporaryDirectory() as folder:
        train, test = fetch(Path(folder))
    shares = deal(train, len(train) // ROWS, alike=True)
    for devices in FLEETS:
        cells = []
        for epsilon in EPSILONS:
            runs = range(RUNS if epsilon else 1)
            accuracies = [measure_accuracy(shares[:devices], test, epsilon, run) for run in runs]
            cells.append(f"{100 * np.mean(accuracies):.1f} %")
        print(f"| {devices:,} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
