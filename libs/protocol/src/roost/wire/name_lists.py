"""Abbreviated lists of names for user-facing messages."""

from collections.abc import Iterable


def abbreviate_names(names: Iterable[str], shown: int = 10, total: int = 0) -> str:
    """Join the first ``shown`` names and count the rest. Pass ``total`` if ``names`` is partial."""
    listed = list(names)
    more = max(total, len(listed)) - shown
    return ", ".join(listed[:shown]) + (f" and {more} more" if more > 0 else "")


def quote_names(names: Iterable[str]) -> str:
    """Abbreviate names that may contain spaces or commas, such as columns, with each in quotes."""
    return abbreviate_names(map(repr, names))
