"""The runner: commit, acknowledge, then effects; nothing lost, nothing counted twice."""

import errno
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import StateTooNewError
from roost.chassis.storage.schema import SCHEMA_VERSION
from roost.chassis.storage.store import Store

from tests.chassis.word_service import Count, ServiceHarness, Shout, Word, WordCore
from tests.support.waiting import DEADLINE_S


def test_message_updates_state_and_effect_results_return_as_events(harness: ServiceHarness) -> None:
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"1"), ("loud/hi", b"HI"))
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"2"), ("loud/hi", b"HI"))


def test_states_survive_a_restart(harness: ServiceHarness) -> None:
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"1"), ("loud/hi", b"HI"))
    harness.stop()
    harness.start()
    harness.expect(("up", b"1"), ("count/hi", b"1"))
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"2"), ("loud/hi", b"HI"))


def test_effects_pending_after_a_crash_run_on_startup(harness: ServiceHarness) -> None:
    with Store(harness.path, WordCore.kinds, WordCore.effects) as store:
        store.add_to_outbox(Publish("loud/left", b"\0\1", correlation=b"c"))
        store.add_to_outbox(Shout("left"))
    store.close()
    harness.build()
    harness.thread = threading.Thread(target=harness.runner.run)
    harness.thread.start()
    harness.session.start()
    harness.expect(("up", b"1"), ("loud/left", b"\0\1"), ("loud/left", b"LEFT"))
    harness.stop()
    harness.build()
    assert harness.store.outbox() == []
    harness.store.close()


def test_a_message_is_acknowledged_only_after_its_commit(
    harness: ServiceHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the commit fails the message is not acknowledged, so that it comes again (WIRE-016)."""
    harness.build()
    acknowledged: list[Any] = []
    monkeypatch.setattr(harness.session, "ack", acknowledged.append)

    def fail(*_: Any) -> None:
        raise OSError("disk full")

    monkeypatch.setattr(harness.store, "put", fail)
    harness.session.start()
    harness.send_word(b"hi")
    with pytest.raises(OSError, match="disk full"):
        harness.runner.run()
    assert acknowledged == []
    assert harness.store.outbox() == []
    harness.store.close()


def test_files_written_during_decoding_are_synced_before_the_commit(
    harness: ServiceHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The sync runs once per batch; if it fails, no message is acknowledged (WIRE-016)."""
    harness.build()
    happened: list[str] = []
    monkeypatch.setattr(harness.session, "ack", lambda _token: happened.append("acknowledged"))
    put, broken = harness.store.put, [False]

    def keep(*given: Any) -> None:
        happened.append("stored")
        put(*given)

    def settle() -> None:
        if broken[0]:
            raise RuntimeError("not on disk")
        happened.append("settled")

    monkeypatch.setattr(harness.store, "put", keep)
    monkeypatch.setattr(harness.runner._committer, "_before_commit", settle)
    harness.session.start()
    harness.runner.begin()
    while harness.runner.step():
        pass
    happened.clear()
    for word in (b"a", b"b"):
        harness.send_word(word)
    harness.runner.step()
    assert happened[:5] == ["settled", "stored", "stored", "acknowledged", "acknowledged"]
    happened.clear()
    broken[0] = True
    harness.send_word(b"c")
    with pytest.raises(RuntimeError, match="not on disk"):
        harness.runner.step()
    assert happened == []
    harness.store.close()


def test_stop_does_not_drain_the_queue(harness: ServiceHarness) -> None:
    """The broker redelivers unacknowledged messages (WIRE-016)."""
    harness.build()
    for _ in range(1_000):
        harness.runner.post(Word(harness.clock(), "volatile"))
    harness.runner.stop()
    harness.runner.run()
    assert 500 < harness.runner.waiting < 1_000
    harness.store.close()


def test_timers_fire_once_and_survive_a_restart(harness: ServiceHarness) -> None:
    """A timer set before a crash fires after it; a cleared one never does."""
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"timer")
    harness.send_word(b"untimer")
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"1"), ("loud/hi", b"HI"))
    harness.stop()
    harness.clock.now += 6
    harness.build()
    harness.thread = threading.Thread(target=harness.runner.run)
    harness.thread.start()
    harness.session.start()
    harness.expect(("up", b"1"), ("count/hi", b"1"), ("timer/t", b""))
    harness.stop()
    harness.build()
    assert harness.store.timers() == {}
    harness.store.close()


