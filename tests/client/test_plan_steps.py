"""A dry run's steps are the steps that run, for a start, a schedule and a resume (EXP-068).

The real SDK talks to the coordinator's real core through an in-memory broker. The steps that run
are recognized only by their requests to devices: the client's messages and the core's effects.
"""

import hashlib
import itertools
import json
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest
from hypothesis import HealthCheck, event, example, given, settings
from hypothesis import strategies as st
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.cli.options import CommandContext
from roost.client.dry_run import plan_resume
from roost.client.errors import RoostError
from roost.client.projects.lock_file import Lock
from roost.client.requests.draft import QueryContext
from roost.client.requests.plan import ExperimentPlan
from roost.client.tabular import schema_builder
from roost.client.tabular.model_builder import model_from_schema
from roost.coordinator.adapters.message_decoding import MessageDecoder
from roost.coordinator.adapters.model_extension import ModelExtender
from roost.coordinator.core.effects import ExtendModel
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentStopRequested,
    InitialModelFetched,
    SecureSumFinished,
    SecureTotalArrived,
    TableModelChecked,
    TableSurveyAnswered,
)
from roost.coordinator.core.round.secure_aggregation import SecureSum, max_samples_per_device
from roost.protocol.round import topics
from roost.protocol.round.formats.model import digest, encode_safetensors, parse_model
from roost.protocol.round.formats.model_label import read_label
from roost.protocol.round.messages import ExperimentStart, ModelIndex, ModelLine
from roost.protocol.round.model_types.registry import MODEL_TYPES
from roost.protocol.round.planning.steps import Step
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.projects import ProjectStatus
from roost.protocol.task.runtimes import DELIVERY_IMAGE, INT32_SUMS, SUMS
from roost.tables import InputColumn, Schema, TableError
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.schemas.schema import OutputColumn

from tests.coordinator.core.test_promotion import start_site
from tests.coordinator.core.test_resume import play, resume, roll_back, started, time_out
from tests.coordinator.fit_fleet import RUNTIMES, FitFleet
from tests.coordinator.fleet import Fleet
from tests.coordinator.world import version
from tests.dashboard import messages
from tests.dashboard.conftest import DashboardHarness

from .test_plan_parity import SCRIPT

MODEL, DEVICES = "global_model", "abcde"
UNFIT = "d"
"""The device with a class that the model lacks. The class is too rare for a survey to report it."""
GRAPH = {"nodes": [{"shape": [1, 2]}], "loss": "cross_entropy", "input": "float"}
QUERIES = {
    **dict.fromkeys(("describe", "columns", "rounded-columns"), Step.BUILD_MODEL),
    **dict.fromkeys(("survey", "classes", "categories"), Step.SURVEY_TABLES),
    **dict.fromkeys(("check", "private-check"), Step.CHECK_TABLES),
}
SUMMARY = {
    "inputs": [{"name": "x", "kind": "number", "count": 64, "sum": 64.0, "squares": 128.0}],
    "output": {"name": "y", "kind": "classes", "classes": ["no", "yes"], "withheld": False},
}
DICTIONARY = {
    "fields": [
        {"name": "x", "type": "number"},
        {"name": "y", "type": "string", "categories": ["no", "yes", "maybe"]},
    ]
}
TAG = conformance_tag(replace(parse_table_schema(DICTIONARY), reference="trial@0"))


def create_model(model_type, classes):
    """Return the tensors and metadata of a model of any registered type."""
    if model_type.takes_samples:
        return {"w": np.ones(2, "<f4")}, {
            "architecture": model_type.name,
            "graph": json.dumps(GRAPH),
        }
    if model_type.extension and model_type.extension.holds_moments:
        classes = ()
    model = model_from_schema(Schema((InputColumn("x"),), OutputColumn("y", classes)), (), 0)
    return model.tensors, {**model.metadata, "architecture": model_type.name}


@dataclass
class Core(Fleet):
    """The coordinator's core, which passes each of its effects to its site."""

    site: Any = None

    def _answer(self, effect):
        made = super()._answer(effect)
        if self.site is not None:
            self.site.perform(effect)
        return made

    def current_index(self):
        """Return the index that the site has published."""
        return self.site.index if self.site else ModelIndex()


