"""Detection of misspelled field names in handwritten messages and files (WIRE-011)."""

import re
from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from difflib import SequenceMatcher
from functools import cache
from itertools import islice
from typing import Any, Final, TypeAlias, get_args, get_origin

from roost.wire.refusal import MALFORMED, RejectedError, sanitize_text

FieldTree: TypeAlias = Mapping[str, "FieldTree"]
"""Known field names, each with the fields of its value. An empty tree accepts any content."""

MAX_REPORTED_FIELDS: Final = 10
_MAX_CHECKED_FIELDS: Final = 100
_MAX_NAME_CHARS: Final = 64
_MIN_SIMILARITY: Final = 0.84
_MIN_CHARS_FOR_WRONG_LETTER: Final = 5
_MIN_CHARS_FOR_SWAP: Final = 3
_ABBREVIATIONS: Final = (
    (r"(seconds|secs?)$", "s"),
    ("parameter", "param"),
    ("argument", "arg"),
    ("environment", "env"),
    ("imum", ""),
)


def find_near_miss(name: str, known: Iterable[str]) -> str | None:
    """Return the known name that `name` most likely misspells, or None if none is close."""
    if len(name) > _MAX_NAME_CHARS:
        return None
    written = _normalize(name)
    scores = ((_similarity(written, _normalize(candidate)), candidate) for candidate in known)
    score, closest = max(scores, default=(0.0, None))
    return closest if score >= _MIN_SIMILARITY else None


def spelling_hint(name: str, known: Iterable[str]) -> str:
    """Return `` (did you mean 'x'?)`` if `name` is a near miss of a known name, otherwise ''."""
    intended = find_near_miss(name, known)
    return "" if intended is None else f" (did you mean '{intended}'?)"


def check_fields(fields: Any, known: FieldTree, allowed: Container[str] = ()) -> tuple[str, ...]:
    """Reject misspelled fields at any depth, and return the paths of the first other unknown ones.

    Args:
        fields: A parsed message or file.
        known: Its known fields.
        allowed: Paths that are accepted although they are not in `known`.

    Raises:
        RejectedError: If an unknown field is a near miss of an absent one (malformed).
    """
    ignored, mistakes = [], []
    for parent, name, siblings, names in islice(_unknown(fields, known, ""), _MAX_CHECKED_FIELDS):
        path = _path(parent, name)
        if path in allowed:
            continue
        intended = find_near_miss(name, names)
        if intended is None or siblings.get(intended) is not None:
            ignored.append(path)
        else:
            mistakes.append(f"unknown field {path!r} (did you mean '{parent}{intended}'?)")
    if mistakes:
        raise RejectedError(MALFORMED, "; ".join(mistakes[:MAX_REPORTED_FIELDS]))
    return tuple(ignored[:MAX_REPORTED_FIELDS])


def list_unknown_fields(fields: Any, known: FieldTree) -> tuple[str, ...]:
    """Return the paths of the first unknown fields, including near misses."""
    unknown = islice(_unknown(fields, known, ""), MAX_REPORTED_FIELDS)
    return tuple(_path(parent, name) for parent, name, *_ in unknown)


def flat_fields(names: Iterable[str]) -> FieldTree:
    """Return the tree of fields whose values are not checked."""
    return {name: {} for name in names}


@cache
def model_fields(model: Any) -> FieldTree:
    """Return the tree of a pydantic model's fields. Maps with free-form keys are not checked."""
    return {name: _nested_fields(info.annotation) for name, info in model.model_fields.items()}


def _nested_fields(annotation: Any) -> FieldTree:
    if get_origin(annotation) is None and hasattr(annotation, "model_fields"):
        return model_fields(annotation)
    members = () if get_origin(annotation) is dict else get_args(annotation)
    return {name: tree for member in members for name, tree in _nested_fields(member).items()}


def _unknown(
    value: Any, known: FieldTree, parent: str
) -> Iterator[tuple[str, str, Mapping[str, Any], Collection[str]]]:
    """Yield each unknown field's parent path, name and object, and the names known there."""
    if known and isinstance(value, list | tuple):
        for index, item in enumerate(value):
            yield from _unknown(item, known, f"{parent}{index}.")
    elif known and isinstance(value, Mapping):
        for name, item in value.items():
            if name in known:
                yield from _unknown(item, known[name], f"{parent}{name}.")
            else:
                yield parent, str(name), value, known


def _path(parent: str, name: str) -> str:
    return sanitize_text(parent + name[:_MAX_NAME_CHARS])


def _normalize(name: str) -> str:
    """Remove differences in case, separators and common abbreviations.

    A leading `_`, `#` or `//` marks a field as commented out, so that it resembles nothing.
    """
    if name.startswith(("_", "#", "//")):
        return ""
    letters = re.sub(r"[\W_]", "", name.casefold())
    for word, abbreviation in _ABBREVIATIONS:
        letters = re.sub(word, abbreviation, letters)
    return letters


def _similarity(written: str, known: str) -> float:
    """Return a score from 0 to 1. One wrong letter or swapped pair counts as close."""
    score = SequenceMatcher(None, written, known).ratio() if written else 0.0
    if len(written) != len(known):
        return score
    wrong = [index for index, letter in enumerate(written) if letter != known[index]]
    if len(wrong) == 1:
        is_typo = len(known) >= _MIN_CHARS_FOR_WRONG_LETTER
    else:
        is_adjacent = bool(wrong) and wrong[-1] == wrong[0] + 1
        is_swap = is_adjacent and sorted(written) == sorted(known)
        is_typo = is_swap and len(known) >= _MIN_CHARS_FOR_SWAP
    return max(score, _MIN_SIMILARITY) if is_typo else score
