"""REDCap's checkboxes, which have a column per choice and per missing data code (DICT-002)."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Final

from roost.tables.diagnostics import ImportNote
from roost.tables.dictionary.column_mapper import ColumnMapper
from roost.tables.dictionary.redcap import choice_suffix
from roost.tables.public_columns import DataDictionary

_CHOICE: Final = re.compile(r"(.+?)(?:___| \(choice=)(.+)")
_CHECKED: Final = frozenset({"1", "1.0", "checked", "true", "yes"})


class UnansweredCheckboxes:
    """The columns of an export, such as `symptom___unk`, that mark a checkbox as unanswered."""

    def __init__(
        self, headings: Sequence[str], mappers: Mapping[int, ColumnMapper], study: DataDictionary
    ) -> None:
        groups: dict[str, list[ColumnMapper]] = defaultdict(list)
        for mapper in mappers.values():
            if mapper.column.kind == "yes/no" and (match := _CHOICE.match(mapper.rules.source)):
                groups[match[1]].append(mapper)
        declared = {name for column in study.columns for name in (column.name, column.heading)}
        self._headings = headings
        self._markers: dict[int, tuple[str, list[str]]] = {}
        self._unexplained: dict[int, str] = {}
        for at, heading in enumerate(headings):
            match = _CHOICE.match(heading)
            if match and match[1] in groups and at not in mappers and heading not in declared:
                code = match[2].removesuffix(")")
                names = [m.column.name for m in groups[match[1]] if _means_missing(code, m)]
                self._markers[at] = code, names

    def missing_columns(self, row: Sequence[str]) -> Iterator[str]:
        """Yield the choices that are unknown in a row, although the export has them unchecked."""
        for at, (code, names) in self._markers.items():
            if row[at].strip().lower() in _CHECKED:
                yield from names
                if not names:
                    self._unexplained[at] = code

    def notes(self) -> Iterator[ImportNote]:
        """Yield a warning for each checked column that is neither a choice nor a missing code."""
        for at, code in self._unexplained.items():
            yield ImportNote.warning(
                f"{self._headings[at]} is not a choice in the dictionary, so its rows "
                f"count as answered; if it is a missing data code, add --missing {quote(code)}"
            )


def _means_missing(code: str, mapper: ColumnMapper) -> bool:
    recoded = (old for old, new in mapper.rules.recodes.items() if not new)
    return choice_suffix(code) in map(choice_suffix, (*mapper.column.missing, *recoded))
