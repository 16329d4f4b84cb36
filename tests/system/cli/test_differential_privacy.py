"""`--epsilon` on a running Roost: three devices with digits, and the training guest.

The devices are other processes, so their noise is secret. The mean of their noisy row counts has
a standard deviation of 12 rows at an epsilon of 3, and of 18 rows at 2. Within 7 deviations, the
count changes no branch of the calibration and no asserted epsilon or warning. It changes a noise
multiplier by at most 3%.
"""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from roost.client import connect
from roost.client.digits import Split, demo_partitions, write_xy
from roost.client.requests.differential_privacy import TooFewRowsWarning
from roost.site.ports import free_port
from roost.site.state_dir import StateDir
from roost.tables import import_table

from tests.support.cli import Roost, RunningRoost, up
from tests.support.tutorial import Page
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.slow]
ROOT = Path(__file__).parents[3]
PROPLETS = ["proplet-1", "proplet-2", "proplet-3"]
BINDING = "federated-learning.toml"
MANY = ("--hyperparams", '{"dataset": "many"}')


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningRoost]:
    """Each device has up to 300 digits, and 5,000 points on two sides of a line.

    Rows are held out from a noisy count of about 505, which is over 16 deviations above 300.
    """
    folder = tmp_path_factory.mktemp("up")
    state = StateDir.at(folder / "state")
    digits, _ = demo_partitions(len(PROPLETS), 0)
    for number, name in enumerate(PROPLETS):
        write_xy(state.mount(name, "train"), Split(digits[number].x[:300], digits[number].y[:300]))
        x = np.random.default_rng(number).normal(size=(5000, 4)).astype(np.float32)
        for mount in ("many", "guarded", "scarce"):
            write_xy(state.mount(name, mount), Split(x, (x[:, 0] > 0).astype(np.int64)))
        is_ill = np.random.default_rng(9).logistic(size=2000) < x[:2000, 0] - 1.6
        rows = [
            f"{a:.3f},{b:.3f},{ill:d}\n"
            for (a, b, *_), ill in zip(x, is_ill.tolist(), strict=False)
        ]
        (folder / "study.csv").write_text("".join(["age,bmi,ill\n", *rows]))
        import_table(folder / "study.csv", state.mount(name, "study"), "ill")
    (folder / "workloads").mkdir()
    (folder / "workloads" / BINDING).write_text((ROOT / "workloads" / BINDING).read_text())
    options = ["--proplets", 3, "--port", free_port(), "--workloads", folder / "workloads"]
    with up(state, *options, "--dashboard-port", "off") as ready:
        yield RunningRoost(state, ready)


def new_model(
    roost: Roost, site: RunningRoost, name: str, layers: str = "4,2"
) -> tuple[object, ...]:
    """Make a model, and return the options that train it."""
    assert not roost(
        "model", "init", "--arch", "mlp", "--layers", layers, "--model", name, *site.at
    ).code
    return "--model", name, *site.at


def check_spending(output: str, rounds: int, epsilon: float) -> None:
    """Assert that an experiment spends its epsilon on its rounds and any final evaluation."""
    spent = [float(value) for value in re.findall(r"(?m)^round .*, epsilon ([\d.]+)$", output)]
    assert (len(spent), spent) == (rounds, sorted(set(spent))), output
    [total] = map(float, re.findall(r"(?m)^experiment .* rounds, epsilon ([\d.]+)$", output))
    assert epsilon - 0.05 < total <= epsilon, output
    assert spent[-1] <= total, output
    assert (spent[-1] < total) == ("with 1 evaluation round" in output), output


def test_small_dataset_warns_and_spends_the_requested_epsilon(
    roost: Roost, site: RunningRoost
) -> None:
    """DP-010."""
    page = Page("../guides/privacy/differential-privacy.md")
    new_model(roost, site, "global_model", "64,16,10")
    done = roost(*shlex.split(page.commands["epsilon"])[1:], *site.at, merge=True)
    assert done.code == 0, done.out
    page.check("epsilon", done.out)
    assert "at most 95.3% of the time" in done.out
    assert "covers single rows" in done.out
    check_spending(done.out, rounds=5, epsilon=3)
    assert "while training" not in done.out
    again = roost("round", "start", "--epsilon", 3, *site.at)
    assert (again.code, "leaves nothing of 3" in again.err) == (2, True)
    with pytest.warns(TooFewRowsWarning, match="rows per device are too few"):
        connect(state=site.state.root).rounds.start(epsilon=1, model="fl/models/global_model_v0")


