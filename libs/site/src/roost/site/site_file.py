"""`roost.toml`, the file in the state folder that holds the options of `roost up`."""

import difflib
import os
import re
import shlex
import stat
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from roost.chassis.alerts.urls import check_urls
from roost.chassis.network.route import normalize_public_url
from roost.chassis.toml import InvalidTomlError, parse_toml
from roost.client.errors import UsageError
from roost.proplet.file_modes import STATE_FIX, is_always_shared
from roost.site.device.toml_editing import edit_toml_text
from roost.site.secret_files import write_private
from roost.site.settings import parse_host, parse_listen_address
from roost.site.state_dir import SITE_FILE

RESTORED_NAME: Final = f"{SITE_FILE}.restored"
"""The name of the file after a restore, under which it has no effect."""
OFF: Final = "off"
AUTO: Final = "auto"
_MAX_PORT: Final = 65_535
Options = dict[str, Any]
"""Values by key. An absent key was never set; None, False or no hosts means turned off."""

_HEADER: Final = """\
# The options of `roost up` for this folder. Edit them, then restart Roost.
# A command-line option overrides its line here, and updates it. "off" turns an option off.
# Relative paths start at this folder, but use absolute ones in the alert command.
# Keep this file private: Roost runs that command.
"""


def _text(check: Callable[[str], object] = str) -> Callable[[object], str | None]:
    def parse(value: object) -> str | None:
        if value is False or value in (OFF, ""):
            return None
        if not isinstance(value, str) or "\0" in value:
            raise ValueError("must be text in quotes")
        check(value)
        return value

    return parse


def _url(*schemes: str) -> Callable[[object], str | None]:
    def check(value: str) -> None:
        if not value.startswith(schemes):
            raise ValueError(f"must start with {' or '.join(schemes)}")

    return _text(check)


def _alert_urls(value: object) -> str | list[str] | None:
    if value is False or value in (OFF, "", [OFF], [""], []):
        return None
    urls = check_urls(value if isinstance(value, list) else [value])
    return urls[0] if len(urls) == 1 else urls


def _hosts(value: object) -> list[str]:
    if value is False or value in (OFF, "", [OFF]):
        return []
    hosts = value if isinstance(value, list) else [value]
    if not all(isinstance(host, str) and host != OFF and parse_host(host) for host in hosts):
        raise ValueError("must be either off or host names")
    return list(map(str, hosts))


def _switch(value: object) -> bool:
    if not isinstance(value, bool) and value != OFF:
        raise ValueError("must be true or false, without quotes")
    return value is True


def _dashboard_port(value: object) -> int | str | None:
    if value is False or value == OFF:
        return None
    if value in (AUTO, ""):
        return AUTO
    if not re.fullmatch("[0-9]{1,5}", digits := str(value)) or int(digits) > _MAX_PORT:
        raise ValueError(f"must be a port number, {AUTO} or {OFF}")
    return int(digits)


def _minutes(value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= 1:
        raise ValueError("must be a number of minutes, at least 1")
    return value


class _Key(NamedTuple):
    parse: Callable[[object], object]
    example: str
    comment: str


_KEYS: Final = {
    "listen": _Key(
        _text(parse_listen_address),
        '"0.0.0.0:8883"',
        "The address at which devices connect, with TLS. It also opens the next two ports.",
    ),
    "hosts": _Key(
        _hosts,
        '["roost.example"]',
        "The names by which devices reach this machine; [] for its own.",
    ),
    "broker": _Key(
        _url("mqtts://", "mqtt://"),
        '"mqtts://roost.example:8883"',
        "Only for a site with a standby: the broker that its servers share.",
    ),
    "public_url": _Key(
        _text(normalize_public_url),
        '"https://roost.example"',
        "One HTTPS URL for devices, phones and the dashboard. It needs `listen`.",
    ),
    "public_listen": _Key(
        _url("http://", "https://"),
        '"http://127.0.0.1:8880"',
        "The local address of the public URL, such as behind a reverse proxy.",
    ),
    "public_cert": _Key(_text(), '"fullchain.pem"', "The certificate chain of the public URL."),
    "public_key": _Key(_text(), '"privkey.pem"', "The private key of that certificate."),
    "phones": _Key(
        _switch, "true", "Accept phones: over HTTPS with `listen`, else over HTTP from any address."
    ),
    "dashboard_port": _Key(_dashboard_port, "8080", 'The port of the dashboard, or "auto".'),
    "backups": _Key(_text(), '"/backup"', "The folder for daily backups. The last 14 are kept."),
    "alert_command": _Key(
        _text(),
        """'mail -s "$ROOST_ALERT" me@example.org'""",
        "A shell command that receives each alert.",
    ),
    "alert_url": _Key(
        _alert_urls,
        '"https://ntfy.sh/my-secret-topic"',
        "A webhook or an Apprise URL that receives each alert, or a list of them.",
    ),
    "alert_site": _Key(_text(), '"plant-north"', "The name of this site in alerts."),
    "alert_after": _Key(_minutes, "10", "The minutes that a problem must last to cause an alert."),
    "alert_info": _Key(_switch, "true", "Also send the alerts that need no action."),
}
KEYS: Final = tuple(_KEYS)
_PATHS: Final = ("public_cert", "public_key", "backups")


def option_flag(key: str) -> str:
    """Return the option of `roost up` that sets a key."""
    return "--host" if key == "hosts" else f"--{key.replace('_', '-')}"


def suspends_phones(options: Options, *, used_https: bool) -> bool:
    """Return whether phones are off with the listener, so that they never fall back to HTTP.

    Args:
        options: The options in effect.
        used_https: Whether the phone bridge used HTTPS when it last ran.
    """
    return used_https and options.get("phones") is True and options.get("listen", "") is None


def parse_option(key: str, value: object) -> Any:
    """Return the value of a command-line option as it is stored.

    Raises:
        UsageError: If it is invalid.
    """
    try:
        return _parse(key, value, Path.cwd())
    except ValueError as error:
        verb = "" if str(error).startswith("must") else " is invalid:"
        raise UsageError(f"{option_flag(key)}{verb} {error}") from None


def _parse(key: str, value: object, folder: Path) -> object:
    parsed = _KEYS[key].parse(value)
    if key in _PATHS and isinstance(parsed, str):
        return str(folder / os.path.expanduser(parsed))  # noqa: PTH111 - it never raises
    return parsed


def read_options(file: Path) -> Options:
    """Return the options in a file, or none if it is missing. Its owner is not checked.

    Raises:
        UsageError: If it is unreadable or has a mistake.
    """
    return _parse_file(file, _read(file, check_owner=False))


def load_trusted_options(file: Path) -> Options:
    """Return the options to start a site with, and make their file private.

    Raises:
        UsageError: As for `read_options`, and if another user may have written the file.
    """
    options = _parse_file(file, _read(file, check_owner=True))
    with suppress(OSError):  # It is missing, or on a read-only file system.
        if file.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO):
            file.chmod(stat.S_IRUSR | stat.S_IWUSR)
    return options


