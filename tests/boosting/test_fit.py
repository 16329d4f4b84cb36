"""Fits over summed histograms, with sites that answer in NumPy."""

import json

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from roost.boosting import fit as fitting
from roost.boosting.checkpoint import decode_fit, encode_fit
from roost.boosting.encoding import encoding_for_classes
from roost.boosting.errors import BoostingError, TableChangedError
from roost.boosting.fit import advance, start_fit
from roost.boosting.model import COLUMN, LEAF, TreeModel
from roost.boosting.settings import BoostingSettings
from roost.boosting.totals import HEADER_LENGTH
from sklearn.ensemble import HistGradientBoostingClassifier, HistGradientBoostingRegressor

from tests.support.boosting import CacheMissError, ReferenceSite, add_answers, run_fit, schema_json

KINDS = [None, 6, None]


def table(classes, rows=600, seed=0):
    """Return rows whose label depends on a number, on its absence, and on a set of categories."""
    rng = np.random.default_rng(seed)
    x = np.c_[rng.normal(size=rows), rng.integers(0, 6, rows), rng.normal(size=rows)]
    x[rng.random(rows) < 0.15, 0] = np.nan
    signal = np.nan_to_num(x[:, 0], nan=-2) + 2 * (x[:, 1] % 2) + rng.normal(size=rows) * 0.1
    cuts = {2: [1], 3: [0, 2]}.get(classes)
    return x, signal if cuts is None else np.digitize(signal, cuts)


def begin(classes=2, kinds=KINDS, **hyperparams):
    return start_fit("f", schema_json(kinds, classes), BoostingSettings(**hyperparams))


def step(fit, *sites, full=False):
    return advance(fit, add_answers(sites, fit.query(full)))


def after_counts(fit, site):
    while fit.encoding is None:
        fit = step(fit, site)
    return fit


def tensors(fit):
    return {name: array.tolist() for name, array in fit.model().to_tensors().items()}


@pytest.mark.parametrize("classes", [2, 3])
def test_a_classifier_learns_thresholds_missing_values_and_sets_of_categories(classes):
    fit = run_fit([ReferenceSite(*table(classes))], schema_json(KINDS, classes), trees=8, lr=0.5)
    x, y = table(classes, seed=1)
    model = TreeModel.from_tensors(fit.model().to_tensors())
    margins = model.margins(x)
    predicted = margins[:, 0] > 0 if classes == 2 else margins.argmax(axis=1)
    pooled = HistGradientBoostingClassifier(max_iter=8, learning_rate=0.5, categorical_features=[1])
    assert (predicted == y).mean() > pooled.fit(*table(classes)).score(x, y) - 0.02
    assert model.importance.sum() == pytest.approx(1)
    assert model.importance[2] < 0.02


@pytest.mark.parametrize(("offset", "scale"), [(0, 1), (5e6, 1e4), (0, 1e-6)])
def test_a_regression_matches_pooled_boosting_in_any_unit(offset, scale):
    (x, y), (test_x, test_y) = table(0), table(0, seed=1)
    fit = run_fit([ReferenceSite(x, offset + scale * y)], schema_json(KINDS, 0), trees=15, lr=0.4)
    pooled = HistGradientBoostingRegressor(max_iter=15, learning_rate=0.4, categorical_features=[1])
    error = (fit.model().margins(test_x)[:, 0] - offset) / scale - test_y
    assert np.std(error) < 1.2 * np.std(pooled.fit(x, y).predict(test_x) - test_y)
    assert abs(error.mean()) < 0.05


@pytest.mark.parametrize("classes", [0, 2])
def test_the_model_has_the_held_out_loss_that_the_devices_reported(classes):
    """The trees over values must route every row as the trees over cells did."""
    site = ReferenceSite(*table(classes))
    fit = run_fit([site], schema_json(KINDS, classes), trees=6, patience=0)
    margins, y = fit.model().margins(site.x)[site.held_out, 0], site.y[site.held_out]
    loss = np.logaddexp(0, margins * (1 - 2 * y)) if classes else (margins - y) ** 2
    assert fit.progress.held_out_loss == pytest.approx(loss.mean(), rel=1e-5)


