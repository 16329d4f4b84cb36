"""The best version and the notice of a classifier that predicts only the majority class."""

from dataclasses import replace
from itertools import combinations

import pytest
from roost.coordinator.core.effects import Average, FetchModel
from roost.coordinator.core.events import RollbackRequested
from roost.coordinator.core.experiment.results import initial_results
from roost.protocol.round.formats.model_label import has_same_content
from roost.protocol.round.messages import ExperimentStart, ModelLine, Rollback

from tests.coordinator.core.test_pooling import run_experiment
from tests.coordinator.core.test_promotion import start_site
from tests.coordinator.world import BASE, IMAGE, World, version

LOSSES = [0.7, 0.10, 0.08, 0.09]


def finish(share, accuracies=None, extra=None, **fields):
    def reply(version, _):
        accuracy = accuracies[version] if accuracies else max(share, 1 - share)
        means = {"accuracy": accuracy, "loss": LOSSES[version], "positive_label_share": share}
        return means | (extra or {}), {}

    return run_experiment(reply, rounds=3, **fields).experiment("e")


def advice(state):
    return [notice.text for notice in state.notices if notice.code == "majority_class"]


@pytest.mark.parametrize("share", [0.02, 0.98])
def test_a_rare_outcome_is_ranked_by_loss(share):
    """With a rare class the objective is the loss, so one lucky row does not decide (EXP-028)."""
    result = finish(share, [0.5, 0.99, 0.98, 0.98]).result
    assert (result.objective, result.best.round) == ("min:loss", 2)


@pytest.mark.parametrize("fields", [{"objective": "max:accuracy"}, {"until": {"target": 0.999}}])
def test_a_requested_accuracy_stays_the_objective(fields):
    result = finish(0.02, [0.5, 0.99, 0.98, 0.98], **fields).result
    assert (result.objective, result.best.round) == ("max:accuracy", 1)


@pytest.mark.parametrize(
    ("shares", "expected"),
    [([0.5, 0.5, 0.1, 0.5], ("max:accuracy", 1)), ([0.1, 0.5, 0.5, 0.5], ("min:loss", 2))],
)
def test_only_the_first_evaluation_decides_the_objective(shares, expected):
    """The first label share fixes the objective for the whole experiment (EXP-028).

    A later round may sample devices with skewed labels.
    """

    def reply(version, _):
        means = {"accuracy": [0.6, 0.99, 0.98, 0.98][version], "loss": LOSSES[version]}
        return means | {"positive_label_share": shares[version]}, {}

    result = run_experiment(reply, rounds=3).experiment("e").result
    assert (result.objective, result.best.round) == expected


def test_a_script_keeps_the_default_objective():
    """A program's experiment never switches to the loss because of a rare class (EXP-028)."""
    request = ExperimentStart(
        experiment_id="e",
        model_uri=BASE,
        task_wasm_image=IMAGE,
        rounds=1,
        participants=("a",),
        k_of_n=1,
    )
    assert initial_results(request).may_prefer_loss
    script = request.model_copy(update={"task_wasm_image": "program:train"})
    assert not initial_results(script).may_prefer_loss


@pytest.mark.parametrize(
    ("fields", "outcome"), [({}, "rejected"), ({"until": {"target": 0.999}}, "promoted")]
)
def test_a_promotion_uses_the_experiments_objective(fields, outcome):
    """With a rare class the loss decides, unless the request sets a target (EXP-028).

    The candidate has the better accuracy and the worse loss.
    """
    site = start_site(test_on="lab", **fields)
    while site.decision is None:
        start = site.starts.get(site.experiment("e").current_round)
        number = int(start.model_uri[-1]) if start else 0
        scores = {"accuracy": 0.98 + number / 100, "loss": 0.1 + number / 100}
        site.step(lab=scores | {"positive_label_share": 0.02})
    assert site.decision.outcome == outcome


def test_versions_without_a_verdict_are_ranked_by_accuracy():
    """Stored versions without an objective ignore a rare class (MODEL-022).

    Their best version stays the one that an earlier release selected.
    """
    scores = [{"accuracy": 0.99, "loss": 0.2}, {"accuracy": 0.98, "loss": 0.1}]
    versions = tuple(
        version(n).model_copy(update={"evaluation": score | {"positive_label_share": 0.02}})
        for n, score in enumerate(scores)
    )
    line = ModelLine(latest=1, versions=versions)
    assert (line.objective, line.best.version) == ("max:accuracy", 0)


