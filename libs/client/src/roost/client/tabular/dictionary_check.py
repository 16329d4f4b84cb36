"""Comparing a model's categories with the data dictionary of the devices' tables (DICT-016).

A device that requires secure aggregation cannot report that a model lacks its categories.
"""

from collections.abc import Iterable
from contextlib import suppress

from roost.client.errors import NotFound, RoostError, UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.tabular.dictionaries import REFERENCE, fetch_dictionary
from roost.client.tabular.schema_builder import QueryContext
from roost.protocol.task.presence import Presence
from roost.tables import Schema
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.public_columns import DataDictionary
from roost.wire.name_lists import abbreviate_names

_NAMES_SHOWN = 8


def check_model_categories(
    context: QueryContext, presences: Iterable[Presence], mount: str, schema: Schema
) -> None:
    """Warn of categories that the tables' published dictionaries have and a model's inputs lack.

    Raises:
        UsageError: If the model would ignore a column on every device.
    """
    tags = _table_tags(presences, mount)
    for tag in sorted(tags):
        if dictionary := _fetch_tagged(context.wire, tag, context.timeout_s):
            _compare_inputs(context, schema, dictionary, is_shared=len(tags) == 1)


def fetch_shared_categories(
    wire: BrokerConnection, presences: Iterable[Presence], mount: str, timeout_s: float
) -> dict[str, tuple[str, ...]]:
    """Return each column's categories; empty unless all tables share an available dictionary."""
    tags = _table_tags(presences, mount)
    with suppress(RoostError):
        if len(tags) == 1 and (dictionary := _fetch_tagged(wire, tags.pop(), timeout_s)):
            return _categories(dictionary)
    return {}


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


def _compare_inputs(
    context: QueryContext, schema: Schema, dictionary: DataDictionary, *, is_shared: bool
) -> None:
    categories = _categories(dictionary)
    for column in schema.inputs:
        levels = categories.get(column.name, ())
        known = set(map(normalized_spelling_key, column.words))
        absent = [level for level in levels if normalized_spelling_key(level) not in known]
        if not absent:
            continue
        if len(absent) < len(levels):
            context.tell(
                f"warning: the model lacks the categories {_quote(absent)} of {column.name!r} in "
                f"{dictionary.reference}, and treats them as missing values"
            )
            continue
        expected = _quote(column.words) if known else f"the type {column.kind}"
        problem = (
            f"the model expects {expected} in {column.name!r}, "
            f"but {dictionary.reference} has {_quote(levels)}; run `roost model init --table` "
            f"with a sample that has these categories, and with --words {column.name!r}"
        )
        if known and is_shared:
            raise UsageError(problem)
        context.tell(f"warning: {problem}")


def _quote(names: Iterable[str]) -> str:
    return abbreviate_names([repr(name) for name in names], _NAMES_SHOWN)