@dataclass
class Site:
    """Five devices that answer every request at once, and the steps that they have seen.

    The owners of the devices in `summing` require secure sums. With `has_dictionary`, the tables
    conform to a dictionary that has one more class than the model.
    """

    tensors: Any
    metadata: dict
    summing: str = ""
    has_dictionary: bool = False
    harness: DashboardHarness = field(default_factory=DashboardHarness)
    seen: list = field(default_factory=list)
    stored: dict = field(default_factory=dict)

    def __post_init__(self):
        self.index = ModelIndex()
        self.core, self._decode = Core(), MessageDecoder(None)
        self.core.site, self.sdk = self, self.harness.watch.sharing.roost().experiments
        self._session = self.harness.broker.session()
        self._session.start()
        self._session.subscribe("#", self._receive)
        self.core.connect()
        self.core.set_clock("2026-01-10T01:00:30+00:00")
        self.store(MODEL, self.tensors, self.metadata)
        self.store(
            "trial_dictionary", {"w": np.ones(1, "<f4")}, {"dictionary": json.dumps(DICTIONARY)}
        )
        self._announce_devices()
        self.core.advance_time(2)

    def store(self, name, tensors, metadata, publish_id="initial-1", **fields):
        """Play the model server: add a model's next version to the index."""
        content, line = encode_safetensors(tensors, metadata), self.index.models.get(name)
        fields |= {"sha256": hashlib.sha256(content).hexdigest(), "size": len(content)}
        entry = version(line.latest + 1 if line else 0, digest(tensors), publish_id, name)
        entry = entry.model_copy(update={"architecture": metadata.get("architecture"), **fields})
        line = ModelLine(latest=entry.version, versions=(*(line.versions if line else ()), entry))
        self.index = ModelIndex(models={**self.index.models, name: line})
        self.stored[entry.topic] = metadata
        self.harness.publish(ReceivedMessage(entry.topic, content))
        self.announce(messages.retained_message(topics.MODEL_INDEX, self.index))

    def take_steps(self):
        """Return the steps since the last call. A survey begins with separate fit checks."""
        steps, self.seen = [step for step, _ in itertools.groupby(self.seen)], []
        if Step.SURVEY_TABLES in steps and steps[0] is Step.CHECK_TABLES:
            del steps[0]
        return tuple(steps)

    def await_round(self):
        """Let time pass until the experiment has requested a round."""
        for _ in range(100):
            if not self.core.experiment("x").waits:
                assert self.core.experiment("x").state == "running", self.core.experiment(
                    "x"
                ).message
                return
            self.core.advance_time(5)
        pytest.fail(self.core.experiment("x").message)

    def perform(self, effect):
        """Play the broker, the adapters and the devices for an effect of the core."""
        core = self.core
        if isinstance(effect, ExtendModel) and effect.surveys is None:
            cache = Mock(**{"layout.return_value.metadata": self.stored[effect.model_uri]})
            core.handle(*ModelExtender(cache, Mock(), lambda: core.now)(effect))
        elif isinstance(effect, ExtendModel):
            self.seen += [Step.APPLY_DICTIONARY] * bool(effect.dictionary)
            core.handle(TableModelChecked(core.now, effect.check_id, had_surveys=True))
        elif isinstance(effect, Publish) and effect.topic == topics.INITIAL_MODEL_START.template:
            self._run_without_model(json.loads(effect.payload))
        elif isinstance(effect, Publish) and effect.topic == topics.ROUND_EVALUATE.template:
            self._count_rows(json.loads(effect.payload))
        elif isinstance(effect, Publish) and effect.retain:
            self.harness.broker.route(effect)

    def _run_without_model(self, request):
        core, name = self.core, request["order_id"]
        if "roost.survey" in request["hyperparams"]:
            self.seen.append(Step.SURVEY_TABLES)
            for device in request["participants"]:
                core.handle(TableSurveyAnswered(core.now, name, device, "{}"))
        elif (model := topics.model_name(request["model_uri"])).startswith(MODEL):
            self.seen.append(Step.COMPARE_MODEL)
            core.handle(InitialModelFetched(core.now, name, has_same_shapes=True))
        else:
            self.seen.append(Step.CREATE_MODEL)
            self.store(model, {"w": np.ones(2, "<f4")}, {})

    def _count_rows(self, request):
        if request["hyperparams"].get("dp_sgd", {}).get("steps") != 0:
            return
        self.seen.append(Step.COUNT_ROWS)
        core, name, devices = self.core, request["round_id"], request["participants"]
        if request.get("update_type") == "sum":
            weight = 500 * len(devices) / max_samples_per_device(request.get("max_samples"))
            core.spools[name] = "all"
            total = SecureSum(name, 0.1, weight, 1, evaluation={})  # One value marks the noise.
            core.handle(SecureTotalArrived(core.now, name, total))
            core.handle(SecureSumFinished(core.now, name, (), None))
            return
        for device in devices:
            core.handle(
                EvaluationArrived(core.now, name, device, {"num_samples": 500}, is_private=True)
            )

    def announce(self, message):
        """Deliver a retained message to both the client and the core."""
        self.harness.publish(message)
        self.core.handle(self._decode(message, self.core.now))

    def _announce_devices(self, *projects):
        card = {
            "runtimes": ("wasm", "program", "projects", SUMS, INT32_SUMS),
            "mounts": ("t",),
            "programs": ("p", *(project.digest for project in projects)),
            "projects": projects,
            "mount_tags": {"t": TAG} if self.has_dictionary else None,
        }
        for name in DEVICES:
            terms = {"sums_of": {"t": 3}} if name in self.summing else {}
            self.announce(messages.presence(name, **card, **terms))

    def _receive(self, received, token):
        self._session.ack(token)
        if received.topic == "tasks/launch":
            self._run_task(json.loads(received.payload))
        elif received.topic == topics.MODEL_PUBLISH.template:
            self._publish_version(parse_model(received.payload))
        elif received.topic == topics.ROUND_EVALUATE.template:
            self.core._answer(Publish(received.topic, received.payload))
        elif received.topic in (topics.EXPERIMENT_START.template, "fl/experiments/x/resume"):
            self.core.handle(self._decode(received, self.core.now))
            self.core.advance_time(1)

    def _publish_version(self, model):
        """Store a client's version. No survey finds a class, so only a dictionary extends one."""
        label = read_label(model.form, model.metadata)
        if label.version == 0:  # The checks of a private model's classes are part of building it.
            self.seen = [step for step in self.seen if step is not Step.CHECK_TABLES]
        self.seen.append(Step.APPLY_DICTIONARY if label.version else Step.BUILD_MODEL)
        fields = {"parent": label.parent, "privacy": label.dp_spent}
        self.store(label.name, model.tensors, model.metadata, label.publish_id, **fields)

    def _run_task(self, task):
        name = task["task_id"]
        if task["image"] == DELIVERY_IMAGE:
            self.seen.append(Step.AWAIT_APPROVALS)
            self.harness.publish(messages.task(name))
            project = task["inputs"][0]["blob"].rpartition("/")[2]
            self._announce_devices(
                ProjectStatus(name="study", digest=project, state="ready", delivery=name)
            )
            return
        self.seen.append(step := QUERIES[task["args"][0]])
        fits = task["proplet"] != UNFIT or "ANY_CLASS" in task["env"]
        verdict = {"fits": fits, "reason": "has another class"}
        reply = json.dumps(SUMMARY if step is Step.BUILD_MODEL else verdict).encode()
        self.harness.broker.route(Publish(task["outputs"][0]["topic"], reply))


