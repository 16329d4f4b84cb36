"""Scheduled rounds follow the present rows: the recipe, new scales and a series' final fit."""

from types import SimpleNamespace

import pytest
from roost.coordinator.core.effects import ExtendModel, SendAlert
from roost.coordinator.core.events import ExperimentStopRequested
from roost.coordinator.core.experiment import promotion_scoring
from roost.coordinator.core.experiment.final_fit import find_excess_alarms
from roost.coordinator.core.experiment.promotion_scoring import has_other_scales, select_incumbent
from roost.protocol.round.messages import RecipePart, RefitPart, RoundComplete
from roost.protocol.round.recipe import RoundPosition, plan_round
from roost.protocol.round.refit import find_incumbent
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import sha

from .test_privacy_accounting import send_noisy_update
from .test_promotion import start_site
from .test_table_checks import _Tables, start

REFIT_SCALES, ALL_REFIT_PARTS = (RefitPart.SCALES,), tuple(RefitPart)
SERIES_MODEL_FIELDS = {"classes": 0, "has_scales": True}


def test_a_scheduled_round_has_at_least_600_steps_of_the_recipe():
    """A scheduled round also uses half the learning rate and a weight decay (RECIPE-003)."""
    site = start(recipe=(RecipePart.CLIPPING, RecipePart.EQUAL_STEPS))
    site.pass_check()
    request = site.starts["e:0001"]
    assert (request.steps, request.hyperparams["lr"]) == ({"a": 600, "b": 600}, 0.075)
    assert request.hyperparams["weight_decay"] == 0.0075


def start_schedule(**fields):
    site = _Tables(accuracy=(0,) * 10)
    if "test_on" in fields:
        site.connect_and_sync("lab")
    defaults = {"recipe": (), "refit": REFIT_SCALES, "rounds": 9}
    return start(site, **defaults | fields)


def decide_night(site, new, old, metric="loss"):
    """Play a night on which the candidate and the incumbent have these scores."""
    site.pass_check()
    site.step()
    for value in (new, old):
        site.step(**{device: {metric: value} for device in ("a", "b", "lab")})
    return site.decision.outcome


@pytest.mark.parametrize(
    ("metric", "scores"), [("loss", (0.5, 0.53, 0.56)), ("accuracy", (0.8, 0.77, 0.74))]
)
def test_a_schedule_tolerates_small_shortfalls_until_they_add_up(metric, scores):
    """A slightly worse candidate is promoted while the total shortfall is small (EXP-100).

    Regression: a stale version outlasted a week of candidates by tiny margins.
    """
    site, (good, fair, poor) = start_schedule(), scores
    assert decide_night(site, good, poor, metric) == "promoted", "this gain excuses nothing later"
    assert "shortfall" not in site.decision.text
    assert decide_night(site, fair, good, metric) == "promoted"
    assert f"this shortfall, now {abs(fair - good):.2f} in total" in site.decision.text
    assert [decide_night(site, poor, fair, metric) for _ in range(2)] == ["rejected"] * 2
    assert decide_night(site, good, fair, metric) == "promoted"
    assert decide_night(site, fair, good, metric) == "promoted"
    assert site.served == [0, 1, 2, 5, 6]


def test_a_schedule_tolerates_no_fall_to_the_majority_class():
    """A candidate at the baseline accuracy is rejected despite a small shortfall (EXP-100)."""
    site = start_schedule()
    site.pass_check()
    site.step()
    for accuracy in (0.95, 0.97):
        site.step(**{name: {"accuracy": accuracy, "baseline_accuracy": 0.95} for name in "ab"})
    assert site.decision.outcome == "rejected"


@pytest.mark.parametrize(
    "fields",
    [{"refit": None}, {"recipe": None}, {"objective": "min:loss"}, {"test_on": "lab"}],
    ids=lambda fields: next(iter(fields)),
)
def test_other_schedules_tolerate_no_shortfall(fields):
    """Tolerance needs a refit and the recipe, and no objective or test device (EXP-100)."""
    assert decide_night(start_schedule(**fields), 0.501, 0.5) == "rejected"


