"""Pooled scores and totals, the limit on metrics, and the notices about both."""

import math
from dataclasses import replace

import numpy as np
import pytest
from roost.chassis.effects import Publish
from roost.client.formatting.notices import NoticePrinter
from roost.coordinator.core.effects import PublishModel
from roost.coordinator.core.events import EvaluationArrived
from roost.protocol.round.formats.secure_aggregation_extension import (
    SUM_VALUES,
    SecureTotalExtension,
)
from roost.protocol.round.messages import EvaluationStart, UpdateType
from roost.protocol.round.pooled_metrics import TOTALS, PooledValues, parse_pooled
from roost.protocol.round.result_table import LOCAL_BASELINE

from tests.coordinator.core import test_experiments
from tests.coordinator.core.test_promotion import start_site
from tests.coordinator.core.test_result_table import requests, scores, sites, start_experiment
from tests.coordinator.core.test_secure_aggregation import PARTICIPANTS, world_with_open_round
from tests.coordinator.core.test_sum_encoding import finish_sum
from tests.coordinator.world import World


def values(kind, *numbers):
    return PooledValues.of(kind, np.array(numbers[0] if kind == "total" else numbers, float))


def close_round(*devices, means=None):
    world = World()
    world.open(k=len(devices))
    for name, pooled in zip("abc", devices, strict=False):
        evaluation = {"num_samples": 100, **(means or {})}
        world.deliver_update(replace(world.make_update(name), evaluation=evaluation, pooled=pooled))
    return world


def run_experiment(reply, **fields):
    """Run an experiment in which `reply(version, device)` returns means and pooled values."""
    world = start_experiment(**fields)
    while (start := requests(world)[-1]).round_id not in world.rounds():
        world.submit_start(start)
        is_local = bool(getattr(start, "local_hyperparams", None))
        for device in start.participants:
            means, pooled = reply(int(start.model_uri.rpartition("_v")[2]), device)
            means = {**means, "num_samples": 100, **({LOCAL_BASELINE: 1} if is_local else {})}
            if isinstance(start, EvaluationStart):
                event = EvaluationArrived(world.now, start.round_id, device, means, pooled=pooled)
                world.handle(event)
                continue
            update = replace(world.make_update(device, start.round_id), num_samples=1, metrics={})
            world.deliver_update(
                replace(update, base_model_uri=start.model_uri, evaluation=means, pooled=pooled)
            )
    return world


def texts(report):
    return " | ".join(notice.text for notice in report.notices if notice.code == "metrics")


def test_counts_are_published_only_as_totals():
    """No message or record reveals one device's counts (ROUND-160, ROUND-161, ROUND-162)."""
    world = close_round(
        {
            "f1": values("ratio", 90, 100),
            "tp": values("total", 40731),
            "m": values("total", [1, 2]),
        },
        {"f1": values("ratio", 0, 2), "tp": values("total", 1000), "m": values("total", [3, 4])},
    )
    outcome = world.outcome()
    assert outcome.base_evaluation == {"f1": 90 / 102, "tp": 41731, "num_samples": 200}
    assert (outcome.pooled, outcome.totals) == (("f1", "tp"), {"m": [4, 6], "tp": 41731})
    assert texts(outcome).startswith("pooled over all samples: f1, tp")
    assert not any(b"40731" in message.payload for message in world.effects_of(Publish))
    assert not any(p.pooled for p in world.participants().values())


def test_a_failed_round_deletes_each_devices_values():
    """A device's pooled values are not retained once its round has failed (ROUND-160)."""
    world = World()
    world.open(k=2)
    world.deliver_update(replace(world.make_update("a"), pooled={"tp": values("total", 45)}))
    assert world.participants()["a"].pooled
    world.advance_time(3600)
    assert world.round().status == "failed"
    assert not any(p.pooled for p in world.participants().values())


def test_one_devices_counts_are_withheld():
    """A total from a single device is withheld with a notice, but a score is shown (ROUND-161)."""
    outcome = close_round({"tp": values("total", 45), "rmse": values("root", 8, 2)}).outcome()
    assert (outcome.base_evaluation, outcome.totals) == ({"rmse": 2, "num_samples": 100}, None)
    assert "withheld the total of tp" in texts(outcome)