@settings(max_examples=6)
@given(classes=st.sampled_from([0, 2, 3]), seed=st.integers(0, 1000), count=st.integers(2, 5))
def test_the_model_does_not_depend_on_how_rows_are_spread(classes, seed, count):
    """BOOST-001."""
    x, y = table(classes, rows=200, seed=seed)
    held_out, schema = np.arange(200) % 10 == 0, schema_json(KINDS, classes)
    parts = np.array_split(np.argsort(y), count)
    sites = [ReferenceSite(x[part], y[part], held_out[part]) for part in parts]
    pooled = run_fit([ReferenceSite(x, y, held_out)], schema, trees=2)
    assert tensors(run_fit(sites, schema, trees=2)) == tensors(pooled)


def test_checkpoints_repeated_queries_and_lost_caches_give_the_same_model():
    """BOOST-008."""
    site, fit = ReferenceSite(*table(3)), begin(3, trees=3)
    while not fit.is_done:
        fit, is_lost = decode_fit(encode_fit(fit)), fit.sums % 3 == 0
        site.answer(fit.query())  # Its total is lost.
        if is_lost and fit.losses:
            site.forget()
            with pytest.raises(CacheMissError):
                site.answer(fit.query())
        fit = step(fit, site, full=is_lost)
    assert tensors(fit) == tensors(run_fit([site], schema_json(KINDS, 3), trees=3))


@pytest.mark.parametrize(
    ("checkpoint", "message"), [(b"\x81\xa1v\x02", "format 2; upgrade"), (b"\x81\xa1", "damaged")]
)
def test_an_unreadable_checkpoint_is_rejected(checkpoint, message):
    with pytest.raises(BoostingError, match=message):
        decode_fit(checkpoint)


def test_early_stopping_keeps_the_trees_up_to_the_lowest_held_out_loss():
    """BOOST-005."""
    x, y = table(0)
    y = y + np.random.default_rng(1).normal(size=len(y)) * 2
    fit = run_fit([ReferenceSite(x, y)], schema_json(KINDS, 0), lr=0.5, patience=3)
    progress, losses = fit.progress, [held_out for _, held_out in fit.losses]
    assert progress.stopped_early
    assert progress.trees == progress.best_trees + 3
    assert len(fit.model().roots) == progress.best_trees == np.argmin(losses) > 0
    assert progress.held_out_loss == min(losses)


def test_without_held_out_rows_all_trees_are_kept():
    site = ReferenceSite(*table(2), held_out=np.zeros(600, bool))
    fit = run_fit([site], schema_json(KINDS, 2), trees=3, patience=1, holdout=0)
    assert (fit.progress.best_trees, fit.progress.held_out_loss) == (3, None)
    assert site.setup["holdout"] == 0
    assert not fit.progress.stopped_early


def test_a_tree_has_at_most_its_depth_in_sums_and_no_small_leaf():
    """BOOST-003."""
    site = ReferenceSite(*table(0))
    fit = run_fit([site], schema_json(KINDS, 0), trees=1, depth=3, min_rows=50)
    _, rows = np.unique(fit.model().margins(site.x[~site.held_out]), return_counts=True)
    assert fit.sums == 3 + 3 + 1
    assert 4 < len(rows) <= 8
    assert rows.min() >= 50


def test_values_that_training_never_saw_follow_the_larger_branch():
    """BOOST-004."""
    x = np.repeat([0, 1], [300, 100])[:, None]
    for y in (x[:, 0], 1 - x[:, 0]):
        fit = run_fit([ReferenceSite(x, y)], schema_json([3], 2), trees=1)
        common, rare, unseen, missing = fit.model().margins([[0], [1], [2], [np.nan]])[:, 0]
        assert common == unseen == missing != rare


def test_a_column_can_matter_only_by_being_missing():
    y = np.arange(300) % 3 == 0
    fit = run_fit(
        [ReferenceSite(np.where(y, np.nan, 7)[:, None], y)], schema_json([None], 2), lr=1, trees=2
    )
    assert (fit.model().margins([[np.nan], [7], [1e30]])[:, 0] > 0).tolist() == [True, False, False]


@pytest.mark.parametrize("classes", [0, 1])
def test_a_constant_label_gives_a_model_without_splits(classes):
    x, _ = table(0)
    model = run_fit([ReferenceSite(x, np.zeros(600))], schema_json(KINDS, classes), trees=2).model()
    assert (model.nodes[:, COLUMN] == LEAF).all()
    assert model.margins(x) == pytest.approx(0, abs=1e-20)


