"""A live, thread-safe read model of the retained topics."""

import queue
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from functools import partial
from itertools import islice
from math import inf
from typing import Final

from roost.chassis.clock import Clock
from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.client.mqtt.retained_marker import RetainedMarker
from roost.client.shared_connection import RetainedCache, SharedConnectionFactory
from roost.client.state.problems import read_problems
from roost.client.state.read_model import (
    PROBLEM_SUBJECTS,
    SOURCE_TOPICS,
    EntityChange,
    ReadModel,
    redact,
)
from roost.dashboard.adapters.deferring_lock import DeferringLock
from roost.dashboard.adapters.fleet_pages import FleetPages
from roost.dashboard.core.change_feed import ChangeFeed
from roost.protocol.task.topics import PRESENCE
from roost.wire.problems import Problem
from roost.wire.topic import matches

FILTERS: Final = tuple(topic.filter for topic, _ in SOURCE_TOPICS)

_SWEEPS_UNTIL_SYNCED: Final = 6
"""The number of sweeps after connecting by which all retained messages should have arrived."""
_MAX_GAPS: Final = 1000
_CONNECT_TIMEOUT_S: Final = 3.0
_RETAINED_TIMEOUT_S: Final = 30.0


class LiveReadModel:
    """The dashboard's in-memory copy of retained MQTT messages, updated as messages arrive.

    Attributes:
        feed: The change feed.
        silent_servers: The problems of servers that the dashboard itself finds silent.
        sharing: The shared connection for submitting requests.
        share_with_cache: Shares the same connection, with another source of retained messages.
    """

    def __init__(
        self,
        session: SessionPort,
        clock: Clock,
        site: ReadModel,
        url: str = "",
        user: str = "dashboard",
    ) -> None:
        """Subscribe to the retained topics, starting with the next connection.

        Args:
            session: The broker connection.
            clock: Returns the Unix time in seconds.
            site: The read model to update. It is current only within `lock_for_reading`.
            url: The broker's URL.
            user: The dashboard's name at the broker.
        """
        self.feed = ChangeFeed()
        self.share_with_cache: Callable[[RetainedCache], SharedConnectionFactory] = partial(
            SharedConnectionFactory, session, url, user
        )
        self.sharing = self.share_with_cache(self)
        self._session, self._clock, self._site = session, clock, site
        self._marker = RetainedMarker(session, user)
        self._lock = DeferringLock()
        self._generation = self._age = 0
        self._swept_at = self._before = -inf
        self._requested_topics: list[str] = []
        self._listeners: set[Callable[[], None]] = set()
        self._was_connected = False
        self.silent_servers: Sequence[Problem] = ()
        self._site_problems: list[tuple[str, str]] = []
        self._redacted: ReadModel | None = None
        self._pages = FleetPages(session, clock, user, self._apply, self._reset_feed)
        # The proplets come last, because a large fleet's messages may fill the broker's queue.
        filters = sorted(FILTERS, key=lambda name: name.startswith("proplets/"))
        session.subscribe(filters, self._on_message)

    @property
    def connected(self) -> bool:
        """Whether the broker is connected."""
        return self._session.connected

    @contextmanager
    def lock_for_reading(self) -> Iterator[ReadModel]:
        """Lock the read model and yield it."""
        with self._lock:
            yield self._site

    def for_viewers(self) -> "LiveReadModel":
        """Return a view that contains nothing that tasks printed, so that no route can reveal it.

        It shares the lock, the change feed and the listeners. Its data is copied on first use.
        """
        with self._lock:
            if self._redacted is None:
                self._redacted = self._site.redacted()
            view = copy(self)
            view._site = self._redacted  # noqa: SLF001 - the same class
            return view

    def wait_for_retained(self) -> bool:
        """Wait for all retained messages. Return False if the broker is unreachable or too slow."""
        if not self._session.wait_connected(_CONNECT_TIMEOUT_S):
            return False
        self._session.wait_subscribed(_CONNECT_TIMEOUT_S)  # The marker is held back until then.

        def publish(topic: str, payload: bytes) -> None:
            self._session.publish(Publish(topic, payload))

        try:
            list(self._marker.drain(queue.SimpleQueue(), publish, _RETAINED_TIMEOUT_S))
        except FetchTimeoutError:
            return False
        return True

    def require_all_proplets(self) -> None:
        """Raise `NoBroker` if the device list is known to be incomplete. Do not hold the lock."""
        self._pages.require_complete(self._count_presences)

    def _count_presences(self) -> int:
        with self._lock:
            return sum(PRESENCE.match(topic) is not None for topic in self._site.retained)

    def _reset_feed(self) -> None:
        with self._lock:
            self.feed.reset()
        self._notify_listeners()

    def covers_topic_filter(self, topic_filter: str) -> bool:
        """Return whether the read model tracks every topic that an MQTT topic filter matches."""
        return any(matches(tracked, topic_filter) for tracked in FILTERS)

    def matching_messages(self, topic_filter: str) -> Sequence[ReceivedMessage]:
        """Return the retained messages that match a filter, sorted by topic."""
        if topic_filter == PRESENCE.filter:
            self.require_all_proplets()
        with self._lock:
            retained = self._site.retained
            if "+" in topic_filter:
                topics = sorted(topic for topic in retained if matches(topic_filter, topic))
            else:
                topics = [topic_filter] if topic_filter in retained else []
            return [
                ReceivedMessage(topic, retained[topic].payload, retain=True) for topic in topics
            ]

    def resync_retained(self) -> None:
        """Evict messages that the broker no longer retains, and request those it did not send.

        Call this every 10 s. Some time after connecting, all retained messages have arrived, so any
        that have not were deleted while the dashboard was disconnected.
        """
        now, generation = self._clock(), self._session.generation
        if generation != self._generation:
            self._generation, self._age, self._before = generation, 0, self._swept_at
        elif self._session.connected:
            self._age += 1
        self._swept_at = now
        unseen = self._before if self._age == _SWEEPS_UNTIL_SYNCED else -inf
        with self._lock:
            if self._redacted is not None:
                self._redacted.expire(now, unseen)
            self._record_changes(self._site.expire(now, unseen))
            gaps = list(islice(self._site.missing_topics(), _MAX_GAPS)) if self._age == 1 else []
        for topic in self._requested_topics:
            self._session.unsubscribe(topic)
        for topic in gaps:
            self._session.subscribe(topic, self._on_message)
        self._requested_topics = gaps

    def check_connection(self) -> None:
        """Notify listeners if the broker connection was lost or restored. Call every second."""
        if self.connected != self._was_connected:
            self._was_connected = self.connected
            self._notify_listeners()

    def check_problems(self, silent_servers: Sequence[Problem]) -> None:
        """Make clients reload if a problem has changed that no entity's change announces."""
        with self._lock:
            published = read_problems(self._site).problems
        self.silent_servers = silent_servers
        problems = [
            problem
            for problem in (*published, *silent_servers)
            if problem.kind not in PROBLEM_SUBJECTS
        ]
        identities = [(problem.code, problem.subject) for problem in problems]
        if identities != self._site_problems:
            self._site_problems = identities
            self._reset_feed()

    def add_change_listener(self, listener: Callable[[], None]) -> Callable[[], None]:
        """Call `listener` after each change, on any thread. Return a function that removes it."""
        with self._lock:  # The deferred changes precede the listener.
            self._listeners.add(listener)
        return lambda: self._listeners.discard(listener)

    def _on_message(self, received: ReceivedMessage, token: AckToken) -> None:
        self._session.ack(token)
        self._marker.record(received)
        self._pages.follower.on_message(received.topic, received.payload)
        self._apply(received)

    def _apply(self, received: ReceivedMessage) -> None:
        """Apply a message at once if a client is listening, and otherwise before the next read."""
        self._lock.defer(partial(self._update, received, self._clock()))
        if self._listeners:
            self._lock.run_deferred()
        self.sharing.deliver(received)

    def _update(self, received: ReceivedMessage, at: float) -> None:
        if self._redacted is not None:
            self._redacted.apply(redact(received), at)
        self._record_changes(self._site.apply(received, at))

    def _record_changes(self, changes: Iterable[EntityChange]) -> None:
        before = self.feed.last
        self.feed.add(changes)
        if self.feed.last != before:
            self._notify_listeners()

    def _notify_listeners(self) -> None:
        for listener in tuple(self._listeners):
            listener()
