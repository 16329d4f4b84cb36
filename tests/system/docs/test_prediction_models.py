"""A study with visits at three enrolled sites, from differently coded exports to predictions.

The data is the trial `respiratory` of the R package HSAUR. The division into sites is made up.
"""

import json

import pandas as pd
import pytest
from roost.client import connect

from tests.stats.test_scaling import assert_matches_pooled_regression, number
from tests.support.ports import free_port
from tests.support.r_datasets import r_dataset
from tests.support.tutorial import Page, Tutorial
from tests.system.docs import test_statistics

pytestmark = test_statistics.pytestmark
PAGE = Page("../guides/statistics/prediction-models.md")
GUIDE = PAGE.commands
R_EFFECT = (0.7735106266, 0.3897933130)
"""R 4.6.1: estimate and error in glm(status == "good" ~ treatment + age, binomial) at month 4."""
ARMS = [{"value": 0, "label": "placebo"}, {"value": 1, "label": "active"}]
AGES = {"minimum": 10, "maximum": 90}
DICTIONARY = {
    "primaryKey": ["subject", "month"],
    "roost:once": ["arm", "age"],
    "fields": [
        {"name": "subject"},
        {"name": "month", "type": "integer"},
        {"name": "arm", "type": "integer", "categories": ARMS},
        {"name": "age", "type": "number", "unit": "years", "constraints": AGES},
        {"name": "good", "type": "boolean"},
    ],
}
ANSWERS = {
    "north": "--unit age=years",
    "south": "--unit age=years --rename Alter=age --recode arm:V=active --recode arm:K=placebo",
    "west": "--unit age=months",
}


def export(site, rows):
    """Return rows as a site's system writes them."""
    if site == "north":  # Numeric codes, and once-only values at the first visit alone.
        rows = rows.assign(arm=(rows.arm == "active") * 1.0, age=rows.age * 1.0)
        rows.loc[rows.month > 0, ["arm", "age"]] = None
        return rows.to_csv(index=False, float_format="%g")
    if site == "south":
        rows = rows.replace({"active": "V", "placebo": "K"}).rename(columns={"age": "Alter"})
        return rows.to_csv(index=False, sep=";")
    return rows.assign(age=rows.age * 12).to_csv(index=False)


def test_sites_append_reproduce_r_and_predict_from_their_own_format(learner):
    trial, home = r_dataset("HSAUR", "respiratory"), learner.home
    trial = trial[["subject", "month", "age"]].assign(
        arm=trial.treatment.replace("treatment", "active"), good=(trial.status == "good") * 1
    )
    (home / "trial.json").write_text(json.dumps(DICTIONARY))
    ports = {"127.0.0.1": f"127.0.0.1:{free_port(others=2)} --port {free_port()}"}
    setup = Tutorial(Page("statistics.md"), learner, ports)
    wait_for_presences = test_statistics.Study(home).wait_for_presences

    def at(site, script, **files):
        """Run commands in a device's folder, where the server's state folder is not visible."""
        for name, rows in files.items():
            (home / site / f"{name}.csv").write_text(export(site, rows))
        return learner.run(f"cd {site}\n" + script.replace("\n", " --dir .\n"))

    with setup.running("server", "round start"), setup.running_jobs("devices"):
        wait_for_presences(b'"sums"', 3)
        learner.run("roost data dictionary publish trial.json --name trial")
        for site, (_, rows) in zip(ANSWERS, trial.groupby(trial.subject % 3), strict=True):
            first = f"roost data import january.csv --dictionary trial --label good {ANSWERS[site]}"
            is_early = (rows.month < 3) & (rows.subject < 90)
            script = f"{first} --yes\n{GUIDE['append']}"
            PAGE.check("append", at(site, script, january=rows[is_early], february=rows[~is_early]))
        wait_for_presences(b"trial@0", 3)
        glm = "roost stats glm 'good ~ arm + age' --family binomial --where 'month == 4'"
        result = json.loads(learner.run(f"{glm} --dataset trial --json").splitlines()[-1])
        effect = result["tables"]["coefficients"][1]
        assert (effect["coef"], effect["std_err"]) == pytest.approx(R_EFFECT, abs=1e-7)

        output = learner.run(GUIDE["train"].replace("--rounds 10", "--rounds 2"))
        as_in_guide = output.replace(", ".join(ANSWERS), "proplet-1, proplet-2, proplet-3")
        PAGE.check("train", as_in_guide.replace("from age, arm", "from age, smoker"))
        assert ("trial_v2" in output, "middle of the allowed range" in output) == (True, False)
        new = trial.drop(columns="good").head(50)
        new.to_csv(home / "new.csv", index=False)
        learner.run(GUIDE["predict"])
        expected = pd.read_csv(home / "predictions.csv").iloc[:, -3:]
        assert expected.certainty.nunique() > 5
        for site in ANSWERS:
            assert "warning" not in at(site, GUIDE["predict"], new=new)
            actual = pd.read_csv(home / site / "predictions.csv", sep=None, engine="python")
            pd.testing.assert_frame_equal(actual.iloc[:, -3:], expected)
        raw = learner.run(GUIDE["predict"].replace("new.csv", "west/new.csv"))
        assert "warning: 'age' is 552 years in row 1" in raw


