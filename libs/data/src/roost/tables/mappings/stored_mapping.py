"""The file `DATASET.mapping.json`, which records how a dataset is read (rule DICT-013)."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import asdict, dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any, Final, Self, get_args

from roost.tables import folder as files
from roost.tables.diagnostics import TableError
from roost.tables.files.layout_detection import SEPARATORS
from roost.tables.inference.reader import BOUND_POLICIES, MISSING_ID_POLICIES
from roost.tables.parsing.columns import ColumnKind
from roost.tables.parsing.dates import DATE_ORDERS, DateOrder

OPTIONS: Final[dict[str, Any]] = {
    "sheet": str,
    "encoding": str,
    "separator": (*SEPARATORS, *SEPARATORS.values()),
    "header": bool,
    "header_row": int,
    "decimal": (".", ","),
    "dates": DATE_ORDERS,
    "century": list,
    "footnotes": ("skip", "keep"),
    "missing": list,
    "not_missing": list,
    "others_missing": bool,
    "drop_marks": bool,
    "limits": BOUND_POLICIES,
    "words": list,
    "exact_words": bool,
    "label": str,
    "predict": ("classes", "number"),
    "analysis_only": list,
    "leave_out": list,
    "missing_ids": MISSING_ID_POLICIES,
    "keep_totals": bool,
    "value_labels": dict,
    "time_column": str,
    "source_column": str,
    "text": str,
}
"""The import options that a mapping stores, each with its type or its choices."""
SAMPLES_KEY: Final = "samples"
"""The key of the sample declaration, which `roost.tables.collecting` reads and imports preserve."""
FORM_FREQUENCIES: Final = ("once", "repeated")
_APPEND_SETTINGS: Final = {"key": list, "max_rows": int, "max_age_s": int, "time_column": str}
_TYPE_NAMES: Final = {
    str: "text in quotes",
    bool: "true or false",
    int: "an integer",
    list: "a list of texts in quotes",
    dict: "an object",
}


@dataclass
class ColumnMapping:
    """The rules that produce one dictionary column.

    Attributes:
        source: The column's name in the file.
        definition: The digest of the dictionary column for which the rules were confirmed.
        recodes: The dictionary's value for each value in the file; empty means missing.
        conversions: The factor and offset for each unit in the file; "" is an unstated unit.
        dates: The first field of a date such as 03/04/2026; None if there was no such date.
    """

    source: str
    definition: str
    recodes: dict[str, str] = field(default_factory=dict)
    conversions: dict[str, Sequence[float]] = field(default_factory=dict)
    dates: DateOrder | None = None


@dataclass
class TableMapping:
    """The rules for reading one dataset. Earlier releases read only the first three fields.

    Attributes:
        columns: The rules by dictionary column.
        left_out: The dictionary columns that the owner withholds or lacks.
        id: The column that identifies people; empty if there is none.
        options: The given or detected values of `OPTIONS`; None is undecided.
        types: The type of each column of the file, if there is no dictionary.
        units: The units that the file states for these columns.
        reference: The dictionary's `NAME@VERSION`, or `file`; empty if there is no dictionary.
        dictionary: Its Table Schema; empty if there is none or an earlier release imported it.
        kind: The kind of dataset: `table`, `series` or `text`.
        checksum: The digest of the options and types as Roost saved them.
        forms: `once` for each REDCap form that applies to all of a person's rows, or `repeated`.
        outliers: The columns in which the owner accepts values outside REDCap's range.
        append: The key and the limits for appended rows.
    """

    columns: dict[str, ColumnMapping] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)
    id: str = ""
    options: dict[str, Any] = field(default_factory=dict)
    types: dict[str, ColumnKind] = field(default_factory=dict)
    units: dict[str, str] = field(default_factory=dict)
    reference: str = ""
    dictionary: dict[str, Any] = field(default_factory=dict)
    kind: str = "table"
    checksum: str = ""
    forms: dict[str, str] = field(default_factory=dict)
    outliers: list[str] = field(default_factory=list)
    append: dict[str, Any] = field(default_factory=dict)

    @property
    def headings(self) -> set[str]:
        """The known column names of the dataset's files."""
        return {c.source for c in self.columns.values()} if self.reference else set(self.types)

    @property
    def is_edited(self) -> bool:
        """Whether the owner has changed an option or a type since the last import."""
        return self.checksum not in ("", self._digest())

    def without_dictionary(self) -> "TableMapping":
        """Return the part of this mapping that applies to an import without its dictionary."""
        if not self.reference:
            return self
        sources = {name: rules.source for name, rules in self.columns.items()}
        names = self.options.get("analysis_only") or ()
        # A later file may use either the dictionary's name or the earlier file's heading.
        analyzed = sorted({*names, *(sources.get(name, name) for name in names)})
        roles = {"analysis_only": analyzed, "leave_out": self.left_out}
        return TableMapping(id=sources.get(self.id, ""), options=roles)

    def _digest(self) -> str:
        text = json.dumps([self.options, self.types], sort_keys=True)
        return sha256(text.encode()).hexdigest()[:12]

    @classmethod
    def load(cls, file: Path) -> Self:
        """Read a stored mapping, or return an empty one if there is none.

        Raises:
            TableError: If the file is invalid or comes from a newer release.
        """
        try:
            return cls._from_json(json.loads(file.read_bytes()))
        except FileNotFoundError:
            return cls()
        except (ValueError, TypeError, AttributeError, RecursionError) as error:
            raise TableError(
                f"cannot read the mapping {file}: {error}; correct it, or delete it to answer the "
                "questions again, and then repeat any --leave-out, --analysis-only and --id"
            ) from error

    @classmethod
    def _from_json(cls, stored: Any) -> Self:
        _check_value("its content", stored, dict)
        is_declaration = stored.pop(SAMPLES_KEY, None) is not None
        _check_value('"v"', stored.pop("v", 1 if is_declaration else None), (1,))
        defaults = asdict(cls())
        for key, value in stored.items():
            _check_value("a key", key, tuple(defaults))
            _check_value(f'"{key}"', value, type(defaults[key]))
        columns = {n: ColumnMapping(**rules) for n, rules in stored.pop("columns", {}).items()}
        mapping = cls(columns, **stored)
        for entry in mapping._entries():
            _check_value(*entry)
        return mapping

    def _entries(self) -> Iterator[tuple[str, object, Any]]:
        """Yield the description, value and expected form of each nested entry."""
        for key, value in self.options.items():
            yield "an option", key, tuple(OPTIONS)
            if value is not None:
                yield f'"{key}"', value, OPTIONS[key]
        for key, value in self.append.items():
            yield 'a key of "append"', key, tuple(_APPEND_SETTINGS)
            yield f'"{key}"', value, _APPEND_SETTINGS[key]
        for name, kind in self.types.items():
            yield f"the type of {name!r}", kind, get_args(ColumnKind)
        for name, frequency in self.forms.items():
            yield f"the form {name!r}", frequency, FORM_FREQUENCIES
        for name, unit in self.units.items():
            yield f"the unit of {name!r}", unit, str
        for name, rules in self.columns.items():
            yield f"the source of {name!r}", rules.source, str
            yield f"the dates of {name!r}", rules.dates, (None, *DATE_ORDERS)
            yield from ((f"a code of {name!r}", new, str) for new in rules.recodes.values())
            for pair in rules.conversions.values():
                if not isinstance(pair, list) or [type(n) in (int, float) for n in pair] != [1, 1]:
                    raise ValueError(f"a conversion of {name!r} must be [FACTOR, OFFSET]")

    def save(self, file: Path, staging: Path) -> None:
        """Store the mapping atomically, by way of a directory on the same file system."""
        staged = staging / file.name
        staged.touch(mode=0o600)
        content: dict[str, Any] = {"v": 1}
        with suppress(FileNotFoundError, ValueError, LookupError, TypeError, RecursionError):
            content[SAMPLES_KEY] = json.loads(file.read_bytes())[SAMPLES_KEY]
        files.write_json(staged, content | asdict(self) | {"checksum": self._digest()})
        files.install_file(staged, file)


