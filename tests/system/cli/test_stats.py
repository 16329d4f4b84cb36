"""`roost stats` on the proplets of `roost up`: models, results per device and privacy budgets."""

import pytest
from roost.client import connect
from roost.client.mqtt.connection import list_retained
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE
from roost.site.state_dir import StateDir

from tests.stats.fleet import clinics, pool, write_csv
from tests.support.cli import RunningRoost, up
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

DEVICES = ("proplet-1", "proplet-2", "proplet-3")


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    state = StateDir.at(tmp_path_factory.mktemp("stats") / "state")
    with up(state, "--proplets", 3, "--port", free_port()) as ready:
        yield RunningRoost(state, ready)


@pytest.fixture
def run(fleet, roost):
    def run(*args):
        answer = roost(*args, *fleet.at, "--json")
        assert answer.code == 0, answer.out + answer.err
        return answer.json[-1]

    return run


def prepare(run, fleet, tmp_path, mount, *terms):
    """Import a table on each device, allow statistics on any terms, and wait until that shows."""
    for device, site in zip(DEVICES, clinics(), strict=True):
        file = write_csv(tmp_path / "t.csv", {name: site[name] for name in ("age", "sex", "died")})
        run("data", "import", file, "--label", "died", "--on", device, "--dataset", mount)
        if terms:
            run("stats", "allow", "--dataset", mount, "--on", device, *terms)
    fields = ["mounts", *(["policies"] if terms else []), *(["budgets"] * ("--epsilon" in terms))]
    with connect(state=fleet.state.root).wire() as wire:
        wait_until(
            lambda: all(
                mount in (getattr(presence, field) or ())
                for presence in list_retained(wire, PRESENCE, Presence)
                for field in fields
            ),
            f"every presence lists {mount} in {fields}",
        )


def test_roc_evaluates_a_published_model(run, fleet, tmp_path):
    prepare(run, fleet, tmp_path, "open")
    run("model", "init", "--table", tmp_path / "t.csv", "--label", "died", "--model", "open")
    (summary,) = run("stats", "roc", "--dataset", "open", "--all-rows")["tables"]["summary"]
    assert (summary["n"], summary["positives"]) == (660, pool(clinics())["died"].sum())


@pytest.mark.extra
def test_cox_takes_an_r_formula_and_the_variance_options(run, fleet, tmp_path):
    prepare(run, fleet, tmp_path, "cohort", "--min-subset", 5)
    formula = "Surv(age / 2, age, died) ~ as.factor(sex) + strata(cut(age, c(0, 60, Inf)))"
    options = ["--weights", "100 / age", "--standard-errors", "robust", "--test-hazards"]
    result = run("stats", "cox", formula, "--dataset", "cohort", *options)
    assert [row["term"] for row in result["tables"]["proportional_hazards"]] == ["C(sex)", "GLOBAL"]
    assert (
        result["details"].items() >= {"weights": "100 / age", "standard_errors": "robust"}.items()
    )


def test_per_device_histogram_reports_each_device_count(run, fleet, tmp_path):
    prepare(run, fleet, tmp_path, "shared", "--per-device")
    result = run(
        "stats", "histogram", "age", "--dataset", "shared", "--bins", "0,200", "--per-device"
    )
    counts = {row["device"]: row["count"] for row in result["tables"]["bins"]}
    assert counts == dict(zip(DEVICES, (300, 220, 140), strict=True))


def test_noise_is_charged_to_the_budget(run, roost, fleet, tmp_path):
    """STAT-066."""
    prepare(run, fleet, tmp_path, "private", "--epsilon", 3)
    describe = ["stats", "describe", "--dataset", "private", "--bounds", "age=0:100"]
    assert "add --epsilon" in roost(*describe, *fleet.at).err
    (age,) = run(*describe, "--levels", "sex=f,m", "--epsilon", 2)["tables"]["numeric"]
    # `noise` is the standard deviation, and 7 deviations are exceeded once in 10^11 runs.
    assert abs(age["mean"] - pool(clinics())["age"].mean()) < 7 * age["noise"]
    budget = run("data", "budget", "--dataset", "private", "--on", "proplet-2")
    assert budget["spent"] == pytest.approx(2, abs=0.02)
