"""Published regressions, compared with the predictions of statsmodels (STAT-081)."""

import io
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest
import statsmodels.api as sm
import statsmodels.formula.api as smf
from roost.client.errors import UsageError
from roost.modeling.inference import predict, predict_one, predict_record, predict_rows
from roost.modeling.onnx_export import export_onnx
from roost.tables import ReadOptions, TableError
from roost.tables.dictionary.table_schema import parse_table_schema
from sklearn.metrics import log_loss, roc_auc_score

from tests.client_wasm.test_serving import serve
from tests.stats.fleet import DATA, LocalFleet, clinics

pytestmark = [pytest.mark.extra, pytest.mark.filterwarnings("ignore:::statsmodels")]

RISK = "died ~ age + weight + ward"
ROW = {"age": 50, "weight": 80.5, "ward": "west"}
INCOMPLETE = [ROW | {"weight": None}, ROW | {"ward": None}, ROW | {"ward": "south"}]


@pytest.fixture(scope="module")
def table():
    frames = [pd.DataFrame(site).assign(clinic=n) for n, site in enumerate(clinics())]
    frame, random = pd.concat(frames, ignore_index=True), np.random.default_rng(5)
    day = random.integers(18_000, 18_700, len(frame))
    return frame.assign(
        stage=random.integers(1, 4, len(frame)),
        day=day,
        not_east=frame.age.where(frame.ward != "east"),
        not_west=frame.age.where(frame.ward != "west"),
        enrolled=day.astype("datetime64[D]").astype(str),
        status=np.where(frame.died, "dead", "well"),
        fatal=np.where(frame.died, "yes", "no"),
    )


@pytest.fixture(scope="module")
def imported(tmp_path_factory, table):
    sites = [dict(rows.items()) for _, rows in table.groupby("clinic")]
    return LocalFleet(tmp_path_factory.mktemp("published"), sites)


def publish(fleet, formula, family="binomial", **options):
    result = fleet.glm(DATA, formula, family=family, publish="risk", **options)
    assert result.details["model"] == "fl/models/risk_v0"
    return fleet.model


def reference(table, formula, family="binomial", **options):
    family = getattr(sm.families, family.title())()
    return smf.glm(formula, table, family=family, **options).fit(tol=1e-12)


@pytest.mark.parametrize(
    ("formula", "same"),
    [
        (RISK, RISK),
        (
            "fatal ~ relevel(ward, ref='west') + smoker + I((age - 50) / 10) + seen + enrolled",
            "died ~ ward + smoker + age + I(seen - 1.7e9) + I(day - 18000)",
        ),
        (
            "I(status == 'dead') ~ factor(stage) + factor(smoker) + ward %in% c('east', 'West')",
            "died ~ C(stage) + smoker + I(ward != 'north')",
        ),
        (
            "I(died == 0) ~ 0 + sex + I(smoker == 'no') + I(ward != 'east') + age",
            "I(1 - died) ~ sex + smoker + I(ward != 'east') + age",
        ),
    ],
)
def test_risks_and_auc_equal_those_of_statsmodels(fleet, table, tmp_path, formula, same):
    """STAT-038, STAT-081."""
    model, fit = publish(fleet, formula), reference(table, same)
    expected = fit.fittedvalues
    table.loc[expected.index].to_csv(tmp_path / "new.csv", index=False)
    predictions = predict(model, tmp_path / "new.csv", ReadOptions())
    np.testing.assert_allclose([p.probability for p in predictions], expected, atol=1e-6)
    (summary,) = fleet.roc(DATA, "risk").rows()
    assert summary["n"] == len(expected)
    assert summary["log_loss"] == pytest.approx(log_loss(fit.model.endog, expected))
    assert abs(summary["auc"] - roc_auc_score(fit.model.endog, expected)) <= summary["auc_error"]


