"""The contract of the store's port, on SQLite and on PostgreSQL (STORE-002)."""

import random
from pathlib import Path

import pytest
from roost.chassis.audit import ACCEPTED, REJECTED, AuditEntry, AuditOutcome, AuditRecord, AuditTask
from roost.chassis.core import Migration
from roost.chassis.effects import Publish
from roost.chassis.errors import CorruptStateError, StateTooNewError
from roost.chassis.storage.audit_trail import MAX_REJECTIONS_PER_HOUR, RecordedEntry, read_trail
from roost.chassis.storage.port import (
    CLEARED_RETENTION_S,
    MAX_CRASH_RECORDS,
    MAX_DEAD_LETTERS,
    PROCESS,
    StateStore,
)
from roost.chassis.storage.serialization import SerializedState
from roost.chassis.storage.store import open_readonly

from tests.support.postgresql import Server
from tests.support.stores import KINDS, ODD_TEXT, Location, Note, fill

DAY_S = 86_400
SHOUT = {"note": lambda old: None if old["text"] == "drop" else {"text": old["text"] + "!"}}
MIGRATION = Migration("shout", states=SHOUT, effects={"Note": SHOUT["note"]})


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.system)])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Location:
    if request.param == "sqlite":
        return Location(tmp_path / "notes")
    return Location(tmp_path / "notes", request.getfixturevalue("postgresql").new_store_url())


def audit_trail(location: Location) -> list[RecordedEntry]:
    with open_readonly(location.as_file()) as file:
        return list(read_trail(file, 0, float("inf")))


def test_entities_keep_their_order_of_creation(location):
    with location.open() as store:
        with store:
            for name in "dcba":
                store.put(("note", name), Note(name))
            store.put(("other", "d"), Note("other"))
        with store:
            store.put(("note", "d"), Note("updated"))
            store.put(("note", "c"), None)
            store.put(("note", "c"), Note("recreated"))
            store.put(("note", "b"), None)
            store.put(("note", "never"), None)
    with location.open() as store:
        with store:
            store.put(("note", "0"), Note("later"))
        texts = [state.text for _, state in store.load_states(exclude=["other"])]
        assert texts == ["updated", "a", "recreated", "later"]
        assert store.get(("other", "d")) == Note("other")
        assert store.get(("note", "b")) is None
        assert list(store.load_states(exclude=KINDS)) == []


def test_odd_and_long_text_is_stored_exactly(location):
    """STORE-003."""
    long = random.Random(1).randbytes(20_000).hex()
    with location.open() as store:
        fill(store)
        with store:
            store.put(("note", long), Note(long))
            store.set_timer(long, 1e300)
            store.save_retained(Publish(long, b"\0", retain=True), 0.0)
    with location.open() as store:
        texts = [*ODD_TEXT, long]
        assert list(store.load_states()) == [(("note", text), Note(text)) for text in texts]
        assert all(store.get(("note", text)) == Note(text) for text in texts)
        assert store.timers() == {long: 1e300} | {t: 0.1 * i for i, t in enumerate(ODD_TEXT)}
        assert [entry.effect.text for entry in store.outbox()] == list(ODD_TEXT)
        assert store.dead_letters() == [(1 / 3, text, text) for text in ODD_TEXT]
        assert store.deaths.all() == dict.fromkeys(ODD_TEXT, 1)
        assert store.retained(0.0)[-1] == Publish(long, b"\0", retain=True)
    runs = [item for item in audit_trail(location) if item.tasks]
    assert [(r.entry.user, r.entry.detail, r.tasks[0].task_id) for r in runs] == [
        (text, text, text) for text in ODD_TEXT
    ]


def test_long_keys_with_a_common_prefix_are_distinct(location):
    """STORE-003."""
    keys = ["k" * length + end for length in (255, 256, 3000) for end in ("a", "b")]
    kept = keys[::2]
    with location.open() as store:
        for written in (keys, kept):
            with store:
                for key in keys:
                    is_written = key in written
                    store.put(("note", key), Note(key) if is_written else None)
                    store.set_timer(key, 1.0 if is_written else None)
                    store.save_retained(Publish(key, b"1" * is_written, retain=True), 0.0)
        assert [key for key in keys if store.get(("note", key)) == Note(key)] == kept
        assert sorted(store.timers()) == sorted(kept)
        assert [message.topic for message in store.retained(0.0) if message.payload] == kept
        with store:
            for key in keys[1::2]:
                store.forget_cleared(key)
        assert [message.topic for message in store.retained(0.0)] == kept