def test_timer_can_clear_or_postpone_other_due_timers(harness: ServiceHarness) -> None:
    """WIRE-033."""
    harness.build()
    harness.session.start()
    harness.runner.begin()
    harness.send_word(b"alarms")
    harness.runner.step(0)
    harness.clock.now += 6
    harness.runner.step(0)
    assert harness.store.timers() == {"c": harness.clock.now + 5}
    harness.clock.now += 6
    harness.runner.step(0)
    harness.expect(("up", b"1"), ("timer/a", b""), ("timer/c", b""))
    assert harness.store.timers() == {}
    harness.store.close()


def test_messages_received_while_the_disk_was_full_precede_timers(harness: ServiceHarness) -> None:
    """Regression: a round timed out although its updates had arrived in time (WIRE-067)."""
    harness.build()
    harness.session.start()
    harness.runner.begin()
    harness.send_word(b"timer")
    harness.runner.step()
    with mock.patch.object(harness.runner.intake, "decode", side_effect=OSError(errno.ENOSPC, "")):
        harness.send_word(b"hi")
        harness.runner.step()
    harness.send_word(b"untimer")
    harness.clock.now += 6
    for _ in range(3):
        harness.runner.step()
    assert harness.store.timers() == {}
    said = [each.topic for each in harness.broker.published]
    assert "timer/t" in said
    assert "timer/gone" not in said
    harness.store.close()


def test_retained_topics_are_published_again_after_a_reconnect(harness: ServiceHarness) -> None:
    """WIRE-008."""
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"1"), ("loud/hi", b"HI"))
    harness.broker.forget()
    harness.session.drop()
    harness.session.start()
    harness.expect(("up", b"2"), ("count/hi", b"1"))
    assert harness.broker.retained["count/hi"].payload == b"1"


def test_volatile_states_are_not_stored(harness: ServiceHarness) -> None:
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"volatile")
    harness.send_word(b"hi")
    harness.expect(("count/hi", b"1"), ("loud/hi", b"HI"))
    assert dict(harness.store.load_states()) == {("count", "hi"): Count(1)}


def test_cold_states_are_read_from_disk_and_not_cached(harness: ServiceHarness) -> None:
    """WIRE-043."""
    harness.build()
    harness.session.start()
    for word in (b"once a", b"once b", b"once a"):
        harness.send_word(word)
    harness.thread = threading.Thread(target=harness.runner.run)
    harness.thread.start()
    harness.expect(*(("count/once", times) for times in (b"1", b"1", b"2")), ("up", b"1"))
    harness.stop()
    assert harness.runner._states._kinds.get("once") is None
    assert harness.runner._states._uncommitted == {}
    harness.start()
    harness.expect(("up", b"1"))
    harness.send_word(b"once a")
    harness.expect(("count/once", b"3"))
    with pytest.raises(AssertionError, match="'once' is not kept in memory"):
        harness.runner._states.all("once")


def test_newer_state_schema_is_rejected_with_an_upgrade_hint(tmp_path: Path) -> None:
    """WIRE-041."""
    store = Store(tmp_path / "s", {}, ())
    store._db.execute(f"PRAGMA user_version={SCHEMA_VERSION + 1}")
    store.close()
    with pytest.raises(StateTooNewError, match="upgrade Roost"):
        Store(tmp_path / "s", {}, ())


def test_retained_copies_expire(tmp_path: Path) -> None:
    """An unexpired copy is republished with its remaining lifetime."""
    store = Store(tmp_path / "s", {}, ())
    store.save_retained(Publish("short", b"1", retain=True, expiry_s=5), 100.0)
    store.save_retained(Publish("long", b"2", retain=True, expiry_s=50), 100.0)
    store.save_retained(Publish("first", b"3", retain=True), 100.0)
    store.save_retained(Publish("long", b"4", retain=True, expiry_s=50), 100.0)
    kept = [(p.topic, p.payload, p.expiry_s) for p in store.retained(110.0)]
    assert kept == [("first", b"3", None), ("long", b"4", 40.0)]
    assert store._db.execute("SELECT count(*) FROM retained").fetchone() == (2,), "gone for good"
    store.save_retained(Publish("first", retain=True), 110.0)
    assert [(p.topic, p.payload) for p in store.retained(110.0)] == [("long", b"4"), ("first", b"")]
    store.close()


def test_jobs_in_a_lane_run_in_order_despite_exceptions(tmp_path: Path) -> None:
    from roost.chassis.runner.effect_execution import ThreadExecutor  # noqa: PLC0415

    executor = ThreadExecutor(4)
    seen: list[int] = []
    done = threading.Event()

    def job(n: int) -> Callable[[], None]:
        def run() -> None:
            seen.append(n)
            if n == 50:
                raise ValueError
            if n == 99:
                done.set()

        return run

    for n in range(100):
        executor.submit("one", job(n))
    assert done.wait(DEADLINE_S)
    executor.close()
    assert seen == list(range(100))