@pytest.mark.parametrize(
    ("first", "second", "reason"),
    [
        (values("ratio", 1, 2), None, "every device that evaluates must report it"),
        (None, values("ratio", 1, 2), "every device"),
        (values("total", [1]), values("total", [1, 2]), "every device"),
        (values("ratio", 0, 0), values("ratio", 0, 0), "it is undefined"),
        (values("macro", [1], [2]), values("macro", [1], [math.inf]), "it is undefined"),
        (values("total", 1), values("total", math.nan), "it is undefined"),
    ],
)
def test_a_score_is_never_pooled_over_a_subset(first, second, reason):
    """A missing, mismatched or undefined part gives a notice instead of a score (ROUND-160)."""
    outcome = close_round(*({"x": part} if part else {} for part in (first, second))).outcome()
    assert outcome.base_evaluation == {"num_samples": 200}
    assert texts(outcome).startswith(f"no pooled value for x: {reason}")


def test_an_auc_that_is_mostly_estimated_has_a_warning():
    crowded = {"auc": values("auc", [[2], [2], [4]], [[2], [2], [4]])}
    outcome = close_round(crowded, crowded).outcome()
    assert outcome.base_evaluation["auc"] == 0.5
    assert "auc may be off by more than 0.002" in texts(outcome)


def test_a_mean_that_resembles_a_pooled_score_is_labelled():
    """A notice explains that a plain F1 is only a mean over the devices (ROUND-162)."""
    outcome = close_round({}, {}, means={"val/F1": 0.4, "accuracy": 1, "steps": 2}).outcome()
    assert texts(outcome).startswith("val/F1: mean over devices")
    lines = []
    NoticePrinter(lines.append, warnings_only=True).show_round(outcome)
    assert (lines, outcome.message) == ([texts(outcome)], None)


@pytest.mark.parametrize("count", [200, 300])
def test_the_objective_survives_any_number_of_metrics(count):
    """Metrics beyond the limit are dropped with a notice, but never the objective (ROUND-021)."""
    many = {f"class{n}x": 0.5 for n in range(count)}
    world = run_experiment(lambda v, _: ({**many, "score": v / 10}, {}), objective="max:score")
    state = world.experiment("e")
    assert (state.result.best.round, len(state.result.best.metrics)) == (3, min(count + 2, 257))
    assert ("some metrics are missing" in texts(state)) == (count > 256)
    label = world.effects_of(PublishModel)[-1].parent_evaluation
    assert (len(label), label["score"]) == (65, 0.2)


def f1(version, device):
    """Version 1 has the best pooled F1, and version 2 the best mean over devices."""
    hits = {"a": (50, 90, 70, 60), "b": (0, 0, 2, 0)}[device][version]
    total = 100 if device == "a" else 2
    return {}, {"f1": values("ratio", hits, total), "recall": values("ratio", [1, 1], [2, 2])}


def test_a_pooled_objective_ranks_versions_and_local_baselines():
    """A pooled F1 selects the best version and each site's verdict (ROUND-161, ROUND-162)."""
    world = run_experiment(f1, objective="max:f1", local_baselines=True)
    best = world.experiment("e").result.best
    assert (best.round, best.value) == (1, 90 / 102)
    site = sites(world)["a"]
    assert (site.federated, site.alone, site.effect) == ({"f1": 0.9}, {"f1": 0.5}, "better")
    assert not any("recall_0" in score.metrics for score in scores(world) if score.device)
    assert scores(world)[0].pooled == ("f1", "recall_0", "recall_1")


@pytest.mark.parametrize(
    ("hits", "outcome"),
    [({"a": 90, "b": 0}, "promoted"), ({"a": 30, "b": 2}, "rejected"), ({"a": 90}, "unscored")],
)
def test_a_pooled_objective_decides_a_promotion(hits, outcome):
    """The mean over devices would decide the opposite; a subset has no score (ROUND-162)."""
    site = start_site(cron=None, rounds=1, objective="max:f1")
    site.step()
    for scored in (hits, {"a": 50, "b": 1}):  # The candidate, then the incumbent.
        round_id = site.experiment("e").current_round
        for device, total in (("a", 100), ("b", 2)):
            pooled = {"f1": values("ratio", scored[device], total)} if device in scored else {}
            means = {"num_samples": 100}
            site.handle(EvaluationArrived(site.now, round_id, device, means, pooled=pooled))
    assert site.decision.outcome == outcome
    assert site.served == ([0, 1] if outcome == "promoted" else [0])


