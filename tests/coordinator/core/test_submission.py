"""Experiments that wait for approvals, their initial model and a row count."""

import json

import pytest
from roost.chassis.pending_changes import TypedChanges
from roost.coordinator.core.effects import FetchInitialModel, PublishModel, Tidy
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentRequested,
    ExperimentStopRequested,
    InitialModelArrived,
    InitialModelFetched,
    PreparationTaskChanged,
    PropletPresenceReceived,
)
from roost.coordinator.core.external_state import PropletCapabilities
from roost.coordinator.core.problems import find_faults
from roost.coordinator.core.submission import handlers
from roost.protocol.round.messages import ExperimentStart, ModelIndex, ModelLine, RefusedPublish
from roost.protocol.round.planning.base_version import ProjectRun, choose_model
from roost.protocol.round.preparation import Preparation
from roost.protocol.round.privacy import Gaussian, Spent
from roost.protocol.round.promotion import Promotion
from roost.protocol.round.provenance import ModelCode, Provenance
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.projects import ProjectStatus
from roost.protocol.task.state import TaskState, TaskStatus
from roost.wire.requester import Requester

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE, sha, version

PROJECT_DIGEST, WEIGHTS_DIGEST, DAY_S = "ab" * 32, "cd" * 32, 86_400
RUNTIMES = ("program", "projects", "sums")
PROJECT = {
    "name": "study",
    "digest": PROJECT_DIGEST,
    "task_id": "d",
    "superseded": ("old",),
    "timeout_s": 7 * DAY_S,
}
ANY_DEVICE = {"among": {}, "participants": [], "at_least": 1}


class Study(Fleet):
    """The devices a, b and c, and the experiment `e`."""

    def submit(self, base="latest", needed=3, user=None, steps=(), **fields):
        """Submit the experiment; with `needed=0`, without a project."""
        defaults = tuple({"k_of_n", "timeout_s", "deadline_s"} - fields.keys())
        project = {**PROJECT, "needed": needed} if needed else None
        steps = {
            "project": project,
            "base": base,
            "defaults": defaults,
            "fingerprint": sha(str(fields)),
            **dict(steps),
        }
        common = {"experiment_id": "e", "rounds": 2, "k_of_n": 3, "participants": list("abc")}
        payload = json.dumps(
            {**common, "model_uri": BASE, "task_wasm_image": f"program:{PROJECT_DIGEST}", **fields}
        )
        request = ExperimentStart.decode(payload.encode())
        self.handle(
            ExperimentRequested(
                self.now, request, payload, sha(f"{payload}{steps}"), user, (), Preparation(**steps)
            )
        )
        return self

    def report(self, names, state, delivery="d", **card):
        """Let devices report the project's state, or go offline."""
        status = ProjectStatus(name="study", digest=PROJECT_DIGEST, state=state, delivery=delivery)
        card = {
            "runtimes": RUNTIMES,
            "programs": (PROJECT_DIGEST,) * (state == "ready"),
            "projects": (status,),
            **card,
        }
        for name in names:
            self.handle(
                PropletPresenceReceived(
                    self.now, name, state == "offline", PropletCapabilities(**card)
                )
            )
        self.advance_time(0.2)
        return self

    def skip(self, seconds):
        """Jump ahead in time, and run the next check."""
        self.now += seconds
        self.advance_time(5)

    def reboot(self, state, downtime_s=0):
        """Restart the coordinator."""
        self.restart()
        self.now += downtime_s
        self.connect()
        self.report("abc", state).index()
        self.advance_time(3)

    def set_task(self, state, task_id=None, **fields):
        """Report the state of a task, by default the one that creates the model."""
        task = TaskState.model_construct(
            task_id=task_id or self.shown.waiting.task_id, state=TaskStatus(state), **fields
        )
        self.handle(PreparationTaskChanged(self.now, task))
        self.advance_time(0.2)

    def fetched(self, **result):
        """Finish the download of the initial model."""
        self.handle(InitialModelFetched(self.now, self.order_id, **result))
        self.advance_time(0.2)

    @property
    def shown(self):
        """The published state."""
        return self.experiment("e")

    @property
    def order_id(self):
        """The id of the current request for a model."""
        return self.shown.waiting.task_id.partition(":")[0]


