"""Findings, the results of the checks of `roost doctor`, and helpers to build them."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from roost.client.errors import RoostError
from roost.client.formatting.timestamps import format_local_time
from roost.doctor import success_messages
from roost.site.reporting import SuccessMessage

WARNING = "warning"
PROBLEM = "problem"
SET_CLOCK_REMEDY = (
    "Set the clock with `sudo timedatectl set-ntp true`, or manually with `sudo date -s`"
)


@dataclass(frozen=True)
class Finding:
    """The result of one check.

    Attributes:
        what: The subject, such as `broker` or `proplet attic`.
        level: `ok`, `warning` (Roost still works) or `problem`.
        found: The observed state and, for a fault, how to fix it.
    """

    what: str
    level: str
    found: str


@dataclass(frozen=True)
class ConnectivityFinding(Finding):
    """A finding that explains why a device's connection to its broker fails."""

    @classmethod
    def from_finding(cls, finding: Finding) -> Self:
        """Convert a plain finding to a connectivity finding."""
        return cls(finding.what, finding.level, finding.found)


def passed_finding(subject: str, message: SuccessMessage, **facts: object) -> Finding:
    """Build a finding for a check that passed."""
    return Finding(subject, success_messages.OK, message(**facts))


def fault_finding(
    subject: str,
    cause: str,
    remedy: str,
    *,
    since: datetime | str | None = None,
    why: str | None = None,
    level: str = PROBLEM,
) -> Finding:
    """Build a finding for a fault, worded as "CAUSE since TIME: WHY. REMEDY".

    Args:
        subject: The subject.
        cause: The symptom, as a predicate that follows the subject.
        remedy: The remedy, ideally with a command.
        since: When the fault began, or None if unknown.
        why: The underlying reason, if known.
        level: The severity.
    """
    moment = since.isoformat() if isinstance(since, datetime) else since
    when = f" since {format_local_time(moment)}" if moment else ""
    detail = f": {why.rstrip('.')}" if why else ""
    return Finding(subject, level, f"{cause}{when}{detail}. {remedy}")


def run_checks(*checks: Iterator[Finding]) -> Iterator[Finding]:
    """Run checks in turn. A check that raises is reported as a problem, and the rest still run."""
    reported = set()
    for check in checks:
        try:
            yield from check
        except Exception as error:  # noqa: BLE001 - damaged state may raise anything
            is_readable = isinstance(error, RoostError | ValueError | OSError)
            if (text := str(error) if is_readable else f"not checked: {error!r}") not in reported:
                reported.add(text)
                yield Finding(getattr(check, "__name__", "check"), PROBLEM, text)


def modified_at(file: Path) -> datetime:
    """Return a file's modification time or, if it is missing, that of its nearest ancestor."""
    existing = next(path for path in (file, *file.absolute().parents) if os.access(path, os.F_OK))
    return datetime.fromtimestamp(existing.stat().st_mtime, UTC)
