"""The check that extends a table model before a scheduled round (TABLE-073 ff.)."""

import json
from dataclasses import dataclass, field, replace
from unittest.mock import Mock, patch

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import ExtendModel, SendAlert
from roost.coordinator.core.events import (
    BaseModelRead,
    ExperimentStopRequested,
    TableModelChecked,
    TableSurveyAnswered,
)
from roost.coordinator.core.experiment.promotion_scoring import is_single_class
from roost.coordinator.core.experiment.table_checks import MAX_REPEATS, STEP_TIMEOUT_S
from roost.coordinator.core.model.new_classes import NewClasses
from roost.coordinator.core.problems import find_faults
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.status import STATUS
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.majority_baseline import with_baseline
from roost.protocol.round.messages import ModelLine
from roost.protocol.round.planning.base_version import follow_extensions
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import sha, version

from .test_client_strategies import STRATEGY_TEMPLATE, folder
from .test_privacy_accounting import DP_HYPERPARAMS, send_noisy_update
from .test_promotion import _Site
from .test_resume import resume

__all__ = ["folder"]

TABLE_HYPERPARAMS = {"dataset": "room"}
NEW_CLASS_JAM = NewClasses({"jam": 1}, parent=0)


@dataclass
class _Tables(_Site):
    """A site whose model is an MLP. The tests answer its checks."""

    architecture: str | None = "mlp"
    new_classes: NewClasses = field(default_factory=NewClasses)

    def handle(self, event):
        if isinstance(event, BaseModelRead):
            event = replace(event, new_classes=self.new_classes)
        return super().handle(event)

    def compare(self, **shares):
        """Play a night whose test rows have these label shares, and return its outcome."""
        before = self.decision
        while self.decision == before:
            self.step(**{device: {"accuracy": 0.9, **shares} for device in "ab"})
        return self.decision.outcome

    def current_index(self):
        update = {"architecture": self.architecture}
        self.versions[:] = [entry.model_copy(update=update) for entry in self.versions]
        return super().current_index()

    @property
    def stored(self):
        return self.states.get("experiment", "e")

    @property
    def check(self):
        return self.stored.table_check

    @property
    def surveys(self):
        sent = (e for e in self.effects_of(Publish) if e.topic == "fl/first/start")
        return [json.loads(effect.payload) for effect in sent]

    def await_check(self):
        deadline = self.now + 3600
        while self.check is None:
            assert self.now < deadline, self.experiment("e").message
            self.advance_time(20)

    def read(self, terms=None, **fields):
        """Report the model's kind, while the devices announce their owners' `terms`."""
        self.await_check()
        self.bring_online("a", "b", **terms or {})
        fields = {"classes": 2, **fields}
        self.handle(TableModelChecked(self.now, self.check.check_id, had_surveys=False, **fields))
        self.bring_online("a", "b")

    def reply(self, **by_device):
        check_id = self.check.check_id
        for device, reply in by_device.items():
            self.handle(TableSurveyAnswered(self.now, check_id, device, reply))

    def conclude(self, **fields):
        self.handle(TableModelChecked(self.now, self.check.check_id, had_surveys=True, **fields))

    def pass_check(self, *, extends=False):
        self.read()
        self.reply(a="{}", b="{}")
        added = {"digest": sha(str(self.now)), "summary": "adds jam", "is_extended": True}
        self.conclude(**added if extends else {})

    def extend_manually(self, parent):
        entry = version(len(self.versions), sha("manual"), "extend-manual")
        self.versions.append(entry.model_copy(update={"parent": parent}))
        self.index()

    def base_of(self, number):
        return int(self.starts[f"e:{number:04d}"].model_uri.rpartition("_v")[2])

    def notices(self):
        return " ".join(notice.text for notice in self.experiment("e").notices)

    def faults(self):
        return list(find_faults(StateChanges(self.states, self.keep, 0), self.now))


def start(site=None, **fields):
    site = (site or _Tables()).connect_and_sync("a", "b")
    site.set_clock("2026-01-10T01:00:30+00:00")
    site.promote(0)
    fields = {
        "promote": True,
        "cron": "*/5 * * * *",
        "rounds": 4,
        "hyperparams": TABLE_HYPERPARAMS,
        **fields,
    }
    site.start_experiment(**fields)
    return site


