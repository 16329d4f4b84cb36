"""Kafka client settings from a properties file, as `kcat -F` reads them.

Values are literal, unlike Java's, so a password may contain backslashes. Errors give a line's
number but never its text, which may be a secret.
"""

import codecs
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

_MAX_BYTES: Final = 100_000
_JAAS: Final = "sasl.jaas.config"
_SETTING: Final = re.compile(r"([a-z][a-z0-9._]*)\s*[=:]\s*([^\0]*)")
_JAAS_OPTION: Final = r"""\s+(username|password)\s*=\s*("[^"\\]*"|'[^'\\]*'|[\w.-]+)"""
_JAAS_LOGIN: Final = re.compile(
    rf"[\w.]+\.(?:Plain|Scram)LoginModule\s+required{_JAAS_OPTION}{_JAAS_OPTION}\s*;?"
)


class InvalidPropertiesError(ValueError):
    """A properties file or a setting that cannot be used."""


def read_properties(file: Path) -> dict[str, str]:
    """Return the librdkafka settings in a file. If a name is repeated, its last value counts.

    Raises:
        InvalidPropertiesError: If the file is unreadable or invalid.
    """
    settings = {}
    lines = enumerate((line.strip() for line in re.split(r"\r\n?|\n", _read_text(file))), 1)
    for number, line in lines:
        if not line or line.startswith(("#", "!")):
            continue
        if (match := _SETTING.fullmatch(line)) is None:
            raise InvalidPropertiesError(f"{file}:{number}: expected NAME=VALUE on one line")
        name, *parts = match.groups()
        while name == _JAAS and parts[-1].endswith("\\"):
            parts[-1:] = parts[-1][:-1], next(lines, (0, ""))[1]
        settings[name] = "".join(parts)
    return translate_jaas(settings)


def translate_jaas(settings: Mapping[str, str]) -> dict[str, str]:
    """Replace Java's `sasl.jaas.config` with librdkafka's user name and password.

    Raises:
        InvalidPropertiesError: If it holds anything but a PLAIN or SCRAM login.
    """
    others = dict(settings)
    if (jaas := others.pop(_JAAS, None)) is None:
        return others
    match = _JAAS_LOGIN.fullmatch(jaas.strip())
    if match is None or match[1] == match[3]:
        raise InvalidPropertiesError(
            f"{_JAAS} must be a PlainLoginModule or ScramLoginModule with only a username and a "
            "password, and no backslash escapes; replace it with librdkafka's settings, such as "
            "sasl.username and sasl.password"
        )
    login = {
        f"sasl.{name}": value[1:-1] if value[0] in "\"'" else value
        for name, value in (match.group(1, 2), match.group(3, 4))
    }
    return login | others


def _read_text(file: Path) -> str:
    try:
        with file.open("rb") as stream:
            content = stream.read(_MAX_BYTES + 1)
    except OSError as error:
        raise InvalidPropertiesError(f"cannot read {file}: {error.strerror}") from error
    if len(content) > _MAX_BYTES:
        raise InvalidPropertiesError(f"{file} is not a properties file: over {_MAX_BYTES:,} bytes")
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return content.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError:
        raise InvalidPropertiesError(f"{file} is not UTF-8; save it with that encoding") from None
