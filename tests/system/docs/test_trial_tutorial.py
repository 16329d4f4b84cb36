"""The statistics tutorial as printed: three differently coded exports of one public trial."""

import json
import os
import re

import numpy as np
import pandas as pd
import pytest
from lifelines import KaplanMeierFitter
from statsmodels.duration.hazard_regression import PHReg
from statsmodels.duration.survfunc import survdiff

from tests.support.ports import free_port
from tests.support.r_datasets import r_dataset
from tests.support.tutorial import Page, Tutorial
from tests.system.docs import test_statistics

pytestmark = test_statistics.pytestmark
PAGE = Page("statistics.md")


@pytest.fixture
def study(learner):
    ports = {"127.0.0.1": f"127.0.0.1:{free_port(others=2)} --port {free_port()}"}
    wait_for_presences = test_statistics.Study(learner.home).wait_for_presences
    # The example downloads the trial with pip, which needs this machine's configuration.
    pip_setting = re.compile(r"HOME|PIP_.*|SSL_.*|.*_PROXY", re.IGNORECASE)
    learner.settings.update(item for item in os.environ.items() if pip_setting.fullmatch(item[0]))
    with Tutorial(PAGE, learner, ports) as tutorial, tutorial.running("server", "round start"):
        tutorial.run("exports")
        with tutorial.running_jobs("devices"):
            wait_for_presences(b'"sums"', 3)
            tutorial.run("allow", "check", fails=True)
            tutorial.run("import")
            wait_for_presences(b"pbc@0", 3)
            tutorial.run("baseline", "km", "cox", "refused", fails=True)
            yield learner


def test_sites_reproduce_the_pooled_table_figure_and_model(study):
    pbc = r_dataset("survival", "pbc").dropna(subset="trt")
    died, site = (pbc["status"] == 2) * 1, np.arange(len(pbc)) % 3
    arms = {"placebo": pbc[pbc["trt"] == 2], "penicillamine": pbc[pbc["trt"] == 1]}
    km, cox = (
        json.loads(study.run(f"{PAGE.commands[n].strip()} --json 2>/dev/null"))["tables"]
        for n in ("km", "cox")
    )

    table = (study.home / "table1.md").read_text()
    for column, digits in {"age": 1, "bili": 1, "albumin": 2}.items():
        values = [rows[column] for rows in (*arms.values(), pbc)]
        assert " | ".join(f"{x.mean():.{digits}f} ({x.std():.{digits}f})" for x in values) in table

    statistic, _ = survdiff(pbc["time"], died, pbc["trt"], strata=site)
    assert km["tests"][0]["statistic"] == pytest.approx(statistic, rel=1e-9)
    for arm, bounds in pd.DataFrame(km["bounds"]).groupby("group"):
        curve = KaplanMeierFitter().fit(arms[arm]["time"], arms[arm]["status"] == 2)
        exact = curve.predict(bounds["time"]).to_numpy()
        assert ((bounds["low"] - 1e-12 <= exact) & (exact <= bounds["high"] + 1e-12)).all()
    assert "At risk" in (study.home / "survival.svg").read_text()

    terms = np.column_stack([pbc["trt"] == 1, pbc["age"], np.log(pbc["bili"]), pbc["albumin"]])
    fit = PHReg(pbc["time"], terms, died, strata=site, ties="efron").fit()
    ours = pd.DataFrame(cox["coefficients"])
    np.testing.assert_allclose(ours[["coef", "std_err"]].T, [fit.params, fit.bse], atol=1e-6)
