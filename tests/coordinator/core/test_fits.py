"""Fits of boosted trees, with the coordinator's adapters and reference devices."""

import json

import numpy as np
import pytest
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.coordinator.adapters import fits
from roost.coordinator.adapters.problems import experiment_problems
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.core.events import (
    EvaluationArrived,
    RoundStartsRejected,
    SecureSumFinished,
    SecureTotalArrived,
)
from roost.coordinator.core.external_state import RetentionLimits, TaskInfo
from roost.coordinator.core.model.new_classes import NewClasses
from roost.coordinator.core.planning.device_readiness import FleetSnapshot, find_unready_reason
from roost.coordinator.core.round.fit.effects import SumLaunched, SumTaskChanged, WithdrawQuery
from roost.coordinator.core.round.secure_aggregation import SecureSum
from roost.coordinator.settings import CoordinatorSettings
from roost.protocol.round.formats.model import encode_safetensors, parse_model
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import MANIFEST_CONTENT_TYPE
from roost.wire.requester import Requester, RequesterRole

from tests.coordinator.fit_fleet import HYPERPARAMS, RUNTIMES, SCHEMA, FitFleet, expected_digest
from tests.coordinator.world import BASE
from tests.support.boosting import ReferenceSite, run_fit, schema_json

from .test_resume import resume, stop

EXPECTED_DIGEST = expected_digest("abc")
COUNT_SUMS = 3


@pytest.fixture
def fleet(tmp_path):
    return FitFleet(folder=tmp_path)


def growing(fleet, **fields):
    """Start a fit, and run it until its queries rely on the devices' caches."""
    fleet.start_fit(**fields)
    while fleet.is_full():
        fleet.run_sums()
    return fleet


def failure(fleet):
    outcome = fleet.outcome("e:0001")
    assert (outcome.reason, fleet.experiment("e").state) == ("fit_failed", "failed")
    return outcome.message


def notices(fleet, code):
    return [notice.text for notice in fleet.experiment("e").notices if notice.code == code]


def test_fit_publishes_one_version_that_is_then_evaluated(fleet):
    """A fit yields the reference model and evaluates it (FIT-001, FIT-002, FIT-003, FIT-030)."""
    hyperparams = {**HYPERPARAMS, "dataset": "patients", "auc": True}
    assert fleet.start_fit(hyperparams=hyperparams).finish() == EXPECTED_DIGEST
    assert [version.publish_id for version in fleet.versions] == ["initial", "e:0001"]
    model = parse_model(fleet.adapters.models.path(EXPECTED_DIGEST).read_bytes())
    assert model.metadata["schema"] == SCHEMA
    outcome, status = fleet.outcome("e:0001"), fleet.experiment("e").fit
    assert (outcome.fit, outcome.samples, outcome.updates) == (status, 162, 3)
    assert outcome.metrics == {"loss": status.training_loss}
    assert (status.trees, status.sums, len(status.held_out_losses)) == (2, len(fleet.requests), 3)
    assert {request.dataset for request in fleet.requests} == {"patients"}
    assert list(fleet.starts) == ["e:0001.last"]
    evaluation = fleet.starts["e:0001.last"]
    assert (evaluation.participants, evaluation.update_type) == (("a", "b", "c"), "sum")
    assert evaluation.hyperparams == {"dataset": "patients", "auc": True, "roost.sum_values": 49152}


def test_fit_leaves_no_totals_files_or_records(fleet):
    """A fit discards each total and its files, and publishes its state once per tree (FIT-020)."""
    fleet.start_fit()
    while not fleet.round("e:0001").status.final:
        assert len(fleet.adapters.spooled()) == 2
        fleet.run_sums()
    assert (fleet.adapters.spooled(), fleet.states.all("fit")) == ([], {})
    discarded = {topic.split("/")[2] for topic in fleet.topics("/discard")}
    assert discarded >= {request.sum_id for request in fleet.requests}
    assert len(fleet.published_on("fl/rounds/e:0001/state")) <= HYPERPARAMS["trees"] + 6
    assert not [key for key in fleet.timers if key.endswith("e:0001")]


@pytest.mark.parametrize("names", ["a", "ab"])
def test_unmasked_histograms_give_the_same_model_as_their_sum(tmp_path, names):
    """A fit on one or two devices needs no secure sum to give the reference model (FIT-004)."""
    fleet = FitFleet(folder=tmp_path, names=names).start_fit()
    assert fleet.finish() == expected_digest(names)
    assert fleet.starts["e:0001.last"].update_type is None
    assert not fleet.topics("/discard")