def test_a_weighted_linear_fit_with_an_offset(fleet, table, tmp_path):
    model = publish(fleet, "days ~ sex + age + offset(10 * visits)", "gaussian", weights="years")
    options = {"offset": 10 * table.visits, "var_weights": table.years}
    expected = reference(table, "days ~ sex + age", "gaussian", **options).fittedvalues
    table.to_csv(tmp_path / "new.csv", index=False)
    predictions = predict(model, tmp_path / "new.csv", ReadOptions())
    np.testing.assert_allclose([p.value for p in predictions], expected, atol=1e-3)


@pytest.mark.parametrize(
    ("terms", "offset", "values"),
    [
        ("age + ward", "", "0 * years"),
        ("age + ward", " + offset(log(years))", "log(years)"),
        ("smoker + years", " + offset(log(years))", "log(years)"),
        ("age", " + offset(years)", "years"),
    ],
)
def test_a_poisson_model_predicts_the_fitted_counts(fleet, table, tmp_path, terms, offset, values):
    """STAT-086."""
    model = publish(fleet, f"visits ~ {terms}{offset}", "poisson")
    fit = reference(table, f"visits ~ {terms}", "poisson", offset=table.eval(values))
    table.to_csv(tmp_path / "new.csv", index=False)
    predictions = predict(model, tmp_path / "new.csv", ReadOptions())
    np.testing.assert_allclose([p.value for p in predictions], fit.fittedvalues, rtol=1e-4)
    (served,) = serve(model, [table.loc[0, ["age", "ward", "smoker", "years"]].to_dict()])
    assert served["predicted visits"] == pytest.approx(fit.fittedvalues[0], rel=1e-4)


def test_a_cox_model_predicts_hazard_ratios_without_the_outcome(fleet, table, tmp_path):
    """STAT-086: the reference has the mean age and the first ward."""
    formula = "Surv(days, died) ~ age + I(age / 12) + ward + strata(sex)"
    result = fleet.cox(DATA, formula, drop_aliased=True, publish="risk")
    age, north, west = (row["coef"] for row in result.rows())
    table[["age", "ward"]].to_csv(tmp_path / "new.csv", index=False)
    predictions = predict(fleet.model, tmp_path / "new.csv", ReadOptions())
    wards = table.ward.map({"east": 0, "north": north, "west": west})
    expected = np.exp(age * (table.age - table.age.mean()) + wards)
    np.testing.assert_allclose([p.value for p in predictions], expected, rtol=1e-4)
    (served,) = serve(fleet.model, [{"age": table.age.mean(), "ward": "east"}])
    assert served["predicted relative risk of died"] == pytest.approx(1)
    assert "not a probability" in " ".join(result.notes)
    with pytest.raises(UsageError, match="several fits"):
        fleet.cox(DATA, "Surv(days, died) ~ age", by="sex", publish="risk")


def test_a_penalized_model_predicts_with_the_printed_coefficients(fleet):
    result = fleet.glm(
        DATA, "visits ~ age + I(2 * age)", family="poisson", ridge=50, publish="risk"
    )
    intercept, single, double = (row["coef"] for row in result.rows())
    expected = np.exp(intercept + 50 * single + 100 * double)
    assert predict_one(fleet.model, {"age": 50}).value == pytest.approx(expected, rel=1e-4)


def test_incomplete_rows_get_no_prediction(fleet, table, tmp_path):
    model, out, notes = publish(fleet, RISK), io.BytesIO(), []
    (risk,) = reference(table, RISK).predict(pd.DataFrame([ROW]))
    pd.DataFrame([*INCOMPLETE, ROW]).to_csv(tmp_path / "new.csv", index=False)
    predict_rows(model, tmp_path / "new.csv", ReadOptions(), out, notes=notes)
    added = pd.read_csv(io.BytesIO(out.getvalue())).iloc[:, len(ROW) :]
    assert added[:3].isna().all(axis=None)
    assert added.iloc[3, -1] == pytest.approx(risk, rel=1e-3)
    assert all(name in " ".join(map(str, notes)) for name in ("'weight'", "'ward'"))
    *failures, answer = serve(model, [*INCOMPLETE, ROW])
    assert answer["probability of died = 1"] == pytest.approx(risk, rel=1e-3)
    for row, failure, name in zip(INCOMPLETE, failures, ("weight", "ward", "ward"), strict=True):
        assert name in failure["error"]
        for function in (predict_record, predict_one):
            with pytest.raises(TableError, match=name):
                function(model, row)


