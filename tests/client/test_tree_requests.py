"""Requests for boosted trees, through the command, the SDK and the REST API."""

import json
import re
from dataclasses import replace
from unittest.mock import Mock

import pytest
from roost.boosting.settings import BoostingSettings
from roost.cli.rounds.settings_export import format_settings
from roost.client import training_requests
from roost.client.errors import RoostError, UsageError
from roost.client.model_download import ModelHeader
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.idempotency import check_repeated_request
from roost.client.requests.privacy_notices import preview_disclosures
from roost.client.tabular import model_builder, model_extension
from roost.client.tabular.model_builder import model_from_schema
from roost.client.training_requests import parse_request, run_plan
from roost.client.trees.objective import describe_objective
from roost.dashboard.core.data_egress import experiment_egress
from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, ModelIndex, ModelLine
from roost.protocol.round.model_types.survey import may_survey
from roost.protocol.round.planning.steps import Step
from roost.protocol.round.topics import MODEL_INDEX
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.runtimes import INT32_SUMS, SUMS
from roost.tables import InputColumn, Schema
from roost.tables.public_columns import COLUMNS_KEY
from roost.tables.schemas.schema import LogLink, OutputColumn

from tests.client import test_request_parity as parity
from tests.client.test_request_parity import assert_same, front_ends, site
from tests.dashboard import messages
from tests.support.model_versions import version
from tests.support.partial_requests import partial_request
from tests.support.uv import ROOT

__all__ = ["front_ends", "site"]
SCHEMA = Schema((InputColumn("age"),), OutputColumn("died", ("no", "yes")))
DEVICE = {"mounts": ("rows", "m", "t"), "runtimes": (SUMS, INT32_SUMS)}
HEADER = ModelHeader({}, {})
TREES = "--arch trees --dataset rows"
OPTIONS = {"arch": "trees", "data": "rows"}


def first_version(name, architecture):
    """Return version 0. An MLP gets no architecture, so that no check downloads it."""
    declared = architecture if architecture == "trees" else None
    changes = {"topic": f"fl/models/{name}_v0", "architecture": declared}
    return version(0).model_copy(update=changes)


def model_index(**architectures):
    lines = {
        name: ModelLine(latest=0, versions=(first_version(name, architecture),))
        for name, architecture in architectures.items()
    }
    return messages.retained_message(MODEL_INDEX, ModelIndex(models=lines))


@pytest.fixture
def built():
    """The name, devices and protection of each model that was built."""
    return []


@pytest.fixture
def start(front_ends, built, monkeypatch):
    """Start an experiment in each front end. `m` is an MLP, `t` has trees, and all tables fit."""

    def build(_context, name, _mount, devices, *_, protection, architecture="mlp", **_options):
        built.append((name, devices, protection))
        front_ends.harness.publish(model_index(**{name: architecture}))
        return first_version(name, architecture), devices

    monkeypatch.setattr(model_builder, "publish_tabular_model", build)
    table = ModelHeader({}, {"schema": SCHEMA.to_json()})
    monkeypatch.setattr("roost.client.requests.draft.fetch_header", lambda *_: table)
    for module in (model_builder, model_extension):
        monkeypatch.setattr(module, "find_incompatible_devices", lambda *_, **__: {})
    for module in ("trees.request", "requests.guest_checks"):
        monkeypatch.setattr(f"roost.client.{module}.model_schema", lambda *_: SCHEMA)
    monkeypatch.setattr("roost.client.model_choice.fetch_header", lambda *_: HEADER)
    monkeypatch.setitem(parity.FIELD_NAMES, "arch", "architecture")

    def run(flags, options, c=DEVICE, d=None):
        front_ends.retained += [
            *(messages.presence(name, **DEVICE) for name in "ab"),
            messages.presence("c", **c),
            messages.presence("away", **d) if d else messages.presence("away", "offline"),
            model_index(m="mlp", t="trees"),
        ]
        body = {parity.FIELD_NAMES.get(name, name): value for name, value in options.items()}
        return front_ends._send(
            f"experiment start --detach --id x {flags}",
            lambda: front_ends.sdk.experiments.start("x", **options),
            {
                "method": "POST",
                "path": "/api/v1/experiments",
                "json": {"experiment_id": "x", **body},
            },
        )

    return run


