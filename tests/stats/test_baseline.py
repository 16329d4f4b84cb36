"""The baseline table, compared with the pooled rows (STAT-073)."""

import numpy as np
import pandas as pd
import pytest
from roost.client.errors import UsageError
from scipy.spatial.distance import mahalanobis

from tests.stats.fleet import DATA, LocalFleet
from tests.support.r_datasets import r_dataset

pytestmark = pytest.mark.extra
COLUMNS = ["age", "sex", "edema", "bili", "chol", "stage"]


@pytest.fixture(scope="module")
def pbc(tmp_path_factory):
    rows = r_dataset("survival", "pbc").dropna(subset="trt")[[*COLUMNS, "trt"]]
    return LocalFleet(
        tmp_path_factory.mktemp("pbc"), [dict(rows[n::3].items()) for n in range(3)]
    ), rows


def test_table_and_differences_match_the_pooled_rows(pbc, tmp_path):
    fleet, rows = pbc
    levels = {"edema": ["0", "0.5", "1"], "stage": ["1", "2", "3", "4"]}
    result = fleet.baseline(DATA, COLUMNS, by="trt", medians=["bili"], levels=levels)
    print(result)
    smd = {row["column"]: row["smd"] for row in result.rows("differences")}
    one, two = (group for _, group in rows.groupby("trt"))
    for name in ("age", "bili", "chol"):
        spread = np.sqrt((one[name].var() + two[name].var()) / 2)
        assert smd[name] == pytest.approx(
            abs(one[name].mean() - two[name].mean()) / spread, abs=1e-6
        )
    for name in ("sex", "edema"):
        a, b = (pd.get_dummies(group[name], drop_first=True, dtype=float) for group in (one, two))
        inverse = np.linalg.inv((a.cov(ddof=0) + b.cov(ddof=0)) / 2)
        assert smd[name] == pytest.approx(mahalanobis(a.mean(), b.mean(), inverse), abs=1e-6)
    assert smd["stage"] is None, "four patients of one arm have stage 1"

    result.save(tmp_path / "table.csv")
    table = pd.read_csv(tmp_path / "table.csv", index_col=0)
    assert [*table] == ["1 (n = 158)", "2 (n = 154)", "Overall (n = 312)", "SMD"]
    ages = [f"{group['age'].mean():.1f} ({group['age'].std():.1f})" for group in (one, two, rows)]
    assert [*table.loc["age, mean (SD)"]] == [*ages, "0.270"]
    assert [*table.loc["  f"]][:3] == ["137 (86.7)", "139 (90.3)", "276 (88.5)"]
    assert [*table.loc["  1"].iloc[-1]][:3] == ["12 (7.6)", "*", "*"]


def test_table_without_groups_has_one_column(pbc):
    assert [*pbc[0].baseline(DATA).rows()[0]] == ["Characteristic", "Overall (n = 312)"]
    with pytest.raises(UsageError, match="--median needs a numeric column, got 'sex'"):
        pbc[0].baseline(DATA, ["age"], medians=["sex"])


def test_table_warns_that_it_counts_rows_if_people_have_several(pbc, tmp_path):
    rows = r_dataset("survival", "cgd")[["id", "age"]]
    sites = [dict(site.items()) for _, site in rows.groupby(rows.id % 3)]
    assert "counts 203 rows, not 128 people" in str(
        LocalFleet(tmp_path, sites, id="id").baseline(DATA)
    )
    assert "rows, not" not in str(pbc[0].baseline(DATA, ["age"]))


def test_names_stay_text_in_both_formats(tmp_path):
    result = LocalFleet(
        tmp_path, [{"=kind": ["<b>|x", "@sum(a)"] * 9, "age": [30, 40, 50] * 6}] * 3
    ).baseline(DATA)
    for name, texts in {"t.md": [r"\<b\>\|x"], "t.csv": ["'=kind", "'  @sum(a)"]}.items():
        result.save(tmp_path / name)
        assert all(text in (tmp_path / name).read_text("utf-8") for text in texts)


@pytest.mark.parametrize("name", ["bili", "chol"])
def test_medians_have_an_overall_column_and_state_their_error(pbc, name):
    fleet, rows = pbc
    result = fleet.baseline(DATA, [name], by="trt", medians=[name])
    line, (overall,) = result.rows()[0], result.rows("overall")
    assert "median [Q1, Q3], approximate (±" in line["Characteristic"]
    assert line["Overall (n = 312)"].startswith(f"{overall['50%']:.1f} [")
    assert overall["error"] < rows[name].std() / 5
    for key, exact in rows[name].describe()[["25%", "50%", "75%"]].items():
        assert abs(overall[key] - exact) <= overall["error"]