def test_lost_unmasked_answer_is_requested_again_and_others_are_dropped(tmp_path):
    fleet = FitFleet(folder=tmp_path, names="ab").start_fit()
    sum_id = fleet.sum_id
    (first, answer), lost = fleet.run_tasks().items()
    for topic in (first, first, first[:-1] + "x", f"fl/fits/{sum_id}/total", "fl/fits/x/total"):
        fleet.deliver(topic, answer)
    assert len(fleet.adapters.spooled()) == 3
    fleet.advance_time(3)
    assert fleet.topics("/resend") == [f"tasks/{sum_id}:b/resend"]
    fleet.deliver(*lost)
    assert fleet.finish() == expected_digest("ab")


def test_unmasked_fit_waits_for_the_missing_answer_and_not_for_a_sum_server(tmp_path):
    fleet = FitFleet(folder=tmp_path, names="ab").start_fit(timeout_s=300.0, deadline_s=86_400.0)
    fleet.deliver(*next(iter(fleet.run_tasks().items())))
    fleet.advance_time(340)
    assert fleet.message == "waiting for b (answer not received)"


def test_fit_records_the_new_classes_of_its_base_model(fleet):
    """The round reads `new_classes` from the metadata of its base model (EXP-077)."""
    tensors = parse_model(fleet.adapters.broker.retained[BASE].payload).tensors
    metadata = {"schema": SCHEMA, "new_classes": '{"classes": {"yes": 1}, "parent": 4}'}
    fleet.adapters.retain(BASE, encode_safetensors(tensors, metadata))
    fleet.start_fit().finish()
    assert fleet.round("e:0001").base.new_classes == NewClasses({"yes": 1}, 4)


def test_restart_at_any_step_gives_the_same_model_without_repeating_a_sum(fleet):
    """A fit survives losing each total in a restart and repeating effects (FIT-010, FIT-011)."""
    fleet.start_fit()
    while not fleet.round("e:0001").status.final:
        sum_id, results = fleet.sum_id, fleet.run_tasks()
        fleet.restart()
        fleet.advance_time(40)
        fleet.reconnect()
        fleet.report("a", TaskStatus.SUCCEEDED)
        fleet.advance_time(1)
        assert f"tasks/sums/{sum_id}/resend" in fleet.topics("/resend")
        fleet.is_paused = True
        fleet.deliver(*results.popitem())
        fleet.handle(SecureSumFinished(fleet.now, sum_id, problem="too late to matter"))
        fleet.advance_time(30)
        fleet.unpause()
    assert fleet.outcome("e:0001").model_digest == EXPECTED_DIGEST
    assert len({request.sum_id for request in fleet.requests}) == fleet.experiment("e").fit.sums


def test_steps_of_one_fit_run_in_order():
    assert WithdrawQuery("a").lane == WithdrawQuery("a").lane != WithdrawQuery("b").lane


def test_lost_request_is_repeated_with_the_same_bytes(fleet):
    fleet.start_fit().advance_time(400)
    assert len(fleet.requests) > 2
    assert len({request.encode() for request in fleet.requests}) == 1
    assert fleet.message == "waiting for the manager; is it running?"
    assert (fleet.finish(), fleet.message) == (EXPECTED_DIGEST, "")


def test_cache_miss_is_retried_immediately_with_a_full_query(fleet):
    """A device that lost its cache gets the full query, without a retry notice (FIT-012)."""
    growing(fleet).sites["c"].forget()
    missed = fleet.sum_id
    fleet.report("a", TaskStatus.RUNNING)
    fleet.report("c", TaskStatus.FAILED, "exit_code")
    assert fleet.is_full()
    fleet.report("b", TaskStatus.RUNNING, sum_id=missed)
    fleet.report("b", TaskStatus.CANCELLED, sum_id=missed)
    assert fleet.topics("/cancel") == [f"tasks/{missed}:{name}/cancel" for name in "ab"]
    assert not fleet.run_sums().is_full()
    assert (fleet.finish(), notices(fleet, "retry")) == (EXPECTED_DIGEST, [])


def test_device_without_a_cache_gets_only_full_queries_after_three_misses(fleet):
    growing(fleet, hyperparams={**HYPERPARAMS, "trees": 5})
    while not fleet.round("e:0001").status.final:
        fleet.sites["a"].forget()
        fleet.run_sums()
    assert len(fleet.requests) == fleet.experiment("e").fit.sums + 3


