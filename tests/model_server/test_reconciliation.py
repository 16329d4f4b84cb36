"""What the model server tells a broker that forgot, that is older, or that does not take it."""

from typing import Any

import pytest
from roost.chassis.core import Connected, Decision, Disconnected, Started, TimerFired
from roost.chassis.effects import SetTimer
from roost.model_server.core.broker_reconciliation import READ_BACK_S, RETRY_S
from roost.model_server.core.effects import Clear, PublishIndex, Refuse, Release, Tidy
from roost.model_server.core.events import (
    InvalidModelSubmitted,
    PublishFailed,
    RetainedIndexReceived,
    VersionDamaged,
    VersionReleased,
)
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.refusals import BAD_MODEL

from .world import A, B, CoreHarness


def kinds(effects: Any) -> list[str]:
    """Return the names of effects, in their order."""
    return [type(each).__name__ for each in effects]


def reconnect(core: CoreHarness, kept: str | None) -> list[Any]:
    """Lose the connection, and get one to a broker that kept this index."""
    core.handle(Disconnected(1.0))
    return core.connect(kept)


def cleared(effects: Any) -> list[str]:
    """Return the topics that are cleared."""
    return [each.topic for e in effects if isinstance(e, Clear) for each in e.versions]


def test_nothing_is_published_before_the_retained_index_is_read() -> None:
    """MODEL-036."""
    core = CoreHarness(connected=False)
    core.handle(Started(1.0))
    core.hold = True
    before = core.handle(Connected(1.0, 1)).effects
    assert before == (SetTimer("read-back", 1.0 + READ_BACK_S),)
    assert kinds(core.submit(0).effects) == []
    assert kinds(core.handle(InvalidModelSubmitted(1.0, BAD_MODEL, "x")).effects) == ["Note"]
    refresh, release = core.connect()
    assert (refresh.versions, refresh.blobs) == ((), True)
    assert ModelIndex.decode(refresh.text.encode()).refusals
    assert release.version.version == 0


def test_current_retained_index_skips_republishing_blobs() -> None:
    """MODEL-036."""
    core = CoreHarness()
    core.fill(2)
    (refresh,) = reconnect(core, core.text)
    assert ([each.version for each in refresh.versions], refresh.blobs) == ([0, 1], False)
    assert core.handle(TimerFired(9.0, "read-back")) == Decision(), "it was answered"


@pytest.mark.parametrize("kept", [None, "{", ModelIndex().encode().decode()])
def test_missing_invalid_or_outdated_index_republishes_blobs(kept: str | None) -> None:
    """MODEL-036."""
    core = CoreHarness()
    core.fill(2)
    (refresh,) = reconnect(core, kept)
    assert refresh.blobs
    assert core.numbers() == [0, 1]


def test_late_retained_index_still_clears_evicted_versions() -> None:
    """MODEL-050."""
    core = CoreHarness(keep=1)
    core.fill(2)
    old = core.text
    core.submit(2, B, "r2")
    reconnect(core, None)
    effects = core.handle(RetainedIndexReceived(3.0, old)).effects
    assert kinds(effects) == ["Clear"]
    assert cleared(effects) == ["fl/models/global_model_v1"]
    assert core.handle(RetainedIndexReceived(3.0, core.text)).effects == ()


def test_pending_blob_refresh_survives_reconnect_and_restart() -> None:
    """The index may have reached the broker although the blobs did not (MODEL-036)."""
    core = CoreHarness()
    core.fill(1)
    core.hold = True
    reconnect(core, None)
    core.held.clear()
    core.restart()
    (refresh,) = reconnect(core, core.text)
    assert refresh.blobs
    core.hold = False
    core.release()
    (refresh,) = reconnect(core, core.text)
    assert not refresh.blobs


def test_evicted_versions_on_a_restored_broker_are_cleared() -> None:
    """MODEL-050."""
    core = CoreHarness(keep=1)
    core.fill(3)
    old = core.text
    core.submit(3, A, "r3")
    core.submit(4, B, "r4")
    assert core.numbers() == [0, 4]
    effects = reconnect(core, old)
    assert kinds(effects) == ["Refresh", "Clear"], "the index no longer lists them by then"
    assert cleared(effects) == ["fl/models/global_model_v2"]
    assert core.states.all("clearing") == {}


