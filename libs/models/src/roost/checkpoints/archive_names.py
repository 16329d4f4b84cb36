"""The names of the models that only hold attachments. This module needs no NumPy."""

import re
from typing import Final

_ARCHIVE_MODEL_NAME: Final = re.compile(r"files-[0-9a-f]{24}")


def is_archive_model(name: str) -> bool:
    """Return whether a name is that of a model that holds attachments."""
    return _ARCHIVE_MODEL_NAME.fullmatch(name) is not None