def test_offline_device_is_named_and_awaited_and_the_cohort_stays(fleet):
    """A fit alerts, waits for the device, and admits no new device (FIT-013, FIT-031)."""
    settings = CoordinatorSettings(alert_command="true")
    fleet.core = ProblemReportingCore(fleet.core, experiment_problems(settings))
    fleet.reconnect()
    growing(fleet, deadline_s=86_400.0).take_offline("b")
    fleet.report("b", TaskStatus.EXPIRED)
    sums = len(fleet.requests)
    fleet.advance_time(1200)
    assert (fleet.message, len(fleet.requests)) == ("waiting for b (offline)", sums)
    (alert,) = fleet.effects_of(SendAlert)
    assert "b (offline)" in alert.text
    fleet.bring_online("b", "d", runtimes=RUNTIMES)
    fleet.advance_time(30)
    assert fleet.finish() == EXPECTED_DIGEST
    assert {request.devices for request in fleet.requests} == {("a", "b", "c")}


def test_sum_that_exceeds_its_limit_fails_the_fit_and_names_the_device(fleet):
    """The fit fails with the offline device's verdict and cancels its task (FIT-014)."""
    growing(fleet, timeout_s=60.0).take_offline("b")
    fleet.report("b", TaskStatus.QUEUED)
    fleet.advance_time(180)
    assert "a sum timed out after 60 s, waiting for b (offline)" in failure(fleet)
    assert fleet.outcome("e:0001").verdicts["b"].endswith("did not finish, and it is offline")
    assert fleet.topics("/cancel") == [f"tasks/{fleet.sum_id}:b/cancel"]


def test_limit_does_not_cover_the_whole_fit_or_the_coordinators_absence(fleet):
    fleet.start_fit(timeout_s=60.0)
    fleet.disconnect()
    fleet.advance_time(1000)
    fleet.reconnect()
    while not fleet.round("e:0001").status.final:
        fleet.advance_time(50)
        fleet.run_sums()
    assert fleet.outcome("e:0001").model_digest == EXPECTED_DIGEST


def test_silent_attempt_is_replaced_by_one_with_more_time(fleet):
    fleet.start_fit(timeout_s=300.0, deadline_s=86_400.0)
    fleet.report("a", TaskStatus.RUNNING)
    fleet.advance_time(340)
    assert fleet.message == "waiting for a (running)"
    fleet.advance_time(100)
    assert fleet.requests[-1].timeout_s == 600
    fleet.run_tasks()
    fleet.advance_time(30)
    assert fleet.message == "waiting for the total; is the sum server running?"
    fleet.handle(SecureSumFinished(fleet.now, fleet.sum_id, problem="no committee"))
    fleet.disconnect()
    fleet.reconnect()
    fleet.advance_time(1)
    assert fleet.message == "waiting to retry a sum after no committee"
    fleet.advance_time(5)
    assert fleet.finish() == EXPECTED_DIGEST
    assert notices(fleet, "retry") == ["a sum was retried after no committee"]


def test_repeated_failure_ends_the_fit_with_the_devices_error(fleet):
    """A fit gives up after five failures of one sum and reports the last error (FIT-012)."""
    fleet.start_fit(deadline_s=86_400.0)
    for _ in range(5):
        fleet.report("c", TaskStatus.FAILED, "memory_limit")
        fleet.report("a", TaskStatus.CANCELLED)
        fleet.advance_time(40)
    assert "a sum failed 5 times; the last error: c: memory_limit: details" in failure(fleet)


@pytest.mark.parametrize(
    ("code", "verb"),
    [
        ("needs_consent", "cannot fit trees"),
        ("consent_withdrawn", "cannot fit trees"),
        (None, "refused: data_refused"),
    ],
)
def test_a_fit_recognizes_missing_consent_by_its_code(fleet, code, verb):
    """The failure repeats the device's own explanation, whatever its wording is (FIT-015)."""
    sum_id = fleet.start_fit().sum_id
    task = TaskInfo(
        f"{sum_id}:b", TaskStatus.FAILED, "sha", "data_refused", "ask", message_code=code
    )
    fleet.handle(SumTaskChanged(fleet.now, sum_id, "b", task))
    assert f"b {verb}: ask" in failure(fleet)