def test_three_devices_use_secure_sums_and_one_round(start, built):
    outcomes = start(TREES, OPTIONS)
    assert_same(outcomes, 0, "the server sees only totals over all devices")
    (request,) = outcomes[0].published
    assert (request["architecture"], request["rounds"], request["k_of_n"]) == ("trees", 1, 3)
    assert (request["update_type"], request["hyperparams"]) == ("sum", {"dataset": "rows"})
    assert built[0] == ("rows", ["a", "b", "c"], PrivacyProtection(3))


@pytest.mark.parametrize(
    ("flags", "options", "code", "evidence"),
    [
        ("--model t --dataset rows", {"model": "t", "data": "rows"}, 0, "'architecture': 'trees'"),
        ("--dataset m --arch trees", {"data": "m", "arch": "trees"}, 0, "fl/models/m-trees_v0"),
        ("--dataset t --arch mlp", {"data": "t", "arch": "mlp"}, 0, "fl/models/t-mlp_v0"),
        (f"{TREES} --model m", {**OPTIONS, "model": "m"}, 2, "--arch trees --model m-trees"),
        ("--model t --arch mlp", {"model": "t", "arch": "mlp"}, 2, "omit --arch to continue"),
        ("--model t", {"model": "t"}, 2, "--dataset NAME"),
        ("--model m --sum-of 2", {"model": "m", "sum_of": 2}, 2, "only boosted trees"),
        ("--dataset t --sum-of 1", {"data": "t", "sum_of": 1}, 0, "'sum_of': 3"),
        ("--dataset t --sum-of 4", {"data": "t", "sum_of": 4}, 2, "only 3 can take part"),
        ("--dataset t --rounds 50", {"data": "t", "rounds": 50}, 2, "--set trees=50"),
        ("--dataset t --until loss=1", {"data": "t", "until": {"loss": 1}}, 2, "--set patience=10"),
        ("--dataset t --epsilon 3", {"data": "t", "epsilon": 3}, 2, "histograms have no noise"),
        (f"{TREES} --program p", {**OPTIONS, "program": "p"}, 2, "built-in guests"),
        (f"{TREES} -k 2", {**OPTIONS, "k": 2}, 2, "a quorum below the number of devices"),
        ("--dataset t --objective max:auc", {"data": "t", "objective": "max:auc"}, 0, "AUC"),
        ("--dataset t --at 02:00 --zone UTC", {"data": "t", "at": "02:00", "zone": "UTC"}, 0,
         "'at_least': 3"),
        ("""--dataset t --hyperparams '{"epochs": 1}'""",
         {"data": "t", "hyperparams": {"epochs": 1}}, 2, "no hyperparameter 'epochs'"),
    ],
)  # fmt: skip
def test_an_option_is_applied_or_refused_before_a_model_is_built(
    start, built, flags, options, code, evidence
):
    assert_same(start(flags, options), code, evidence)
    assert not (code and built)


@pytest.mark.parametrize(
    ("flags", "options", "is_surveyed"),
    [
        ("", {}, True),
        ("--sum-of 3", {"sum_of": 3}, False),
        ("--secure-aggregation", {"update_type": "sum"}, False),
    ],
)
def test_either_spelling_of_secure_aggregation_stops_the_survey(
    start, monkeypatch, flags, options, is_surveyed
):
    """The client and, from the published request, the coordinator agree (TABLE-071)."""
    survey = Mock()
    monkeypatch.setitem(training_requests._TABLE_STEPS, Step.SURVEY_TABLES, survey)
    outcomes = start(f"--dataset t {flags}", {"data": "t", **options})
    assert_same(outcomes, 0, "reveals that row's label")
    for outcome in outcomes:
        assert ("may be asked for its common classes" in repr(outcome)) == is_surveyed
        (request,) = outcome.published
        assert request["update_type"] == "sum"
        assert may_survey(request) == is_surveyed
    assert survey.called == is_surveyed


