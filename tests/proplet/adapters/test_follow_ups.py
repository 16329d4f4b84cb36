"""A lingering task that runs its guest for further secure sums."""

import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from hashlib import sha256

import pytest
from roost.agent.effects import SendOutputs
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters import follow_ups
from roost.proplet.adapters.follow_ups import FollowUpRunner
from roost.proplet.adapters.message_decoding import decode
from roost.proplet.core.effects import EndLingering, StopGuest
from roost.protocol.task.proplet_requests import FollowUp, StartTask
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.secure_sum.sums import SummingDevice
from roost.sums.plan import make_plan

from tests.proplet import guests
from tests.support.waiting import DEADLINE_S, wait_until

from .test_sum_only_data import NUMBERS, Device

GUEST = guests.prints("21")
IMAGE = f"sha256:{sha256(GUEST).hexdigest()}"


class LingeringDevice(Device):
    """A device whose task `t:1` has submitted its input to the sum `s`, and lingers."""

    def start(self, pool, linger_s=60, *, may_linger=True):
        """Run the task, and wait until it has submitted its first input."""
        self.rule("sum_of = 3", (IMAGE,))
        self.events = []
        executor = replace(self.executor, post=self.events.append)
        self.runner = FollowUpRunner(executor, self.outputs, self.executor.stop)
        run = self.run_effect(GUEST, mounts=["attic"], outputs=[NUMBERS], linger_s=linger_s)
        [ended] = self.executor.execute(run)
        self.effect = SendOutputs(run.task_id, run.attempt, run.spec, run.until, ended.access)
        if not may_linger:
            self.runner.end_lingering(EndLingering(run.task_id, run.attempt))
        self.sending = pool.submit(self.runner.send, self.effect)
        self.wait_for_inputs(1)
        return self

    def wait_for_inputs(self, count):
        """Wait until the egress log has this many entries."""
        wait_until(lambda: len(self.noted) >= count)

    def follow_up(self, sum_id=None, **changes):
        """Deliver a follow-up for a sum or, without one, the request to end."""
        spec = self.effect.spec.model_dump(mode="json")
        if sum_id is not None:
            devices = [
                SummingDevice(id=name, **masker.keys.public.model_dump())
                for name, masker in self.sums.items()
            ]
            plan = make_plan(sum_id, devices, 3, None).encode()
            self.transport.topics[f"tasks/sums/{sum_id}/plan"] = plan
            spec["outputs"][0]["sum"]["id"] = sum_id
        request = StartTask(
            attempt=self.effect.attempt,
            remaining_s=60,
            task=TaskSpec.model_validate_json(json.dumps(spec | changes)),
            follow_up=FollowUp(run_id=sum_id and f"{sum_id}:p1"),
        )
        topic = f"proplets/p1/tasks/{self.effect.task_id}/start"
        message = ReceivedMessage(topic, request.encode())
        if (event := decode(message, 0.0, self.runner.offer)) is not None:
            self.events.append(event)

    def failure(self):
        """Wait for the task to end, and return the outcome of the run that failed, if any."""
        [sent] = self.sending.result(DEADLINE_S)
        assert sent.has_lingered or sent.refused is None
        return sent.refused

    @property
    def parts(self):
        """The masked values that it published, by sum."""
        return [
            (message.topic.split("/")[2], message.payload.partition(b"\n")[2])
            for message in self.transport.sent
            if "/parts/" in message.topic
        ]


@pytest.fixture
def pool():
    with ThreadPoolExecutor(1) as pool:
        yield pool


@pytest.fixture
def device(tmp_path, modules, pool):
    device = LingeringDevice(tmp_path, modules).start(pool)
    yield device
    device.runner.stop()


def test_each_follow_up_is_logged_and_has_fresh_masks(device):
    """SUM-110, SUM-111, SUM-112."""
    for count, sum_id in enumerate(("s2", "s3"), 2):
        device.follow_up(sum_id, image="file:other", mounts=[])
        device.wait_for_inputs(count)
    device.follow_up()
    assert device.failure() is None
    assert [(record.sum, record.program) for record in device.noted] == [
        (sum_id, device.noted[0].program) for sum_id in ("s", "s2", "s3")
    ]
    assert len({values for _, values in device.parts}) == 3
    assert len(list(device.folders.all_attempts())) == 1


def test_follow_up_is_refused_once_the_owner_has_changed_the_terms(device):
    """SUM-111."""
    device.rule("sum_of = 4", (IMAGE,))
    device.follow_up("s2")
    assert device.failure().reason == "data_refused"
    assert [sum_id for sum_id, _ in device.parts] == ["s"]


@pytest.mark.parametrize(
    ("sum_id", "changes"), [("s", {}), ("s2", {"outputs": [{"file": "numbers", "topic": "t"}]})]
)
def test_follow_up_for_a_used_sum_or_a_plain_output_is_ignored(device, sum_id, changes):
    """SUM-110, SUM-111."""
    device.follow_up(sum_id, **changes)
    device.follow_up()
    assert (device.failure(), len(device.transport.sent)) == (None, 1)
    assert [event.reason for event in device.events] == ["not_summed" if changes else "repeated"]


def test_stopped_task_runs_no_follow_up_and_does_not_linger_again(device):
    """SUM-112, SUM-113."""
    device.runner.stop_guest(StopGuest(device.effect.task_id, device.effect.attempt))
    device.follow_up("s2")
    assert device.failure() is None
    device.runner._linger = None  # A resend that lingered would call it.
    device.runner.send(device.effect)
    assert [sum_id for sum_id, _ in device.parts] == ["s", "s"]


def test_task_succeeds_when_no_follow_up_comes(tmp_path, modules, pool):
    """SUM-112."""
    assert LingeringDevice(tmp_path, modules).start(pool, linger_s=0.01).failure() is None


@pytest.mark.parametrize("cause", ["effect", "early effect", "cap"])
def test_device_ends_lingering_whatever_the_task_requests(
    tmp_path, modules, pool, monkeypatch, cause
):
    """SUM-115."""
    if cause == "cap":
        monkeypatch.setattr(follow_ups, "_MAX_STAY_S", 0.0)
    device = LingeringDevice(tmp_path, modules).start(
        pool, 3600, may_linger=cause != "early effect"
    )
    try:
        if cause == "effect":
            device.runner.end_lingering(EndLingering(device.effect.task_id, device.effect.attempt))
        assert device.failure() is None
    finally:
        device.runner.stop()
    device.follow_up("s2")
    device.follow_up()
    assert [(event.run_id, event.reason) for event in device.events] == [("s2:p1", "task_ended")]


def test_ending_task_keeps_its_last_input_until_the_next_request(device):
    """SUM-115: the sum server may still be downloading that input."""
    device.follow_up("s2")
    device.wait_for_inputs(2)
    device.runner.end_lingering(EndLingering(device.effect.task_id, device.effect.attempt))
    [task] = device.runner._tasks.values()
    assert task.requests.empty()
    assert list(device.folders.attempts("s2:p1"))
    device.follow_up("s3")
    assert device.failure() is None
    assert [sum_id for sum_id, _ in device.parts] == ["s", "s2"]
    assert [(event.run_id, event.reason) for event in device.events] == [("s3:p1", "task_ended")]
