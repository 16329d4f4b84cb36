"""Automatic promotion: scheduled nights, missing scores, races with users, and privacy."""

from dataclasses import dataclass, field

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentStopRequested,
    SecureSumFinished,
    SecureTotalArrived,
)
from roost.coordinator.core.round.secure_aggregation import SecureSum, max_samples_per_device
from roost.protocol.round.messages import EvaluationStart, ModelRequest, ModelRequestOutcome
from roost.protocol.round.planning.dp_planning import _count_rounds
from roost.protocol.round.promotion import Promotion
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import version

from .test_experiments import experiment_request
from .test_privacy_accounting import DP_HYPERPARAMS, rounds, send_noisy_update


@dataclass
class _Site(Fleet):
    """A fleet whose model server keeps a production alias. `accuracy` is indexed by version."""

    accuracy: tuple = (0.5, 0.8, 0.9, 0.1, 0.9)
    moves: list = field(default_factory=list)
    responses: list = field(default_factory=list)
    promotes: bool = True

    def current_index(self):
        index = super().current_index()
        line = index.models["global_model"].model_copy(update={"promotions": tuple(self.moves)})
        return index.model_copy(
            update={"models": {"global_model": line}, "promotion_requests": tuple(self.responses)}
        )

    def _answer(self, effect):
        if not (
            isinstance(effect, Publish) and effect.topic == "fl/models/publish" and self.promotes
        ):
            return super()._answer(effect)
        request = ModelRequest.decode(effect.payload)
        reason = None if request.if_sequence in (None, len(self.moves)) else "stale_evidence"
        self.responses.append(
            ModelRequestOutcome(
                **request.model_dump(include={"request_id", "action", "name"}), reason=reason
            )
        )
        return self.index() if reason else self.promote(*request.versions, request.evidence)

    def promote(self, number, evidence=None):
        self.moves.append(
            Promotion(
                sequence=len(self.moves) + 1,
                version=number,
                sha256="11" * 32,
                time="",
                evidence=evidence,
            )
        )
        return self.index()

    def step(self, samples=100, **by_device):
        """Play the current round. A device's entry replaces its metrics; None makes it silent."""
        while self.experiment("e").waits:
            self.advance_time(10)
        start = self.starts[self.experiment("e").current_round]
        id_, metrics = start.round_id, {"accuracy": self.accuracy[int(start.model_uri[-1])]}
        if start.update_type == "sum":
            self.spools[id_] = "all"
            total = SecureSum(
                id_, 0.1, samples / max_samples_per_device(start.max_samples), 2, evaluation=metrics
            )
            self.handle(SecureTotalArrived(self.now, id_, total))
            self.handle(SecureSumFinished(self.now, id_, (), None))
            return start
        for device in start.participants:
            if not isinstance(start, EvaluationStart):
                send_noisy_update(self, id_, device)
            elif (own := by_device.get(device, metrics)) is not None:
                score = {**own, "num_samples": samples}
                self.handle(EvaluationArrived(self.now, id_, device, score, is_private=True))
        while not self.round(id_).status.final:
            self.advance_time(10)
        return start

    def night(self):
        """Play rounds until the next decision, and return its outcome."""
        before = self.decision
        while self.decision == before:
            self.step()
        return self.decision.outcome

    @property
    def decision(self):
        return self.experiment("e").promotion

    @property
    def served(self):
        return [move.version for move in self.moves]


def start_site(incumbent=0, devices="ab", **fields):
    site = _Site().connect_and_sync(*devices, *filter(None, [fields.get("test_on")]))
    site.set_clock("2026-01-10T01:00:30+00:00")
    if incumbent is not None:
        site.promote(incumbent)
    site.start_experiment(**{"promote": True, "cron": "* * * * *", "rounds": 4, **fields})
    return site


@pytest.mark.parametrize("fields", [{}, {"test_on": "lab"}])
def test_a_spoiled_night_is_rejected_and_the_next_starts_from_the_incumbent(fields):
    """A device that enrolls later takes part, and a tie is promoted (EXP-070, EXP-073)."""
    site = start_site(None, **fields)
    assert [site.night() for _ in range(3)] == ["promoted", "promoted", "rejected"]
    [alert] = site.effects_of(SendAlert)
    assert "_v3 was not promoted: accuracy 0.1 against 0.9 for version 2" in alert.text
    site.bring_online("c")
    assert site.night() == "promoted"
    assert (site.starts["e:0004"].model_uri[-1], site.invited_names("e:0004")) == ("2", "abc")
    assert site.invited_names("e:0004.incumbent") == fields.get("test_on", "abc")
    assert (site.served, site.experiment("e").state) == ([1, 2, 4], "completed")
    assert site.moves[0].describe().startswith("experiment e: accuracy 0.8 on ")


@pytest.mark.parametrize(
    ("fields", "served"),
    [({}, [0, 4]), ({"until": {"accuracy": 0.85}}, [0, 2]), ({"objective": "min:accuracy"}, [0])],
)
def test_without_a_schedule_only_the_final_version_is_a_candidate(fields, served):
    site = start_site(cron=None, test_on="lab", **fields)
    site.night()
    assert (site.served, site.experiment("e").state) == (served, "completed")


def test_only_a_bad_candidate_is_rolled_back_not_a_bad_incumbent():
    site = start_site(test_on="lab", on_worse="rollback")
    site.accuracy = (0.1, 0.9, 0.1)
    assert (site.night(), len(site.versions)) == ("promoted", 2)
    assert (site.night(), site.served) == ("rejected", [0, 1])