@pytest.mark.parametrize("options", [{}, {"update_type": "sum"}])
def test_the_settings_file_of_a_fit_states_secure_aggregation_only_if_the_user_did(start, options):
    """Otherwise, repeating a fit from its file would stop the survey."""
    flags = "--secure-aggregation" if options else ""
    (request,) = start(f"--dataset t {flags}", {"data": "t", **options})[0].published
    settings = format_settings(Mock(order=request), {})
    assert ("secure-aggregation = true" in settings) is bool(options)


def test_a_scheduled_fit_waits_for_its_devices_by_default(start):
    outcomes = start(f"{TREES} --at 02:00 --zone UTC", {**OPTIONS, "at": "02:00", "zone": "UTC"})
    for outcome in outcomes:
        (request,) = outcome.published
        assert (request["timeout_is_default"], request["deadline_s"]) == (True, 86_400)


def test_a_model_with_chosen_columns_gets_no_sibling_from_the_devices(start, monkeypatch):
    """FIT-040. The devices' tables may have columns that its author left out."""
    monkeypatch.setitem(HEADER.metadata, COLUMNS_KEY, "{}")
    outcomes = start("--dataset m --arch trees", {"data": "m", "arch": "trees"})
    assert_same(outcomes, 2, "`roost model init` with `--arch trees --model m-trees`")


def test_the_guide_lists_the_default_hyperparameters():
    guide = (ROOT / "docs/guides/training/trees.md").read_text("utf-8")
    listed = dict(re.findall(r"^\| `(\w+)` \| (.+?) \|", guide, re.MULTILINE))
    defaults = BoostingSettings().model_dump(exclude={"dataset", "auc"})
    assert listed.keys() == defaults.keys()
    assert all(value is None or float(listed[name]) == value for name, value in defaults.items())


CLAIMS = Schema((InputColumn("age"), InputColumn("years")), OutputColumn("claims"))
POISSON = {"objective": "poisson", "exposure": "years"}


@pytest.mark.parametrize(
    ("link", "hyperparams", "code", "evidence"),
    [
        (None, POISSON, 0, "years is the exposure and not an input"),
        (None, {"objective": "tweedie"}, 0, "every row has the same exposure"),
        (None, {**POISSON, "exposure": "Years"}, 2, "the model has age, years"),
        (None, {"monotone_constraints": "age:-1"}, 0, "claims never rises when only age rises"),
        (None, {"monotone_constraints": {"agee": 1}}, 2, "is not a numeric input"),
        (LogLink("years", 1), {}, 0, "'exposure': 'years'"),
        (LogLink("years", 1), {"objective": "tweedie"}, 2, "train with a new --model"),
    ],
)
def test_an_objective_is_checked_against_the_model(
    start, monkeypatch, link, hyperparams, code, evidence
):
    """BOOST-009, BOOST-011."""
    schema = replace(CLAIMS, output=replace(CLAIMS.output, link=link))
    monkeypatch.setattr("roost.client.trees.request.model_schema", lambda *_: schema)
    flags = "".join(f" --set '{name}={json.dumps(value)}'" for name, value in hyperparams.items())
    options = {"data": "t", "hyperparams": hyperparams}
    assert_same(start(f"--dataset t{flags}", options), code, evidence)


@pytest.fixture
def add_version(monkeypatch):
    """Give the model `t` a version 1, with a publish id and metadata."""

    def add(publish_id, schema, **metadata):
        first, build_index = first_version("t", "trees"), model_index
        own = {"version": 1, "topic": "fl/models/t_v1", "parent": 0, "digest": "1" * 64}
        versions = first, first.model_copy(update={**own, "publish_id": publish_id})
        index = ModelIndex(models={"t": ModelLine(latest=1, versions=versions)})
        message = messages.retained_message(MODEL_INDEX, index)
        monkeypatch.setitem(
            globals(),
            "model_index",
            lambda **names: message if "t" in names else build_index(**names),
        )
        headers = [ModelHeader({}, {"schema": schema.to_json(), **more}) for more in ({}, metadata)]
        monkeypatch.setattr(
            "roost.client.requests.draft.fetch_header", lambda _, v, *__: headers[v.version]
        )
        monkeypatch.setattr("roost.client.trees.request.model_schema", lambda *_: schema)

    return add