def test_an_onnx_export_imputes_nothing(fleet):
    runtime = pytest.importorskip("onnxruntime")
    model, rows = publish(fleet, RISK), pd.DataFrame([*INCOMPLETE, ROW])
    inputs = {name: rows[name].to_numpy(float) for name in ("age", "weight")}
    session = runtime.InferenceSession(export_onnx(model, "risk"))
    classes, shares = session.run(None, inputs | {"ward": rows.ward.fillna("").to_numpy(object)})
    expected = predict_one(model, ROW)
    assert list(classes) == ["", "", "", expected.value]
    np.testing.assert_allclose(shares[:, 1], [*[np.nan] * 3, expected.probabilities["1"]], 1e-5)


def test_a_numeric_factor_accepts_its_levels_as_decimals(fleet, tmp_path):
    model = publish(fleet, "died ~ factor(stage)")
    (tmp_path / "new.csv").write_text("stage,x\n2.0,a\n2,b\n2.5,c\n")
    risk = predict_one(model, {"stage": 2.0}).probabilities["1"]
    predictions = predict(model, tmp_path / "new.csv", ReadOptions())
    assert [p.probability for p in predictions] == pytest.approx([risk, risk, None])


def test_roc_leaves_out_a_category_that_the_fit_did_not_see(fleet, table):
    publish(fleet, "died ~ ward + age", where="ward != west")
    result = fleet.roc(DATA, "risk")
    assert result.rows()[0]["n"] == (table.ward != "west").sum()
    assert "class or category that the model lacks" in " ".join(result.notes)


def test_roc_uses_the_stored_class_and_threshold(fleet):
    model = publish(fleet, "I(status == 'dead') ~ age")
    fleet.model = replace(model, metadata={**model.metadata, "threshold": "0.4"})
    for options, expected in (({}, ("dead", 0.4)), ({"positive": "well"}, ("well", 0.5))):
        result = fleet.roc(DATA, "risk", min_count=1, **options)
        assert (result.details["positive"], result.rows("confusion")[0]["threshold"]) == expected


def test_roc_names_both_thresholds_if_it_moves_one(fleet):
    publish(fleet, "I(status == 'dead') ~ age")
    result = fleet.roc(DATA, "risk", min_count=1, bins=2, threshold=0.4)
    assert "is that of 0.5, not of 0.4, which is in the bin from 0" in " ".join(result.notes)


def test_the_model_reads_the_codes_of_the_dictionary(fleet, table, tmp_path, monkeypatch):
    sexes = [{"value": 1, "label": "m"}, {"value": 2, "label": "f"}]
    fields = [{"name": "sex", "categories": sexes}, {"name": "stage", "type": "integer"}]
    dictionary = parse_table_schema({"fields": fields, "missingValues": ["", "-9"]})
    monkeypatch.setattr(fleet, "dictionary", dictionary)
    model = publish(fleet, "died ~ sex + factor(stage)")
    (tmp_path / "new.csv").write_text("sex,stage\n2,3\n1,-9\n")
    known, missing = predict(model, tmp_path / "new.csv", ReadOptions())
    fit = reference(table, "died ~ sex + C(stage)")
    assert known.probability == pytest.approx(fit.predict({"sex": ["f"], "stage": [3]})[0])
    assert missing.probability is None


