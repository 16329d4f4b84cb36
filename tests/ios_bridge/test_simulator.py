"""Simulated phones on a real clock, with a real bridge and broker; guests are played here."""

import hashlib
import json
import math
import queue
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.one_time_tokens import make_token
from roost.ios_bridge.invitation import build_invite, invitation_url
from roost.ios_bridge.simulator import executor
from roost.ios_bridge.simulator.client import (
    BridgeRejectedError,
    BridgeUnreachableError,
    Credentials,
    download_file,
    pair,
    upload_output,
)
from roost.ios_bridge.simulator.core.states import PhoneProfile
from roost.ios_bridge.simulator.phone import SimulatedPhone, SimulationSettings
from roost.ios_bridge.simulator.ports import (
    CancelToken,
    GuestRunRequest,
    GuestRunResult,
    OnProgress,
)
from roost.protocol.phone import topics
from roost.protocol.phone.messages import PairRequest, PhoneFile, PhoneTask
from roost.protocol.task import topics as tasks
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskInput, TaskOutput, TaskSpec

from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

from .conftest import Bridge, Operator

pytestmark = pytest.mark.system
WASM = b"\0asm\1\0\0\0"
SHA = hashlib.sha256(WASM).hexdigest()
SPEC = TaskSpec(
    image=f"blob:op/{SHA}",
    env={"NAME": "you"},
    inputs=(TaskInput(name="text", text="hello"),),
    outputs=(TaskOutput(file="result", topic="results/1"),),
    mounts=("data?", "other?"),
)


class Guests:
    """Runs guests as a test likes; tells it of each run."""

    def __init__(self) -> None:
        self.runs: queue.SimpleQueue[tuple[GuestRunRequest, CancelToken]] = queue.SimpleQueue()
        self.play: Callable[[GuestRunRequest, CancelToken, OnProgress], GuestRunResult] = self.copy

    def run(
        self, run: GuestRunRequest, stop: CancelToken, on_progress: OnProgress
    ) -> GuestRunResult:
        """Run a guest to its end."""
        self.runs.put((run, stop))
        return self.play(run, stop, on_progress)

    @staticmethod
    def copy(run: GuestRunRequest, _stop: CancelToken, on_progress: OnProgress) -> GuestRunResult:
        """Write what is in the input, and what is mounted."""
        on_progress({"step": 1})
        on_progress({"step": 2})
        place = run.folder / "result"
        found = {"text": (run.inputs / "text").read_text(), "mounts": sorted(run.mounts)}
        place.write_text(json.dumps({**found, **run.task.env}))
        return GuestRunResult(AttemptOutcome(None, exit_code=0), {"result": place})

    @staticmethod
    def hang(_run: GuestRunRequest, stop: CancelToken, _on_progress: OnProgress) -> GuestRunResult:
        """Run until somebody stops it."""
        assert stop.wait(DEADLINE_S)
        return GuestRunResult(AttemptOutcome(None), stopped=True)


@pytest.fixture
def guests() -> Guests:
    """Return a runner of guests."""
    return Guests()


def paired(operator: Operator, bridge: Bridge, device: str) -> Any:
    """Invite a phone and let it pair itself."""
    token = make_token()
    operator.publish(topics.INVITE.template, build_invite(token, device, 60.0))
    operator.wait("phones/state", lambda said: said.get("invites"))
    return pair(bridge.url, token)


@pytest.fixture
def life(
    operator: Operator, bridge: Bridge, guests: Guests, tmp_path: Path
) -> Iterator[SimulatedPhone]:
    """Return a simulated phone that is awake."""
    who = paired(operator, bridge, "phone-1")
    (tmp_path / "data").mkdir()
    made = SimulatedPhone(
        who, PhoneProfile("test 1", "b1"), SimulationSettings(sleeps_for_s=0.2), tmp_path / "phone",
        lambda: {"data": tmp_path / "data"}, guests, random.Random(1),
    )  # fmt: skip
    made.start()
    operator.wait("proplets/phone-1/presence", lambda said: said["status"] == "online")
    yield made
    made.stop()
    operator.wait("proplets/phone-1/presence", lambda said: said["status"] == "asleep")


def start(operator: Operator, task_id: str = "t1", spec: TaskSpec = SPEC) -> str:
    """Order a task as the manager does; return the topic of its reports."""
    manifest = {"owner": "op", "sha256": SHA, "size": len(WASM)}
    operator.publish(f"blobs/op/{SHA}/0", WASM, retain=True)
    operator.publish(f"blobs/op/{SHA}/manifest", json.dumps(manifest).encode(), retain=True)
    order = StartTask(attempt=1, remaining_s=600.0, task=spec)
    operator.publish(tasks.START.format(proplet_id="phone-1", task_id=task_id), order)
    return tasks.REPORT.format(proplet_id="phone-1", task_id=task_id)


def status(wanted: str) -> Callable[[Any], bool]:
    """Return a test for reports of this status."""
    return lambda said: said["status"] == wanted