def test_a_new_class_extends_the_model_before_the_same_night_runs():
    """The survey's new class yields a version that the round trains (TABLE-073, TABLE-077)."""
    site = start(_Tables(accuracy=(0.5, 0.5, 0.1, 0.9)), test_on=None)
    site.read()
    [survey] = site.surveys
    assert (survey["participants"], survey["hyperparams"]) == (
        ["a", "b"],
        {"dataset": "room", "roost.survey": True},
    )
    site.reply(b="B", stranger="S")
    site.reply(b="again", a=None)
    effect = site.effects_of(ExtendModel)[-1]
    assert (effect.surveys, effect.version) == (("B",), 0)
    site.conclude(digest=sha("x"), summary="adds the class jam")
    assert (site.versions[1].parent, site.base_of(1)) == (0, 1)
    assert "_v1 adds the class jam; it extends fl/models/global_model_v0" in site.notices()
    assert site.night() == "rejected"
    assert site.starts["e:0001.incumbent"].hyperparams["roost.all_rows"]
    site.pass_check()  # The incumbent's extension is reused.
    assert (site.base_of(2), site.night(), site.served) == (1, "promoted", [0, 3])
    assert site.experiment("e").rounds_failed is None


def complete_unscheduled(**fields):
    """Complete an experiment of one round on the table, which the coordinator does not check."""
    fixed = {"participants": ("a", "b"), "k_of_n": 2, "at_least": None}
    site = start(cron=None, promote=None, rounds=1, **{**fixed, **fields})
    site.step()
    assert (site.experiment("e").state, site.effects_of(ExtendModel)) == ("completed", [])
    return site


def test_a_resumed_experiment_gains_a_new_class_and_is_surveyed_only_once():
    """A resume surveys the tables before its first round only (EXP-068, TABLE-073).

    Regression: `resume` failed on tables that `start` could train.
    """
    site = complete_unscheduled()
    assert resume(site, rounds=3) is None
    site.pass_check(extends=True)
    assert (site.versions[2].parent, site.base_of(2), steps_of(site, 2)) == (1, 2, None)
    site.step()
    assert (site.base_of(3), len(site.surveys)) == (3, 1)


def test_a_resumed_experiment_is_surveyed_after_it_has_waited_for_its_devices():
    """The survey starts only once enough devices are online, and includes them all (TABLE-073)."""
    site = complete_unscheduled(at_least=2)
    site.take_offline("b")
    resume(site, rounds=2)
    assert (site.experiment("e").waits, site.check) == (True, None)
    site.bring_online("b")
    site.read()
    assert site.surveys[0]["participants"] == ["a", "b"]


def test_the_survey_of_a_resumed_experiment_does_not_wait_for_an_offline_participant():
    site = complete_unscheduled()
    resume(site, rounds=2)
    site.take_offline("b")
    site.handle(TableModelChecked(site.now, site.check.check_id, had_surveys=False, classes=2))
    assert site.surveys[0]["participants"] == ["a"]


def test_scores_from_before_an_extension_are_forgotten():
    site = start(_Tables(accuracy=(1.0, 1.0, 0.5, 0.9)), promote=None, evaluate_every=1)
    site.pass_check()
    site.step(), site.step()
    assert site.stored.results.best.value == 1
    site.pass_check(extends=True)
    assert (site.stored.results.best, site.stored.patience.best) == (None, None)
    site.step(), site.step()
    assert site.stored.results.best.topic.endswith("_v3")


def test_other_models_are_not_surveyed():
    unknown, arrays, programs = start(_Tables(architecture=None)), start(), start()
    unknown.advance_time(280)
    arrays.read(classes=0)
    public = start()
    public.read(is_private=True)
    programs.read({"runtimes": ("program",)})
    for site in (unknown, arrays, programs, public):
        assert (site.surveys, site.base_of(1)) == ([], 0)


@pytest.mark.parametrize(
    ("noise", "terms"),
    [
        (DP_HYPERPARAMS, {}),
        ({}, {"min_sum_devices": {"room": 3}}),
        ({}, {"budgets": frozenset({"room"})}),
    ],
)
def test_a_private_experiment_names_the_manual_step_and_continues_from_it(noise, terms):
    """Privacy forbids a survey, so the problem suggests `roost model extend` (TABLE-074)."""
    site = start(hyperparams={**TABLE_HYPERPARAMS, **noise})
    site.read(terms)
    for device in "ab":
        site.task(device, TaskStatus.FAILED, "e:0001", "exit_code")
    site.advance_time(30)
    [fault] = site.faults()
    assert "`roost model extend global_model --class CLASS`" in fault.fix
    site.extend_manually(0)
    site.read(terms)
    assert (site.surveys, site.base_of(2)) == ([], 1)
    spend = site.states.get(STATUS, "").spent_beside
    assert spend.get(site.versions[1].topic) == spend.get(site.versions[0].topic)


