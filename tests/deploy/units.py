"""deploy/systemd, read as far as the tests need it."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from roost.site.service_registry import singleton_services

from .compose import ROOT

FOLDER = ROOT / "deploy" / "systemd"
STATE_ROOT = "/var/lib"


@dataclass(frozen=True)
class Unit:
    """One service.

    Attributes:
        file: Where it is written.
        lines: Its assignments, in order.
        instance: The value of %i.
    """

    file: Path
    lines: tuple[tuple[str, str], ...]
    instance: str

    def all(self, key: str) -> list[str]:
        """All values of a key, with specifiers put in."""
        found = [value for each, value in self.lines if each == key]
        return [v.replace("%S", STATE_ROOT).replace("%i", self.instance) for v in found]

    def one(self, key: str) -> str | None:
        """The last value of a key."""
        return next(reversed(self.all(key)), None)

    @property
    def name(self) -> str:
        """Its name, such as `roost-manager`, with the instance."""
        return self.file.stem + self.instance

    @property
    def command(self) -> list[str]:
        """The unit's command."""
        return shlex.split(self.one("ExecStart") or "")

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that the unit sets."""
        words = [word for each in self.all("Environment") for word in shlex.split(each)]
        return dict(word.split("=", 1) for word in words)


def read(name: str, instance: str = "") -> Unit:
    """Read a unit of deploy/systemd."""
    return read_file(FOLDER / f"{name}.service", instance)


def read_file(file: Path, instance: str = "") -> Unit:
    """Read a unit file."""
    rows = [line.partition("=") for line in file.read_text(encoding="utf-8").splitlines()]
    lines = tuple((key, value) for key, mark, value in rows if mark and not key.startswith("#"))
    return Unit(file, lines, instance)


def all_units(proplets: Sequence[str]) -> list[Unit]:
    """All services, the broker first, and these proplets."""
    names = ("roost-broker", *(f"roost-{service.name}" for service in singleton_services()))
    units = [*map(read, names), *(read("roost-proplet@", each) for each in proplets)]
    return [*units, read("roost-operator")]
