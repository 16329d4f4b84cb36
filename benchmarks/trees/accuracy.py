"""Boosted trees with default settings on public tables, compared with LightGBM's defaults.

    uv run --with lightgbm python -m benchmarks.trees.accuracy [TABLE ...]

The defaults were chosen on other tables. Each split sets aside a quarter of the rows for the test,
and divides the rest 55/32/13% among three sites, by a noisy ranking of one column. The sites answer
in NumPy, which the tests show to equal the guest, so no broker is involved. As in an experiment,
each site holds out a tenth of its rows, and releases only categories that it has at least five
times. LightGBM trains on all rows and categories.

A claims table is divided by region instead. Its score is the share of a constant rate's deviance
that a model removes. LightGBM's defaults overfit rare claims, so it also trains with early
stopping, and the better of its two scores counts. These tables need `--with rdata`. The
default depth for rare claims was chosen on beMTPL97, norauto, pg15training and SingaporeAuto.
"""

import sys
from dataclasses import dataclass
from typing import Any, Final, Literal

import lightgbm
import numpy as np
import pandas as pd
from numpy.typing import NDArray
from sklearn.metrics import roc_auc_score

from benchmarks.trees.claim_tables import CLAIM_TABLES, ClaimTable, read_claim_table
from tests.support.boosting import ReferenceSite, run_fit, schema_json, unit_deviances
from tests.support.r_datasets import r_dataset

SPLITS: Final = 3
SITE_SHARES: Final = (0.55, 0.32, 0.13)
MAX_ROWS: Final = 30_000
MIN_CATEGORY_ROWS: Final = 5
AUC_TOLERANCE, RMSE_TOLERANCE = 0.005, 1.04
MIN_SHARE_OF_IMPROVEMENT: Final = 0.9


@dataclass(frozen=True)
class Table:
    """A table of the Rdatasets collection, and its prediction task."""

    package: str
    label: str
    metric: Literal["AUC", "RMSE"]
    site_column: str
    omitted: tuple[str, ...] = ()


TABLES: Final = {
    "nassCDS": Table("DAAG", "dead", "AUC", "ageOFocc", ("caseid", "injSeverity", "weight")),
    "TV16": Table("stevedata", "votetrump", "AUC", "famincr", ("uid",)),
    "wa_churn": Table("modeldata", "churn", "AUC", "tenure"),
    "email": Table("openintro", "spam", "AUC", "num_char", ("time",)),
    "hpc_data": Table("modeldata", "class", "AUC", "compounds"),
    "hotel_rates": Table("modeldata", "avg_price_per_room", "RMSE", "lead_time", ("arrival_date",)),
    "deliveries": Table("modeldata", "time_to_delivery", "RMSE", "distance"),
    "Computers": Table("Ecdat", "price", "RMSE", "trend"),
}


