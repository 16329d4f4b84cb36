"""How rounds start, and which do not; on the coordinator's core."""

from typing import Any

import pytest
from roost.chassis.core import Started
from roost.chassis.effects import Note, Publish
from roost.coordinator.core.effects import Tidy
from roost.coordinator.core.events import RoundRequestInvalid
from roost.coordinator.core.external_state import RetentionLimits
from roost.protocol.round.messages import RoundStatus
from roost.protocol.task.state import TaskStatus
from roost.wire.refusal import MALFORMED

from tests.coordinator.world import BASE, World, sha, version


def published(effects: list[Any], topic: str) -> list[Publish]:
    """Return what was published on a topic."""
    return [each for each in effects if isinstance(each, Publish) and each.topic == topic]


@pytest.mark.parametrize(
    ("order", "says"),
    [
        ({"who": ()}, "participants is empty"),
        ({"k": 4}, "k_of_n is 4, but only 3"),
        ({"who": ("a", "b", "a")}, "lists a more than once"),
        ({"k": 1, "min_updates": 2}, "min_updates must be at most k_of_n (1), got 2"),
    ],
)
def test_impossible_policy_fails_the_round_immediately(order: dict[str, Any], says: str) -> None:
    """Empty or repeated participants or an unreachable quorum give `bad_policy` (ROUND-002)."""
    world = World()
    world.connect()
    world.announce("a", "b", "c")
    world.index()
    world.start_round(**order)
    outcome = world.outcome()
    assert (outcome.outcome, outcome.reason) == (RoundStatus.FAILED, "bad_policy")
    assert says in (outcome.message or "")
    assert not world.timers


def test_ids_exceeding_the_task_id_limit_fail_the_round() -> None:
    """A round whose task ids would exceed 200 characters fails as `bad_policy` (ROUND-002)."""
    world = World()
    world.connect()
    long_id = ":".join(["r" * 60] * 3)
    world.start_round(long_id, who=("a" * 20,), k=1)
    outcome = world.outcome(long_id)
    assert (outcome.outcome, outcome.reason) == (RoundStatus.FAILED, "bad_policy")
    assert "203 characters; the limit is 200" in (outcome.message or "")


def test_malformed_start_fails_its_round_with_the_reason() -> None:
    """The error names the field, and a later start with that id changes nothing (ROUND-004)."""
    world = World()
    world.connect()
    event = RoundRequestInvalid(world.now, "r", "aa" * 32, MALFORMED, "field 'k_of_n' is missing")
    world.handle(event)
    outcome = world.outcome()
    assert (outcome.reason, outcome.base_model) == ("malformed", None)
    assert "k_of_n" in (outcome.message or "")
    again = world.handle(event)
    assert world.notes(again) == ["round.start_repeated"]
    world.start_round()
    assert world.outcome().reason == "malformed", "the first stands"


def test_unknown_model_fails_the_round_after_ten_connected_seconds() -> None:
    """A disconnect restarts the wait, and the error lists the known versions (ROUND-006)."""
    world = World()
    world.connect()
    world.announce("a", "b", "c")
    world.advance_time(100.0)
    world.index()
    world.start_round(model_uri="fl/models/other_v1")
    world.advance_time(9.0)
    world.disconnect()
    world.advance_time(5.0)
    world.connect()
    world.index()
    world.advance_time(9.9)
    assert world.state().state is RoundStatus.PREPARING
    world.advance_time(0.1)
    outcome = world.outcome()
    assert outcome.reason == "unknown_model"
    assert "fl/models/global_model_v0" in (outcome.message or "")


def test_a_model_that_is_listed_in_time_opens_the_round() -> None:
    """A start may overtake its model's publication."""
    world = World(versions=[])
    world.connect()
    world.announce("a", "b", "c")
    world.start_round()
    world.advance_time(9.0)
    assert world.state().state is RoundStatus.PREPARING
    world.versions.append(version(0))
    world.index()
    assert world.state().state is RoundStatus.OPEN


