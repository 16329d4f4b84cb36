"""A dictionary's model takes its means from secure sums, and trains to calibrated risks."""

from contextlib import ExitStack, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import mkdtemp
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
from roost.client.errors import RoostError, UsageError
from roost.client.requests.model_defaults import complete_hyperparams
from roost.client.tabular.dictionary_model import model_from_dictionary
from roost.client.tabular.model_builder import model_from_schema
from roost.client_wasm import stats_guest_digest
from roost.modeling.architectures import init_mlp
from roost.modeling.inference import predict, predict_one
from roost.protocol.round.formats.model import encode_model
from roost.protocol.round.model_types.mlp import MLP
from roost.protocol.round.recipe import RoundPosition, plan_round
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.privacy_budgets import Budget
from roost.stats import scaling
from roost.stats.scaling import scale_schema, select_tables
from roost.tables import ReadOptions, TableError
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.model_dictionary import columns_from_dictionary
from roost.tables.schemas.schema import SchemaSource
from roost.wire.releases import SUPPORTED_RELEASES
from scipy.stats import mannwhitneyu

from tests.client_wasm.runner import IDS, Job, run
from tests.protocol.round.test_mlp_recipe import completed_round
from tests.stats.fleet import DATA, LocalFleet, presence
from tests.support.partial_requests import partial_request

pytestmark = pytest.mark.extra


def number(name, low, high):
    return {"name": name, "type": "number", "constraints": {"minimum": low, "maximum": high}}


FLAGS = [{"name": name, "type": "boolean"} for name in ("smoker", "died")]
STUDY = parse_table_schema({"fields": [number("age", 0, 120), number("bili", 0, 80), *FLAGS]})
COLUMNS = columns_from_dictionary(STUDY, "died")


def patients(rows, seed):
    """Return a table with a rare outcome, and blanks in a column far below its midpoint."""
    random = np.random.default_rng(seed)
    age, bili = random.normal(60, 12, rows).round(), random.gamma(4, 0.4, rows).round(1)
    smoker = random.random(rows) < 0.2
    died = random.random(rows) < 1 / (1 + np.exp(4.7 - (age - 60) / 12 - 0.8 * bili - smoker))
    bili[random.random(rows) < 0.3] = np.nan
    flags = {"smoker": np.where(smoker, "yes", "no"), "died": np.where(died, "yes", "no")}
    return pd.DataFrame({"age": age, "bili": bili, **flags})


SITES = [patients(rows, seed) for seed, rows in enumerate((2200, 1300, 500))]


def make_fleet(folder, sites):
    return LocalFleet(folder, [dict(site.items()) for site in sites], label="died")


def measure(fleet):
    """Return the scaled schema, its inputs by name, and the notices."""
    notices = []
    with ExitStack() as stack:

        def start(_names):
            return stack.enter_context(fleet._study("describe", "", DATA, {}))

        schema = scale_schema(COLUMNS.schema(), start, notices.append)
    return schema, {column.name: column for column in schema.inputs}, "\n".join(map(str, notices))


def assert_matches_pooled_regression(risks, training, test, label):
    """Compare the risks for test rows with logistic regression. All columns are numbers."""
    inputs = [
        sm.add_constant(t.fillna(training.mean()).drop(columns=label)) for t in (training, test)
    ]
    pooled = sm.Logit(training[label], inputs[0]).fit(disp=0).predict(inputs[1])
    event = test[label].to_numpy() == 1
    ours, theirs = (
        mannwhitneyu(p[event], p[~event]).statistic / event.sum() / (~event).sum()
        for p in map(np.asarray, (risks, pooled))
    )
    print(
        f"AUC {ours:.4f}, pooled {theirs:.4f}; risk {np.mean(risks):.4f}, rate {event.mean():.4f}"
    )
    assert ours == pytest.approx(theirs, abs=0.01)
    assert np.mean(risks) == pytest.approx(event.mean(), rel=0.1)


