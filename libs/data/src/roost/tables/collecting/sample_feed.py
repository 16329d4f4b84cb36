"""An assembler whose state survives a crash, in a journal beside the inbox (TABLE-055).

The journal has the events since the last checkpoint, and is committed with the rows that they
produced. A restart replays it and discards the results. Before there is a declaration, it holds
the messages for the proposal.
"""

import json
from collections import deque
from contextlib import suppress
from typing import Final, NamedTuple

from roost.tables.collecting.assembler import Assembler, Output
from roost.tables.collecting.column_changes import ColumnChanges
from roost.tables.collecting.inbox import Delivery, Inbox
from roost.tables.collecting.input_names import shorten_topic
from roost.tables.collecting.message_values import MAX_MESSAGE_BYTES, Message
from roost.tables.collecting.sample_declaration import SampleDeclaration
from roost.tables.collecting.waiting_samples import Sample
from roost.wire.topic_syntax import matches

MAX_UNDECLARED_BYTES: Final = 16 << 20
_MAX_IGNORED_TOPICS: Final = 10
_IGNORED: Final = "received, but not declared"
_MAX_RECEIPTS: Final = 1000
_MIN_JOURNAL_BYTES: Final = 1 << 16
_EVENT_BYTES: Final = 64
_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS journal (id INTEGER PRIMARY KEY, kind, topic, payload, at, receipt);
CREATE TABLE IF NOT EXISTS checkpoint (id INTEGER PRIMARY KEY, content);
"""


class _Event(NamedTuple):
    """A journal entry.

    Its kind is `message`, `queued`, `retained`, `ignored`, `advance`, `resume` or `withheld`.
    """

    kind: str
    topic: str
    payload: bytes
    at: float
    receipt: str = ""

    @property
    def message(self) -> Message:
        is_retained, is_queued = self.kind == "retained", self.kind == "queued"
        return Message(self.topic, self.payload, self.at, is_retained, is_queued)

    @property
    def size(self) -> int:
        return len(self.topic) + len(self.payload) + _EVENT_BYTES


def _has_journal(inbox: Inbox) -> bool:
    query = "SELECT 1 FROM sqlite_master WHERE name = 'checkpoint'"
    return bool(inbox.database.execute(query).fetchall())


def read_declaration_in_effect(inbox: Inbox) -> SampleDeclaration | None:
    """Return the declaration that an inbox's rows follow, or None if it has none."""
    if not _has_journal(inbox):
        return None
    rows = inbox.database.execute("SELECT content FROM checkpoint").fetchall()
    document = json.loads(rows[0][0])["declaration"] if rows else None
    return SampleDeclaration.from_json(document) if document else None


