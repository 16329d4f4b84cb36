"""The parser of a device's settings file, `proplet.env`.

SELinux forbids systemd to read an ``EnvironmentFile`` in a home directory. The device's unit
therefore marks that file as optional, and names it in ``ROOST_SETTINGS_FILE`` for the launcher.
"""

import re
import shlex
from collections.abc import MutableMapping
from pathlib import Path
from typing import Final

SETTINGS_FILE_VARIABLE: Final = "ROOST_SETTINGS_FILE"
_ASSIGNMENT: Final = re.compile(r"(?:export\s+)?([A-Za-z_]\w*)\s*=\s*(.*)")
_COMMENTED: Final = re.compile(r"""((?:'[^']*'|"(?:[^"\\]|\\.)*"|\\.|[^'"\\])*?)\s+#.*""")


def load_unread_settings(environ: MutableMapping[str, str]) -> None:
    """Add the settings of the unit's file to an environment that lacks them.

    Raises:
        SystemExit: If the file cannot be read.
    """
    file = environ.pop(SETTINGS_FILE_VARIABLE, None)
    if file is None or "ROOST_STATE_DIR" in environ:
        return
    try:
        environ.update(parse_settings(Path(file).read_text("utf-8"), has_comments=False))
    except (OSError, ValueError) as error:
        raise SystemExit(f"roost: cannot read {Path(file).absolute()}: {error}") from error


def parse_settings(text: str, *, has_comments: bool = True) -> dict[str, str]:
    """Parse one-line assignments, in which nothing is expanded and quotes are optional.

    Args:
        text: The file's content.
        has_comments: Whether a comment may follow a value, as in a shell. For systemd, it may not.

    Raises:
        ValueError: If a quote is not closed.
    """
    assignments = filter(None, (_ASSIGNMENT.fullmatch(line.strip()) for line in text.split("\n")))
    return {match[1]: _parse_value(match[2], has_comments) for match in assignments}


def _parse_value(value: str, has_comments: bool) -> str:
    if has_comments and (commented := _COMMENTED.fullmatch(value)):
        value = commented[1]
    if value.startswith(("'", '"')):
        return "".join(shlex.split(value))
    return re.sub(r"\\(.)", r"\1", value)
