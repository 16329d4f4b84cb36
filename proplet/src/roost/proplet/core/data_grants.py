"""Parsing of the owner's mount rules from TOML into frozen entries, with line numbers in errors.

See rules GUEST-040 ff. ``data_guard`` applies the entries to a task.
"""

import json
import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final

from roost.chassis.toml import InvalidTomlError, Path, find_line, read_toml
from roost.protocol.task.owner_policy import (
    ANY_PROGRAM,
    MAX_PARTNERS,
    MIN_COUNT_SETTING,
    PARTNER_PATTERN,
)
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.wire.ids import ID_PATTERN
from roost.wire.json import dump_compact
from roost.wire.message import MAX_SAFE_INT
from roost.wire.purposes import PurposeLevel
from roost.wire.spelling import spelling_hint
from roost.wire.topic import find_filter_error

ANY: Final = "*"
_DIGEST: Final = "sha256:"
_IMAGE: Final = re.compile(rf"{_DIGEST}[0-9a-f]{{64}}|{PROGRAM_SCHEME}{ID_PATTERN}")
_KEYS: Final = (
    "mount",
    "images",
    "topics",
    "reports",
    "sum_of",
    "numbers",
    "partners",
    "settings",
    "requesters",
)
MAX_SETTINGS_BYTES: Final = 32_768
MIN_EPSILON: Final = 0.01
MAX_EPSILON: Final = 100.0
MIN_DELTA: Final = 1e-15
MAX_DELTA: Final = 0.01


class InvalidRulesError(ValueError):
    """The rules file is invalid. The message gives the file and line of each error."""


@dataclass(frozen=True, slots=True)
class PrivacyBudgetLimit:
    """A ``[[budget]]`` entry: the total privacy loss per row allowed across a mount's tasks."""

    epsilon: float
    delta: float


class GrantOrigin(StrEnum):
    """The reason that a grant is in force."""

    OWNER = "owner"
    """It is one of the dataset's own terms."""
    DEFAULT = "default"
    """It is one of the default terms."""
    APPROVAL = "approval"
    """The owner approved it beside the default terms."""
    TRUST = "trust"
    """The owner trusts the site."""
    SERVICE = "service"
    """A service read the dataset before the dataset had terms."""


@dataclass(frozen=True, slots=True)
class DataAccessGrant:
    """An ``[[allow]]`` entry: the programs that may read a mount, and where they may publish.

    The attributes after ``requesters`` are not in the file; ``effective_terms`` derives them.

    Attributes:
        mount: The mount's name.
        images: Guest SHA-256 digests (64 hexadecimal digits), ``program:NAME`` or ``ANY``.
        topics: MQTT filters for the allowed output topics.
        reports: Whether the programs' logs, progress and error details may also be sent.
        sum_of: The minimum number of devices in the secure sum that results must go into, or None
            if they may be sent unmasked.
        numbers: The required number of values in the contribution, or None for any number.
        budget: The mount's budget, shared by all its entries, or None if it has none.
        partners: The devices that must be in each secure sum, as ``NAME:FINGERPRINT``.
        settings_json: The settings for the programs to enforce, as a JSON object, or None.
        requesters: The users whose tasks the programs may run, or None for anyone's.
        origin: The reason that the grant is in force.
        purposes: The purposes for which it admits an installed guest. Empty if it pins its images.
        peers: The images that are guests of the previous release, which know no purposes.
        min_count: The lowest pooled threshold of a purpose's secure sums, or None for any.
    """

    mount: str
    images: frozenset[str]
    topics: tuple[str, ...]
    reports: bool = False
    sum_of: int | None = None
    numbers: int | None = None
    budget: PrivacyBudgetLimit | None = None
    partners: tuple[str, ...] = ()
    settings_json: str | None = None
    requesters: tuple[str, ...] | None = None
    origin: GrantOrigin = GrantOrigin.OWNER
    purposes: tuple[PurposeLevel, ...] = ()
    peers: frozenset[str] = frozenset()
    min_count: int | None = None

    @property
    def settings(self) -> dict[str, Any] | None:
        """The settings for the programs to enforce, or None if the entry has none."""
        return None if self.settings_json is None else dict(json.loads(self.settings_json))

    @property
    def program_settings_json(self) -> str | None:
        """The settings that the programs receive, which exclude what the proplet enforces."""
        if self.min_count is None:
            return self.settings_json
        settings = self.settings or {}
        return dump_compact({key: settings[key] for key in settings if key != MIN_COUNT_SETTING})

    @property
    def is_announced(self) -> bool:
        """Whether the entry has terms that belong in ``Presence.policies``."""
        has_terms = bool(self.settings_json or self.partners or self.numbers)
        is_approved_purpose = self.origin is GrantOrigin.APPROVAL and bool(self.purposes)
        return has_terms or is_approved_purpose or self.requesters is not None

    def with_budget(self, budget: PrivacyBudgetLimit) -> "DataAccessGrant":
        """Return this grant restricted for a budget: no wildcard image and no reports."""
        return replace(self, images=self.images - {ANY}, reports=False, budget=budget)

    def admits(self, image: str, *, is_program: bool = False) -> bool:
        """Return whether a guest, a program or a project may read the mount.

        Args:
            image: The SHA-256 of a guest or a project, or ``program:NAME``.
            is_program: Whether the digest is that of a project that the owner approved.
        """
        if ANY_PROGRAM in self.images:
            return is_program or image.startswith(PROGRAM_SCHEME)
        return ANY in self.images or image in self.images

    def serves(self, purpose: str | None) -> bool:
        """Return whether the grant allows a purpose, at any level."""
        return any(name == purpose for name, _ in self.purposes)


