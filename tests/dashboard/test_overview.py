"""What needs a hand, and the models that there are."""

from dataclasses import replace

import pytest
from roost.client.state.read_model import EntityChange, EntityKind, ReadModel
from roost.dashboard.core.learning_curves import experiment_curve, model_curve
from roost.dashboard.core.list_pagination import Filters, list_page
from roost.dashboard.core.overview import MAX_SHOWN, build_overview
from roost.dashboard.core.response_builders import build_entity_response
from roost.dashboard.core.response_models import ModelItem, TaskItem
from roost.dashboard.core.round_timeline import build_timeline
from roost.protocol.round import topics as learning
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.task.state import Durations, Tally

from tests.support import model_versions

from .messages import (
    experiment,
    open_round_state,
    presence,
    retained_message,
    round_outcome,
    task,
    telemetry,
)


def version(number: int, accuracy: float | None = None) -> ModelVersion:
    """A version of a model, with what it was measured to be worth."""
    found = {} if accuracy is None else {"accuracy": accuracy, "num_samples": 9.0}
    return model_versions.version(number, f"p{number}", topic=f"m_v{number}", evaluation=found)


def site_with(*versions: ModelVersion, name: str = "m") -> ReadModel:
    """A Roost with one model and one device."""
    site = ReadModel()
    line = ModelLine(latest=versions[-1].version, versions=versions)
    site.apply(retained_message(learning.MODEL_INDEX, ModelIndex(models={name: line})), 1.0)
    site.apply(presence("p"), 1.0)
    return site


def test_empty_site_alerts_about_missing_devices_and_model() -> None:
    said = build_overview(ReadModel(), connected=True)
    assert [each.what for each in said.needs_a_hand] == [
        "No device is online",
        "There is no model yet",
    ]
    assert build_overview(site_with(version(0)), connected=True).needs_a_hand == ()


def test_task_only_site_gets_no_missing_model_alert() -> None:
    """Regression: the dashboard kept asking for a model on sites that never train."""
    site = ReadModel()
    site.apply(presence("p"), 1.0)
    site.apply(task("t"), 1.0)
    assert build_overview(site, connected=True).needs_a_hand == ()


def test_broker_disconnect_suppresses_other_alerts() -> None:
    """Device information may be stale."""
    (said,) = build_overview(ReadModel(), connected=False).needs_a_hand
    assert "`roost doctor`" in said.cure


def test_multi_device_task_is_shown_once() -> None:
    """The per-device tasks would crowd out everything else."""
    site = site_with(version(0))
    for n in range(MAX_SHOWN + 1):
        site.apply(task(f"reader:p{n}", proplet=f"p{n}", group="reader"), 1.0)
    site.apply(task("reader", tally=Tally(proplets=MAX_SHOWN + 1, succeeded=0, failed=0)), 1.0)
    (shown,) = build_overview(site, connected=True).running
    assert isinstance(shown, TaskItem)
    assert (shown.task_id, shown.devices) == ("reader", MAX_SHOWN + 1)


def test_task_response_includes_the_stdout_tail() -> None:
    site = site_with(version(0))
    site.apply(task("t", "succeeded", proplet="p", stdout_tail="48% /"), 1.0)
    shown = build_entity_response(site, EntityKind.TASK, "t")
    assert isinstance(shown, TaskItem)
    assert shown.stdout_tail == "48% /"


def test_running_list_omits_round_tasks_and_finished_tasks() -> None:
    site = site_with(version(0))
    for message in (
        experiment("e"),
        open_round_state("r"),
        task("r:p"),
        task("t"),
        task("u", "failed"),
    ):
        site.apply(message, 2.0)
    ids = [
        next(iter(each.model_dump().values()))
        for each in build_overview(site, connected=True).running
    ]
    assert ids == ["e", "r", "t"]


def test_a_data_dictionary_is_not_listed_as_a_model() -> None:
    site = site_with(version(0).model_copy(update={"architecture": "dictionary"}))
    assert list_page(site, EntityKind.MODEL, Filters(), 9).ids == ()


