"""Finding a table's columns by name."""

from roost.datasets.errors import DatasetError
from roost.tables.inference.reader import TableFormat
from roost.tables.parsing.categories import CategoryLookup, normalize_nfc
from roost.wire.name_lists import quote_names


def find_column(form: TableFormat, name: str) -> int:
    """Return the index of a column. Case and spacing are ignored unless that is ambiguous.

    Raises:
        DatasetError: If the table has no such column, or several.
    """
    names = [form.name(at) for at in range(len(form.columns))]
    index = CategoryLookup(names).index_of(normalize_nfc(name.strip()))
    # Stored: 0.2.0
    if index is None and name == f"# {names[0]}":  # Earlier releases kept the comment mark.
        index = 0
    file = form.source.path.name
    if index is None:
        raise DatasetError(f"{file} has no column {name!r}; it has {quote_names(names)}")
    if names.count(names[index]) > 1:
        raise DatasetError(f"{file} has several columns named {name!r}; rename all but one")
    return index