@pytest.mark.parametrize("earlier_rounds", [1, 2])
@pytest.mark.parametrize(
    "reports", [{"b": None}, {"b": {"loss": 1}}, {"a": {"x": 1}, "b": {"x": 1}}]
)
def test_a_missing_score_promotes_nothing(earlier_rounds, reports):
    """If either version lacks a comparable score, the result is `unscored` and alerts (EXP-071)."""
    site = start_site(rounds=1)
    for _ in range(earlier_rounds):
        site.step()
    site.step(**reports)
    assert (site.decision.outcome, site.served, len(site.effects_of(SendAlert))) == (
        "unscored",
        [0],
        1,
    )


def test_a_decision_without_the_broker_still_returns_to_the_incumbent():
    site = start_site(test_on="lab")
    site.step()
    site.disconnect()
    site.task("lab", TaskStatus.FAILED, "e:0001.test", "exit_code")
    site.advance_time(120)
    site.connect_and_sync()
    assert (site.decision.outcome, site.step().model_uri[-1]) == ("unscored", "0")


@pytest.mark.parametrize(
    ("counts", "outcome"), [((100, 101, 101), "promoted"), (range(100, 106), "unscored")]
)
def test_scores_on_different_data_are_repeated(counts, outcome):
    """Scoring repeats until the sample counts match, or gives up as `unscored` (EXP-071)."""
    site = start_site(test_on="lab")
    for samples in (0, *counts):
        assert site.decision is None
        site.step(samples)
    assert site.decision.outcome == outcome


def test_a_manual_promotion_prevails():
    """A user's promotion supersedes the comparison and becomes the base (EXP-072, EXP-073)."""
    site = start_site(test_on="lab")
    site.night()
    site.promote(0)
    assert site.step().model_uri[-1] == "0"
    site.step()
    site.promote(1)
    assert (site.night(), site.served, site.effects_of(SendAlert)) == (
        "superseded",
        [0, 1, 0, 1],
        [],
    )
    site.index()
    assert site.step().model_uri[-1] == "1"


def test_a_stopped_experiment_promotes_nothing():
    site = start_site()
    site.step()
    site.handle(ExperimentStopRequested(site.now, "e", "stopped"))
    assert (site.night(), site.experiment("e").state) == ("superseded", "stopped")


def awaiting_the_model_server():
    site = start_site(test_on="lab")
    site.promotes = False
    for _ in range(3):
        site.step()
    return site


@pytest.mark.parametrize("outcome", ["promoted", "unconfirmed"])
def test_the_request_is_repeated_across_a_restart_until_its_deadline(outcome):
    """The same promotion request is sent until it is confirmed or times out (EXP-072)."""
    site = awaiting_the_model_server()
    site.restart()
    site.connect_and_sync()
    site.promotes = outcome == "promoted"
    site.advance_time(610)
    assert (site.decision.outcome, len(set(site.published_on("fl/models/publish")))) == (outcome, 1)


@pytest.mark.parametrize(("samples", "outcome"), [(100, "promoted"), (101, "unscored")])
def test_held_out_scores_stay_in_secure_sums(samples, outcome):
    """Both comparisons use secure sums, and unequal sample counts promote nothing (EXP-074)."""
    site = start_site(
        devices="abc",
        participants=tuple("abc"),
        k_of_n=3,
        at_least=None,
        cron=None,
        rounds=1,
        update_type="sum",
    )
    assert [site.step(count).update_type for count in (100, 100, samples)] == ["sum"] * 3
    assert site.decision.outcome == outcome


@pytest.mark.parametrize(("test_on", "per_night"), [(None, 3), ("lab", 1)])
def test_rejected_rounds_and_comparisons_count_toward_epsilon(test_on, per_night):
    """Spend includes rejected candidates and held-out comparisons (EXP-073, EXP-074)."""
    site = start_site(hyperparams=DP_HYPERPARAMS, test_on=test_on)
    site.accuracy = (0.5, 0.4, 0.9, 0.8, 0.9)
    assert [site.night() for _ in range(4)] == ["rejected", "promoted"] * 2
    assert [v.parent for v in site.versions[1:]] == [0, 0, 2, 2]
    assert site.versions[4].privacy == rounds(3 * per_night + 1)
    assert site.experiment("e").privacy == rounds(4 * per_night)
    request = experiment_request(promote=True, cron="@daily", rounds=4, test_on=test_on)
    assert sum(_count_rounds(request)) == 4 * per_night


def test_a_private_experiment_never_continues_from_an_unprotected_version():
    """A promoted version without privacy does not become the next round's base (EXP-073)."""
    site = start_site(hyperparams=DP_HYPERPARAMS)
    site.night()
    site.versions.append(version(2, "aa" * 32, "other"))
    site.promote(2)
    assert site.step().model_uri[-1] == "1"


@pytest.mark.parametrize(
    "fields",
    [
        {"hyperparams": {"holdout": 0}},
        {"hyperparams": DP_HYPERPARAMS, "task_wasm_image": "program:p"},
    ],
)
def test_a_request_without_any_score_is_rejected(fields):
    """Promotion is rejected without held-out data or with a private script (EXP-074)."""
    assert "promotion needs scores" in start_site(**fields).message