def store_options(file: Path, options: Options) -> None:
    """Set these options in the file, and leave its other lines and its comments unchanged.

    Raises:
        UsageError: As for `load_trusted_options`, and if a value is not valid UTF-8.
        OSError: If the file cannot be written.
    """
    text = _read(file, check_owner=True)
    stored = _parse_file(file, text)
    changes = {key: value for key, value in options.items() if stored.get(key, ...) != value}
    if not changes:
        return
    text = text or _HEADER + "".join(
        f"\n# {key.comment}\n# {name} = {key.example}\n" for name, key in _KEYS.items()
    )
    for name in changes.keys() - stored.keys():  # Put the value under its explanation.
        line = re.escape(f"{name} = {_KEYS[name].example}")
        text = re.sub(rf"^# ({line}\r?)$", r"\1", text, count=1, flags=re.MULTILINE)
    values = {key: OFF if value is None else value for key, value in changes.items()}
    content = edit_toml_text(file, text.encode(), lambda table: table.update(values))
    write_private(file.resolve(), content)


def _read(file: Path, *, check_owner: bool) -> str:
    try:
        if not stat.S_ISREG(file.stat().st_mode):
            raise UsageError(f"{file} is not a regular file: remove it")
        with file.open("rb") as stream:
            if check_owner:
                _require_private(file, os.fstat(stream.fileno()))
            content = stream.read()
    except (FileNotFoundError, NotADirectoryError):
        return ""
    except OSError as error:
        raise UsageError(
            f"cannot read {file}: {error.strerror}; run this command as the file's owner"
        ) from error
    try:
        return content.decode().removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise UsageError(f"{file}, line {line}: invalid text; save the file as UTF-8") from None


def _require_private(file: Path, status: os.stat_result) -> None:
    path = shlex.quote(str(file))
    if sys.platform != "win32" and status.st_uid != os.geteuid():
        reason = "it belongs to another user"
        fix = (
            f"Run Roost as that user, or review the file and run `sudo chown {os.geteuid()} {path}`"
        )
    elif status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        reason, fix = "other users can write it", f"Review it, then run `chmod 600 {path}`"
        if is_always_shared(file):
            fix = f"Its file system ignores chmod, so remove it, or {STATE_FIX}"
    else:
        return
    raise UsageError(f"cannot use {file}: {reason}, and it can open ports and run a command. {fix}")


def _parse_file(file: Path, text: str) -> Options:
    try:
        values = parse_toml(text)
    except InvalidTomlError as error:
        raise UsageError(
            f"{file}, line {error.line}: invalid TOML: {error.text.removeprefix('not TOML: ')}. "
            'Write each option once, with text in quotes, as in listen = "0.0.0.0"'
        ) from None
    options = {}
    for key, value in values.items():
        where = f"{file}, line {_find_line(text, key)}"
        if key not in _KEYS:
            similar = difflib.get_close_matches(key.lower(), KEYS, 1, cutoff=0.75)
            fix = f"use {similar[0]}" if similar else f"remove it, or use one of {', '.join(KEYS)}"
            raise UsageError(f"{where}: unknown option {key!r}; {fix}")
        try:
            options[key] = _parse(key, value, file.parent)
        except (ValueError, UsageError) as error:
            raise UsageError(
                f"{where}: invalid {key}: {error}. Example: {key} = {_KEYS[key].example}"
            ) from None
    return options


def _find_line(text: str, key: str) -> int:
    """Return the number of the line that defines a top-level key or table."""
    match = re.search(rf"""^[ \t\["']*{re.escape(key)}["' \t]*[=.\]]""", text, re.MULTILINE)
    return text.count("\n", 0, match.start()) + 1 if match else 1
