"""Resuming an experiment that has ended, and stopping one in the middle of a round."""

from dataclasses import replace

import pytest
from roost.chassis.core import TimerFired
from roost.chassis.effects import Publish
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentResumeRequested,
    ExperimentStopRequested,
)
from roost.coordinator.core.experiment.results import MAX_PAIRED_DEVICES
from roost.coordinator.core.experiment.start_requests import timer_key
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.status import STATUS
from roost.protocol.round.messages import Among, ExperimentCurve, ExperimentResume
from roost.protocol.round.planning.steps import Occasion, PlanRequest, Step, plan_steps
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.request import CancelTask
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.protocol.task.state import TaskStatus
from roost.wire.requester import Requester

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import version

from .test_experiments import connected_world, deliver_starts, roll_back, start_experiment
from .test_privacy_accounting import DP_SGD, rounds, send_noisy_update
from .test_promotion import start_site

SCORE = {"accuracy": 0.8, "num_samples": 9}


def started(devices="ab", card=None, keep=None, **fields):
    fleet = Fleet(keep=keep or RetentionLimits()).connect_and_sync(*devices, **(card or {}))
    fixed = {"participants": tuple(devices), "k_of_n": len(devices), "at_least": None}
    fleet.start_experiment(**{**fixed, "timeout_s": 30.0, **fields})
    return fleet


def private(total=None, **fields):
    """Start three rounds whose epsilon covers exactly them."""
    settings = DP_SGD.model_copy(update={"epsilon": total or rounds(3).epsilon + 1e-6})
    return started(hyperparams={"dp_sgd": settings.model_dump(), "holdout": 0}, **fields)


def play(fleet, count=1, **update):
    for _ in range(count):
        round_id = fleet.experiment("e").current_round
        is_private = "dp_sgd" in fleet.starts[round_id].hyperparams
        for device in fleet.starts[round_id].participants:
            send_noisy_update(fleet, round_id, device, is_private=is_private, **update)
    return fleet


def evaluate(fleet):
    round_id = fleet.experiment("e").current_round
    for device in fleet.starts[round_id].participants:
        fleet.handle(EvaluationArrived(fleet.now, round_id, device, SCORE))


def time_out(fleet):
    fleet.advance_time(31)
    assert fleet.experiment("e").state == "failed"
    return fleet


def resume(fleet, requester=None, name="e", **options):
    request = ExperimentResume(**options)
    fleet.handle(ExperimentResumeRequested(fleet.now, name, request, requester))
    outcome = fleet.experiment("e").last_resume
    return outcome and outcome.problem


def stop(fleet, *, now=True):
    return fleet.handle(ExperimentStopRequested(fleet.now, "e", "enough", now=now))


def notices(fleet):
    return [notice.text for notice in fleet.experiment("e").notices if notice.code == "resumed"]


def cancellations(fleet):
    return {
        effect.topic.split("/")[1]: CancelTask.decode(effect.payload).reason
        for effect in fleet.effects_of(Publish)
        if effect.topic.endswith("/cancel")
    }


@pytest.mark.parametrize("keep", [RetentionLimits(), RetentionLimits(rounds=0)])
def test_failed_experiment_finishes_its_rounds_under_new_ids_and_keeps_its_curve(keep):
    """A resume after a restart trains the last version and reports the failure (EXP-081)."""
    fleet = time_out(play(started(keep=keep)))
    fleet.restart()
    fleet.connect_and_sync("a", "b")
    assert resume(fleet) is None
    state = fleet.experiment("e")
    assert (state.state, state.current_round, state.message) == ("running", "e:0003", None)
    assert state.end_time is None
    assert fleet.starts["e:0003"].model_uri == fleet.versions[1].topic
    assert notices(fleet)[0].startswith("resumed from fl/models/global_model_v1 after 1 completed")
    assert "it had failed: round e:0002" in notices(fleet)[0]
    state = play(fleet, 2).experiment("e")
    assert (state.state, state.rounds_completed, state.rounds) == ("completed", 3, 3)
    assert (state.rounds_replaced, state.rounds_failed, state.message) == (1, None, None)
    curve = ExperimentCurve.decode(fleet.published_on("fl/experiments/e/curve/0")[-1])
    assert [point.outcome for point in curve.points] == ["completed", "failed", *["completed"] * 2]


