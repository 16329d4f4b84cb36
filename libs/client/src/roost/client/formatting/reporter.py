"""The reporter through which a request's preparation displays and records its notices."""

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from typing import Any, Self

from roost.protocol.round.notices import Notice, NoticeCode, merge_notices
from roost.wire.notes import INFO, NoteLike, format_note


def log_notice(note: NoteLike) -> None:
    """Log a notice to stderr, or to the `roost.client` logger if it is configured."""
    logging.getLogger("roost.client").warning("%s", str(note))


@dataclass(frozen=True)
class NoticeReporter:
    """A reporter that passes notices to the caller as text, and records them for the coordinator.

    A reporter is itself a callback for plain notes, so it can be passed wherever `tell` is.

    Attributes:
        tell: The caller's callback, or None.
        fallback: Receives the text if `tell` is None. If both are None, nothing is displayed.
        records_info: Whether to record plain notes. Progress lines are not worth storing.
    """

    tell: Callable[[str], object] | None = None
    fallback: Callable[[str], object] | None = log_notice
    records_info: bool = True
    _recorded: list[Notice] = field(default_factory=list)

    @classmethod
    def of(cls, tell: Callable[[str], object] | None, **changes: Any) -> Self:
        """Return a reporter for a `tell` argument. If `tell` is a reporter, both share a record."""
        return replace(tell if isinstance(tell, cls) else cls(tell), **changes)

    @property
    def notices(self) -> tuple[Notice, ...]:
        """The recorded notices, within the protocol's limits."""
        limited = (Notice.of(n.code, n.text, n.devices, n.level) for n in self._recorded)
        return merge_notices((), limited)

    def report(self, notice: Notice, *, shows_level: bool = True) -> None:
        """Record a notice and display its whole text, after its level unless it is a plain note."""
        if self.records_info or notice.level != INFO:
            self._recorded.append(notice)
        if (show := self.tell or self.fallback) is not None:
            show(format_note(notice.level, notice.text) if shows_level else notice.text)

    def __call__(self, text: str) -> None:
        """Report a plain note."""
        self.report(Notice.info(text))

    def warn(
        self, text: str, devices: Iterable[str] = (), code: str = NoticeCode.PREPARATION
    ) -> None:
        """Report a warning, which may concern particular devices."""
        self.report(Notice.warning(text, devices, code))

    def report_devices(self, text: str, devices: Iterable[str]) -> None:
        """Report an event such as an exclusion, which is stored as a warning about the devices."""
        self.report(Notice.warning(text, devices), shows_level=False)
