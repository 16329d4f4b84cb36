"""`roost data import` for statistics and with an id."""

import re
import shlex
from pathlib import Path

from roost.updater import SETTINGS_FILE_NAME

TABLE = "patient,age,days,died\n7,61,30,yes\n8,47,12,\n007,62,400,no\n"


def import_args(tmp_path, *options):
    (tmp_path / "t.csv").write_text(TABLE)
    return ["data", "import", tmp_path / "t.csv", "--data-dir", tmp_path / "data", *options]


def test_without_a_label_the_table_is_for_statistics(roost, tmp_path):
    result = roost(*import_args(tmp_path))
    assert (result.code, "3 rows with 4 columns" in result.out) == (0, True)
    assert "for statistics only (no label)" in result.out
    result = roost(*import_args(tmp_path, "--replace", "--predict", "number"))
    assert (result.code, "needs --label" in result.err) == (2, True)


def test_summary_reports_people_count_and_analysis_only_columns(roost, tmp_path):
    args = import_args(tmp_path, "--label", "died", "--id", "patient", "--analysis-only", "days")
    [summary] = roost(*args, "--json").json
    assert (summary["samples"], summary["analysis_rows"], summary["people"]) == (2, 3, 2)
    assert (summary["features"], summary["analysis_only"]) == (1, ["days"])
    assert "holds only per row" in roost(*args, "--replace").err


def test_a_clean_wide_table_prints_few_lines_and_no_advice(roost, tmp_path):
    names = [f"{kind}{n}" for n in range(15) for kind in ("dose", "grade")]
    rows = [
        names,
        *([dose, grade] * 15 for dose in ("", "2.5", "4") for grade in ("0_no", "1_mild")),
    ]
    (tmp_path / "t.csv").write_text("\n".join(map(",".join, rows)))
    command = ("data", "import", tmp_path / "t.csv", "--label", "grade0", "--data-dir", tmp_path)
    result = roost(*command)
    assert result.code == 0
    assert len((result.out + result.err).splitlines()) <= 15
    assert "--" not in result.err
    assert "dose14" in roost(*command, "--replace", "--all-columns").out


def test_the_mapping_page_runs_as_printed(roost, tmp_path, monkeypatch, capfd):
    page = (Path(__file__).parents[3] / "docs/reference/mappings.md").read_text()
    commands, program = re.findall(r"```(?:sh|python)\n(.*?)```", page, re.DOTALL)[:2]
    monkeypatch.chdir(tmp_path)
    for month in ("january", "february"):
        Path(f"{month}.csv").write_text("age,last_seen,died\n50,2024-01-05,no\n61,2024-02-05,yes\n")
    for command in commands.splitlines():
        assert "date (analysis only)" in roost(*command.split()[1:]).out
    exec(program, {})
    assert "used=2, joined=0, skipped={'header': 1}" in capfd.readouterr().out


def test_the_advice_for_a_corrected_column_keeps_exclusions_and_the_id(roost, tmp_path):
    def load(stray, *options):
        rows = (f"{n},{n % 4 if n % 3 else stray},{'ab'[n % 2]},{n % 2}\n" for n in range(40))
        (tmp_path / "t.csv").write_text("patient,dose,ethnicity,died\n" + "".join(rows))
        return roost("data", "import", tmp_path / "t.csv", "--data-dir", tmp_path, *options)

    roles = ("--label", "died", "--id", "patient", "--leave-out", "ethnicity")
    assert load("lots", *roles).code == 0
    notes = load(7, "--replace").err
    assert "--reset-mapping" not in notes
    [advice] = re.findall(r"as before \(override with (.*)\)", notes)
    [summary] = load(7, "--replace", *shlex.split(advice), "--json").json
    assert [(c["name"], c["kind"]) for c in summary["columns"]] == [("dose", "number")]
    assert summary["people"] == 40
    assert "has no column 'doze'" in load(7, "--replace", "--reset-type", "doze").err


def test_an_enrolled_device_is_led_to_trees_once_its_amounts_are_numbers(roost, tmp_path):
    (tmp_path / SETTINGS_FILE_NAME).write_text("ROOST_PROPLET_ID=a\n")
    rows = (f"{n % 7},{n % 25 * 40}\n" for n in range(150))
    (tmp_path / "t.csv").write_text("age,pay\n" + "".join(rows))
    command = ("data", "import", tmp_path / "t.csv", "--label", "pay", "--dir", tmp_path)
    notes = roost(*command).err
    assert "trees" not in notes
    [advice] = re.findall(r"import again with (.*) \(", notes)
    assert "a number to predict" in roost(*command, *advice.split()).out
    notes = roost(*command, "--dataset", "pay", "--predict", "number").err
    assert "`roost experiment start --dataset pay --arch trees`" in notes