class SampleFeed:
    """The path from messages to an inbox's pending rows. Only `spool`, `commit` and `follow` write.

    Attributes:
        assembler: The assembler of the declaration in effect; None before the first.
        left_out: The reasons for which the proposal left fields out.
        discarded: The number of messages that did not fit in the journal before the proposal.
    """

    def __init__(self, inbox: Inbox) -> None:
        """Restore the state. The inbox may be read-only."""
        self._inbox, self._db = inbox, inbox.database
        self.assembler: Assembler | None = None
        self.left_out: dict[str, str] = {}
        self.discarded = self._journal_bytes = self._checkpoint_bytes = 0
        self._receipts: dict[str, None] = {}
        self._undeclared: deque[_Event] = deque()
        self._events: list[_Event] = []
        self._rows: list[Delivery] = []
        self._refusals: list[tuple[bytes, str]] = []
        if _has_journal(inbox):
            self._restore()

    @property
    def declaration(self) -> SampleDeclaration | None:
        """The declaration in effect."""
        return self.assembler.declaration if self.assembler else None

    @property
    def first_messages(self) -> list[Message]:
        """The messages that wait for a declaration."""
        return [event.message for event in self._undeclared if event.topic]

    def receive(
        self, message: Message, receipt: str = "", *, is_resent: bool = False
    ) -> list[Sample]:
        """Handle a message unless it is a redelivery, and return the samples to serve."""
        declaration = self.declaration
        if is_resent and receipt in self._receipts:
            return []
        if declaration and not any(matches(topic, message.topic) for topic in declaration.topics):
            self._note_ignored(message, declaration)
            return []
        kind = "retained" if message.is_retained else "queued" if message.is_queued else "message"
        payload = message.payload[: MAX_MESSAGE_BYTES + 1]
        return self._record(_Event(kind, message.topic, payload, message.at, receipt))

    def _note_ignored(self, message: Message, declaration: SampleDeclaration) -> None:
        """Record the first few undeclared topics once each, apart from those of serving."""
        topic = message.topic
        is_serving = topic == declaration.publish or topic.endswith("/predictions")
        is_known = is_serving or message.is_retained or topic in self.left_out
        if is_known or [*self.left_out.values()].count(_IGNORED) >= _MAX_IGNORED_TOPICS:
            return
        # The proposal lists a topic with a single value under the name of its input.
        if not f"/{shorten_topic(topic)}".endswith(tuple(f"/{name}" for name in self.left_out)):
            self._record(_Event("ignored", topic, b"", message.at))

    def advance(self, at: float) -> list[Sample]:
        """Let time pass, and return the samples to serve."""
        is_due = self.assembler is not None and self.assembler.is_due(at)
        return self._record(_Event("advance", "", b"", at)) if is_due else []

    def resume(self, at: float) -> None:
        """Record that messages could not arrive since the last event."""
        self._record(_Event("resume", "", b"", at))

    def count_withheld(self, count: int) -> None:
        """Record that `count` samples were too old to be published."""
        if count and self.declaration and self.declaration.publish:
            self._record(_Event("withheld", "", b"%d" % count, 0.0))

    def spool(self) -> None:
        """Store the events and their rows in the inbox's spool, unless a commit is needed."""
        if self.assembler is None or self._is_checkpoint_due():
            self.commit()
        elif self._events:
            self._inbox.add_to_spool(self._rows, self._refusals, self._events)
            self._events, self._rows, self._refusals = [], [], []

    def _is_checkpoint_due(self) -> bool:
        # Waiting until the journal is as large as the state makes the writes follow the messages.
        is_long = self._journal_bytes > max(_MIN_JOURNAL_BYTES, self._checkpoint_bytes)
        return self.assembler is not None and is_long

    def commit(self, *, checkpoint: bool = False, changes: ColumnChanges | None = None) -> None:
        """Store the events and their rows in one transaction, with `changes` to earlier rows."""
        if not (self._events or checkpoint):
            return
        self._inbox.commit_spool()  # Its events come first, and a checkpoint includes them.
        self._db.executescript(_SCHEMA)
        if changes and changes.names:
            self._change_waiting_rows(changes)
        if checkpoint or self._is_checkpoint_due():
            self._write_checkpoint()
        else:
            self._db.executemany("INSERT INTO journal VALUES (NULL, ?, ?, ?, ?, ?)", self._events)
        if self.assembler is None:
            self._db.execute(
                "DELETE FROM journal WHERE id <= (SELECT max(id) FROM journal) - ?",
                [len(self._undeclared)],
            )
        self._inbox.add(self._rows, self._refusals)
        self._events, self._rows, self._refusals = [], [], []

    def follow(self, declaration: SampleDeclaration | None) -> None:
        """Put a declaration into effect, also for the messages that wait for one, and commit."""
        if declaration == self.declaration:
            return
        changes = ColumnChanges.between(self.declaration, declaration)
        if self.assembler and declaration:
            self.assembler = self.assembler.with_declaration(declaration)
        else:
            self.assembler = Assembler(declaration) if declaration else None
        while self._undeclared:
            event = self._undeclared.popleft()
            self._keep(event, self._apply(event))
        if self.assembler:  # The proposal may have waited long for the first label.
            self.assembler.watch.labeled = self.assembler.watch.unlabeled = 0.0
        self.commit(checkpoint=True, changes=changes)

    # Stored: 0.4.0
    def take_over_pending(self, topic: str, at: float) -> None:
        """Treat the readings that an earlier release queued for a new table as first messages."""
        if self._undeclared or self._checkpoint_bytes:
            return
        for (payload,) in self._db.execute("SELECT payload FROM pending ORDER BY id").fetchall():
            self.receive(Message(topic, payload, at))
        if self._events:
            self._db.executescript(_SCHEMA)
            self._db.execute("DELETE FROM pending")
            self._db.execute("UPDATE state SET batch_end = 0")
            self._db.executemany("INSERT INTO journal VALUES (NULL, ?, ?, ?, ?, ?)", self._events)
            self._db.commit()
            self._events = []

    def pass_on_first_messages(self) -> None:
        """Queue the messages that wait for a declaration as whole rows of an imported table."""
        if self._undeclared:
            self._rows += (Delivery(m.payload) for m in self.first_messages if not m.is_retained)
            self._undeclared.clear()
            self.commit(checkpoint=True)

    def _change_waiting_rows(self, changes: ColumnChanges) -> None:
        def change(payload: bytes) -> bytes:
            with suppress(ValueError, AttributeError):  # An earlier release queued any message.
                return json.dumps(changes.apply(json.loads(payload))).encode()
            return payload

        self._db.create_function("change", 1, change)
        self._db.execute("UPDATE pending SET payload = change(payload)")
        self._db.execute("UPDATE rejected SET payload = change(payload) WHERE class IS NOT NULL")
        self._rows = [Delivery(change(row.payload)) for row in self._rows]

    def _restore(self) -> None:
        with self._inbox.transaction() as records:  # Another process may write between the reads.
            contents = self._db.execute("SELECT content FROM checkpoint").fetchall()
            rows = self._db.execute("SELECT * FROM journal ORDER BY id").fetchall()
        for (content,) in contents:
            stored, self._checkpoint_bytes = json.loads(content), len(content)
            if stored["declaration"]:
                declaration = SampleDeclaration.from_json(stored["declaration"])
                self.assembler = Assembler(declaration, stored["state"])
            self._receipts = dict.fromkeys(stored["receipts"])
            self.left_out, self.discarded = stored["left_out"], stored["discarded"]
        spooled = [event for record in records for event in record.events]
        for fields in [row[1:] for row in rows] + spooled:
            self._apply(_Event(*fields))

    def _write_checkpoint(self) -> None:
        stored = {
            "declaration": self.declaration and self.declaration.to_json(),
            "state": self.assembler and self.assembler.state(),
            "receipts": [*self._receipts],
            "left_out": self.left_out,
            "discarded": self.discarded,
        }
        content = json.dumps(stored, separators=(",", ":"))
        self._db.execute("REPLACE INTO checkpoint VALUES (1, ?)", [content])
        self._db.execute("DELETE FROM journal")
        self._journal_bytes, self._checkpoint_bytes = 0, len(content)

    def _record(self, event: _Event) -> list[Sample]:
        self._events.append(event)
        output = self._apply(event)
        self._keep(event, output)
        return output.ready

    def _apply(self, event: _Event) -> Output:
        self._journal_bytes += event.size
        if event.receipt:
            self._receipts.pop(event.receipt, None)
            self._receipts[event.receipt] = None
            if len(self._receipts) > _MAX_RECEIPTS:
                del self._receipts[next(iter(self._receipts))]
        if self.assembler is None:
            self._undeclared.append(event)
            while self._journal_bytes > MAX_UNDECLARED_BYTES:
                self._journal_bytes -= self._undeclared.popleft().size
                self.discarded += 1
        elif event.kind == "ignored":
            self.left_out[event.topic] = _IGNORED
        elif event.kind == "withheld":
            self.assembler.counts["withheld"] += int(event.payload)
        elif event.kind == "resume":
            self.assembler.resume(event.at)
        elif event.kind == "advance":
            return self.assembler.advance(event.at)
        else:
            return self.assembler.receive(event.message)
        return Output()

    def _keep(self, event: _Event, output: Output) -> None:
        if output.refusal:
            self._refusals.append((event.payload, f"{event.topic}: {output.refusal}"))
        if (declaration := self.declaration) and declaration.store:
            rows = (declaration.to_row(sample.values, sample.label) for sample in output.complete)
            self._rows += (Delivery(json.dumps(row).encode()) for row in rows)