def test_best_version_is_scored_again_after_the_data_has_changed():
    """A score on the changed rows replaces the leading version's earlier score (EXP-026).

    Regression: the score on the earlier rows beat a better version.
    """
    fleet = play(started(rounds=1), evaluation=SCORE)
    evaluate(fleet)
    assert resume(fleet, rounds=3) is None
    for accuracy in (0.6, 0.7):
        play(fleet, evaluation={"accuracy": accuracy, "num_samples": 12})
    best = fleet.experiment("e").result.best
    assert (best.topic, best.value) == (fleet.versions[2].topic, pytest.approx(0.7))


def test_best_version_of_a_large_fleet_keeps_its_score_when_the_sample_count_changes():
    """Above the limit for paired scores, a new sample count replaces no score (EXP-026).

    A large fleet's scores name no devices, so another count may only mean other devices.
    """
    devices = [f"d{number}" for number in range(MAX_PAIRED_DEVICES + 1)]
    fleet = play(started(devices, rounds=1), evaluation=SCORE)
    evaluate(fleet)
    assert resume(fleet, rounds=3) is None
    play(fleet, evaluation={"accuracy": 0.6, "num_samples": 10})
    best = fleet.experiment("e").result.best
    assert (best.topic, best.value) == (fleet.versions[1].topic, pytest.approx(0.8))


@pytest.mark.parametrize(
    ("samples", "accuracy", "expected"), [(100, 0.8, 1), (120, 0.8, 2), (120, 0.1, 1)]
)
def test_resumed_experiment_restarts_its_ranking_on_new_rows(samples, accuracy, expected):
    """A score on earlier rows loses to any version that is not much worse (EXP-026)."""
    fleet = play(started(rounds=2))
    play(fleet, evaluation={"accuracy": 0.9, "num_samples": 100})
    evaluate(fleet)
    assert resume(fleet, rounds=5) is None
    play(fleet, evaluation={"accuracy": accuracy, "num_samples": samples})
    assert fleet.experiment("e").result.best.round == expected
    play(fleet, evaluation={"accuracy": accuracy - 0.01, "num_samples": samples})
    assert fleet.experiment("e").result.best.round == expected


def test_completed_experiment_needs_a_larger_total():
    """A resume is accepted only with more rounds than have been completed (EXP-081, EXP-082)."""
    fleet = play(started(), 3)
    assert "has already completed 3 rounds; extend it" in resume(fleet)
    assert "such as --rounds 5" in resume(fleet, rounds=2)
    assert fleet.experiment("e").state == "completed"
    assert resume(fleet, rounds=4) is None
    state = play(fleet).experiment("e")
    assert (state.state, state.rounds, state.rounds_completed) == ("completed", 4, 4)
    assert state.order["rounds"] == 4


def test_repeated_request_does_not_resume_again():
    """A resume request takes effect once per request id (EXP-082)."""
    fleet = time_out(started())
    resume(fleet, request_id="once")
    resume(time_out(fleet), request_id="once")
    assert fleet.experiment("e").state == "failed"
    resume(fleet, request_id="twice")
    assert fleet.experiment("e").current_round == "e:0003"


def test_record_of_an_experiment_without_versions_no_longer_expires():
    fleet = time_out(started())
    resume(fleet)
    curves = [e for e in fleet.effects_of(Publish) if e.topic == "fl/experiments/e/curve/0"]
    assert [curve.expiry_s is None for curve in curves[-2:]] == [False, True]


