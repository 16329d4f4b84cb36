"""A room's first night has one class; the day adds another, with and without a user's help."""

import json
from pathlib import Path

import numpy as np
import pytest
from roost.client import connect
from roost.tables import import_table

from tests.support.waiting import wait_until

from .test_privacy_canaries import DEVICES, fleet

__all__ = ["fleet"]

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
TREES = ("--arch", "trees", "--hyperparams", '{"trees": 2}')
LUX = {"no": 0, "yes": 450, "party": 1000}


def give(fleet, mount, devices=DEVICES, **counts):
    for seed, device in enumerate(devices):
        rng = np.random.default_rng(seed)
        kinds = rng.permutation([kind for kind, count in counts.items() for _ in range(count)])
        rows = (f"{LUX[k] * rng.uniform(0.8, 1.2):.1f},{rng.normal(20):.2f},{k}\n" for k in kinds)
        Path("t.csv").write_text("lux,warmth,occupied\n" + "".join(rows))
        import_table(Path("t.csv"), fleet.state.mount(device, mount), "occupied")


def classes_in_production(client, name):
    schema = client.models.pull("production", name).metadata["schema"]
    return json.loads(schema)["output"]["classes"]


def test_a_scheduled_experiment_learns_the_second_class_unattended(fleet, roost):
    """TABLE-073, TABLE-076, EXP-075."""
    client = connect(state=fleet.state.root)
    give(fleet, "room", no=600)
    # The seeds follow from the ID, so a fixed ID makes the accuracy reproducible.
    night = client.experiments.start("night", data="room", promote=True, at="* * * * *", rounds=3)
    wait_until(lambda: night.state().promotion)
    assert "trained on only one class" in night.state().promotion.text
    assert roost("model", "promote", "1", "--model", "room", *fleet.at).code == 0
    give(fleet, "room", no=600, yes=300)
    wait_until(lambda: night.state().promotion.outcome != "single_class")
    state = night.state()
    assert (state.promotion.outcome, state.rounds_failed) == ("promoted", None)
    new, old = state.promotion.evidence.candidate, state.promotion.evidence.incumbent
    assert new.samples == old.samples
    assert any("adds the class yes and rescales lux" in notice.text for notice in state.notices)
    assert classes_in_production(client, "room") == ["no", "yes"]
    assert client.models.pull("production", "room").version.evaluation["accuracy"] > 0.95
    night.stop()


@pytest.mark.parametrize("options", [(), ("--on", ",".join(DEVICES)), TREES])
def test_an_experiment_starts_with_a_class_that_one_device_has(fleet, roost, options):
    """TABLE-071."""
    name = f"hall{len(''.join(options))}"
    start = ("experiment", "start", "--dataset", name, "--promote", *options, *fleet.at)
    give(fleet, name, no=300, yes=300)
    assert roost(*start, "--rounds", 1).code == 0
    give(fleet, name, DEVICES[:1], no=300, yes=300, party=300)
    models = connect(state=fleet.state.root).models
    versions = len(models()[name])
    refused = roost(*start, "--rounds", 1, "--objective", "best")
    assert ("objective" in refused.err, len(models()[name])) == (True, versions), refused
    result = roost(*start, "--rounds", 1 if "trees" in options else 5)
    assert (result.code, "adds the class party" in result.err) == (0, True), result
    assert classes_in_production(connect(state=fleet.state.root), name) == ["no", "party", "yes"]


@pytest.mark.parametrize("options", [("--update-type", "sum"), ("--epsilon", 8)])
def test_a_private_experiment_needs_the_manual_step(fleet, roost, options):
    """TABLE-074."""
    name = f"ward{len(options[0])}"
    start = ("experiment", "start", "--dataset", name, "--rounds", 1, *options, *fleet.at)
    give(fleet, name, no=300, yes=300)
    assert roost(*start).code == 0
    give(fleet, name, no=300, yes=300, party=300)
    refused = roost(*start)
    assert (refused.code, "party" in refused.err) == (1, False)
    assert "`roost model extend`" in refused.err
    extended = roost("model", "extend", "--model", name, "--class", "party", *fleet.at)
    assert "which extends version 1" in extended.out, extended
    result = roost(*start, *(("--epsilon", 16) if "--epsilon" in options else ()))
    assert result.code == 0, result
    repeated = roost("model", "extend", "--model", name, "--class", "Party", *fleet.at)
    assert "already has the classes no, party, yes" in repeated.err
