"""`roost data import --append`."""

import io
import json

import numpy as np
import pytest

from tests.cli.commands.test_study_import import AGES, REDCAP, SCHEMA, VISITS
from tests.support.tutorial import Page
from tests.tables.test_analysis import analysis_columns

JANUARY = "patient,visit,sbp\n1,1,140\n2,1,150\n"


@pytest.fixture
def append(roost, tmp_path, monkeypatch):
    """Return a function that pipes a table into the command."""

    def run(text, *options):
        monkeypatch.setattr(
            "sys.stdin", io.TextIOWrapper(io.BytesIO(text.replace("|", "\n").encode()))
        )
        place = ("--data-dir", tmp_path / "data", "--dataset", "cohort")
        return roost("data", "import", "-", "--append", *place, *options)

    return run


def test_the_first_append_creates_the_table_and_stores_the_limit(append):
    assert "removed by the limit: 1" in append(JANUARY + "3,1,99\n", "--max-rows", "2").err
    [result] = append("\ufeffsbp,patient,visit\r\n130,1,2\r\n", "--json").json
    assert (result["added"], result["removed"], result["rows"]) == (1, 1, 2)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--replace", "cannot be combined"),
        ("--window 3", "takes one table"),
        ("--max-age 3m", "such as 90d"),
        ("--id patient", "role of 'patient'"),
        ("--rename a=b", "has no dictionary"),
    ],
)
def test_unsuitable_options_are_refused(append, options, message):
    append(JANUARY)
    result = append("patient,visit,sbp\n1,2,130\n", *options.split())
    assert (result.code, message in result.err) == (2, True), result


def test_other_kinds_of_data_are_refused(append, tmp_path):
    (tmp_path / "data/cohort").mkdir(parents=True)
    np.save(tmp_path / "data/cohort/x.npy", np.ones((2, 2)))
    assert "not an imported table" in append(JANUARY).err


@pytest.mark.parametrize("budget", [(), ("--epsilon", "3")])
def test_the_guide_runs_and_warns_of_differencing_once(roost, tmp_path, monkeypatch, budget):
    """TABLE-036."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").mkdir()
    roost("stats", "allow", "--dataset", "cohort", "--file", "data/mounts.toml", *budget)
    terms = (tmp_path / "data/mounts.toml").read_bytes()
    (tmp_path / "january.csv").write_text(JANUARY)
    (tmp_path / "february.csv").write_text(JANUARY + "1,2,135\n")
    (tmp_path / "march.csv").write_text(JANUARY + "1,2,136\n2,2,148\n")
    lines = Page("../guides/privacy/data-owners.md").commands["append"].splitlines()
    results = [roost(*line.split()[1:], "--data-dir", "data") for line in lines]
    assert results[-1].out == "1 row added, 1 replaced, 2 already stored; 'cohort' has 4 rows\n"
    assert ["two analyses" in result.err for result in results] == [False, not budget, False]
    assert (tmp_path / "data/mounts.toml").read_bytes() == terms


@pytest.mark.parametrize("start", [VISITS, VISITS.partition("|")[0]], ids=["cumulative", "new"])
def test_a_second_redcap_export_needs_no_options(append, tmp_path, start):
    """TABLE-032."""
    (tmp_path / "trial.csv").write_text(REDCAP)
    append(VISITS, "--dictionary", tmp_path / "trial.csv", "--yes")
    [result] = append(f"{start}|1,month_12_arm_1,,118|3,baseline_arm_1,1,160", "--json").json
    assert (result["added"], result["updated"], result["repeated"]) == (2, 0, start.count("|"))
    columns = analysis_columns(tmp_path / "data/cohort")
    assert columns["arm"] == ["Drug"] * 3 + ["Placebo"] * 2 + ["Drug"]
    assert columns["sbp"] == [120, 140, 118, 150, None, 160]


def test_once_only_columns_and_eligibility_span_stored_visits(append, tmp_path):
    """TABLE-032."""
    (tmp_path / "trial.json").write_text(json.dumps(SCHEMA))
    append(AGES, "--dictionary", tmp_path / "trial.json", "--yes")
    header = AGES.partition("|")[0]
    assert "2 rows added;" in append(f"{header}|1,c,,110|3,a,720,150").out
    assert "recorded only once" in append(f"{header}|1,d,612,110").err
    assert "3 replaced" in append(f"{header}|1,a,612,140").out
    assert analysis_columns(tmp_path / "data/cohort")["age"] == [51, 51, 51, 60]
    notes = append(f"{header}|1,a,1100,140").err
    assert "no longer eligible: 3" in notes
    assert "excludes 1 of 1 rows" in notes
    assert analysis_columns(tmp_path / "data/cohort")["age"] == [60]


def test_a_redcap_export_is_proposed_its_own_units(append, tmp_path):
    (tmp_path / "trial.csv").write_text(REDCAP.replace("Pressure,,", "Pressure,,mmHg"))
    study = ("--dictionary", tmp_path / "trial.csv")
    assert append(VISITS, *study).code != 0
    assert "sbp: read as mmHg" in append(VISITS, *study, "--yes").err
    assert append(VISITS + "|3,baseline_arm_1,1,160").code == 0


def test_a_unit_that_differs_from_redcaps_field_note_is_asked(append, tmp_path):
    header = REDCAP.partition("arm,")[0]
    (tmp_path / "trial.csv").write_text(header + "alt,entry,text,ALT,,U/L,number,,,\n")
    command = ("id,ALT (µkat/L)|1,0.5|2,1", "--dictionary", tmp_path / "trial.csv", "--yes")
    assert "cannot convert µkat/L to U/L" in append(*command).err
    assert "no known unit" not in append(*command, "--factor", "alt=60").err
    append("id,ALT (µkat/L)|3,0.75")
    assert analysis_columns(tmp_path / "data/cohort")["alt"] == [30, 60, 45]
