"""Routes that import data into this machine's simulated devices. Data is never sent to others."""

import shlex
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Annotated, Any, Final, Literal
from urllib.parse import urlencode

from fastapi import APIRouter, Query
from pydantic import BaseModel, Field
from roost import tables
from roost.client.errors import RoostError
from roost.client.formatting.column_values import format_category_counts, format_column_values
from roost.client.state.read_model import EntityKind
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.local_storage import LocalStorage
from roost.dashboard.adapters.problem_details import HttpProblemError
from roost.dashboard.adapters.route_dependencies import LiveModelDep, LocalStorageDep
from roost.dashboard.adapters.uploads import Upload, file_body_schema, name_from_file
from roost.dashboard.core.table_import_questions import (
    Answer,
    Question,
    describe_answer_options,
    options_to_query_params,
)
from roost.dashboard.core.tabular_defaults import suggest_experiment
from roost.protocol.round.messages import ModelName
from roost.tables.importing.preview import TablePreview as ParsedPreview
from roost.tables.importing.preview import preview_table
from roost.tables.mappings.stored_mapping import copy_mapping
from roost.wire.notes import format_note

MAX_TABLE_BYTES: Final = 100 << 20
_DEVICE_DIR: Final = "/var/lib/roost"

DatasetName = Annotated[ModelName, Field(max_length=64)]
"""The name of a dataset, which is also the name of the model trained on it."""

router = APIRouter(tags=["Data"])


class ParseOptions(BaseModel):
    """The options of `roost data import` for parsing a file. Omitted options are detected."""

    file: str = Field(default="file", description="file name")
    label: str = Field(default="", description="target column to predict")
    predict: tables.PredictionType | None = None
    id: str = Field(default="", description="column that identifies each row's person")
    missing_ids: Literal["separate", "drop"] | None = Field(
        default=None, description="count each row without an id as a person, or drop it"
    )
    header: bool | None = Field(default=None, description="whether the file has a header row")
    separator: Literal["comma", "semicolon", "tab", "bar", "space"] | None = None
    decimal: Literal[".", ","] | None = None
    dates: Literal["day", "month", "year"] | None = Field(
        default=None, description="which component comes first in dates"
    )
    century: list[str] = Field(
        default=[], description="earliest year that two digits stand for: `1900` or `born=1930`"
    )
    header_row: int | None = Field(default=None, ge=1, description="row with the column names")
    footnotes: Literal["skip", "keep"] | None = Field(
        default=None, description="how to treat a sheet's last rows that have only a first cell"
    )
    encoding: str | None = Field(default=None, pattern=r"^[A-Za-z0-9_-]{1,32}$")
    sheet: str | None = Field(default=None, description="sheet to read from a workbook")
    missing: list[str] = Field(default=[], description="strings that mark a missing value")
    not_missing: list[str] = Field(
        default=[], description="missing-value markers to keep as categories: `therapy=None`"
    )
    others_missing: bool = Field(
        default=False, description="treat non-numeric values in numeric columns as missing"
    )
    drop_marks: bool = Field(
        default=False, description="drop flags after numbers: read `5.1 H` as 5.1"
    )
    limits: Literal["value", "missing", "words"] | None = Field(
        default=None, description="how to read detection limits such as `<0.01`"
    )
    words: list[str] = Field(
        default=[], description="numeric-looking columns to treat as categorical"
    )
    exact_words: bool = Field(
        default=False, description="match categories exactly: Pear differs from pear"
    )
    leave_out: list[str] = Field(default=[], description="columns to exclude entirely")
    analysis_only: list[str] = Field(
        default=[], description="columns to store for statistics, but not as features"
    )
    keep_totals: bool = Field(
        default=False, description="keep a last row that is the sum of the others"
    )

    @property
    def to_importer_options(self) -> tables.ReadOptions:
        """The parsing options, in the form that the table importer takes."""
        options = self.model_dump(
            include=set(ParseOptions.model_fields) - {"file", "predict", "keep_totals"}
        )
        sets: dict[str, Any] = {
            name: frozenset(value) for name, value in options.items() if isinstance(value, list)
        }
        return tables.ReadOptions(**(options | sets))

    def to_import_command(self, file: str, label: str, name: str) -> str:
        """Return the equivalent command for a device owner to run. `label` may be empty."""
        argv = ["roost", "data", "import", f"./{file}" if file.startswith("-") else file]
        argv += ["--label", label] if label else []
        argv += ["--dataset", name, "--dir", _DEVICE_DIR]
        fields = set(ParseOptions.model_fields) - {"file", "label"}
        for field, setting in self.model_dump(include=fields, exclude_defaults=True).items():
            option = field.replace("_", "-")
            if isinstance(setting, bool):
                argv.append(f"--{option}" if setting else f"--no-{option}")
            else:
                for value in setting if isinstance(setting, list) else [setting]:
                    argv += [f"--{option}", str(value)]
        return shlex.join(argv)


