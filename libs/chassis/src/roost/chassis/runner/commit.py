"""Atomic commits of a batch's states, timers, outbox entries, dead letters and completions."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from roost.chassis.audit import AuditRecord
from roost.chassis.core import Key
from roost.chassis.effects import Publish
from roost.chassis.metrics import Metrics
from roost.chassis.ports import AckToken
from roost.chassis.runner.poison_messages import PoisonMessageGuard
from roost.chassis.storage.disk_faults import STORE_ERRORS, DiskHealth, is_storage_error
from roost.chassis.storage.port import StateStore
from roost.chassis.storage.serialization import CheckedState, OutboxRow, StorableState


@dataclass(slots=True)
class CommitBatch:
    """The changes that result from a group of events processed together.

    Attributes:
        puts: New states by key; None deletes.
        effects: The effects to perform, in order.
        rows: The journal row of each effect, or None if it is not journaled.
        entries: The outbox ID of each effect, or None if it is not journaled.
        timers: The due time of each changed timer; None deletes.
        dead_letters: The time, event and error of each dead-lettered event.
        audit: The audit records, in order.
        tokens: The acknowledgement tokens of the processed messages.
        done: Completed outbox entries, marked done in the same commit as their results.
        noted: The digests of the messages that the poison guard recorded as in progress.
        begins: Whether this is the process's first batch.
        reused: The topics that are stored as cleared, and now get a message that is not stored.
        republish: Whether to republish retained topics, which the broker may have lost.
        stops: Whether the runner should stop.
    """

    puts: dict[Key, StorableState | None] = field(default_factory=dict)
    effects: list[Any] = field(default_factory=list)
    rows: list[OutboxRow | None] = field(default_factory=list)
    entries: list[int | None] = field(default_factory=list)
    timers: dict[str, float | None] = field(default_factory=dict)
    dead_letters: list[tuple[float, str, str]] = field(default_factory=list)
    audit: list[AuditRecord] = field(default_factory=list)
    tokens: list[AckToken] = field(default_factory=list)
    done: list[int] = field(default_factory=list)
    noted: list[str] = field(default_factory=list)
    reused: list[str] = field(default_factory=list)
    begins: bool = False
    republish: bool = False
    stops: bool = False

    @property
    def durable(self) -> bool:
        """Whether the batch has any changes that must be written to the state store now.

        If a batch acknowledges no message and only deletes timers, a later write deletes them. A
        crash in between has the same result as a crash just before the batch.
        """
        changes = self.puts or self.dead_letters or self.audit or self.reused or self.begins
        timers = self.timers and (self.tokens or any(at is not None for at in self.timers.values()))
        return bool(changes or timers or any(self.rows))


class BatchCommitter:
    """A writer of event batches to the store. It records finished effects in a later write."""

    def __init__(
        self,
        store: StateStore,
        clock: Callable[[], float],
        metrics: Metrics,
        before_commit: Callable[[], None],
        disk: DiskHealth,
    ) -> None:
        """Initialize the committer.

        Args:
            store: The store to write to.
            clock: Returns Unix seconds.
            metrics: Records commit durations.
            before_commit: Syncs the files outside the store that a batch refers to.
            disk: Notified when the disk is full.
        """
        self._store, self._clock, self._metrics = store, clock, metrics
        self._before_commit, self._disk = before_commit, disk
        self._done: list[int] = []
        self._delivered: deque[int] = deque()
        self._deleted_timers: set[str] = set()
        self.poison = PoisonMessageGuard(store, clock)

    @property
    def is_idle(self) -> bool:
        """Whether no deletion of an effect, a timer or a crash record is waiting to be written."""
        has_done = self._done or self._delivered
        return not (has_done or self._deleted_timers or self.poison.has_pending_deletions)

    def mark_delivered(self, entry: int) -> None:
        """Remove an acknowledged message from the outbox with the next write. Thread-safe."""
        self._delivered.append(entry)

    def _collect_done(self) -> list[int]:
        """Return the outbox entries that have finished since the last write."""
        while self._delivered:
            self._done.append(self._delivered.popleft())
        return self._done

    def commit(self, batch: CommitBatch) -> None:
        """Write a batch's states, timers and effects to the store in one transaction.

        Raises:
            OSError: If files outside the store could not be written.
            Exception: If the batch could not be stored.
        """
        batch.reused += (
            effect.topic
            for effect, row in zip(batch.effects, batch.rows, strict=True)
            if row is None and isinstance(effect, Publish) and effect.retain and effect.payload
            if self._store.is_cleared(effect.topic)
        )
        if not batch.durable:
            self._store.require_lease()  # Its messages are about to be acknowledged.
            self._done += batch.done
            self._deleted_timers.update(batch.timers)
            self.poison.mark_handled(batch.noted)
            return
        self._before_commit()
        with self._metrics.commits.time(), self._store as store:
            self._delete_timers(store)  # This precedes the batch, which may set them again.
            self._put(store, batch)
            for topic in batch.reused:
                store.forget_cleared(topic)
            for entry, effect, row in zip(batch.entries, batch.effects, batch.rows, strict=True):
                self._journal(store, entry, effect, row)
            store.mark_done([*self._collect_done(), *batch.done])
            store.deaths.mark_finished(batch.noted)
            self.poison.delete_handled_records(is_begin=batch.begins)
        self._done.clear()
        self._deleted_timers.clear()
        self.poison.mark_handled(batch.noted)
        self.poison.on_committed()

    def _delete_timers(self, store: StateStore) -> None:
        for timer in self._deleted_timers:
            store.set_timer(timer, None)

    @staticmethod
    def _put(store: StateStore, batch: CommitBatch) -> None:
        for key, body in batch.puts.items():
            store.put(key, body.serialize() if isinstance(body, CheckedState) else body)
        for timer, at in batch.timers.items():
            store.set_timer(timer, at)
        for dead_letter in batch.dead_letters:
            store.add_dead_letter(*dead_letter)
        if store.audit is not None:
            store.audit.write(batch.audit)

    def _journal(
        self, store: StateStore, entry: int | None, effect: Any, row: OutboxRow | None
    ) -> None:
        if row is None:
            return
        if isinstance(effect, Publish) and effect.retain:
            store.save_retained(effect, self._clock())
        store.add_to_outbox(row, entry)

    def flush(self, *, is_end: bool = False) -> bool:
        """Remove completed effects from the stored outbox. Return False if the disk is full.

        Effects that remain in the outbox are performed again after a restart.

        Args:
            is_end: Whether the process is shutting down cleanly.

        Raises:
            Exception: If the write fails with an error that is not temporary.
        """
        try:
            with self._store as store:
                store.mark_done(self._collect_done())
                self._delete_timers(store)
                self.poison.delete_handled_records(is_end=is_end)
        except STORE_ERRORS as error:
            if not is_storage_error(error):
                raise
            self._disk.failed(error)
            return False
        self._disk.recovered()
        self._done.clear()
        self._deleted_timers.clear()
        self.poison.on_committed()
        return True