def highest_levels(grants: Iterable[DataAccessGrant]) -> dict[str, int]:
    """Return the highest level at which any of the grants allows each purpose."""
    levels = dict[str, int]()
    for grant in grants:
        for name, level in grant.purposes:
            levels[name] = max(level, levels.get(name, 0))
    return levels


def min_sum_size_by_program(grants: Iterable[DataAccessGrant], mount: str) -> dict[str, int]:
    """Map each program that may read a mount to its minimum devices per secure sum, or 0.

    If a program has several entries, the strictest applies.
    """
    sizes = dict[str, int]()
    for grant in grants:
        if grant.mount == mount:
            for image in sorted(grant.images):
                sizes[image] = max(sizes.get(image, 0), grant.sum_of or 0)
    return sizes


def privacy_budgets_by_mount(grants: Iterable[DataAccessGrant]) -> dict[str, PrivacyBudgetLimit]:
    """Return the budget of each mount in ``grants`` that has one."""
    return {grant.mount: grant.budget for grant in grants if grant.budget is not None}


def read_grants(file: str, content: bytes) -> tuple[DataAccessGrant, ...]:
    """Parse the access grants in the device owner's mount rules file.

    Args:
        file: The file's name, for error messages.
        content: The file's content.

    Raises:
        InvalidRulesError: If the file has errors. The message lists all of them.
    """
    try:
        document, lines = read_toml(content)
    except InvalidTomlError as error:
        raise InvalidRulesError(f"{file}:{error.line}: {error.text}") from None
    reader = _Reader(file, lines)
    reader.unknown_keys(document, ("allow", "budget"), ())
    grants = tuple(reader.grant(*entry) for entry in reader.tables(document, "allow"))
    reader.reject_wildcard_with_sums(grants)
    limits = reader.limits(document)
    if reader.problems:
        raise InvalidRulesError("; ".join(reader.problems))
    ungranted = sorted(limits.keys() - {grant.mount for grant in grants})
    grants += tuple(DataAccessGrant(mount, frozenset(), ()) for mount in ungranted)
    return tuple(
        grant.with_budget(limits[grant.mount]) if grant.mount in limits else grant
        for grant in grants
    )


def _is_setting(value: Any) -> bool:
    """Return whether a TOML value is a scalar that JSON represents exactly, or a list of them."""
    return all(
        isinstance(item, str)
        or (isinstance(item, int) and abs(item) <= MAX_SAFE_INT)
        or (isinstance(item, float) and math.isfinite(item))
        for item in (value if isinstance(value, list) else [value])
    )