class PreviewOptions(ParseOptions):
    """Parsing options, and whether the preview chooses a label."""

    suggest_label: bool = Field(
        default=True, description="without `label`: use the most likely one, rather than none"
    )


class ImportOptions(ParseOptions):
    """Parsing options, and the devices that receive a file's rows."""

    label: str = Field(
        default="", description="target column to predict; without it, only statistics can run"
    )
    proplets: str = Field(
        default="",
        description="comma-separated devices to partition the rows among; default: all "
        "devices simulated on this machine",
    )
    replace: bool = Field(default=False, description="overwrite an existing dataset with this name")


class DatasetItem(BaseModel):
    """A dataset and the devices that have it."""

    name: str
    proplets: list[str] = Field(description="devices that have the dataset")


class Datasets(BaseModel):
    """The available datasets, and the devices that accept uploads."""

    items: list[DatasetItem]
    local: list[str] = Field(description="devices simulated on this machine")
    table_bytes: int = Field(description="maximum upload size in bytes")
    command: str = Field(description="command that imports data on any other device")


class ColumnItem(BaseModel):
    """A column of a table."""

    name: str
    kind: str = Field(description="number, yes/no, date, time, words, text or empty")
    unit: str
    values: str = Field(description="its categories or range; empty if it was not parsed")
    missing: int = Field(description="number of rows with a missing value")
    left_out: str | None = Field(description="why it is excluded from training")
    can_be_label: bool


class TablePreview(BaseModel):
    """A preview of how a table would be imported."""

    file: str
    name: str = Field(description="an unused name for the dataset and its model")
    rows: int | None = Field(description="null if there are open questions or no usable label")
    columns: list[ColumnItem]
    label: str | None = Field(description="the specified target column, or else the most likely")
    predict: tables.PredictionType | None
    questions: list[Question] = Field(description="ambiguities to resolve before importing")
    notes: list[str] = Field(description="warnings to review")
    command: str = Field(
        description="command to run on a remote device, since data is never sent to devices"
    )


class Partition(BaseModel):
    """The number of rows that a device received."""

    proplet: str
    rows: int


class ImportResult(BaseModel):
    """The result of importing a table."""

    name: str
    label: str | None
    predict: tables.PredictionType | None
    proplets: list[Partition]
    notes: list[str]
    experiment: dict[str, Any] | None = Field(
        description="a suggested request body for `POST /experiments`; null without a label"
    )


@router.get("/data", summary="List datasets and the devices that have them")
def _data(watch: LiveModelDep, machine: LocalStorageDep) -> Datasets:
    return Datasets(
        items=[
            DatasetItem(name=name, proplets=who)
            for name, who in _devices_by_dataset(watch, machine).items()
        ],
        local=list(machine.devices),
        table_bytes=MAX_TABLE_BYTES,
        command=ParseOptions().to_import_command("FILE", "COLUMN", "NAME"),
    )


