"""The bridge relays requests for consent to a phone, and shows the owner's answers."""

from typing import Any

import pytest
from roost.agent.task import Phase
from roost.ios_bridge.core.events import ConsentRequestRead
from roost.protocol.phone.messages import (
    MAX_CONSENT_QUESTIONS,
    PhoneReportStatus,
    PhoneTerms,
    Reading,
)
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.presence import Presence
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.runtimes import CONSENT_IMAGE, CONSENTS

from .world import World, phone_report, phone_status, start, stop, world

OWN, FOREIGN = "1" * 64, "2" * 64
SUBJECT = f"sha256:{FOREIGN}"
REQUEST = ConsentRequest(dataset="notes", subject="oci://example.org/count:1", label="Word count")
CONSENT_TASK = TaskSpec(image=CONSENT_IMAGE)


def report_terms(made: World, at: float, **changes: Any) -> None:
    """Publish the state of a phone that is off its charger and asks its owner."""
    terms = PhoneTerms(**{"readers": (OWN,), "purposes": {"basic": 2}, **changes})
    made.do(phone_status(at, reading=Reading(on_power=False), mounts=("notes",), terms=terms))


def ask(made: World, task_id: str, request: ConsentRequest, subject: str) -> None:
    """Send a consent task, and let the bridge read its request."""
    made.do(start(task_id, at=2.0, spec=CONSENT_TASK))
    made.do(ConsentRequestRead(2.0, task_id, 1, request, subject, device="phone"))


def last_presence(made: World) -> Presence:
    """Return the phone's last presence."""
    last = [each for each in made.published if each.topic.endswith("/presence")][-1]
    return Presence.decode(last.payload)


def test_presence_states_the_terms_of_a_phone_as_those_of_a_proplet() -> None:
    """PHONE-103."""
    made = world("phone")
    made.do(phone_status(mounts=("notes",)))
    trusting = last_presence(made)
    assert trusting.may_read("notes", f"blob:op/{FOREIGN}")
    assert CONSENTS not in trusting.runtimes
    report_terms(made, 2.0, consents={"curves": "withdrawn"})
    presence = last_presence(made)
    assert CONSENTS in presence.runtimes
    assert presence.may_read("notes", f"blob:op/{OWN}") is True
    assert presence.may_read("notes", f"blob:op/{FOREIGN}") is False
    assert presence.allows_purpose("notes", "basic") is True
    assert presence.allows_purpose("notes", "curves") is False
    (status,) = presence.consents or ()
    assert status.id == ConsentRequest(dataset="notes", subject="curves").id
    assert (status.subject, status.state) == ("curves", "withdrawn")


def test_request_reaches_a_phone_on_standby_and_its_answer_reaches_the_presence() -> None:
    """PHONE-104."""
    made = world("phone")
    report_terms(made, 1.0)
    ask(made, "ask", REQUEST, SUBJECT)
    assert made.take_published("/report")[-1]["status"] == "succeeded"
    order = made.last_request("phone")
    assert order["questions"] == [{"subject": SUBJECT, "label": "Word count"}]
    assert "task" not in order
    (status,) = last_presence(made).consents or ()
    assert (status.id, status.state, status.delivery) == (REQUEST.id, "pending", "ask")
    report_terms(made, 3.0, readers=(OWN, FOREIGN), consents={SUBJECT: "approved"})
    assert "questions" not in made.last_request("phone")
    presence = last_presence(made)
    assert {status.id: status.state for status in presence.consents or ()}[REQUEST.id] == "approved"
    assert presence.may_read("notes", f"blob:op/{FOREIGN}")


def test_request_for_what_the_phone_already_allows_is_approved_without_a_question() -> None:
    """PHONE-104."""
    made = world("phone")
    report_terms(made, 1.0)
    ask(made, "ask", REQUEST, f"sha256:{OWN}")
    assert "questions" not in made.last_request("phone")
    assert [status.state for status in last_presence(made).consents or ()] == ["approved"]


def test_only_the_latest_requests_are_held() -> None:
    """PHONE-104."""
    made = world("phone")
    report_terms(made, 1.0)
    names = [f"purpose-{number}" for number in range(MAX_CONSENT_QUESTIONS + 1)]
    for name in names:
        ask(made, name, ConsentRequest(dataset="notes", subject=name), name)
    assert [each["subject"] for each in made.last_request("phone")["questions"]] == names[1:]


def test_request_of_a_stopped_task_is_not_relayed() -> None:
    made = world("phone")
    report_terms(made, 1.0)
    made.do(start("ask", spec=CONSENT_TASK))
    assert made.phase("phone", "ask") is Phase.PREPARING
    made.do(stop("ask"))
    made.do(ConsentRequestRead(6.0, "ask", 1, REQUEST, SUBJECT, device="phone"))
    assert last_presence(made).consents == ()


@pytest.mark.parametrize(
    ("code", "relayed"),
    [("needs_consent", True), ("consent_withdrawn", True), ("awaiting_retry", False)],
)
def test_only_refusals_for_lack_of_consent_keep_their_code(code: str, relayed: bool) -> None:
    """PHONE-101."""
    made = world("phone")
    made.do(phone_status())
    made.run_until_ready("phone", "t", 2.0)
    reason = FailureReason.DATA_REFUSED
    made.do(phone_report("t", PhoneReportStatus.FAILED, reason=reason, message_code=code))
    assert made.take_published("/report")[-1].get("message_code") == (code if relayed else None)