def test_refusals_name_the_obstacle():
    """Each rejected resume reports its cause, such as a busy model or a lost version (EXP-082)."""
    fleet = started()
    assert "it has not ended" in resume(fleet)
    assert fleet.status().last_refusal is None, "the command that started it would exit"
    play(fleet, 3, evaluation=SCORE)
    assert "still being evaluated" in resume(fleet, rounds=4)
    evaluate(fleet)
    assert "not trained with privacy" in resume(fleet, rounds=4, epsilon=3.0)
    fleet.start_experiment(experiment_id="other", model_uri=fleet.versions[-1].topic)
    assert "experiment other is training global_model" in resume(fleet, rounds=4)
    fleet.handle(ExperimentStopRequested(fleet.now, "other", "enough", now=True))
    fleet.disconnect()
    assert "the model server has not listed" in resume(fleet, rounds=4)
    fleet.versions = [version(0)]
    fleet.connect_and_sync("a", "b")
    assert "global_model_v3, is no longer stored" in resume(fleet, rounds=4)
    assert "before its first round" in resume(started(k_of_n=5))


def test_request_that_is_no_longer_valid_is_refused():
    fleet = time_out(started())
    stored = fleet.states.get("experiment", "e")
    request = stored.request.model_copy(update={"strategy": "uninstalled"})
    fleet.states.put(("experiment", "e"), replace(stored, payload=request.encode().decode()))
    assert "uninstalled" in resume(fleet)


def test_only_its_owner_resumes_a_known_experiment():
    """Another analyst's request and an unknown id are rejected without any change (EXP-082)."""
    fleet = time_out(started())
    resume(fleet, Requester.parse("analyst/eve"))
    assert "resume experiment 'e'" in fleet.states.get(STATUS, "").last_refusal
    resume(fleet, name="typo")
    assert "unknown experiment 'typo'" in fleet.states.get(STATUS, "").last_refusal
    assert (fleet.experiment("e").state, fleet.experiment("e").last_resume) == ("failed", None)


def test_met_criterion_is_dropped_and_the_others_restart():
    """A resume drops a reached target, and resets the time limit and the patience (EXP-081)."""
    until = {"accuracy": 0.7, "seconds": 100, "patience": 2}
    fleet = play(started(rounds=9, until=until), evaluation=SCORE)
    evaluate(fleet)
    fleet.advance_time(1000)
    resume(fleet)
    assert "criterion on accuracy was already met" in notices(fleet)[0]
    assert play(fleet, 2, evaluation=SCORE).experiment("e").state == "running"
    assert play(fleet, evaluation=SCORE).message == "no improvement in 2 consecutive rounds"


def test_rollback_since_the_end_becomes_the_base():
    """A resumed experiment trains the version that a user has restored meanwhile (EXP-081)."""
    fleet = time_out(play(started(), 2))
    roll_back(fleet, 1)
    resume(fleet)
    assert fleet.starts["e:0004"].model_uri == fleet.versions[3].topic


def test_threshold_stored_since_the_end_is_inherited():
    """A resumed experiment trains the configured copy of its last version (EXP-081)."""
    fleet = time_out(play(started(), 2))
    copy = version(3, fleet.versions[2].digest, "configure-a").model_copy(update={"parent": 2})
    fleet.versions.append(copy)
    fleet.index()
    resume(fleet)
    assert fleet.starts["e:0004"].model_uri == copy.topic


def test_versions_of_another_run_do_not_become_the_base():
    """A resumed experiment trains its own last version, not the model's newest (EXP-081)."""
    fleet = time_out(play(started()))
    fleet.start_round("r", "a", 1, model_uri=fleet.versions[1].topic)
    send_noisy_update(fleet, "r", is_private=False)
    resume(fleet)
    assert (len(fleet.versions), fleet.starts["e:0003"].model_uri) == (3, fleet.versions[1].topic)


