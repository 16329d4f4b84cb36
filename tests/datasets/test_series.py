"""Time series are cut into windows that span no gap, with a held-out tail."""

import datetime as dt
import random
import tempfile
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.datasets import DatasetError, SeriesOptions, import_series, series_table, writer
from roost.datasets.series_table import read_series
from roost.tables import AmbiguousTableError, ReadOptions

from tests.support.hypothesis_settings import examples

from .graphs import linear, load, spec

START = dt.datetime(2026, 3, 1, 23, 50)  # noqa: DTZ001


def write(folder, rows, header="time,a,b"):
    (folder / "s.csv").write_text("\n".join([header, *rows]) + "\n")
    return folder / "s.csv"


def minute_rows(steps, form="%Y-%m-%d %H:%M:%S"):
    """Return rows in which `a` is the minute, and `b` is 100 more."""
    return [f"{START + dt.timedelta(minutes=n):{form}},{n},{100 + n}" for n in steps]


@given(
    absent=st.sets(st.integers(1, 58), max_size=4),
    blank=st.sets(st.integers(0, 59), max_size=3),
    window=st.integers(1, 3),
    horizon=st.integers(1, 2),
    seed=st.integers(0, 99),
)
@examples(20)
def test_windows_are_consecutive_and_train_and_holdout_share_no_row(
    absent, blank, window, horizon, seed
):
    """DATASET-032, DATASET-033."""
    steps = [n for n in range(60) if n not in absent]
    rows = [
        f"{r.rpartition(',')[0]}," if n in blank else r
        for n, r in zip(steps, minute_rows(steps), strict=True)
    ]
    random.Random(seed).shuffle(rows)
    options = SeriesOptions(window=window, horizon=horizon, holdout=0.2)
    with tempfile.TemporaryDirectory() as name:
        imported = import_series(write(Path(name), rows), Path(name, "out"), None, options)
        spans = np.concatenate(load(Path(name, "out")), axis=1)[:, :, 0]
    train, held_out = spans[: -imported.held_out], spans[-imported.held_out :]
    assert train.max() < held_out.min()
    length, usable = window + horizon, set(steps) - blank
    complete = [[*range(n, n + length)] for n in steps if usable >= {*range(n, n + length)}]
    assert all(span in complete for span in spans.tolist())
    assert len(complete) - len(spans) < length  # Only windows across the split are lost.


@pytest.mark.parametrize(
    ("header", "form"),
    [("when,a,b", "%H:%M"), ("day,clock,a,b", "%d.%m.%Y,%H:%M"), ("Timestamp,a,b", "%j.%H%M")],
)
def test_time_column_is_detected_in_various_formats(tmp_path, header, form):
    steps = range(8) if "%j" in form else range(20)  # The others pass midnight.
    file = write(tmp_path, minute_rows(steps, form), header)
    imported = import_series(file, tmp_path / "out", None, SeriesOptions(window=2, holdout=0))
    assert imported.description["columns"] == ["a", "b"]
    assert load(tmp_path / "out")[0][:, 0, 0].tolist() == [*steps][:-1]


def test_the_model_sets_the_order_layout_and_scaling(tmp_path):
    """DATASET-030, DATASET-031."""
    scaling = {"columns": ["b", "a"], "mean": [100, 0], "scale": [1, 2], "targets": ["a"]}
    model = spec(linear((2, 3), (2,), "mse", kind="series", **scaling))
    rows = [f"{row},{'ERR' if n == 3 else n}" for n, row in enumerate(minute_rows(range(20)))]
    import_series(write(tmp_path, rows, "time,A,b,unused"), tmp_path / "out", model)
    x, y = load(tmp_path / "out")
    assert (x[0].tolist(), y[0].tolist()) == ([[0, 1, 2], [0, 0.5, 1]], [1.5, 2])
    with pytest.raises(DatasetError, match="no column 'a'; it has 'time', 'c', 'b'"):
        import_series(write(tmp_path, minute_rows(range(20)), "time,c,b"), tmp_path / "out", model)