def fleet(state="pending", **options):
    return Study(**options).connect_and_sync(*"abc").report("abc", state)


def study_with_new_model(**options):
    return fleet("ready", versions=[], **options).submit("new")


def test_wait_survives_downtime_and_starts_from_the_newest_version():
    """Days of waiting for approvals count toward no time limit (EXP-060)."""
    study = fleet().submit(until={"seconds": 60}).report("a", "ready").report("b", "offline")
    assert (study.shown.state, study.shown.waits, study.shown.waiting.reason) == (
        "running",
        True,
        "approval",
    )
    assert study.shown.waiting.devices == {"b": "offline", "c": "pending"}
    study.versions.append(version(1))
    study.reboot("ready", 9 * DAY_S)
    assert (study.shown.waiting, study.starts["e:0001"].model_uri) == (None, version(1).topic)
    study.train("e:0001")
    assert study.invited_names("e:0002") == "abc"


@pytest.mark.parametrize(("promote", "base"), [(True, 1), (None, 2)])
def test_promoting_experiment_starts_from_the_version_in_production(promote, base):
    """A version promoted during the wait is the base, although another is newer (EXP-066)."""
    study = fleet().submit(promote=promote)
    study.versions += [version(1), version(2)]
    promotion = Promotion(sequence=1, version=1, sha256=PROJECT_DIGEST, time="2026-01-01T00:00:00Z")
    line = ModelLine(latest=2, versions=tuple(study.versions), promotions=(promotion,))
    study.deliver_index(ModelIndex(models={"global_model": line}))
    assert study.report("abc", "ready").starts["e:0001"].model_uri == version(base).topic


@pytest.mark.parametrize(
    ("state", "card", "code"),
    [
        ("failed", {}, "failed"),
        ("ready", {"programs": ()}, "blocked"),
        ("ready", {"readers": {"train": {}}}, "blocked"),
    ],
)
def test_owner_can_fix_a_fault_after_a_review(state, card, code):
    """A device's fault is fatal only if the experiment never waited for an owner (EXP-061)."""
    study = fleet().submit().report("ab", "ready").report("c", state, **card)
    assert study.shown.waiting.devices == {"c": code}
    assert study.report("c", "ready").invited_names("e:0001") == "abc"
    unattended = fleet("ready").report("c", state, "old", **card).submit()
    assert unattended.shown.waiting.devices == {"c": "receiving"}
    assert unattended.report("c", state, **card).shown.failed_while.devices == {"c": code}


def test_rejection_and_expiry_fail_and_free_the_id():
    """An experiment fails if an owner rejects its project, or after a week's wait (EXP-061).

    Another user cannot then reuse its id, but the same user can (EXP-065).
    """
    study = fleet().submit().report("b", "rejected")
    assert "b: rejected by the owner" in study.message
    study.report("b", "pending").submit().submit(rounds=3, user=Requester.parse("analyst/eve"))
    assert study.shown.state == "failed"
    study.submit(rounds=3).skip(7 * DAY_S)
    assert study.shown.failed_while.timed_out
    assert "c: cannot receive" in fleet().report("c", "pending", runtimes=()).submit().message


def test_failure_before_the_first_round_is_a_problem():
    """An owner's rejection opens an urgent problem, but the wait itself does not (EXP-003).

    Regression: nobody was told, although the user need not wait for the owners.
    """
    study = fleet().submit()
    assert not any(f.is_urgent for f in find_faults(TypedChanges(study.states), study.now))
    study.report("b", "rejected")
    (fault,) = find_faults(TypedChanges(study.states), study.now)
    assert "b: rejected by the owner" in fault.cause
    assert fault.fix.startswith("After a fix, start it again")


def test_lost_deliveries_are_named(monkeypatch):
    monkeypatch.setattr(handlers, "MAX_TASKS", 2)
    study = fleet().report("ab", "pending", projects=())
    for name, state in {"x": "failed", "a": "expired", "b": "succeeded"}.items():
        study.set_task(state, f"d:{name}")
    study.submit().skip(30)
    assert study.shown.waiting.devices == {"a": "undelivered", "b": "undelivered", "c": "pending"}