def test_a_survey_asks_for_statistics_and_rescales_without_a_new_class():
    """A refit of the scales surveys the devices and rescales the model (TABLE-081)."""
    site = start(refit=REFIT_SCALES)
    site.read(**SERIES_MODEL_FIELDS)
    assert site.surveys[0]["hyperparams"]["roost.statistics"]
    site.reply(a="{}", b="{}")
    assert site.effects_of(ExtendModel)[-1].rescales


@pytest.mark.parametrize(
    ("fields", "model"),
    [
        ({}, {}),
        ({"refit": REFIT_SCALES}, {"is_private": True}),
        ({"refit": REFIT_SCALES}, {"has_scales": False}),
        ({"refit": REFIT_SCALES}, {"terms": {"min_sum_devices": {"room": 2}}}),
    ],
    ids=["earlier release", "private model", "no numbers", "owner's terms"],
)
def test_no_statistics_leave_a_device_unless_a_survey_is_allowed(fields, model):
    """A survey needs a refit and scales, and privacy or an owner can forbid it (TABLE-081)."""
    site = start(**fields)
    site.read(**SERIES_MODEL_FIELDS | model)
    assert (site.surveys, site.stored.phase.name) == ([], "training")


def start_series(architecture="gaussian", **fields):
    return start(
        _Tables(architecture=architecture, accuracy=(0,) * 10), refit=ALL_REFIT_PARTS, **fields
    )


def score(site, loss, anomaly_rate=None):
    metrics = {"loss": loss} | ({} if anomaly_rate is None else {"anomaly_rate": anomaly_rate})
    return site.step(a=metrics, b=metrics)


def compare(site, new=(2.0, 0.0), old=(2.0, 0.0), *, rescales=False):
    """Play a night up to the end of its comparison, and return the incumbent's request."""
    site.read(**SERIES_MODEL_FIELDS)
    site.reply(a="{}", b="{}")
    site.conclude(**{"digest": sha(str(site.now)), "summary": "rescales"} if rescales else {})
    site.step()
    score(site, *new)
    return score(site, *old)


def test_a_forecast_is_fitted_to_all_rows_and_compared_on_rows_that_neither_version_has_seen():
    """The final fit is promoted, and its parent is compared next (SERIES-030, SERIES-031)."""
    site = start_series("mlp", work_s=5.0)
    compare(site, (1.0,), (2.0,))
    fit = site.step()
    assert (fit.round_id, fit.model_uri[-2:], fit.k_of_n) == ("e:0001.final", "v1", 2)
    assert fit.hyperparams == {"dataset": "room", "holdout": 0}
    assert (site.served, site.experiment("e").rounds_completed) == ([0, 2], 1)
    assert "_v2 was promoted: loss 1 against 2" in site.decision.text
    assert compare(site, (1.01,), (1.0,)).model_uri[-2:] == "v1"
    assert (site.base_of(2), site.decision.outcome) == (1, "rejected")


def test_a_final_fit_whose_parent_was_deleted_is_its_own_incumbent():
    site = start_series("mlp")
    compare(site, (1.0,), (2.0,))
    site.step()
    del site.versions[1]
    assert find_incumbent(site.current_index().models["global_model"]).version == 2


@pytest.mark.parametrize(
    ("new", "old", "is_fitted"),
    [((7.5, 0.9), (7.0, 0.9), True), ((2.02, 0.1), (2.0, 0.1), True), ((3, 0), (2, 0), False)],
    ids=["new normal state", "within noise", "worse"],
)
def test_a_detector_loses_only_clearly_and_to_an_incumbent_that_fits(new, old, is_fitted):
    """A worse detector passes within noise, or if the incumbent mostly alarms (SERIES-031)."""
    site = start_series()
    compare(site, new, old)
    assert ("e:0001.final" in site.starts) == is_fitted


