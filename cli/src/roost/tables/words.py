"""When two words are one that was written in two ways.

The training guest compares a device's words with a model's by the same rules (``alike.c``).
"""

import unicodedata
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Final

#: Latin letters among Chinese and Japanese ones are often wide.
_WIDE: Final = {code: code - 0xFEE0 for code in range(0xFF01, 0xFF5F)}
#: Also without the marks that nobody sees.
_USUAL: Final = _WIDE | {0xAD: None, 0x200B: None, 0xFEFF: None}
#: A table may have numbers where others have words.
_YES_NO: Final = {"0": "no", "1": "yes", "no": "0", "yes": "1"}
#: In RE2 syntax: the characters that `str.split` splits at, and those that `key_of` removes.
_SPACE: Final = r"\t-\r\x1c-\x1f\x{85}\p{Z}"
_INVISIBLE: Final = r"\x{ad}\x{200b}\x{feff}"


def key_of(word: str) -> str:
    """Return what words have in common that differ in writing alone.

    That is letter case, spaces, how letters are composed, and a full stop at the end.
    """
    if not word.isascii():
        word = unicodedata.normalize("NFC", word).translate(_USUAL)
    return " ".join(word.split()).rstrip(". ").lower()


def groups(words: Iterable[str]) -> list[list[str]]:
    """Return the words that are one each, in their order."""
    found: dict[str, list[str]] = {}
    for word in dict.fromkeys(words):
        found.setdefault(key_of(word), []).append(word)
    return [*found.values()]


class Known:
    """The words that a model knows, found in other spellings, too."""

    def __init__(self, words: Sequence[str]) -> None:
        self._places = {word: place for place, word in enumerate(words)}
        self._keys = {key_of(group[0]): group for group in groups(words)}

    def place(self, word: str) -> int | None:
        """Return the place of a word; None if it is new, or could be several."""
        if word in self._places:
            return self._places[word]
        alike = self._keys.get(key_of(word), [_YES_NO.get(word, "")])
        return self._places.get(alike[0]) if len(alike) == 1 else None

    def patterns(self) -> list[str]:
        """Return for each word a regular expression (RE2) for the cells that `place` maps to it."""
        patterns = []
        for word in self._places:
            options = ["".join(map(_composed_or_not, word))]
            if len(self._keys[key_of(word)]) == 1:
                options.append(_any_spelling(key_of(word)))
            if word in _YES_NO and _YES_NO[word] not in self._keys:
                options.append(_YES_NO[word])
            patterns.append(f"[{_SPACE}]*(?:{'|'.join(options)})[{_SPACE}]*")
        return patterns


def _any_spelling(key: str) -> str:
    """Return a regular expression (RE2) for the words whose `key_of` is `key`."""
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


def united(tables: Sequence[Collection[str]], exact: Sequence[bool]) -> dict[str, str]:
    """Return for each word of some tables the one that stands for it in all of them.

    That is the spelling that most tables have.

    Args:
        tables: The words of each table.
        exact: Whether a table tells words apart that differ in writing alone. Then all do.
    """
    often = Counter(word for words in tables for word in {*words})
    found = groups(sorted(often))
    same: dict[str, str] = {}
    for group in found:
        apart = any(
            is_exact and len({*group} & {*words}) > 1
            for words, is_exact in zip(tables, exact, strict=True)
        )
        most = max(group, key=lambda word: often[word])
        same |= {word: word if apart or len(found) == 1 else most for word in group}
    if same.keys() <= _YES_NO.keys() and same.keys() & {"no", "yes"}:
        same |= {word: _YES_NO[word] for word in same.keys() & {"0", "1"}}
    return same