def test_task_reports_progress_publishes_output_and_succeeds(
    operator: Operator, life: SimulatedPhone
) -> None:
    """PHONE-015, PHONE-017, PHONE-032."""
    report = start(operator)
    assert operator.wait(report, status("progress"))["progress"] == {"step": 1}
    assert operator.wait("results/1") == {"text": "hello", "mounts": ["data"], "NAME": "you"}
    assert operator.wait(report, status("succeeded"))["exit_code"] == 0


def test_displaced_simulator_does_not_reconnect(
    operator: Operator, bridge: Bridge, guests: Guests, tmp_path: Path
) -> None:
    """Regression: two simulators of the same phone kept displacing each other (PHONE-055)."""
    who, taken = paired(operator, bridge, "phone-1"), queue.SimpleQueue[str]()

    def life(name: str) -> SimulatedPhone:
        made = SimulatedPhone(
            who, PhoneProfile("test 1", name), SimulationSettings(), tmp_path / name, dict,
            guests, random.Random(1),
            lambda: taken.put(name),
        )  # fmt: skip
        made.start()
        return made

    first = life("first")
    operator.wait("proplets/phone-1/presence", lambda said: said["status"] == "online")
    second = life("second")
    assert taken.get(timeout=DEADLINE_S) == "first"
    assert first._connect_at == math.inf
    first.stop()
    second.stop()
    assert taken.empty()


def test_low_battery_stops_the_guest_and_charging_restarts_the_task(
    operator: Operator, life: SimulatedPhone, guests: Guests
) -> None:
    """PHONE-016."""
    guests.play = guests.hang
    report = start(operator)
    _, stop = guests.runs.get(timeout=DEADLINE_S)
    operator.wait(report, status("running"))
    life.set_plugged(plugged=False, battery=15.0)
    assert stop.wait(DEADLINE_S)
    said = operator.wait_all({
        "phones/state": lambda said: said["phones"][0]["readiness"] == "paused",
        report: lambda said: "paused" in said.get("progress", {}),
    })  # fmt: skip
    assert said["phones/state"]["phones"][0]["why"] == "low_battery"
    assert said[report]["progress"] == {"paused": "low_battery"}
    guests.play = guests.copy
    life.set_plugged(plugged=True, battery=60.0)
    operator.wait(report, status("succeeded"))


def test_task_interrupted_by_sleep_succeeds_after_wakeup(
    operator: Operator, life: SimulatedPhone, guests: Guests
) -> None:
    """PHONE-019, PHONE-030."""
    guests.play = guests.hang
    report = start(operator)
    _, stop = guests.runs.get(timeout=DEADLINE_S)
    guests.play = guests.copy
    life.sleep()
    assert stop.wait(DEADLINE_S)
    # It may wake before the bridge has said that it sleeps; the end of every test looks for that.
    guests.runs.get(timeout=DEADLINE_S)
    operator.wait(report, status("succeeded"))


def test_task_survives_a_bridge_kill_without_rerunning(
    operator: Operator, start_bridge: Callable[..., Bridge], guests: Guests, tmp_path: Path
) -> None:
    """PHONE-036."""
    bridge = start_bridge(ROOST_PHONE_PORT=str(free_port()))
    who = paired(operator, bridge, "phone-1")
    life = SimulatedPhone(
        who,
        PhoneProfile("test 1", "b1"),
        SimulationSettings(),
        tmp_path / "phone",
        dict,
        guests,
        random.Random(1),
    )
    life.start()
    go: queue.SimpleQueue[None] = queue.SimpleQueue()

    def play(run: GuestRunRequest, stop: CancelToken, on_progress: OnProgress) -> GuestRunResult:
        go.get(timeout=DEADLINE_S)
        return guests.copy(run, stop, on_progress)

    guests.play = play
    report = start(operator)
    operator.wait(report, status("running"))
    bridge.stop(9)
    go.put(None)
    start_bridge(ROOST_PHONE_PORT=bridge.url.rpartition(":")[2])
    operator.wait(report, status("succeeded"))
    assert guests.runs.qsize() == 1
    life.stop()


def test_output_above_the_bridge_limit_fails_the_task(
    operator: Operator, start_bridge: Callable[..., Bridge], guests: Guests, tmp_path: Path
) -> None:
    """PHONE-017, PHONE-046."""
    who = paired(operator, start_bridge(ROOST_OUTPUT_MAX_MB="1"), "phone-1")
    life = SimulatedPhone(
        who,
        PhoneProfile("test 1", "b1"),
        SimulationSettings(),
        tmp_path / "phone",
        dict,
        guests,
        random.Random(1),
    )
    life.start()

    def play(run: GuestRunRequest, _stop: CancelToken, _on_progress: OnProgress) -> GuestRunResult:
        place = run.folder / "result"
        place.write_bytes(b"x" * 1_500_000)
        return GuestRunResult(AttemptOutcome(None, exit_code=0), {"result": place})

    guests.play = play
    failed = operator.wait(start(operator), status("failed"))
    assert failed["reason"] == "output_too_large"
    run, _ = guests.runs.get(timeout=DEADLINE_S)
    assert run.task.limits.out_mb == 1
    life.stop()