class _Study(_Tables):
    """A site that has published version 0 of the dictionary `trial`."""

    def current_index(self):
        index = super().current_index()
        line = ModelLine(latest=0, versions=(version(0, name="trial_dictionary"),))
        return index.model_copy(update={"models": {**index.models, "trial_dictionary": line}})


def conforming(tag="trial@0 (digest)"):
    return {"mounts": ("room",), "mount_tags": {"room": tag}, "min_sum_devices": {"room": 3}}


@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_model_that_may_not_be_surveyed_gains_the_classes_of_the_dictionary(is_resumed):
    """The published dictionary extends the model at a start and at a resume (TABLE-073).

    Regression: only a start applied the dictionary.
    """
    site = complete_unscheduled(site=_Study()) if is_resumed else start(_Study())
    assert not is_resumed or resume(site, rounds=2) is None
    site.read(conforming())
    effect = site.effects_of(ExtendModel)[-1]
    assert (effect.surveys, effect.dictionary.version.topic) == (
        (),
        "fl/models/trial_dictionary_v0",
    )
    site.conclude(digest=sha("x"), summary="adds the class jam")
    assert (site.surveys, site.base_of(1 + is_resumed)) == ([], 1 + is_resumed)


def test_a_private_experiment_keeps_its_guarantee_when_its_first_version_is_extended():
    """The extension of an untrained version has an empty privacy record (TABLE-073, DP-012)."""
    site = start(_Study(), hyperparams={**TABLE_HYPERPARAMS, **DP_HYPERPARAMS})
    site.read(conforming())
    site.conclude(digest=sha("x"), summary="adds the class jam")
    assert (site.base_of(1), site.versions[1].mechanisms) == (1, ())


@pytest.mark.parametrize("tag", ["", "file (digest)", "trial@1 (digest)", "other@0 (digest)"])
def test_a_dictionary_that_is_not_published_is_not_applied(tag):
    """Without a matching published dictionary, the round trains the unchanged model (TABLE-073)."""
    site = start(_Study())
    site.read(conforming(tag))
    assert (site.check, site.base_of(1)) == (None, 0)


@pytest.mark.parametrize(("rows", "codes"), [(4, []), (5, ["class_unknown"])])
def test_rows_that_a_private_fit_skips_are_a_problem(rows, codes):
    site = start()
    site.read({"min_sum_devices": {"room": 3}})
    site.states.put(("experiment", "e"), replace(site.stored, fit=FitStatus(skipped_rows=rows)))
    assert [fault.code for fault in site.faults()] == codes


def test_a_check_that_fails_or_times_out_does_not_lose_the_round():
    site = start()
    site.await_check()
    site.advance_time(STEP_TIMEOUT_S + 5)
    assert (site.base_of(1), "timed out while reading" in site.notices()) == (0, True)
    site.night()
    site.read()
    site.advance_time(5)
    assert site.surveys[-1] == site.surveys[-2]
    site.reply(a="A")
    site.advance_time(STEP_TIMEOUT_S + 5)
    assert site.effects_of(ExtendModel)[-1].surveys == ("A",)
    site.conclude(problem="AUC needs two classes")
    assert (site.base_of(2), "was not extended. AUC" in site.notices()) == (1, True)


def test_a_restart_repeats_the_survey_and_late_events_change_nothing():
    site = start()
    site.read()
    first = site.check.check_id
    site.read()
    site.restart()
    site.connect_and_sync("a", "b")
    site.advance_time(5)
    site.handle(TableSurveyAnswered(site.now, first, "a", "{}"))
    site.pass_check(extends=True)
    assert (len(site.surveys), site.base_of(1)) == (2, 1)


@pytest.mark.parametrize("interruption", ["restart", "disconnect"])
@pytest.mark.parametrize("step", ["reading", "surveying"])
def test_an_outage_repeats_the_check(interruption, step):
    """TABLE-073. Neither the length of the outage nor the failures that it causes end the check."""
    site = start()
    site.await_check()
    if step == "surveying":
        site.read()
    getattr(site, interruption)()
    site.advance_time(2 * STEP_TIMEOUT_S)
    site.read(problem="It could not be read: no broker")
    site.reply(a=None, b=None)
    site.connect_and_sync("a")
    site.take_offline("b")
    site.advance_time(20)
    assert site.check.repeats == 0, "the check waits for b to reconnect"
    site.bring_online("b")
    site.advance_time(5)
    site.pass_check(extends=True)
    assert (site.base_of(1), "was not extended" in site.notices()) == (1, False)


