"""The drawn coordinates of figures, compared with the pooled rows (STAT-070)."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest
from lifelines import KaplanMeierFitter

from tests.stats.fleet import DATA, LocalFleet, clinics, pool

pytestmark = [pytest.mark.extra, pytest.mark.filterwarnings("ignore:::lifelines")]


def trial(seed):
    """Return two arms. With an even seed, only one person drops out before month 60."""
    random = np.random.default_rng(seed)
    arm = np.repeat(["control", "drug"], random.integers(80, 250, 2))
    death = random.exponential(np.where(arm == "drug", 80, 40))
    leaving = random.uniform(1, 90, len(arm)) if seed % 2 else np.full(len(arm), 60.0)
    death[0], leaving[0] = 50, 4
    months = np.minimum(death, leaving).round(2) + 0.005
    return pd.DataFrame({"arm": arm, "months": months, "died": (death <= leaving) * 1})


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("is_coarse", [False, True])
def test_plotted_regions_contain_the_exact_survival_curve(tmp_path, seed, is_coarse):
    frame = trial(seed)
    fleet = LocalFleet(tmp_path, [dict(frame[n::3].items()) for n in range(3)])
    fleet = fleet.with_coarse_curves() if is_coarse else fleet
    for options in ({}, {"step": 6, "until": 60}, {"step": 20, "min_count": 1}):
        result = fleet.km(DATA, time="months", event="died", by="arm", **options)
        (axes,) = result.plot().axes
        assert not axes.lines
        assert len(axes.collections) == 8
        for index, (_, rows) in enumerate(frame.groupby("arm")):
            exact = KaplanMeierFitter().fit(rows["months"], rows["died"]).predict
            layers = {
                layer.get_gid(): [path.get_extents() for path in layer.get_paths()]
                for layer in axes.collections[4 * index : 4 * index + 4]
            }
            for box in (box for boxes in layers.values() for box in boxes):
                assert box.y0 - 1e-9 <= exact(box.x1) <= exact(box.x0) <= box.y1 + 1e-9
            for box in () if "bounds" in result.tables else layers["curve"]:
                assert box.width <= result.details["step"] or exact(box.x0) == exact(box.x1)
            for time in rows.query("died == 1 and months < 60")["months"]:
                assert any(box.containsx(time) for box in layers["curve"] + layers["unknown"])
            if "min_count" in options and seed % 2 == 0:
                assert layers["curve"][1].height == pytest.approx(exact(20) - exact(40), abs=0.01)


def test_a_histogram_has_bars_only_where_their_height_is_known(fleet):
    result, weights = fleet.histogram(DATA, "weight", bins=60), pool(clinics())["weight"]
    (axes,), step = result.plot().axes, np.diff(result.details["edges"])[0]
    assert len(axes.containers) > 10
    for (bar,) in axes.containers:
        inside = (bar.get_x() <= weights) & (weights < bar.get_x() + step)
        assert bar.get_height() == pytest.approx(inside.sum())
    labelled = sum(int(text.get_text().split()[0]) for text in axes.texts)
    assert labelled == sum(row["count"] for row in result.rows() if row["merged"]) > 0


def test_every_caveat_is_inside_the_figure(fleet):
    options = {"time": "days", "event": "died", "where": "age > 35"}
    survival = fleet.km(DATA, by="sex", **options)
    coarse = fleet.with_coarse_curves().km(DATA, by="sex", **options)
    assert "approximate" in coarse.plot().axes[0].get_title()
    assert "stratified by device" in survival.plot().axes[0].get_title()
    for result in (survival, fleet.cox(DATA, "age", **options)):
        cohort, notes = replace(result.cohort, offline=("attic",)), ("Warning: x.", *result.notes)
        figure = replace(result, cohort=cohort, notes=notes).plot()
        caption = " ".join(figure.get_supxlabel().split())
        sentences = [text for note in notes for text in note.split(". ") if "`" not in text]
        assert "`" not in caption
        assert all(text in caption for text in (*sentences, "age > 35", "attic"))
        assert "See the warning" in figure.get_suptitle()
        figure.draw_without_rendering()
        for text in figure.texts:
            assert all(figure.bbox.contains(*point) for point in text.get_window_extent().corners())
