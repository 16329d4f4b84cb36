"""Dates and times in the forms that people and programs write."""

import datetime as dt
import itertools
from pathlib import Path

import pytest
from roost.tables import AmbiguousTableError, ReadOptions, import_table
from roost.tables.parsing.dates import (
    is_date,
    is_time,
    parse_date_as_epoch_days,
    parse_time_as_hours,
    possible_date_field_orders,
)

JANUARY_3 = float(dt.date(2026, 1, 3).toordinal() - dt.date(1970, 1, 1).toordinal())


@pytest.mark.parametrize(
    "text",
    [
        *("2026-01-03", "2026/1/3", "03.01.2026", "3/1/2026", "03-01-26", "03.01.26"),
        *("3 Jan 2026", "03-Jan-2026", "3-Jan-26", "Jan 3, 2026", "January 3rd, 2026"),
        *("3. Januar 2026", "3 janv. 2026", "3 enero 2026", "2026-Jan-03", "Sat, 3 Jan 2026"),
        *("Saturday, January 3, 2026", "samedi 3 janvier 2026"),
    ],
)
def test_all_date_formats_parse_to_the_same_epoch_day(text: str) -> None:
    assert parse_date_as_epoch_days(text, "day") == JANUARY_3
    clocks = {"T08:15:00": 8.25, " 08:15": 8.25, " 8:15:30 PM": 20.2583333, " 12:30 a.m.": 0.5}
    clocks[" 08:15:00.5+02:00"] = 8.25 + 0.5 / 3600
    for clock, hour in clocks.items():
        assert parse_date_as_epoch_days(text + clock, "day") == pytest.approx(
            JANUARY_3 + hour / 24, abs=1e-7
        )


@pytest.mark.parametrize(
    ("text", "hour"),
    [
        ("08:15", 8.25),
        ("8:15 pm", 20.25),
        ("12 AM", 0),
        ("26:30:00", 26.5),
        ("0:00:36,5", 0.010139),
    ],
)
def test_time_or_duration_parses_to_hours(text: str, hour: float) -> None:
    assert parse_time_as_hours(text) == pytest.approx(hour, abs=1e-6)
    assert is_time(text)
    assert not is_date(text)


@pytest.mark.parametrize(
    "text",
    [
        *("1.2.10", "192.168.1.10", "30.02.2026", "13/13/2026", "2026", "1-2-3", "12-2026"),
        *("5 jui 2026", "3 pears 2026", "room 4 12", "May", "3 Jan", "1 2 2026", "8", "12,5"),
    ],
)
def test_date_lookalikes_are_not_dates_or_times(text: str) -> None:
    assert not is_date(text)
    assert not is_time(text)


@pytest.mark.parametrize(
    ("cells", "orders"),
    [
        ("03/04/2026", "day month"),
        ("03/04/2026 25/04/2026", "day"),
        ("03/04/2026 04/25/2026", "month"),
        ("25/04/2026 04/25/2026", ""),
        ("03.04.2026", "day"),
        ("03/04/26 05/04/26", "day month"),
        ("04/25/26 04/26/26", "month"),
        ("26-01-03 26-01-04 26-01-05", "day year"),
        ("96-01-31 96-02-01", "year"),
        ("2026-01-03", "day"),
    ],
)
def test_date_field_order_is_inferred_from_the_cells(cells: str, orders: str) -> None:
    assert " ".join(possible_date_field_orders(cells.split())) == orders


def test_conflicting_date_field_orders_are_ambiguous(tmp_path: Path) -> None:
    file = tmp_path / "t.csv"
    dates = itertools.cycle(["03/04/2026", "25/04/2026"])
    rows = [f"{next(dates)},{n % 2}" for n in range(9)]
    file.write_text("\n".join(["d,k", *rows, "04/26/2026,1"]))
    with pytest.raises(AmbiguousTableError, match="begin with the day, but also '04/26/2026'"):
        import_table(file, tmp_path / "data", "k")
    with pytest.raises(AmbiguousTableError, match="begin with the month, but also '25/04/2026'"):
        import_table(file, tmp_path / "data", "k", ReadOptions(dates="month"))
    done = import_table(
        file, tmp_path / "data", "k", ReadOptions(missing=frozenset(["04/26/2026"]))
    )
    assert (done.features[0].kind, done.features[0].missing) == ("date", 1)
