"""Matching categories that differ only in spelling.

The training guest compares a device's words with a model's by the same rules (``text_match.c``).
"""

import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Final

_WIDE: Final = {code: code - 0xFEE0 for code in range(0xFF01, 0xFF5F)}
"""Translates full-width Latin letters, which are common in Chinese and Japanese text, to ASCII."""
_USUAL: Final = _WIDE | {0xAD: None, 0x200B: None, 0xFEFF: None}
"""Like `_WIDE`, but also removes invisible characters."""
_YES_NO: Final = {"0": "no", "1": "yes", "no": "0", "yes": "1"}
"""Equivalent boolean spellings, since some tables use digits where others use words."""
YES_NO_PAIRS: Final = (
    ("no", "yes"), ("n", "y"), ("false", "true"), ("nein", "ja"), ("non", "oui"), ("no", "si"),
    ("no", "sí"), ("falsch", "wahr"), ("faux", "vrai"), ("f", "t"), ("0", "1"),
)  # fmt: skip
"""The lowercase words for no and yes that belong together, the most common ones first."""
SYNONYM_PAIRS: Final = (*YES_NO_PAIRS, ("0.0", "1.0"), ("0,0", "1,0"), ("0.00", "1.00"))
"""The cells that mean no and yes. For example, pandas writes `1.0` in a column with a blank."""
_SPACE: Final = r"\t-\r\x1c-\x1f\x{85}\p{Z}"
"""The separators of `str.split`, in RE2 syntax."""
_INVISIBLE: Final = r"\x{ad}\x{200b}\x{feff}"
"""The invisible characters that `normalized_spelling_key` removes, in RE2 syntax."""


def normalize_nfc(text: str) -> str:
    """Normalize text to NFC, which composes letters with their accents as most systems do."""
    return text if text.isascii() else unicodedata.normalize("NFC", text)


def normalized_spelling_key(word: str) -> str:
    """Return a normalized key that is the same for all spelling variants of a word.

    It ignores case, spacing, Unicode composition and a trailing full stop.
    """
    if not word.isascii():
        word = unicodedata.normalize("NFC", word).translate(_USUAL)
    return " ".join(word.split()).rstrip(". ").lower()


def group_spellings(words: Iterable[str]) -> list[list[str]]:
    """Group words that are spelling variants of each other, preserving their order."""
    by_key: dict[str, list[str]] = {}
    for word in dict.fromkeys(words):
        by_key.setdefault(normalized_spelling_key(word), []).append(word)
    return [*by_key.values()]


class CategoryLookup:
    """A lookup of a model's categories that also accepts their spelling variants.

    Args:
        words: The categories.
        yes_no: The two categories that every other word for no and yes stands for, or none.
        synonyms: The pairs of those other words.
    """

    def __init__(
        self,
        words: Sequence[str],
        yes_no: Sequence[str] = (),
        synonyms: Sequence[Sequence[str]] = SYNONYM_PAIRS,
    ) -> None:
        self._places = {word: place for place, word in enumerate(words)}
        self._keys = {normalized_spelling_key(group[0]): group for group in group_spellings(words)}
        self._synonyms = {
            synonym: word
            for pair in synonyms
            for synonym, word in zip(pair, yes_no, strict=False)
            if synonym not in self._keys and _YES_NO.get(synonym) not in self._places
        }

    def index_of(self, word: str) -> int | None:
        """Return a category's index, or None if it is unknown or ambiguous."""
        if word in self._places or normalized_spelling_key(word) in self._keys:
            return self.index_of_spelling(word)
        return self._places.get(self._synonyms.get(word.lower()) or _YES_NO.get(word, ""))

    def index_of_spelling(self, word: str) -> int | None:
        """Like `index_of`, but accept no synonym, such as 1 for yes."""
        if word in self._places:
            return self._places[word]
        alike = self._keys.get(normalized_spelling_key(word), ())
        return self._places[alike[0]] if len(alike) == 1 else None

    def patterns(self) -> list[str]:
        """Return an RE2 regular expression per category that matches its accepted spellings."""
        patterns = []
        for word in self._places:
            options = ["".join(map(_composed_or_not, word))]
            if len(self._keys[normalized_spelling_key(word)]) == 1:
                options.append(_any_spelling(normalized_spelling_key(word)))
            if word in _YES_NO and _YES_NO[word] not in self._keys:
                options.append(_YES_NO[word])
            options += (f"(?i:{re.escape(s)})" for s, own in self._synonyms.items() if own == word)
            patterns.append(f"[{_SPACE}]*(?:{'|'.join(options)})[{_SPACE}]*")
        return patterns


def _any_spelling(key: str) -> str:
    """Return a regular expression (RE2) for the words whose `normalized_spelling_key` is `key`."""
    wide = {chr(usual): chr(code) for code, usual in _WIDE.items()}
    blank = f"[{_SPACE}{_INVISIBLE}]*"
    letters = (
        f"[{_SPACE}]{blank}"
        if letter == " "
        else f"[{_escaped(letter + wide[letter])}]"
        if letter in wide
        else _composed_or_not(letter)
        for letter in key
    )
    return f"(?i:{blank}{f'[{_INVISIBLE}]*'.join(letters)}[.\\x{{ff0e}}{_SPACE}{_INVISIBLE}]*)"


def _composed_or_not(letter: str) -> str:
    parts = unicodedata.normalize("NFD", letter)
    return _escaped(letter) if parts == letter else f"(?:{_escaped(letter)}|{_escaped(parts)})"


def _escaped(text: str) -> str:
    return "".join(char if char.isalnum() else f"\\x{{{ord(char):x}}}" for char in text)


def respell(name: str, known: Collection[str]) -> str:
    """Return the only known name that equals a name regardless of case, or else the name."""
    matches = [] if name in known else [k for k in known if k.casefold() == name.casefold()]
    return matches[0] if len(matches) == 1 else name


def canonical_spellings(tables: Sequence[Collection[str]], exact: Sequence[bool]) -> dict[str, str]:
    """Map each category in the tables to its canonical spelling, the one that most tables use.

    Args:
        tables: The categories of each table.
        exact: For each table, whether it keeps spelling variants distinct. Variants that one table
            distinguishes stay distinct in all.
    """
    table_counts = Counter(word for words in tables for word in {*words})
    variant_groups = group_spellings(sorted(table_counts))
    canonical: dict[str, str] = {}
    for group in variant_groups:
        keep_distinct = any(
            is_exact and len({*group} & {*words}) > 1
            for words, is_exact in zip(tables, exact, strict=True)
        )
        most_common = max(group, key=lambda word: table_counts[word])
        canonical |= {
            word: word if keep_distinct or len(variant_groups) == 1 else most_common
            for word in group
        }
    if canonical.keys() <= _YES_NO.keys() and canonical.keys() & {"no", "yes"}:
        canonical |= {word: _YES_NO[word] for word in canonical.keys() & {"0", "1"}}
    return canonical