@pytest.mark.parametrize(
    ("play", "reason"),
    [
        (lambda *_: GuestRunResult(AttemptOutcome(FailureReason.TRAP, "it trapped")), "trap"),
        (
            lambda *_: GuestRunResult(
                AttemptOutcome(FailureReason.OUTPUT_MISSING, "wrote nothing")
            ),
            "output_missing",
        ),
    ],
)
def test_guest_failure_becomes_the_task_failure_reason(
    operator: Operator, life: SimulatedPhone, guests: Guests, play: Any, reason: str
) -> None:
    """PHONE-017, PHONE-032."""
    guests.play = play
    assert operator.wait(start(operator), status("failed"))["reason"] == reason


def test_missing_required_mount_fails_the_task(operator: Operator, life: SimulatedPhone) -> None:
    """PHONE-015."""
    report = start(operator, spec=SPEC.model_copy(update={"mounts": ("photos",)}))
    assert operator.wait(report, status("failed"))["reason"] == "mount_unknown"


@pytest.mark.parametrize(("missing", "reason"), [("g", "image"), ("text", "input")])
def test_failed_download_reports_image_or_input_unavailable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, guests: Guests, missing: str, reason: str
) -> None:
    """PHONE-015."""

    def fetch_others(_who: Credentials, file: PhoneFile, folder: Path) -> Path:
        if file.name == missing:
            raise BridgeRejectedError("404")
        (folder / file.name).touch()
        return folder / file.name

    monkeypatch.setattr(executor, "download_file", fetch_others)
    told: queue.SimpleQueue[Any] = queue.SimpleQueue()
    who = Credentials("http://127.0.0.1:1", "phone-1", "s")
    files = [PhoneFile(name=name, sha256=SHA, size=1) for name in ("g", "text")]
    task = PhoneTask(task_id="t", attempt=1, remaining_s=9, image=files[0], inputs=tuple(files[1:]))
    executor.TaskExecutor(who, tmp_path, dict, guests, told.put).start_task(task, 9.0)
    assert told.get(timeout=DEADLINE_S).reason == f"{reason}_unavailable"


def test_restarted_guest_gets_a_separate_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, guests: Guests
) -> None:
    """PHONE-016."""

    def fetched(_who: Credentials, file: PhoneFile, folder: Path) -> Path:
        (folder / file.name).touch()
        return folder / file.name

    monkeypatch.setattr(executor, "download_file", fetched)
    guests.play = guests.hang
    image = PhoneFile(name="g", sha256=SHA, size=1)
    task = PhoneTask(task_id="t", attempt=1, remaining_s=9, image=image)
    told: queue.SimpleQueue[Any] = queue.SimpleQueue()
    shop = executor.TaskExecutor(
        Credentials("http://127.0.0.1:1", "phone-1", "s"), tmp_path, dict, guests, told.put
    )
    shop.start_task(task, 9.0)
    first, stop = guests.runs.get(timeout=DEADLINE_S)
    guests.play = lambda *_: GuestRunResult(AttemptOutcome(None))
    shop.start_task(task, 9.0)
    second, _ = guests.runs.get(timeout=DEADLINE_S)
    assert stop.is_requested
    assert first.folder != second.folder
    names = [type(told.get(timeout=DEADLINE_S)).__name__ for _ in range(3)]
    assert names == ["Began", "Began", "Ended"]
    shop.drop(("t", 1))
    assert not second.folder.exists()


def test_pairing_distinguishes_unknown_token_from_unreachable_bridge(bridge: Bridge) -> None:
    """PHONE-051."""
    with pytest.raises(BridgeRejectedError, match="unknown_token"):
        pair(bridge.url, make_token())
    with pytest.raises(BridgeUnreachableError):
        pair("http://127.0.0.1:1", make_token())


def test_missing_download_and_unrequested_upload_are_rejected(
    operator: Operator, bridge: Bridge, tmp_path: Path
) -> None:
    """PHONE-041, PHONE-042."""
    who = paired(operator, bridge, "phone-2")
    missing = PhoneFile(name="x", sha256="0" * 64, size=1)
    with pytest.raises(BridgeRejectedError, match="404"):
        download_file(who, missing, tmp_path)
    (tmp_path / "f").write_bytes(b"x")
    with pytest.raises(BridgeRejectedError, match="not_wanted"):
        upload_output(who, ("a:b", 1), "f", tmp_path / "f")


def test_token_is_in_the_url_fragment_and_the_invite_has_only_its_digest() -> None:
    """Browsers do not send the fragment to the server (PHONE-050)."""
    token = make_token()
    assert PairRequest(token=token).token == token
    assert invitation_url("https://roost.example", token) == f"https://roost.example/#t={token}"
    order = build_invite(token, "phone-1", 60.0)
    assert token not in order.encode().decode()
    assert order.token_sha256 == hashlib.sha256(token.encode()).hexdigest()
    assert make_token() != token