def _check_value(subject: str, value: Any, expected: Any) -> None:
    if isinstance(expected, tuple):
        is_valid, form = value in expected, f"one of {', '.join(map(json.dumps, expected))}"
    else:
        items = value if isinstance(value, list) else ()
        is_valid = type(value) is expected and all(isinstance(item, str) for item in items)
        form = _TYPE_NAMES[expected]
    if not is_valid:
        raise ValueError(f"{subject} must be {form}, got {json.dumps(value):.80}")


def mapping_file(folder: Path) -> Path:
    """Return the path of a dataset's mapping, which is outside the folder that programs read."""
    folder = folder.absolute()
    return folder.with_name(f"{folder.name}.mapping.json")


# Stored: 0.3.0, for the mapping that is derived from the description.
def load_mapping(folder: Path) -> TableMapping:
    """Return a dataset's mapping, which is empty if there is no such dataset.

    For a table of an earlier release, the types, units and roles come from its description.

    Raises:
        TableError: If the mapping's file is invalid.
    """
    mapping = TableMapping.load(mapping_file(folder))
    if not mapping.options:
        with suppress(ValueError, KeyError, TypeError, AttributeError):  # A damaged table has none.
            _recover_from_table(mapping, folder)
    return mapping


def save_mapping(mapping: TableMapping, folder: Path) -> None:
    """Store a dataset's mapping atomically."""
    with files.staging_directory(folder) as staging:
        mapping.save(mapping_file(folder), Path(staging))


def copy_mapping(source: Path, folder: Path) -> None:
    """Give a dataset the mapping of the one in the folder `source`."""
    save_mapping(load_mapping(source), folder)


def load_for_import(
    folder: Path, kind: str = "table", *, reset: bool
) -> tuple[TableMapping, TableMapping]:
    """Return the mapping that an import follows, and the one of the dataset that it replaces.

    With `reset`, the first is empty, and an invalid file is no error. Both are empty if the
    dataset has another `kind`.
    """
    previous = TableMapping()
    with suppress(TableError) if reset else nullcontext():
        previous = load_mapping(folder)
    previous = previous if previous.kind == kind else TableMapping()
    return TableMapping() if reset else previous, previous


def _read_description(file: Path) -> Mapping[str, Any]:
    return dict(json.loads(file.read_bytes())) if file.is_file() else {}


def _recover_from_table(mapping: TableMapping, folder: Path) -> None:
    table = _read_description(folder / files.DESCRIPTION)
    analyzed = _read_description(folder / files.ANALYSIS).get("columns", [])
    columns = [*table.get("inputs", []), *analyzed]
    if table:
        label, empty = table["output"], table.get("empty", [])
        trained = {label["name"], *empty, *(column["name"] for column in table["inputs"])}
        mapping.options = {
            "label": label["name"],
            "predict": label["kind"],
            "analysis_only": [c["name"] for c in analyzed if c["name"] not in trained],
        }
        # These files do not record the type of the label's cells.
        columns = [*({"name": n, "kind": "empty"} for n in (label["name"], *empty)), *columns]
    if (folder / files.TAG).is_file():
        mapping.reference = (folder / files.TAG).read_text("utf-8").partition(" ")[0]
    else:
        mapping.types = {column["name"]: column["kind"] for column in columns}
        mapping.units = {column["name"]: column["unit"] for column in columns if "unit" in column}