@router.post("/tables", summary="Preview a table", openapi_extra=file_body_schema(MAX_TABLE_BYTES))
def _look(
    watch: LiveModelDep,
    machine: LocalStorageDep,
    options: Annotated[PreviewOptions, Query()],
    file: Upload,
) -> TablePreview:
    """The body is the file, up to 100 MB. Nothing is stored."""
    with _map_table_errors():
        preview = preview_table(
            file,
            options.to_importer_options,
            predict=options.predict,
            keep_totals=options.keep_totals,
            suggest_label=options.suggest_label,
        )
    label = preview.label or ("COLUMN" if options.suggest_label else "")
    imported, name = preview.imported, _unused_name(watch, machine, name_from_file(file, "table"))
    return TablePreview(
        file=file.name,
        name=name,
        rows=None if imported is None else imported.rows,
        columns=list(_columns(preview)),
        label=preview.label,
        predict=_prediction_type(imported),
        questions=[_question(question) for question in preview.questions],
        notes=[]
        if imported is None
        else [format_note(note.level, note.text) for note in imported.notes],
        command=options.to_import_command(file.name, label, name),
    )


@router.put(
    "/data/{name}",
    status_code=201,
    summary="Import a table into simulated devices",
    openapi_extra=file_body_schema(MAX_TABLE_BYTES),
)
def _give(
    watch: LiveModelDep,
    machine: LocalStorageDep,
    name: DatasetName,
    options: Annotated[ImportOptions, Query()],
    file: Upload,
) -> ImportResult:
    """The body is the file, up to 100 MB. Its rows are partitioned randomly among the devices.

    With `id`, all rows of a person go to the same device.

    If a device is not simulated here, the error includes the `command` for its owner to run.
    """
    from roost.client.tabular.partitioning import partition_table  # noqa: PLC0415 - loads NumPy

    named = [device.strip() for device in options.proplets.split(",") if device.strip()]
    devices = select_simulated_devices(
        machine, named, options.to_import_command(file.name, options.label, name)
    )
    full_table = file.with_name(".whole")
    with machine.dataset_lock, _map_table_errors():
        if (taken := machine.devices_with_dataset(name, devices)) and not options.replace:
            have = f"{', '.join(taken)} already {'has' if len(taken) == 1 else 'have'}"
            fix = "choose another name, or overwrite it (replace=true)"
            raise HttpProblemError(
                HTTPStatus.CONFLICT, f"{have} a dataset named {name!r}: {fix}", taken=taken
            )
        imported = tables.import_table(
            file,
            full_table,
            options.label or None,
            options.to_importer_options,
            predict=options.predict,
            keep_totals=options.keep_totals,
        )
        rows = machine.write_dataset(
            name, devices, lambda folders: partition_table(full_table, folders)
        )
        for device in devices:
            copy_mapping(full_table, machine.devices[device] / name)
    left_out = [f"excluded: {column}: {reason}" for column, reason in imported.left_out.items()]
    label = imported.label.column.name if isinstance(imported, tables.ImportedTable) else None
    holders = machine.devices_with_dataset(name, [*machine.devices])
    suggestion = suggest_experiment(
        name, holders, min(rows), allows_trees=_allow_trees(watch, name, holders)
    )
    return ImportResult(
        name=name,
        label=label,
        predict=_prediction_type(imported),
        proplets=[
            Partition(proplet=device, rows=n) for device, n in zip(devices, rows, strict=True)
        ],
        notes=[*left_out, *(format_note(note.level, note.text) for note in imported.notes)],
        experiment=None if label is None else suggestion,
    )


def _allow_trees(watch: LiveReadModel, dataset: str, holders: Sequence[str]) -> bool:
    """Return whether a dataset's holders can fit trees; False if the broker is unavailable."""
    from roost.client.trees.devices import suggest_trees  # noqa: PLC0415 - loads NumPy

    with suppress(RoostError), watch.sharing.roost().wire() as connection:
        return suggest_trees(connection, dataset, holders) is not None
    return False


