"""The event loop: receive, decide, commit, acknowledge, perform.

For each batch of events, the runner commits the new states and all effects in one transaction,
acknowledges the MQTT messages, and only then performs the effects, marking each done afterward.
A ``kill -9`` at any instant therefore loses nothing and counts nothing twice: before the commit
the broker redelivers the messages, and after it the outbox holds the remaining work.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final

from roost.chassis.clock import Clock
from roost.chassis.core import (
    Connected,
    Core,
    Disconnected,
    Started,
    disk_only_kinds,
    dormancy_predicates,
)
from roost.chassis.effects import Publish
from roost.chassis.errors import MissingEffectHandlerError
from roost.chassis.metrics import Metrics
from roost.chassis.objects.file_storage import FileStorage
from roost.chassis.objects.index import KINDS
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.runner.commit import BatchCommitter, CommitBatch
from roost.chassis.runner.effect_execution import (
    EffectPerformer,
    Executor,
    Performer,
    Publisher,
    ThreadExecutor,
)
from roost.chassis.runner.event_intake import Decode, EventIntake
from roost.chassis.runner.queue import (
    MAX_BATCH_SIZE,
    EffectResult,
    EventQueue,
    Inbox,
    InternalEvent,
    QueuedMessage,
    StopRequest,
)
from roost.chassis.runner.states import EntityStates, Timers
from roost.chassis.storage.disk_faults import RETRY_S, STORE_ERRORS, DiskHealth, is_storage_error
from roost.chassis.storage.port import StateStore

# Batches to process after a stop request. Thousands may be queued, and supervisors time out.
_LAST_BATCHES: Final = 4
_LONGEST_WAIT_S: Final = 1.0
_IDLE_WAIT_S: Final = 0.2
_EFFECT_WORKERS: Final = 8


class Runner:
    """A single-threaded event loop that connects one core, one store and one session.

    ``run`` is a loop around ``begin``, ``step`` and ``end``. A caller with its own clock and
    scheduler, such as a simulation, calls those directly. A step consists of ``process``,
    ``commit`` and ``perform``; the crash tests kill the process between them.

    Args:
        core: The service's decision logic.
        store: The service's durable state.
        session: The connection. The runner replaces its connect and disconnect callbacks.
        decode: Converts messages to events.
        performers: The function for each of the core's own effect types.
        clock: Returns Unix seconds.
        metrics: Counts events.
        workers: The maximum number of concurrent service effects.
        pause: Sleeps between retries.
        inbox: The FIFO of pending items. Defaults to a thread-safe queue.
        executor: Runs service effects. Defaults to a pool of ``workers`` threads.
        before_commit: Syncs the files that ``decode`` wrote outside the store, once per batch.
            If it raises, the batch's messages are not acknowledged.
        files: Stores a batch's files before its commit, and adds their index entries to it.
        tell_trouble: Called repeatedly with the error while the store cannot be written.
        batch_writes: Returns a context that sends the packets of one batch together.

    Attributes:
        intake: Builds batches from incoming items.

    Raises:
        MissingEffectHandlerError: If one of the core's effects has no performer.
    """

    def __init__(  # noqa: PLR0913 - a shell is the sum of its parts
        self,
        core: Core,
        store: StateStore,
        session: SessionPort,
        decode: Decode,
        performers: Mapping[type[Any], Performer],
        clock: Clock,
        metrics: Metrics,
        *,
        workers: int = _EFFECT_WORKERS,
        pause: Callable[[float], object],
        inbox: Inbox | None = None,
        executor: Executor | None = None,
        before_commit: Callable[[], None] = lambda: None,
        files: FileStorage | None = None,
        tell_trouble: Callable[[str], None] = lambda _text: None,
        batch_writes: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        """Initialize the runner without starting it."""
        _check_performers(core, performers)
        self._core, self._store, self._session = core, store, session
        self._clock, self._metrics, self._pause = clock, metrics, pause
        self._batch_writes = batch_writes
        self._states = EntityStates(disk_only_kinds(core), store.get, dormancy_predicates(core))
        self.intake = EventIntake(core, self._states, store.bodies, decode, clock, metrics)
        self._files = files or FileStorage(store.folder, (), is_state_shared=False)
        self._unwritten: CommitBatch | None = None
        self._left: list[tuple[int | None, Any]] = []
        self._disk = DiskHealth(store.folder, tell_trouble)
        self._committer = BatchCommitter(store, clock, metrics, before_commit, self._disk)
        self._poison = self._committer.poison
        self._queue = EventQueue(inbox, self._poison.batch_size)
        self._asked_to_end = self._stopping = False
        self._executor: Executor = ThreadExecutor(workers) if executor is None else executor
        self._performer = EffectPerformer(
            performers, self._executor, self._queue.put, pause, self._disk
        )
        self._publisher = Publisher(session, self._on_published, clock)
        session.on_connected = lambda generation: self.post(Connected(clock(), generation))
        session.on_disconnected = lambda: self.post(Disconnected(clock()))

    def subscribe(self, topic_filters: Iterable[str], orders: Iterable[str] = ()) -> None:
        """Subscribe to topic filters and queue their messages for the core.

        Args:
            topic_filters: The MQTT filters.
            orders: The subset that carries requests, which must not be published as retained.
        """
        request_filters = set(orders)
        for topic_filter in topic_filters:
            as_published = topic_filter in request_filters
            self._session.subscribe(topic_filter, self.receive, as_published=as_published)

    def subscribe_live(self, topic_filters: Iterable[str]) -> None:
        """Subscribe to new messages, even if their sender retains them, but not to stored ones."""
        for topic_filter in topic_filters:
            self._session.subscribe(topic_filter, self.receive, retained=False)

    def post(self, event: Any) -> None:
        """Queue an event for the core. Thread-safe."""
        self._queue.put(InternalEvent(event))

    def stop(self) -> None:
        """Make ``run`` return soon, leaving most queued messages for redelivery. Thread-safe."""
        self._asked_to_end = True
        self._performer.end()
        self._queue.put(StopRequest())

    @property
    def waiting(self) -> int:
        """The number of queued events."""
        return len(self._queue)

    @property
    def disk(self) -> DiskHealth:
        """The tracker of this service's storage faults."""
        return self._disk

    @property
    def storage_error(self) -> str | None:
        """The error that currently prevents writing the state, or None."""
        return self._disk.problem

    @property
    def is_disk_full(self) -> bool:
        """Whether a full disk keeps this service from writing its state."""
        return self._disk.is_full

    def receive(self, received: ReceivedMessage, token: AckToken) -> None:
        """Queue an incoming message. Thread-safe."""
        if not self._queue.admit(QueuedMessage(received, token)):
            self._metrics.messages.labels("dropped").inc()

    def _on_published(self, result: EffectResult) -> None:
        """Take the broker's response, and wake the event loop only if it has something to do."""
        if result.entry is None or result.events or result.problem is not None:
            self._queue.put(result)
        else:
            self._committer.mark_delivered(result.entry)

    def run(self) -> None:
        """Load the state, resume unfinished effects, and process events until ``stop``.

        While the disk is full, no messages are processed or acknowledged.

        Raises:
            Exception: If writing the store fails with an error that is not temporary. The process
                must then restart.
        """
        self.begin()
        last_batches = _LAST_BATCHES
        while not self._stopping and last_batches:
            last_batches -= self._asked_to_end
            if self.is_blocked_on_disk:
                if self._asked_to_end:
                    break
                self._pause(RETRY_S)
            self.step(self.next_step_in_s)
        self.end()

    @property
    def is_blocked_on_disk(self) -> bool:
        """Whether a batch or items are waiting for the disk to become writable."""
        return self._unwritten is not None or self._queue.has_held_items

    def begin(self) -> None:
        """Load the state, send ``Started`` to the core, and resume unfinished effects.

        Raises:
            Exception: As for ``run``.
        """
        for key, state in self._store.load_states(exclude={*disk_only_kinds(self._core), *KINDS}):
            self._states.put(key, state)
            self._states.committed()  # Dormant states must not pile up while the others load.
        self.intake.timers = Timers(self._store.timers())
        self._poison.begin()
        # Leftover effects run before the newer effects of ``Started``, but after its commit,
        # because that decision may make some of them obsolete.
        self._left = [(entry.id, entry.effect) for entry in self._store.outbox()]
        started = Started(self._clock(), tuple(effect for _, effect in self._left))
        self.process([InternalEvent(started)], begins=True)

    def step(self, wait_s: float = 0.0) -> bool:
        """Process one batch of queued items and due timers, if there are any.

        Args:
            wait_s: How long to wait for an item.

        Returns:
            Whether there was anything to do.

        Raises:
            Exception: As for ``run``.
        """
        if self._unwritten is not None:
            self._queue.mark_backlogged()
            return self._finish(self._unwritten)
        items = self._queue.take(wait_s)
        if items or self._timer_due():
            return self.process(items)
        return not self._committer.is_idle and self._committer.flush()

    def end(self) -> None:
        """Record completed effects and a clean shutdown. Unfinished effects stay in the outbox."""
        self._committer.flush(is_end=True)
        self._executor.close()

    @property
    def due_at(self) -> float | None:
        """When the next timer is due, on this service's clock."""
        return self.intake.timers.due_at

    @property
    def next_step_in_s(self) -> float:
        """The seconds that the event loop may wait for input before it has other work to do."""
        if self.is_blocked_on_disk:
            return RETRY_S
        if self._queue.has_read_ahead:
            return 0.0
        longest = _LONGEST_WAIT_S if self._committer.is_idle else _IDLE_WAIT_S
        due = self.due_at
        return longest if due is None else min(longest, max(0.0, due - self._clock()))

    def _timer_due(self) -> bool:
        due = self.due_at
        return due is not None and due <= self._clock()

    def process(self, items: Sequence[Any], *, begins: bool = False) -> bool:
        """Process items and due timers as one batch. Return False if the disk is full.

        Raises:
            Exception: As for ``run``.
        """
        batch = CommitBatch(begins=begins)
        try:
            self._poison.record_in_progress(items)
        except STORE_ERRORS as error:
            if not is_storage_error(error):
                raise
            self._disk.failed(error)
            self._queue.hold(items)
            return False
        begun_at = self._clock()
        self._gather(items, batch)
        if self._queue.is_drained:
            self.intake.heard_at = begun_at
        if not self._queue.has_backlog:
            self.intake.fire_timers(
                batch, MAX_BATCH_SIZE
            )  # A backlog must be processed before timers.
        self._stopping = self._stopping or batch.stops
        self._publish_ahead(batch)
        batch.entries = [
            None if row is None else self._store.allocate_outbox_id() for row in batch.rows
        ]
        if not begins:  # At startup, the previous process's effects must run first.
            self._performer.begin(batch.entries, batch.effects)
        return self._finish(batch)

    def _publish_ahead(self, batch: CommitBatch) -> None:
        """Send the batch's messages that need not wait for the commit, in order per topic."""
        waiting_topics = set()
        index = 0
        while index < len(batch.effects):
            effect = batch.effects[index]
            if not isinstance(effect, Publish):
                index += 1
            elif effect.ahead and not effect.durable and effect.topic not in waiting_topics:
                del batch.effects[index], batch.rows[index]
                self._publisher.publish(None, effect)
            else:
                waiting_topics.add(effect.topic)
                index += 1

    def _gather(self, items: Sequence[Any], batch: CommitBatch) -> None:
        for index, item in enumerate(items):
            deaths = self._poison.crash_count(item)
            try:
                if deaths:
                    self.intake.dead_letter_poison(item, batch, deaths)
                    continue
                self.intake.take(item, batch)
            except OSError as error:
                # Only decoding raises this, when it cannot save a payload. Retry the item later.
                self._disk.failed(error)
                self._queue.hold(items[index:])
                break
            batch.noted += self._poison.digests_of(item)

    def _finish(self, batch: CommitBatch) -> bool:
        """Commit a batch, ack its messages and run its effects; defer it if the disk is full."""
        try:
            self.commit(batch)
        except (OSError, *STORE_ERRORS) as error:
            if not is_storage_error(error):
                raise
            self._disk.failed(error)
            self._unwritten = batch
            return False
        self._unwritten = None
        self._states.committed()
        if batch.durable and not self._queue.has_held_items:
            self._disk.recovered()
        with self._batch_writes():
            for token in batch.tokens:
                self._session.ack(token)
            if batch.republish:
                self.republish()
            leftover, self._left = self._left, []
            self.perform([*leftover, *zip(batch.entries, batch.effects, strict=True)])
        self._metrics.queue.set(len(self._queue))
        return True

    def commit(self, batch: CommitBatch) -> None:
        """Write a batch's state changes, timers and effects to the store."""
        with self._files.committing() as entities:
            dump = self._store.bodies.dump_state
            for key, entity in entities.items():
                batch.puts[key] = None if entity is None else dump(key, entity)
            self._committer.commit(batch)

    def republish(self) -> None:
        """Republish this service's retained topics, which the broker may have lost."""
        for publish in self._store.retained(self._clock()):
            self._publisher.republish(publish)

    def perform(self, entries: Iterable[tuple[int | None, Any]]) -> None:
        """Perform effects that are committed or need no commit."""
        for entry, effect in entries:
            if isinstance(effect, Publish):
                self._publisher.publish(entry, effect)
            elif entry is not None:
                self._performer.submit(entry, effect)


def _check_performers(core: Core, performers: Mapping[type[Any], Performer]) -> None:
    missing = sorted(effect.__name__ for effect in set(core.effects) - performers.keys())
    if missing:
        raise MissingEffectHandlerError(
            f"no performer is registered for {', '.join(missing)}; add one to the wiring"
        )
