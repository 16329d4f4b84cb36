"""Transfer progress in the read model, the REST API and the terminal."""

from roost.chassis.received_message import ReceivedMessage
from roost.cli.rounds.progress import format_round_state
from roost.cli.table_rows import round_rows, task_rows
from roost.client.state.read_model import EntityChange, EntityKind, ReadModel
from roost.protocol.round.messages import RoundState
from roost.wire.transfers import TransferDirection, TransferProgress

from .conftest import DashboardHarness
from .messages import open_round_state, presence, round_task, telemetry

DOWNLOAD = TransferProgress(
    task_id="r:attic", direction=TransferDirection.DOWNLOAD, bytes=5 * 10**8, total=2 * 10**9,
    rate=2_500_000,
)  # fmt: skip
UPLOAD = TransferProgress(
    task_id="r:barn", direction=TransferDirection.UPLOAD, bytes=19 * 10**8, total=2 * 10**9,
    rate=2_500_000,
)  # fmt: skip
DOWNLOADING = "downloading 500 MB of 2.0 GB, 2.5 MB/s, 10 minutes left"
UPLOADING = "uploading 1.9 GB of 2.0 GB, 2.5 MB/s, 40 seconds left"


def round_with_transfers() -> list[ReceivedMessage]:
    """Return the messages of a round in which attic downloads and barn uploads."""
    return [
        presence("attic"),
        presence("barn"),
        round_task("r", "attic", "dispatched", message="its inputs are still on their way"),
        round_task("r", "barn", "succeeded"),
        telemetry("attic", transfers=(DOWNLOAD,)),
        telemetry("barn", transfers=(UPLOAD,)),
        open_round_state("r", participants=2, transfers={"attic": DOWNLOAD, "barn": UPLOAD}),
    ]


def test_the_api_reports_bytes_rate_and_time_left(harness: DashboardHarness) -> None:
    """An update that is still being uploaded has not been sent (ROUND-124)."""
    harness.publish(*round_with_transfers())
    upload = {
        "direction": "upload", "bytes": 19 * 10**8, "total": 2 * 10**9, "rate": 2_500_000,
        "time_left_s": 40.0,
    }  # fmt: skip
    assert harness.get("rounds/r")["transfers"]["barn"] == upload
    assert harness.get("tasks/r:barn")["transfer"] == upload
    work = harness.get("now")["at_work"]["r"]
    assert [(device["text"], device["done"]) for device in work["devices"]] == [
        (f"is {DOWNLOADING}", 0.25), (f"is {UPLOADING}", 0.95),
    ]  # fmt: skip
    assert work["done"] == 0.5
    assert harness.get("rounds/r/timeline")["devices"][1]["bars"][-1]["state"] == "uploading"


def test_an_old_report_is_not_shown_as_progress(harness: DashboardHarness) -> None:
    """Telemetry is retained after a download has ended or a device has gone offline."""
    harness.publish(*round_with_transfers(), round_task("r", "attic"), presence("barn", "offline"))
    assert harness.get("tasks/r:attic")["transfer"] is None
    assert harness.get("tasks/r:barn")["transfer"]["time_left_s"] is None


def test_the_terminal_shows_the_slowest_transfer() -> None:
    """The progress line, `roost top` and the task list agree (ROUND-124)."""
    site = ReadModel()
    for message in round_with_transfers():
        site.apply(message, 1.0)
    state = RoundState.decode(round_with_transfers()[-1].payload)
    assert format_round_state(state) == f"round r: 0 of 2 updates, attic {DOWNLOADING} (+1 more)"
    assert round_rows(site)[0]["message"] == f"attic {DOWNLOADING} (+1 more)"
    assert [row["message"] for row in task_rows(site, 1.0)] == [DOWNLOADING, UPLOADING]
    stalled = telemetry("attic", transfers=(DOWNLOAD.model_copy(update={"rate": 0}),))
    assert EntityChange(EntityKind.TASK, "r:attic") in site.apply(stalled, 2.0)
    assert task_rows(site, 2.0)[0]["message"] == "downloading 500 MB of 2.0 GB, stalled"