def test_a_window_gets_its_most_frequent_label(tmp_path):
    """DATASET-031."""
    rows = [f"{n}.5,{label}" for n, label in enumerate(["sit", "sit", "run", "run", "sit", "x"])]
    file, reading = write(tmp_path, rows[:-1], "a,state"), ReadOptions(label="state")
    model = spec(linear((3,), (2,), columns=["a"], classes=["sit", "run"]))
    import_series(file, tmp_path / "out", model, SeriesOptions(holdout=0), reading)
    assert load(tmp_path / "out")[1].tolist() == [0, 1, 1]
    import_series(file, tmp_path / "out", None, SeriesOptions(window=2, holdout=0), reading)
    assert load(tmp_path / "out")[1].tolist() == [1, 0, 0, 1]  # run is 0; the later label wins


def test_rows_without_a_time_suit_an_autoencoder(tmp_path):
    file = write(tmp_path, [f"{n % 3},{n},{n % 2}" for n in range(20)], "time,a,bad")
    model = spec(linear((2,), (2,), "mse", columns=["time", "a"]))
    imported = import_series(file, tmp_path / "out", model, None, ReadOptions(label="bad"))
    x, y = load(tmp_path / "out")
    assert (x[:, 1].tolist(), y, imported.held_out) == ([*range(20)], None, 2)


def test_series_irregularities_are_reported_in_notes(tmp_path):
    rows = minute_rows([*range(10), *range(12, 40), 20])
    rows[2], rows[15] = rows[2].removesuffix("102"), rows[15].replace(",117", ",-999")
    file, out = write(tmp_path, rows), tmp_path / "out"
    notes = "\n".join(import_series(file, out, None, SeriesOptions(window=2)).notes)
    for words in ("now sorted", "in 'b': 1, first at 2026-03-01 23:52:00", "-999", "2 rows share"):
        assert words in notes
    assert "gaps of more than 1.5 times the usual step: 1, first after 2026-03-01 23:59" in notes
    import_series(file, out, None, SeriesOptions(window=2, fill=1, max_gap=3))
    x = load(out)[0].tolist()
    assert [[2, 101], [3, 103]] in x
    assert [[9, 109], [12, 112]] in x


def test_totals_row_is_rejected_unless_marked_missing(tmp_path):
    file = write(tmp_path, [*minute_rows(range(20)), "Total,190,2190"])
    model = spec(linear((2,), (2,), "mse", columns=["a", "b"]))
    with pytest.raises(AmbiguousTableError, match="--missing 'Total'"):
        import_series(file, tmp_path / "out", model)
    reading = ReadOptions(missing=frozenset({"Total"}))
    assert import_series(file, tmp_path / "out", model, None, reading).samples == 20


def test_too_many_windows_are_rejected_before_any_is_written(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "MAX_SAMPLE_BYTES", 100)
    with pytest.raises(DatasetError, match="--stride"):
        import_series(write(tmp_path, minute_rows(range(20))), tmp_path / "data" / "out")
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(
    ("steps", "options", "words"),
    [
        ([0, 0, 1, 1, 2, 2], {"window": 2}, "several sensors"),
        (range(5), {"window": 6}, "needs 6 consecutive rows, but the longest run has 5"),
        (range(5), {"window": 3}, "--holdout 0"),
        (range(5), {"targets": ("c",)}, "the target 'c' is not among"),
        (range(5), {"stride": 0}, "--stride must be at least 1"),
    ],
)
def test_unusable_series_are_rejected(tmp_path, steps, options, words):
    with pytest.raises(DatasetError, match=words):
        import_series(
            write(tmp_path, minute_rows(steps)), tmp_path / "o", None, SeriesOptions(**options)
        )


def across_a_clock_change(form):
    """Return rows about 10 minutes apart from 23:00 UTC; clocks go back an hour at row 12."""
    start, rows = dt.datetime(2026, 10, 24, 23, tzinfo=dt.UTC), []
    for n in range(30):
        zone = dt.timezone(dt.timedelta(hours=2 if n < 12 else 1))
        time = start + dt.timedelta(minutes=10 * n, seconds=n)
        rows.append(f"{time.astimezone(zone):{form}},{n},{100 + n}")
    return rows


