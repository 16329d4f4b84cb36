"""The guide to site-adjusted and published regressions, on the five clinics example."""

import json

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf
from roost.client.errors import UsageError
from sklearn.metrics import roc_auc_score

from tests.support.tutorial import Page
from tests.system.docs import test_statistics
from tests.system.docs.test_statistics import CLINICS, DATA, SHELL, running_study

pytestmark = [*test_statistics.pytestmark, pytest.mark.thorough]
PAGE = Page("../guides/statistics/regression.md")
GUIDE = PAGE.commands


def test_the_commands_match_statsmodels_under_named_partners(tmp_path):
    with running_study(tmp_path, SHELL) as study:
        study.wait_for_presences(b'"sums"')
        study.run(SHELL["allow"].replace("glm,km", "glm,cox,roc"))
        study.wait_for_presences(b'"partners"')
        PAGE.check("adjust", study.run(f"exec 2>&1\n{GUIDE['adjust']}"))
        adjusted = json.loads(study.run(f"{GUIDE['adjust'].strip()} --json"))["tables"]
        penalized = json.loads(study.run(f"{GUIDE['ridge'].strip()} --json"))
        validated = json.loads(study.run(f"{GUIDE['validate'].strip()} --json"))["tables"]
        PAGE.check("publish", study.run(f"exec 2>&1\n{GUIDE['publish']}"))
        printed = study.run(f"{GUIDE['publish'].splitlines()[-1]} --json")
        with pytest.raises(UsageError, match="'mortality' already exists"):
            study.roost.stats.glm(DATA, "days ~ age", publish="mortality")
    assert penalized["details"]["ridge"] == "auto"
    assert 0.6 < validated["validation"][0]["concordance"] < 0.8
    tables = (pd.read_csv(tmp_path / f"{name}.csv").assign(site=name) for name in CLINICS)
    pooled = pd.concat(tables, ignore_index=True)
    pooled["died"] = (pooled.died == "yes") * 1

    fit = smf.logit("died ~ age + treatment + site", pooled).fit(disp=False, tol=1e-13)
    ours = pd.DataFrame(adjusted["coefficients"]).set_index("term")
    np.testing.assert_allclose(ours["coef"], fit.params[ours.index], rtol=1e-6)
    np.testing.assert_allclose(ours["std_err"], fit.bse[ours.index], rtol=1e-6)

    fit = smf.logit("died ~ age + bmi + smoker + treatment", pooled).fit(disp=False, tol=1e-13)
    risks = pd.read_csv(tmp_path / "risks.csv")
    np.testing.assert_allclose(risks.iloc[:, -1], fit.predict(risks), rtol=1e-3)
    assert risks.iloc[:, -1].isna().any()
    (summary,) = json.loads(printed.splitlines()[-1])["tables"]["summary"]
    assert summary["n"] == fit.nobs
    assert summary["auc"] == pytest.approx(roc_auc_score(fit.model.endog, fit.predict()), abs=1e-3)