@pytest.fixture(autouse=True)
def summed_tables(monkeypatch):
    """Play the sum server for the sums from which a model is built."""
    summaries = lambda _wire, _mount, devices, _timeout: [SUMMARY] * len(devices)  # noqa: E731
    monkeypatch.setattr(schema_builder, "sum_table_summaries", summaries)
    monkeypatch.setattr(schema_builder, "sum_column_statistics", Mock())
    monkeypatch.setattr(schema_builder, "apply_summed_statistics", lambda schema, _: schema)
    monkeypatch.setattr(schema_builder, "find_empty_columns", lambda *_: set())


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """Create the project `study`, which has no dependencies."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("roost.client.projects.lock_file.lock_dependencies", lambda *_: Lock())
    Path("study").mkdir()
    Path("study/pyproject.toml").write_text('[project]\nname = "study"\nversion = "1"\n')
    Path("study/train.py").write_text(SCRIPT)


def one_of(*options):
    return st.sampled_from([{}, *options])


OPTIONS = st.tuples(
    one_of({}, {}, {"program": "p"}, {"project": "study"}),
    one_of({}, {}, {"model": "other"}, {"model": "other", "arch": "trees"}, {"fresh": True}),
    one_of({"participants": list("abcd")}),
    one_of({"at": "*/5 * * * *", "zone": "UTC"}),
    one_of({}, {"epsilon": 3}, {"update_type": "sum"}, {"epsilon": 3, "update_type": "sum"}),
).map(lambda parts: {name: value for part in parts for name, value in part.items()})
SCHEDULE, NAMED = {"at": "*/5 * * * *", "zone": "UTC"}, {"participants": list("abcd")}
CLASSES, ADDED = ("no", "yes"), {"participants": list("abce")}


@pytest.mark.filterwarnings("ignore::roost.client.requests.differential_privacy.TooFewRowsWarning")
@pytest.mark.parametrize("model_type", MODEL_TYPES, ids=lambda known: known.name)
@settings(max_examples=12, deadline=None, suppress_health_check=list(HealthCheck))
@given(
    options=OPTIONS,
    classes=st.sampled_from([CLASSES, CLASSES, ()]),
    owners=st.tuples(st.sampled_from(["", "", "abc", DEVICES]), st.booleans()),
    selection=one_of(ADDED, {"participants": list("abc")}),
)
@example(options={}, classes=CLASSES, owners=(), selection={})
@example(options=SCHEDULE, classes=CLASSES, owners=(), selection=ADDED)
@example(options={"epsilon": 3, **NAMED}, classes=CLASSES, owners=(), selection=ADDED)
@example(options=SCHEDULE, classes=CLASSES, owners=(DEVICES, True), selection=ADDED)
@example(options={"epsilon": 3, **NAMED}, classes=CLASSES, owners=("abc", True), selection=ADDED)
@example(options={"model": "other", "epsilon": 3}, classes=(), owners=(), selection={})
@example(options={"project": "study", "fresh": True}, classes=(), owners=(), selection={})
@example(
    options={"program": "p", "model": "other", "epsilon": 3}, classes=(), owners=(), selection={}
)
def test_the_steps_of_a_dry_run_are_the_steps_that_run(
    model_type, options, classes, owners, selection
):
    """EXP-067, EXP-068."""
    site = Site(*create_model(model_type, classes), *owners)
    options = {"model": MODEL, "data": "t", **options}
    try:
        plan = site.sdk.plan("x", **options)
    except RoostError as rejection:
        event("rejected")
        with pytest.raises(type(rejection)):
            site.sdk.start("x", detach=True, **options)
        assert not {Step.COUNT_ROWS, Step.AWAIT_APPROVALS} & {*site.take_steps()}
        return
    assert site.take_steps() == ()
    experiment = site.sdk.start("x", detach=True, **options)
    site.core.advance_time(10)
    assert site.take_steps() == plan.step_codes
    site.await_round()
    assert site.take_steps() == plan.scheduled_step_codes

    site.core.handle(ExperimentStopRequested(site.core.now, "x", "enough", now=True))
    with site.harness.watch.sharing.wire() as wire:
        plan = plan_resume(QueryContext(wire, 1, print), experiment.state(), {}, selection)
    experiment.resume(**selection)
    site.core.advance_time(10)
    assert site.take_steps() == plan.step_codes
    site.await_round()
    assert site.take_steps() == plan.scheduled_step_codes
    assert site.core.experiment("x").model_topic == plan.model
    event(f"resumed with {', '.join(plan.step_codes + plan.scheduled_step_codes) or 'no step'}")


def test_both_commands_print_the_survey_of_a_table_that_may_have_a_new_class(roost, monkeypatch):
    """EXP-068. Regression: the dry run said that it would only leave devices out."""
    site = Site(*create_model(MODEL_TYPES[0], CLASSES))
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    start = ("experiment", "start", "--id", "x", "--model", MODEL, "--dataset", "t")
    resume = ("experiment", "resume", "x", "--rounds", "20", "--dry-run")
    assert "first         survey the tables" in roost(*start, "--dry-run").out
    assert "each round    survey the tables" in roost(*start, "--at", "02:00", "--dry-run").out
    roost(*start, "--detach")
    assert "it has not ended" in roost(*resume).err
    site.core.handle(ExperimentStopRequested(site.core.now, "x", "enough", now=True))
    assert "first         survey the tables" in roost(*resume).out
    assert site.core.experiment("x").state == "stopped"


NEW_CATEGORY = "the model lacks the categories 'laser' of 'machine', and treats them as missing"


class CategorySite(Site):
    """A site with a stopped experiment `x`, whose MLP lacks a category that the devices then gain.

    The table of device `e` has other columns. `asked` lists the devices that reported categories.
    """

    def __init__(self, **options):
        inputs = InputColumn("x"), InputColumn("machine", "words", words=("lathe", "mill"))
        model = model_from_schema(Schema(inputs, OutputColumn("y", CLASSES)), (), 0)
        super().__init__(model.tensors, {**model.metadata, "architecture": "mlp"})
        self.machines, self.asked = ["lathe", "mill"], []
        self.experiment = self.sdk.start("x", model=MODEL, data="t", detach=True, **options)
        self.core.advance_time(10)
        self.core.handle(ExperimentStopRequested(self.core.now, "x", "enough", now=True))
        self.machines, self.asked = ["laser", "lathe", "mill"], []

    def _run_task(self, task):
        reply = {"fits": task["proplet"] != "e", "reason": "has other columns"}
        if task["args"] == ["categories"]:
            self.asked.append(task["proplet"])
            column = {"name": "machine", "kind": "words", "words": self.machines}
            reply = {**SUMMARY, "inputs": [column]}
        self.harness.broker.route(Publish(task["outputs"][0]["topic"], json.dumps(reply).encode()))


@pytest.mark.parametrize("options", [{}, SCHEDULE])
def test_the_resume_command_names_a_new_category(roost, monkeypatch, options):
    """TABLE-078. Regression: only a start warned of the categories that an MLP lacks."""
    site = CategorySite(**options)
    monkeypatch.setattr(CommandContext, "connect", lambda _: site.harness.watch.sharing.wire())
    resume = ("experiment", "resume", "x", "--rounds", "20")
    assert NEW_CATEGORY not in roost(*resume, "--dry-run").err
    assert roost(*resume, "--detach").err.count(NEW_CATEGORY) == 1
    assert site.asked == list("abcd")


def test_a_resume_asks_its_new_devices_that_fit_for_their_categories(caplog):
    """TABLE-078."""
    site = CategorySite(participants=list("abc"))
    site.experiment.resume(participants=list("bde"))
    assert (site.asked, caplog.text.count(NEW_CATEGORY)) == (list("bd"), 1)


def test_a_resume_asks_only_the_devices_with_its_labels_for_their_categories():
    """TABLE-078."""
    site = CategorySite()
    for name in "ab":
        site.announce(messages.presence(name, mounts=("t",), labels={"room": "lab"}))
    site.experiment.resume(labels={"room": "lab"}, at_least=2)
    assert site.asked == list("ab")


@pytest.mark.filterwarnings("ignore::roost.client.requests.differential_privacy.TooFewRowsWarning")
@pytest.mark.parametrize(
    ("options", "terms"),
    [
        ({"epsilon": 3}, {}),
        ({"update_type": "sum"}, {}),
        ({}, {"sums_of": {"t": 3}}),
        ({}, {"budgets": {"t": Budget(epsilon=8, delta=1e-5, spent=0)}}),
    ],
)
def test_a_private_resume_asks_for_no_categories(options, terms):
    """TABLE-071, TABLE-078: an owner's terms count even if they are newer than the start."""
    site = CategorySite(**options, **NAMED)
    site.announce(messages.presence("a", mounts=("t",), runtimes=RUNTIMES, **terms))
    assert site.experiment.resume().state == "running"
    assert site.asked == []


