"""Convergence of aggregation strategies on non-IID data, and their robustness to attacks.

Twelve devices train a 64-32-10 MLP on handwritten digits in NumPy. The coordinator's aggregation
code runs in process, without a broker. Attackers train on flipped labels, send their negated
update (signs flipped), or train on flipped labels and scale the update by ten.
"""

import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import numpy as np
from roost.client.digits import Split, load_digits, partition_non_iid, split_off_test
from roost.client.formatting.chart import draw
from roost.coordinator.adapters.model_cache import ModelCache
from roost.coordinator.core.aggregation.strategy_loader import load
from roost.modeling.architectures import accuracy, init_mlp
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model

METHOD: Final = (
    "Aggregation strategies on 12 devices with the demo's digits; means of three seeds. The "
    "non-IID rows (Dirichlet alpha 0.1) give the rounds to 90% test accuracy, with all devices "
    "or a sample in each round. The remaining rows test robust aggregation: accuracy after 30 "
    "rounds with three malicious devices (alpha 1; [plot](attacks.svg))."
)
PICTURE: Final = Path(__file__).parents[1] / "attacks.svg"
DEVICES: Final = 12
ATTACKERS: Final = 3
ROUNDS: Final = 30
SEEDS: Final = (1, 2, 3)
TARGET: Final = 0.9
SETTINGS: Final[dict[str, dict[str, float]]] = {
    "fednova": {"batch_size": 10},
    "trimmedmean": {"trim": 0.25},
    "multikrum": {"attackers": ATTACKERS},
}
SCAFFOLD: Final = "fedavg with scaffold"
FAST: Final = ("fedavg", SCAFFOLD, "fedavgm", "fedadam", "fedyogi", "fedadagrad", "fednova")
SOME: Final = ("fedavg", SCAFFOLD, "fedavgm")
INVITED: Final = 4
ROBUST: Final = ("fedavg", "normclip", "median", "trimmedmean", "multikrum")
Tensors = dict[str, Any]


@dataclass(frozen=True)
class Scenario:
    """A data distribution and an attack.

    Attributes:
        alpha: The Dirichlet concentration; smaller is more non-IID.
        flips: Whether attackers flip labels: 0 to 9, 1 to 8, and so on.
        scale: The factor by which attackers scale their update.
        invited: The number of participants per round.
    """

    alpha: float = 1.0
    flips: bool = False
    scale: float = 1.0
    invited: int = DEVICES


ATTACKS: Final = {
    "no attack": Scenario(),
    "labels flipped": Scenario(flips=True),
    "signs flipped": Scenario(scale=-1),
    "labels flipped, scaled by 10": Scenario(flips=True, scale=10),
}


def measure() -> list[dict[str, Any]]:
    """Return the rows, and draw the attacks by round."""
    rounds, some = rounds_of(FAST, DEVICES), rounds_of(SOME, INVITED)
    curves = {
        attack: {name: curve(name, each) for name in ROBUST} for attack, each in ATTACKS.items()
    }
    PICTURE.write_text(picture(curves))
    return [
        *(
            row(f"non-IID: {name}", value, rounds["fedavg"], "rounds")
            for name, value in rounds.items()
        ),
        *(
            row(f"non-IID, {INVITED} per round: {name}", value, some["fedavg"], "rounds")
            for name, value in some.items()
        ),
        *(
            row(f"{attack}: {name}", 100 * values[-1], 100 * lines["fedavg"][-1], "%")
            for attack, lines in curves.items()
            for name, values in lines.items()
        ),
    ]


def picture(curves: Mapping[str, Mapping[str, Any]]) -> str:
    """Return a chart of the strategies' accuracies for each attack, two by two."""
    across, down = 680, 400
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{2 * across}" height="{2 * down}">']
    parts.append('<rect width="100%" height="100%" fill="white"/>')
    for at, (attack, lines) in enumerate(curves.items()):
        chart = draw(attack, {name: [[*enumerate(each, 1)]] for name, each in lines.items()})
        parts.append(f'<g transform="translate({at % 2 * across} {at // 2 * down})">{chart}</g>')
    return "\n".join([*parts, "</svg>", ""])


def rounds_of(strategies: tuple[str, ...], invited: int) -> dict[str, int]:
    """Return how many rounds each strategy takes to the target."""
    scenario = Scenario(alpha=0.1, invited=invited)
    return {name: int(np.argmax(curve(name, scenario) >= TARGET)) + 1 for name in strategies}


def row(what: str, value: float, peer: float, unit: str) -> dict[str, Any]:
    """Return a row of the table; it has no target."""
    return {
        "row": what,
        "value": value,
        "unit": unit,
        "peer": "fedavg",
        "peer_value": peer,
        "ratio": value / peer,
        "budget": "–",
        "met": True,
    }


