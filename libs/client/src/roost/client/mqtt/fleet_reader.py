"""Reading a large fleet from the manager's pages instead of its retained topics (TASK-274)."""

import queue
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from math import inf
from typing import Any, Final

from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import ForbiddenError, NoBroker, RoostError
from roost.protocol.task.fleet import FleetDirectory, FleetEntry, FleetPage, FleetQuery
from roost.protocol.task.topics import (
    FLEET_DIRECTORY,
    FLEET_PAGE,
    FLEET_QUERY,
    LABELS,
    PRESENCE,
    PROPLET_STATE,
    TELEMETRY,
)
from roost.wire.refusal import RejectedError

_TOPICS: Final = {
    "presence": PRESENCE,
    "telemetry": TELEMETRY,
    "state": PROPLET_STATE,
    "labels": LABELS,
}
FLEET_FILTERS: Final = tuple(topic.filter for topic in _TOPICS.values())
FIRST_ANSWER_S: Final = 3.0
_SCANNED_PER_S: Final = 5_000
"""Extends the first wait for a large fleet, for which the fallback is slow too."""
_PROGRESS_TIMEOUT_S: Final = 30.0
_RESEND_S: Final = 2.0
_LOADING_POLL_S: Final = 0.25
_RECHECK_S: Final = 5.0


class NoDirectoryError(RoostError):
    """The fleet is small, or the manager does not answer this user's fleet queries."""


