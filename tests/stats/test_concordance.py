"""A Cox model's holdout, compared with lifelines and with a count of all pairs."""

import numpy as np
import pandas as pd
import pytest
from lifelines import CoxPHFitter
from lifelines.utils.concordance import _concordance_summary_statistics as count_with_lifelines
from roost.client.errors import RoostError, UsageError
from roost.client_wasm.reference import held_out
from roost.stats.errors import AnalysisRefusedError

from tests.stats.fleet import DATA, LocalFleet, clinics

pytestmark = [pytest.mark.extra, pytest.mark.filterwarnings("ignore:::lifelines")]

FORMULA = "Surv(weeks, died) ~ age + weight"


@pytest.fixture(scope="module")
def table():
    """Return the clinics with tied times, and with the holdout of a share of 0.25."""
    frames = [pd.DataFrame(site).assign(clinic=n) for n, site in enumerate(clinics())]
    for frame in frames:
        frame["held"] = frame.index.isin(held_out(10_000, 0.25)) * 1
    frame = pd.concat(frames, ignore_index=True)
    frame["weeks"] = frame.days // 7 + 1
    is_lone = frame.index == frame[frame.held == 1].dropna().index[0]
    is_rarely_held = is_lone | ((frame.held == 0) & (frame.index % 2 == 0))
    return frame.assign(
        stage=np.where(is_rarely_held, "a", np.where(frame.index % 4 < 2, "b", "c")),
        entry=frame.weeks * (frame.index % 3) // 4,
        lone=frame.died * ((frame.held == 0) | (frame.clinic == 0)),
        rare=frame.died * ((frame.held == 0) | (frame.index % 150 < 3)),
        unit=np.where(is_rarely_held, "a", "b"),
        first=frame.died * (frame.clinic == 0),
        miscoded=np.where(frame.held, -frame.weeks, frame.weeks),
    )


@pytest.fixture(scope="module")
def imported(tmp_path_factory, table):
    sites = [dict(rows.items()) for _, rows in table.groupby("clinic")]
    return LocalFleet(tmp_path_factory.mktemp("holdout"), sites)


def test_the_fit_excludes_the_holdout_and_its_concordance_equals_that_of_lifelines(fleet, table):
    """STAT-084, STAT-085."""
    fleet.settings = {name: {"analyses": ["cox"], "min_cell": 5} for name in fleet.names}
    result = fleet.cox(DATA, FORMULA, holdout=0.25, ridge=2)
    complete = table.dropna()
    training, held = complete[complete.held == 0], complete[complete.held == 1]
    reference = CoxPHFitter(penalizer=2 * (len(training) - 1) / len(training) ** 2)
    reference.fit(training, "weeks", "died", strata="clinic", formula="age + weight")
    assert [row["coef"] for row in result.rows()] == pytest.approx([*reference.params_], rel=1e-5)
    concordant, tied, pairs = np.sum(
        [
            count_with_lifelines(
                rows.weeks.to_numpy(float),
                -(rows[["age", "weight"]] @ reference.params_).to_numpy(),
                rows.died.to_numpy(bool),
            )
            for _, rows in held.groupby("clinic")
        ],
        axis=0,
    )
    (row,) = result.rows("validation")
    assert (row["n"], row["concordant"], row["tied"]) == (len(held), concordant, tied)
    assert row["concordance"] == pytest.approx((concordant + tied / 2) / pairs)
    assert result.cohort.dropped == len(table) - len(complete)
    assert "Concordance within devices" in str(result)


def test_pairs_share_a_group_and_a_stratum_and_respect_delayed_entry(fleet, table):
    """STAT-085. A filter does not change who is held out."""
    formula = "Surv(entry, weeks, died) ~ smoker + strata(ward)"
    result = fleet.cox(DATA, formula, holdout=0.25, by="sex", where="age > 35", weights="years")
    for fit, row in zip(result.rows(), result.rows("validation"), strict=True):
        held = table[(table.held == 1) & (table.sex == row["group"]) & (table.age > 35)]
        held = held.assign(risk=(held.smoker == "yes") * fit["coef"])
        pairs = held[held.died == 1].merge(held, on=["clinic", "ward"])
        is_later = pairs.weeks_y + (1 - pairs.died_y) / 2 > pairs.weeks_x
        pairs = pairs[is_later & (pairs.entry_y < pairs.weeks_x)]
        signs = np.sign(pairs.risk_x - pairs.risk_y)
        counts = [row["concordant"], row["discordant"], row["tied"]]
        assert counts == [(signs == sign).sum() for sign in (1, -1, 0)]


@pytest.mark.parametrize(
    ("event", "cause"), [("lone", "only one device"), ("rare", "fewer than 5 held-out people")]
)
def test_the_pairs_of_one_device_or_of_few_events_are_withheld(fleet, event, cause):
    """STAT-085."""
    result = fleet.cox(DATA, f"Surv(weeks, {event}) ~ age", holdout=0.25)
    (row,) = result.rows("validation")
    assert (row["concordance"], row["concordant"], row["events"]) == (None, None, None)
    assert result.notes[0].startswith(f"Warning: no concordance, because {cause}")


def test_a_small_holdout_is_refused_and_the_advice_works(fleet):
    fleet.settings = {"site-3": {"min_subset": 20}}
    with pytest.raises(AnalysisRefusedError, match=r"site-3 refused.*raise --holdout"):
        fleet.cox(DATA, FORMULA, holdout=0.1)
    assert fleet.cox(DATA, FORMULA, holdout=0.25).rows("validation")[0]["concordance"] > 0.5


def test_invalid_shares_and_negative_held_out_times_are_rejected(fleet):
    with pytest.raises(UsageError, match=r"holdout must be from 0\.05 to 0\.5"):
        fleet.cox(DATA, FORMULA, holdout=20)
    with pytest.raises(RoostError, match="negative"):
        fleet.cox(DATA, "Surv(miscoded, died) ~ age", holdout=0.25)


@pytest.mark.parametrize(
    ("formula", "options"),
    [(FORMULA, {"by": "unit"}), (f"{FORMULA} + unit", {}), (f"{FORMULA} + stage", {})],
)
def test_no_total_of_the_fitted_rows_leaves_out_one_held_out_person(fleet, formula, options):
    """STAT-084: the total of all rows, minus that total, would be the person's values."""
    fleet.settings = {name: {"min_cell": 5} for name in fleet.names}
    assert fleet.cox(DATA, formula, **options).rows()
    with pytest.raises(AnalysisRefusedError):
        fleet.cox(DATA, formula, holdout=0.25, **options)
    assert [query["op"] for query in fleet.queries if "holdout" in query] == ["moments"]


def test_the_largest_share_gets_no_advice_to_raise_it(fleet):
    result = fleet.cox(DATA, "Surv(weeks, first) ~ age", holdout=0.5)
    assert result.notes[0].endswith("only one device has held-out pairs.")
    fleet.settings = {"site-3": {"min_subset": 80}}
    with pytest.raises(AnalysisRefusedError, match="lower --holdout") as refusal:
        fleet.cox(DATA, FORMULA, holdout=0.5)
    assert "raise --holdout" not in str(refusal.value)


def test_a_holdout_takes_intervals_and_their_reference(fleet):
    result = fleet.cox(DATA, "Surv(weeks, died) ~ cut(age, c(-Inf, 50, 60, Inf))", holdout=0.25)
    assert len(result.rows()) == 2