def select_simulated_devices(
    machine: LocalStorage, named: Sequence[str], command: str
) -> list[str]:
    """Return the simulated devices that should receive data: those named, or else all of them.

    Raises:
        HttpProblemError: If a named device is not simulated here, or none is. It includes
            `command`.
    """
    others = [device for device in named if device not in machine.devices]
    if others or not machine.devices:
        raise HttpProblemError(
            HTTPStatus.CONFLICT,
            f"this machine simulates {'no ' + ', '.join(others) if others else 'no devices'}, "
            "and data is never sent to remote devices; the device's owner must run "
            f"`{command}`",
            command=command,
        )
    return list(dict.fromkeys(named or machine.devices))


@contextmanager
def _map_table_errors() -> Iterator[None]:
    try:
        yield
    except tables.AmbiguousTableError as asked:
        questions = [_question(item) for item in asked.questions]
        detail = "; ".join(
            f"{item.text}: answer with {' or '.join(answer.query for answer in item.answers)}"
            for item in questions
        )
        raise HttpProblemError(
            HTTPStatus.UNPROCESSABLE_ENTITY, detail, questions=questions
        ) from asked
    except tables.TableError as error:
        raise HttpProblemError(HTTPStatus.UNPROCESSABLE_ENTITY, str(error)) from error


def _question(asked: tables.AmbiguityQuestion) -> Question:
    answers = [
        Answer(
            text=describe_answer_options(options), query=urlencode(options_to_query_params(options))
        )
        for options in asked.answers()
    ]
    return Question(text=asked.text, answers=answers)


def _prediction_type(table: tables.StoredTable | None) -> tables.PredictionType | None:
    if not isinstance(table, tables.ImportedTable):
        return None
    return "classes" if table.label.classes else "number"


def _columns(preview: ParsedPreview) -> Iterator[ColumnItem]:
    imported = preview.imported
    label = imported.label if isinstance(imported, tables.ImportedTable) else None
    by_name = {} if imported is None else {col.name: col for col in imported.features}
    if label is not None:
        by_name[label.column.name] = label.column
    values = {name: format_column_values(col) for name, col in by_name.items() if col.count}
    if label is not None and label.classes:
        classes = {name: count for name, (_, count) in label.classes.items()}
        values[label.column.name] = format_category_counts(classes)
    left_out = {} if imported is None else dict(imported.left_out)
    for column in () if imported is None else imported.analysis_only:
        left_out[column.name] = "it is stored only for statistics"
    for position, seen in enumerate(preview.columns, 1):
        name = seen.name or f"column {position}"
        column = by_name.get(name, seen)
        yield ColumnItem(
            name=name,
            kind=column.kind,
            unit=column.unit,
            values=values.get(name, ""),
            missing=column.missing,
            left_out=left_out.get(seen.name or f"{name}, which has no name,"),
            can_be_label=name in preview.candidates,
        )


def _devices_by_dataset(watch: LiveReadModel, machine: LocalStorage) -> dict[str, list[str]]:
    """Return the ids of the devices that have each dataset, by dataset name.

    Simulated devices' datasets are read from disk, which is newer than what they report.
    """
    with watch.lock_for_reading() as site:
        reported = {
            id_: site.proplet(id_).get("mounts", ()) for id_ in site.names(EntityKind.PROPLET)
        }
    holders = defaultdict(list)
    for device, names in (
        reported | {id_: machine.dataset_names(id_) for id_ in machine.devices}
    ).items():
        for name in names:
            holders[name].append(device)
    return dict(sorted(holders.items()))


def _unused_name(watch: LiveReadModel, machine: LocalStorage, wanted: str) -> str:
    """Return an unused name: the requested one, with a number if a dataset or model has it."""
    taken = set(_devices_by_dataset(watch, machine))
    with watch.lock_for_reading() as site:
        taken.update(site.names(EntityKind.MODEL))
    names = (f"{wanted}-{n}" if n > 1 else wanted for n in range(1, len(taken) + 2))
    return next(name for name in names if name not in taken)
