"""Converting REDCap's data dictionary CSV to a Table Schema (rule DICT-002)."""

import html
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from roost.tables.diagnostics import TableError
from roost.tables.dictionary.table_schema import (
    FORM_KEY,
    HEADING_KEY,
    NOTE_KEY,
    REDCAP_KEY,
    parse_table_schema,
)
from roost.tables.dictionary.units import is_known_unit, unit_in_brackets
from roost.tables.files.layout_detection import split_rows
from roost.wire.notes import Note, NoteCallback

_HEADERS: Final = {
    "name": ("variablefieldname", "fieldname"),
    "form": ("formname",),
    "type": ("fieldtype",),
    "label": ("fieldlabel",),
    "choices": ("choicescalculationsorsliderlabels", "selectchoicesorcalculations"),
    "note": ("fieldnote",),
    "validation": ("textvalidationtypeorshowslidernumber",),
    "minimum": ("textvalidationmin",),
    "maximum": ("textvalidationmax",),
    "identifier": ("identifier",),
}
"""The letters of each heading, in the downloaded file and in the API's export."""
_KEYS: Final = {heading: key for key, headings in _HEADERS.items() for heading in headings}
_TYPES: Final = {"yesno": "boolean", "truefalse": "boolean", "calc": "number", "slider": "number"}
_TEXT_TYPES: Final = ("text", "notes", "file", "sql")
_VALIDATION: Final = re.compile(r"integer|number|date|time(?!_mm_ss)")
_ATTRIBUTES: Final = r"(?:\s+[\w-]+\s*=[^<>]*|\s*/?)>"
_BLOCK_TAG: Final = re.compile(
    rf"(?i)</?(?:br|center|div|h[1-6r]|li|[ou]l|p|t[dhr]|table|tbody){_ATTRIBUTES}"
)
_INLINE_TAG: Final = re.compile(
    rf"(?i)</?(?:[abisu]|big|em|font|img|label|small|span|strong|su[bp]){_ATTRIBUTES}"
)
_ENTITY: Final = re.compile(r"&#?\w{1,10};")


def convert_redcap(text: str, warn: NoteCallback) -> dict[str, Any]:
    """Return the Table Schema of a REDCap dictionary, whose first field is the record id.

    Raises:
        TableError: If the text is not such a dictionary.
    """
    rows = list(_read_rows(text))
    if not rows:
        raise TableError("the dictionary has no fields")
    fields: list[dict[str, Any]] = [{"name": rows[0]["name"], HEADING_KEY: rows[0]["label"]}]
    for row in rows[1:]:
        if row["identifier"].lower() in ("y", "yes", "true", "1"):
            warn(f"{row['name']} is left out, because REDCap marks it as an identifier")
        elif row["type"].lower() != "descriptive":
            try:
                converted = _convert_field(row, warn)
                parse_table_schema({"fields": converted})
            except TableError as error:
                warn(Note.warning(f"{row['name']} is left out: {error}"))
            else:
                fields += [field | {FORM_KEY: row["form"]} for field in converted]
    return {"fields": fields, "primaryKey": rows[0]["name"], REDCAP_KEY: True}


def choice_suffix(code: str) -> str:
    """Return a checkbox's code as it appears at the end of a column name."""
    return re.sub("[^a-z0-9]", "_", code.lower())


def _strip_html(text: str) -> str:
    """Remove formatting tags, but not comparisons such as `<5 or >10`."""
    text = _INLINE_TAG.sub("", _BLOCK_TAG.sub(" ", text))
    return _ENTITY.sub(lambda entity: html.unescape(entity[0]), text).strip()


def _clean_row(cells: Mapping[str, str]) -> dict[str, str]:
    """Return every property of a field as plain text. R writes an empty cell as NA."""
    row = {key: cells.get(key, "") for key in _HEADERS}
    row |= {key: "" for key in ("choices", "note", "minimum", "maximum") if row[key] == "NA"}
    return row | {key: _strip_html(row[key]) for key in ("label", "note")}


def _read_rows(text: str) -> Iterator[dict[str, str]]:
    for separator in ",;\t|":
        rows = iter(split_rows(text, separator))
        for header in rows:
            keys = [_KEYS.get(re.sub("[^a-z]", "", cell.lower()), "") for cell in header]
            if _HEADERS.keys() - {"form"} <= set(keys):
                for row in rows:
                    if row != header and any(cells := [cell.strip() for cell in row]):
                        yield _clean_row(dict(zip(keys, cells, strict=False)))
                return
    raise TableError(
        "expected a Frictionless Table Schema (JSON or YAML), or REDCap's data dictionary (CSV) "
        "with its columns from 'Variable / Field Name' to 'Identifier?'"
    )


def _choices(row: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    if not row["choices"]:
        raise TableError("it has no choices")
    for choice in re.split(r"[|\n][|\s]*", row["choices"].strip("| ")):
        code, comma, label = choice.partition(",")
        if choice and "," not in row["choices"]:  # Older projects omit codes that equal labels.
            label = code
        elif not comma:
            raise TableError(f"a choice must be 'CODE, LABEL': {choice!r}")
        yield code.strip(), _strip_html(label)


def _convert_field(row: Mapping[str, str], warn: NoteCallback) -> list[dict[str, Any]]:
    name, kind = row["name"], row["type"].lower()
    field: dict[str, Any] = {"name": name, "title": row["label"]}
    if kind == "checkbox":  # An export has one column for each choice.
        return [
            {"name": f"{name}___{choice_suffix(code)}", "title": label,
             HEADING_KEY: f"{row['label']} (choice={label})",
             "type": "boolean", "trueValues": ["1", "Checked"], "falseValues": ["0", "Unchecked"]}
            for code, label in _choices(row)
        ]  # fmt: skip
    if kind in ("radio", "dropdown"):
        return [field | {"categories": [{"value": c, "label": text} for c, text in _choices(row)]}]
    if kind not in (*_TYPES, *_TEXT_TYPES):
        raise TableError(f"it has the unknown field type {row['type']!r}")
    validation = _VALIDATION.match(row["validation"].lower())
    field["type"] = _TYPES.get(kind, validation[0] if validation else "string")
    units = (row["note"], unit_in_brackets(row["label"]))
    field["unit"] = next(filter(is_known_unit, units), "")
    if field["type"] in ("number", "integer") and not field["unit"]:
        field[NOTE_KEY] = row["note"]
    field["constraints"] = {}
    for key in ("minimum", "maximum"):
        if not row[key]:
            continue
        limit = row[key].replace(",", ".") if "comma" in row["validation"] else row[key]
        limited = field | {"constraints": field["constraints"] | {key: limit}}
        try:
            parse_table_schema({"fields": [limited]})
        except TableError:  # REDCap also allows `today` and references to other fields.
            warn(f"{name}: the {key} {row[key]!r} is not checked")
        else:
            field = limited
    return [field]