@pytest.mark.parametrize(
    ("form", "minute"), [("%Y-%m-%dT%H:%M:%S%z", ":00"), ("%d.%m.%Y %H:%M:%S %z", "00")]
)
def test_time_zone_offsets_are_applied(tmp_path, form, minute):
    """DATASET-034."""
    rows = [row.replace("00,", f"{minute},", 1) for row in across_a_clock_change(form)]
    file, out = write(tmp_path, rows), tmp_path / "out"
    import_series(file, out, None, SeriesOptions(window=2, holdout=0))
    assert load(out)[0][:, :, 0].tolist() == [[n, n + 1] for n in range(29)]
    assert read_series(file, ReadOptions()).format_time(0) == "2026-10-24 23:00:00+00:00"


def test_the_hour_that_local_time_repeats_is_not_interleaved(tmp_path):
    """DATASET-034."""
    file, out = write(tmp_path, across_a_clock_change("%Y-%m-%d %H:%M:%S")), tmp_path / "out"
    imported = import_series(file, out, None, SeriesOptions(window=2, holdout=0))
    windows = load(out)[0][:, :, 0].tolist()
    assert {later - earlier for earlier, later in windows} == {1}
    assert len(windows) >= 16
    assert "the clock goes back" in "".join(imported.notes)


def test_unit_mismatch_with_the_model_is_rejected(tmp_path):
    """DATASET-035."""
    file = write(tmp_path, [f"{n % 7}.5 °F,{n % 3}.5" for n in range(20)], "a,b")
    fahrenheit, celsius = (
        spec(linear((2,), (2,), "mse", columns=["a", "b"], units=[unit, "kg"]))
        for unit in ("°F", "°C")
    )
    assert import_series(file, tmp_path / "out", fahrenheit).samples == 20
    with pytest.raises(DatasetError, match="'a' in °F, but the model takes it in °C"):
        import_series(file, tmp_path / "out", celsius)


def test_a_model_without_columns_accepts_no_choice_of_targets(tmp_path):
    """DATASET-042."""
    file, model = write(tmp_path, minute_rows(range(20))), spec(linear((2,), (1,), "mse"))
    with pytest.raises(DatasetError, match="does not name its targets"):
        import_series(file, tmp_path / "out", model, SeriesOptions(targets=("b",)))


@pytest.mark.parametrize(
    "scaling",
    [
        {"mean": [0], "scale": [1]},
        {"mean": [0, 0], "scale": [1, 0]},
        {"mean": [0, 0]},
        {"units": ["m"]},
    ],
)
def test_invalid_scaling_is_rejected(scaling):
    with pytest.raises(DatasetError, match="metadata is invalid"):
        spec(linear((2,), (2,), "mse", columns=["a", "b"], **scaling))


def test_a_series_that_is_too_large_for_memory_is_rejected(tmp_path, monkeypatch):
    monkeypatch.setattr(series_table, "MAX_VALUES", 59)
    with pytest.raises(DatasetError, match="more than 59 values"):
        import_series(write(tmp_path, minute_rows(range(20))), tmp_path / "out")


@pytest.mark.parametrize("columns", [(), ("a", "b")])
@pytest.mark.parametrize("line", [20, 1100])
def test_a_repeated_header_is_skipped(tmp_path, columns, line):
    """TABLE-019. Only its values identify this time column."""
    rows = minute_rows(range(1200))
    rows.insert(line - 2, "when,a,b")
    series = read_series(write(tmp_path, rows, "when,a,b"), ReadOptions(), columns)
    assert (list(series.columns["a"]), series.has_dates) == (list(range(1200)), True)
    assert f"rows skipped because they repeat the header: 1, first on line {line}" in map(
        str, series.notes
    )


def test_a_label_that_is_a_missing_value_marker_is_named_and_can_be_kept(tmp_path):
    """TABLE-018."""
    file = write(tmp_path, ["1,walk", "2,none", "4,run"], "a,k")
    assert "--not-missing 'k=none'" in "".join(
        map(str, read_series(file, ReadOptions(label="k")).notes)
    )
    options = ReadOptions(label="k", not_missing=frozenset({"k=none"}))
    assert read_series(file, options).labels == ["walk", "none", "run"]


def test_quotes_that_may_have_joined_rows_are_reported(tmp_path):
    rows = ["1,ok", "2,ok", '3,"loose', ',pipe 5"', "5,ok"]
    series = read_series(write(tmp_path, rows, "a,remark"), ReadOptions(), ["a"])
    assert any("lines 4 to 5 are read as one row" in str(note) for note in series.notes)
