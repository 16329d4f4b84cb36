"""The device's private data. Each subdirectory of the data directory is a mount of that name."""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.proplet.adapters.data.kept_services import KeptServices
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.adapters.data.rules_file import MountRulesFile
from roost.proplet.core.data_grants import privacy_budgets_by_mount
from roost.proplet.core.data_guard import DataGuard
from roost.proplet.core.effective_terms import DatasetTerms
from roost.proplet.core.terms_announcement import TermsAnnouncement, announce_terms
from roost.proplet.errors import UnknownMountError
from roost.protocol.task.privacy_budgets import Budget
from roost.wire.ids import ID_PATTERN

_NAME: Final = re.compile(ID_PATTERN)
OPTIONAL: Final = "?"
_TAG_FILE: Final = ".roost-tag"
_MAX_TAG_BYTES: Final = 64
_MAX_TAGS: Final = 64
"""The limit that keeps a presence small enough for an MQTT last will."""


@dataclass(frozen=True, slots=True)
class Mounts:
    """The device's data mounts and their access rules.

    Attributes:
        data_dir: The directory that contains the mounts, or None if there is no data.
        rules: The owner's access rules.
        ledgers: The record of spending. If None, mounts with a budget cannot be read.
        kept_services: The services that read a mount before it had terms.
    """

    data_dir: Path | None
    rules: MountRulesFile
    ledgers: PrivacyLedgerStore | None = None
    kept_services: KeptServices = field(default_factory=KeptServices)

    def find(self) -> dict[str, Path]:
        """Return the current mounts. A new directory is picked up without a restart."""
        return find_mounts(self.data_dir)

    def stamp(self) -> tuple[object, ...]:
        """Return a value that changes with the rules, the trust and the data directory."""
        entries: tuple[object, ...] = ()
        if self.data_dir is not None:
            with suppress(OSError):  # The names reveal a rename within one tick of the clock.
                status = self.data_dir.stat()
                entries = (status.st_ino, status.st_mtime_ns, *sorted(self.data_dir.iterdir()))
        return (*self.rules.stamp(), *entries)

    def guarded(self) -> tuple[str, ...]:
        """Return the names of the mounts that have own terms."""
        return tuple(sorted(self.rules.current().with_own_terms))

    def protected(self) -> tuple[str, ...]:
        """Return the mounts with a budget, `sum_of` or partners, which depend on secret files."""
        rules = self.rules.current()
        if rules.broken is not None:  # Any of them may have one.
            return tuple(sorted(self.find()))
        listed = {g.mount for g in rules.grants if g.budget or g.sum_of or g.partners}
        return tuple(sorted(listed & rules.with_own_terms))

    def budgets(self) -> dict[str, Budget]:
        """Return the privacy budget and the amount spent for each data mount that has a budget."""
        if self.ledgers is None:
            return {}
        limits = privacy_budgets_by_mount(self.rules.current().grants)
        return {name: self.ledgers.budget(name, limits[name]) for name in sorted(limits)}

    def restricted_mounts_for(self, image: str) -> frozenset[str]:
        """Return the mounts that limit a program by secure sums, a privacy budget or settings."""
        return self.rules.current().restricted_mounts_for(image)

    def terms(self, name: str) -> DatasetTerms:
        """Return the terms in force on a mount."""
        return self.rules.current().terms(name)

    def guard(
        self, names: Iterable[str], known: Mapping[str, Path], task_id: str | None = None
    ) -> DataGuard:
        """Return the device owner's restrictions for a task that reads the given data mounts.

        Args:
            names: The names of the mounts that the task reads.
            known: All existing mounts.
            task_id: The task, if it is a service, which may have kept access at an upgrade.
        """
        rules = self.rules.current()
        binding = _resolve_aliases(set(names), rules.with_own_terms, known)
        return rules.guard(binding, self.kept_services.access_of(task_id))

    def announce(self, known: Mapping[str, Path]) -> TermsAnnouncement:
        """Describe the terms of the existing mounts, under any alias, for the presence."""
        rules = self.rules.current()
        own = rules.with_own_terms
        return announce_terms(rules, {name: _resolve_aliases({name}, own, known) for name in known})


def read_tags(known: Mapping[str, Path]) -> dict[str, str]:
    """Return the tags of the mounts that have one, as in ``Presence.mount_tags``."""
    tags: dict[str, str] = {}
    for name, folder in known.items():
        file = folder / _TAG_FILE
        with suppress(OSError, UnicodeError):
            if len(tags) < _MAX_TAGS and _is_current_tag(file):
                tag = file.read_text("ascii").strip()
                tags |= {name: tag} if tag and tag.isprintable() else {}
    return tags


def _is_current_tag(file: Path) -> bool:
    """Return whether a tag is short, and no file beside it was written later."""
    tag = file.stat()
    return 0 < tag.st_size <= _MAX_TAG_BYTES and all(
        other.stat().st_mtime_ns <= tag.st_mtime_ns for other in file.parent.iterdir()
    )


def find_binding_mounts(name: str, guarded: Iterable[str], known: Mapping[str, Path]) -> list[str]:
    """Return the other restricted mounts whose rules also bind a task that reads a mount."""
    return sorted(other for other in {*guarded} - {name} if _overlaps_any(other, [name], known))


def _resolve_aliases(names: set[str], own: frozenset[str], known: Mapping[str, Path]) -> set[str]:
    """Return the mounts whose terms bind a task, given the mounts that have own terms.

    Own terms bind every mount that overlaps their folder. They replace the default terms of a mount
    that lies inside that folder, because they already cover all of its files.
    """
    overlapping = {name for name in own if _overlaps_any(name, names, known)}
    covered = {
        name
        for name in names & known.keys()
        if any(known[name].is_relative_to(known[other]) for other in overlapping)
    }
    return (names - covered) | overlapping


def _overlaps_any(guarded: str, names: Iterable[str], known: Mapping[str, Path]) -> bool:
    """Return whether any of the named data mounts overlaps a restricted mount's directory."""
    path = known.get(guarded)
    others = [known[name] for name in names if name in known]
    return path is not None and any(
        path.is_relative_to(other) or other.is_relative_to(path) for other in others
    )


def find_mounts(data_dir: Path | None) -> dict[str, Path]:
    """Return the mounts in a data directory, with symbolic links resolved."""
    if data_dir is None or not data_dir.is_dir():
        return {}
    return {
        path.name: path.resolve()
        for path in sorted(data_dir.iterdir())
        if _NAME.fullmatch(path.name) and path.is_dir()
    }


def mount_names(wanted: Iterable[str]) -> set[str]:
    """Return the names of the requested mounts, including optional ones."""
    return {requested.removesuffix(OPTIONAL) for requested in wanted}


def select_mounts(wanted: Iterable[str], known: Mapping[str, Path]) -> dict[str, Path]:
    """Return the mounts for a task. An optional mount (``name?``) is skipped if it is missing.

    Raises:
        UnknownMountError: If a required mount is missing.
    """
    chosen = {}
    for requested in wanted:
        name = requested.removesuffix(OPTIONAL)
        if name in known:
            chosen[name] = known[name]
        elif not requested.endswith(OPTIONAL):
            available = ", ".join(known) or "none"
            raise UnknownMountError(
                f"this proplet has no dataset '{name}'; available datasets: {available}"
            )
    return chosen
