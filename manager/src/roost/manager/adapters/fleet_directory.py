"""The directory of a large fleet, which answers queries and recovers dropped messages.

Queries share the broker's queue with presences, so an answer covers everything that was published
before the query. A full queue drops messages silently; those topics are read again by name, in
batches that fit any queue (TASK-273).
"""

import json
import secrets
import threading
from itertools import islice
from math import inf
from typing import Any, Final

from roost.chassis.background import PeriodicTask
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.service import ServiceContext
from roost.manager.adapters.fleet_index import FleetIndex
from roost.manager.adapters.message_decoding import decode
from roost.manager.adapters.queue_monitor import SAFE_BACKLOG, QueueMonitor
from roost.manager.core.effects import IndexLabels
from roost.manager.core.events import FleetQueried, PresenceArrived, PresenceCleared
from roost.manager.core.states import KNOWN_PROPLET
from roost.protocol.task.fleet import MAX_SCANNED_PROPLETS, FleetDirectory, FleetPage, FleetQuery
from roost.protocol.task.topics import FLEET_DIRECTORY, FLEET_QUERY, MANAGER, PRESENCE, TELEMETRY
from roost.wire.blob import inline_limit

_TICK_S: Final = 1.0
_ANNOUNCE_S: Final = 5.0
_ANNOUNCEMENT_EXPIRY_S: Final = 86_400.0
_BATCH_SIZE: Final = 100
_BARRIER_TIMEOUT_S: Final = 3.0
_PROBE_EXPIRY_S: Final = 60.0
_DISCOVERY_S: Final = 12.0
"""The wait for a heartbeat from each new proplet whose presence may have been dropped."""
_READS: Final = 2
"""Empty reads after which a topic counts as empty. A barrier may overtake a retained message."""


