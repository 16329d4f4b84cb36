"""Subscriptions to the topics of launch rules, which change while the manager runs."""

from collections.abc import Callable, Iterable, Sequence

from roost.chassis.ports import SUBSCRIBE_TIMEOUT_S, SessionPort
from roost.wire.requester import attributed_filters


class LaunchSubscriptions:
    """The subscriptions for the active launch rules."""

    def __init__(
        self,
        session: SessionPort,
        take_orders: Callable[[Sequence[str]], None],
        topics: Iterable[str] = (),
    ) -> None:
        """Initialize the launch rule subscriptions from those that already exist.

        Args:
            session: The broker connection.
            take_orders: Subscribes to filters whose messages are passed to the core as requests.
            topics: Filters that are already subscribed to.
        """
        self._session, self._subscribe_requests = session, take_orders
        self._topics = set(topics)

    def apply(self, topics: Iterable[str], gone: Iterable[str] = ()) -> str | None:
        """Subscribe to the launch rules' topic filters, and unsubscribe from obsolete ones.

        Other launch filters and those in ``gone`` are obsolete.

        Returns:
            An error message, or None. If disconnected, the changes apply on the next connection.
        """
        wanted = set(topics)
        unwanted = sorted((self._topics | set(gone)) - wanted)
        if unwanted:
            self._session.unsubscribe([*unwanted, *attributed_filters(unwanted)])
        new = sorted(wanted - self._topics)
        if new:
            self._subscribe_requests([*new, *attributed_filters(new)])
        self._topics = wanted
        if new and not self._session.wait_subscribed(SUBSCRIBE_TIMEOUT_S):
            return "timed out waiting for the broker to acknowledge the launch subscriptions"
        return None
