"""Round timeouts that follow from the model's size and from the progress of transfers."""

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from roost.chassis.effects import Publish
from roost.coordinator.core.events import (
    ExperimentRequested,
    RoundRequested,
    TelemetryReceived,
    UpdateManifestArrived,
    UpdateUnreadable,
)
from roost.coordinator.core.planning.client_sampling import MAINS
from roost.protocol.round.messages import ExperimentStart, RoundStart, RoundStatus
from roost.protocol.round.refusals import BLOB_UNAVAILABLE
from roost.protocol.round.timeouts import default_timeout_fields
from roost.protocol.task.state import TaskStatus
from roost.wire.blob import Manifest
from roost.wire.transfers import TransferDirection, TransferProgress

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE, IMAGE, sha, version

MB, GB = 10**6, 10**9
DOWNLOAD, UPLOAD = TransferDirection.DOWNLOAD, TransferDirection.UPLOAD
EXTENDABLE_TIMEOUT = {"timeout_s": 100, "deadline_s": 86_400}


def fleet_with_model(size: int) -> Fleet:
    """Return a connected fleet of a, b and x, whose base model has `size` bytes."""
    return Fleet(versions=[version(0).model_copy(update={"size": size})]).connect_and_sync(
        "a", "b", "x"
    )


def request(**fields: Any) -> str:
    """Return a request as it would be written for `mosquitto_pub`."""
    required = {"model_uri": BASE, "task_wasm_image": IMAGE, "participants": ["a", "b"]}
    return json.dumps({**required, "k_of_n": 2, **fields})


def open_round(size: int = 2 * GB, **fields: Any) -> Fleet:
    """Return a fleet whose round `r` has dispatched its tasks."""
    fleet, payload = fleet_with_model(size), request(round_id="r", **fields)
    start = RoundStart.decode(payload.encode())
    fleet.handle(RoundRequested(fleet.now, start, payload, sha(payload)))
    for name in start.participants:
        fleet.task(name, TaskStatus.DISPATCHED)
    return fleet


def report(
    fleet: Fleet, direction: TransferDirection, done: int, task_id: str = "r:a", rate: int = MB
) -> None:
    """Deliver device a's telemetry about a transfer of 2 GB."""
    progress = TransferProgress(
        task_id=task_id, direction=direction, bytes=done, total=2 * GB, rate=rate
    )
    fleet.handle(TelemetryReceived(fleet.now, "a", MAINS, transfers=(progress,)))


def transfer(fleet: Fleet, direction: TransferDirection, start: int, stop: int, rate: int) -> None:
    """Let device a transfer the bytes from `start` to `stop`, reporting every 50 s."""
    for done in range(start, stop, 50 * rate):
        report(fleet, direction, done, rate=rate)
        fleet.advance_time(50.0)
    report(fleet, direction, stop, rate=rate)


def topics(fleet: Fleet, suffix: str) -> list[str]:
    """Return the published topics that end in `suffix`."""
    return [
        message.topic for message in fleet.effects_of(Publish) if message.topic.endswith(suffix)
    ]


@pytest.mark.parametrize(
    ("size", "fields", "timeout_s"),
    [
        (8 * MB, {}, 300),
        (8 * MB, {"deadline_s": 50}, 50),
        (269 * MB, {}, 840),
        (2 * GB, {}, 3900),
        (2 * GB, {"deadline_s": 1000}, 1000),
        (2 * GB, {"timeout_s": 300}, 300),
        (2 * GB, EXTENDABLE_TIMEOUT, 100),
    ],
)
def test_round_without_progress_ends_at_its_timeout(
    size: int, fields: dict[str, int], timeout_s: int
) -> None:
    """Only the default timeout scales with the model size (ROUND-120)."""
    fleet = open_round(size, **fields)
    fleet.advance_time(timeout_s - 1)
    assert fleet.round().status is RoundStatus.OPEN
    fleet.advance_time(1.0)
    assert (fleet.outcome().message or "").startswith(f"0 of 2 updates within {timeout_s} s;")
    assert topics(fleet, "/cancel") == ["tasks/r:a/cancel", "tasks/r:b/cancel"]


def test_default_fields_cover_a_slow_link_and_leave_sums_fixed() -> None:
    """2 GB take 800 s each way at 20 Mbit/s (ROUND-120)."""
    assert default_timeout_fields(2 * GB) == {"timeout_s": 3900, "deadline_s": 86_400}
    assert default_timeout_fields(2 * GB, is_summed=True) == {"timeout_s": 11_100}
    assert default_timeout_fields(MB) == {"timeout_s": 300}
    assert default_timeout_fields(10**12) == {"timeout_s": 604_800, "deadline_s": 604_800}