@dataclass
class _Reader:
    file: str
    lines: dict[Path, int]
    problems: list[str] = field(default_factory=list)

    def add_problem(self, path: Path, text: str) -> None:
        self.problems.append(f"{self.file}:{find_line(self.lines, path)}: {text}")

    def unknown_keys(self, table: Mapping[str, Any], known: tuple[str, ...], path: Path) -> None:
        for key in table:
            if key not in known:
                problem = f"unknown key '{key}'{spelling_hint(key, known)}"
                self.add_problem((*path, key), f"{problem}; known: {', '.join(known)}")

    def tables(self, document: Mapping[str, Any], name: str) -> list[tuple[dict[str, Any], Path]]:
        tables = document.get(name, [])
        if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
            self.add_problem((name,), f"'{name}' must be an array of tables: [[{name}]]")
            return []
        return [(table, (name, index)) for index, table in enumerate(tables)]

    def limits(self, document: Mapping[str, Any]) -> dict[str, PrivacyBudgetLimit]:
        limits = dict[str, PrivacyBudgetLimit]()
        for table, path in self.tables(document, "budget"):
            self.unknown_keys(table, ("mount", "epsilon", "delta"), path)
            mount = self._mount(table, path)
            if mount and mount in limits:
                self.add_problem(
                    path, f"dataset '{mount}' already has a budget; remove one of them"
                )
            limits[mount] = PrivacyBudgetLimit(
                self._number(table, (*path, "epsilon"), MIN_EPSILON, MAX_EPSILON),
                self._number(table, (*path, "delta"), MIN_DELTA, MAX_DELTA),
            )
        return limits

    def _number(self, table: Mapping[str, Any], path: Path, least: float, most: float) -> float:
        value = table.get(str(path[-1]), "")
        if type(value) in (int, float) and least <= value <= most:
            return float(value)
        self.add_problem(path, f"'{path[-1]}' must be a number from {least:g} to {most:g}")
        return least

    def grant(self, table: Mapping[str, Any], path: Path) -> DataAccessGrant:
        self.unknown_keys(table, _KEYS, path)
        reports = table.get("reports", False)
        if not isinstance(reports, bool):
            self.add_problem((*path, "reports"), "'reports' must be true or false")
        images = self._texts(table, "images", path)
        topics = self._texts(table, "topics", path)
        for text in images:
            if text != ANY and _IMAGE.fullmatch(text) is None:
                self.add_problem(
                    (*path, "images"),
                    f"'{text:.100}' is not a digest: use sha256: followed by 64 hex digits, "
                    'program:NAME or "*"',
                )
        for text in topics:
            problem = find_filter_error(text)
            if problem is not None:
                self.add_problem(
                    (*path, "topics"), f"'{text:.100}' is not an MQTT filter: {problem}"
                )
        return DataAccessGrant(
            self._mount(table, path),
            frozenset(text.removeprefix(_DIGEST) for text in images),
            topics,
            reports is True,
            self._sum_of(table, path),
            self._numbers(table, path),
            partners=self._partners(table, path),
            settings_json=self._settings(table, path),
            requesters=self._requesters(table, path),
        )

    def _requesters(self, table: Mapping[str, Any], path: Path) -> tuple[str, ...] | None:
        if "requesters" not in table:
            return None
        names = self._texts(table, "requesters", path)
        for name in names:
            if re.fullmatch(ID_PATTERN, name) is None:
                self.add_problem((*path, "requesters"), f"'{name:.100}' is not a user name")
        return tuple(sorted(set(names)))

    def _partners(self, table: Mapping[str, Any], path: Path) -> tuple[str, ...]:
        if "partners" not in table:
            return ()
        partners, at = self._texts(table, "partners", path), (*path, "partners")
        for text in partners:
            if re.fullmatch(PARTNER_PATTERN, text) is None:
                self.add_problem(
                    at,
                    f"'{text:.100}' is not a partner: use NAME:FINGERPRINT, as `roost data "
                    "fingerprint` prints it on that device",
                )
        if len(partners) > MAX_PARTNERS:
            self.add_problem(
                at, f"at most {MAX_PARTNERS} partners are allowed, got {len(partners)}"
            )
        if "sum_of" not in table:
            self.add_problem(at, "'partners' requires 'sum_of'")
        return tuple(sorted(set(partners)))

    def _settings(self, table: Mapping[str, Any], path: Path) -> str | None:
        settings, at = table.get("settings"), (*path, "settings")
        if settings is None:
            return None
        if not isinstance(settings, dict) or not all(map(_is_setting, settings.values())):
            self.add_problem(
                at, "'settings' must be a table of strings, numbers, booleans and lists of them"
            )
            return None
        text = dump_compact(dict(sorted(settings.items())))
        if (size := len(text.encode())) > MAX_SETTINGS_BYTES:
            self.add_problem(at, f"'settings' has {size} bytes; the limit is {MAX_SETTINGS_BYTES}")
        return text

    def reject_wildcard_with_sums(self, grants: tuple[DataAccessGrant, ...]) -> None:
        """Reject the wildcard `*` on a data mount that may be released only in secure sums.

        Otherwise any program could contribute anything.
        """
        summed = {grant.mount for grant in grants if grant.sum_of is not None}
        for index, grant in enumerate(grants):
            if ANY in grant.images and grant.mount in summed:
                self.add_problem(
                    ("allow", index, "images"),
                    f"'sum_of' cannot protect dataset '{grant.mount}' from arbitrary programs; "
                    'list the allowed programs instead of "*"',
                )

    def _sum_of(self, table: Mapping[str, Any], path: Path) -> int | None:
        value = table.get("sum_of")
        if value is None:
            return None
        if type(value) is not int or not MIN_SUM_DEVICES <= value <= MAX_SUM_DEVICES:
            self.add_problem(
                (*path, "sum_of"), f"'sum_of' must be from {MIN_SUM_DEVICES} to {MAX_SUM_DEVICES}"
            )
            return None
        if table.get("reports") is True:
            self.add_problem(
                (*path, "reports"), "'reports' would reveal what 'sum_of' hides; remove one of them"
            )
        return value

    def _numbers(self, table: Mapping[str, Any], path: Path) -> int | None:
        value = table.get("numbers")
        if value is None:
            return None
        if type(value) is int and value > 0 and "sum_of" in table:
            return value
        self.add_problem((*path, "numbers"), "'numbers' must be at least 1, and requires 'sum_of'")
        return None

    def _mount(self, table: Mapping[str, Any], path: Path) -> str:
        name = table.get("mount")
        if isinstance(name, str) and re.fullmatch(ID_PATTERN, name):
            return name
        problem = "is missing" if name is None else "is not a dataset name"
        self.add_problem((*path, "mount"), f"'mount' {problem}")
        return ""

    def _texts(self, table: Mapping[str, Any], name: str, path: Path) -> tuple[str, ...]:
        value = table.get(name)
        if isinstance(value, list) and all(isinstance(item, str) for item in value):
            return tuple(value)
        problem = "is missing" if value is None else "must be a list of strings"
        self.add_problem((*path, name), f"'{name}' {problem}; an empty list allows nothing")
        return ()