def test_unknown_participant_fails_the_round_and_lists_known_proplets() -> None:
    """The round waits 2 s for presences, but only just after connecting (ROUND-007)."""
    world = World()
    world.connect()
    world.announce("a", "b")
    world.index()
    world.start_round(who=("a", "zebra"))
    world.advance_time(1.9)
    assert world.state().state is RoundStatus.PREPARING
    world.advance_time(0.2)
    assert world.outcome().reason == "unknown_participant"
    assert "unknown proplets: zebra; known proplets: a, b" in (world.outcome().message or "")
    world.start_round("later", who=("a", "yak"))
    assert world.outcome("later").reason == "unknown_participant", "at once: presences had time"


def test_delayed_presence_processing_does_not_fail_the_round() -> None:
    """Regression: a restarted coordinator with a slow disk failed a pending round (ROUND-007)."""
    world = World()
    world.connect()
    world.now += 11.0
    world.start_round(who=("a", "b"))
    world.announce("a", "b")
    assert world.state().state is RoundStatus.PREPARING
    world.index()
    assert world.state().state is RoundStatus.OPEN


def test_a_participant_seen_in_time_opens_the_round() -> None:
    """Presences come one by one after a connect."""
    world = World()
    world.connect()
    world.index()
    world.start_round(who=("a", "b"))
    world.announce("a", "a")
    assert world.state().state is RoundStatus.PREPARING
    world.announce("b")
    assert world.state().state is RoundStatus.OPEN


def test_long_list_of_unknown_participants_is_truncated() -> None:
    world = World()
    world.connect()
    world.advance_time(5.0)
    world.start_round(who=[f"p{n}" for n in range(30)])
    assert "and 10 more; known proplets: none" in (world.outcome().message or "")


def test_round_stays_preparing_while_disconnected_until_timeout() -> None:
    """A round that starts without a broker connection fails only at its timeout (ROUND-005)."""
    world = World()
    world.start_round(timeout_s=30.0)
    world.advance_time(29.0)
    assert world.state().state is RoundStatus.PREPARING
    world.advance_time(1.0)
    assert world.outcome().reason == "timed_out"


def test_repeated_start_is_idempotent_and_republishes_the_outcome() -> None:
    """An identical start trains nothing, and repeats the outcome of an ended round (ROUND-003)."""
    world = World()
    world.open(k=1)
    made = world.start_round(k=1)
    assert world.notes(made) == ["round.start_repeated"]
    assert not [each for each in made if isinstance(each, Publish)]
    world.send_update("a")
    made = world.start_round(k=1)
    (told,) = published(made, "fl/rounds/r/complete")
    assert told.payload == world.published_on("fl/rounds/r/complete")[0]
    assert len(world.versions) == 2


def test_another_start_with_the_same_id_is_refused() -> None:
    """A changed start gives `round_reused`, even after its round has been evicted (ROUND-003)."""
    world = World(keep=RetentionLimits(rounds=1, spools=1))
    world.open(k=1)
    world.start_round(k=2)
    assert world.state().refusals == {"round_reused": 1}
    assert world.status().refusals == {"round_reused": 1}
    assert world.round().policy.k == 1
    world.send_update("a")
    world.start_round("s", k=1)
    world.send_update("a", "s")
    assert world.round("r") is None, "only one ended round is kept in full"
    world.start_round("r", k=2)
    assert world.status().refusals == {"round_reused": 2}
    assert world.notes(world.start_round("r", k=1)) == ["round.start_repeated"]
    world.send_update("b", "r")
    assert "late" in world.status().refusals
    made = world.task("b", TaskStatus.RUNNING, "r")
    assert len(published(made, "tasks/r:b/cancel")) == 1
    assert not published(world.task("b", TaskStatus.CANCELLED, "r"), "tasks/r:b/cancel")


def test_old_rounds_are_evicted_but_their_ids_are_remembered() -> None:
    """Beyond the retention limit, a round's records, topics and files are removed (ROUND-034)."""
    world = World(keep=RetentionLimits(rounds=2, spools=1))
    world.open("r0", k=1)
    world.send_update("a", "r0")
    for number in range(1, 4):
        world.advance_time(1.0)
        world.start_round(f"r{number}", k=1)
        world.send_update("a", f"r{number}")
    assert set(world.rounds()) == {"r2", "r3"}
    assert set(world.states.all("past")) == {"r0", "r1"}
    assert world.published_on("fl/rounds/r0/complete")[-1] == b""
    assert world.published_on("fl/rounds/r0/state")[-1] == b""
    last = world.effects_of(Tidy)[-1]
    assert last.rounds == ("r3",)
    assert world.versions[-1].digest in last.models
    assert not world.states.all("start")
    assert not world.states.all("tasks")


