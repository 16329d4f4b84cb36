"""Large updates: fetched two at a time, as long as their round wants them."""

from itertools import takewhile
from typing import Any

from roost.chassis.effects import Publish
from roost.coordinator.core.effects import Average, FetchUpdate, FindLost
from roost.coordinator.core.events import (
    LostUpdatesFound,
    UpdateFetchFinished,
    UpdateManifestArrived,
    UpdateUnreadable,
)
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.refusals import BLOB_UNAVAILABLE
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import Manifest

from tests.coordinator.world import World, version


def offer(world: World, sender: str, round_id: str = "r", sha256: str = "ab") -> list[FetchUpdate]:
    """Let a large update be offered; return what is fetched now."""
    manifest = Manifest(owner=sender, sha256=sha256 * 32, size=1_050_000)
    return fetches(world.handle(UpdateManifestArrived(world.now, round_id, sender, manifest)))


def fetches(made: list[Any]) -> list[FetchUpdate]:
    """Return the fetches among effects."""
    return [each for each in made if isinstance(each, FetchUpdate)]


def resends(made: list[Any]) -> list[str]:
    """Return the tasks whose outputs were asked for again."""
    topics = [each.topic for each in made if isinstance(each, Publish)]
    return [topic.split("/")[1] for topic in topics if topic.endswith("/resend")]


def come(world: World, fetch: FetchUpdate) -> list[FetchUpdate]:
    """Let a large update be there; return what is fetched next."""
    made = world.send_update(fetch.sender, fetch.round_id)
    return fetches([*made, *world.handle(UpdateFetchFinished(world.now, fetch))])


def lose(world: World, fetch: FetchUpdate) -> list[FetchUpdate]:
    """Let the chunks of a large update not come; return what is fetched next."""
    round_id, sender = fetch.round_id, fetch.sender
    world.handle(UpdateUnreadable(world.now, round_id, sender, BLOB_UNAVAILABLE, "chunk 3"))
    return fetches(world.handle(UpdateFetchFinished(world.now, fetch)))


def test_update_with_lost_chunks_is_requested_again() -> None:
    """A killed broker loses its chunks, and an offline broker cannot serve them (ROUND-018)."""
    world = World()
    world.open(k=3)
    world.send_update("b")
    world.send_update("c")
    (fetch,) = offer(world, "a")
    world.task("a", TaskStatus.SUCCEEDED)
    lose(world, fetch)
    made = world.advance_time(5.0)
    assert world.round().status is RoundStatus.OPEN
    assert set(resends(made)) == {"r:a"}
    (fetch,) = offer(world, "a")
    come(world, fetch)
    assert world.outcome().verdicts == dict.fromkeys("abc", "accepted")


def test_update_whose_chunks_never_arrive_is_blob_unavailable_at_timeout() -> None:
    """The verdict blames the lost download, because the device's task succeeded (ROUND-017)."""
    world = World()
    world.open(who="a", k=1)
    (fetch,) = offer(world, "a")
    world.task("a", TaskStatus.SUCCEEDED)
    lose(world, fetch)
    world.advance_time(60.0)
    assert world.outcome().reason == "timed_out"
    assert world.outcome().verdicts == {"a": "blob_unavailable"}


def test_active_or_queued_download_triggers_no_resend() -> None:
    """Resending many megabytes would delay the other updates (ROUND-018)."""
    world = World()
    world.open(who="abcd", k=4)
    (first,) = offer(world, "a")
    (second,) = offer(world, "b")
    assert not offer(world, "c")
    for each in "abc":
        world.task(each, TaskStatus.SUCCEEDED)
    assert not resends(world.advance_time(50.0))
    (following,) = come(world, second)
    assert following.sender == "c"
    assert not come(world, first)
    assert not come(world, following)
    assert world.accepted() == {"a", "b", "c"}


def test_queued_updates_of_a_closed_round_are_not_fetched() -> None:
    """They would delay the next round's downloads, and their chunks may have expired.

    ROUND-042.
    """
    world = World()
    world.open("first", "abcd", k=1)
    world.start_round("second", "abcd", k=1)
    (fetch,) = offer(world, "a", "first")
    assert offer(world, "b", "first")
    for each in "cd":
        assert not offer(world, each, "first")
    assert not offer(world, "c", "second")
    (following,) = come(world, fetch)
    assert (following.round_id, following.sender) == ("second", "c")
    assert not world.states.all("offer")