def test_nightly_experiment_continues_from_the_version_in_production():
    site = start_site(rounds=1, cron="* * * * *")
    site.accuracy = (0.9, 0.1, 0.1)
    assert site.night() == "rejected"
    while site.experiment("e").measuring:
        site.step()
    epsilon = site.experiment("e").privacy and 50.0
    assert resume(site, rounds=2, epsilon=epsilon) is None
    assert site.experiment("e").waits
    assert site.step().model_uri == site.versions[0].topic


def test_experiment_whose_version_was_rejected_continues_from_the_version_in_production():
    """A resume skips the rejected candidate, and its notice names the base (EXP-081)."""
    site = start_site(rounds=1, cron=None)
    site.accuracy = (0.9, 0.1, 0.1)
    assert site.night() == "rejected"
    while site.experiment("e").measuring:
        site.step()
    resume(site, rounds=2, epsilon=site.experiment("e").privacy and 50.0)
    assert site.starts["e:0002"].model_uri == site.versions[0].topic
    assert notices(site) == ["resumed from fl/models/global_model_v0 after 1 completed round"]


def test_resuming_a_version_that_was_never_compared_warns_that_it_is_not_in_production():
    site = start_site(rounds=1, cron=None)
    site.step()
    stop(site)
    resume(site, rounds=2, epsilon=site.experiment("e").privacy and 50.0)
    assert "global_model_v1 was not promoted" in notices(site)[-1]


@pytest.mark.parametrize("keep", [RetentionLimits(spools=1), RetentionLimits(rounds=1)])
def test_last_version_is_evaluated_although_other_rounds_have_ended_since(keep):
    """Tight retention limits do not prevent a failed experiment's last evaluation (EXP-012)."""
    fleet = play(started(keep=keep), evaluation=SCORE)
    for name in ("r1", "r2"):
        fleet.advance_time(1)
        fleet.start_round(name, "a", 1)
        send_noisy_update(fleet, name, is_private=False)
    assert time_out(fleet).experiment("e").current_round == "e:0001.last"


def test_estimate_disappears_when_a_round_far_outlasts_the_earlier_ones():
    """After twice the usual round time, a message replaces the remaining time (ROUND-144)."""
    fleet = started(timeout_s=9000.0)
    fleet.advance_time(400)
    play(fleet).advance_time(700)
    assert "waiting for a" in fleet.message
    assert fleet.experiment("e").time_left_s == 800
    fleet.advance_time(200)
    assert fleet.message.endswith("much longer than recent rounds")
    assert fleet.experiment("e").time_left_s is None


def test_local_baselines_are_not_repeated():
    fleet = time_out(started(local_baselines=True))
    resume(fleet)
    assert "local baselines are not repeated" in notices(fleet)[-1]


def test_private_experiment_runs_only_the_rounds_that_its_epsilon_still_covers():
    """A failed round's spend shortens the resumed run, and a notice reports that (EXP-083)."""
    fleet = time_out(play(private()))
    resume(fleet)
    assert "covers only 1 of the 2 remaining rounds" in notices(fleet)[0]
    state = play(fleet).experiment("e")
    assert (state.state, state.rounds_completed) == ("completed", 2)
    assert state.message == "its epsilon did not cover all 3 requested rounds"
    assert state.privacy == fleet.versions[-1].privacy == rounds(3)
    assert "leaves too little for another round; pass a larger --epsilon" in resume(fleet)


@pytest.mark.parametrize(("factor", "level"), [(2.0, "info"), (1.05, "warning")])
def test_extending_a_private_experiment_needs_a_new_total_and_stays_within_it(factor, level):
    """The noise is recalibrated to the new epsilon, with a warning if it is tight (EXP-083)."""
    fleet, total = play(private(), 3), factor * rounds(3).epsilon
    assert "more rounds need a larger total: add --epsilon" in resume(fleet, rounds=6)
    assert "leaves too little" in resume(fleet, rounds=6, epsilon=rounds(2).epsilon)
    assert resume(fleet, rounds=6, epsilon=total) is None
    (notice,) = [n for n in fleet.experiment("e").notices if "noise multiplier" in n.text]
    assert notice.level == level
    state = play(fleet, 3).experiment("e")
    assert state.rounds_completed == 6
    assert 0.98 * total < state.privacy.epsilon == fleet.versions[-1].privacy.epsilon <= total


