"""Hints for a Python component that needs a module which its build did not include (GUEST-008)."""

import re
from encodings import normalize_encoding
from encodings.aliases import aliases
from typing import Final

_MISSING_MODULE: Final = re.compile(r"ModuleNotFoundError: No module named '([\w.]{1,100})'")
_MISSING_CODEC: Final = re.compile(r"LookupError: unknown encoding: (\w[\w -]{0,40})")


def add_import_hint(exception: str) -> str:
    """Return a traceback's exception line, with the import that fixes it if there is one."""
    if match := _MISSING_MODULE.fullmatch(exception):
        module = match[1]
    elif match := _MISSING_CODEC.fullmatch(exception):
        codec = normalize_encoding(match[1].lower())
        module = f"encodings.{aliases.get(codec, codec)}"
    else:
        return exception
    return (
        f"{exception}; a component contains only the modules imported at build time, "
        f"so add `import {module}` at the top of your file and rebuild it"
    )