def test_quorum_starts_without_the_others():
    study = fleet().submit(needed=2, k_of_n=2).report("c", "installing").report("ab", "ready")
    assert study.shown.waiting.reason == "installation"
    study.skip(30)
    assert study.invited_names("e:0001") == "ab"
    assert "starting without c" in study.shown.notices[0].text
    sampled = fleet().submit(needed=2, steps={"share": 0.9}, participants_per_round=3, timeout_s=9)
    start = sampled.report("ab", "ready").starts["e:0001"]
    assert (start.k_of_n, start.timeout_s) == (2, 9)
    tested = fleet().submit(needed=1, test_on="c", **ANY_DEVICE).report("ab", "ready")
    assert tested.shown.waiting.devices == {"c": "pending"}
    unknown = fleet("ready").submit(test_on="new")
    assert unknown.shown.waiting.devices == {"new": "offline"}


@pytest.mark.parametrize("fields", [{}, ANY_DEVICE])
def test_policy_from_the_review_enables_secure_aggregation(fields):
    study = fleet().submit(needed=1, steps={"defaults": ("at_least",)}, **fields)
    assert study.report("a", "ready", min_sum_devices={"train": 3}).shown.waiting.needed == 3
    assert study.report("bc", "ready").starts["e:0001"].update_type == "sum"


def test_resubmission_conflict_and_stop():
    """A rival request fails, and a permitted stop cancels the pending tasks (EXP-065).

    Another analyst's stop cancels nothing.
    """
    study = (
        study_with_new_model().submit("new", steps={"nonce": "again"}).submit(experiment_id="other")
    )
    assert "already waiting" in study.experiment("other").message
    assert study.status().last_refusal is None
    task_id = study.shown.waiting.task_id
    study.handle(ExperimentStopRequested(study.now, "e", "no", Requester.parse("analyst/eve")))
    assert not study.published_on("tasks/d/cancel")
    study.handle(ExperimentStopRequested(study.now, "e", "withdrawn"))
    assert (study.shown.state, study.shown.waiting) == ("stopped", None)
    assert (
        study.published_on("tasks/d/cancel")
        == study.published_on(f"tasks/{task_id}/cancel")
        == [b""]
    )


def test_model_is_created_once_despite_a_restart_at_each_step():
    """The same request is repeated, and only the chosen device's first model is used (EXP-062)."""
    study = study_with_new_model(server_away=True)
    task_id = study.shown.waiting.task_id
    study.reboot("ready", DAY_S)
    first, again = study.published_on("fl/first/start")
    assert first == again
    study.set_task("succeeded")
    study.skip(5)
    assert study.published_on(f"tasks/{task_id}/resend")
    for sender in "baa":
        study.handle(InitialModelArrived(study.now, study.order_id, sender, sender.encode()))
    assert [effect.content for effect in study.effects_of(FetchInitialModel)] == ["YQ=="]
    study.skip(DAY_S)
    study.fetched(digest=WEIGHTS_DIGEST)
    study.server_away = False
    study.reboot("ready", 60)
    assert WEIGHTS_DIGEST in study.effects_of(Tidy)[-1].models
    assert (len(study.versions), study.invited_names("e:0001")) == (1, "abc")


def test_creation_with_a_default_timeout_follows_its_task():
    """The initial model's task may run for hours without being replaced (ROUND-140)."""
    study = study_with_new_model()
    assert json.loads(study.published_on("fl/first/start")[-1])["timeout_s"] == DAY_S
    order_id = study.order_id
    study.set_task("running")
    study.skip(3 * 3600)
    study.set_task("succeeded")
    study.skip(60)
    assert (study.order_id, study.shown.waiting.devices) == (order_id, {"a": "working"})


def test_creation_for_an_earlier_client_times_out_after_half_an_hour():
    study = fleet("ready", versions=[]).submit(
        "new", timeout_s=300, steps={"defaults": ("timeout_s",)}
    )
    study.set_task("running")
    study.skip(1800)
    assert "timed out after 1800 s" in study.message


