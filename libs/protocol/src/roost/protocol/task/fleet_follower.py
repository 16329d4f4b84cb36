"""A service's position in the manager's pages and numbered changes (TASK-275). It does no I/O."""

from itertools import islice
from typing import Any, Final

from roost.protocol.task.fleet import (
    MAX_PAGE_SIZE,
    FleetDirectory,
    FleetEntry,
    FleetPage,
    FleetQuery,
)
from roost.protocol.task.topics import LABELS, PRESENCE, PROPLET_STATE, TELEMETRY

RESEND_S: Final = 4.0


class FleetFollower:
    """The source of the proplet messages that a service's own subscriptions missed.

    Attributes:
        is_listing: Whether the last page of the list has yet to arrive.
        is_recovering: Whether the manager has shown that changes are missing from this service.
    """

    def __init__(self, nonce: str, *, with_states: bool = False) -> None:
        """Start before the first page. `nonce` distinguishes this process's queries."""
        self._nonce, self._with_states, self._queries = nonce, with_states, 0
        self._directory: FleetDirectory | None = None
        self._presences: dict[str, int] = {}
        self._labels: dict[str, int] = {}
        self._overtaken: set[str] = set()
        self._doubtful: set[str] = set()
        self._sent_at = 0.0
        self.restart()

    def restart(self) -> None:
        """List the whole fleet again."""
        self.is_listing, self.is_recovering = True, False
        self._after: str | None = None
        self._boot_id, self._sequence = "", 0
        self._pending: FleetQuery | None = None

    def on_message(self, topic: str, payload: bytes) -> None:
        """Record a message from the service's own subscriptions, which a page must not undo."""
        if self._pending is not None and topic.startswith("proplets/"):
            self._overtaken.add(topic)
        if self._directory is not None and (ids := PRESENCE.match(topic)):
            self._remember(ids["proplet_id"], payload)
        elif ids := LABELS.match(topic):
            self._remember_labels(ids["proplet_id"], payload)

    def on_directory(self, directory: FleetDirectory, at: float) -> FleetQuery | None:
        """Return the query to send after an announcement, if any. A lost one is repeated."""
        self._directory = directory
        self.is_recovering |= directory.loading
        if self._pending is None:
            return self._next_query(at)
        if at < self._sent_at + RESEND_S:
            return None
        self._sent_at = at
        return self._pending

    def on_page(self, page: FleetPage, at: float) -> tuple[dict[str, bytes], FleetQuery | None]:
        """Return the payloads to apply, by topic, and the next query, if any."""
        query = self._pending
        if query is None or query.query_id != page.query_id:
            return {}, None
        self._pending = None
        if page.loading:
            self.is_recovering = True
            return {}, None
        if not self._boot_id:
            self._boot_id, self._sequence = page.boot_id, page.sequence
        if page.expired or page.boot_id != self._boot_id:
            self.restart()
            self.is_recovering = True
            return {}, self._next_query(at)
        payloads: dict[str, bytes] = {}
        for entry in page.entries:
            payloads |= self._missed(entry) | self._missed_labels(entry)
        if self.is_listing:
            self.is_listing = page.more
            self.is_recovering = page.more or page.sequence > self._sequence
            self._after = page.entries[-1].proplet_id if page.entries else None
        elif query.since is not None:
            self._sequence = page.sequence
            self.is_recovering = page.more and (self.is_recovering or bool(payloads))
        return payloads, self._next_query(at) if page.more else None

    def _missed(self, entry: FleetEntry) -> dict[str, bytes]:
        id_, presence = entry.proplet_id, (entry.presence or "").encode()
        self._doubtful.discard(id_)
        is_same = self._presences.get(id_, hash(b"")) == hash(presence)
        if entry.oversized or (is_same and not self.is_listing):
            return {}
        payloads, topic = {}, PRESENCE.format(proplet_id=id_)
        if topic not in self._overtaken:
            payloads[topic] = presence
            self._remember(id_, presence)
        elif not is_same:  # Either may be the newer one.
            self._doubtful.add(id_)
        for row, text in ((TELEMETRY, entry.telemetry), (PROPLET_STATE, entry.state)):
            if text and (topic := row.format(proplet_id=id_)) not in self._overtaken:
                payloads[topic] = text.encode()
        return payloads

    def _missed_labels(self, entry: FleetEntry) -> dict[str, bytes]:
        id_, labels = entry.proplet_id, (entry.labels or "").encode()
        is_same = self._labels.get(id_, hash(b"")) == hash(labels)
        if entry.oversized or (is_same and not (labels and self.is_listing)):
            return {}
        if (topic := LABELS.format(proplet_id=id_)) in self._overtaken:
            self._doubtful.add(id_)
            return {}
        self._remember_labels(id_, labels)
        return {topic: labels}

    def _remember_labels(self, proplet_id: str, labels: bytes) -> None:
        self._labels.pop(proplet_id, None)
        if labels:
            self._labels[proplet_id] = hash(labels)

    def _remember(self, proplet_id: str, presence: bytes) -> None:
        # The manager limits the total, so invented ids cannot exhaust memory.
        assert self._directory is not None
        self._presences.pop(proplet_id, None)
        if presence and len(self._presences) <= 2 * self._directory.total:
            self._presences[proplet_id] = hash(presence)

    def _next_query(self, at: float) -> FleetQuery | None:
        assert self._directory is not None
        is_behind = (
            self._directory.boot_id != self._boot_id or self._directory.sequence > self._sequence
        )
        fields: dict[str, Any]
        if self.is_listing:
            fields = {"after": self._after}
        elif self._doubtful and (self._queries % 2 or not is_behind):  # The two kinds take turns.
            fields = {"ids": tuple(islice(self._doubtful, MAX_PAGE_SIZE))}
        elif is_behind or self.is_recovering:
            fields = {"since": self._sequence}
        else:
            return None
        self._queries += 1
        self._overtaken, self._sent_at = set(), at
        self._pending = FleetQuery(
            query_id=f"{self._nonce}-{self._queries}",
            telemetry=True,
            state=self._with_states,
            **fields,
        )
        return self._pending
