"""Columns that identify people are dropped or reported, and so is their effect on validation."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.tables.test_files import import_content

FIRST = ["Ilka", "Joren", "Mavi", "Odo", "Pia", "Runa"]
PEOPLE = [f"{first} {last}" for last in ("Varn", "Quell", "Teske", "Ulm") for first in FIRST]


def table(name: str, values: Sequence[object], visits: int = 1) -> str:
    """Return a table with `visits` rows for each value of the column `name`."""
    rows = (f"{value},{n % 5}.5,{n % 2}\n" for n, value in enumerate([*values] * visits))
    return f"{name},dose,k\n" + "".join(rows)


@pytest.mark.parametrize(
    ("name", "values", "visits"),
    [
        ("patient_name", PEOPLE, 3),
        ("Full Name", PEOPLE[:4], 1),
        ("name", PEOPLE[:6], 40),
        ("address", ["Elm Street", "Oak Lane", "Mill Road"], 10),
        ("Nachname", FIRST, 10),
        ("pt_name", FIRST, 10),
        ("name_first", FIRST, 10),
        ("LNAME", FIRST, 10),
        ("Name des Patienten", FIRST, 10),
        ("guardian", PEOPLE[:6], 10),
        ("customerId", [f"C{n:04}" for n in range(12)], 8),
        ("contact", [f"{name}@example.org" for name in FIRST], 9),
        ("reach", [f"+1 (555) 010-00{n}" for n in range(10, 16)], 9),
    ],
)
def test_personal_identifiers_are_dropped_unless_listed_in_words(
    tmp_path: Path, name: str, values: list[str], visits: int
) -> None:
    done = import_content(tmp_path, table(name, values, visits), "k")
    assert f"--words {name!r}" in done.left_out[name]
    assert values[0] not in (tmp_path / "data" / "table.json").read_text()
    kept = import_content(tmp_path, table(name, values, visits), "k", words=frozenset([name]))
    assert any(name in note.text and "leave the device" in note.text for note in kept.notes)


@pytest.mark.parametrize(
    ("name", "values", "visits"),
    [
        ("doctor", FIRST, 10),
        ("remark", [*FIRST, "pia@example.org"], 10),
        ("name", FIRST, 10),
        ("Proband", FIRST, 10),
        ("患者", FIRST, 10),
        ("device_id", ["a", "b", "c"], 10),
    ],
)
def test_possible_identifiers_get_a_warning(
    tmp_path: Path, name: str, values: list[str], visits: int
) -> None:
    """They may also be ordinary categories, so they are kept."""
    done = import_content(tmp_path, table(name, values, visits), "k")
    [note] = [note for note in done.notes if "leave the device" in note.text]
    assert note.option == f"--leave-out {name!r}"


@pytest.mark.parametrize(
    ("name", "values", "visits"),
    [
        ("arm", ["Placebo", "Xanomeline High Dose", "Xanomeline Low Dose"], 30),
        ("state", [f"State{n}" for n in range(50)], 20),
        ("lot", [f"P{n:03}" for n in range(12)], 6),
        ("address", [3, 11, 7, 20], 10),
    ],
)
def test_the_shape_of_ordinary_values_draws_no_advice(
    tmp_path: Path, name: str, values: list[object], visits: int
) -> None:
    done = import_content(tmp_path, table(name, values, visits), "k")
    assert (done.left_out, done.notes) == ({}, ())


def test_a_label_of_names_gets_a_warning(tmp_path: Path) -> None:
    """Classes are part of the model."""
    done = import_content(tmp_path, table("surname", FIRST, 5), "surname")
    assert any("leave the device" in note.text for note in done.notes)


@pytest.mark.parametrize("name", ["colour", "patient_group", "drug_name", "valid"])
def test_ordinary_categories_are_kept_without_a_warning(tmp_path: Path, name: str) -> None:
    """A header that only mentions a person or a name is not enough."""
    done = import_content(tmp_path, table(name, ["red", "green", "blue"], 10), "k")
    assert (done.left_out, done.notes) == ({}, ())


@pytest.mark.parametrize("name", ["email", "phone", "address"])
def test_yes_no_column_with_a_personal_header_is_kept(tmp_path: Path, name: str) -> None:
    assert not import_content(tmp_path, table(name, ["Yes", "No", "Unknown"], 10), "k").left_out


@pytest.mark.parametrize(
    ("name", "values", "leave_out"),
    [
        ("patient", [f"N{n:05}" for n in range(1200)], ()),
        ("pseudo", [f"N{n:05}" for n in range(1200)], ()),
        ("who", PEOPLE, ()),
        ("subject_id", range(100, 130), ()),
        ("subject_id", range(100, 130), ("subject_id",)),
    ],
)
def test_repeated_identifiers_get_a_note_about_validation(
    tmp_path: Path, name: str, values: Sequence[object], leave_out: tuple[str, ...]
) -> None:
    for repeated in (0, 2):
        text = table(name, [*values, *values[-2:][:repeated]])
        done = import_content(tmp_path, text, "k", leave_out=frozenset(leave_out))
        notes = [note.text for note in done.notes if "optimistic" in note.text]
        assert [repr(name) in text for text in notes] == [True] * bool(repeated)


def test_unlabeled_rows_do_not_count_as_repeats(tmp_path: Path) -> None:
    rows = "".join(f"{n}7,1.5,\n{n}7,2.5,{n % 2}\n" for n in range(9))
    assert "optimistic" not in str(import_content(tmp_path, "record_id,dose,k\n" + rows, "k").notes)