@pytest.mark.thorough
def test_the_guide_gives_the_risks_of_pooled_regression(learner):
    """DICT-046. In `survival`'s cohort `nafld1`, 8% died, and 28% have no body mass index."""
    cohort, home = r_dataset("survival", "nafld1"), learner.home
    ranges = {"age": (0, 120), "weight": (20, 300), "height": (100, 250), "bmi": (5, 100)}
    flags = [{"name": name, "type": "boolean"} for name in ("male", "died")]
    fields = [*(number(name, *ends) for name, ends in ranges.items()), *flags]
    (home / "trial.json").write_text(json.dumps({"fields": fields}))
    cohort = cohort[[*ranges, "male"]].assign(died=cohort.status).sample(frac=1, random_state=0)
    test = cohort.groupby("died").sample(frac=0.4, random_state=0)  # A stratified split.
    training = cohort.drop(test.index)
    sites = {"north": training[:5800], "south": training[5800:9200], "west": training[9200:]}
    ports = {"127.0.0.1": f"127.0.0.1:{free_port(others=2)} --port {free_port()}"}
    setup = Tutorial(Page("statistics.md"), learner, ports)
    wait_for_presences = test_statistics.Study(home).wait_for_presences
    with setup.running("server", "round start"), setup.running_jobs("devices"):
        wait_for_presences(b'"sums"', 3)
        learner.run("roost data dictionary publish trial.json --name trial")
        early = learner.run("roost model init --dictionary trial --label died --model early")
        assert "warning: the model is scaled by the dictionary's ranges" in early
        for site, rows in sites.items():
            rows[::2].to_csv(home / site / "january.csv", index=False)
            rows[1::2].to_csv(home / site / "february.csv", index=False)
            first = "roost data import january.csv --dictionary trial --label died --yes\n"
            learner.run(f"cd {site}\n" + (first + GUIDE["append"]).replace("\n", " --dir .\n"))
        wait_for_presences(b"trial@0", 3)
        output = learner.run(GUIDE["train"].replace("good", "died"))
        assert "computing means and scales" in output
        assert "middle of the allowed range" not in output
        models = connect(state=home).models
        models.init_from_dictionary("trial", label="died", name="twin")
        schemas = (models.pull(name=name).model.metadata["schema"] for name in ("trial", "twin"))
        assert len(set(schemas)) == 1
        test.drop(columns="died").to_csv(home / "new.csv", index=False)
        learner.run(GUIDE["predict"])
    risks = pd.read_csv(home / "predictions.csv")["probability of died = yes"]
    assert_matches_pooled_regression(risks, training, test, "died")