def test_the_losses_of_a_regression_are_standardized_like_those_of_an_evaluation():
    """A fit's status divides its losses by the square of the label's scale (FIT-030)."""
    schema, x = json.loads(schema_json([None], 0)), np.arange(200.0)[:, None]
    schema["output"]["scale"] = 100.0
    fit = run_fit([ReferenceSite(x, 2 * x[:, 0])], json.dumps(schema), **HYPERPARAMS)
    status = fits._build_status(fit)
    assert status.label_scale == 100
    assert status.training_loss == pytest.approx(fit.progress.training_loss / 100**2)
    assert status.held_out_losses[-1] == pytest.approx(fit.losses[-1][1] / 100**2, rel=1e-5)


def test_refusal_fails_the_fit_immediately(fleet):
    """An owner's refusal is not retried, and is listed as that device's failure (FIT-015)."""
    fleet.start_fit().report("b", TaskStatus.FAILED, "data_refused")
    assert failure(fleet).startswith("b refused: data_refused: details")
    (entry,) = fleet.experiment("e").device_failures
    assert (entry.device, entry.cause) == ("b", "data_refused")


def test_missing_binding_names_the_file(fleet):
    """If no binding launches sums, the fit's failure names `workloads/trees.toml` (FIT-016)."""
    fleet.handle(RoundStartsRejected(fleet.now, {}, lacks_fit_binding=True))
    fleet.start_fit().advance_time(3)
    assert "workloads/trees.toml" in failure(fleet)


def test_rejected_request_fails_the_fit_with_the_managers_reason(fleet):
    fleet.start_fit().handle(SumLaunched(fleet.now, fleet.sum_id, "sha"))
    fleet.handle(RoundStartsRejected(fleet.now, {"sha": "too many tasks"}))
    fleet.advance_time(3)
    assert "the manager rejected a sum: too many tasks" in failure(fleet)


def test_total_of_the_wrong_size_fails_the_fit(fleet):
    fleet.start_fit()
    manifest = fleet.adapters.blob(b"1234", "sum-server").encode()
    fleet.deliver(f"fl/fits/{fleet.sum_id}/total", manifest, content_type=MANIFEST_CONTENT_TYPE)
    assert "a total has 4 bytes instead of" in failure(fleet)


def test_large_queries_and_totals_are_blobs_and_are_withdrawn(fleet, monkeypatch):
    """Only the current query's blob is retained, and none remains after the fit (FIT-021)."""
    monkeypatch.setattr(fits, "MAX_INLINE_QUERY_BYTES", 10)
    fleet.start_fit()
    while not fleet.round("e:0001").status.final:
        assert sum("/coordinator/" in topic for topic in fleet.adapters.broker.retained) == 2
        topic, total = fleet.run_tasks().popitem()
        manifest = fleet.adapters.blob(total, "sum-server").encode()
        fleet.deliver(topic, manifest, content_type=MANIFEST_CONTENT_TYPE)
    assert fleet.outcome("e:0001").model_digest == EXPECTED_DIGEST
    assert not any("/coordinator/" in topic for topic in fleet.adapters.broker.retained)


def test_changed_table_restarts_the_fit_at_most_three_times(fleet):
    """A fourth change of a device's table fails the fit and removes its files (FIT-017)."""
    growing(fleet)
    for _ in range(4):
        while fleet.is_full():
            fleet.run_sums()
        fleet.sites["a"].fingerprint += 1
        fleet.run_sums()
    assert "after 3 restarts, a device's table changed" in failure(fleet)
    assert notices(fleet, "retry")[0].startswith("the fit restarted, because a device's table")
    assert fleet.adapters.spooled() == []


@pytest.mark.parametrize("content", [None, b"damaged"])
def test_lost_checkpoint_restarts_the_fit(fleet, content):
    growing(fleet)
    (path,) = (path for path in fleet.adapters.spooled() if "checkpoint" in path.name)
    path.unlink() if content is None else path.write_bytes(content)
    fleet.advance_time(3) if content is None else fleet.run_sums()
    assert fleet.finish() == EXPECTED_DIGEST


def test_base_model_is_awaited_and_must_consist_of_trees(fleet):
    fleet.adapters.retain(BASE, b"no model")
    fleet.start_fit(deadline_s=86_400.0)
    fleet.is_paused = True
    fleet.advance_time(340)
    assert fleet.message == "waiting for the base model; is the model server running?"
    fleet.adapters.retain(BASE, encode_safetensors({"w": fleet.sites["a"].x}, {}))
    fleet.unpause()
    assert "is not a tree model" in failure(fleet)


