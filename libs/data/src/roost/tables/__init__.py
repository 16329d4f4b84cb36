"""Reading real-world tables, inferring their schema, and preparing them for training."""

from roost.tables.appending.appender import AppendResult, append_table
from roost.tables.appending.settings import AppendSettings
from roost.tables.diagnostics import AmbiguityQuestion, AmbiguousTableError, ImportNote, TableError
from roost.tables.files.csv_conversion import open_as_text
from roost.tables.files.layout_detection import SEPARATORS
from roost.tables.importing.importer import ImportedTable, StoredTable, import_table
from roost.tables.importing.label_column import LabelColumn, PredictionType
from roost.tables.inference.reader import BOUND_POLICIES, MISSING_ID_POLICIES, ReadOptions
from roost.tables.inference.table_source import open_table
from roost.tables.mapped_table import MappedTable, open_mapped_table
from roost.tables.parsing.columns import Column
from roost.tables.public_columns import PublicColumn, PublicColumns, read_sample
from roost.tables.schemas.merge import (
    add_label_classes,
    combine_table_summaries,
    describe_schema_mismatch,
    merge_schemas,
)
from roost.tables.schemas.record_encoding import encode_record
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema, schema_from_json
from roost.tables.schemas.table_encoding import encode_table

__all__ = [
    "BOUND_POLICIES",
    "MISSING_ID_POLICIES",
    "SEPARATORS",
    "AmbiguityQuestion",
    "AmbiguousTableError",
    "AppendResult",
    "AppendSettings",
    "Column",
    "ImportNote",
    "ImportedTable",
    "InputColumn",
    "LabelColumn",
    "MappedTable",
    "OutputColumn",
    "PredictionType",
    "PublicColumn",
    "PublicColumns",
    "ReadOptions",
    "Schema",
    "StoredTable",
    "TableError",
    "add_label_classes",
    "append_table",
    "combine_table_summaries",
    "describe_schema_mismatch",
    "encode_record",
    "encode_table",
    "import_table",
    "merge_schemas",
    "open_as_text",
    "open_mapped_table",
    "open_table",
    "read_sample",
    "schema_from_json",
]
