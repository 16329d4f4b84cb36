"""`roost data import` for statistics and with an id."""

TABLE = "patient,age,days,died\n7,61,30,yes\n8,47,12,\n007,62,400,no\n"


def import_args(tmp_path, *options):
    (tmp_path / "t.csv").write_text(TABLE)
    return ["data", "import", tmp_path / "t.csv", "--data", tmp_path / "data", *options]


def test_without_a_label_the_command_suggests_one(roost, tmp_path):
    result = roost(*import_args(tmp_path))
    assert (result.code, "3 rows with 4 columns" in result.out) == (0, True)
    assert "--label 'died'" in result.err
    result = roost(*import_args(tmp_path, "--replace", "--predict", "number"))
    assert (result.code, "needs --label" in result.err) == (2, True)


def test_summary_reports_people_count_and_analysis_only_columns(roost, tmp_path):
    args = import_args(tmp_path, "--label", "died", "--id", "patient", "--analysis-only", "days")
    [summary] = roost(*args, "--json").json
    assert (summary["samples"], summary["analysis_rows"], summary["people"]) == (2, 3, 2)
    assert (summary["features"], summary["analysis_only"]) == (1, ["days"])
    assert "holds only per row" in roost(*args, "--replace").err
