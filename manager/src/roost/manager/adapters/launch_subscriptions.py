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
        subscribe_live: Callable[[Sequence[str]], None] = lambda _filters: None,
        live: Iterable[str] = (),
    ) -> None:
        """Initialize the launch rule subscriptions from those that already exist.

        Args:
            session: The broker connection.
            take_orders: Subscribes to filters whose messages are passed to the core as requests.
            topics: Filters that are already subscribed to.
            subscribe_live: Subscribes to filters without their stored retained messages.
            live: The subset of ``topics`` that is subscribed to in that way.
        """
        self._session, self._subscribe_requests = session, take_orders
        self._subscribe_live = subscribe_live
        self._topics, self._live = set(topics), set(live)

    def apply(
        self, topics: Iterable[str], gone: Iterable[str] = (), live: Iterable[str] = ()
    ) -> str | None:
        """Subscribe to the launch rules' topic filters, and unsubscribe from obsolete ones.

        Other launch filters and those in ``gone`` are obsolete. On the subset ``live``, a sender
        may retain its messages, because only new ones are requested (BIND-063).

        Returns:
            An error message, or None. If disconnected, the changes apply on the next connection.
        """
        wanted, wanted_live = set(topics), set(live)
        unwanted = sorted((self._topics | set(gone)) - wanted)
        if unwanted:
            self._session.unsubscribe([*unwanted, *attributed_filters(unwanted)])
        new = sorted(wanted - self._topics | wanted & (wanted_live ^ self._live))
        if new:
            requests = [topic for topic in new if topic not in wanted_live]
            self._subscribe_requests([*requests, *attributed_filters(new)])
            self._subscribe_live([topic for topic in new if topic in wanted_live])
        self._topics, self._live = wanted, wanted_live
        if new and not self._session.wait_subscribed(SUBSCRIBE_TIMEOUT_S):
            return "timed out waiting for the broker to acknowledge the launch subscriptions"
        return None
