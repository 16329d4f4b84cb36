"""The variables that describe a launch message itself: ``$1``, ``$topic`` and ``$payload``.

``$1``, ``$2`` and so on are the parts of the topic that the rule's wildcards match. No field name
in a template can start with ``$``, so a variable never hides a field (BIND-050).
"""

import re
import unicodedata
from hashlib import sha256
from typing import Final

from roost.wire.ids import ID_PATTERN

PREFIX: Final = "$"
TOPIC: Final = "$topic"
PAYLOAD: Final = "$payload"
_VARIABLE: Final = re.compile(r"\$(?:[1-9][0-9]?|topic|payload)")
_ID: Final = re.compile(ID_PATTERN)
_MAX_ID_CHARS: Final = 32
"""Half of an id's length, which leaves room for the other text of a key."""
_DIGEST_CHARS: Final = 12


def is_variable(name: str) -> bool:
    """Return whether a name is that of a message variable."""
    return _VARIABLE.fullmatch(name) is not None


def wildcard_positions(topic_filter: str) -> dict[str, int]:
    """Return the variable of each wildcard in a filter, with the index of the wildcard's level."""
    indexes = (i for i, level in enumerate(topic_filter.split("/")) if level in ("+", "#"))
    return {f"{PREFIX}{number}": index for number, index in enumerate(indexes, 1)}


def topic_variables(topic_filter: str, topic: str) -> dict[str, str]:
    """Return the values of ``$topic`` and of the wildcards, for a topic that matches the filter."""
    levels = topic.split("/", topic_filter.count("/"))  # The last item holds all levels of a `#`.
    wildcards = wildcard_positions(topic_filter).items()
    return {TOPIC: topic} | {name: "".join(levels[i : i + 1]) for name, i in wildcards}


def text_to_id(text: str) -> str:
    """Return a short id unchanged. Turn any other text into a readable stem and a digest.

    The digest distinguishes names that have the same stem, such as ``Küche`` and ``Kuche!``.
    """
    if len(text) <= _MAX_ID_CHARS and _ID.fullmatch(text):
        return text
    letters = unicodedata.normalize("NFKD", text[:_MAX_ID_CHARS]).encode("ascii", "ignore").decode()
    stem = "-".join(re.findall(r"[A-Za-z0-9]+", letters))[: _MAX_ID_CHARS - _DIGEST_CHARS - 1]
    return f"{stem}-{sha256(text.encode()).hexdigest()[:_DIGEST_CHARS]}".lstrip("-")
