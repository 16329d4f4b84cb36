"""Loading of the owner's mount rules file (rules GUEST-040, -041, -049)."""

import threading
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Final

from roost.chassis.errors import ChassisError
from roost.chassis.installed_purposes import load_purposes
from roost.chassis.logs import get_logger
from roost.proplet.core.data_grants import InvalidRulesError, read_grants
from roost.proplet.core.mount_rules import MountRules
from roost.wire.refusal import sanitize_text

LOCAL_BROKER_FILE_NAME: Final = "local-broker.toml"
MAX_BYTES: Final = 1_000_000
_parse: Final = lru_cache(maxsize=1)(read_grants)
"""Parses the content only when it has changed, because one task checks the rules several times."""


class RulesLoadError(ChassisError):
    """The mount rules cannot be loaded, so the proplet must not start."""


class MountRulesFile:
    """The mount rules file, reread on every access because it is small and may be edited."""

    def __init__(
        self, path: Path | None, *, required: bool = False, is_trusted: Callable[[], bool] = bool
    ) -> None:
        """Load the file for the first time.

        Args:
            path: The file, or None if the device has no data to protect.
            required: Whether the file must already exist.
            is_trusted: Returns whether the owner trusts the site; by default, the owner does not.

        Raises:
            RulesLoadError: If the file is invalid, unreadable, or required but missing.
        """
        self._path, self._is_trusted = path, is_trusted
        self._lock = threading.Lock()
        self._rules = MountRules(catalog=load_purposes())
        if required and path is not None and not path.exists():
            raise RulesLoadError(f"ROOST_MOUNT_RULES must name an existing file, got {path}")
        broken = self.current().broken
        if broken is not None:
            raise RulesLoadError(f"cannot load the data rules: {broken}")

    @property
    def local_broker_file(self) -> Path | None:
        """The path of the local broker's declaration, which is stored beside the rules."""
        return self._path and self._path.with_name(LOCAL_BROKER_FILE_NAME)

    def stamp(self) -> tuple[int, ...]:
        """Return a value that changes with the owner's trust and the rules file, unread."""
        try:
            status = None if self._path is None else self._path.stat()
        except OSError:
            status = None
        file = () if status is None else (status.st_ino, status.st_mtime_ns, status.st_size)
        return (self._is_trusted(), *file)

    def current(self) -> MountRules:
        """Return the current data access rules, which deny all access if the file is unreadable."""
        with self._lock:
            before = replace(self._rules, trusts_site=self._is_trusted())
            if self._path is None:
                return before
            try:
                self._rules = before.reloaded(_parse(str(self._path), self._read(self._path)))
            except (OSError, InvalidRulesError) as error:
                self._rules = before.with_error(_describe_error(self._path, error))
            if self._rules.broken != before.broken:
                _log_status(self._rules.broken)
            return self._rules

    @staticmethod
    def _read(path: Path) -> bytes:
        try:
            with path.open("rb") as file:
                content = file.read(MAX_BYTES + 1)
        except FileNotFoundError:
            return b""
        if len(content) > MAX_BYTES:
            raise InvalidRulesError(f"{path}: the file is larger than {MAX_BYTES} bytes")
        return content


def _describe_error(path: Path, error: Exception) -> str:
    message = f"{path}: {error.strerror}" if isinstance(error, OSError) else str(error)
    return sanitize_text(message)  # it is published in telemetry


def _log_status(broken: str | None) -> None:
    if broken is None:
        get_logger().info("rules.readable_again")
    else:
        get_logger().error("rules.unreadable", why=broken)