def test_the_loss_breaks_ties_at_the_majority_share():
    result = finish(0.25).result
    assert (result.objective, result.best.round) == ("max:accuracy", 2)
    assert finish(0.25, [0.9] * 4).result.best.round == 3


def test_a_model_that_predicts_only_the_majority_class_gets_advice():
    """The notice suggests a threshold if it has probabilities, and cites the AUC (NOTICE-007)."""
    (text,) = advice(finish(0.02, extra={"mean_probability": 0.02}))
    assert "only the majority class (0.98)" in text
    assert "`roost model configure global_model@2 --positive" in text
    assert "--positive CLASS --threshold 0.02`, where CLASS is the rarer class" in text
    (text,) = advice(finish(0.02, extra={"mean_probability": 0.02, "auc": 0.8}))
    assert "rank the samples: its AUC is 0.8." in text
    (text,) = advice(finish(0.02))
    assert "configure" not in text
    assert not advice(finish(0.02, [0.99] * 4))


def test_a_useless_model_of_balanced_classes_is_not_called_usual():
    """With balanced classes, the notice suggests checking the inputs and training (NOTICE-007)."""
    (text,) = advice(finish(0.48, extra={"mean_probability": 0.48}))
    assert text.endswith("Check the inputs, and train longer or with another learning rate")


def derived(number, publish_id, parent, **fields):
    return version(number, publish_id=publish_id, **fields).model_copy(update={"parent": parent})


@pytest.mark.parametrize("evicted", [(), (0,), (0, 1)])
def test_content_includes_the_configuration(evicted):
    """A configured copy differs from its source, even after rollbacks or evictions (MODEL-040)."""
    versions = [
        version(0),
        derived(1, "configure-a", 0),
        derived(2, "rollback:a", 1),
        derived(3, "rollback:b", 0),
        derived(4, "rollback:c", 1),
        derived(5, "configure-b", 4),
        derived(6, "e:0001", 5, digest="33" * 32),
    ]
    line = ModelLine(latest=6, versions=tuple(v for v in versions if v.version not in evicted))
    same = {
        (a.version, b.version)
        for a, b in combinations(line.versions, 2)
        if has_same_content(line, a, b)
    }
    assert same == {pair for pair in [(0, 3), (1, 2), (1, 4), (2, 4)] if pair[0] not in evicted}


def test_round_of_an_experiment_named_configure_is_not_a_configured_copy():
    """A round's id that starts with `configure-` does not make its content differ (MODEL-122)."""
    versions = version(0), derived(1, "configure-lr:0001", 0)
    assert has_same_content(ModelLine(latest=1, versions=versions), *versions)


@pytest.mark.parametrize(("number", "is_needed"), [(0, True), (1, False)])
def test_a_rollback_undoes_a_configuration(number, is_needed):
    """Restoring a configured copy's source is needed although the tensors are equal (MODEL-040)."""
    world = World()
    world.connect()
    world.index()
    world.versions.append(derived(1, "configure-a", 0))
    world.index()
    world.handle(RollbackRequested(world.now, Rollback(version=number)))
    assert bool(world.effects_of(FetchModel)) is is_needed


def test_a_configured_version_is_not_confused_with_its_cached_source():
    """Aggregation and rollback identify a version by its file's digest (MODEL-122).

    A configured version has the same tensors as its source, but the source lacks the threshold.
    """
    world = World()
    world.connect()
    world.index()
    configured = version(1, publish_id="configure-1").model_copy(update={"sha256": "22" * 32})
    world.versions.append(configured)
    world.open(model_uri=configured.topic)
    for name in "ab":
        world.deliver_update(replace(world.make_update(name), base_model_uri=configured.topic))
    assert world.effects_of(Average)[-1].base_sha256 == configured.sha256
    world.handle(RollbackRequested(world.now, Rollback(version=1)))
    assert world.effects_of(FetchModel)[-1].sha256 == configured.sha256
