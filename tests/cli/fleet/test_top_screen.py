"""`roost top`: what a terminal shows of a fleet."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from roost.chassis.received_message import ReceivedMessage
from roost.cli.table_rows import format_for_display, task_rows
from roost.cli.top_screen import render_screen
from roost.client.state.read_model import ReadModel
from roost.protocol.round.messages import RoundState, RoundStatus
from roost.protocol.round.topics import ROUND_STATE
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import PRESENCE, STATE, TELEMETRY
from roost.wire.message import Message
from roost.wire.topic import Topic

START = datetime(2026, 1, 6, 2, tzinfo=UTC).timestamp()


def deliver(site: ReadModel, topic: Topic, message: Message | None, **ids: str) -> None:
    """Deliver a message from the broker at second 10."""
    payload = b"" if message is None else message.encode()
    site.apply(ReceivedMessage(topic.format(**ids), payload), START + 10)


def device(site: ReadModel, name: str, *, online: bool = True, **telemetry: Any) -> None:
    """Let a device appear."""
    status = PresenceStatus.ONLINE if online else PresenceStatus.OFFLINE
    card = Presence(proplet_id=name, status=status, boot_id="b", labels={"room": f"{name}'s"})
    deliver(site, PRESENCE, card, proplet_id=name)
    deliver(site, TELEMETRY, Telemetry(load=0.5, **telemetry), proplet_id=name)


def task(site: ReadModel, name: str, state: TaskStatus, **more: Any) -> None:
    """Let the manager tell how a task stands."""
    told = TaskState(task_id=name, state=state, since="2026-01-06T02:00:03+00:00", **more)
    deliver(site, STATE, told, task_id=name)


def test_running_tasks_and_faulty_devices_are_listed_first() -> None:
    """Elapsed times advance even without new messages."""
    site = ReadModel()
    device(site, "calm")
    device(site, "gone", online=False, battery=3.0)
    device(site, "full", battery=81.4, trouble="the disk is full")
    task(
        site, "t-1", TaskStatus.RUNNING, proplet="calm", progress={"read": 3}, image="program:disk"
    )
    task(site, "t-2", TaskStatus.QUEUED, message="no proplet is online with room=attic")
    task(site, "t-3", TaskStatus.RUNNING)
    task(site, "t-3", TaskStatus.SUCCEEDED)
    round_ = RoundState(
        round_id="r", state=RoundStatus.OPEN, model_uri="m", k_of_n=2, participants=3,
        updates=1, time_left_s=60.0,
    )  # fmt: skip
    deliver(site, ROUND_STATE, round_, round_id="r")
    assert [" ".join(line.split()) for line in render_screen(site, 99, START + 15)] == [
        "2 of 3 devices online, 1 tasks running, 1 queued, 1 rounds",
        "",
        "round state updates of time about",
        "r open 1 3 at most 55 seconds left -",
        "",
        "task image state device seconds about",
        "t-1 program:disk running calm 12 read 3",
        "t-2 - queued - 12 no proplet is online with room=attic",
        "",
        "device state tasks load free MB battery about",
        "full online 0 0.5 - 81 % the disk is full",
        "calm online 0 0.5 - - room=calm's",
        "gone offline 0 - - - room=gone's",
    ]
    deliver(site, PRESENCE, None, proplet_id="gone")
    assert "2 of 2 devices" in next(render_screen(site, 99, START + 15))


def test_task_on_an_offline_device_is_not_counted_as_running() -> None:
    """The device's last report may be weeks old."""
    site = ReadModel()
    device(site, "calm")
    device(site, "gone", online=False)
    for name in ("calm", "gone"):
        task(site, f"t-{name}", TaskStatus.RUNNING, proplet=name)
    first, *rest = render_screen(site, 99, START + 15)
    assert first.endswith("1 tasks running, 0 queued, 0 rounds; 1 on offline devices")
    assert [line.split()[2] for line in rest if line.startswith("t-")] == ["running", "away"]
    assert [row["state"] for row in format_for_display(task_rows(site, START + 15))] == [
        "running",
        "away",
    ]
    assert [row["state"] for row in task_rows(site, START + 15)] == ["running", "running"]


def test_device_stays_listed_after_its_telemetry_is_cleared() -> None:
    site = ReadModel()
    device(site, "calm")
    deliver(site, TELEMETRY, None, proplet_id="calm")
    assert next(render_screen(site, 99, START + 10)).startswith("1 of 1 devices")


def test_screen_fits_the_terminal_and_counts_omitted_rows() -> None:
    site = ReadModel()
    for number in range(50):
        device(site, f"d{number:02}")
        task(site, f"t{number}", TaskStatus.RUNNING)
    shown = [*render_screen(site, 20, START + 10)]
    assert len(shown) <= 20
    assert [line for line in shown if line.startswith("…")] == ["… 44 more", "… 43 more"]


def test_escape_sequences_from_devices_are_not_printed() -> None:
    site = ReadModel()
    device(site, "d", trouble="\x1b[2J")
    assert "\x1b[2J" not in "\n".join(render_screen(site, 9, START + 10))