def test_a_detector_is_compared_with_the_incumbent_in_its_own_scales():
    """After rescaling, the incumbent's rescaled extension is scored and trained (SERIES-031)."""
    site = start_series()
    incumbent = compare(site, rescales=True)
    assert (incumbent.model_uri[-2:], site.base_of(1)) == ("v1", 1)
    assert site.starts["e:0001"].steps is None, "only a new class brings default steps"


@pytest.mark.parametrize(
    ("rate", "outcome", "served"),
    [(0.5, "promoted", [0, 2]), (0.87, "mostly_alarms", [0]), (None, "unscored", [0])],
)
def test_a_detector_that_flags_most_of_its_newest_rows_is_not_promoted(rate, outcome, served):
    """A high anomaly rate blocks promotion and alerts; no rate means `unscored` (SERIES-032)."""
    site = start_series()
    compare(site)
    for device in "ab":
        send_noisy_update(site, "e:0001.final", device, num_samples=10_000)
    check = score(site, 2.0, rate)
    assert (check.model_uri[-2:], check.hyperparams["holdout"]) == ("v2", 0.005)
    assert (site.decision.outcome, site.served) == (outcome, served)
    reason = "_v2 was not promoted: it flags 87% of the newest rows"
    assert (reason in site.notices()) == (outcome == "mostly_alarms")
    assert any(reason in alert.text for alert in site.effects_of(SendAlert)) == (rate == 0.87)


def test_a_final_fit_needs_every_device():
    """One failed device fails the final fit, although the training quorum is one (SERIES-030)."""
    site = start_series(k_of_n=1)
    site.read(is_private=True, **SERIES_MODEL_FIELDS)
    site.step()
    score(site, 1.0, 0.0)
    score(site, 2.0, 0.0)
    devices = site.starts["e:0001.final"].participants
    site.task(devices[0], TaskStatus.FAILED, "e:0001.final", "exit_code")
    site.advance_time(60)
    assert "its final fit failed; run `roost round show e:0001.final`" in site.decision.text


@pytest.mark.parametrize("has_fit", [False, True])
def test_a_stop_request_ends_a_final_fit_without_a_promotion(has_fit):
    site = start_series()
    compare(site)
    if has_fit:
        site.step()
    site.handle(ExperimentStopRequested(site.now, "e", "enough"))
    score(site, 2.0, 0.0)
    assert (site.decision.outcome, site.served) == ("superseded", [0])


def test_a_final_fit_is_a_secure_sum_like_its_experiment(monkeypatch):
    """The final fit is masked, uses the wide encoding and needs all devices (SERIES-030)."""
    monkeypatch.setattr(
        "roost.coordinator.core.experiment.final_fit.all_support_wide", lambda *_: 1
    )
    fixed = {
        "participants": ("a", "b", "c"),
        "k_of_n": 3,
        "at_least": None,
        "cron": None,
        "rounds": 1,
    }
    site = start_site(None, "abc", refit=ALL_REFIT_PARTS, update_type="sum", **fixed)
    assert [site.step().update_type for _ in range(3)] == ["sum"] * 3
    assert site.served == [2]
    fit = site.starts["e:0001.final"]
    assert (fit.update_type, fit.sum_encoding, fit.k_of_n, fit.sum_of) == ("sum", "wide", 3, 3)


@pytest.mark.parametrize(("accuracy", "warns"), [(0.41, True), (0.7, False)])
def test_a_first_version_that_does_not_beat_the_majority_class_causes_a_warning(accuracy, warns):
    """The first version is still promoted, but a notice cites the baseline (EXP-099)."""
    site = start_site(None)
    site.step()
    metrics = {"accuracy": accuracy, "positive_label_share": 0.4}
    site.step(a=metrics, b=metrics)
    texts = " ".join(notice.text for notice in site.experiment("e").notices)
    assert site.served == [1]
    assert not site.decision.evidence.is_within_noise, "there was no incumbent"
    assert ("no better than predicting only the majority class (0.6)" in texts) == warns