@pytest.mark.parametrize("error", [RoostError("no response"), TableError("invalid schema")])
def test_a_failed_check_of_the_categories_does_not_fail_a_resume(monkeypatch, error):
    """TABLE-078: the check follows the resume, and has a short timeout."""
    site, queries = CategorySite(), []

    def fail(_wire, _query, _mount, _devices, timeout_s, **_options):
        queries.append((site.core.experiment("x").state, timeout_s))
        raise error

    monkeypatch.setattr("roost.client.tabular.model_extension.query_devices", fail)
    assert site.experiment.resume().state == "running"
    assert queries == [("running", 5)]


@pytest.mark.parametrize("step", [Step.SURVEY_TABLES, Step.APPLY_DICTIONARY])
@pytest.mark.parametrize(
    ("architecture", "gain"), [(None, "class"), ("trees", "class or category")]
)
def test_the_plan_promises_categories_only_to_a_model_that_gains_them(step, architecture, gain):
    """EXP-068."""
    fields = {"model_uri": "fl/models/m_v0", "task_wasm_image": "guest", "rounds": 1, "k_of_n": 1}
    request = ExperimentStart.model_construct(**fields, participants=(), architecture=architecture)
    plan = ExperimentPlan.of(request, "newest", (step,), (step,), ())
    scale = " or scale" if (step, architecture) == (Step.SURVEY_TABLES, None) else ""
    assert str(plan).count(f"for a new {gain}{scale}, publish") == 2