def test_secure_aggregation_trains_and_spent_epsilon_follows_the_model(
    roost: Roost, site: RunningRoost
) -> None:
    """A copy inherits the spent epsilon; a round without noise voids the guarantee (DP-011)."""
    order = ("experiment", "start", "--id", "e", "--rounds", 2, "--update-type", "sum", *MANY)
    on = new_model(roost, site, "summed")
    done = roost(*order, "--epsilon", 2, *on, "--json")
    end = done.json[-1]
    # The noisy accuracy is 0.99 with a standard deviation of 0.005, so the margin is 18 deviations.
    assert end["evaluation"]["accuracy"] > 0.9
    assert "warning" not in done.err
    assert 1.96 < end["privacy"]["epsilon"] <= 2
    assert "was started before" in roost(*order, "--epsilon", 2, *on).err
    assert "epsilon was 2.0 and is now 1.0" in roost(*order, "--epsilon", 1, *on).err
    assert "cannot be verified" in roost("round", "verify", "e:0002", *site.at).out
    rows = connect(state=site.state.root).experiments("e").rows()
    assert 1 < rows[0]["epsilon"] < rows[1]["epsilon"] < end["privacy"]["epsilon"]  # type: ignore[operator]
    roost("model", "pull", "latest", "--model", "summed", "-o", "m.safetensors", *site.at)
    roost("model", "push", "m.safetensors", "--model", "copy", *site.at)
    copy = ("round", "start", "--model", "copy", *MANY, *site.at)
    assert "leaves nothing of 1" in roost(*copy, "--epsilon", 1).err
    plain = roost(*copy, "--json")
    assert "privacy" not in plain.json[-1]
    assert "will have no privacy guarantee" in plain.err
    assert "trained without differential privacy" in roost(*copy, "--epsilon", 8).err


def test_imbalanced_table_trains_a_calibrated_model(roost: Roost, site: RunningRoost):
    """About a fifth of the rows are positive; the evaluation's cost is announced and itemized."""
    options = ("--dataset", "study", "--rounds", 2, "--update-type", "sum", "--epsilon", 3)
    done = roost("experiment", "start", *options, *site.at)
    assert done.code == 0, done.err
    pattern = r"best version.*\(majority class (\S+)\).*mean_probability (\S+) \(observed (\S+)\)"
    baseline, predicted, observed = map(float, re.findall(pattern, done.out)[0])
    # 20.7% of the held-out rows are positive. The noise has a standard deviation of 0.012 in that
    # share, and of 0.013 in the prediction, so each margin is 7 deviations.
    assert (baseline, observed) == pytest.approx((0.79, 0.21), abs=0.09)
    assert predicted == pytest.approx(0.21, abs=0.1)
    assert re.search(r"base model .* held out \(noisy\)", done.out)
    assert "clipped to 5.4" in done.err
    assert "MNIST" not in done.err
    assert re.search(r"training brings epsilon to 2\.\d+, and 1 evaluation round to [23]", done.err)
    assert re.search(r"epsilon spent: 2\.\d+ up to \S+_v2, \S+ with 1 evaluation round", done.out)
    check_spending(done.out, rounds=2, epsilon=3)


def test_device_budget_allows_an_equal_epsilon_and_rejects_more(
    roost: Roost, site: RunningRoost
) -> None:
    allow = ("data", "allow", "--on", "proplet-1", "--dataset", "guarded", "--epsilon", 3)
    assert roost(*allow, *site.at).code == 0
    order = ("--hyperparams", '{"dataset": "guarded"}', *new_model(roost, site, "guarded"))
    end = roost("experiment", "start", "--rounds", 2, "--epsilon", 3, *order, "--json").json[-1]
    assert (end["state"], end.get("message")) == ("completed", None)
    (counted,) = roost("data", "budget", *site.at, "--json").json
    assert counted["spent"] == pytest.approx(end["privacy"]["epsilon"], abs=0.011)
    more = roost("round", "start", "--epsilon", 3.1, *order)
    assert more.code == 1
    assert "budget" in more.err + more.out


