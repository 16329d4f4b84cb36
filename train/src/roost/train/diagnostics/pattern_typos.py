"""Detection of typos in shell-style patterns of tensor names."""

import re
from collections.abc import Sequence
from difflib import SequenceMatcher
from functools import lru_cache

_WORD = re.compile(r"[^\W\d_]+|\d+")
_MIN_SIMILARITY = 0.75
_SHORT_WORD = 4
"""Up to this length, another first letter makes another word, as with `bn` and `ln`."""


def find_intended_names(pattern: str, names: Sequence[str]) -> list[str]:
    """Return the names of which an unmatched pattern is a near miss.

    Such a name has the pattern's words in order, apart from case and spelling. This also covers
    wrong separators, missing wildcards, a wrapper's prefix and several patterns in one string.
    """
    parts = re.split(r"[,;|]", re.sub(r"\[[^\[\]]*]", "*", pattern.lower()))
    parts += [re.sub(r"^(module|model|_orig_mod)\.", "", part) for part in parts]
    readings = [words for part in parts if (words := _WORD.findall(part))]
    return [name for name in names if any(_has_words(name, words) for words in readings)]


def _has_words(name: str, words: Sequence[str]) -> bool:
    remaining = iter(_WORD.findall(name.lower()))
    return all(any(_is_similar(word, other) for other in remaining) for word in words)


@lru_cache(maxsize=4096)
def _is_similar(word: str, other: str) -> bool:
    """Return whether two words differ by at most a typo, unlike `encoder` and `decoder`."""
    if word.isdecimal():
        return word == other
    if word[0] != other[0] and word != other[1:] and sorted(word) != sorted(other):
        return len(word) > _SHORT_WORD and word[1:] == other[1:]
    return SequenceMatcher(None, word, other).ratio() >= _MIN_SIMILARITY