def test_a_wide_table_keeps_a_default_fit_below_100_mb():
    x = np.random.default_rng(0).normal(size=(2000, 30))
    site = ReferenceSite(x, x[:, 0] > 0)
    fit = after_counts(begin(kinds=[None] * 30), site)
    nodes = 1 + sum(min(2**level, fitting._WIDTH) for level in range(fit.max_depth - 1))
    assert 60e6 < fit.total_length * 4 * nodes * fit.settings.trees < 100e6
    assert len(fit.columns) < 30


def test_a_table_may_grow_while_the_bins_are_chosen_but_not_afterwards():
    """BOOST-006."""
    small, large = ReferenceSite(*table(0, 500)), ReferenceSite(*table(0, 600))
    fit = step(after_counts(step(begin(0), small), large), large)
    small.answer(fit.query(full=True))
    with pytest.raises(TableChangedError):
        step(fit, small)


def test_a_changed_table_that_could_overflow_restarts_the_fit():
    x, y = table(0)
    fit = after_counts(begin(0), ReferenceSite(x, y))
    with pytest.raises(TableChangedError):
        step(fit, ReferenceSite(x, y * 1000))


@pytest.mark.parametrize(
    ("index", "value", "message"),
    [
        (2, 0, "no device has a training row in 'train'"),
        (3, 8_000_000, "at most 8,000,000 rows"),
        (HEADER_LENGTH, 1000, "counts do not add up"),
    ],
)
def test_invalid_counts_fail_the_fit(index, value, message):
    fit = begin()
    total = ReferenceSite(*table(2)).answer(fit.query())
    total[index] = value
    with pytest.raises(BoostingError, match=message):
        advance(fit, total)


def test_invalid_histograms_fail_the_fit():
    """BOOST-007."""
    site = ReferenceSite(*table(2))
    fit = after_counts(begin(), site)
    total = site.answer(fit.query())
    with pytest.raises(BoostingError, match="expected"):
        advance(fit, total[1:])
    total[-1] += 1
    with pytest.raises(BoostingError, match="histograms do not add up"):
        advance(fit, total)


def test_histograms_above_the_size_limit_are_refused_before_the_first_tree():
    site = ReferenceSite(np.zeros((20, 21)), np.arange(20))
    with pytest.raises(BoostingError, match="21,021 bins and categories for each of 100 outputs"):
        step(begin(100, [1000] * 21), site)


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        (json.dumps({"inputs": []}), "the schema of a table"),
        (schema_json([], 2), "1 to 1,000 input columns, got 0"),
        (schema_json([None], 101), "at most 100 classes, got 101"),
    ],
    ids=["invalid", "no inputs", "many classes"],
)
def test_an_unsupported_schema_is_refused(schema, message):
    with pytest.raises(BoostingError, match=message):
        start_fit("f", schema, BoostingSettings())


@pytest.mark.parametrize(
    ("hyperparams", "message"),
    [
        ({"epochs": 3}, "no hyperparameter 'epochs'; choose from auc, bins, "),
        ({"depth": 40}, "'depth' must be less than or equal to 12, got 40"),
        ({"lr": "0.1"}, "'lr' must be a valid number, got '0.1'"),
    ],
)
def test_an_invalid_hyperparameter_is_named(hyperparams, message):
    with pytest.raises(BoostingError, match=message):
        BoostingSettings.from_hyperparams(hyperparams)


def test_a_rare_class_is_learned_from_millions_of_rows():
    """BOOST-001: with one unit for all tables of that size, every Hessian would round to zero."""
    y = np.arange(1200) % 600 == 0
    site, fit = ReferenceSite(y[:, None], y), begin(2, [2], trees=2, min_rows=1)
    while not fit.is_done:
        fit = advance(fit, site.answer(fit.query()) * 2500)
    negative, positive = fit.model().margins([[0], [1]])[:, 0]
    assert negative < fit.model().base[0] < positive


def test_a_class_whose_gradients_would_round_to_zero_is_refused():
    """BOOST-007."""
    with pytest.raises(BoostingError, match="300 of 4,000,300 rows is too rare"):
        encoding_for_classes((), np.array([2_000_000, 2_000_000, 300]))


def test_a_loss_that_grows_until_the_sums_could_overflow_fails_the_fit():
    site = ReferenceSite(*table(0))
    fit = step(after_counts(begin(0, depth=1), site), site)
    total = site.answer(fit.query())
    total[10] = 100
    with pytest.raises(BoostingError, match="lower the hyperparameter `lr`"):
        advance(fit, total)