@pytest.mark.parametrize(
    ("built_in", "options", "invited"),
    [
        (True, {}, "abcde"),
        (True, {"k": 6}, "abcdef"),
        (True, {"participants": list("af")}, "af"),
        (None, {}, "abcdef"),
    ],
)
def test_a_project_does_not_wait_for_a_built_in_device_without_its_dataset(
    built_in, options, invited
):
    """PROG-095: an enrolled device stays, because its owner may add the dataset later."""
    Path("study/train.py").write_text(f"{SCRIPT}fl.data_folder('data')\n")
    site = Site(*create_model(MODEL_TYPES[0], CLASSES))
    runtimes = ("wasm", "program", "projects")
    site.announce(messages.presence("f", runtimes=runtimes, built_in=built_in))
    plan = site.sdk.plan("x", project="study", data="t", **options)
    assert "".join(plan.participants) == "".join(plan.approvals) == invited
    if "f" not in invited:
        site.sdk.start("x", project="study", data="t", detach=True)
        site.await_round()
        assert "".join(site.core.starts["x:0001"].participants) == invited


def dry_run_resume(site, selection=None, **totals):
    """Return the plan of resuming the experiment `e` of a coordinator's core, or its refusal."""
    harness = DashboardHarness()
    harness.publish(messages.retained_message(topics.MODEL_INDEX, site.current_index()))
    harness.publish(*(messages.presence(name, runtimes=RUNTIMES) for name in "abcd"))
    with harness.watch.sharing.wire() as wire:
        try:
            return plan_resume(
                QueryContext(wire, 1, print), site.experiment("e"), totals, selection or {}
            )
        except RoostError as refusal:
            return str(refusal)


