"""A dictionary's model takes its means from secure sums, and trains to calibrated risks."""

from contextlib import ExitStack, nullcontext
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
from roost.client.errors import RoostError, UsageError
from roost.client.modeling.inference import predict
from roost.client.requests.model_defaults import complete_hyperparams
from roost.client.tabular.dictionary_model import model_from_dictionary
from roost.client_wasm import stats_guest_digest
from roost.protocol.round.model import encode_model
from roost.protocol.task.owner_policy import MountPolicy
from roost.protocol.task.privacy_budgets import Budget
from roost.stats import scaling
from roost.stats.scaling import scale_schema, select_tables
from roost.tables import ReadOptions
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.model_dictionary import columns_from_dictionary
from scipy.stats import mannwhitneyu

from tests.client_wasm.runner import Job, run
from tests.stats.fleet import DATA, LocalFleet, presence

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
    return schema, {column.name: column for column in schema.inputs}, "\n".join(notices)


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


def test_default_training_gives_the_risks_of_pooled_regression(tmp_path):
    """DICT-046."""
    fleet, pooled = make_fleet(tmp_path, SITES), pd.concat(SITES)
    schema, inputs, notices = measure(fleet)
    assert (inputs["bili"].mean, inputs["bili"].scale, inputs["smoker"].mean) == pytest.approx(
        (pooled.bili.mean(), pooled.bili.std(), (pooled.smoker == "yes").mean())
    )
    assert (schema.source, "warning" in notices) == ("secure_sum", False)
    model = model_from_dictionary(STUDY, COLUMNS, schema, [16], 0)
    hyperparams = complete_hyperparams({}, model.metadata)["hyperparams"]
    tables = [
        {f"train/{f.name}": f.read_bytes() for f in (tmp_path / n).iterdir()} for n in fleet.names
    ]
    for seed in range(10):
        jobs = (Job(encode_model(model), files, hyperparams | {"seed": seed}) for files in tables)
        trained = [run(job).layers for job in jobs]
        tensors = {
            f"layers.{n}.{part}": np.average(
                [getattr(layers[n], part) for layers in trained], 0, [*map(len, SITES)]
            ).astype(np.float32)
            for n in range(2)
            for part in ("weight", "bias")
        }
        model = replace(model, tensors=tensors)
    risks = [row.probability for row in predict(model, pooled, ReadOptions())]
    numbers = pooled.assign(smoker=pooled.smoker == "yes", died=pooled.died == "yes").astype(float)
    assert_matches_pooled_regression(risks, numbers, numbers, "died")


def test_explicit_settings_and_private_training_override_the_defaults():
    metadata = model_from_dictionary(STUDY, COLUMNS, COLUMNS.schema(), [], 0).metadata
    request = complete_hyperparams({"hyperparams": {"epochs": 2}}, metadata)
    assert request == {"hyperparams": {"epochs": 2, "batch_size": 128}}
    assert complete_hyperparams({"epsilon": 3}, metadata) == {"epsilon": 3}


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
    connect = partial(nullcontext, SimpleNamespace(requester=None))
    with pytest.raises(UsageError, match=message):
        scaling.measure_scaling(connect, COLUMNS.schema(), STUDY, print, dataset, devices)