def fail_private_run_and_add_device():
    """Fail a private experiment on a and b after one round, and resume it with the device c."""
    fleet = time_out(play(private(total=50.0)))
    fleet.bring_online("c")
    assert resume(fleet, v=2, participants=("a", "b", "c")) is None
    fleet.advance_time(1)
    return fleet


def list_row_counts(fleet):
    return [name for name in fleet.starts if name.startswith("rows-")]


def test_resume_with_a_new_device_counts_the_rows_again_within_the_same_epsilon():
    """The new row count and the remaining rounds together stay within the total (EXP-068)."""
    fleet = fail_private_run_and_add_device()
    (count,), spent = list_row_counts(fleet), fleet.experiment("e").privacy
    assert (fleet.invited_names(count), fleet.experiment("e").waiting.reason) == (
        "abc",
        "row_count",
    )
    fleet.handle(TimerFired(fleet.now, timer_key("e")))  # A stale timer of the failed round.
    for device in "abc":
        rows = {"num_samples": 5000}
        fleet.handle(EvaluationArrived(fleet.now, count, device, rows, is_private=True))
    fleet.advance_time(1)
    counted = fleet.outcome(count).privacy
    state = play(fleet, 2).experiment("e")
    assert (state.state, state.rounds_completed, list_row_counts(fleet)) == (
        "completed",
        3,
        [count],
    )
    assert spent.epsilon < counted.epsilon
    assert set(counted.gaussian) <= set(state.privacy.gaussian)
    assert 0.9 * 50 < state.privacy.epsilon <= 50


def test_experiment_keeps_its_noise_if_the_row_count_of_a_resume_fails():
    """A later resume trains with the original privacy settings (EXP-068)."""
    fleet = time_out(fail_private_run_and_add_device())
    assert "did not report their noisy row counts" in fleet.message
    assert resume(fleet) is None
    first, *_, last = fleet.starts.values()
    assert (last.round_id, last.hyperparams) == ("e:0003", first.hyperparams)


@pytest.mark.parametrize("selection", [{}, {"v": 2, "participants": ("a",)}])
def test_resume_without_a_new_device_counts_no_rows(selection):
    """A resume with the same or fewer devices starts training without a wait (EXP-068)."""
    fleet = time_out(play(private(total=50.0)))
    assert (resume(fleet, **selection), list_row_counts(fleet)) == (None, [])
    assert not fleet.experiment("e").waits


@pytest.mark.parametrize(
    ("before", "after", "is_counted"),
    [
        (Among(labels={"site": "a"}), Among(labels={"site": "a", "ward": "1"}), False),
        (Among(), Among(mount="train"), False),
        (Among(labels={"site": "a"}), Among(labels={"site": "b"}), True),
        (Among(mount="train"), Among(), True),
        (None, Among(), True),
    ],
)
def test_a_new_selector_counts_rows_only_if_it_may_add_devices(before, after, is_counted):
    """A wider or different selector needs a row count, but a narrower one does not (EXP-068).

    Regression: a narrower selector spent budget on a count.
    """
    earlier = private(total=50.0).states.get("experiment", "e").request
    earlier = earlier.model_copy(update={"among": before})
    facts = PlanRequest.of(Occasion.RESUME, {**dict(earlier), "among": after}, earlier=earlier)
    assert plan_steps(facts).steps == (Step.COUNT_ROWS,) * is_counted


def test_new_total_must_fit_the_owners_budgets():
    """A resume is rejected if its epsilon exceeds a device's remaining budget (EXP-083)."""
    card = {"budget_details": {"train": Budget(epsilon=2, delta=1e-5)}}
    fleet = play(private(card=card), 3)
    assert "exceeds the remaining privacy budget" in resume(fleet, rounds=6, epsilon=20.0)


