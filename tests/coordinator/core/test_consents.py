"""Experiments that ask device owners for consent, and wait for it."""

import json

import pytest
from roost.chassis.effects import Publish
from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm.images import training_images
from roost.coordinator.adapters.message_decoding import _capabilities
from roost.coordinator.core.events import (
    ExperimentRequested,
    ExperimentResumeRequested,
    ExperimentStopRequested,
    PreparationTaskChanged,
    PropletPresenceReceived,
)
from roost.coordinator.core.experiment import consent_requests
from roost.coordinator.core.handle import CoordinatorCore
from roost.protocol.round.consent_requests import ConsentStart
from roost.protocol.round.messages import ExperimentResume, ExperimentStart, ExperimentState
from roost.protocol.round.preparation import Preparation
from roost.protocol.round.topics import CONSENT_START, TOPICS
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.projects import ProjectStatus
from roost.protocol.task.state import TaskState, TaskStatus

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import BASE, sha
from tests.support.consents import (
    APPROVE,
    OWN_DIGEST,
    OWN_GUEST,
    default_device,
    with_approval,
    with_status,
)

NEED = ConsentRequest(dataset="train", subject=OWN_GUEST)
ANY_DEVICE = {"among": {"mount": "train"}, "participants": [], "at_least": 2}


class Clinics(Fleet):
    """The devices a, b and c with the default terms, and the experiment `e`."""

    def report(self, names, state=None, **fields):
        """Let devices report their request's state; None if they have none."""
        for name in names:
            device = default_device(name, **fields)
            device = with_approval(device, NEED) if state == "approved" else device
            device = with_status(device, NEED, state) if state else device
            is_offline = device.status is PresenceStatus.OFFLINE
            self.handle(PropletPresenceReceived(self.now, name, is_offline, _capabilities(device)))
        self.advance_time(0.2)
        return self

    def submit(self, timeout_s=None, **fields):
        """Start an experiment with an own guest; without `timeout_s`, as a plain MQTT client."""
        usual = {"experiment_id": "e", "rounds": 2, "k_of_n": 3, "participants": list("abc")}
        payload = json.dumps({**usual, "model_uri": BASE, "task_wasm_image": OWN_GUEST, **fields})
        request = ExperimentStart.decode(payload.encode())
        plan = None if timeout_s is None else Preparation(consent_timeout_s=timeout_s)
        self.handle(ExperimentRequested(self.now, request, payload, sha(payload), None, (), plan))
        return self

    def stop_and_resume(self, state, **fields):
        """Stop the experiment, let c report a state, and resume."""
        self.handle(ExperimentStopRequested(self.now, "e", "enough", now=True))
        self.advance_time(10)
        self.report("c", state, **fields)
        self.handle(ExperimentResumeRequested(self.now, "e", ExperimentResume(request_id="r")))
        self.advance_time(0.2)
        return self

    def sent_on(self, topic):
        """Return the payloads of a topic so far."""
        return [e.payload for e in self.effects if isinstance(e, Publish) and e.topic == topic]

    @property
    def asked(self):
        """The requests for consent so far."""
        return [ConsentStart.decode(payload) for payload in self.sent_on("fl/consents/start")]

    @property
    def trainers(self):
        """The participants of each round that was requested."""
        starts = map(json.loads, dict.fromkeys(self.sent_on("fl/rounds/start")))
        return ["".join(start["participants"]) for start in starts]

    @property
    def latest(self):
        """The experiment's published state."""
        return ExperimentState.decode(self.sent_on("fl/experiments/e/state")[-1])


@pytest.fixture
def clinics():
    fleet = Clinics(now=1.8e9)
    fleet.core = CoordinatorCore(fleet.keep, purposes=load_purposes())
    fleet.connect()
    fleet.report("abc").index()
    fleet.advance_time(5)
    return fleet


def test_the_site_permits_the_coordinator_to_ask():
    """Regression: the broker dropped the requests, since the ACL is generated from this table."""
    assert CONSENT_START in TOPICS


def test_built_in_training_asks_nobody(clinics):
    """EXP-110."""
    clinics.submit(task_wasm_image=training_images()[0])
    assert (clinics.asked, clinics.trainers) == ([], ["abc"])


@pytest.mark.parametrize("timeout_s", [None, 3600])
def test_an_own_guest_waits_for_the_owners_and_then_starts_by_itself(clinics, timeout_s):
    """EXP-111, EXP-112."""
    clinics.submit(timeout_s).advance_time(20)
    (asked,) = clinics.asked
    request = ConsentRequest.decode(asked.request.encode())
    assert (asked.devices, request.id, request.label) == (("a", "b", "c"), NEED.id, "experiment e")
    clinics.report("abc", "pending").report("a", "approved")
    waiting = clinics.latest.waiting
    assert (waiting.reason, waiting.devices) == ("approval", {"b": "pending", "c": "pending"})
    assert APPROVE in clinics.latest.message
    assert clinics.trainers == []
    assert clinics.report("bc", "approved").trainers == ["abc"]
    assert len(clinics.asked) == 1


