"""The output of `roost data import` for a table."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Final

from roost.cli.options import CommandContext
from roost.client.formatting.column_values import format_category_counts, format_column_values
from roost.tables import Column, ImportedTable, StoredTable
from roost.tables.schemas.schema import MIN_CATEGORY_ROWS
from roost.wire.quantities import format_count

_MAX_LINES: Final = 15
_POLICY_LINES: Final = 8
"""The lines that an import with a dictionary needs for the policy and the conformance tag."""
_ALWAYS_LISTED: Final = 5
_MAX_NAMES: Final = 8


def report_import(
    call: CommandContext,
    table: StoredTable,
    location: Mapping[str, object],
    *,
    is_replacement: bool,
    all_columns: bool = False,
    next_step: str = "",
) -> None:
    """Print a table's columns, its size and all findings.

    Args:
        call: The command's context.
        table: The result of the import.
        location: The proplet, mount and folder that received it.
        is_replacement: Whether the mount existed before.
        all_columns: Whether to list each column even if there are many.
        next_step: A last line for people; empty if there is none.
    """
    label = table.label if isinstance(table, ImportedTable) else None
    summary = {
        **location,
        "samples": table.rows,
        "features": len(table.features),
        # The number of outputs of a model that identifies classes only by index.
        "classes": label and label.outputs,
        "columns": table.describe_features(),
        "label": label and label.description(),
        "analysis_only": [column.name for column in table.analysis_only],
        "analysis_rows": table.analysis_rows,
        "people": table.people,
        "snapshot": table.snapshot,
        "lines": table.lines and asdict(table.lines),
        "left_out": table.left_out,
        "category_names": _list_public_names(table),
        "notes": [str(note) for note in table.notes],
    }
    notes = list(_notes(table, is_replacement=is_replacement, as_json=call.out.as_json))
    if not call.out.as_json:
        notes += [next_step] if next_step else []
        rows = list(_column_rows(table))
        other_lines = 3 + len(notes) + _POLICY_LINES * table.features[0].is_public
        if not all_columns and len(rows) > max(_ALWAYS_LISTED, _MAX_LINES - other_lines):
            rows = list(_group_by_type(rows))
        call.out.table(("column", "type", "values"), rows, empty="")
    purpose = "" if label else ", for statistics only (no label)"
    call.out.result(summary, f"{_describe_size(table)} are in {location['folder']}{purpose}")
    for note in notes:
        call.out.note(note)


def _group_by_type(rows: Sequence[dict[str, object]]) -> Iterator[dict[str, object]]:
    """Replace the rows of columns that share a type and a role with one row that names them."""
    groups: dict[str, list[dict[str, object]]] = {}
    for row in rows:
        groups.setdefault(str(row.get("group", row["type"])), []).append(row)
    for kind, group in groups.items():
        names = ", ".join(str(row["column"]) for row in group[:_MAX_NAMES])
        names += ", …" * (len(group) > _MAX_NAMES)
        summary: dict[str, object] = {"column": f"({len(group)} columns)", "type": kind}
        yield group[0] if len(group) == 1 else summary | {"values": names}


def _notes(table: StoredTable, *, is_replacement: bool, as_json: bool) -> Iterator[str]:
    names_by_reason: dict[str, list[str]] = {}
    for name, reason in table.left_out.items():
        names_by_reason.setdefault(reason, []).append(name)
    for reason, names in names_by_reason.items():
        yield f"left out: {', '.join(names)}: {reason}"
    yield from map(str, table.notes)
    if table.people is not None:
        people = "1 person" if table.people == 1 else f"{table.people} people"
        earlier = ". Epsilon that was spent before on a table without --id holds only per row"
        yield (
            f"the rows belong to {people}; validation splits, thresholds and epsilon apply per "
            f"person{earlier if is_replacement else ''}"
        )
    columns_by_names: dict[tuple[str, ...], list[str]] = {}
    for column, names in _list_public_names(table).items():
        columns_by_names.setdefault(tuple(names), []).append(column)
    if columns_by_names and not as_json:
        listed = "; ".join(
            f"{', '.join(map(repr, names))} in {', '.join(columns)}"
            for names, columns in columns_by_names.items()
        )
        yield (
            f"these category names can leave the device, because at least {MIN_CATEGORY_ROWS} "
            f"rows have each: {listed}"
        )


def _list_public_names(table: StoredTable) -> dict[str, list[str]]:
    """Return the category names that can leave the device, by column (TABLE-011).

    A dictionary's categories are omitted, because the server already has them.
    """
    label = [table.label.column] if isinstance(table, ImportedTable) else []
    names = {
        column.name: sorted(name for name, n in column.words.items() if n >= MIN_CATEGORY_ROWS)
        for column in (*table.features, *table.analysis_only, *label)
        if column.kind == "words" and not column.is_public
    }
    return {column: common for column, common in names.items() if common}


def _describe_size(table: StoredTable) -> str:
    if not isinstance(table, ImportedTable):
        return f"{table.rows} rows with {format_count(len(table.features), 'column')}"
    features = "1 feature" if len(table.features) == 1 else f"{len(table.features)} features"
    count = len(table.label.classes)
    target = {0: "a number to predict", 1: "1 class"}.get(count, f"{count} classes")
    return f"{table.rows} samples with {features} and {target}"


def _column_rows(table: StoredTable) -> Iterator[dict[str, object]]:
    for columns, role in ((table.features, ""), (table.analysis_only, " (analysis only)")):
        for column in columns:
            yield {
                "column": column.name,
                "type": _describe_kind(column) + role,
                "group": _describe_kind(column).partition(",")[0] + role,
                "values": format_column_values(column),
            }
    if isinstance(table, ImportedTable):
        label = table.label
        values = format_category_counts({name: rows for name, (_, rows) in label.classes.items()})
        yield {
            "column": label.column.name,
            "type": "label",
            "values": values or format_column_values(label.column),
        }


def _describe_kind(column: Column) -> str:
    kind = "categorical" if column.kind == "words" else column.kind
    return f"{kind}, {column.unit}" if column.unit else kind
