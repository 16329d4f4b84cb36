"""The process that a proplet runs for a collection. It connects only to the local broker."""

import os
import random
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from hashlib import sha256
from pathlib import Path
from queue import Empty, Queue
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.errors import TLSConfigError
from roost.chassis.file_locks import try_lock
from roost.chassis.files import write_atomic
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.sidecars import dataset_of
from roost.proplet.adapters.streams.local_broker_file import PORT_RETRY_S, read_declaration
from roost.proplet.core.data_grants import InvalidRulesError
from roost.site.collection.backlog import BacklogBoundary, BacklogWatch
from roost.site.collection.declaration import (
    DEFAULT_INTERVAL_S,
    FIRST_HOUR_INTERVAL_S,
    CollectionDeclaration,
    CollectionFiles,
    CollectionStatus,
)
from roost.site.collection.faults import FaultWatch
from roost.site.collection.intake import Intake
from roost.site.collection.lost_sessions import record_connection
from roost.site.collection.sync import create_collector, lock_log
from roost.tables import TableError
from roost.tables.appending.versions import has_data
from roost.tables.collecting.collector import MIN_FIRST_READINGS
from roost.tables.collecting.inbox import MAX_READING_BYTES, Delivery, Inbox
from roost.tables.collecting.message_values import Message
from roost.tables.collecting.waiting_samples import Sample

_POLL_S: Final = 0.5
_LINGER_S: Final = 0.02
_MAX_UNACKNOWLEDGED: Final = 100
_CLOCK_JUMP_S: Final = 5.0
_PUBLISH_TIMEOUT_S: Final = 5.0
_SESSION_EXPIRY_S: Final = 7 * 86_400
_HOUR_S: Final = 3600
_MAX_UNSPOOLED_INTERVAL_S: Final = 60.0
"""With commits this frequent, a spool adds more writes to a slow feed than it saves."""