def test_the_round_waits_for_an_extension_that_an_outage_delays():
    """TABLE-073."""
    site = start()
    site.read()
    site.reply(a="{}", b="{}")
    with patch.object(site, "index"):
        site.conclude(digest=sha("extended"), summary="adds jam", is_extended=True)
        site.disconnect()
        site.advance_time(2 * STEP_TIMEOUT_S)
        site.connect_and_sync("a", "b")
        site.advance_time(STEP_TIMEOUT_S + 5)
    assert (site.check.name, site.check.repeats) == ("publishing", 1)
    site.index()
    assert (site.base_of(1), "was not extended" in site.notices()) == (1, False)


def test_an_unstable_connection_cannot_block_the_round():
    """TABLE-073."""
    site = start()
    site.await_check()
    for _ in range(MAX_REPEATS + 1):
        site.advance_time(STEP_TIMEOUT_S / 2)
        site.disconnect()
        site.connect_and_sync("a", "b")
    site.advance_time(STEP_TIMEOUT_S / 2 + 10)
    assert (site.base_of(1), "timed out while reading" in site.notices()) == (0, True)


def test_a_rollback_during_the_check_is_checked_again():
    site = start()
    site.pass_check()
    site.night()
    site.read()
    site.states.put(("experiment", "e"), replace(site.stored, restored_uri=site.versions[0].topic))
    site.reply(a="{}", b="{}")
    site.conclude()
    assert site.check.base.version == 0
    site.pass_check()
    assert site.base_of(2) == 0


def test_the_round_waits_for_the_model_server_but_not_for_an_abandoned_version():
    site = start(_Tables(server_away=True))
    site.pass_check(extends=True)
    site.index()
    assert site.check.name == "publishing"
    site.states.put(("rollback", site.check.check_id), None)
    site.index()
    assert site.base_of(1) == 0


def test_stopping_ends_the_check():
    site = start()
    site.read()
    site.handle(ExperimentStopRequested(site.now, "e", "enough"))
    assert (site.experiment("e").state, site.states.all("table_survey")) == ("stopped", {})


def test_only_extensions_of_a_version_are_followed():
    site = _Tables().connect_and_sync()
    site.versions.append(version(1, publish_id="extend-1:0001").model_copy(update={"parent": 0}))
    for parent in (0, 2, 1):
        site.extend_manually(parent)
    topics = [entry.topic for entry in site.versions]
    index = site.current_index()
    followed = [follow_extensions(index, t, None) for t in (*topics, "fl/models/x_v0")]
    assert followed == [*(topics[n] for n in (3, 4, 3, 3, 4)), "fl/models/x_v0"]


@pytest.mark.parametrize(
    ("metrics", "outcome"),
    [
        ({"positive_label_share": 0.0}, "single_class"),
        ({"class_share_0": 0.0, "class_share_1": 1.0, "class_share_2": 0.0}, "single_class"),
        ({"positive_label_share": 0.001}, "promoted"),
        ({"baseline_accuracy": 1.0}, "promoted"),
    ],
)
def test_a_model_trained_on_one_class_is_not_promoted(metrics, outcome):
    """Label shares that show one class block promotion and send one alert (EXP-075)."""
    site = start(_Tables(architecture=None))
    for number in (1, 2):
        site.advance_time(300 * number + 980 - site.now)
        for device in "ab":
            send_noisy_update(site, f"e:000{number}", device, metrics=metrics)
        assert (site.night() if outcome == "promoted" else site.decision.outcome) == outcome
    alerts = [alert.text for alert in site.effects_of(SendAlert)]
    assert ["only one class" in text for text in alerts] == [True] * (outcome != "promoted")


def test_a_schema_with_one_class_is_surveyed_with_statistics_and_not_promoted():
    """A schema with one class blocks promotion by itself (EXP-075, TABLE-073).

    The updates have no label shares, as with differential privacy.
    """
    site = start()
    site.read(classes=1, needs_statistics=True)
    assert site.surveys[0]["hyperparams"]["roost.statistics"]
    site.reply(a="{}", b="{}")
    site.conclude()
    assert site.night() == "single_class"