class FleetReader:
    """One connection's view of the fleet. After the first listing, it reads only the changes."""

    def __init__(
        self,
        session: SessionPort,
        client: str,
        publish: Callable[[str, bytes], None],
        scan: Callable[..., Iterable[ReceivedMessage]],
    ) -> None:
        """Use a connection's reply topic, and its functions to publish and to read filters."""
        self._session, self._client, self._publish, self._scan = session, client, publish, scan
        self._directory: FleetDirectory | None = None
        self._checked_at = self._unanswered_at = -inf
        self._waits_long = False
        self._has_waited_long = False  # Whether a long wait has expired since the last answer.
        self._presences: dict[str, FleetEntry] = {}
        self._position: tuple[str, int] | None = None
        self._sample: Sequence[FleetEntry] | None = None

    @property
    def announced_size(self) -> int:
        """The number of proplets that the manager last announced, or 0 without a directory."""
        if time.monotonic() > self._checked_at + _RECHECK_S:
            self._directory = None
            for received in list(self._scan(FLEET_DIRECTORY.template)):
                with suppress(RejectedError):
                    self._directory = FleetDirectory.decode(received.payload)
            self._checked_at = time.monotonic()
        return self._directory.total if self._directory else 0

    @contextmanager
    def restricted_to(self, sample: Sequence[FleetEntry]) -> Iterator[None]:
        """Treat a sample as the whole fleet until the block ends."""
        self._sample = sample
        try:
            yield
        finally:
            self._sample = None

    def collect(self, filters: Sequence[str]) -> list[ReceivedMessage]:
        """Return the retained messages of filters that include the one for all presences.

        Raises:
            RoostError: If proplets are known to be missing from the result.
        """
        try:
            return self._collect_from_pages(filters)
        except NoDirectoryError as error:
            cause = error
        try:
            return self._scan_completely(filters, cause)
        except RoostError:
            # The first wait was short only because of this fallback. The manager may just be busy.
            if self._unanswered_at > -inf and self.extend_wait():
                with suppress(NoDirectoryError):
                    return self._collect_from_pages(filters)
            raise

    def extend_wait(self) -> bool:
        """Give the next query the long timeout, for a caller that has no fallback.

        Returns:
            False, without extending the wait, if the manager has already missed that timeout.
        """
        if not self._has_waited_long:
            self._unanswered_at, self._waits_long = -inf, True
        return not self._has_waited_long

    def _collect_from_pages(self, filters: Sequence[str]) -> list[ReceivedMessage]:
        entries = self._read(filters) if self._sample is None else self._sample
        others = [name for name in filters if name not in FLEET_FILTERS]
        return [*self.messages(entries, filters), *(self._scan(*others) if others else ())]

    def _scan_completely(self, filters: Sequence[str], cause: RoostError) -> list[ReceivedMessage]:
        expected = self.announced_size
        if not expected:
            return list(self._scan(*filters))
        # One filter at a time: if the presences fit the broker's queue, so do the other topics.
        try:
            messages = [received for name in filters for received in self._scan(name)]
        except NoBroker as error:  # A full queue also drops the end-of-list marker.
            raise NoBroker(f"cannot list all proplets: {error}, and {cause}") from error
        count = len({received.topic for received in messages if PRESENCE.match(received.topic)})
        if count < expected:
            raise RoostError(
                f"cannot list all proplets: the broker delivered {count:,} of {expected:,}, and "
                f"{cause}"
            )
        return messages

    def messages(
        self, entries: Iterable[FleetEntry], filters: Sequence[str] = FLEET_FILTERS
    ) -> Iterator[ReceivedMessage]:
        """Yield the retained messages that entries stand for."""
        wanted = {name: topic for name, topic in _TOPICS.items() if topic.filter in filters}
        for entry in entries:
            payloads = {
                topic.template.format(proplet_id=entry.proplet_id): getattr(entry, name)
                for name, topic in wanted.items()
            }
            if entry.oversized:
                yield from self._scan(*payloads)
                continue
            for topic, payload in payloads.items():
                if payload:
                    yield ReceivedMessage(topic, payload.encode(), retain=True)

    def _read(self, filters: Sequence[str]) -> list[FleetEntry]:
        telemetry, state = TELEMETRY.filter in filters, PROPLET_STATE.filter in filters
        if telemetry or state or not self._apply_changes():
            pages = list(self.pages(telemetry=telemetry, state=state))
            self._presences = {entry.proplet_id: entry for page in pages for entry in page.entries}
            self._position = pages[0].boot_id, pages[0].sequence
        return list(self._presences.values())

    def _apply_changes(self) -> bool:
        """Bring the presences up to date; return False if they must be listed instead."""
        while self._position is not None:
            boot_id, sequence = self._position
            page = self.query(since=sequence)
            if page.expired or page.boot_id != boot_id:
                break
            self._presences.update((entry.proplet_id, entry) for entry in page.entries)
            self._position = boot_id, page.sequence
            if not page.more:
                return True
        return False

    def pages(self, **fields: Any) -> Iterator[FleetPage]:
        """Yield all pages of a query. See `query`."""
        yield (page := self.query(**fields))
        while page.more and page.entries:
            yield (page := self.query(**{**fields, "after": page.entries[-1].proplet_id}))

    def query(self, **fields: Any) -> FleetPage:
        """Return the manager's answer to the `FleetQuery` with these fields.

        Raises:
            NoDirectoryError: If there is none.
        """
        reason = "the manager does not answer; check it with `roost doctor`"
        if not self.announced_size or time.monotonic() < self._unanswered_at + _PROGRESS_TIMEOUT_S:
            raise NoDirectoryError(reason)
        query = FleetQuery(query_id=secrets.token_hex(8), **fields)
        inbox: queue.SimpleQueue[FleetPage] = queue.SimpleQueue()

        def take(received: ReceivedMessage, token: AckToken) -> None:
            self._session.ack(token)
            if query.query_id.encode() in received.payload:  # A user's commands share the topic.
                with suppress(RejectedError):
                    inbox.put(FleetPage.decode(received.payload))

        topic = FLEET_PAGE.format(client=self._client)
        self._session.subscribe(topic, take, retained=False)
        try:
            page = self._exchange(query, inbox)
        except ForbiddenError:
            raise NoDirectoryError(
                f"{self._client} may not publish {FLEET_QUERY.format(client=self._client)}; "
                "update the broker's ACL"
            ) from None
        finally:
            self._session.unsubscribe(topic)
        if page is None:
            self._has_waited_long |= self._waits_long
            self._unanswered_at, self._waits_long = time.monotonic(), False
            raise NoDirectoryError(reason)
        return page

    def _exchange(self, query: FleetQuery, inbox: queue.SimpleQueue[FleetPage]) -> FleetPage | None:
        """Repeat a query until it is answered; return None if the manager makes no progress."""
        first_s = FIRST_ANSWER_S + self.announced_size / _SCANNED_PER_S
        deadline = time.monotonic() + (_PROGRESS_TIMEOUT_S if self._waits_long else first_s)
        fewest_unread, resend_s = inf, _RESEND_S
        while (remaining_s := deadline - time.monotonic()) > 0:
            self._publish(FLEET_QUERY.format(client=self._client), query.encode())
            try:
                page = inbox.get(timeout=min(remaining_s, resend_s))
            except queue.Empty:
                resend_s *= 2
                continue
            self._waits_long, self._has_waited_long = True, False
            if not page.loading:
                return page
            if page.loading < fewest_unread:
                fewest_unread, deadline = page.loading, time.monotonic() + _PROGRESS_TIMEOUT_S
            time.sleep(_LOADING_POLL_S)
        return None