class CollectionSidecar:
    """A subscriber that assembles samples, passes them to served models, and stores them.

    It acknowledges each message once it is on disk, and appends to the table periodically.
    """

    def __init__(self, files: CollectionFiles, declared: CollectionDeclaration) -> None:
        self._files, self._declared = files, declared
        self._received: Queue[tuple[ReceivedMessage, AckToken, float, bool] | None] = Queue()
        self._status: CollectionStatus | None = None
        self._broker_problem = self._table_problem = ""
        self._readable: tuple[str, ...] = ()
        self._connection, self._event_at = (-1, 0.0), 0.0
        self._backlog, self._boundary = BacklogWatch(files.last_connected), BacklogBoundary()
        self._faults = FaultWatch(files)
        self.stopping = threading.Event()

    def run(self, broker_file: Path) -> None:
        """Collect until `stopping` is set, or a declaration changes."""
        watched, received_all = (self._files.declaration, broker_file), threading.Event()
        stamps = [*map(_stamp, watched)]
        if self._files.read_declaration() != self._declared:
            return
        with closing(Inbox.open(self._files.inbox)) as inbox, ThreadPoolExecutor(1) as pool:
            intake = Intake(self._files.folder, self._declared, inbox, time.time())
            session = self._connect(broker_file, intake)
            appending = pool.submit(self._append_periodically, intake, received_all)
            try:
                while not (self.stopping.is_set() or appending.done()):
                    self._report(session, intake)
                    self._store_received(inbox, intake, session, _POLL_S)
                    if stamps != [*map(_stamp, watched)] or intake.is_outdated():
                        break
                    intake.try_proposal(self._readable)
                if session is not None:
                    self._disconnect(inbox, intake, session)
                inbox.empty_spool()
            finally:
                received_all.set()
            appending.result()

    def _connect(self, broker_file: Path, intake: Intake) -> Session | None:
        def record_problem(problem: object) -> None:
            self._broker_problem = f"cannot connect to the local broker: {problem}"

        record_problem("check it with `roost data local-broker`")
        try:
            if (broker := read_declaration(broker_file)) is None:
                return None
            client_id, rng = self._declared.client_id, random.SystemRandom()
            session = Session(
                broker.settings,
                client_id,
                rng=rng,
                expiry_s=_SESSION_EXPIRY_S,
                port_retry_s=PORT_RETRY_S,
            )
        except (InvalidRulesError, TLSConfigError) as error:
            record_problem(error)
            return None

        def receive(message: ReceivedMessage, token: AckToken) -> None:
            is_queued = self._boundary.record_arrival(session, token, is_retained=message.retain)
            self._received.put((message, token, time.time(), is_queued))

        def on_connected(_generation: int) -> None:
            record_connection(self._files, self._declared.session, is_resumed=session.is_resumed)
            self._received.put(None)  # It ends a batch.

        session.on_refused = session.on_fatal = record_problem
        session.on_connected = on_connected
        self._readable, filters, file = broker.read, intake.filters, self._files.filters
        # A broker may send a second copy for an overlapping filter of an earlier declaration.
        known = {*file.read_text("utf-8").splitlines()} if file.exists() else set()
        if filters - known:
            write_atomic(file, "\n".join(sorted(known | filters)).encode())
        session.subscribe(sorted(filters), receive, retained=not intake.takes_whole_rows)
        if known - filters:
            session.unsubscribe(sorted(known - filters))
        session.start()
        return session

    def _disconnect(self, inbox: Inbox, intake: Intake, session: Session) -> None:
        """Handle the messages so far, and disconnect. The broker resends later ones at QoS 1."""
        remaining = self._received.qsize()
        while remaining > 0:
            remaining -= self._store_received(inbox, intake, session, 0) or 1
        if session.connected:
            self._backlog.touch()
        session.stop()

    def _store_received(
        self, inbox: Inbox, intake: Intake, session: Session | None, timeout_s: float
    ) -> int:
        """Store the messages that arrive close together in one write; return their number."""
        tokens, rows = list[AckToken](), list[Delivery]()
        confirmations, published = Queue[str | None](), 0
        with suppress(Empty):
            while len(tokens) < _MAX_UNACKNOWLEDGED:
                if not (entry := self._received.get(timeout=_LINGER_S if tokens else timeout_s)):
                    break
                message, token, at, is_queued = entry
                tokens.append(token)
                payload = message.payload[: MAX_READING_BYTES + 1]
                receipt = sha256(f"{self._declared.session} {token.mid} ".encode() + payload)
                if intake.takes_whole_rows:
                    rows.append(Delivery(payload, receipt.digest(), token.is_resent))
                    continue
                at = self._read_clock(intake, session, at)
                self._backlog.record_connection(token.generation)
                samples = intake.feed.receive(
                    Message(message.topic, payload, at, message.retain, is_queued),
                    receipt.hexdigest()[:16],
                    is_resent=token.is_resent,
                )
                published += self._publish(session, intake, samples, confirmations)
        if session is not None and session.connected:
            self._backlog.record_connection(session.generation)
            is_draining = self._boundary.is_draining(session)
            if intake.feed.declaration and not is_draining and self._received.empty():
                samples = intake.feed.advance(self._read_clock(intake, session, time.time()))
                published += self._publish(session, intake, samples, confirmations)
            self._backlog.record_messages(len(tokens))
        with suppress(Empty):  # After the write, these messages are not handled again.
            for _ in range(published):
                confirmations.get(timeout=_PUBLISH_TIMEOUT_S)
        self._write_batch(inbox, intake, rows)
        if session is not None:
            self._acknowledge(
                session, tokens, may_wait=timeout_s > 0 and not intake.takes_whole_rows
            )
        return len(tokens)

    def _write_batch(self, inbox: Inbox, intake: Intake, rows: list[Delivery]) -> None:
        """Write the feed's new events, or whole rows, to the spool or the database (TABLE-043)."""
        if self._interval_s() > _MAX_UNSPOOLED_INTERVAL_S and has_data(self._files.folder):
            inbox.trim_spool()
            intake.feed.spool()
            if rows:
                inbox.add_to_spool(rows)
        else:
            inbox.empty_spool()
            intake.feed.commit()
            if rows:
                inbox.add(rows)

    def _interval_s(self) -> float:
        """Return the time between appends. The default is shorter while the owner may watch."""
        if self._declared.interval_s is not None:
            return self._declared.interval_s
        with suppress(OSError):
            if abs(time.time() - self._files.declaration.stat().st_mtime) >= _HOUR_S:
                return DEFAULT_INTERVAL_S
        return FIRST_HOUR_INTERVAL_S

    def _acknowledge(self, session: Session, tokens: list[AckToken], *, may_wait: bool) -> None:
        if may_wait:
            self._boundary.acknowledge(session, tokens, self._received.empty)
        else:
            for token in tokens:
                session.ack(token)

    def _publish(
        self,
        session: Session | None,
        intake: Intake,
        samples: list[Sample],
        confirmations: Queue[str | None],
    ) -> int:
        """Publish samples unless they are stale, and return the number of confirmations due."""
        declaration = intake.feed.declaration
        if self._backlog.is_stale:
            intake.feed.count_withheld(len(samples))
        elif session and declaration and declaration.publish:
            for sample in samples:  # With a callback, a message waits for room in the queue.
                message = Publish(declaration.publish, sample.to_message())
                session.publish(message, confirmations.put)
            return len(samples)
        return 0

    def _read_clock(self, intake: Intake, session: Session | None, at: float) -> float:
        """Return the Unix time of an event at `at`, which goes back only if the clock does.

        After a reconnect or a jump of the clock, skip the lost period.
        """
        now, (generation, boot) = time.time(), self._connection
        self._connection = (session.generation if session else generation, now - time.monotonic())
        self._event_at = min(now, max(self._event_at, at))
        if self._connection[0] != generation or abs(self._connection[1] - boot) > _CLOCK_JUMP_S:
            self._event_at = now
            intake.feed.resume(now)
        return self._event_at

    def _report(self, session: Session | None, intake: Intake) -> None:
        is_subscribed = session is not None and session.connected and session.wait_subscribed(0)
        problem = intake.problem or self._table_problem
        status = CollectionStatus(
            session=self._declared.session,
            is_subscribed=is_subscribed,
            problem=problem if is_subscribed else self._broker_problem,
        )
        if status != self._status:
            self._status = status
            write_atomic(self._files.status, status.model_dump_json().encode())
        self._faults.check(
            intake.feed.assembler,
            is_connected=session is not None and session.connected,
            is_stalled=bool(self._table_problem),
            details=intake.find_problems(),
        )

    def _append_periodically(self, intake: Intake, received_all: threading.Event) -> None:
        while not (intake.takes_whole_rows or intake.feed.declaration):
            if received_all.wait(_POLL_S):
                return
        with closing(Inbox.open(self._files.inbox)) as inbox:
            collector = create_collector(
                self._files, self._declared, inbox, intake.feed.declaration
            )
            while True:
                inbox.commit_spool()
                last_id = inbox.last_id()
                self._write(intake, collector.append)
                if not self._await_next_append(inbox, last_id, received_all):
                    break
            # Another declaration could reject the log's readings, and without one they would stay.
            if not (self.stopping.is_set() and self._files.declaration.exists()):
                self._write(intake, collector.flush)

    def _await_next_append(self, inbox: Inbox, last_id: int, received_all: threading.Event) -> bool:
        """Wait an interval, or until readings after `last_id` suffice to create the table.

        Return False if the run ends first.
        """
        deadline = time.monotonic() + self._interval_s()
        while not received_all.wait(min(_POLL_S, max(0.0, deadline - time.monotonic()))):
            if time.monotonic() >= deadline:
                return True
            is_first = not (self._table_problem or has_data(self._files.folder))
            has_new_readings = is_first and inbox.last_id() > last_id
            if has_new_readings and inbox.counts()["pending"] >= MIN_FIRST_READINGS:
                return True
        return False

    def _write(self, intake: Intake, store: Callable[[], None]) -> None:
        try:
            with lock_log(self._files):
                if not intake.would_create_outdated_table():
                    store()
            self._table_problem = ""
        except (TableError, OSError) as error:
            self._table_problem = f"cannot store the pending readings: {error}"


def _stamp(file: Path) -> tuple[int, ...]:
    try:
        status = file.stat()
    except OSError:
        return ()
    return status.st_ino, status.st_mtime_ns


def main(declaration: Path, broker_file: Path) -> None:
    """Run a declared collection until standard input ends, unless it is already running."""
    files = CollectionFiles(dataset_of(declaration))
    files.lock.parent.mkdir(mode=0o700, exist_ok=True)
    with files.lock.open("ab") as lock:
        if not try_lock(lock.fileno()) or (declared := files.read_declaration()) is None:
            return
        files.status.unlink(missing_ok=True)
        sidecar = CollectionSidecar(files, declared)

        def await_end_of_input() -> None:
            os.read(sys.stdin.fileno(), 1)
            sidecar.stopping.set()

        for number in (signal.SIGINT, signal.SIGTERM):
            # The interrupted thread may hold the event's lock.
            signal.signal(
                number,
                lambda *_: threading.Thread(target=sidecar.stopping.set, daemon=True).start(),
            )
        threading.Thread(target=await_end_of_input, daemon=True).start()
        sidecar.run(broker_file)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