@pytest.mark.parametrize("earlier", [1.0, 0.5])
def test_a_class_that_an_ancestor_learned_counts(earlier):
    """A round with one class is promoted if its base was trained on another class (EXP-075)."""
    site = start(_Tables(architecture=None))
    metrics = with_baseline({"positive_label_share": earlier})
    site.versions[0] = site.versions[0].model_copy(update={"metrics": metrics})
    site.index()
    site.advance_time(1280 - site.now)
    for device in "ab":
        send_noisy_update(site, "e:0001", device, metrics={"positive_label_share": 0.0})
    assert site.night() == "promoted"
    assert "roost.all_rows" not in site.starts["e:0001.incumbent"].hyperparams


def test_a_detector_that_lacks_a_device_of_the_incumbent_is_not_promoted():
    """The decision names the missing device, even without the incumbent's round (EXP-076)."""
    site = start(_Tables(architecture="gaussian"), k_of_n=1, hyperparams={})
    site.advance_time(1280 - site.now)
    send_noisy_update(site, "e:0001", "a")
    assert site.night() == "promoted"
    while site.experiment("e").waits:
        site.advance_time(10)
    send_noisy_update(site, "e:0002", "b")
    assert "was not promoted: it lacks the readings of a," in site.decision.text
    site.versions[1] = site.versions[1].model_copy(update={"publish_id": "forgotten"})
    site.index()  # Without the incumbent's round, the experiment's contributors count.
    while site.experiment("e").waits:
        site.advance_time(10)
    send_noisy_update(site, "e:0003", "b")
    assert (site.decision.round, site.decision.outcome) == (3, "unscored")


def test_a_detector_is_still_guarded_once_the_incumbents_participants_are_evicted():
    """A candidate that lacks a device stays `unscored` over many later rounds (EXP-076)."""
    site = start(_Tables(architecture="gaussian"), k_of_n=1, rounds=10, hyperparams={})
    site.advance_time(1280 - site.now)
    send_noisy_update(site, "e:0001", "a")
    assert site.night() == "promoted"
    for number in range(2, 10):
        while site.experiment("e").waits:
            site.advance_time(10)
        send_noisy_update(site, f"e:{number:04d}", "b")
        assert (site.decision.round, site.decision.outcome) == (number, "unscored")


@pytest.mark.parametrize(
    "fields", [{"strategy": "fedadam"}, {"update_type": "I8"}, {"participants_per_round": 1}]
)
def test_a_detector_is_only_averaged_exactly(fields):
    """A detector rejects a server optimizer, quantization and client sampling (SERIES-024)."""
    site = start(_Tables(architecture="gaussian"), k_of_n=1, **fields)
    assert "needs the exact average" in site.experiment("e").message


def test_a_fit_on_one_class_is_not_promoted():
    """A fit whose counts show a single class is recognized as single-class (EXP-075)."""
    training = Mock(round=Mock(fit=FitStatus(is_single_class=True)))
    assert is_single_class(Mock(), training, Mock())


def test_trees_of_a_regression_are_surveyed_for_categories_or_get_a_notice():
    """A survey asks for categories; a private model gets the manual command instead (TABLE-078)."""
    site = start()
    site.read(classes=0, extensible_inputs=("ward",))
    assert site.surveys[0]["hyperparams"]["roost.categories"] == ["ward"]
    site = start()
    site.read(classes=0, extensible_inputs=("ward",), is_private=True)
    assert not site.surveys
    assert "--category COLUMN=NAME" in site.stored.diagnostics.notices[-1].text


def steps_of(site, number):
    return site.starts[f"e:{number:04d}"].steps


@pytest.mark.parametrize(("rows", "steps"), [(10, 300), (9_599, 300), (9_600, None)])
def test_an_extended_model_trains_for_fixed_steps_unless_an_epoch_is_longer(rows, steps):
    """After an extension, a round has 300 steps unless an epoch has at least as many (TABLE-079).

    Epochs would multiply the work of a table that has grown since the last round.
    """
    site = start(_Tables(accuracy=(0.9,) * 6), promote=None, strategy="fedadam")
    site.pass_check()
    assert steps_of(site, 1) is None
    site.step()
    stored = site.states.get("outcome", "e:0001")
    payload = json.dumps({**json.loads(stored.payload), "samples": 2 * rows})
    site.states.put(("outcome", "e:0001"), replace(stored, payload=payload))
    site.pass_check(extends=True)
    assert steps_of(site, 2) == (steps and {"a": steps, "b": steps})
    assert site.starts["e:0002"].hyperparams == TABLE_HYPERPARAMS