def test_index_changes_add_update_and_remove_models() -> None:
    site = site_with(version(0))
    found = build_entity_response(site, EntityKind.MODEL, "m")
    assert isinstance(found, ModelItem)
    assert (found.latest, found.best) == (0, None)
    both = (version(0, 0.9), version(1, 0.8))
    more = ModelIndex(
        models={"m": ModelLine(latest=1, versions=both), "n": ModelLine(latest=0, versions=both)}
    )
    assert site.apply(retained_message(learning.MODEL_INDEX, more), 2.0) == (
        EntityChange(EntityKind.MODEL, "m"),
        EntityChange(EntityKind.MODEL, "n"),
    )
    found = build_entity_response(site, EntityKind.MODEL, "m")
    assert isinstance(found, ModelItem)
    assert (found.latest, found.best) == (1, 0)
    less = ModelIndex(models={"m": more.models["m"]})
    assert site.apply(retained_message(learning.MODEL_INDEX, less), 3.0) == (
        EntityChange(EntityKind.MODEL, "n"),
    )
    assert list_page(site, EntityKind.MODEL, Filters(), 9).ids == ("m",)


def test_curve_takes_the_newest_versions_accuracy_from_the_index() -> None:
    """A round outside the experiment may have evaluated the version."""
    site = site_with(version(0), version(1, 0.7))
    site.apply(round_outcome("e:0001", model_topic="m_v1"), 2.0)
    site.apply(round_outcome("x", model_topic="m_v2"), 2.0)
    assert experiment_curve(site, "e").accuracy == (0.7,)
    assert list_page(site, EntityKind.ROUND, Filters(experiment="e"), 9).ids == ("e:0001",)


def test_model_curve_includes_standalone_experiment_and_evicted_rounds() -> None:
    site = site_with(version(0), version(1, 0.7), version(2, 0.8))
    two, three = ("fl/models/m_v2", "fl/models/m_v3")
    site.apply(round_outcome("alone", model_topic=two, metrics={"loss": 0.5}), 2.0)
    measured = {"accuracy": 0.9}
    site.apply(
        round_outcome("e:0001", base_model=two, model_topic=three, base_evaluation=measured), 3.0
    )
    site.apply(round_outcome("x", model_topic="fl/models/other_v4"), 3.0)
    site.apply(round_outcome("broken", "failed"), 4.0)
    found = model_curve(site, "m")
    assert found.rounds == (1, 2, 3)
    assert found.round_ids == (None, "alone", "e:0001")
    assert found.accuracy == (0.7, 0.9, None)
    assert found.training_loss == (None, 0.5, None)
    assert model_curve(site, "nobody").rounds == ()


def test_states_missing_from_a_capped_wildcard_are_requested() -> None:
    """Telemetry implies a presence, and an experiment's round count implies outcomes."""
    site = ReadModel()
    site.apply(telemetry("p"), 1.0)
    site.apply(experiment("e", done=2), 1.0)
    site.apply(round_outcome("e:0001"), 1.0)
    assert sorted(site.missing_topics()) == ["fl/rounds/e:0002/complete", "proplets/p/presence"]


@pytest.mark.parametrize("topic", ["proplets/p/other", "strange"])
def test_unrelated_topics_are_ignored(topic: str) -> None:
    assert ReadModel().apply(replace(presence("p"), topic=topic), 1.0) == ()


def test_timeline_of_a_retained_round_infers_its_start_from_tasks() -> None:
    site = ReadModel()
    site.apply(replace(open_round_state("r"), retain=True), 100.0)
    found = build_timeline(site, "r")
    assert found is not None
    assert (found.from_, found.devices) == (0.0, ())
    spent = Durations(queued_s=1, dispatched_s=1, running_s=2)
    site.apply(replace(task("r:p", "failed", durations=spent), retain=True), 100.0)
    found = build_timeline(site, "r")
    assert found is not None
    assert (found.from_, found.devices[0].bars[-1].state) == (96.0, "refused")
    site.apply(round_outcome("r", "failed", duration_s=9.0, verdicts={"q": "missing"}), 109.0)
    found = build_timeline(site, "r")
    assert found is not None
    assert (found.from_, found.to) == (100.0, 109.0)
    assert [(lane.proplet, len(lane.bars)) for lane in found.devices] == [("p", 4), ("q", 0)]


def test_a_site_whose_devices_are_all_offline_is_not_told_to_add_more() -> None:
    site = ReadModel()
    site.apply(presence("attic", "offline"), 1.0)
    alert = build_overview(site, connected=True).needs_a_hand[0]
    assert ("--listen" in alert.cure, "--proplets" in alert.cure) == (True, False)