@pytest.mark.parametrize(
    ("state", "fields", "text"),
    [
        ("failed", {"message": "ValueError"}, "ValueError"),
        ("failed", {"reason": "data_refused"}, "roost model push"),
        ("failed", {"reason": "data_refused", "message": "No sandbox."}, "model: No sandbox. If"),
        ("succeeded", {}, "its output is not a model (empty)"),
        ("succeeded", {"stderr_tail": "roost.train: no round"}, "no model: no round"),
        ("running", {}, "timed out after 86400 s"),
    ],
)
def test_failed_creation_names_the_device_and_the_cause(state, fields, text):
    study = study_with_new_model()
    study.report("bc", "offline")
    study.fetched(problem="empty")
    study.set_task(state, **fields)
    study.skip(10)
    study.skip(DAY_S)
    assert "on a produced no model" in study.message
    assert text in study.message
    assert [failure.device for failure in study.experiment("e").device_failures] == ["a"]


def test_another_device_creates_the_model_after_a_failure():
    """The next device creates the initial model, and a notice reports the failure (EXP-062)."""
    study = study_with_new_model()
    study.set_task("failed", reason="exit_code", message="Read-only file system")
    study.reboot("ready")
    assert study.shown.waiting.devices == {"b": "working"}
    study.fetched(digest=WEIGHTS_DIGEST)
    study.advance_time(5)
    assert study.invited_names("e:0001") == "abc"
    notices = [notice.text for notice in study.experiment("e").notices]
    assert notices == ["b tries to create the initial model, since a failed: Read-only file system"]


def test_creation_fails_once_every_device_has_tried():
    """The error cites the last device's failure and lists the other devices (EXP-062)."""
    study = study_with_new_model()
    for device in "abc":
        task_id = study.shown.waiting.task_id
        study.set_task("failed", reason="exit_code", message=f"bug at {device}")
    assert study.message.endswith("on c produced no model: bug at c (it also failed on a, b)")
    assert study.shown.failed_while.task_id == task_id
    assert [failure.device for failure in study.experiment("e").device_failures] == ["c", "b", "a"]


def test_device_that_does_not_participate_never_creates_the_model():
    study = fleet("ready", versions=[]).submit("new", needed=1, participants=["a"], k_of_n=1)
    study.set_task("failed", reason="exit_code", message="bug")
    assert study.message.endswith("on a produced no model: bug")


@pytest.mark.parametrize(("state", "reason"), [("failed", "time_limit"), ("cancelled", None)])
def test_creation_that_the_user_ended_is_not_repeated(state, reason):
    study = study_with_new_model()
    study.set_task(state, reason=reason)
    assert study.shown.state == "failed"


def test_interrupted_creation_moves_to_another_device():
    study = fleet("ready", versions=[]).submit("new", needed=0)
    study.report("abc", "offline").skip(60)
    assert study.shown.waiting.reason == "devices"
    study.report("b", "ready")
    for _ in range(4):
        assert study.shown.waiting.devices == {"b": "working"}
        study.set_task("failed", reason="lost")
    assert study.shown.state == "failed"
    absent = fleet("offline", versions=[]).submit("new", needed=0, **ANY_DEVICE)
    absent.reboot("offline", 8 * DAY_S)
    assert absent.shown.failed_while.timed_out


def test_program_starts_once_anyone_has_published_its_model():
    study = fleet("ready", versions=[]).submit("new", needed=0)
    study.versions.append(version(0))
    study.reboot("ready")
    assert study.invited_names("e:0001") == "abc"


def test_rejected_or_deleted_model_fails():
    study = study_with_new_model()
    refusals = (
        RefusedPublish(publish_id=name, code=1, reason="NaN") for name in ("x", study.order_id)
    )
    study.deliver_index(ModelIndex(refusals=tuple(refusals)))
    study.skip(0)
    assert study.message.endswith("NaN")
    assert "was deleted" in fleet("ready", versions=[]).submit().message