def test_spend_that_a_fresh_run_cleared_is_counted_again():
    """A resume restores its failed round's spend if the shared record has lost it (EXP-083)."""
    fleet = time_out(private(total=50.0))
    fleet.states.put((STATUS, ""), replace(fleet.states.get(STATUS, ""), spent_beside={}))
    resume(fleet)
    assert play(fleet, 3).versions[-1].privacy == rounds(4)


def test_experiment_with_its_own_noise_and_no_total_repeats_the_lost_round():
    fleet = time_out(started(hyperparams={"dp_sgd": DP_SGD.model_dump()}))
    resume(fleet)
    assert play(fleet, 3).versions[-1].privacy == rounds(4)


def test_stop_now_cancels_the_round_publishes_nothing_and_keeps_the_spend():
    """The cancelled round blames no device, and its spend counts after a resume (EXP-084)."""
    fleet = play(private(total=50.0), evaluation=SCORE)
    send_noisy_update(fleet, "e:0002", "a")
    stop(fleet, now=False)
    assert fleet.experiment("e").state == "stopping"
    stop(fleet)
    send_noisy_update(fleet, "e:0002", "b")
    state = fleet.experiment("e")
    assert (state.state, state.message) == ("stopped", "enough during round e:0002")
    assert (state.measuring, state.device_failures, len(fleet.versions)) == (False, (), 2)
    assert (fleet.outcome("e:0002").reason, state.privacy) == ("cancelled", rounds(2))
    assert "e:0002:b" in cancellations(fleet)
    stop(fleet)
    resume(fleet)
    assert play(fleet, 2).versions[-1].privacy == rounds(4)
    assert fleet.experiment("e").state == "completed"


def test_stop_now_abandons_a_secure_sum():
    """An immediate stop cancels the open task so that the sum is never unmasked (EXP-084)."""
    fleet = started("abcd", update_type="sum")
    for device in "abc":
        fleet.task(device, TaskStatus.SUCCEEDED, "e:0001")
    stop(fleet)
    assert cancellations(fleet) == {"e:0001:d": ABANDON_SUM}


def test_stop_now_cancels_a_round_whose_request_is_in_transit():
    """A round whose start arrives after the immediate stop is cancelled too (EXP-084)."""
    world = connected_world()
    effects = start_experiment(world)
    stop(world)
    deliver_starts(world, effects)
    assert (world.experiment("e").state, world.outcome("e:0001").reason) == ("stopped", "cancelled")


def test_stop_now_lets_a_version_that_was_sent_count():
    """The experiment stops only once the version that it has sent is indexed (EXP-084)."""
    fleet = started()
    fleet.server_away = True
    play(fleet, evaluation=SCORE)
    stop(fleet)
    assert fleet.experiment("e").state == "stopping"
    fleet.server_away = False
    fleet.advance_time(30)
    state = fleet.experiment("e")
    assert (state.state, state.rounds_completed, state.measuring) == ("stopped", 1, False)


def test_stop_now_cancels_the_final_evaluation_and_keeps_the_outcome():
    """An immediate stop during the last evaluation leaves the experiment completed (EXP-084)."""
    fleet = play(started(), 3, evaluation=SCORE)
    assert fleet.experiment("e").measuring
    stop(fleet)
    assert (fleet.experiment("e").state, fleet.experiment("e").measuring) == ("completed", False)


def test_resume_that_counts_rows_again_reports_no_noise_before_the_count():
    """The notice defers the noise to the new row count (EXP-083).

    Regression: the notice reported a noise multiplier that the count then replaced.
    """
    fleet = time_out(play(private()))
    fleet.bring_online("c")
    assert resume(fleet, v=2, participants=("a", "b", "c"), epsilon=50.0) is None
    assert "the total epsilon is now 50; the noise follows from a new row count" in notices(fleet)
    assert not any("noise multiplier" in text for text in notices(fleet))