def test_fit_without_a_checkpoint_waits_for_a_lost_model_index(fleet):
    """The broker may restart without retained messages while the model server is down."""
    fleet.is_paused = True
    fleet.start_fit(deadline_s=86_400.0)
    index = fleet.states.get("index", "")
    fleet.states.put(("index", ""), None)
    fleet.advance_time(340)
    fleet.states.put(("index", ""), index)
    fleet.unpause()
    assert fleet.finish() == expected_digest(fleet.names)


@pytest.mark.parametrize("was_unmasked", [True, False])
def test_resumed_experiment_continues_its_checkpoint(fleet, was_unmasked):
    """A total that was unmasked during the stop is fetched, not summed again (FIT-018)."""
    results = growing(fleet).run_tasks()
    sums = len(fleet.requests)
    stop(fleet)
    fleet.deliver(*dict(results).popitem())
    fleet.restart()
    fleet.reconnect()
    assert resume(fleet) is None
    fleet.advance_time(0)
    assert fleet.topics("/resend") == [f"tasks/sums/{fleet.sum_id}/resend"]
    fleet.deliver(*results.popitem()) if was_unmasked else fleet.advance_time(3)
    assert len(fleet.requests) == sums + 1
    assert fleet.finish("e:0002") == EXPECTED_DIGEST
    assert len(fleet.requests) == fleet.experiment("e").fit.sums + (not was_unmasked)
    assert fleet.adapters.spooled() == []


def test_total_that_arrived_before_a_stop_is_applied_after_the_resume(fleet):
    growing(fleet).is_paused = True
    fleet.run_sums()
    stop(fleet)
    fleet.unpause()
    assert len(fleet.adapters.spooled()) == 3
    resume(fleet)
    fleet.advance_time(3)
    assert fleet.finish("e:0002") == EXPECTED_DIGEST
    assert len(fleet.requests) == fleet.experiment("e").fit.sums


def test_resumed_experiment_starts_afresh_with_other_devices(tmp_path):
    fleet = FitFleet(folder=tmp_path, names="abcd")
    stop(growing(fleet, at_least=3))
    fleet.take_offline("d")
    resume(fleet)
    fleet.advance_time(0)
    assert fleet.finish("e:0002") == EXPECTED_DIGEST
    assert fleet.adapters.spooled() == []


def test_checkpoint_is_deleted_with_its_round(tmp_path):
    fleet = FitFleet(folder=tmp_path, keep=RetentionLimits(rounds=0))
    stop(growing(fleet))
    assert (fleet.states.all("fit"), fleet.adapters.spooled()) == ({}, [])


def test_each_scheduled_run_is_a_fresh_fit_on_the_devices_that_support_trees(fleet):
    """A failed run leaves no checkpoint, and a device without trees is left out (FIT-005)."""
    fleet.bring_online("phone", runtimes=RUNTIMES[:2])
    fleet.set_clock("2026-01-10T01:59:00+00:00")
    fleet.start_fit(cron="0 * * * *", rounds=2, at_least=3, participants=(), among={})
    fleet.advance_time(60)
    fleet.run_sums(COUNT_SUMS).report("a", TaskStatus.FAILED, "data_refused")
    assert fleet.states.all("fit") == {}
    assert fleet.outcome("e:0001").message.endswith("the next scheduled run starts a new fit.")
    fleet.advance_time(3600)
    assert fleet.finish("e:0002") == EXPECTED_DIGEST


@pytest.mark.parametrize(
    ("settings", "partner", "devices"),
    [
        ({"analyses": ["trees"]}, "a", "abcd"),
        ({"analyses": ["trees"]}, "absent", "abc"),
        ({"analyses": ["trees"], "min_cell": 5}, "a", "abc"),
        ({}, "a", "abc"),
    ],
)
def test_a_device_whose_terms_refuse_trees_is_not_ready(fleet, settings, partner, devices):
    """A device joins a fit only if its owner's analyses, partners and limits allow it (FIT-005)."""
    policy = MountPolicy(images=("*",), settings=settings, partners=(f"{partner}:{'0' * 32}",))
    terms = Presence(
        proplet_id="d", status=PresenceStatus.ONLINE, boot_id="b", runtimes=RUNTIMES,
        guarded=("train",), policies={"train": (policy,)},
    )  # fmt: skip
    fleet.bring_online("d", runtimes=RUNTIMES, owner_terms=terms)
    fleet.start_fit(at_least=3, participants=(), among={})
    assert "".join(fleet.requests[-1].devices) == devices