def test_a_collapse_of_a_pooled_objective_is_reported():
    def collapse(version, _device):
        return {}, {"rmse": values("root", 1e6 if version == 1 else 1, 1)}

    state = run_experiment(collapse, objective="min:rmse").experiment("e")
    assert any(notice.code == "model_worse" for notice in state.notices)


@pytest.mark.parametrize(
    ("encoding", "supporters", "requested", "notice"),
    [
        (None, (4, 4), [None, 6, 6], "the initial version has no pooled metrics"),
        (None, (3, 4), [None, None, 6], "only if every participant supports that"),
        ("compatible", (4, 4), [None, None, None], "without --sum-encoding compatible"),
    ],
)
def test_a_sum_grows_only_if_every_participant_supports_it(encoding, supporters, requested, notice):
    """Room for pooled values is requested only if devices and encoding allow it (UPDATE-031)."""
    world = test_experiments.connected_world()
    world.announce(*PARTICIPANTS)
    request = {
        "participants": PARTICIPANTS,
        "k_of_n": 4,
        "update_type": UpdateType.SUM,
        "rounds": 4,
    }
    effects = test_experiments.start_experiment(world, sum_encoding=encoding, **request)
    starts = test_experiments.deliver_starts(world, effects)
    for count in supporters:
        extension = SecureTotalExtension(28, 200, appendix_devices=count, appendix_values=6)
        effects = finish_sum(world, starts[-1].round_id, extension=extension)
        starts += test_experiments.deliver_starts(world, effects)
    assert [start.hyperparams.get(SUM_VALUES) for start in starts] == requested
    assert notice in texts(world.experiment("e"))


def test_a_sum_grows_when_a_script_adds_a_metric():
    """The room for pooled values follows the largest need and never shrinks (UPDATE-031)."""
    world = test_experiments.connected_world()
    world.announce(*PARTICIPANTS)
    request = {
        "participants": PARTICIPANTS,
        "k_of_n": 4,
        "update_type": UpdateType.SUM,
        "rounds": 4,
    }
    effects = test_experiments.start_experiment(world, **request)
    starts = test_experiments.deliver_starts(world, effects)
    for needed in (6, 49_158, 6):
        extension = SecureTotalExtension(28, 200, appendix_devices=4, appendix_values=needed)
        effects = finish_sum(world, starts[-1].round_id, extension=extension)
        starts += test_experiments.deliver_starts(world, effects)
    assert [start.hyperparams.get(SUM_VALUES) for start in starts] == [None, 6, 49_158, 49_158]


def test_a_sums_totals_are_pooled():
    world, pooled = world_with_open_round(), {"tp": replace(values("total", 45), devices=4)}
    extension = SecureTotalExtension(28, 200, has_appendix=True, pooled=pooled)
    finish_sum(world, extension=extension, base_share=80)
    assert world.outcome().base_evaluation == {"tp": 45, "num_samples": 80}


@pytest.mark.parametrize(
    "change",
    [{"kind": "eval"}, {"kind": "auc"}, {"shape": [3]}, {"shape": [10**9]}, {"shape": ["2"]},
     {"data": "AAAA"}, {"data": "é"}, {"data": None}],
)  # fmt: skip
def test_malformed_values_are_unusable(change):
    """A bad kind, shape or encoding parses as empty, and a long name is dropped (UPDATE-030)."""
    fields = {"kind": "ratio", "shape": [2], "data": values("ratio", 1, 2).data}
    parsed = parse_pooled({TOTALS: {"good": fields, "bad": fields | change, "n" * 41: fields}})
    assert parsed == {"good": values("ratio", 1, 2), "bad": PooledValues()}
