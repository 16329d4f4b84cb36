"""The owner's file about private data, read: TOML to frozen entries, each problem with its line.

The rules are GUEST-040 ff.; ``data_guard`` says what the entries mean to a task.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from roost.chassis.toml import Path, TomlInvalid, line_of, read_toml
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.sums import LEAST, MOST
from roost.wire.ids import ID_PATTERN
from roost.wire.topic import filter_problem

ANY: Final = "*"
_DIGEST: Final = "sha256:"
_IMAGE: Final = re.compile(rf"{_DIGEST}[0-9a-f]{{64}}|{PROGRAM_SCHEME}{ID_PATTERN}")
_KEYS: Final = ("mount", "images", "topics", "reports", "sum_of", "numbers")
LEAST_EPSILON: Final = 0.01
MOST_EPSILON: Final = 100.0
LEAST_DELTA: Final = 1e-15
MOST_DELTA: Final = 0.01


class RulesInvalid(ValueError):  # noqa: N818 - names what cannot be read
    """The file has errors; the message has file and line of each."""


@dataclass(frozen=True, slots=True)
class Limit:
    """One ``[[budget]]``: how much all tasks that read a mount may tell of one of its rows."""

    epsilon: float
    delta: float


@dataclass(frozen=True, slots=True)
class Grant:
    """One ``[[allow]]``: these programs may read the mount, and then write to these topics.

    Attributes:
        mount: Name of the mount.
        images: SHA-256 of the guests, 64 hexadecimal digits each; ``program:NAME``; or ``ANY``.
        topics: MQTT filters.
        reports: Whether what they say of themselves may go out, too.
        sum_of: What they make of it leaves the device only inside a sum of so many; None: as it is.
        numbers: How many numbers they hand in to it; None: as many as they make.
        budget: The mount's, which holds for all its entries; None: nothing is counted.
    """

    mount: str
    images: frozenset[str]
    topics: tuple[str, ...]
    reports: bool = False
    sum_of: int | None = None
    numbers: int | None = None
    budget: Limit | None = None

    def within(self, budget: Limit) -> "Grant":
        """Return what is left of it under a budget: nobody unknown, and nothing uncounted."""
        return replace(self, images=self.images - {ANY}, reports=False, budget=budget)

    def admits(self, image: str) -> bool:
        """Tell whether a guest of this SHA-256, or ``program:NAME``, may read the mount."""
        return ANY in self.images or image in self.images


def sums_by_program(grants: Iterable[Grant], mount: str) -> dict[str, int]:
    """Return who may read a mount, each with the devices that its sums need; 0: it needs none.

    Of several entries for a program the strictest counts.
    """
    found = dict[str, int]()
    for grant in grants:
        if grant.mount == mount:
            for image in sorted(grant.images):
                found[image] = max(found.get(image, 0), grant.sum_of or 0)
    return found


def limits_of(grants: Iterable[Grant]) -> dict[str, Limit]:
    """Return the budgets of the mounts that these entries are about."""
    return {grant.mount: grant.budget for grant in grants if grant.budget is not None}


def read_grants(file: str, content: bytes) -> tuple[Grant, ...]:
    """Read the whole file.

    Args:
        file: Its name, for messages.
        content: Its bytes.

    Raises:
        RulesInvalid: with every problem there is.
    """
    try:
        document, lines = read_toml(content)
    except TomlInvalid as error:
        raise RulesInvalid(f"{file}:{error.line}: {error.text}") from None
    reader = _Reader(file, lines)
    reader.unknown_keys(document, ("allow", "budget"), ())
    grants = tuple(reader.grant(*each) for each in reader.tables(document, "allow"))
    reader.any_beside_sums(grants)
    limits = reader.limits(document)
    if reader.problems:
        raise RulesInvalid("; ".join(reader.problems))
    unread = sorted(limits.keys() - {grant.mount for grant in grants})
    grants += tuple(Grant(mount, frozenset(), ()) for mount in unread)
    return tuple(
        each.within(limits[each.mount]) if each.mount in limits else each for each in grants
    )


@dataclass
class _Reader:
    file: str
    lines: dict[Path, int]
    problems: list[str] = field(default_factory=list)

    def complain(self, path: Path, text: str) -> None:
        self.problems.append(f"{self.file}:{line_of(self.lines, path)}: {text}")

    def unknown_keys(self, table: Mapping[str, Any], known: tuple[str, ...], path: Path) -> None:
        for key in table:
            if key not in known:
                self.complain((*path, key), f"unknown key '{key}'; known: {', '.join(known)}")

    def tables(self, document: Mapping[str, Any], name: str) -> list[tuple[dict[str, Any], Path]]:
        found = document.get(name, [])
        if not isinstance(found, list) or not all(isinstance(each, dict) for each in found):
            self.complain((name,), f"write it as [[{name}]]")
            return []
        return [(each, (name, index)) for index, each in enumerate(found)]

    def limits(self, document: Mapping[str, Any]) -> dict[str, Limit]:
        found = dict[str, Limit]()
        for table, path in self.tables(document, "budget"):
            self.unknown_keys(table, ("mount", "epsilon", "delta"), path)
            mount = self._mount(table, path)
            if mount and mount in found:
                self.complain(path, f"mount '{mount}' has a budget already: leave one of them out")
            found[mount] = Limit(
                self._number(table, (*path, "epsilon"), LEAST_EPSILON, MOST_EPSILON),
                self._number(table, (*path, "delta"), LEAST_DELTA, MOST_DELTA),
            )
        return found

    def _number(self, table: Mapping[str, Any], path: Path, least: float, most: float) -> float:
        found = table.get(str(path[-1]), "")
        if type(found) in (int, float) and least <= found <= most:
            return float(found)
        self.complain(path, f"'{path[-1]}' must be a number from {least:g} to {most:g}")
        return least

    def grant(self, table: Mapping[str, Any], path: Path) -> Grant:
        self.unknown_keys(table, _KEYS, path)
        reports = table.get("reports", False)
        if not isinstance(reports, bool):
            self.complain((*path, "reports"), "'reports' must be true or false")
        images = self._texts(table, "images", path)
        topics = self._texts(table, "topics", path)
        for text in images:
            if text != ANY and _IMAGE.fullmatch(text) is None:
                self.complain(
                    (*path, "images"),
                    f"'{text:.100}' is not a digest: write sha256: and 64 digits, program:x, "
                    'or "*"',
                )
        for text in topics:
            problem = filter_problem(text)
            if problem is not None:
                self.complain((*path, "topics"), f"'{text:.100}' is not an MQTT filter: {problem}")
        return Grant(
            self._mount(table, path),
            frozenset(text.removeprefix(_DIGEST) for text in images),
            topics,
            reports is True,
            self._sum_of(table, path),
            self._numbers(table, path),
        )

    def any_beside_sums(self, grants: tuple[Grant, ...]) -> None:
        """Refuse `*` where numbers leave inside sums: some program puts into them what it likes."""
        summed = {grant.mount for grant in grants if grant.sum_of is not None}
        for index, grant in enumerate(grants):
            if ANY in grant.images and grant.mount in summed:
                self.complain(
                    ("allow", index, "images"),
                    f"'sum_of' protects mount '{grant.mount}' only from programs that its owner "
                    'knows: name them instead of "*"',
                )

    def _sum_of(self, table: Mapping[str, Any], path: Path) -> int | None:
        found = table.get("sum_of")
        if found is None:
            return None
        if type(found) is not int or not LEAST <= found <= MOST:
            self.complain((*path, "sum_of"), f"'sum_of' must be from {LEAST} to {MOST}")
            return None
        if table.get("reports") is True:
            self.complain(
                (*path, "reports"),
                "'reports' would tell what 'sum_of' hides: leave one of them out",
            )
        return found

    def _numbers(self, table: Mapping[str, Any], path: Path) -> int | None:
        found = table.get("numbers")
        if found is None:
            return None
        if type(found) is int and found > 0 and "sum_of" in table:
            return found
        self.complain((*path, "numbers"), "'numbers' must be at least 1, and needs 'sum_of'")
        return None

    def _mount(self, table: Mapping[str, Any], path: Path) -> str:
        name = table.get("mount")
        if isinstance(name, str) and re.fullmatch(ID_PATTERN, name):
            return name
        problem = "is missing" if name is None else "is not a mount name"
        self.complain((*path, "mount"), f"'mount' {problem}")
        return ""

    def _texts(self, table: Mapping[str, Any], name: str, path: Path) -> tuple[str, ...]:
        found = table.get(name)
        if isinstance(found, list) and all(isinstance(each, str) for each in found):
            return tuple(found)
        problem = "is missing" if found is None else "must be a list of texts"
        self.complain((*path, name), f"'{name}' {problem}; an empty list allows nothing")
        return ()
