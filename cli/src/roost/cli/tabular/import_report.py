"""The output of `roost data import` for a table."""

from collections.abc import Iterator, Mapping
from dataclasses import asdict

from roost.cli.options import CommandContext
from roost.client.formatting.column_values import format_category_counts, format_column_values
from roost.client.formatting.quantities import format_count
from roost.tables import Column, ImportedTable, StoredTable
from roost.tables.importing.preview import likeliest_label


def report_import(
    call: CommandContext,
    table: StoredTable,
    location: Mapping[str, object],
    *,
    is_replacement: bool,
) -> None:
    """Print a table's columns, its size and all findings.

    Args:
        call: The command's context.
        table: The result of the import.
        location: The proplet, mount and folder that received it.
        is_replacement: Whether the mount existed before.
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
        "notes": [str(note) for note in table.notes],
    }
    if not call.out.as_json:
        call.out.table(("column", "type", "values"), _column_rows(table), empty="")
    call.out.result(summary, f"{_describe_size(table)} are in {location['folder']}")
    for name, reason in table.left_out.items():
        call.out.note(f"left out: {name}: {reason}")
    for note in table.notes:
        call.out.note(str(note))
    if table.people is not None:
        people = "1 person" if table.people == 1 else f"{table.people} people"
        earlier = ". Epsilon that was spent before on a table without --id holds only per row"
        call.out.note(
            f"the rows belong to {people}; validation splits, thresholds and epsilon apply per "
            f"person{earlier if is_replacement else ''}"
        )
    columns = (*table.features, *table.analysis_only)
    categorical = [repr(column.name) for column in columns if column.kind == "words"]
    if categorical and not call.out.as_json:
        use = "the model" if label else "statistics"
        call.out.note(
            f"the category names in {', '.join(categorical)} can leave the device and become part "
            f"of {use}; use --leave-out for a column that identifies people"
        )
    if label is None:
        call.out.note(
            "without --label, the table can be analyzed with `roost stats`, but not trained on. To "
            "train, repeat this command with --replace and the column to predict, such as "
            f"--label {likeliest_label(table.features)!r}"
        )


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
