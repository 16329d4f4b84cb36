"""Finding the data dictionary to which devices' tables conform, in the model index (DICT-003)."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from roost.protocol.round.messages import ModelIndex, ModelVersion

DICTIONARY_SUFFIX: Final = "_dictionary"
"""The end of the name of the model that stores a dictionary."""
DICTIONARY_KEY: Final = "dictionary"
"""The metadata of that model which holds the dictionary, as a Table Schema in JSON."""


class AnnouncedDictionary(NamedTuple):
    """A published dictionary that devices announce for a table.

    Attributes:
        tag: The announcement, such as `trial@0 (DIGEST)`. A deleted dictionary's name can be
            reused, so a reader must compare the digest.
        version: The model version that stores the dictionary.
    """

    tag: str
    version: ModelVersion


def find_announced_dictionary(index: ModelIndex, tags: Iterable[str]) -> AnnouncedDictionary | None:
    """Return the dictionary that all tags name; None if they differ, or it is not published."""
    distinct = set(tags)
    tag = distinct.pop() if len(distinct) == 1 else ""
    name, _, number = tag.partition(" ")[0].partition("@")
    line = index.models.get(name + DICTIONARY_SUFFIX)
    versions = (v for v in (line.versions if line else ()) if str(v.version) == number)
    return next((AnnouncedDictionary(tag, version) for version in versions), None)
