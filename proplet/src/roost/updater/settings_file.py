"""Loading of a device's settings when systemd could not read them.

SELinux forbids systemd to read an ``EnvironmentFile`` in a home directory. The device's unit
therefore marks that file as optional, and names it in ``ROOST_SETTINGS_FILE`` too.
"""

import re
import shlex
from collections.abc import MutableMapping
from pathlib import Path
from typing import Final

SETTINGS_FILE_VARIABLE: Final = "ROOST_SETTINGS_FILE"
_ASSIGNMENT: Final = re.compile(r"([A-Za-z_]\w*)\s*=\s*(.*)")


def load_unread_settings(environ: MutableMapping[str, str]) -> None:
    """Add the settings of the unit's file to an environment that lacks them.

    Raises:
        SystemExit: If the file cannot be read.
    """
    file = environ.pop(SETTINGS_FILE_VARIABLE, None)
    if file is None or "ROOST_STATE_DIR" in environ:
        return
    try:
        environ.update(parse_settings(Path(file).read_text("utf-8")))
    except (OSError, ValueError) as error:
        raise SystemExit(f"roost: cannot read {Path(file).absolute()}: {error}") from error


def parse_settings(text: str) -> dict[str, str]:
    """Parse one-line assignments as systemd does: nothing is expanded, and quotes are optional.

    Raises:
        ValueError: If a quote is not closed.
    """
    assignments = filter(None, (_ASSIGNMENT.fullmatch(line.strip()) for line in text.split("\n")))
    return {match[1]: _unquote(match[2]) for match in assignments}


def _unquote(value: str) -> str:
    if value.startswith(("'", '"')):
        return "".join(shlex.split(value))
    return re.sub(r"\\(.)", r"\1", value)