@pytest.mark.parametrize("is_named", [False, True])
def test_check_of_one_owners_terms_does_not_read_the_whole_fleet(fleet, is_named):
    """Checking one device never lists the fleet, which would take quadratic time (FIT-005)."""

    class Unlistable(dict):
        __iter__ = items = None

    policy = MountPolicy(
        images=("*",), settings={"analyses": ["trees"]}, partners=(f"a:{'0' * 32}",)
    )
    terms = Presence(
        proplet_id="d", status=PresenceStatus.ONLINE, boot_id="b", runtimes=RUNTIMES,
        guarded=("train",), policies={"train": (policy,)}, sums_of={"train": 3},
    )  # fmt: skip
    fleet.bring_online("d", runtimes=RUNTIMES, owner_terms=terms)
    fleet.start_fit(at_least=3, participants=(), among={})
    request = fleet.states.get("experiment", "e").request
    if is_named:
        request = request.model_copy(update={"participants": ("d", "a"), "among": None})
    snapshot = FleetSnapshot(Unlistable(fleet.states.all("proplet")), {}, is_complete=True)
    assert find_unready_reason(request, snapshot, "d") is None


def test_a_completed_fit_cannot_be_extended(fleet):
    """A resume is rejected with a pointer to the hyperparameter `trees` (FIT-018)."""
    fleet.start_fit().finish()
    stop(fleet)
    for options in ({}, {"rounds": 2}):
        assert "hyperparameter `trees`" in resume(fleet, **options)


def test_skipped_rows_get_a_notice(fleet):
    """The notice counts the skipped rows and suggests `roost model extend` (FIT-032)."""
    answer = fleet.sites["a"].answer

    def skip_rows(query):
        values = answer(query)
        values[4] = 7
        return values

    fleet.sites["a"].answer = skip_rows
    fleet.start_fit().finish()
    [notice] = notices(fleet, "skipped_rows")
    assert notice.startswith("the fit skipped 7 rows")
    assert "`roost model extend global_model --class CLASS`" in notice


def test_rows_skipped_for_their_exposure_get_their_own_notice(fleet, monkeypatch):
    """A fit of rates blames a blank, zero or negative exposure for skipped rows (FIT-032)."""
    build, rates = fits._build_status, {"variance_power": 1.0, "skipped_rows": 1}
    monkeypatch.setattr(fits, "_build_status", lambda fit: build(fit).model_copy(update=rates))
    fleet.start_fit().finish()
    expected = "the fit skipped 1 row whose exposure is blank, zero or negative"
    assert notices(fleet, "skipped_rows") == [expected]


def test_sums_are_requested_in_the_name_of_the_experiments_user(fleet):
    """The topic of a sum's request names the analyst, and no round start is sent (FIT-006)."""
    fleet.requester = Requester(RequesterRole.ANALYST, "ann")
    fleet.start_fit()
    assert "/ann/" in fleet.adapters.broker.published[-1].topic
    assert not fleet.topics("fl/rounds/start")


def test_updates_and_totals_of_ordinary_rounds_do_not_count(fleet):
    fleet.start_fit()
    fleet.handle(EvaluationArrived(fleet.now, "e:0001", "a", {"num_samples": 1}))
    fleet.handle(SecureTotalArrived(fleet.now, "e:0001", SecureSum("e:0001/total")))
    assert (fleet.round("e:0001").tally.updates, fleet.finish()) == (0, EXPECTED_DIGEST)


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"hyperparams": {"epochs": 2}}, "boosted trees have no hyperparameter 'epochs'"),
        ({"k_of_n": 2}, "with a quorum below the number of devices"),
        ({"strategy": "fedadam"}, "with an aggregation strategy"),
        ({"participants_per_round": 3}, "with client sampling"),
        ({"on_timeout": "aggregate"}, "with partial aggregation"),
        ({"max_staleness": 1}, "with asynchronous aggregation"),
        ({"epsilon": 1.0}, "with differential privacy"),
        ({"histogram_image": None}, "need histogram_image"),
        ({"update_type": None}, "need either update_type"),
        ({"unmasked_histograms": True}, "need either update_type"),
        ({"architecture": None}, "histogram_image applies only to boosted trees"),
    ],
)
def test_options_that_do_not_apply_to_trees_are_refused(fleet, fields, problem):
    """The experiment fails before any sum, and its message names the option (FIT-007)."""
    assert problem in fleet.start_fit(**fields).message
    assert (fleet.experiment("e").state, fleet.requests) == ("failed", [])
