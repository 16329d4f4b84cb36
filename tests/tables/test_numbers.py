"""Numbers in less usual forms are read, or asked about once; never are they classes in silence."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.tables import AmbiguousTableError, ReadOptions, TableError, import_table


def taken(folder: Path, cells: list[str], label: str = "a", **said: Any) -> list[float]:
    """Return a column of some cells as it was read, as the label or as the only feature."""
    file, predict = folder / "t.csv", said.pop("predict", None)
    lines = [f"{cell};{n % 2}\n" for n, cell in enumerate(cells)]
    file.write_text("a;b\n" + "".join(lines))
    import_table(file, folder / "data", label, ReadOptions(**said), predict=predict)
    names = ("label.npy", "y.npy") if label == "a" else ("x.npy", "features.npy")
    found = next(path for name in names if (path := folder / "data" / name).exists())
    return [float(value) for value in np.load(found).ravel()]


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["2,11,000", "1,00,00,000", "95,000.5"], [211000, 10000000, 95000.5]),
        (["12.50-", "3.25", "1,000.00-"], [-12.5, 3.25, -1000]),
        (["12,50-", "3,25"], [-12.5, 3.25]),
        (["(1,234.50)", "3.25"], [-1234.5, 3.25]),
        (["12,-", "3,25", "1.200,\u2013"], [12, 3.25, 1200]),
        (["\uff11\uff12\uff0e\uff15", "3.25"], [12.5, 3.25]),
        (["\u0661\u0662\u066b\u0665", "\u0663"], [12.5, 3]),
        (["\u201312,5", "-3", "\u22121,25"], [-12.5, -3, -1.25]),
        (["'12.5", "'0003"], [12.5, 3]),
        (['="12.5"', '="0003"'], [12.5, 3]),
        (["Rs. 2,11,000.5", "Rs. 500"], [211000.5, 500]),
        (["12,5 \u20bd", "500 \u20bd"], [12.5, 500]),
    ],
)
def test_accounting_number_formats_are_parsed(
    tmp_path: Path, cells: list[str], values: list[float]
) -> None:
    assert taken(tmp_path, cells, "b") == values
    assert taken(tmp_path, cells, predict="number") == values


POWERS = [f"{n * 10} W" if n % 2 else f"{n / 10} kW" for n in range(1, 60)]
HEIGHTS = [f"{n // 12}'{n % 12}\"" for n in range(50, 90)]


@pytest.mark.parametrize(
    ("cells", "why"),
    [
        (POWERS, "'10 W' is in W and '0.2 kW' is in kW: use the same unit"),
        (HEIGHTS, "is in an unrecognized format"),
        ([*HEIGHTS, *(f"{n}'{n}" for n in range(1200))], "is in an unrecognized format"),
    ],
    ids=["units", "lengths", "more than a thousand"],
)
def test_unparsable_numeric_label_is_rejected_instead_of_read_as_classes(
    tmp_path: Path, cells: list[str], why: str
) -> None:
    for predict in (None, "number"):
        with pytest.raises(TableError) as caught:
            taken(tmp_path, cells, predict=predict)
        assert why in str(caught.value)


def test_number_like_labels_are_classes_if_few_or_requested(tmp_path: Path) -> None:
    assert sorted({*taken(tmp_path, ["<=50K", ">50K", "<=50K", "<=50K"] * 5)}) == [0, 1]
    assert sorted({*taken(tmp_path, ["0-10 years", "11-20 years", "21 years up"] * 9)}) == [0, 1, 2]
    assert len({*taken(tmp_path, POWERS, predict="classes")}) == len(POWERS)


def test_fraction_labels_read_as_classes_get_a_note(tmp_path: Path) -> None:
    cells = [f"{n} {part}/4" for n in range(1, 6) for part in (1, 3, 5)] * 8
    rows = "".join(f"{cell};{n}.5\n" for n, cell in enumerate(cells))
    (tmp_path / "t.csv").write_text(f"a;b\n{rows}")
    [note] = import_table(tmp_path / "t.csv", tmp_path / "data", "a").notes
    assert note.text == "the label 'a' is treated as classes: '1 1/4' is in an unrecognized format"


def test_detection_limits_raise_a_single_question(tmp_path: Path) -> None:
    cells = [f"<0.0{n % 8 + 1}" if n % 3 else f"{n / 10}" for n in range(40)]
    for label in "ab":
        with pytest.raises(AmbiguousTableError, match=r"'<0\.02' among numbers") as caught:
            taken(tmp_path, cells, label)
        assert len(caught.value.questions) == 1
    assert taken(tmp_path, cells, "b", limits="value")[:4] == pytest.approx([0, 0.02, 0.03, 0.3])
    assert taken(tmp_path, cells, limits="missing")[:2] == pytest.approx([0, 0.3])
    with pytest.raises(AmbiguousTableError, match="looks like a regression target"):
        taken(tmp_path, cells, limits="words")


def asked(folder: Path, text: str, **said: Any) -> list[Any]:
    """Return the questions about a table."""
    (folder / "t.csv").write_text(text)
    with pytest.raises(AmbiguousTableError) as caught:
        import_table(folder / "t.csv", folder / "data", "k", ReadOptions(**said))
    return list(caught.value.questions)


def test_text_in_several_numeric_columns_raises_a_single_question(tmp_path: Path) -> None:
    rows = [f"{n},{n / 7:.2f},{n % 2}\n" for n in range(1500)]
    rows[3], rows[8], rows[1400] = "ERR,1.5,0\n", "7,offline,1\n", "late,1.5,1\n"
    text = "a,b,k\n" + "".join(rows)
    [question] = asked(tmp_path, text)
    assert question.text == "columns 'a', 'b' hold numbers, but also 'ERR', 'late', 'offline'"
    assert question.options == (
        "--missing 'ERR' --missing 'late' --missing 'offline'",
        "--words 'a' --words 'b'",
        "--leave-out 'a' --leave-out 'b'",
    )
    missing = frozenset(["ERR", "late", "offline"])
    assert import_table(tmp_path / "t.csv", tmp_path / "d", "k", ReadOptions(missing=missing)).rows


def test_frequent_status_words_among_numbers_suggest_the_missing_option(tmp_path: Path) -> None:
    rows = [f"{['off', 'unknown', n / 7][n % 3]},{n % 2}\n" for n in range(300)]
    for text in ("a,k\n" + "".join(rows), "k,a\n" + "".join(rows)):
        [question] = asked(tmp_path, text)
        assert question.options[0] == "--missing 'off' --missing 'unknown'"


def test_words_option_reads_numeric_codes_as_categories(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("a,k\n" + "01,12345678901234561\n10,12345678901234562\n" * 3)
    with pytest.raises(AmbiguousTableError, match="more than 15 digits; answer with --words 'k'"):
        import_table(tmp_path / "t.csv", tmp_path / "d", "k")
    words = ReadOptions(words=frozenset("ak"))
    done = import_table(tmp_path / "t.csv", tmp_path / "d", "k", words)
    assert [*done.features[0].words] == ["01", "10"]
    assert [*done.label.classes] == ["12345678901234561", "12345678901234562"]


def test_many_distinct_invalid_cells_suggest_others_missing(tmp_path: Path) -> None:
    rows = [f"{n},{n} kg,2026-01-{n % 28 + 1:02},{n % 2}\n" for n in range(100)]
    rows[10:20] = [f"error {n},see {n},day {n},{n % 2}\n" for n in range(10)]
    questions = asked(tmp_path, "a,b,d,k\n" + "".join(rows))
    assert {question.options[0] for question in questions} == {"--others-missing"}
    done = import_table(tmp_path / "t.csv", tmp_path / "d", "k", ReadOptions(others_missing=True))
    assert [(each.kind, each.unit, each.missing) for each in done.features] == [
        ("number", "", 10),
        ("number", "kg", 10),
        ("date", "", 10),
    ]