def train(model, folder, fleet, sites):
    """Run 10 rounds of FedAvg with the training guest and the default recipe."""
    tables = {
        Path(mkdtemp(dir=folder)): {
            f"train/{file.name}": file.read_bytes() for file in (folder / name).iterdir()
        }
        for name in fleet.names
    }
    previous, rows = None, [*map(len, sites)]
    for version in range(10):
        base = f"fl/models/study_v{version}"
        position = RoundPosition(base, fleet.names, 0, previous, rounds=10, remaining=9 - version)
        planned = plan_round(MLP.choose_recipe({}), position)
        env = IDS | {"MODEL_URI": base, "STEPS": str(planned.steps)}
        content = encode_model(replace(model, metadata={**model.metadata, "version": str(version)}))
        hyperparams = {**planned.hyperparams, "seed": version}
        trained = [
            run(Job(content, files, hyperparams, env=env, keep=keep)).layers
            for keep, files in tables.items()
        ]
        tensors = {
            f"layers.{n}.{part}": np.average(
                [getattr(layers[n], part) for layers in trained], 0, rows
            ).astype(np.float32)
            for n in range(len(trained[0]))
            for part in ("weight", "bias")
        }
        model = replace(model, tensors=tensors)
        previous = completed_round(version, fleet.names, planned, samples=sum(rows))
    return model


def predict_risks(model, table):
    return np.array([row.probability for row in predict(model, table, ReadOptions())])


def test_default_training_gives_the_risks_of_pooled_regression(tmp_path):
    """DICT-046."""
    fleet, pooled = make_fleet(tmp_path, SITES), pd.concat(SITES)
    schema, inputs, notices = measure(fleet)
    assert (inputs["bili"].mean, inputs["bili"].scale, inputs["smoker"].mean) == pytest.approx(
        (pooled.bili.mean(), pooled.bili.std(), (pooled.smoker == "yes").mean())
    )
    assert (schema.source, "warning" in notices) == ("secure_sum", False)
    model = model_from_dictionary(STUDY, COLUMNS, schema, [16], 0)
    model = train(model, tmp_path, fleet, SITES)
    risks = predict_risks(model, pooled)
    numbers = pooled.assign(smoker=pooled.smoker == "yes", died=pooled.died == "yes").astype(float)
    assert_matches_pooled_regression(risks, numbers, numbers, "died")


def test_sites_with_different_outcome_rates_give_the_risks_of_pooled_regression(tmp_path):
    """DICT-046. The largest site has the lowest rate, and the inputs explain only part of that."""
    pooled = pd.concat(SITES, ignore_index=True)
    noise = np.random.default_rng(0).normal(size=len(pooled))
    referred = pooled.iloc[np.argsort(pooled.age / 24 + (pooled.died == "yes") + noise)]
    sites = [referred[:2200], referred[2200:3500], referred[3500:]]
    rates = [(site.died == "yes").mean() for site in sites]
    assert rates[2] > 8 * rates[0]
    fleet = make_fleet(tmp_path, sites)
    model = model_from_dictionary(STUDY, COLUMNS, measure(fleet)[0], [16], 0)
    risks = predict_risks(train(model, tmp_path, fleet, sites), pooled)
    numbers = pooled.assign(smoker=pooled.smoker == "yes", died=pooled.died == "yes").astype(float)
    assert_matches_pooled_regression(risks, numbers, numbers, "died")


HABIT = {"name": "smoker", "categories": ["never", "current"]}
HABITS = parse_table_schema({"fields": [number("age", 0, 120), HABIT, FLAGS[1]]})
HABIT_COLUMNS = columns_from_dictionary(HABITS, "died")


@pytest.mark.parametrize("has_dictionary", [True, False])
def test_a_blank_category_has_a_risk_between_those_of_the_categories(tmp_path, has_dictionary):
    """DATASET-072. No training row has a blank."""
    names = {"smoker": {"no": "never", "yes": "current"}}
    sites = [site.drop(columns="bili").replace(names) for site in SITES]
    fleet, schema = make_fleet(tmp_path, sites), HABIT_COLUMNS.schema()
    inputs = (replace(schema.inputs[0], mean=60, scale=12), schema.inputs[1])
    schema = replace(schema, inputs=inputs, source=SchemaSource.SECURE_SUM)
    model = model_from_schema(schema, [16], 0, is_for_recipe=True)
    if has_dictionary:
        model = model_from_dictionary(HABITS, HABIT_COLUMNS, schema, [16], 0)
    model = train(model, tmp_path, fleet, sites)
    never, blank, current = (
        predict_risks(model, sites[2].assign(smoker=cell)).mean()
        for cell in ("never", "", "current")
    )
    assert never < blank < current


