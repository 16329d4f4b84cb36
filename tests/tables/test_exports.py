"""Tables as meters, laboratories, servers and services export them."""

from pathlib import Path

import pytest
from roost.tables import AmbiguousTableError, ImportedTable, ReadOptions, import_table

HOURS = [f"2026-03-01T{n:02}:00:00" for n in range(12)]


def taken(folder: Path, text: str, label: str, **said: object) -> ImportedTable:
    """Import a text."""
    (folder / "t.csv").write_text(text)
    answers = ReadOptions(**said)  # type: ignore[arg-type]
    return import_table(folder / "t.csv", folder / "data", label, answers, predict="number")


def test_meter_export_preamble_is_skipped(tmp_path: Path) -> None:
    usage = "".join(f"usage,2026-03-{n:02},{n}:00,{n / 8},$0.{n}\n" for n in range(10, 20))
    about = 'Name,Ann\nAddress,"1 Main St"\nAccount Number,123456\n\n'
    done = taken(tmp_path, f"{about}TYPE,DATE,START,KWH,COST\n{usage}", "KWH")
    assert [each.name for each in done.features] == ["TYPE", "DATE", "START", "COST"]
    load = "".join(f"{hour}+01:00;{n * 7}\n" for n, hour in enumerate(HOURS))
    about = "Meter;Kind;From;To;Unit\n0123456789;curve;01/03/2026;04/03/2026;W\n"
    done = taken(tmp_path, f"{about}Time;Value\n{load}", "Value")
    assert ([each.name for each in done.features], done.rows) == (["Time"], 12)


def test_influxdb_comment_lines_are_not_the_header(tmp_path: Path) -> None:
    about = "#group,false,false,true,false\n#datatype,string,long,time,double\n#default,a,,,\n"
    rows = "".join(f",,0,{hour}Z,{n / 7}\n" for n, hour in enumerate(HOURS))
    done = taken(tmp_path, f"{about},result,table,_time,_value\n{rows}", "_value")
    assert [each.name for each in done.features] == ["table", "_time"]


@pytest.mark.parametrize(
    ("cells", "kind", "ends"),
    [
        (["02/Jan/1970:12:00:00 +0000", "01/Jan/1970:00:00:00 +0000"], "date", (0, 1.5)),
        (["Fri Jan  2 12:00:00 CET 1970", "Thu Jan  1 00:00:00 CET 1970"], "date", (0, 1.5)),
        (["1970/01/02 12:00:00 PM MEZ", "1970/01/01 6:00:00 AM MEZ"], "date", (0.25, 1.5)),
        (["1970\u5e741\u67082\u65e5", "1970\u5e741\u67081\u65e5"], "date", (0, 1)),
        (["1970\ub144 1\uc6d4 2\uc77c", "1970\ub144 1\uc6d4 1\uc77c"], "date", (0, 1)),
        (["2h 30m", "45m", "1h"], "time", (0.75, 2.5)),
        (["1 hr 30 mins", "45 min"], "time", (0.75, 1.5)),
        (["18.00.00", "06.30.00"], "time", (6.5, 18)),
        (["18.11.26", "06.12.26"], "date", (20775, 20793)),
        (["14h30", "8h05", "9h15"], "time", (8 + 5 / 60, 14.5)),
        (["1 day, 2:30:00", "0 days 00:30:00"], "time", (0.5, 26.5)),
        (["02JAN1970:12:00:00", "01JAN1970:00:00:00"], "date", (0, 1.5)),
        (["CHF 8\u2019702.\u2013", "CHF 12.50"], "number", (12.5, 8702)),
        (["12.50- EUR", "3.25 EUR"], "number", (-12.5, 3.25)),
    ],
)
def test_exported_date_duration_and_price_formats_are_parsed(
    tmp_path: Path, cells: list[str], kind: str, ends: tuple[float, float]
) -> None:
    rows = "".join(f"{cell};{n}\n" for n, cell in enumerate(cells))
    [column] = taken(tmp_path, f"a;k\n{rows}", "k").features
    assert (column.kind, column.minimum, column.maximum) == (kind, *ends)


def test_lab_high_low_flags_suggest_drop_marks(tmp_path: Path) -> None:
    rows = [
        f"{n / 7:.1f}{' H' if n % 5 == 0 else ' L' if n % 9 == 0 else ''},{n}\n" for n in range(60)
    ]
    rows[7] = "clotted,7\n"
    with pytest.raises(AmbiguousTableError) as caught:
        taken(tmp_path, "a,k\n" + "".join(rows), "k")
    assert [each.options[0] for each in caught.value.questions] == [
        "--drop-marks",
        "--missing 'clotted'",
    ]
    done = taken(
        tmp_path, "a,k\n" + "".join(rows), "k", drop_marks=True, missing=frozenset(["clotted"])
    )
    [column] = done.features
    assert (column.kind, column.missing, column.maximum) == ("number", 1, 8.4)


def test_dates_without_separators_get_a_note(tmp_path: Path) -> None:
    """Read as numbers, consecutive days differ by about 70 at the end of a month."""
    rows = "".join(f"202603{n:02},{n / 2}\n" for n in range(1, 30))
    [note] = taken(tmp_path, f"day,k\n{rows}", "k").notes
    assert note.text == "dates such as 20260301 in column 'day' are read as plain numbers"


def test_label_of_only_x_or_blank_gets_a_note(tmp_path: Path) -> None:
    """Blank cells count as unlabeled, which leaves only one class."""
    (tmp_path / "t.csv").write_text("a,k\n" + "1.5,x\n2.5,\n" * 9)
    notes = import_table(tmp_path / "t.csv", tmp_path / "data", "k").notes
    assert "if an empty cell means no, fill it in" in notes[-1].text