def split_rows(values: pd.Series, seed: int) -> tuple[list[NDArray[Any]], NDArray[Any]]:
    """Return the rows of each site, and the test rows."""
    rng = np.random.default_rng(seed)
    test, rows = np.split(rng.permutation(len(values)), [len(values) // 4])
    rank = values.rank(pct=True).fillna(0.5).to_numpy()[rows] + rng.normal(0, 0.3, len(rows))
    ends = (np.cumsum(SITE_SHARES)[:-1] * len(rows)).astype(int)
    return [rng.permutation(site) for site in np.split(rows[rank.argsort()], ends)], test


def predict_federated(
    frame: pd.DataFrame,
    y: NDArray[Any],
    classes: int,
    sites: list[NDArray[Any]],
    **hyperparams: Any,
) -> NDArray[Any]:
    """Fit boosted trees over the sites, and return the margins of all rows."""
    columns, sizes = [], []
    for name in frame:
        column = frame[name]
        if column.dtype == "category":
            most = pd.concat([column.iloc[rows].value_counts() for rows in sites], axis=1).max(
                axis=1
            )
            codes = column.cat.set_categories(most.index[most >= MIN_CATEGORY_ROWS].tolist()).cat
            columns.append(np.where(codes.codes < 0, np.nan, codes.codes))
            sizes.append(len(codes.categories))
        else:
            columns.append(column.to_numpy(float))
            sizes.append(None)
    x = np.stack(columns, axis=1)
    fit = run_fit(
        [ReferenceSite(x[rows], y[rows]) for rows in sites],
        schema_json(sizes, classes),
        **hyperparams,
    )
    return fit.model().margins(x)


def predict_lightgbm(
    frame: pd.DataFrame, y: NDArray[Any], classes: int, rows: NDArray[Any]
) -> NDArray[Any]:
    """Fit LightGBM on some rows, and return the margins of all rows."""
    many = {"objective": "multiclass", "num_class": classes}
    task = {0: {"objective": "regression"}, 2: {"objective": "binary"}}.get(classes, many)
    data = lightgbm.Dataset(frame.iloc[rows], y[rows])
    booster = lightgbm.train({**task, "verbose": -1, "num_threads": 1}, data)
    return np.reshape(booster.predict(frame, raw_score=True), (len(frame), -1))


def score(margins: NDArray[Any], y: NDArray[Any], classes: int) -> float:
    """Return the RMSE, the AUC, or the mean one-versus-rest AUC."""
    if not classes:
        return float(np.sqrt(np.mean((margins[:, 0] - y) ** 2)))
    if margins.shape[1] == 1:
        return float(roc_auc_score(y, margins[:, 0]))
    probabilities = np.exp(margins - np.logaddexp.reduce(margins, axis=1, keepdims=True))
    return float(roc_auc_score(y, probabilities, multi_class="ovr"))


def compare(name: str, table: Table) -> list[dict[str, Any]]:
    """Return a table's two rows: against pooled LightGBM, and against the smallest site."""
    frame = r_dataset(table.package, name).drop(columns=["rownames", *table.omitted])
    frame = frame.dropna(subset=table.label)
    frame = frame.sample(min(len(frame), MAX_ROWS), random_state=0)
    label = frame.pop(table.label)
    classes = label.nunique() if table.metric == "AUC" else 0
    y = pd.factorize(label, sort=True)[0] if classes else label.to_numpy(float)
    frame = frame.astype(dict.fromkeys(frame.select_dtypes(exclude="number"), "category"))
    scores = []
    for seed in range(SPLITS):
        sites, test = split_rows(frame[table.site_column], seed)
        predictions = (
            predict_federated(frame, y, classes, sites),
            predict_lightgbm(frame, y, classes, np.concatenate(sites)),
            predict_lightgbm(frame, y, classes, sites[-1]),
        )
        scores.append([score(margins[test], y[test], classes) for margins in predictions])
    value, pooled, alone = np.mean(scores, axis=0).tolist()
    what = f"`{name}`, {len(frame):,} × {frame.shape[1]}: {table.metric}"
    if classes:
        targets = (
            (f"≥ baseline – {AUC_TOLERANCE}", value >= pooled - AUC_TOLERANCE),
            ("> 1 ×", value > alone),
        )
    else:
        targets = (
            (f"≤ {RMSE_TOLERANCE} ×", value <= pooled * RMSE_TOLERANCE),
            ("< 1 ×", value < alone),
        )
    peers = ("LightGBM, pooled", pooled), ("LightGBM, smallest site", alone)
    return [
        {
            "row": what,
            "value": value,
            "unit": "",
            "peer": peer,
            "peer_value": peer_value,
            "ratio": value / peer_value,
            "budget": budget,
            "met": is_met,
        }
        for (peer, peer_value), (budget, is_met) in zip(peers, targets, strict=True)
    ]


def predict_lightgbm_rates(
    frame: pd.DataFrame, y: NDArray[Any], table: ClaimTable, rows: NDArray[Any], *, stops: bool
) -> NDArray[Any]:
    """Fit LightGBM to some rows' rates, weighted by exposure, and return the rates of all rows."""
    inputs, exposures = frame.drop(columns=table.exposure), frame[table.exposure].to_numpy()
    is_held_out = stops & (np.arange(len(rows)) % 10 == 9)
    training, held_out = (
        lightgbm.Dataset(inputs.iloc[part], y[part] / exposures[part], weight=exposures[part])
        for part in (rows[~is_held_out], rows[is_held_out])
    )
    settings = {"objective": table.objective, "verbose": -1, "num_threads": 1}
    stopping = {"num_iterations": 1000, "early_stopping_round": 20} if stops else {}
    booster = lightgbm.train(settings | stopping, training, valid_sets=[held_out] * stops)
    return np.asarray(booster.predict(inputs))


def compare_claims(name: str, table: ClaimTable) -> list[dict[str, Any]]:
    """Return a claims table's row: the reduction of the deviance, against pooled LightGBM's."""
    frame = read_claim_table(table)
    y, exposures = frame.pop(table.label).to_numpy(float), frame[table.exposure].to_numpy()
    site_of_row = frame[table.region].cat.codes.to_numpy() % len(SITE_SHARES)
    options = {"objective": table.objective, "exposure": f"x{[*frame].index(table.exposure)}"}
    power, scores = 1 if table.objective == "poisson" else 1.5, []
    for seed in range(SPLITS):
        test, rows = np.split(np.random.default_rng(seed).permutation(len(y)), [len(y) // 4])
        sites = [rows[site_of_row[rows] == site] for site in range(len(SITE_SHARES))]
        predictions = (
            np.full(len(y), y[rows].sum() / exposures[rows].sum()),
            np.exp(predict_federated(frame, y, 0, sites, **options)[:, 0]),
            *(predict_lightgbm_rates(frame, y, table, rows, stops=s) for s in (False, True)),
        )
        constant, *deviances = (
            exposures[test] @ unit_deviances(y[test] / exposures[test], rates[test], power)
            for rates in predictions
        )
        scores.append([100 * (1 - deviance / constant) for deviance in deviances])
    value, *peers = np.mean(scores, axis=0).tolist()
    return [
        {
            "row": f"`{name}`, {len(frame):,} × {frame.shape[1] - 1}: reduction of a constant "
            f"rate's {table.objective.title()} deviance",
            "value": value,
            "unit": "%",
            "peer": "LightGBM, pooled" + ", early stopping" * (peers[1] > peers[0]),
            "peer_value": max(peers),
            "ratio": value / max(peers),
            "budget": f"≥ {MIN_SHARE_OF_IMPROVEMENT} ×",
            "met": value >= MIN_SHARE_OF_IMPROVEMENT * max(peers),
        }
    ]


def measure(*names: str) -> list[dict[str, Any]]:
    """Return the rows of the results table, by default for all tables."""
    return [
        row
        for name in names or (*CLAIM_TABLES, *TABLES)
        for row in (
            compare(name, TABLES[name])
            if name in TABLES
            else compare_claims(name, CLAIM_TABLES[name])
        )
    ]


if __name__ == "__main__":
    for result_row in measure(*sys.argv[1:]):
        print(result_row)