def test_failed_transaction_changes_nothing(location):
    def write_and_fail(store: StateStore) -> None:
        with store:
            store.put(("note", "a"), None)
            store.add_to_outbox(Note("lost"))
            raise KeyError

    with location.open() as store:
        fill(store)
        before = location.rows()
        with pytest.raises(KeyError):
            write_and_fail(store)
        with store:
            pass
        assert location.rows() == before


def test_outbox_ids_continue_after_a_restart(location):
    with location.open() as store, store:
        first, second = store.add_to_outbox(Publish("t", b"")), store.add_to_outbox(Note("x"))
    with location.open() as store:
        with store:
            third = store.add_to_outbox(Note("y"))
            store.mark_done([second, 99])
        entries = [(entry.id, entry.effect) for entry in store.outbox()]
    assert entries == [(first, Publish("t", b"")), (third, Note("y"))]
    assert third > second


def test_retained_messages_are_in_publishing_order_until_they_expire(location):
    with location.open() as store:
        for batch in ("abcd", "ba"):
            with store:
                for topic in batch:
                    expiry_s = 10 if topic == "c" else None
                    store.save_retained(Publish(topic, b"1", retain=True, expiry_s=expiry_s), 100.0)
        with store:
            store.save_retained(Publish("d", b"", retain=True), 100.0)
        assert [(m.topic, m.expiry_s) for m in store.retained(104.0)] == [
            ("c", 6),
            ("b", None),
            ("a", None),
            ("d", CLEARED_RETENTION_S - 4),
        ]
        assert store.retained(104.0)[-1].payload == b""
        assert [m.topic for m in store.retained(100 + CLEARED_RETENTION_S)] == ["b", "a"]
    assert len(location.rows()["retained"]) == 2


def test_dead_letters_and_crash_counts_are_bounded(location):
    with location.open() as store:
        with store:
            store.deaths.mark_started([PROCESS, PROCESS, *map(str, range(MAX_CRASH_RECORDS + 5))])
            for index in range(MAX_DEAD_LETTERS + 5):
                store.add_dead_letter(index, "event", "error")
        assert [at for at, *_ in store.dead_letters()] == list(range(5, MAX_DEAD_LETTERS + 5))
        counts = store.deaths.all()
    assert counts.pop(PROCESS) == 2
    assert counts == dict.fromkeys(map(str, range(5, MAX_CRASH_RECORDS + 5)), 1)


def test_audit_records_update_the_latest_entry_with_their_key(location):
    with location.open() as store:
        store.open_audit_trail(10, lambda: 1.0, lambda: 1.0)
        with store:
            store.audit.write([AuditEntry("old", key="k"), AuditEntry("new", "s", key="k")])
            store.audit.write(
                [AuditTask("k", "t", device, "running") for device in ("ab", "a", "a")]
            )
        with store:
            store.audit.write([AuditOutcome("k", "failed", "why", batch="b")])
            store.audit.write([AuditOutcome("k", "completed"), AuditTask("none", "t", "d", "x")])
    old, new = audit_trail(location)
    assert (old.entry.outcome, old.tasks) == (ACCEPTED, ())
    assert new.entry == AuditEntry("new", "s", outcome="failed", detail="why", batch="b", key="k")
    assert [task.devices for task in new.tasks] == [("ab", "a")]


def test_audit_trail_counts_a_flood_and_expires_by_age(location):
    now = [1.0]
    with location.open() as store:
        store.open_audit_trail(10, lambda: now[0], lambda: now[0])
        with store:
            store.audit.write([AuditEntry("run", key="k"), AuditTask("k", "t", "d", "running")])
            store.audit.write([AuditEntry("run", outcome=REJECTED)] * (MAX_REJECTIONS_PER_HOUR + 3))
        assert [item.times for item in audit_trail(location)][-2:] == [1, 3]
        for now[0] in (5 * DAY_S, 11 * DAY_S):
            with store:
                store.audit.write([AuditEntry("later")])
    assert [item.at for item in audit_trail(location)] == [5 * DAY_S, 11 * DAY_S]
    assert "audit_tasks" not in location.rows()


