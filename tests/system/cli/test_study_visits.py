"""The guide to visits and eligibility, on three devices."""

import json

import pandas as pd
import pytest

from tests.support.ports import free_port
from tests.support.tutorial import Page
from tests.system.cli.test_data_dictionary import run, up, wait_for_presences

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

PAGE = Page("../guides/statistics/data-dictionary.md")
SHELL = {step: PAGE.commands[f"visits {step}"].strip() for step in ("publish", "import", "analyze")}
REDCAP = """\
field_name,form_name,field_type,field_label,select_choices_or_calculations,field_note,\
text_validation_type_or_show_slider_number,text_validation_min,text_validation_max,identifier
id,entry,text,Record,,,,,,
arm,entry,radio,Arm,"0, Placebo | 1, Drug",,,,,
age,entry,text,Age,,,integer,,,
sbp,visit,text,Systolic pressure,,,integer,,,
"""


def test_three_sites_give_the_pooled_effect_at_a_visit(tmp_path):
    """DICT-017, DICT-018, STAT-077."""
    n = pd.Series(range(120))
    people = pd.DataFrame(
        {"id": n, "arm": n % 2, "age": 46 + n % 40, "sbp": 140 + n * 7 % 23 - n % 2 * 20}
    )
    (tmp_path / "redcap.csv").write_text(REDCAP)
    with up("--proplets", 3, "--port", free_port(), "--state", tmp_path / ".roost"):
        run(tmp_path, SHELL["publish"])
        for number, site in people.groupby(n // 40 + 1):
            first = site.assign(redcap_event_name="baseline_arm_1", sbp=150)
            later = site[["id", "sbp"]].assign(redcap_event_name="month_6_arm_1")
            pd.concat([first, later]).to_csv(tmp_path / "export.csv", index=False)
            printed = run(tmp_path, f"{SHELL['import']} --on proplet-{number}")
            PAGE.check("visits import", printed)
        wait_for_presences(tmp_path, b"bp@0")
        result = json.loads(run(tmp_path, f"{SHELL['analyze']} --json 2>/dev/null"))
    placebo, drug = people[people.age < 85].groupby("arm").sbp.mean()
    effect = result["tables"]["coefficients"][1]
    assert (effect["term"], effect["coef"]) == ("arm[T.Drug]", pytest.approx(drug - placebo))
    assert "The devices imported only the eligible rows: age < 85." in result["notes"]
