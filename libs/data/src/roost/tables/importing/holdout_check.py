"""The classes on each side of the training guest's default split (rule DATASET-050)."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import compress
from typing import Final

from roost.tables.diagnostics import ImportNote
from roost.tables.importing.label_column import LabelColumn
from roost.tables.stored_checks import StoredSummary

MIN_ROWS: Final = 200
SECTION: Final = 10
_MASK: Final = 2**64 - 1


def holdout_notes(
    label: LabelColumn, labels: Sequence[float], people: Sequence[int]
) -> Iterator[ImportNote]:
    """Yield warnings about classes that are only trained on, or only held out.

    Args:
        label: The label column.
        labels: Each row's label.
        people: Each row's person; empty without ids.
    """
    if not label.classes or len(labels) < MIN_ROWS:
        return
    if people:
        order = sorted(set(people))
        chosen = {order[at] for at in held_out_indexes(len(order))}
        held_out = Counter(compress(labels, map(chosen.__contains__, people)))
    else:
        held_out = Counter(labels[at] for at in held_out_indexes(len(labels)))
    classes = label.classes.items()
    summary = StoredSummary(
        training_classes=[name for name, (value, rows) in classes if held_out[value] < rows],
        held_out_classes=[name for name, (value, _) in classes if held_out[value]],
    )
    for finding in summary.check():
        yield ImportNote.warning(f"with the default holdout, {finding.text}")


def held_out_indexes(count: int, first_section: int = 0) -> Iterator[int]:
    """Choose one of every ten indexes with SplitMix64. The guest's reference needs NumPy."""
    for section in range(first_section, count // SECTION):
        bits = (section + 1) * 0x9E3779B97F4A7C15 & _MASK
        bits = (bits ^ bits >> 30) * 0xBF58476D1CE4E5B9 & _MASK
        bits = (bits ^ bits >> 27) * 0x94D049BB133111EB & _MASK
        yield section * SECTION + (((bits ^ bits >> 31) >> 32) * SECTION >> 32)