def test_a_slow_device_with_outages_in_both_directions_counts() -> None:
    """At 4 Mbit/s it needs twice the default timeout, and `at_least` would drop it (ROUND-121)."""
    fleet = open_round(at_least=1)
    fleet.send_update("b")
    for direction in (DOWNLOAD, UPLOAD):
        transfer(fleet, direction, 0, GB, 500_000)
        fleet.take_offline("a")
        assert (fleet.state().transfers or {})["a"].rate == 0
        fleet.advance_time(240.0)
        fleet.bring_online("a")
        transfer(fleet, direction, GB, 2 * GB, 500_000)
        assert fleet.state().transfers is None
        if direction is DOWNLOAD:
            fleet.task("a", TaskStatus.RUNNING)
            fleet.advance_time(2000.0)
            fleet.task("a", TaskStatus.SUCCEEDED)
    fleet.send_update("a")
    assert fleet.outcome().verdicts == {"a": "accepted", "b": "accepted"}
    assert not fleet.states.all("transfer")


def test_offline_device_is_dropped_after_its_grace_period() -> None:
    """The grace period is five minutes during a transfer and 15 s during training (ROUND-122)."""
    fleet = open_round(at_least=1, participants=["a", "b", "x"], k_of_n=3)
    fleet.task("b", TaskStatus.RUNNING)
    fleet.advance_time(1.0)
    fleet.take_offline("a", "b")
    fleet.advance_time(20.0)
    assert list(fleet.state().failed) == ["b"]
    fleet.advance_time(285.0)
    assert list(fleet.state().failed) == ["b", "a"]


@pytest.mark.parametrize(
    "fields", [{"timeout_s": 100}, {"timeout_s": 100, "deadline_s": 100}], ids=["alone", "equal"]
)
def test_explicit_timeout_is_not_extended(fields: dict[str, int]) -> None:
    """The outcome reports how far the transfer got (ROUND-121, ROUND-123)."""
    fleet = open_round(**fields)
    fleet.advance_time(45.0)
    transfer(fleet, DOWNLOAD, 0, 50 * MB, MB)
    fleet.advance_time(5.0)
    assert fleet.outcome().duration_s == 100
    assert fleet.outcome().verdicts["a"] == (
        "missing: its download was at 50.0 of 2,000.0 MB, moving 1,000 kB/s"
    )


def test_a_stalled_upload_ends_the_round_and_is_named() -> None:
    """Repeated reports and offers of the same bytes add no time (ROUND-121, ROUND-123)."""
    fleet = open_round(**EXTENDABLE_TIMEOUT)
    fleet.send_update("b")
    fleet.task("a", TaskStatus.SUCCEEDED)
    transfer(fleet, UPLOAD, 0, 150 * MB, MB)
    fleet.handle(UpdateUnreadable(fleet.now, "r", "a", BLOB_UNAVAILABLE, "no progress"))
    manifest = Manifest(owner="a", sha256="ab" * 32, size=2 * GB)
    fleet.handle(UpdateManifestArrived(fleet.now, "r", "a", manifest))
    for _ in range(40):
        fleet.advance_time(10.0)
        report(fleet, UPLOAD, 150 * MB, rate=0)
    assert (fleet.outcome().message or "").startswith(
        "1 of 2 updates within 100 s and 360 s more for transfers; "
        "a: blob_unavailable: its upload stalled at 150.0 of 2,000.0 MB, 310 s ago."
    )


def test_a_trickle_does_not_extend_the_timeout() -> None:
    """10 kB/s would take two days (ROUND-121)."""
    fleet = open_round(**EXTENDABLE_TIMEOUT)
    transfer(fleet, UPLOAD, 0, 2 * MB, 10_000)
    assert (fleet.outcome().reason, fleet.outcome().duration_s) == ("timed_out", 100)


def test_an_offered_update_gets_time_without_progress_reports() -> None:
    """A device owner's rules may withhold progress reports (ROUND-121)."""
    fleet = open_round(**EXTENDABLE_TIMEOUT)
    manifest = Manifest(owner="a", sha256="ab" * 32, size=2 * GB)
    fleet.handle(UpdateManifestArrived(fleet.now, "r", "a", manifest))
    assert fleet.state().time_left_s == 300 + 800 + 10


def test_an_extension_survives_a_restart() -> None:
    """Progress is forgotten, but the time that it added is not (ROUND-121)."""
    fleet = open_round(**EXTENDABLE_TIMEOUT)
    transfer(fleet, UPLOAD, 0, 50 * MB, MB)
    fleet.restart()
    fleet.connect_and_sync("a", "b")
    fleet.advance_time(300.0)
    assert fleet.round().status is RoundStatus.OPEN
    fleet.advance_time(10.0)
    assert fleet.outcome().reason == "timed_out"


@settings(derandomize=True, max_examples=40, deadline=None)
@given(
    st.lists(
        st.tuples(st.integers(0, 200), st.sampled_from([DOWNLOAD, UPLOAD]), st.integers(0, 3 * GB))
    )
)
def test_progress_reports_keep_the_duration_between_timeout_and_deadline(
    reports: list[Any],
) -> None:
    """No transfer reports can shorten a round or extend it past its deadline (ROUND-121)."""
    fleet = open_round(timeout_s=100, deadline_s=500)
    for wait_s, direction, done in reports:
        fleet.advance_time(wait_s)
        report(fleet, direction, done)
    fleet.advance_time(500.0)
    assert 100 <= fleet.outcome().duration_s <= 500