@pytest.mark.parametrize(
    ("fields", "steps"),
    [
        ({}, {"a": 300, "b": 300}),
        ({"participants": ("a",), "k_of_n": 1, "reserve": ("b",)}, {"a": 300, "b": 300}),
        ({"hyperparams": {**TABLE_HYPERPARAMS, "epochs": 2}}, None),
        ({"hyperparams": {**TABLE_HYPERPARAMS, "lr": 0.5}}, None),
        ({"work_s": 5.0}, {"a": 10, "b": 10}),
        ({"task_wasm_image": "program:own oci://example/guest:1"}, None),
    ],
)
def test_later_rounds_of_an_extended_model_keep_the_users_settings(fields, steps):
    """Default steps apply unless the user set epochs, rate, work time or a program (TABLE-079)."""
    site = start(**fields)
    site.read(is_extended=True, is_private=True)
    assert steps_of(site, 1) == steps


def test_default_steps_do_not_replace_the_epochs_that_a_strategy_sets(folder):
    """Only the device that the strategy leaves unconfigured gets the default steps (TABLE-079)."""
    configure = "{'epochs': 3} if client.id == 'a' else {}"
    text = STRATEGY_TEMPLATE.format(base="ClientStrategy", select="['a', 'b']", configure=configure)
    (folder / "epochs_for_a.py").write_text(text)
    site = start(strategy="epochs_for_a")
    site.read(is_extended=True, is_private=True)
    assert steps_of(site, 1) == {"b": 300}


def test_a_failed_round_does_not_change_the_default_steps():
    site = start()
    site.read(is_extended=True, is_private=True)
    for device in "ab":
        site.task(device, TaskStatus.FAILED, "e:0001", "exit_code")
    site.advance_time(30)
    site.read(is_extended=True, is_private=True)
    assert steps_of(site, 2) == {"a": 300, "b": 300}


def shares(*values):
    return {f"class_share_{index}": value for index, value in enumerate(values)}


@pytest.mark.parametrize(
    ("lacking", "reason", "complete"),
    [
        (
            {"positive_label_share": 0.0},
            "no row of the new class jam",
            {"positive_label_share": 0.1},
        ),
        ({"positive_label_share": 1.0}, "only one class", {"positive_label_share": 0.9}),
        (shares(0.5, 0.0, 0.5), "no row of the new class jam", shares(0.9, 0.1, 0.0)),
    ],
)
def test_an_extended_model_is_promoted_once_the_test_has_its_new_class(lacking, reason, complete):
    """Promotion is held, with one alert, until the evaluation contains the new class (EXP-077)."""
    site = start(_Tables(accuracy=(0.9,) * 7, new_classes=NEW_CLASS_JAM), test_on=None)
    for extends in (True, False):
        site.pass_check(extends=extends)
        assert (site.compare(**lacking), site.served) == ("untested_class", [0])
    [alert] = site.effects_of(SendAlert)
    assert reason in alert.text
    assert reason in site.notices()
    site.pass_check()
    assert site.compare(**complete) == "promoted"
    site.pass_check()  # The incumbent now has the class.
    assert site.compare(**lacking) == "promoted"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"positive_label_share": 0.1}, "promoted"),
        ({"positive_label_share": 0.0}, "untested_class"),
    ],
)
def test_a_later_extension_without_a_class_holds_only_an_unpromoted_class(first, second):
    """A new class blocks promotion only until a version with that class is promoted (EXP-077).

    Every descendant inherits the metadata, also after a new category or scale.
    """
    site = start(_Tables(accuracy=(0.9,) * 7, new_classes=NEW_CLASS_JAM), test_on=None)
    site.pass_check(extends=True)
    site.compare(**first)
    site.pass_check(extends=True)
    assert site.compare(positive_label_share=0.0) == second


def test_a_first_promotion_needs_the_new_class_too():
    """Without an incumbent, a candidate is still held until its new class is tested (EXP-077)."""
    site = _Tables(new_classes=NEW_CLASS_JAM).connect_and_sync("a", "b")
    site.start_experiment(promote=True, rounds=1)
    assert site.compare(positive_label_share=0.0) == "untested_class"


@pytest.mark.parametrize(("share", "has_notice"), [(0.0, True), (0.2, False)])
def test_any_other_promotion_on_one_class_gets_a_notice(share, has_notice):
    """Without a new class, an evaluation on one class only adds a notice (EXP-077)."""
    site = start()
    site.pass_check()
    assert site.compare(positive_label_share=share) == "promoted"
    assert ("have only one class" in site.notices()) == has_notice