def spent_on(roost, site, mount):
    rows = roost("data", "budget", *site.at, "--json").json
    return [row["spent"] for row in rows if row["mount"] == mount]


def test_a_request_over_budget_is_rejected_with_the_largest_epsilon(roost, site):
    """Nothing is spent, and the advice works with the final evaluation (BUDGET-024, COMPAT-004)."""
    client = connect(state=site.state.root)
    allow = ("data", "allow", "--on", "proplet-2", "--dataset", "scarce", "--epsilon", 3)
    assert roost(*allow, *site.at).code == 0
    # The device reconnects to announce new terms, and an experiment that starts meanwhile omits it.
    wait_until(lambda: "proplet-2, scarce: " in roost("device", "list", *site.at).err)
    model = new_model(roost, site, "scarce")
    start = ("experiment", "start", "--fresh", "--hyperparams", '{"dataset": "scarce"}', *model)
    assert roost(*start, "--rounds", 1, "--epsilon", 2).code == 0
    spent, rounds = spent_on(roost, site, "scarce"), len(client.rounds())
    # Two rounds do not fit; one would, but not with its evaluation.
    for count, epsilon in ((2, 3), (1, 2.6)):
        rejected = roost(*start, "--rounds", count, "--epsilon", epsilon)
        assert (rejected.code, "nothing was spent" in rejected.err) == (1, True)
    for typo in (("--strategy", "fedadamm"), ("-k", 4), ("--on", "proplet-2,attic")):
        assert roost(*start, "--epsilon", 1, *typo).code == 1
    assert (spent_on(roost, site, "scarce"), len(client.rounds())) == (spent, rounds)
    (largest,) = re.findall(r"use --epsilon ([\d.]+)", rejected.err)
    end = roost(*start, "--rounds", 2, "--epsilon", largest, "--json").json[-1]
    assert (end["state"], end.get("message"), "evaluation" in end) == ("completed", None, True)
    assert 2.95 < spent_on(roost, site, "scarce")[0] <= 3
    assert "nothing was spent" in roost(*start, "--epsilon", 3).err


def test_the_same_fresh_command_gets_the_same_noise(roost, site):
    """An earlier evaluation of version 0 is not charged to the new experiment (DP-012)."""
    client, model = connect(state=site.state.root), new_model(roost, site, "again")
    start = ("experiment", "start", "--fresh", "--rounds", 1, "--epsilon", 3, *MANY, *model)
    noises = [float(re.findall(r"noise multiplier ([\d.]+)", roost(*start).err)[0])]
    evaluate = {"measure_on": "held_out", "model_uri": "fl/models/again_v0", "epsilon": 2.5}
    list(
        client.rounds.watch(client.rounds.submit({**evaluate, "hyperparams": {"dataset": "many"}}))
    )
    noises.append(float(re.findall(r"noise multiplier ([\d.]+)", roost(*start).err)[0]))
    assert noises[1] == pytest.approx(noises[0], rel=0.1)


def test_epsilon_is_rejected_with_an_outdated_binding(roost: Roost, site: RunningRoost) -> None:
    """The old binding would let scripts train without noise (DP-001)."""
    file = site.state.root.parent / "workloads" / BINDING
    today = file.read_text()
    earlier = today.replace("{hyperparams.dp_sgd.input}", "model").replace('"hyperparams.dp', "#")
    order = ("round", "start", "--epsilon", 3, *MANY, *new_model(roost, site, "earlier"))
    try:
        file.write_text(earlier)
        assert roost("workload", "reload", *site.at).code == 0
        assert "would let devices train without noise" in roost(*order).err
    finally:
        file.write_text(today)
        roost("workload", "reload", *site.at)