def test_irrelevant_reports_are_ignored() -> None:
    """The reports concern another device's task, a finished participant or a small model.

    ROUND-124.
    """
    fleet, small = open_round(participants=["b"], k_of_n=1), open_round(MB)
    report(fleet, UPLOAD, MB, "r:b")
    report(fleet, UPLOAD, MB)
    report(small, UPLOAD, MB)
    assert not fleet.states.all("transfer")
    assert small.state().transfers is None


def test_a_finished_download_or_failed_task_is_not_shown() -> None:
    """The last report may be lost. A failure includes the transfer's progress (ROUND-124)."""
    fleet = open_round(k_of_n=1)
    report(fleet, DOWNLOAD, MB)
    assert (fleet.state().transfers or {})["a"].bytes == MB
    fleet.task("a", TaskStatus.RUNNING)
    report(fleet, DOWNLOAD, MB)
    assert fleet.state().transfers is None
    report(fleet, UPLOAD, MB)
    fleet.task("a", TaskStatus.FAILED, reason="internal", detail="disk error")
    assert fleet.state().transfers is None
    fleet.send_update("b")
    assert fleet.outcome().verdicts["a"].startswith("internal: disk error; its upload was at 1.0")


def test_the_hard_limit_cannot_precede_the_timeout() -> None:
    """The tasks would expire first (ROUND-120)."""
    message = open_round(timeout_s=100, deadline_s=50).outcome().message or ""
    assert message.startswith("deadline_s must be at least timeout_s (100), got 50")


@pytest.mark.parametrize(
    ("size", "fields", "discarded"),
    [(2 * GB, {"timeout_s": 60}, 2), (1000, {}, 2), (1000, {"timeout_s": 60}, 0), (2 * MB, {}, 0)],
)
def test_updates_are_discarded_when_the_round_ends(
    size: int, fields: dict[str, int], discarded: int
) -> None:
    """This includes tasks whose success is reported after the round ends (ROUND-073)."""
    fleet = open_round(size, **fields)
    fleet.task("a", TaskStatus.SUCCEEDED)
    fleet.send_update("a")
    fleet.send_update("b")
    fleet.task("b", TaskStatus.SUCCEEDED)
    assert topics(fleet, "/discard") == ["tasks/r:a/discard", "tasks/r:b/discard"][:discarded]


def test_a_reserve_is_called_at_half_the_scaled_timeout_with_the_hard_limit() -> None:
    """Its task must not expire while the round is extended (ROUND-122)."""
    fleet = open_round(reserve=["x"])
    fleet.advance_time(1950.0)
    call = fleet.starts["r.reserve1"]
    assert (call.timeout_s, call.deadline_s) == (1950, 86_400 - 1950)


def test_a_secure_sum_without_a_timeout_closes_on_time() -> None:
    """Its tasks' deadline is a day, so the coordinator cancels the stragglers (ROUND-122)."""
    fleet = open_round(1000, participants=["a", "b", "x"], k_of_n=3, update_type="sum")
    fleet.task("a", TaskStatus.SUCCEEDED)
    fleet.advance_time(299.0)
    assert not topics(fleet, "/cancel")
    fleet.advance_time(1.0)
    assert topics(fleet, "/cancel") == ["tasks/r:b/cancel", "tasks/r:x/cancel"]


@pytest.mark.parametrize(
    ("size", "fields", "expected"),
    [
        (2 * GB, {}, (3900, 86_400)),
        (2 * GB, {"timeout_s": 60}, (60, None)),
        (MB, {}, (300, 86_400)),
        (MB, {"on_timeout": "aggregate"}, (300, None)),
        (MB, {"deadline_s": 50}, (50, 50)),
    ],
)
def test_an_experiment_passes_its_timeouts_to_training_and_evaluation(
    size: int, fields: dict[str, int], expected: tuple[int, int | None]
) -> None:
    """A request from `mosquitto_pub` gets the same defaults as one from a client (ROUND-120)."""
    fleet = fleet_with_model(size)
    payload = request(experiment_id="e", rounds=2, evaluate_every=1, **fields)
    start = ExperimentStart.decode(payload.encode())
    fleet.handle(ExperimentRequested(fleet.now, start, payload, sha(payload)))
    fleet.train("e:0001")
    assert [(sent.timeout_s, sent.deadline_s) for sent in fleet.starts.values()] == [expected] * 2


def test_a_stragglers_update_is_discarded_only_once_it_is_too_stale() -> None:
    """With asynchronous aggregation, the next round may still fetch it (ROUND-073)."""
    fleet = fleet_with_model(1000)
    fleet.start_experiment(
        participants=("a", "b"), k_of_n=1, at_least=None, rounds=4, max_staleness=1, deadline_s=900
    )
    fleet.task("a", TaskStatus.SUCCEEDED, "e:0001")
    fleet.train("e:0001", "b")
    assert not fleet.published_on("tasks/e:0001:a/discard")
    fleet.train("e:0002", "b")
    assert fleet.published_on("tasks/e:0001:a/discard")
