"""Longitudinal data: the columns that identify a visit, and once-only forms (rule DICT-017)."""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, Protocol

from roost.tables.public_columns import DataDictionary, PublicColumn

_EVENT: Final = PublicColumn("redcap_event_name", "words", heading="Event Name")
_INSTRUMENT: Final = PublicColumn("redcap_repeat_instrument", "words", heading="Repeat Instrument")
_INSTANCE: Final = PublicColumn(
    "redcap_repeat_instance", "number", integer=True, heading="Repeat Instance"
)
_ARM: Final = re.compile(r"_arm_\d+$| \(Arm \d+:.*")


def visit_columns(dictionary: DataDictionary) -> dict[str, PublicColumn]:
    """Return the columns that can identify a visit. Without categories, any name is accepted."""
    declared = {column.name: column for column in dictionary.columns}
    columns = [declared[name] for name in dictionary.visit]
    if dictionary.is_redcap:
        columns += [declared.get(c.name, c) for c in (_EVENT, _INSTRUMENT, _INSTANCE)]
    return {c.name: replace(c, kind="words") if c.kind == "text" else c for c in columns}


def importable_columns(dictionary: DataDictionary) -> dict[str, PublicColumn]:
    """Return the columns that a conforming table can store, by name."""
    return {c.name: c for c in dictionary.columns if c.kind != "text"} | visit_columns(dictionary)


def expand_forms(dictionary: DataDictionary, names: Iterable[str]) -> tuple[str, ...]:
    """Replace each form's name in a list with the names of its columns."""
    groups = ([c.name for c in dictionary.columns if c.form == name] or [name] for name in names)
    return tuple(dict.fromkeys(name for group in groups for name in group))


class EarlierVisits(Protocol):
    """The stored rows of the table to which an export is appended.

    Attributes:
        omitted: After `match`, the stored rows of the export's people that the export lacks.
    """

    omitted: list[dict[str, str]]

    def match(
        self, rows: Iterable[Mapping[str, str]], key: Sequence[str], once: Sequence[str]
    ) -> None:
        """Receive the export's converted rows, its key and its once-only columns."""

    def exclude(self, row: Mapping[str, str]) -> None:
        """Receive a row that is not eligible."""


class PersonValues:
    """Each person's values in the columns that may be recorded only once."""

    def __init__(self, columns: Iterable[PublicColumn]) -> None:
        self._forms = {column.name: column.form for column in columns}
        self._values: dict[str, dict[str, str | None]] = defaultdict(dict)
        self._events: dict[str, set[tuple[str, bool]]] = defaultdict(set)
        self._all_events: set[tuple[str, bool]] = set()
        self._varying: set[str] = set()

    def add(self, person: str, row: Mapping[str, str]) -> None:
        """Record one of a person's converted rows."""
        event = _ARM.sub("", row.get(_EVENT.name, "")), row.get(_INSTANCE.name, "")[:1].isdigit()
        self._all_events.add(event)
        values = self._values[person]
        for name, form in self._forms.items():
            if value := row[name]:
                self._events[form].add(event)
                if values.setdefault(name, value) != value:
                    values[name] = None
                    self._varying.add(form)

    def get(self, person: str, name: str) -> str | None:
        """Return a person's value; empty if there is none, and None if their rows disagree."""
        return self._values.get(person, {}).get(name, "")

    def frequency(self, form: str) -> str | None:
        """Return `once` or `repeated`; None if the form is empty or the export has one event."""
        events = self._events[form]
        if len(events) > 1 or form in self._varying or any(repeats for _, repeats in events):
            return "repeated"
        return "once" if events and len(self._all_events) > 1 else None