def test_the_dry_run_of_a_resume_starts_from_a_rollback():
    """EXP-081. Regression: it printed the version that the user had rolled back."""
    fleet = time_out(play(started(), 2))
    roll_back(fleet, 1)
    plan = dry_run_resume(fleet)
    resume(fleet)
    assert plan.model == fleet.starts["e:0004"].model_uri == fleet.versions[3].topic


def test_the_dry_run_of_a_resume_starts_from_production_after_a_rejection():
    """EXP-081. Regression: it printed the rejected version."""
    site = start_site(rounds=1, cron=None)
    site.accuracy = (0.9, 0.1, 0.1)
    assert site.night() == "rejected"
    while site.experiment("e").measuring:
        site.step()
    assert dry_run_resume(site) == resume(site)  # It has no rounds left.
    plan = dry_run_resume(site, rounds=2)
    resume(site, rounds=2, epsilon=site.experiment("e").privacy and 50.0)
    assert (plan.model, plan.base) == (site.starts["e:0002"].model_uri, "production")


def test_the_dry_run_of_a_resume_is_refused_if_the_last_version_was_deleted():
    """EXP-082."""
    fleet = time_out(play(started(), 2))
    del fleet.versions[2]
    fleet.index()
    assert dry_run_resume(fleet) == resume(fleet)
    assert "no longer stored" in resume(fleet)


@pytest.mark.parametrize(
    "selection", [{"k_of_n": 3}, {"participants_per_round": 3}, {"on_timeout": "aggregate"}]
)
def test_the_dry_run_of_a_resume_rejects_a_quorum_that_a_fit_cannot_have(tmp_path, selection):
    """EXP-086."""
    fleet = FitFleet(folder=tmp_path, names="abcd").start_fit()
    fleet.handle(ExperimentStopRequested(fleet.now, "e", "enough", now=True))
    refusal = resume(fleet, v=2, **selection)
    assert "cannot combine boosted trees" in refusal
    assert dry_run_resume(fleet, selection) == refusal
    assert "one round fits all the trees" in dry_run_resume(fleet, rounds=2)


def test_a_fit_that_the_dictionary_rules_out_publishes_no_version():
    """DICT-016. Regression: the model got the dictionary's class before it was rejected."""
    trees = next(known for known in MODEL_TYPES if known.is_fitted)
    tensors, metadata = create_model(trees, CLASSES)
    metadata["schema"] = metadata["schema"].replace('"x"', '"z"')
    site = Site(tensors, metadata, DEVICES, has_dictionary=True)
    for request in (site.sdk.plan, site.sdk.start):
        with pytest.raises(RoostError, match="needs the column 'z'"):
            request("x", model=MODEL, data="t")
    assert site.take_steps() == ()
