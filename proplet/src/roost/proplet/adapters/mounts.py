"""The device's private data: each folder below the data folder is a mount of its name."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.proplet.adapters.data_rules import RulesFile
from roost.proplet.adapters.ledgers import Ledgers
from roost.proplet.core.data_grants import limits_of
from roost.proplet.core.data_guard import Guard
from roost.proplet.errors import MountUnknown
from roost.protocol.task.budgets import Budget
from roost.wire.ids import ID_PATTERN

_NAME: Final = re.compile(ID_PATTERN)
OPTIONAL: Final = "?"


@dataclass(frozen=True, slots=True)
class Mounts:
    """What data there is, and who may read it.

    Attributes:
        data_dir: Holds the folders; None: there is no data.
        rules: What the owner says of them.
        ledgers: What is spent of their budgets; None: nobody reads a mount that has one.
    """

    data_dir: Path | None
    rules: RulesFile
    ledgers: Ledgers | None = None

    def find(self) -> dict[str, Path]:
        """Return the mounts that are there now; a new folder is one without a restart."""
        return find(self.data_dir)

    def guarded(self) -> tuple[str, ...]:
        """Return the names of the mounts that are not for everybody."""
        return tuple(sorted(self.rules.now().guarded))

    def budgets(self) -> dict[str, Budget]:
        """Return the budgets that mounts have, with what is spent of them."""
        if self.ledgers is None:
            return {}
        limits = limits_of(self.rules.now().grants)
        return {name: self.ledgers.budget(name, limits[name]) for name in sorted(limits)}

    def held_for(self, image: str) -> frozenset[str]:
        """Return the mounts of which a program may let out only sums, or what is counted."""
        return self.rules.now().held_for(image)

    def guard(self, names: Iterable[str], known: Mapping[str, Path]) -> Guard:
        """Return what a task that reads these mounts has to be allowed.

        Args:
            names: Of the mounts.
            known: All mounts that are there.
        """
        rules = self.rules.now()
        names = set(names)
        same = {each for each in rules.guarded if _is_among(each, names, known)}
        return rules.guard(names | same)


def _is_among(guarded: str, names: Iterable[str], known: Mapping[str, Path]) -> bool:
    """Tell whether one of the mounts holds files of a guarded one, whatever it is called."""
    place = known.get(guarded)
    others = [known[name] for name in names if name in known]
    return place is not None and any(
        place.is_relative_to(other) or other.is_relative_to(place) for other in others
    )


def find(data_dir: Path | None) -> dict[str, Path]:
    """Return the mounts of a data folder, symbolic links resolved."""
    if data_dir is None or not data_dir.is_dir():
        return {}
    return {
        path.name: path.resolve()
        for path in sorted(data_dir.iterdir())
        if _NAME.fullmatch(path.name) and path.is_dir()
    }


def names_of(wanted: Iterable[str]) -> set[str]:
    """Return the names of the mounts that a task asks for, optional ones included."""
    return {mark.removesuffix(OPTIONAL) for mark in wanted}


def choose(wanted: Iterable[str], known: Mapping[str, Path]) -> dict[str, Path]:
    """Return the mounts that a task gets; ``name?`` is left out where there is none.

    Raises:
        MountUnknown: a mount without the question mark is not there.
    """
    chosen = {}
    for mark in wanted:
        name = mark.removesuffix(OPTIONAL)
        if name in known:
            chosen[name] = known[name]
        elif not mark.endswith(OPTIONAL):
            has = ", ".join(known) or "none at all"
            raise MountUnknown(f"this proplet has no data mount '{name}'; it has: {has}")
    return chosen