def test_pending_clear_survives_a_restart() -> None:
    """MODEL-052."""
    core = CoreHarness(keep=1)
    core.fill(2)
    core.hold = True
    core.submit(2, B, "r2")
    core.held.clear()
    assert core.handle(VersionReleased(2.0, "global_model", 2)).effects[1] == Clear(
        tuple(core.states.all("clearing").values())
    )
    core.held.clear()
    core.restart()
    effects = reconnect(core, core.text)
    assert cleared(effects) == ["fl/models/global_model_v1"]
    core.hold = False
    core.release()
    assert core.states.all("clearing") == {}
    assert kinds(reconnect(core, core.text)) == ["Refresh"]


def test_eviction_while_disconnected_is_cleared_after_the_refresh() -> None:
    """MODEL-033."""
    core = CoreHarness(keep=1)
    core.fill(2)
    core.hold = True
    core.submit(2, B, "r2")
    core.handle(Disconnected(1.0))
    assert kinds(core.handle(VersionReleased(2.0, "global_model", 2)).effects) == ["Note"]
    assert kinds(core.connect(core.text)) == ["Refresh", "Clear"]
    assert core.numbers() == [0, 2]


@pytest.mark.parametrize("change", ["a later version", "other tensors", "another model"])
def test_index_from_another_state_directory_is_fatal(change: str) -> None:
    """MODEL-051."""
    theirs = CoreHarness()
    theirs.fill(3)
    core = CoreHarness()
    core.fill(2)
    if change == "other tensors":
        theirs, core = core, CoreHarness()
        core.submit(0, f"{7:064x}", "r0")
        core.submit(1, f"{1:064x}", "r1")
    elif change == "another model":
        theirs = CoreHarness()
        theirs.fill(1, "other")
    (refuse,) = reconnect(core, theirs.text)
    assert isinstance(refuse, Refuse)
    assert "not in this state directory" in refuse.why
    assert core.handle(TimerFired(9.0, "read-back")) == Decision()
    assert kinds(core.submit(2, A, "r9").effects) == []


def test_empty_state_directory_does_not_overwrite_models_on_the_broker() -> None:
    """MODEL-051."""
    theirs = CoreHarness()
    theirs.fill(1)
    core = CoreHarness(connected=False)
    core.handle(Connected(1.0, 1))
    assert kinds(core.submit(0, B, "mine").effects) == []
    effects = core.handle(RetainedIndexReceived(1.5, theirs.text)).effects
    assert "Refuse" in kinds(effects)
    assert "Release" not in kinds(effects)


def test_failed_publish_is_retried_after_a_delay() -> None:
    """MODEL-052."""
    core = CoreHarness()
    core.fill(1)
    core.hold = True
    core.submit(1, B, "r1")
    timer, said = core.handle(PublishFailed(5.0, "not authorized")).effects
    assert timer == SetTimer("again", 5.0 + RETRY_S)
    assert (said.level, dict(said.fields)["why"]) == ("error", "not authorized")
    effects = core.handle(TimerFired(5.0 + RETRY_S, "again")).effects
    assert kinds(effects)[2:] == ["Refresh", "Release"]
    core.handle(Disconnected(6.0))
    assert core.handle(TimerFired(7.0, "again")) == Decision(), "the next connect does it"


def test_version_lost_before_release_can_be_resubmitted() -> None:
    """MODEL-053."""
    core = CoreHarness()
    core.hold = True
    core.submit(0, A, "r")
    assert kinds(core.submit(0, A, "r").effects) == ["DropIncoming", "Note"]
    (said,) = core.handle(VersionDamaged(2.0, "global_model", 0, "it is missing", "file1")).effects
    assert (said.event, said.level) == ("model.damaged", "error")
    core.held.clear()
    core.hold = False
    core.submit(0, A, "r")
    assert core.numbers() == [0]
    core.handle(VersionDamaged(2.0, "global_model", 0, "it is damaged", core.version(0).file))
    reconnect(core, None)
    assert core.numbers() == [0], "what was listed stays so"
    assert core.handle(VersionDamaged(2.0, "global_model", 9, "x", "file1")) == Decision()


def test_startup_cleanup_spares_files_of_pending_releases() -> None:
    core = CoreHarness()
    core.fill(2)
    core.hold = True
    core.submit(2, A, "on-its-way")
    assert core.handle(Started(3.0)).effects == (Tidy(("file3",), 3.0),)
    (release,) = [each for each in reconnect(core, core.text) if isinstance(each, Release)]
    assert release.version.version == 2
    assert core.numbers() == [0, 1]


def test_rejection_or_duplicate_republishes_the_index() -> None:
    """MODEL-034."""
    core = CoreHarness()
    core.fill(1)
    for news in (
        core.handle(InvalidModelSubmitted(1.0, BAD_MODEL, "x")),
        core.submit(0, f"{0:064x}", "r0"),
    ):
        assert [each for each in news.effects if isinstance(each, PublishIndex)]