@pytest.mark.parametrize(
    ("formula", "options", "message"),
    [
        ("died ~ log(age)", {}, r"log\(age\) is computed.*import its values"),
        ("died ~ I(age^2)", {}, "is computed"),
        ("died ~ I(age > 50)", {}, "is computed"),
        ("died ~ I(days / age)", {}, "is computed"),
        ("died ~ cut(age, c(0, 50, 99))", {}, r"cut\(age\) is computed"),
        ("died ~ ns(age, knots=50, Boundary.knots=c(35, 85))", {}, "is computed"),
        ("died ~ age + offset(log(years))", {}, r"offset\(log\(years\)\) is computed"),
        ("died ~ age * sex", {}, "age:sex is an interaction"),
        ("died ~ I(stage == 2)", {}, r"write factor\(stage\)"),
        ("died ~ stage + factor(stage)", {}, "both as a number and as categories"),
        ("died ~ 1", {}, "no column to predict from"),
        ("I(ward == 'east') ~ age", {}, "the response"),
        ("I(days > 100) ~ age", {}, "the response"),
        ("log(days) ~ age", {"family": "gaussian"}, "the response"),
        ("I(days / 7) ~ age", {"family": "gaussian"}, "the response"),
        ("cbind(visits, days) ~ age", {}, "one row per trial"),
        ("visits ~ age + offset(log2(years))", {"family": "poisson"}, "is computed"),
        ("visits ~ age + offset(log(years + 1))", {"family": "poisson"}, "is computed"),
        ("visits ~ age + offset(2 * log(years))", {"family": "poisson"}, "is computed"),
        ("died ~ age", {"by": "sex"}, "several fits"),
        ("died ~ age", {"adjust_for_site": True}, "never leaves its device"),
    ],
)
def test_other_fits_are_refused_before_they_start(fleet, formula, options, message):
    with pytest.raises(UsageError, match=f"cannot publish the fit as a model: .*{message}"):
        publish(fleet, formula, **options)
    assert "glm" not in [query["op"] for query in fleet.queries]


@pytest.mark.parametrize("ward", ["east", "west"])
@pytest.mark.parametrize("options", [{"drop_aliased": True}, {"ridge": 1}])
def test_a_category_without_fitted_rows_gets_no_prediction(fleet, ward, options):
    """STAT-081: `east` is the reference category."""
    fleet.cox(DATA, f"Surv(days, died) ~ not_{ward} + ward", publish="risk", **options)
    rows = [{f"not_{ward}": 50, "ward": name} for name in ("east", "north", "west")]
    answers = zip(rows, serve(fleet.model, rows), strict=True)
    assert [row["ward"] for row, answer in answers if "error" in answer] == [ward]


def test_a_yes_no_column_with_one_fitted_value_is_not_published(fleet):
    with pytest.raises(UsageError, match="'smoker' has one value in the fitted rows"):
        publish(fleet, "died ~ age + smoker", where="smoker == no", drop_aliased=True)


@pytest.mark.parametrize(
    ("term", "baseline", "other"),
    [
        ("smoker", "no", "yes"),
        ("I(smoker == 'no')", "yes", "no"),
        ("relevel(smoker, ref='yes')", "yes", "no"),
    ],
)
def test_a_relative_risk_is_1_at_the_reference_of_a_yes_no_column(fleet, term, baseline, other):
    """STAT-086."""
    (row,) = fleet.cox(DATA, f"Surv(days, died) ~ {term}", publish="risk").rows()
    risks = [predict_one(fleet.model, {"smoker": value}).value for value in (baseline, other)]
    assert risks == pytest.approx([1, row["hazard_ratio"]], rel=1e-5)


def test_the_onnx_exports_of_cox_and_poisson_models_agree_with_predict(fleet):
    """STAT-086."""
    runtime, terms = pytest.importorskip("onnxruntime"), "age + ward + I(smoker == 'no')"
    poisson = publish(fleet, f"visits ~ {terms} + offset(log(years))", "poisson")
    fleet.cox(DATA, f"Surv(days, died) ~ {terms}", publish="risk")
    row = {"age": 47, "ward": "west", "smoker": "no", "years": 2.5}
    arrays = {"age": np.float64([47]), "smoker": np.float64([0]), "years": np.float64([2.5])}
    arrays["ward"] = np.array(["west"], object)
    for model in (poisson, fleet.model):
        session = runtime.InferenceSession(export_onnx(model, "risk"))
        names = [column.name for column in session.get_inputs()]
        (exported,) = session.run(None, {name: arrays[name] for name in names})
        expected = predict_one(model, {name: row[name] for name in names}).value
        assert exported.item() == pytest.approx(expected, rel=1e-4)