def test_a_completed_experiment_warns_of_the_majority_class_once():
    """The promotion and the end of the experiment share one `majority_class` notice (EXP-099)."""
    site = start_site(None, cron=None, rounds=1, test_on="lab")
    while not site.experiment("e").state.final:
        site.step(lab={"accuracy": 0.6, "positive_label_share": 0.4})
    assert [n.code for n in site.experiment("e").notices].count("majority_class") == 1


def test_one_device_that_flags_most_of_its_rows_prevents_the_promotion():
    """The decision names the device, although the overall rate is below half (SERIES-032)."""
    site = start_series()
    compare(site)
    site.step()
    site.step(a={"loss": 2.0, "anomaly_rate": 0.0}, b={"loss": 2.0, "anomaly_rate": 0.9})
    assert (site.decision.outcome, site.served) == ("mostly_alarms", [0])
    assert "and most of those on b," in site.decision.text


@pytest.mark.parametrize(("rate", "is_excessive"), [(0.1, False), (0.3, True)])
def test_a_secure_sum_of_alarms_allows_half_of_one_devices_rows(rate, is_excessive):
    """A sum hides each device's rate, so the limit is 0.5 divided by the devices (SERIES-032)."""
    round_ = SimpleNamespace(
        tally=SimpleNamespace(invited=3), policy=SimpleNamespace(is_summed=True)
    )
    assert bool(find_excess_alarms(SimpleNamespace(round=round_), rate)) == is_excessive


def survey_one_device_after_a_final_fit():
    site = start_series()
    compare(site)
    site.step()
    score(site, 2.0, 0.0)
    site.read(**SERIES_MODEL_FIELDS)
    site.reply(a="{}")
    return site


def test_a_removed_trainer_does_not_keep_the_scales_from_shrinking():
    """TABLE-081."""
    site = survey_one_device_after_a_final_fit()
    site.states.put(("removed", ""), ("b", "c"))
    site.advance_time(130)
    assert site.effects_of(ExtendModel)[-1].has_all_devices


def test_a_candidate_without_a_final_fit_must_beat_the_final_fit_in_its_scales():
    """The incumbent is the final fit itself for an experiment that only rescales (SERIES-031)."""
    site = survey_one_device_after_a_final_fit()
    site.advance_time(130)
    assert not site.effects_of(ExtendModel)[-1].has_all_devices, "TABLE-081"
    site.conclude(digest=sha("rescaled"), summary="rescales")
    line, own = site.current_index().models["global_model"], site.stored
    other = SimpleNamespace(model_uri=own.model_uri, request=SimpleNamespace(refit=REFIT_SCALES))
    assert [select_incumbent(line, e)[-2:] for e in (own, other)] == ["v3", "v2"]
    assert [has_other_scales(line, e) for e in (own, other)] == [False, True]


def test_a_detector_in_other_scales_is_not_compared(monkeypatch):
    """The candidate is `unscored`, because losses in other scales are incomparable (SERIES-031)."""
    monkeypatch.setattr(promotion_scoring, "has_other_scales", lambda *_: True)
    site = start_series()
    site.read(is_private=True, **SERIES_MODEL_FIELDS)
    site.step()
    assert (site.decision.outcome, "other scales" in site.decision.text) == ("unscored", True)


@pytest.mark.parametrize(
    ("share", "accuracy", "parts", "decay"),
    [
        (0.3, 0.99, (), 0.01),
        (0.4, 0.95, (), 0.008),
        (0.3, 0.8, (), 0.005),
        (0.01, 1.0, (), 0.001),
        (0.3, 0.7, (RecipePart.SCAFFOLD,), 0.00015),
    ],
)
def test_a_schedules_decay_spares_a_hard_label_a_rare_class_and_a_mean_risk(
    share, accuracy, parts, decay
):
    """The weight decay is lower for a high error, a rare class or SCAFFOLD (RECIPE-003)."""
    metrics = {"positive_label_share": share, "accuracy": accuracy}
    previous = RoundComplete.model_construct(metrics=metrics, samples=100_000, updates=1)
    position = RoundPosition("fl/models/m_v1", ("a",), previous=previous, is_scheduled=True)
    assert plan_round(parts, position).hyperparams["weight_decay"] == decay