def test_a_constraint_is_described_with_the_class_of_the_base_version(start, add_version):
    """BOOST-011."""
    add_version("configure-1", SCHEMA, positive_class="no")
    options = {"data": "t", "fresh": True, "hyperparams": {"monotone_constraints": "age:1"}}
    outcomes = start("--dataset t --fresh --set monotone_constraints=age:1", options)
    assert_same(outcomes, 0, "died = yes never falls")


def test_inherited_constraints_are_described(start, add_version):
    """BOOST-012. The stored text is the format of 0.6.0."""
    stored = '{"directions": {"age": 1}, "positive_class": "no"}'
    add_version("e:0001", SCHEMA, monotone_constraints=stored)
    assert_same(start("--dataset t", {"data": "t"}), 0, "died = yes never rises")


@pytest.mark.parametrize(
    ("publish_id", "code", "evidence"),
    [("extend-1", 0, "years is the exposure"), ("e:0001", 2, "train with a new --model")],
)
def test_only_a_fit_fixes_the_objective(start, add_version, publish_id, code, evidence):
    """BOOST-009."""
    add_version(publish_id, CLAIMS)
    flags = "--dataset t --set objective=poisson --set exposure=years"
    assert_same(start(flags, {"data": "t", "hyperparams": POISSON}), code, evidence)


def test_the_advice_to_use_an_exposure_works_after_a_fit_without_one(start, add_version):
    schema = replace(CLAIMS, output=replace(CLAIMS.output, link=LogLink(None, 1)))
    [note] = describe_objective(BoostingSettings(objective="poisson"), schema, {})
    flags = note[note.index("--") :].replace("COLUMN", "years").replace("NEW_NAME", "rates")
    add_version("e:0001", CLAIMS)
    options = {"data": "t", "model": "rates", "arch": "trees", "hyperparams": POISSON}
    assert_same(start(f"--dataset t {flags}", options), 0, "'exposure': 'years'")


def test_two_devices_need_an_explicit_sum_size(start, built):
    """FIT-041."""
    two = {**OPTIONS, "participants": ["a", "b"]}
    assert_same(start(f"{TREES} --on a,b", two), 2, "each device's own histograms, unmasked")
    assert not built
    outcomes = start(f"{TREES} --on a,b --sum-of 2", {**two, "sum_of": 2})
    assert_same(outcomes, 0, "there is no secure sum")
    (request,) = outcomes[0].published
    assert (request["unmasked_histograms"], request.get("update_type")) == (True, None)
    assert built[0][2].is_private


@pytest.mark.parametrize(
    ("device", "reason"),
    [
        ({**DEVICE, "labels": {"kind": "phone"}}, "phones cannot"),
        ({**DEVICE, "runtimes": (SUMS,)}, "boosted trees need secure sums of type int32"),
    ],
)
def test_an_incapable_device_is_left_out_by_name(start, device, reason):
    """FIT-042."""
    outcomes = start(TREES, OPTIONS, d=device)
    assert_same(outcomes, 0, f"away is left out: {reason}")
    assert outcomes[0].published[0]["participants"] == ["a", "b", "c"]


def test_a_privacy_budget_is_refused_before_any_query(start, built):
    """FIT-043."""
    budget = Budget(epsilon=3, delta=1e-5, spent=0)
    assert_same(start(TREES, OPTIONS, c={**DEVICE, "budgets": {"rows": budget}}), 1, "budget")
    assert not built


def test_an_owner_who_requires_secure_sums_gets_no_unmasked_check(start, monkeypatch):
    check = Mock(return_value={})
    monkeypatch.setattr(model_builder, "find_incompatible_devices", check)
    start("--dataset t", {"data": "t"}, c={**DEVICE, "sums_of": {"t": 3}})
    assert check.call_args.args[3] == ["a", "b"]


def test_tuning_is_refused(start, front_ends):
    start("--dataset t", {"data": "t"})
    fields, tuning = {"experiment_id": "y", "data": "t"}, frozenset({Feature.TUNING})
    with front_ends.sdk.wire() as connection, pytest.raises(UsageError, match="trees with tuning"):
        run_plan(connection, parse_request("experiment", fields), 1, None, tuning)


