"""Interfaces between the manager's adapters."""

from collections.abc import Iterable
from typing import Protocol


class ForwarderPort(Protocol):
    """A message forwarder with replaceable rules."""

    def apply(self, pairs: Iterable[tuple[str, str]], gone: Iterable[str] = ()) -> str | None:
        """Replace the active forward rules; return an error message, or None on success."""


class LaunchSubscriptionsPort(Protocol):
    """The subscriptions for launch rules."""

    def apply(
        self, topics: Iterable[str], gone: Iterable[str] = (), live: Iterable[str] = ()
    ) -> str | None:
        """Subscribe to the launch rules' topic filters, and unsubscribe from obsolete ones.

        Other launch filters and those in ``gone`` are obsolete. ``live`` is the subset whose
        messages are readings rather than requests. Return an error message, or None.
        """