def test_changed_code_gets_a_model_only_if_its_shapes_differ():
    """New code reuses the base model, unless other shapes need a model named after it (EXP-063)."""
    assert fleet("ready").submit("fresh").starts  # A user pushed this model.
    same, guarded, changed = (
        fleet("ready", versions=[version(0), version(1)]).submit("fresh") for _ in range(3)
    )
    same.fetched(has_same_shapes=True)
    guarded.set_task("failed", reason="data_refused")
    assert same.starts["e:0001"].model_uri == guarded.starts["e:0001"].model_uri == BASE
    changed.fetched(digest=WEIGHTS_DIGEST)
    name = changed.effects_of(PublishModel)[-1].name
    changed.deliver_index(
        ModelIndex(models={name: ModelLine(latest=0, versions=(version(0, name=name),))})
    )
    changed.skip(0)
    assert changed.starts["e:0001"].model_uri == "fl/models/global_model-abababab_v0"


def test_changed_settings_get_a_model_only_if_its_shapes_differ():
    """Settings that change the shapes get a separate model, which later runs find (EXP-063)."""

    def restart_with(width, origin="initial-1"):
        study = fleet("ready", versions=[version(0, publish_id=origin)])
        study.submit(experiment_id="first", rounds=1, hyperparams={"width": 16, "holdout": 0})
        study.train("first:0001")
        code = ModelCode.combine({"a": Provenance(project=PROJECT_DIGEST)})
        study.versions[1] = study.versions[1].model_copy(update={"code": code})
        study.index()
        return study.submit("fresh", hyperparams={"width": width, "holdout": 0})

    for unchanged in (restart_with(16), restart_with(32, origin="pushed")):
        assert unchanged.starts["e:0001"].model_uri == BASE
    same, wider = restart_with(17), restart_with(32)
    same.fetched(has_same_shapes=True)
    assert same.starts["e:0001"].model_uri == BASE
    wider.fetched(digest=WEIGHTS_DIGEST)
    name = wider.effects_of(PublishModel)[-1].name
    line = ModelLine(latest=0, versions=(version(0, name=name),))
    index = ModelIndex(models={**wider.current_index().models, name: line})
    wider.deliver_index(index)
    wider.skip(0)
    assert wider.starts["e:0001"].model_uri == f"fl/models/{name}_v0"
    for width, model in ((32, name), (16, "global_model")):
        project = ProjectRun(PROJECT_DIGEST, {"holdout": 0, "width": width})
        assert choose_model(index, "global_model", is_fresh=False, project=project).model == model


def test_request_is_validated_again_for_the_devices_that_remain():
    study = fleet().submit(needed=2, update_type="sum").report("ab", "ready")
    assert "secure aggregation needs at least 3" in study.message


def test_noise_is_calibrated_from_one_row_count():
    """One noisy count precedes training, and the experiment fails without it (EXP-064)."""
    study = fleet("ready", launches=False).submit(epsilon=2, evaluate_every=1)
    study.launches = True
    study.reboot("ready")
    (count,) = study.starts
    assert study.shown.waiting.reason == "row_count"
    for name in "abc":
        study.handle(
            EvaluationArrived(study.now, count, name, {"num_samples": 50}, is_private=True)
        )
    study.skip(0)
    start = study.starts["e:0001"]
    assert (start.epsilon, start.hyperparams["dp_sgd"]["epsilon"]) == (None, 2)
    assert any(
        "about 50 rows per device are too few" in notice.text for notice in study.shown.notices
    )
    silent = fleet("ready").submit(epsilon=2)
    silent.skip(86_400)
    assert "did not report their noisy row counts" in silent.message


def test_budget_that_was_spent_during_the_review_fails_before_the_count():
    """A request that cannot meet its privacy terms fails before any round starts (EXP-064)."""
    budget = {"train": Budget(epsilon=0.2, delta=1e-5)}
    poor = fleet().submit(epsilon=2).report("abc", "ready", budget_details=budget)
    plain = fleet("ready", versions=[version(0), version(1)]).submit(epsilon=2)
    spent = Spent(epsilon=5, delta=1e-5, gaussian=(Gaussian(noise=1, rate=1, steps=1),))
    used = fleet("ready", versions=[version(0).model_copy(update={"privacy": spent})]).submit(
        epsilon=2
    )
    for study, text in (
        (poor, "nothing was spent"),
        (plain, "without differential"),
        (used, "leaves nothing"),
        (fleet("ready").submit(epsilon=2, promote=True), "promotion needs scores"),
    ):
        assert text in study.message
        assert not study.starts
