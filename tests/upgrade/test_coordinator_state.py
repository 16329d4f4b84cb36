"""The coordinator continues the experiments, and performs the effects, that a release stored.

``python -m tests.upgrade.test_coordinator_state COMMIT`` records each situation with that commit's
code. Never change a recording.
"""

import base64
import hashlib
import json
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from roost.chassis.effects import Publish
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.chassis.storage.serialization import OutboxRow, Serializer
from roost.coordinator.adapters.problems import experiment_problems
from roost.coordinator.core.effects import FetchModel
from roost.coordinator.core.events import EvaluationArrived
from roost.coordinator.core.experiment.start_requests import build_start_payload
from roost.coordinator.core.handle import CoordinatorCore
from roost.protocol.round.formats.model import digest, parse_model
from roost.protocol.round.messages import EvaluationStart, ModelVersion, RoundStart
from roost.protocol.round.promotion import Promotion
from roost.protocol.round.result_table import LOCAL_BASELINE
from roost.protocol.task.state import TaskStatus

from tests.coordinator.adapter_harness import AdapterHarness
from tests.coordinator.core import test_problems as problems
from tests.coordinator.core import test_table_checks as tables
from tests.coordinator.core.test_pooling import values
from tests.coordinator.core.test_result_table import sites
from tests.coordinator.core.test_submission import Study, study_with_new_model
from tests.coordinator.fleet import Fleet
from tests.coordinator.system_harness import safetensors_model
from tests.coordinator.world import BASE
from tests.support.releases import call_in_release

from .test_waiting_states import dump, load

FOLDER = Path(__file__).with_name("coordinator_state")
STARTS = {start.__name__: start for start in (RoundStart, EvaluationStart)}
EFFECTS = Serializer({}, [FetchModel])
STATE_TOPIC = "fl/experiments/e/state"
ACCURACY = (0.9,) * 7
ONE_CLASS = {"accuracy": 0.9, "positive_label_share": 0.0}


def answer_round(fleet, reply):
    """Answer the latest round with the means and pooled values of `reply(version)`."""
    *_, start = fleet.starts.values()
    means, pooled = reply(int(start.model_uri.rpartition("_v")[2]))
    means = {**means, "num_samples": 100}
    if getattr(start, "local_hyperparams", None):
        means[LOCAL_BASELINE] = 1
    for device in start.participants:
        if isinstance(start, EvaluationStart):
            fleet.handle(EvaluationArrived(fleet.now, start.round_id, device, means, pooled=pooled))
        else:
            update = fleet.make_update(device, start.round_id, base_model_uri=start.model_uri)
            fleet.bad.discard(update.spool)
            fleet.deliver_update(replace(update, num_samples=1, evaluation=means, pooled=pooled))


def score_four_positives(version):
    """Return an F1 that gains clearly on 100 samples, but not on the 4 positives behind it."""
    return {}, {"f1": values("ratio", (0.9 if version else 0.5) * 8, 8)}


def fail_round_on_b(fleet, round_id):
    fleet.task("b", TaskStatus.FAILED, round_id, reason="exit_code")
    fleet.train(round_id, "a")


def fail_one_round():
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment(participants=("a", "b"), k_of_n=1, at_least=None)
    fail_round_on_b(fleet, "e:0001")
    return fleet


def await_first_evaluation():
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment()
    return fleet


def score_local_baseline():
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment(objective="max:f1", local_baselines=True)
    for _ in range(3 + 1 + 2):  # The rounds, the final evaluation, and two steps of the baselines.
        answer_round(fleet, score_four_positives)
    return fleet


def fail_model_creation():
    study = study_with_new_model()
    study.set_task("failed", reason="exit_code", message="bug at a")
    return study


def survey_for_extended_model():
    site = tables.start()
    site.read(is_extended=True)
    site.reply(a="{}", b="{}")
    return site


def train_extended_model():
    extended = tables._Tables(accuracy=ACCURACY, new_classes=tables.NEW_CLASS_JAM)
    site = tables.start(extended, test_on=None)
    site.pass_check(extends=True)
    return site


def score_candidate_on_one_class():
    site = tables.start()
    site.pass_check()
    site.step()
    site.step(a=ONE_CLASS, b=ONE_CLASS)
    return site


def describe_fleet(fleet):
    """Return the coordinator's stored state, and what the other services hold."""
    return {
        "now": fleet.now,
        "timers": fleet.timers,
        "states": dump(CoordinatorCore, fleet.states),
        "published": fleet.published_on(STATE_TOPIC)[-1].decode(),
        "versions": [version.model_dump_json() for version in fleet.versions],
        "promotions": [move.model_dump_json() for move in getattr(fleet, "moves", ())],
        "starts": [(type(s).__name__, s.encode().decode()) for s in fleet.starts.values()],
    }


def describe_fetch():
    """Return a pending fetch of a model that differs from its source only in its metadata."""
    tensors = {"w": np.ones(2, "<f4")}
    source, wanted = (safetensors_model(tensors, threshold=value) for value in ("0.5", "0.1"))
    effect = FetchModel("rollback", BASE, digest(tensors), hashlib.sha256(wanted).hexdigest())
    row = EFFECTS.dump_effect(effect)
    return {
        "effect": [row.kind, row.body.decode()],
        "source": base64.b64encode(source).decode(),
        "wanted": base64.b64encode(wanted).decode(),
    }


