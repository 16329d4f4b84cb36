"""Moving a table to a version of its dictionary that only adds categories (DICT-045)."""

import shutil
from collections.abc import Iterator
from pathlib import Path

from roost.tables import folder as files
from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.table_schema import (
    coding_digest,
    format_table_schema,
    only_adds_categories,
)
from roost.tables.history import copy_owner
from roost.tables.mapped_table import stored_dictionary
from roost.tables.mappings.stored_mapping import TableMapping
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.public_columns import DataDictionary
from roost.wire.name_lists import quote_names


def adopt_dictionary(
    folder: Path, mapping: TableMapping, dictionary: DataDictionary | None
) -> list[ImportNote]:
    """Update a mapping for a dictionary with more categories; return no notes if it is the same.

    Raises:
        TableError: If the dictionary differs from the table's in any other way.
    """
    file = folder / files.TAG
    tag = file.read_text("utf-8") if file.exists() else "no dictionary"
    if not dictionary or conformance_tag(dictionary).split()[-1:] == tag.split()[-1:]:
        return []
    old = stored_dictionary(mapping)
    if not (file.exists() and old and only_adds_categories(old, dictionary)):
        raise TableError(
            f"the table follows {tag}, not {conformance_tag(dictionary)}; to change its "
            "dictionary, import all rows with --replace. An append can only add categories"
        )
    notes = [*_update_rules(mapping, old, dictionary)]
    mapping.reference = dictionary.reference or "file"
    mapping.dictionary = format_table_schema(dictionary)
    return [ImportNote(f"the table now conforms to {conformance_tag(dictionary)}"), *notes]


def install_tag(folder: Path, dictionary: DataDictionary, scratch: Path) -> None:
    """Replace a table's tag. It keeps its time, which decides whether it is valid (DICT-015)."""
    file, staged = folder / files.TAG, scratch / files.TAG
    staged.write_text(conformance_tag(dictionary), encoding="utf-8")
    copy_owner(file, staged)
    shutil.copystat(file, staged)
    files.install_file(staged, file)


def _update_rules(
    mapping: TableMapping, old: DataDictionary, new: DataDictionary
) -> Iterator[ImportNote]:
    """Keep each column's confirmed rules, and report those that hide a new category."""
    for before, after in zip(old.columns, new.columns, strict=True):
        rules = mapping.columns.get(after.name)
        if not rules or before.codes == after.codes:
            continue
        if rules.definition == coding_digest(before):
            rules.definition = coding_digest(after)
        added = [level for level in after.levels if level not in before.levels]
        yield ImportNote(
            f"the dictionary adds {quote_names(added) or 'codes'} to {after.name!r}; models "
            "built from an earlier version do not know the new categories"
        )
        meanings = {code: level for code, level in after.codes if level in added}
        meanings |= {normalized_spelling_key(level): level for level in added}
        for value, stored in rules.recodes.items():
            if level := meanings.get(value) or meanings.get(normalized_spelling_key(value)):
                yield ImportNote.warning(
                    f"{value!r} in {after.name!r} is still read as {stored or 'missing'}",
                    f"--recode {f'{after.name}:{value}={level}'!r}",
                )