def test_migrations_run_once_and_keep_the_order(location):
    with location.open() as store, store:
        for text in ("b", "drop", "a"):
            store.put(("note", text), Note(text))
            store.add_to_outbox(Note(text))
        store.put(("other", "c"), Note("c"))
    for _ in range(2):
        with location.open([MIGRATION, MIGRATION]) as store:
            assert [state.text for _, state in store.load_states()] == ["b!!", "a!!", "c"]
            assert [entry.effect.text for entry in store.outbox()] == ["b!!", "a!!"]


def test_faulty_migration_and_newer_states_change_nothing(location):
    with location.open([MIGRATION]) as store:
        fill(store)
    before = location.rows()
    faulty = Migration("faulty", states=SHOUT, effects={"Note": lambda _old: {}})
    with pytest.raises(CorruptStateError), location.open([MIGRATION, faulty]):
        pass
    with pytest.raises(StateTooNewError, match="states have version 2, this"), location.open():
        pass
    assert location.rows() == before


def test_unreadable_state_names_the_store(location):
    with location.open() as store:
        with store:
            store.put(("note", "a"), SerializedState(b"{}"))
        with pytest.raises(CorruptStateError, match=r"notes.* cannot be read .*: restore"):
            store.get(("note", "a"))


def test_reader_sees_committed_state(location):
    with location.backend() as backend:
        assert backend.is_first_start
        assert backend.lease.is_held()
        store = backend.open_store(KINDS, (Note,), (), lambda: 0.0)
        with store:
            store.put(("note", "a\0"), Note("x"))
            store.add_to_outbox(Note("x"))
            for topic in ("r/1/end", "r/2/start", "r/3/end"):
                store.save_retained(Publish(topic, topic.encode(), retain=True), 0.0)
            assert backend.reader.entities("note") == []
        assert backend.reader.entities("note") == [("a\0", b'{"text":"x"}')]
        assert list(backend.reader.retained_payloads("r/+/end")) == [b"r/3/end", b"r/1/end"]
        assert backend.reader.outbox_size() == 1
        store.close()
    with location.backend() as backend:
        assert not backend.is_first_start


def _random_record(rng: random.Random) -> AuditRecord:
    key, a, b, c = (rng.choice(ODD_TEXT[:6]) for _ in range(4))
    device = rng.choice(["", "d", "dd", "e"])
    return rng.choice(
        [
            AuditEntry(a, b, user=c, key=rng.choice([key, None])),
            AuditOutcome(key, rng.choice([ACCEPTED, "failed"]), a, b, c),
            AuditTask(key, a, device, b, c),
        ]
    )


def _write_randomly(store: StateStore, rng: random.Random) -> None:
    text, is_deletion = rng.choice(ODD_TEXT), rng.random() < 0.3
    assert store.audit is not None
    match rng.randrange(7):
        case 0:
            state = None if is_deletion else Note(str(rng.random()))
            store.put((rng.choice(list(KINDS)), text), state)
        case 1:
            store.set_timer(text, None if is_deletion else rng.uniform(-1e10, 1e10))
        case 2:
            store.mark_done([rng.randint(1, store.add_to_outbox(Publish("t", text.encode())))])
        case 3:
            payload = b"" if is_deletion else rng.randbytes(3)
            store.save_retained(
                Publish(text, payload, expiry_s=rng.choice([None, 5])), rng.random()
            )
        case 4:
            (store.deaths.mark_finished if is_deletion else store.deaths.mark_started)([text])
        case 5:
            store.add_dead_letter(rng.random(), text, text)
        case _:
            store.audit.write([_random_record(rng) for _ in range(3)])


@pytest.mark.system
@pytest.mark.parametrize("seed", range(2))
def test_same_transactions_leave_the_same_rows(postgresql: Server, tmp_path: Path, seed: int):
    locations = [Location(tmp_path / "a"), Location(tmp_path / "b", postgresql.new_store_url())]
    for location in locations:
        rng = random.Random(seed)
        with location.open() as store:
            store.open_audit_trail(10, lambda: 1.0, lambda: 1.0)
            for _ in range(40):
                with store:
                    for _ in range(rng.choice([0, 1, 1, 5, 80])):
                        _write_randomly(store, rng)
    assert locations[0].rows() == locations[1].rows()
