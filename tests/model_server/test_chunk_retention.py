"""Which chunks the model server has the broker retain, and which versions fit on its disk."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from roost.chassis.core import Connected, Disconnected, TimerFired
from roost.model_server.core.effects import (
    DropIncoming,
    OfferBlob,
    PublishCopy,
    PublishManifest,
    Quantize,
    Refresh,
    Release,
    Verify,
    WithdrawBlob,
)
from roost.model_server.core.events import (
    ChunksFailed,
    CopyCreated,
    CopyPublished,
    ExperimentStateReceived,
    QuantizedCopyRequested,
    RetainedBlobFound,
    RetainedIndexReceived,
    RoundStateReceived,
)
from roost.model_server.core.states import served_manifest

from .world import MB, CoreHarness, topic


def released_device_round(round_id: str, version: int) -> RoundStateReceived:
    return RoundStateReceived(3.0, round_id, topic(version), retained=(topic(version),))


def of_type(effects: Any, kind: type[Any]) -> list[Any]:
    return [effect for effect in effects if isinstance(effect, kind)]


def test_only_the_newest_versions_within_the_budget_are_retained() -> None:
    """Old chunks are cleared first, and their manifests switch to on-demand transfer.

    MODEL-060.
    """
    core = CoreHarness()
    core.add(40 * MB, 40 * MB)
    earlier = len(core.effects)
    core.add(40 * MB)
    assert core.retained() == [1, 2]
    chunks = [
        e
        for e in core.effects[earlier:]
        if isinstance(e, PublishManifest | WithdrawBlob | OfferBlob)
    ]
    assert [type(effect) for effect in chunks] == [PublishManifest, WithdrawBlob, OfferBlob]
    assert (chunks[0].topic, chunks[0].manifest.retained) == (topic(0), False)
    assert of_type(core.effects, Release)[-1].retained


def test_a_version_above_the_budget_displaces_nothing() -> None:
    """Inline versions have no chunks either (MODEL-060)."""
    core = CoreHarness()
    core.add(2 * MB, MB, 101 * MB)
    assert core.retained() == [0]
    assert not of_type(core.effects, Release)[-1].retained


def test_a_round_with_a_released_device_retains_its_model_until_it_ends() -> None:
    """A restart of the model server or the coordinator does not end it early (MODEL-062)."""
    core = CoreHarness()
    core.add(300 * MB)
    effects = core.handle(RoundStateReceived(3.0, "r", topic(0))).effects
    assert [type(effect) for effect in effects] == [Verify]
    core.handle(released_device_round("r", 0))
    assert core.retained() == [0]
    core.restart()
    core.connect()
    core.handle(RoundStateReceived(4.0, "r", topic(0)))
    assert core.retained() == [0]
    core.handle(RoundStateReceived(5.0, "r", None))
    assert core.retained() == []


def test_a_model_that_released_devices_cannot_read_is_not_retained() -> None:
    """They reject manifests above 4 GiB (MODEL-062)."""
    core = CoreHarness()
    core.add(5000 * MB)
    core.handle(released_device_round("r", 0))
    assert core.retained() == []


def test_a_stragglers_model_stays_retained_after_its_round() -> None:
    """It is cleared once the experiment no longer lists it as in use (MODEL-062)."""
    core = CoreHarness()
    core.add(300 * MB, 300 * MB)
    core.handle(ExperimentStateReceived(2.0, "e", topic(0)))
    core.handle(released_device_round("e:0001", 0))
    core.handle(RoundStateReceived(4.0, "e:0001", None))
    core.handle(ExperimentStateReceived(4.0, "e", topic(1), (topic(0),)))
    assert core.retained() == [0]
    core.handle(ExperimentStateReceived(5.0, "e", topic(1)))
    assert core.retained() == []
    assert not core.handle(ExperimentStateReceived(6.0, "unknown", None)).puts


def test_a_connect_publishes_only_the_chunks_that_the_broker_lacks() -> None:
    """Incomplete chunks are republished, and unknown ones cleared (MODEL-036, MODEL-061)."""
    core = CoreHarness()
    core.add(2 * MB, 2 * MB, 2 * MB, 300 * MB)
    stale = served_manifest("ee" * 32, None, 5 * MB)
    core.handle(Disconnected(3.0))
    core.handle(Connected(4.0, 2))
    core.handle(
        RetainedBlobFound(4.0, core.version(0).manifest.model_copy(update={"retained": True}))
    )
    core.handle(RetainedBlobFound(4.0, core.version(1).manifest))
    core.handle(RetainedBlobFound(4.0, stale))
    effects = core.handle(RetainedIndexReceived(4.0, core.text)).effects
    assert [effect.version.version for effect in of_type(effects, OfferBlob)] == [2, 1]
    assert of_type(effects, WithdrawBlob) == [WithdrawBlob(stale)]
    assert set(of_type(effects, Refresh)[0].retained) == {core.version(n).sha256 for n in range(3)}
    assert core.handle(RetainedBlobFound(5.0, stale)).effects == (WithdrawBlob(stale),)
    assert core.handle(RetainedBlobFound(5.0, core.version(1).manifest)).effects == ()


def test_chunks_that_failed_are_retried() -> None:
    """This applies to publishing and to clearing, also after a restart (MODEL-052)."""
    core = CoreHarness()
    core.add(2 * MB)
    stale = served_manifest("ee" * 32, None, 5 * MB)
    for manifest in (core.version(0).manifest, stale):
        core.handle(ChunksFailed(3.0, manifest, "timed out"))
    effects = core.handle(TimerFired(33.0, "again")).effects
    assert effects[-2:] == (OfferBlob(core.version(0)), WithdrawBlob(stale))


def test_a_quantized_copy_counts_toward_the_budget() -> None:
    """It is computed once, and its chunks follow once it is in place (MODEL-005, MODEL-060)."""
    core = CoreHarness()
    core.add(90 * MB)
    version, copy = core.version(0), served_manifest("ee" * 32, None, 23 * MB)
    assert core.handle(QuantizedCopyRequested(3.0, topic(0))).effects == (Quantize(version),)
    with_copy = replace(version, quantized=copy)
    effects = core.handle(CopyCreated(4.0, version, copy, "file")).effects
    assert effects == (PublishCopy(with_copy, "file", retained=True),)
    core.handle(CopyPublished(5.0, version, copy))
    assert core.chunks == {copy.digest: copy.size}
    effects = core.handle(QuantizedCopyRequested(6.0, topic(0))).effects
    assert effects == (PublishCopy(with_copy, retained=True),)


def test_the_copy_of_a_deleted_version_is_discarded() -> None:
    """Its name may already belong to another model (MODEL-005)."""
    core = CoreHarness()
    core.add(2 * MB)
    gone, copy = replace(core.version(0), sha256="dd" * 32), served_manifest("ee" * 32, None, MB)
    assert core.handle(CopyCreated(4.0, gone, copy, "file")).effects == (DropIncoming("file"),)
    assert core.handle(CopyCreated(4.0, gone, copy)).effects == ()
    assert not core.handle(CopyPublished(4.0, gone, copy)).puts


def upgraded(*sizes: int, **limits: Any) -> CoreHarness:
    """Return a core whose versions were stored by an earlier release."""
    core = CoreHarness()
    core.add(*sizes)
    for id_, version in dict(core.states.all("version")).items():
        core.states.put(("version", id_), replace(version, is_legacy=True))
    core.states.put(("mode", ""), None)
    core.restart(**limits)
    core.connect()
    return core


def test_an_upgraded_site_retains_models_up_to_64_mib_until_it_switches() -> None:
    """The switch is remembered (MODEL-064)."""
    core = upgraded(60 * MB, 60 * MB, 300 * MB)
    core.add(60 * MB)
    assert (core.retained(), core.index.retains_all) == ([0, 1, 3], True)
    for limits in ({"retain_all": False}, {}):
        core.restart(**limits)
        core.connect()
        assert (core.retained(), core.index.retains_all) == ([3], None)


def test_a_new_site_does_not_count_as_upgraded_after_a_restart() -> None:
    """Its index advertises on-demand transfers (MODEL-064)."""
    core = CoreHarness()
    core.add(60 * MB, 60 * MB)
    core.restart()
    core.connect()
    assert (core.retained(), core.index.on_demand) == ([1], True)


@pytest.mark.parametrize(("size", "kept"), [(100, [0, 1, 6, 7, 8, 9]), (900, [0, 1, 7, 8, 9])])
def test_the_oldest_versions_are_evicted_to_fit_the_disk_limit(size: int, kept: list[int]) -> None:
    """Version 0, versions in use and the newest three are never evicted (MODEL-038)."""
    core = CoreHarness(disk_bytes=600 * MB)
    core.handle(RoundStateReceived(1.0, "open", topic(1)))
    core.add(*[size * MB] * 10)
    assert core.numbers() == kept


def test_an_upgrade_evicts_no_version_to_save_space() -> None:
    """Only the limit on their number applies to an earlier release's versions (MODEL-038)."""
    core = upgraded(*[300 * MB] * 5, versions=8, disk_bytes=MB)
    core.add(*[300 * MB] * 5)
    assert core.numbers() == [0, 1, 2, 3, 4, 7, 8, 9]


@given(st.lists(st.integers(1, 150), max_size=12), st.integers(1, 5))
@example([2, 11, 88, 10], 2)  # The last version makes room for the first one again.
def test_the_broker_never_holds_much_more_than_the_budget(sizes: list[int], keep: int) -> None:
    """The newest version is retained whenever it fits (MODEL-060)."""
    core = CoreHarness(keep)
    for number, size in enumerate(sizes):
        core.add(size * MB)
        assert (number in core.retained()) == (1 < size <= 100)
        assert len(core.retained()) == len(core.chunks)
        assert sum(core.chunks.values()) <= 100 * MB
    assert core.peak_bytes <= 110 * MB
