"""What `roost doctor` says of one thing that it looked at."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from roost.cli import success
from roost.cli.success import Success
from roost.cli.views import local_time
from roost.client.errors import RoostError

WARNING = "warning"
PROBLEM = "problem"


@dataclass(frozen=True)
class Finding:
    """One thing that was looked at.

    Attributes:
        what: the thing.
        level: `ok`, `warning` (Roost works without) or `problem`.
        found: what is there, and what to do about it.
    """

    what: str
    level: str
    found: str


@dataclass(frozen=True)
class ConnectivityFinding(Finding):
    """A finding that explains why a device's connection to its broker fails."""

    @classmethod
    def of(cls, finding: Finding) -> Self:
        """Mark a finding as such an explanation."""
        return cls(finding.what, finding.level, finding.found)


def ok(what: str, said: Success, **facts: object) -> Finding:
    """A thing that was looked at and is well."""
    return Finding(what, success.OK, said(**facts))


def fault(
    what: str,
    cause: str,
    cure: str,
    *,
    since: datetime | str | None = None,
    why: str | None = None,
    level: str = PROBLEM,
) -> Finding:
    """A thing that is not well, with all that a person wants to know of it.

    Args:
        what: the thing.
        cause: what is the matter, to be read after the thing.
        cure: what to do, with a command.
        since: when that began; None: nobody knows.
        why: what is behind it, as far as known.
        level: how bad it is.
    """
    moment = since.isoformat() if isinstance(since, datetime) else since
    when = f" since {local_time(moment)}" if moment else ""
    behind = f": {why.rstrip('.')}" if why else ""
    return Finding(what, level, f"{cause}{when}{behind}. {cure}")


def each_of(*checks: Iterator[Finding]) -> Iterator[Finding]:
    """What several checks find; one that cannot read a file says so, and the others go on."""
    said = set()
    for check in checks:
        try:
            yield from check
        except Exception as problem:  # noqa: BLE001 - what is damaged may raise anything
            is_worded = isinstance(problem, RoostError | ValueError | OSError)
            if (text := str(problem) if is_worded else f"not checked: {problem!r}") not in said:
                said.add(text)
                yield Finding(getattr(check, "__name__", "check"), PROBLEM, text)


def changed_at(file: Path) -> datetime:
    """When a file was written last; of one that is gone, the nearest folder that is there."""
    there = next(each for each in (file, *file.absolute().parents) if os.access(each, os.F_OK))
    return datetime.fromtimestamp(there.stat().st_mtime, UTC)