def test_participant_cannot_starve_other_downloads() -> None:
    """Each missing blob costs 10 s, so participants take turns (ROUND-042)."""
    world = World()
    world.open(who="abcd", k=4)
    (fetch,) = offer(world, "a", sha256="00")
    for sha256 in ("01", "02", "03"):
        assert not offer(world, "a", sha256=sha256)
    assert world.state().refusals == {"duplicate": 3}
    (beside,) = offer(world, "b")
    for each in "cd":
        assert not offer(world, each)
    (following,) = lose(world, fetch)
    assert following.sender == "c"
    assert not offer(world, "a", sha256="01")
    (following,) = come(world, following)
    assert following.sender == "d"
    (following,) = come(world, beside)
    assert following.sender == "a"


def test_repeated_offer_is_not_counted_as_a_rejection() -> None:
    """Messages can be redelivered, and outputs can be resent (ROUND-042)."""
    world = World()
    world.open(k=3)
    fetching = [*offer(world, "a"), *offer(world, "b")]
    for _ in range(2):
        for each in "abc":
            assert not offer(world, each)
    assert not world.state().refusals
    (following,) = [each for fetch in fetching for each in come(world, fetch)]
    assert not come(world, following)
    assert world.outcome().updates == 3


def test_queued_updates_are_fetched_after_a_restart() -> None:
    """The journal holds the active fetch, so no device has to resend (ROUND-042)."""
    world = World()
    world.open(who="abcd", k=4)
    (fetch,) = offer(world, "a")
    (beside,) = offer(world, "b")
    assert not offer(world, "c")
    world.restart()
    world.connect()
    (following,) = come(world, fetch)
    assert following.sender == "c"
    assert not fetches(world.handle(UpdateFetchFinished(world.now, fetch))), "it was over before"
    for each in (beside, following):
        assert not come(world, each)
    assert world.accepted() == {"a", "b", "c"}


def test_stuck_fetch_times_out_and_unblocks_the_queue() -> None:
    """A fetch that the runner abandoned emits no further events (ROUND-042)."""
    world = World()
    world.open(k=3, timeout_s=3600.0)
    assert [*offer(world, "a"), *offer(world, "b")]
    assert not offer(world, "c")
    (following,) = fetches(world.advance_time(700.0))
    assert following.sender == "c"
    assert list(world.states.all("fetching")) == ["r/c"], "the others are forgotten"


def test_updates_lost_by_the_broker_are_requested_again_together() -> None:
    """One lost download triggers a check of the queue, and one resend per loss (ROUND-018)."""
    world, everybody = World(), "abcdef"
    world.open(who=everybody, k=6)
    for who in everybody:
        offer(world, who)
        world.task(who, TaskStatus.SUCCEEDED)
    world.advance_time(10.0)
    fetch = FetchUpdate("r", "a", Manifest(owner="a", sha256="ab" * 32, size=1_050_000))
    lose(world, fetch)
    (look,) = world.effects_of(FindLost)
    assert [each.sender for each in look.offers] == list("cdef")
    made = world.handle(LostUpdatesFound(world.now, look.offers[1:]))
    assert resends(made) == ["r:a", "r:d", "r:e", "r:f"], "b and c are being fetched"
    assert world.states.all("offer") == {}
    assert not resends(world.handle(LostUpdatesFound(world.now, look.offers[1:]))), (
        "it was answered"
    )


def test_large_updates_are_discarded_before_the_next_round_completes() -> None:
    """Otherwise they would accumulate on the broker until their deadlines (ROUND-073)."""
    world = World()
    world.versions = [version(0).model_copy(update={"size": 4_000_000})]
    world.open(round_id="first")
    found = []
    for round_id in ("first", "second", "third"):
        if round_id != "first":
            world.start_round(round_id, "abc", 2)
        for who in "ab":
            world.task(who, TaskStatus.SUCCEEDED, round_id=round_id)
            world.send_update(who, round_id)
        until_average = list(takewhile(lambda each: not isinstance(each, Average), world.effects))
        assert len(until_average) < len(world.effects)
        world.effects = world.effects[len(until_average) :]
        topics = topics_of(world)
        end = topics.index(f"fl/rounds/{round_id}/complete")
        found.append([each for each in topics[:end] if each.endswith("/discard")])
        assert not [each for each in topics[end:] if each.endswith("/discard")]
    assert found == [
        [],
        ["tasks/first:a/discard", "tasks/first:b/discard"],
        ["tasks/second:a/discard", "tasks/second:b/discard"],
    ]


def topics_of(world: World) -> list[str]:
    """Return where was published since the last look."""
    made, world.effects = world.effects, []
    return [each.topic for each in made if isinstance(each, Publish)]