def write_recording(release):
    situations = (
        fail_one_round, await_first_evaluation, score_local_baseline, fail_model_creation,
        survey_for_extended_model, train_extended_model, score_candidate_on_one_class,
    )  # fmt: skip
    recording = {play.__name__: describe_fleet(play()) for play in situations}
    FOLDER.mkdir(exist_ok=True)
    with (FOLDER / f"{release}.json").open("x") as file:
        print(json.dumps({**recording, "fetch": describe_fetch()}), file=file)


@pytest.fixture(params=sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def recording(request):
    return json.loads(request.param.read_text())


def restore(fleet, recorded):
    """Give a new fleet the state of a recorded situation."""
    fleet.now, fleet.timers = recorded["now"], recorded["timers"]
    for kind, id_, state in load(CoordinatorCore, recorded["states"]):
        fleet.states.put((kind, id_), state)
    fleet.effects.append(Publish(STATE_TOPIC, recorded["published"].encode(), retain=True))
    fleet.versions = [*map(ModelVersion.model_validate_json, recorded["versions"])]
    fleet.moves = [*map(Promotion.model_validate_json, recorded["promotions"])]
    starts = (STARTS[kind].decode(payload.encode()) for kind, payload in recorded["starts"])
    fleet.starts = {start.round_id: start for start in starts}
    return fleet


def resume(fleet, recorded):
    """Start the coordinator of a new fleet on a recorded situation, with a and b online."""
    restore(fleet, recorded).restart()
    return fleet.connect_and_sync("a", "b")


def test_a_stored_failure_counts_toward_a_devices_problem(recording):
    fleet = Fleet()
    fleet.core = ProblemReportingCore(fleet.core, experiment_problems(problems.SETTINGS))
    resume(fleet, recording["fail_one_round"])
    fail_round_on_b(fleet, "e:0002")
    assert problems.listed(fleet) == ["participants_failing: gets no updates from b"]


def test_the_first_evaluation_still_chooses_the_objective(recording):
    """EXP-028."""
    fleet = resume(Fleet(), recording["await_first_evaluation"])
    rare = {"accuracy": 0.98, "loss": 0.1, "positive_label_share": 0.02}
    answer_round(fleet, lambda _: (rare, {}))
    assert fleet.experiment("e").result.objective == "min:loss"


def test_a_baseline_keeps_its_sample_size_and_is_judged_by_it(recording):
    """EXP-055."""
    fleet = resume(Fleet(), recording["score_local_baseline"])
    stored = fleet.states.get("experiment", "e").results.baselines
    assert stored.sites["a"].effective_samples == 4
    for _ in range(3):  # The remaining steps.
        answer_round(fleet, score_four_positives)
    assert sites(fleet)["a"].verdict == "unclear"


def test_a_device_that_failed_to_create_the_model_is_not_asked_again(recording):
    """EXP-062."""
    study = restore(Study(), recording["fail_model_creation"])
    study.reboot("ready")
    for device in "bc":
        study.set_task("failed", reason="exit_code", message=f"bug at {device}")
    assert study.message.endswith("on c produced no model: bug at c (it also failed on a, b)")


def test_a_check_of_an_extended_model_leads_to_the_default_steps(recording):
    """TABLE-079."""
    site = resume(tables._Tables(), recording["survey_for_extended_model"])
    site.conclude()
    assert tables.steps_of(site, 1) == {"a": 300, "b": 300}


def test_a_round_of_an_extended_model_repeats_its_default_steps(recording):
    """TABLE-079."""
    experiment = resume(tables._Tables(), recording["train_extended_model"]).stored
    assert experiment.phase.default_steps == 300
    assert RoundStart.decode(build_start_payload(experiment)).steps == {"a": 300, "b": 300}


def test_a_stored_new_class_holds_back_a_promotion_that_does_not_test_it(recording):
    """EXP-077."""
    site = resume(tables._Tables(accuracy=ACCURACY), recording["train_extended_model"])
    assert site.compare(positive_label_share=0.0) == "untested_class"
    assert "no row of the new class jam" in site.notices()


def test_a_stored_score_on_one_class_gets_a_notice_when_it_is_promoted(recording):
    """EXP-077."""
    site = resume(tables._Tables(), recording["score_candidate_on_one_class"])
    site.step()
    assert site.decision.outcome == "promoted"
    assert "have only one class" in site.notices()


def test_a_pending_fetch_replaces_a_cached_model_with_other_metadata(recording, tmp_path):
    """MODEL-122."""
    recorded, harness = recording["fetch"], AdapterHarness(tmp_path)
    kind, body = recorded["effect"]
    effect = EFFECTS.load_effect(OutboxRow(kind, body.encode()))
    cached = harness.models.path(effect.digest)
    cached.write_bytes(base64.b64decode(recorded["source"]))
    harness.retain(BASE, base64.b64decode(recorded["wanted"]))
    harness.perform(effect)
    assert parse_model(cached.read_bytes()).metadata["threshold"] == "0.1"


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