class DirectoryService(PeriodicTask):
    """The manager's message decoder, extended to maintain a `FleetIndex` and answer from it."""

    def __init__(
        self,
        context: ServiceContext,
        max_proplets: int,
        *,
        may_drop: bool,
        has_long_queue: bool = False,
    ) -> None:
        """List the stored proplets, whose topics have yet to be read.

        Args:
            context: The manager's facilities.
            max_proplets: The most proplets to list. Beyond it, clients read the retained topics.
            may_drop: Whether the broker's queue may be short, so that presences need rereading.
            has_long_queue: Whether the operator declared long queues, so that a backlog is no loss.
        """
        super().__init__(_TICK_S, "directory", self._tick)
        self._context, self._session = context, context.session
        self._max_proplets, self._may_drop = max_proplets, may_drop
        self._lock = threading.Condition()
        self._index = FleetIndex(secrets.token_hex(8))
        for proplet_id, record in context.state.entities(KNOWN_PROPLET):
            self._index.set_labels(proplet_id, json.loads(record).get("operator_labels", {}))
            self._index.set_absent(proplet_id)
        self._unread: dict[str, int] = {}  # The remaining reads, by topic.
        self._awaited: set[str] = set()
        self._looked_up: set[str] = set()
        self._to_reread: list[str] = []
        self._monitor = QueueMonitor(self._send_probe)
        self._is_monitored = may_drop and not has_long_queue
        self._has_overflowed = False
        self._unverified: list[str] = []  # The presence topics to reread after an overflow.
        self._discovery_until = -inf
        self._barrier: str | None = None
        self._generation, self._received = -1, 0
        self._announced, self._announced_at = (-1, False), -inf
        self._is_active = len(self._index.ids) > MAX_SCANNED_PROPLETS
        self._is_overfull = False

    def decode(self, received: ReceivedMessage, at: float) -> Any:
        """Decode a message into an event, or return None if the core does not need it.

        Raises:
            RejectedError: If the message is malformed.
        """
        with self._lock:
            self._received += 1
            self._check_connection()
            self._check_queue(received)
            topic = received.topic
            if ids := FLEET_QUERY.match(topic):
                return None if received.retain else self._answer(received, at, ids["client"])
            is_reread = received.retain and topic in self._awaited and topic not in self._unread
            self._awaited.discard(topic)
            self._unread.pop(topic, None)
            reread = PRESENCE.match(topic) if is_reread else None
            if reread and self._index.presence(reread["proplet_id"]) == received.payload:
                return None
            event = decode(received, at)
            if isinstance(event, PresenceArrived):
                self._on_presence(event, received.payload)
            elif isinstance(event, PresenceCleared):
                self._index.remove(event.proplet)
            elif ids := TELEMETRY.match(topic):
                self._on_telemetry(ids["proplet_id"], received, at)
            return event

    def index_labels(self, effect: IndexLabels) -> None:
        """Select a proplet by its new operator labels from now on."""
        with self._lock:
            self._index.set_labels(effect.proplet, effect.labels)

    def _check_connection(self) -> None:
        """Mark every topic as unread on a new connection."""
        if self._generation != self._session.generation:
            self._generation = self._session.generation
            self._looked_up.clear()
            self._unread = {
                topic.template.format(proplet_id=proplet_id): _READS
                for proplet_id in self._index.ids
                for topic in (PRESENCE, TELEMETRY)
            }

    def _check_queue(self, received: ReceivedMessage) -> None:
        """Withhold pages if the broker may have dropped messages (BROKER-130)."""
        if self._is_monitored and self._is_active and self._monitor.detect_overflow(self._received):
            self._has_overflowed = True
            if not received.retain:  # The retained messages of every connect fill the queue.
                self._discovery_until = self._context.clock() + _DISCOVERY_S
            self._announced_at = -inf
            self._announce()

    def _count_pending_reads(self) -> int:
        unverified = len(self._index.ids) if self._has_overflowed else len(self._unverified)
        return len(self._unread) + unverified

    def _count_loading(self) -> int:
        """Return the `loading` of a page, which is 0 only if the index is complete."""
        return self._count_pending_reads() or int(self._context.clock() < self._discovery_until)

    def _on_presence(self, event: PresenceArrived, payload: bytes) -> None:
        ids = self._index.ids
        if len(ids) >= self._max_proplets and event.presence.proplet_id not in ids:
            self._is_overfull = True
            return
        self._index.set_presence(event.presence, payload)
        if not self._is_active and len(ids) > MAX_SCANNED_PROPLETS:
            self._is_active = True
            self._announce()

    def _on_telemetry(self, proplet_id: str, received: ReceivedMessage, at: float) -> None:
        self._index.set_telemetry(proplet_id, received.payload, at + (received.expiry_s or inf))
        is_unknown = proplet_id not in self._index.ids and received.payload and not received.retain
        is_new = proplet_id not in self._looked_up and len(self._looked_up) < self._max_proplets
        if is_unknown and is_new:  # Only once, or its heartbeats could hold up every query.
            self._looked_up.add(proplet_id)
            for topic in (PRESENCE, TELEMETRY):
                self._unread.setdefault(topic.format(proplet_id=proplet_id), _READS)

    def _answer(self, received: ReceivedMessage, at: float, client: str) -> FleetQueried | None:
        query, index = FleetQuery.decode(received.payload), self._index
        if client == MANAGER and query.ids == ():
            self._monitor.on_probe(query.query_id)
            if query.query_id == self._barrier:
                self._barrier = None
                self._lock.notify_all()
            return None
        if self._is_overfull:
            return None
        self._is_active |= bool(self._unread)
        max_bytes = min(FleetPage.MAX_BYTES, inline_limit(self._session.max_packet_bytes))
        if loading := self._count_loading():
            page = FleetPage(
                query_id=query.query_id, boot_id=index.boot_id, sequence=0, loading=loading
            )
        else:  # Escaping at most doubles the payloads, and the other half is for the states.
            page = index.page(query, at, max_bytes // 4)
        return FleetQueried(at, client, page, max_bytes // 2 if query.state else None)

    def _tick(self) -> None:
        while self._is_active and self._session.connected and not self._ended.is_set():
            with self._lock:
                self._check_connection()
                self._announce()
                is_loading = bool(self._count_pending_reads())
            # The first barrier waits for the wildcards' messages, or for a backlog to clear.
            if (is_loading or self._may_drop) and self._pass_barrier(self._received):
                self._read(self._next_batch())
            if not is_loading:
                return

    def _announce(self) -> None:
        index, now = self._index, self._context.clock()
        is_loading = bool(self._count_loading())
        period_s = _ANNOUNCE_S if (index.sequence, is_loading) == self._announced else _TICK_S / 2
        if now < self._announced_at + period_s:
            return
        self._announced, self._announced_at = (index.sequence, is_loading), now
        total = len(index.ids) if self._unread else index.presences
        message = FleetDirectory(
            boot_id=index.boot_id, sequence=index.sequence, total=total, loading=is_loading
        )
        is_large = len(index.ids) > MAX_SCANNED_PROPLETS
        self._is_active = (is_large or is_loading) and not self._is_overfull
        payload = message.encode() if self._is_active else b""
        self._session.publish(
            Publish(FLEET_DIRECTORY.template, payload, retain=True, expiry_s=_ANNOUNCEMENT_EXPIRY_S)
        )

    def _next_batch(self) -> list[str]:
        """Return unverified or unread topics, or else the next presences to reread."""
        with self._lock:
            if self._has_overflowed:  # The backlog has cleared, so its proplets are listed too.
                self._has_overflowed = False
                self._unverified = [PRESENCE.format(proplet_id=id_) for id_ in self._index.ids]
                self._looked_up.clear()
            if self._unverified:
                return self._unverified[-_BATCH_SIZE:]
            if self._unread:
                return list(islice(self._unread, _BATCH_SIZE))
            ids = self._to_reread = self._to_reread or list(self._index.ids)
            count = min(_BATCH_SIZE, len(ids))
            return [PRESENCE.format(proplet_id=ids.pop()) for _ in range(count)]

    def _read(self, topics: list[str]) -> None:
        """Have the broker resend the retained messages of some topics."""
        with self._lock:
            self._awaited, received = set(topics), self._received
        self._context.subscribe_states(topics)
        self._session.wait_subscribed(_BARRIER_TIMEOUT_S)
        is_complete = self._pass_barrier(received)
        self._session.unsubscribe(topics)
        with self._lock:
            for topic in self._awaited if is_complete else ():
                self._on_empty_read(topic)
            self._awaited = set()
            if is_complete:
                del self._unverified[-_BATCH_SIZE:]

    def _on_empty_read(self, topic: str) -> None:
        proplet_id, reads = topic.split("/")[1], self._unread.pop(topic, None)
        if reads is None:
            if self._index.presence(proplet_id):
                self._unread[topic] = _READS
        elif reads > 1:
            self._unread[topic] = reads - 1
        elif TELEMETRY.match(topic):
            self._index.set_telemetry(proplet_id, b"")
        elif proplet_id in self._index.ids:
            self._index.set_absent(proplet_id)

    def _send_probe(self, probe_id: str) -> None:
        topic, query = FLEET_QUERY.format(client=MANAGER), FleetQuery(query_id=probe_id, ids=())
        self._session.publish(Publish(topic, query.encode(), expiry_s=_PROBE_EXPIRY_S))

    def _pass_barrier(self, received: int) -> bool:
        """Wait for the queued messages; return whether none was dropped since number `received`."""
        self._barrier = probe_id = secrets.token_hex(8)
        self._send_probe(probe_id)
        with self._lock:
            has_passed = self._lock.wait_for(lambda: self._barrier is None, _BARRIER_TIMEOUT_S)
            return has_passed and self._received - received < SAFE_BACKLOG