def test_startup_cleanup_retains_only_known_updates() -> None:
    """A killed process may have spooled an update without recording it."""
    world = World()
    world.open(k=2)
    world.send_update("a")
    world.handle(Started(world.now))
    assert world.effects_of(Tidy)[-1].spools == tuple(
        participant.accepted.spool
        for participant in world.participants().values()
        if participant.accepted
    )
    world.send_update("b")
    assert world.effects_of(Tidy)[-1].spools is None, "only a kill leaves such files"


def test_start_is_identified_by_its_payload_digest() -> None:
    world = World()
    world.open(k=1)
    assert world.round().start_sha256 == sha(world.states.get("start", "r").payload)


def test_presence_affects_only_rounds_that_are_preparing() -> None:
    world = World()
    world.open("r", k=1)
    world.start_round("waits", ("a", "later"), 1)
    before = world.round("r")
    world.announce("later")
    assert world.round("r") is before
    assert world.round("waits").status is RoundStatus.OPEN


def test_repeated_start_logs_the_current_round_status() -> None:
    """The log entry for a duplicate start shows that the round is open (ROUND-003)."""
    world = World()
    world.open(k=1)
    (said,) = [each for each in world.start_round(k=1) if isinstance(each, Note)]
    assert dict(said.fields)["became"] == "open"


def test_early_timeout_on_an_unlisted_model_reports_unknown_model() -> None:
    """Suggesting a longer timeout would be misleading (ROUND-006)."""
    world = World()
    world.connect()
    world.announce("a", "b", "c")
    world.index()
    world.start_round(timeout_s=5.0, model_uri="fl/models/global_model_v9")
    world.advance_time(5.0)
    outcome = world.outcome()
    assert outcome.reason == "unknown_model"
    assert "unknown model fl/models/global_model_v9; latest versions: fl/models/" in (
        outcome.message or ""
    )
    assert outcome.verdicts == dict.fromkeys("abc", "not_asked")


def test_early_timeout_names_the_missing_precondition() -> None:
    """The error names the missing connection, device or model version (ROUND-005)."""
    world = World()
    world.start_round("alone", timeout_s=3.0)
    world.advance_time(3.0)
    assert "within 3 s; not connected" in (world.outcome("alone").message or "")
    world.connect()
    world.announce("b")
    world.start_round("early", ("a", "b"), timeout_s=1.0)
    world.advance_time(1.0)
    said = world.outcome("early")
    assert said.reason == "timed_out"
    assert "within 1 s; not seen yet: a; the model server has not listed fl/" in (
        said.message or ""
    )
    world.disconnect()
    world.connect()
    world.index()
    world.start_round("listed", ("a", "b"), timeout_s=1.0)
    world.advance_time(1.0)
    assert "within 1 s; not seen yet: a. Allow more time" in (world.outcome("listed").message or "")


def test_failed_round_log_omits_empty_fields() -> None:
    world = World()
    world.open("r", ("a", "b"), k=3)
    (told,) = [each for each in world.effects_of(Note) if each.event == "round.failed"]
    fields = dict(told.fields)
    assert {"model", "metrics", "refusals", "failed"}.isdisjoint(fields)
    assert (fields["updates"], fields["invited"], fields["base"]) == (0, 2, BASE)


def test_participants_of_an_unopened_round_are_marked_not_asked() -> None:
    """If a round never opens, only an unknown participant gets its own verdict (ROUND-032)."""
    world = World()
    world.open("r", ("a", "b"), k=3)
    assert world.outcome().verdicts == {"a": "not_asked", "b": "not_asked"}
    world.advance_time(2.0)
    world.start_round("s", ("a", "nobody"), k=1)
    assert world.outcome("s").verdicts == {"a": "not_asked", "nobody": "unknown_participant"}