def test_the_wait_outlasts_a_restart(clinics):
    """Until the presences have arrived, no device counts as ready (EXP-111)."""
    clinics.submit().report("abc", "pending").restart()
    clinics.connect()
    clinics.index()
    clinics.report("a", "approved").report("bc", "pending").advance_time(10)
    assert (clinics.trainers, clinics.latest.waiting.ready) == ([], 1)


@pytest.mark.parametrize("fields", [{}, ANY_DEVICE])
def test_the_wait_outlasts_a_broker_that_lost_the_presences(clinics, fields):
    """Regression: devices that had not reconnected counted as ready, so the experiment failed."""
    clinics.submit(**fields).report("abc", "pending").restart()
    clinics.connect()
    clinics.index()
    clinics.report("a", "approved").advance_time(20)
    assert clinics.latest.waiting.devices == {"b": "offline", "c": "offline"}
    clinics.report("bc", "pending").advance_time(10)
    assert (clinics.trainers, clinics.latest.waiting.ready) == ([], 1)
    assert clinics.report("bc", "approved").trainers == ["abc"]


def test_a_quorum_starts_without_an_owner_who_has_not_answered(clinics):
    """EXP-111."""
    clinics.submit(k_of_n=2).report("c", "pending").report("ab", "approved")
    assert clinics.trainers == ["ab"]


def test_a_request_is_repeated_until_the_device_lists_it(clinics):
    """An offline device is asked when it returns (EXP-112)."""
    clinics.report("c", status=PresenceStatus.OFFLINE).submit().report("a", "pending").report("c")
    clinics.report("c", "pending").advance_time(consent_requests.REPEAT_S + 10)
    assert [asked.devices for asked in clinics.asked] == [("a", "b"), ("c",), ("b",)]


@pytest.mark.parametrize(("state", "text"), [("rejected", "rejected"), ("withdrawn", "withdrew")])
def test_an_owners_refusal_fails_the_experiment_by_name(clinics, state, text):
    """EXP-111."""
    clinics.submit().report("b", state)
    assert clinics.latest.state == "failed"
    assert f"b: its owner {text}" in clinics.latest.message
    assert not clinics.states.all("consent_asked")


def test_a_failed_delivery_and_the_timeout_end_the_wait(clinics):
    """EXP-111."""
    clinics.submit(60, k_of_n=2).report("ab", "pending")
    task_id = f"{clinics.asked[0].request_id}:c"
    task = TaskState.model_construct(task_id=task_id, state=TaskStatus.FAILED, message="no image")
    clinics.handle(PreparationTaskChanged(clinics.now, task))
    clinics.advance_time(70)
    assert clinics.latest.failed_while.timed_out
    assert "c: cannot be asked: no image" in clinics.latest.message


def test_a_running_experiment_asks_when_consent_is_missing_and_continues(clinics):
    """As after an upgrade, which leaves a schedule without consent (EXP-112)."""
    clinics.report("abc", "approved").submit(**ANY_DEVICE, cron="* * * * *").report("abc")
    clinics.advance_time(65)
    assert [asked.devices for asked in clinics.asked] == [("a", "b", "c")]
    clinics.report("ab", "pending").report("c", "withdrawn").advance_time(6)
    assert "its owner withdrew consent to the guest" in clinics.latest.message
    assert APPROVE in clinics.latest.message
    clinics.report("ab", "approved").advance_time(61)
    assert clinics.trainers == ["ab"]
    (notice,) = clinics.latest.notices
    assert ("withdrew consent" in notice.text, notice.devices) == (True, ("c",))


def test_a_resume_waits_for_missing_consent(clinics):
    """EXP-114."""
    clinics.report("abc", "approved").submit().stop_and_resume(None)
    assert (clinics.asked[0].devices, clinics.trainers) == (("c",), ["abc"])
    assert clinics.report("c", "approved").trainers == ["abc", "abc"]


def test_a_resume_names_a_withdrawal(clinics):
    """EXP-114."""
    clinics.report("abc", "approved").submit().stop_and_resume("withdrawn")
    assert "c cannot take part: its owner withdrew consent" in clinics.latest.last_resume.problem


def test_a_resume_names_the_withdrawal_of_a_project(clinics):
    """EXP-114."""
    clinics.report("abc", programs=(OWN_DIGEST,)).submit(task_wasm_image=f"program:{OWN_DIGEST}")
    status = ProjectStatus(name="study", digest=OWN_DIGEST, state="rejected", withdrawn=True)
    runtimes = ("program", "projects")
    clinics.stop_and_resume(None, projects=(status,), runtimes=runtimes)
    assert "withdrew the approval of the project" in clinics.latest.last_resume.problem
