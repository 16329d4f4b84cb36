"""The interface through which long operations report their progress and results."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, Protocol

from roost.client.formatting.transfers import format_transfer
from roost.wire.notes import NoteLike
from roost.wire.transfers import TransferProgress

_LOG_INTERVAL_S: Final = 10.0


class Reporter(Protocol):
    """The receiver of an operation's output, such as the `roost` command's terminal."""

    as_json: bool

    @property
    def shows_status(self) -> bool:
        """Whether transient progress is displayed."""

    def line(self, text: str = "") -> None:
        """Report a line that is meant only for people."""

    def result(self, value: Mapping[str, object], text: str | None = None) -> None:
        """Report a result, as data and as text."""

    def status(self, text: str) -> None:
        """Report transient progress."""

    def step(self, text: str) -> None:
        """Report the start of a slow step."""

    def note(self, note: NoteLike) -> None:
        """Report a note or a warning."""


@dataclass(frozen=True)
class SuccessMessage:
    """A success message template, defined in a package's `success_messages` module.

    Users stop investigating when they read one, so each states only what was actually confirmed.
    For each, a test breaks the condition and checks that a different message appears.
    """

    text: str

    def __call__(self, **facts: object) -> str:
        """Return the message with its placeholders filled in."""
        return self.text.format(**facts)


class TransferDisplay:
    """A transfer listener that updates the status line, or logs a line every ten seconds."""

    def __init__(self, out: Reporter, clock: Callable[[], float] = time.monotonic) -> None:
        self._out, self._clock, self._logged_at = out, clock, clock()

    def __call__(self, name: str, progress: TransferProgress) -> None:
        """Show the bytes, rate and time left of a transfer."""
        if self._out.shows_status or self._clock() - self._logged_at >= _LOG_INTERVAL_S:
            self._logged_at = self._clock()
            self._out.step(f"{name}: {format_transfer(progress)}")
