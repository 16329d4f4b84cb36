"""Comparing a model's columns with the data dictionary of the devices' tables (DICT-016).

A device that requires secure aggregation cannot report that a model lacks its categories.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain

from roost.client.errors import NotFound, RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.draft import QueryContext
from roost.client.tabular.dictionaries import REFERENCE, fetch_dictionary
from roost.protocol.task.presence import Presence
from roost.tables import Schema
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.table_schema import columns_digest, only_adds_categories
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.public_columns import DataDictionary
from roost.tables.schemas.schema import InputColumn, OutputColumn
from roost.wire.name_lists import abbreviate_names


def check_model_columns(
    context: QueryContext,
    presences: Iterable[Presence],
    mount: str,
    schema: Schema,
    *,
    gains_categories: bool = False,
) -> None:
    """Warn of differences between a model's columns and the tables' published dictionaries.

    With `gains_categories`, categorical inputs may lack categories, because a later step adds them.

    Raises:
        UsageError: If the model fits no table, or would ignore a column on every device.
    """
    tags = _table_tags(presences, mount)
    fixed = [column for column in schema.inputs if not (gains_categories and column.words)]
    for tag in sorted(tags):
        if dictionary := _fetch_tagged(context.wire, tag, context.timeout_s):
            for problem in chain(
                _compare_columns(schema, dictionary),
                _compare_categories(context, fixed, dictionary),
            ):
                if len(tags) == 1:
                    raise UsageError(problem)
                NoticeReporter.of(context.tell).warn(problem)


def warn_missing_categories(
    context: QueryContext, presences: Iterable[Presence], mount: str, schema: Schema
) -> None:
    """Warn of the categories in the tables' dictionaries that a model's inputs still lack."""
    inputs = [column for column in schema.inputs if column.words]
    for tag in sorted(_table_tags(presences, mount)):
        if dictionary := _fetch_tagged(context.wire, tag, context.timeout_s):
            for problem in _compare_categories(context, inputs, dictionary):
                NoticeReporter.of(context.tell).warn(problem)


def fetch_shared_dictionary(
    wire: BrokerConnection, presences: Iterable[Presence], mount: str, timeout_s: float
) -> DataDictionary | None:
    """Return the oldest published dictionary in use; None unless all tables have its digest.

    If the versions in use differ only by added categories, return the newest instead.

    Raises:
        RoostError: If the model server does not respond, or the imports ignored some of its rules.
    """
    tags = _table_tags(presences, mount)
    digests = {tag.partition(" ")[2] for tag in tags}
    matches = (REFERENCE.fullmatch(tag.partition(" ")[0]) for tag in tags)
    versions = [(int(match[2]), match[0]) for match in matches if match and match[2]]
    if not versions:
        return None
    if len(digests) != 1:
        return _fetch_superset(wire, tags, max(versions)[1], timeout_s)
    with suppress(NotFound):
        dictionary = fetch_dictionary(wire, min(versions)[1], timeout_s)
        if conformance_tag(dictionary) in tags:
            return dictionary
        if digests == {f"({columns_digest(*dictionary.columns)})"}:
            raise RoostError(
                "the tables were imported without the eligibility criteria and once-only columns "
                f"of {dictionary.reference}; their owners must upgrade Roost and import them again"
            )
    return None


def _fetch_superset(
    wire: BrokerConnection, tags: Iterable[str], newest: str, timeout_s: float
) -> DataDictionary | None:
    """Return the dictionary `newest` if it only adds categories to those of all other tags."""
    fetched = [_fetch_tagged(wire, tag, timeout_s) for tag in tags]
    superset = next((d for d in fetched if d and d.reference == newest), None)
    if superset and all(d and only_adds_categories(d, superset) for d in fetched):
        return superset
    return None


def fetch_common_dictionary(
    context: QueryContext, presences: Iterable[Presence], mount: str
) -> DataDictionary | None:
    """Return the published dictionary to which all tables conform, if there is one."""
    tags = _table_tags(presences, mount)
    return _fetch_tagged(context.wire, tags.pop(), context.timeout_s) if len(tags) == 1 else None


def _table_tags(presences: Iterable[Presence], mount: str) -> set[str]:
    return {(p.mount_tags or {}).get(mount, "") for p in presences if mount in p.mounts}


def _fetch_tagged(wire: BrokerConnection, tag: str, timeout_s: float) -> DataDictionary | None:
    reference = tag.partition(" ")[0]
    if "@" not in reference or not REFERENCE.fullmatch(reference):
        return None
    try:
        dictionary = fetch_dictionary(wire, reference, timeout_s)
    except NotFound:
        return None
    # A deleted dictionary's name can be reused.
    return dictionary if conformance_tag(dictionary) == tag else None


def _categories(dictionary: DataDictionary) -> dict[str, tuple[str, ...]]:
    return {c.name: c.levels for c in dictionary.columns if c.kind == "words"}


def _compare_columns(schema: Schema, dictionary: DataDictionary) -> Iterator[str]:
    """Yield the differences in names, units and types for which a device rejects the model."""
    fields = {field.name: field for field in dictionary.columns}
    categorical = {column.name for column in schema.inputs if column.kind == "words"}
    columns: list[InputColumn | OutputColumn] = [*schema.inputs, schema.output]
    for column in columns:
        if (field := fields.get(column.name)) is None:
            needed, actual = f"the column {column.name!r}", _quote(fields)
        elif column.unit and field.unit and column.unit != field.unit:
            needed, actual = f"{column.name!r} in {column.unit}", field.unit
        elif column.name in categorical and field.kind != "words":
            needed, actual = f"categories in {column.name!r}", f"the type {field.kind}"
        else:
            continue
        yield (
            f"the model needs {needed}, but {dictionary.reference} has {actual}; run `roost model "
            "init --table` with a sample that has the dictionary's column names, types and units"
        )


def _compare_categories(
    context: QueryContext, inputs: Iterable[InputColumn], dictionary: DataDictionary
) -> Iterator[str]:
    """Yield a problem for each input that lacks all its categories, and warn if it lacks some."""
    categories = _categories(dictionary)
    for column in inputs:
        levels = categories.get(column.name, ())
        known = set(map(normalized_spelling_key, column.words))
        absent = [level for level in levels if normalized_spelling_key(level) not in known]
        if not absent:
            continue
        if len(absent) < len(levels):
            NoticeReporter.of(context.tell).warn(
                f"the model lacks the categories {_quote(absent)} of {column.name!r} in "
                f"{dictionary.reference}, and treats them as missing values; to use them, run "
                f"`roost model init --dictionary {dictionary.reference}` with a new --model name"
            )
            continue
        expected = _quote(column.words) if known else f"the type {column.kind}"
        yield (
            f"the model expects {expected} in {column.name!r}, "
            f"but {dictionary.reference} has {_quote(levels)}; run `roost model init --table` "
            f"with a sample that has these categories, and with --words {column.name!r}"
        )


def _quote(names: Iterable[str]) -> str:
    return abbreviate_names([repr(name) for name in names])