def curve(strategy: str, scenario: Scenario) -> Any:
    """Return the accuracy after each round, the mean of all seeds."""
    return np.mean([[*learn(strategy, scenario, seed)] for seed in SEEDS], axis=0)


def learn(strategy: str, scenario: Scenario, seed: int) -> Iterator[float]:
    """Run rounds, and yield the accuracy after each."""
    train, test = split_off_test(load_digits(), seed)
    shares = partition_non_iid(train, DEVICES, seed, alpha=scenario.alpha, at_least=10)
    by = load(strategy.partition(" ")[0], SETTINGS.get(strategy))
    drifts = [Drift(corrected=strategy == SCAFFOLD) for _ in shares]
    model = encode_safetensors(init_mlp((64, 32, 10), seed), {})
    rng = np.random.default_rng(seed)
    with tempfile.TemporaryDirectory() as name:
        models = ModelCache(Path(name, "models"))
        updates = [Path(name, f"u{number}") for number in range(DEVICES)]
        at = digest(parse_model(model).tensors)
        models.path(at).write_bytes(model)
        for version in range(ROUNDS):
            base = parse_model(models.path(at).read_bytes()).tensors
            invited: Sequence[int] = range(DEVICES)
            if scenario.invited < DEVICES:
                invited = sorted(rng.choice(DEVICES, scenario.invited, replace=False))
            for number in invited:
                behavior = scenario if number < ATTACKERS else Scenario()
                drifts[number].version = version
                made = update(base, shares[number], rng, behavior, drifts[number])
                updates[number].write_bytes(encode_safetensors(made, {}))
            weights = [len(shares[number]) for number in invited]
            at = models.aggregate(
                at, [updates[number] for number in invited], weights, "r", by
            ).digest
            yield accuracy(parse_model(models.path(at).read_bytes()).tensors, test.x, test.y)


@dataclass
class Drift:
    """A device's SCAFFOLD state for correcting client drift, as in the training guest.

    Attributes:
        corrected: Whether SCAFFOLD is enabled.
        before: The base model of the device's last round.
        alone: The device's uncorrected step in that round.
        since: The version of `before`.
        version: The current model version.
    """

    corrected: bool
    before: Tensors = field(default_factory=dict)
    alone: Tensors = field(default_factory=dict)
    since: int = 0
    version: int = 0

    def of(self, base: Tensors) -> Tensors:
        """Return the correction for the next local training."""
        if not self.corrected or not self.before:
            return {name: np.float32(0) for name in base}
        rounds = self.version - self.since
        return {name: (self.before[name] - base[name]) / rounds - self.alone[name] for name in base}


def update(
    base: Tensors, own: Split, rng: np.random.Generator, scenario: Scenario, drift: Drift
) -> Tensors:
    """Return a device's update."""
    back = drift.of(base)
    made = trained(base, Split(own.x, 9 - own.y) if scenario.flips else own, rng, back)
    drift.before, drift.since = base, drift.version
    drift.alone = {name: base[name] - made[name] - back[name] for name in base}
    return {name: base[name] + scenario.scale * (made[name] - base[name]) for name in base}


def trained(base: Tensors, own: Split, rng: np.random.Generator, back: Tensors) -> Tensors:
    """Train for two epochs in batches of ten, with a learning rate of 0.1.

    Args:
        base: The round's model.
        own: The device's data.
        rng: Shuffles the batches.
        back: The total drift correction, spread over all steps.
    """
    each = {name: far / (2 * -(-len(own) // 10)) for name, far in back.items()}
    w, v = base["layers.0.weight"].copy(), base["layers.1.weight"].copy()
    b, c = base["layers.0.bias"].copy(), base["layers.1.bias"].copy()
    for _ in range(2):
        for rows in np.array_split(rng.permutation(len(own)), -(-len(own) // 10)):
            x, y = own.x[rows], own.y[rows]
            hidden = np.maximum(x @ w.T + b, 0)
            scores = hidden @ v.T + c
            wrong = np.exp(scores - scores.max(axis=1, keepdims=True))
            wrong /= wrong.sum(axis=1, keepdims=True)
            wrong[np.arange(len(y)), y] -= 1
            wrong *= 0.1 / len(y)
            lower = (wrong @ v) * (hidden > 0)
            v -= wrong.T @ hidden + each["layers.1.weight"]
            c -= wrong.sum(axis=0) + each["layers.1.bias"]
            w -= lower.T @ x + each["layers.0.weight"]
            b -= lower.sum(axis=0) + each["layers.0.bias"]
    return {
        "layers.0.weight": w, "layers.0.bias": b, "layers.1.weight": v, "layers.1.bias": c,
    }  # fmt: skip