@pytest.mark.parametrize(("classes", "hidden"), [((), [4]), (("a", "b"), [4]), (("a", "b"), [])])
def test_other_models_start_as_in_earlier_releases(classes, hidden):
    """DATASET-072."""
    schema = HABIT_COLUMNS.schema()
    schema = replace(schema, output=replace(schema.output, classes=classes))
    model, (inputs, outputs) = model_from_schema(schema, hidden, 0), schema.sizes
    np.testing.assert_equal(dict(model.tensors), init_mlp([inputs, *hidden, outputs], 0))
    assert model.metadata["schema"] == schema.to_json()


def test_a_linear_classifier_gives_no_prediction_for_a_blank_category():
    """DATASET-072."""
    model = model_from_dictionary(HABITS, HABIT_COLUMNS, HABIT_COLUMNS.schema(), [], 0)
    assert predict_one(model, {"age": None, "smoker": "never"}).probabilities
    with pytest.raises((RoostError, TableError), match="smoker"):
        predict_one(model, {"age": 60, "smoker": None})


def test_explicit_settings_and_private_training_override_the_defaults():
    metadata = model_from_dictionary(STUDY, COLUMNS, COLUMNS.schema(), [], 0).metadata
    request = complete_hyperparams(partial_request({"hyperparams": {"epochs": 2}}), metadata).fields
    assert request == {"hyperparams": {"epochs": 2, "batch_size": 128}}
    assert complete_hyperparams(partial_request({"epsilon": 3}), metadata).fields == {"epsilon": 3}


def test_withheld_columns_keep_their_midpoints_and_are_named(tmp_path):
    """DICT-046."""
    few_smokers = SITES[2].assign(smoker=["yes"] + ["no"] * 499)
    fleet = make_fleet(tmp_path, [*SITES[:2], few_smokers])
    fleet.settings = {"site-3": {"columns": ["age", "smoker"], "min_cell": 5}}
    _, inputs, notices = measure(fleet)
    assert (inputs["bili"].mean, inputs["smoker"].mean, round(inputs["age"].mean)) == (40, 0.5, 60)
    assert "no mean for 'bili', 'smoker'" in notices


@pytest.mark.parametrize(("blank", "mean"), [(2, 1.5), (3, 40)])
def test_a_blank_column_is_named_and_one_sites_mean_is_rounded(tmp_path, blank, mean):
    """DICT-046."""
    sites = [site.assign(bili=np.nan) if n < blank else site for n, site in enumerate(SITES)]
    _, inputs, notices = measure(make_fleet(tmp_path, sites))
    assert f"'bili' is blank in every row on {blank} of 3 devices" in notices
    assert inputs["bili"].mean == mean


OTHERS_ONLY = MountPolicy(images=(f"sha256:{stats_guest_digest()}",), requesters=("bob",))


@pytest.mark.parametrize(
    "terms",
    [
        {"settings": {"analyses": ["glm"]}},
        {"budgets": {DATA: Budget(epsilon=3, delta=1e-6)}},
        {"policies": {DATA: (OTHERS_ONLY,)}},
        {"mount_tags": {DATA: "other@0 (000000000000)"}},
    ],
    ids=["analysis", "budget", "requester", "dictionary"],
)
def test_only_devices_whose_terms_allow_it_are_asked(terms):
    """DICT-046."""
    tags = {"mount_tags": {DATA: conformance_tag(STUDY)}}
    devices = [*(presence(name, **tags) for name in "abc"), presence("d", **tags | terms)]
    options = select_tables(devices, STUDY, None, "alice", print)
    assert (options.data, options.devices, options.epsilon) == (DATA, ("a", "b", "c"), None)
    with pytest.raises(RoostError):
        select_tables(devices[1:], STUDY, None, "alice", print)


@pytest.mark.parametrize(
    ("dataset", "devices", "message"),
    [(None, (), "several datasets"), ("typo", (), "'typo'"), ("a", ("typo",), "unknown device")],
)
def test_a_mistaken_selection_publishes_no_midpoints(monkeypatch, dataset, devices, message):
    tags = dict.fromkeys("ab", conformance_tag(STUDY))
    monkeypatch.setattr(scaling, "list_retained", lambda *_: [presence("x", mount_tags=tags)])
    connect = partial(nullcontext, SimpleNamespace(requester=None, releases=SUPPORTED_RELEASES))
    with pytest.raises(UsageError, match=message):
        scaling.measure_scaling(connect, COLUMNS.schema(), STUDY, print, dataset, devices)