def test_a_repeated_id_matches_only_the_same_architecture():
    def finished(**order):
        return ExperimentState(
            experiment_id="x",
            state=ExperimentStatus.COMPLETED,
            rounds=1,
            rounds_completed=1,
            order=order,
        )

    trees = finished(architecture="trees", unmasked_histograms=True)
    check_repeated_request({"experiment_id": "x", "architecture": "trees", "sum_of": 2}, trees)
    check_repeated_request({"experiment_id": "x", "architecture": "mlp"}, finished(rounds=1))
    inherited = finished(architecture="trees", hyperparams={"trees": 2, **POISSON})
    check_repeated_request({"experiment_id": "x", "hyperparams": {"trees": 2}}, inherited)
    repeated = {"experiment_id": "x", "hyperparams": {"trees": 2, "objective": "poisson"}}
    check_repeated_request(repeated, inherited)
    repeated["hyperparams"]["exposure"] = "days"
    with pytest.raises(RoostError, match="hyperparams was"):
        check_repeated_request(repeated, inherited)
    with pytest.raises(RoostError, match="architecture was trees"):
        check_repeated_request({"experiment_id": "x", "architecture": "mlp"}, trees)


def test_version_0_has_one_margin_for_two_classes():
    model = model_from_schema(SCHEMA, (), 0, architecture="trees")
    assert (model.metadata["architecture"], model.tensors["trees.base"].shape) == ("trees", (1,))


def test_an_unmasked_schedule_does_not_admit_later_devices(start):
    """FIT-041."""
    options = {**OPTIONS, "sum_of": 2, "at": "02:00", "zone": "UTC"}
    offline = {**DEVICE, "status": "offline"}
    outcomes = start(f"{TREES} --sum-of 2 --at 02:00 --zone UTC", options, c=offline)
    assert_same(outcomes, 0, "because histograms are unmasked")
    (request,) = outcomes[0].published
    assert (request["participants"], request.get("among")) == (["a", "b"], None)


@pytest.mark.parametrize(("size", "evidence"), [(None, "exact count"), (2, "rounded count")])
def test_the_preview_of_a_first_fit_lists_the_setup_and_the_scores(monkeypatch, size, evidence):
    monkeypatch.setattr("roost.client.requests.privacy_notices.model_index", lambda _: None)
    request = {"architecture": "trees", "objective": "max:auc", "sum_of": size}
    setup, *others = preview_disclosures(None, partial_request(request), "rows")
    assert evidence in setup
    assert "the AUC comes from a histogram" in others[-1]


@pytest.mark.parametrize(
    ("options", "is_announced"),
    [({}, True), ({"sum_of": 2}, True), ({"sum_of": 3}, False), ({"update_type": "sum"}, False)],
)
def test_the_preview_announces_only_a_survey_that_may_run(monkeypatch, options, is_announced):
    """TABLE-071."""
    monkeypatch.setattr("roost.client.requests.privacy_notices.model_index", lambda _: None)
    notices = preview_disclosures(
        None, partial_request({"architecture": "trees", **options}), "rows"
    )
    assert any("asked for its common classes" in notice for notice in notices) is is_announced


@pytest.mark.parametrize(
    ("order", "is_surveyed"),
    [
        ({"update_type": "sum"}, True),
        ({"update_type": "sum", "sum_of": 3}, False),
        ({"unmasked_histograms": True}, True),
    ],
)
def test_the_dashboard_lists_the_survey_of_a_fit_without_a_sum_size(order, is_surveyed):
    state = ExperimentState(
        experiment_id="x",
        state=ExperimentStatus.COMPLETED,
        rounds=1,
        rounds_completed=1,
        order={"architecture": "trees", "histogram_image": "blob:stats", **order},
    )
    leaves = experiment_egress(Mock(child_ids=lambda *_: []), state).leaves
    assert "histograms of each column" in leaves[0].lower()
    assert leaves[-1].startswith("Before a later or scheduled fit") is is_surveyed
