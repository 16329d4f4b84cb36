"""Invitations, passwords, revocation; lists and limits of many phones."""

from typing import Any

from roost.agent.task import Phase
from roost.chassis.core import DeadLettered, TimerFired
from roost.chassis.effects import ClearTimer, Publish
from roost.ios_bridge.core import handle, pairing
from roost.ios_bridge.core.effects import Answer, Cut
from roost.ios_bridge.core.events import (
    AuthRequested,
    InviteArrived,
    OperatorRequestRejected,
    PairingRequested,
    RevocationRequested,
    Tick,
)
from roost.ios_bridge.core.state_changes import INVITE, LINK, PHONE, TASK
from roost.protocol.phone.messages import InvitePhone, PhoneReportStatus
from roost.protocol.task.proplet_requests import StopReason
from roost.wire.refusal import MALFORMED

from .world import SHA, notes, phone_report, phone_status, start, stop, world

TOKEN, SECRET = "b" * 64, "c" * 64


def invite(device: str = "phone", token: str = TOKEN, **more: Any) -> InvitePhone:
    """Return an invitation."""
    return InvitePhone(invite_id=f"i-{device}", token_sha256=token, device=device, **more)


def answers(decision: object) -> list[Answer]:
    """Return what a decision answers over HTTP."""
    return [each for each in decision.effects if isinstance(each, Answer)]  # type: ignore[attr-defined]


def test_token_is_single_use() -> None:
    """PHONE-051."""
    made = world()
    made.do(InviteArrived(0.0, invite()))
    assert made.take_published("phones/state")[-1]["invites"] == [
        {"invite_id": "i-phone", "device": "phone"}
    ]
    decision = made.do(PairingRequested(1.0, "q1", TOKEN, SECRET))
    assert answers(decision) == [Answer("q1", "phone")]
    assert made.get(PHONE, "phone").secret_sha256 == SECRET
    decision = made.do(PairingRequested(2.0, "q2", TOKEN, SECRET))
    assert answers(decision) == [Answer("q2", "", "unknown_token")]
    assert ("pairing.refused", "unknown_token") in notes(decision)
    assert made.take_published("phones/state")[-1]["phones"][0]["presence"] == "asleep"


def test_token_expires_as_requested_and_within_an_hour() -> None:
    """PHONE-051."""
    made = world()
    made.do(InviteArrived(0.0, invite(expires_s=10.0)))
    assert (
        answers(made.do(PairingRequested(10.0, "q", TOKEN, SECRET)))[0].refusal == "unknown_token"
    )
    made.do(InviteArrived(0.0, invite(expires_s=604_800.0)))
    made.do(Tick(3599.0))
    assert made.all(INVITE) != {}
    made.do(Tick(3600.0))
    assert made.all(INVITE) == {}


def test_wrong_token_does_not_invalidate_the_invitation() -> None:
    """PHONE-051."""
    made = world()
    made.do(InviteArrived(0.0, invite()))
    made.do(PairingRequested(1.0, "q1", "d" * 64, SECRET))
    assert answers(made.do(PairingRequested(2.0, "q2", TOKEN, SECRET))) == [Answer("q2", "phone")]


def test_new_invitation_replaces_the_previous_for_the_same_device() -> None:
    """PHONE-051."""
    made = world()
    made.do(InviteArrived(0.0, invite()))
    again = InvitePhone(invite_id="other", token_sha256="d" * 64, device="phone")
    made.do(InviteArrived(1.0, again))
    assert list(made.all(INVITE)) == ["other"]


def test_rejected_invitations_are_counted_in_the_published_state() -> None:
    """PHONE-052."""
    made = world("phone")
    made.do(InviteArrived(1.0, invite()))
    assert made.take_published("phones/state")[-1]["refusals"] == {"device_taken": 1}
    for number in range(pairing.MAX_INVITES + 2):
        made.do(InviteArrived(1.0, invite(f"p{number}", f"{number:064x}")))
    assert made.take_published("phones/state")[-1]["refusals"] == {
        "device_taken": 1,
        "too_many_invites": 2,
    }
    made.do(DeadLettered(2.0, "topic=phones/invite: KeyError()"))
    assert made.take_published("phones/state")[-1]["refusals"]["set_aside"] == 1, "WIRE-030"
    made.do(OperatorRequestRejected(2.0, MALFORMED, "no JSON"))
    assert made.take_published("phones/state")[-1]["last_refusal"].startswith(
        "malformed (101): no JSON"
    )


def test_password_digest_is_stored_but_never_published() -> None:
    """PHONE-050."""
    made = world("phone")
    made.do(phone_status(1.0))
    assert made.get(PHONE, "phone").secret_sha256 == SHA
    assert not [each for each in made.published if SHA.encode() in each.payload]


def test_authentication_requires_a_known_phone_and_its_password() -> None:
    """PHONE-050."""
    made = world("phone")
    asked = {
        None: AuthRequested(1.0, "q", "phone", SHA),
        "unknown_phone": AuthRequested(1.0, "q", "phone", SECRET),
    }
    for refusal, question in asked.items():
        assert answers(made.do(question)) == [Answer("q", "phone", refusal)]
    assert answers(made.do(AuthRequested(1.0, "q", "x", SHA))) == [
        Answer("q", "x", "unknown_phone")
    ]


def test_upload_is_authorized_only_for_outputs_of_the_active_attempt() -> None:
    """PHONE-042."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.run_until_ready("phone", "t", 1.0)

    def ask(*output: object) -> str | None:
        question = AuthRequested(2.0, "q", "phone", SHA, output)  # type: ignore[arg-type]
        return answers(made.do(question))[0].refusal

    assert ask("t", 1, "f") is None
    for wrong in (("t", 2, "f"), ("t", 1, "g"), ("u", 1, "f")):
        assert ask(*wrong) == "not_wanted"
    made.do(phone_report("t", PhoneReportStatus.SUCCEEDED))
    assert ask("t", 1, "f") == "not_wanted"
    made.do(stop("t"))
    assert ask("t", 1, "f") == "not_wanted"


def test_revocation_fails_tasks_clears_topics_and_disconnects() -> None:
    """PHONE-053."""
    made = world("phone", "other")
    made.do(phone_status(1.0))
    made.do(start("t1"))
    made.do(start("t2"))
    made.do(stop("t2"))
    made.do(start("o", device="other"))
    made.published.clear()
    decision = made.do(RevocationRequested(6.0, "phone"))
    (report,) = made.take_published("phone/tasks/t1/report")
    assert (report["reason"], "revoked" in report["message"]) == ("internal", True)
    cleared = {each.topic for each in made.published if each.retain and not each.payload}
    assert cleared == {f"proplets/phone/{name}" for name in ("presence", "telemetry", "keys")}
    assert Cut("phone") in decision.effects
    assert list(made.all(TASK)) == ["other/o"]
    assert made.get(PHONE, "phone") is None
    assert made.get(LINK, "phone") is None
    assert made.take_published("phones/state")[-1]["phones"][0]["device"] == "other"
    made.do(RevocationRequested(7.0, "phone"))
    assert made.take_published("phones/state")[-1]["refusals"] == {"unknown_phone": 1}


def test_revoked_phone_is_reported_offline_before_its_presence_is_cleared() -> None:
    """The manager never removes an online proplet, so its waiting tasks would stay (PHONE-053)."""
    made = world("phone")
    made.do(phone_status(1.0))
    made.published.clear()
    made.do(RevocationRequested(2.0, "phone"))
    last, cleared = (sent.payload for sent in made.published if sent.topic.endswith("/presence"))
    assert (b'"status":"offline"' in last, cleared) == (True, b"")


def test_phone_is_revoked_before_a_restarted_bridge_has_published_its_presence() -> None:
    """PHONE-053."""
    made = world("phone")
    made.drop_volatile_state()
    made.do(RevocationRequested(2.0, "phone"))
    assert made.get(PHONE, "phone") is None


def test_revoking_an_invitation_invalidates_only_its_token() -> None:
    """PHONE-053."""
    made = world()
    made.do(InviteArrived(0.0, invite()))
    made.do(InviteArrived(0.0, invite("other", SHA)))
    made.do(RevocationRequested(1.0, "phone"))
    state = made.take_published("phones/state")[-1]
    assert [each["device"] for each in state["invites"]] == ["other"]
    assert state["refusals"] == {}
    assert answers(made.do(PairingRequested(2.0, "q", TOKEN, SECRET)))[0].refusal == "unknown_token"
    assert answers(made.do(PairingRequested(2.0, "q", SHA, SECRET)))[0].refusal is None


def test_timer_of_a_revoked_phone_is_ignored() -> None:
    """PHONE-053."""
    made = world()
    decision = made.do(TimerFired(9.0, "deadline/phone/t"))
    assert (decision.puts, notes(decision)) == ({}, {("event.ignored", "deadline")})


def test_restart_marks_phones_asleep_and_keeps_their_tasks() -> None:
    """PHONE-036."""
    made = world("phone", "other")
    made.do(phone_status(1.0))
    made.run_until_ready("phone", "t", 1.0)
    made.restart(10.0)
    assert made.take_published("phone/presence")[-1]["status"] == "asleep"
    made.published.clear()
    made.do(phone_status(11.0))
    assert made.last_request("phone")["task"]["task_id"] == "t"


def test_attempts_of_a_task_on_two_phones_are_independent() -> None:
    """PHONE-034."""
    made = world("a", "b")
    made.do(phone_status(1.0, device="a"))
    made.do(phone_status(1.0, device="b"))
    made.do(start("t", attempt=1, device="a"))
    made.do(start("t", attempt=2, device="b"))
    made.do(stop("t", attempt=1, device="a"))
    assert (made.phase("a", "t"), made.phase("b", "t")) == ("stopped", "preparing")


def test_task_beyond_the_per_phone_limit_fails_immediately() -> None:
    """PHONE-030."""
    made = world("phone")
    for number in range(handle.MAX_HELD_TASKS):
        made.do(start(f"t{number}"))
    made.published.clear()
    decision = made.do(start("more"))
    assert ("start.ignored", "full") in notes(decision)
    assert made.take_published("more/report")[-1]["reason"] == "internal"
    assert made.phase("phone", "more") is None
    made.do(start("t0", attempt=2))
    assert isinstance(made.published[0], Publish)


def test_finished_tasks_with_distant_deadlines_do_not_block_a_phone() -> None:
    """The oldest finished task makes room, and an unfinished one stays (PHONE-030)."""
    made = world("phone")
    made.do(start("unfinished"))
    for number in range(handle.MAX_HELD_TASKS):
        decision = made.do(start(f"t{number}", remaining_s=86_400.0))
        assert made.phase("phone", f"t{number}") is Phase.QUEUED
        made.do(stop(f"t{number}", reason=StopReason.EXPIRED))
    assert ClearTimer("deadline/phone/t0") in decision.effects
    phases = [made.phase("phone", task_id) for task_id in ("unfinished", "t0", "t1")]
    assert phases == [Phase.QUEUED, None, Phase.STOPPED]


def test_a_long_list_of_phones_batches_status_changes() -> None:
    """PHONE-093."""
    names = [f"phone-{number}" for number in range(handle.MAX_LIVE_LIST + 1)]
    bridge = world(*names)
    for name in names:
        bridge.do(phone_status(device=name))
    assert bridge.take_published("phones/state") == []
    bridge.do(Tick(2.0))
    [state] = bridge.take_published("phones/state")
    assert {phone["presence"] for phone in state["phones"]} == {"awake"}
    bridge.pair("new")
    assert len(bridge.take_published("phones/state")[-1]["phones"]) == len(names) + 1
    bridge.do(RevocationRequested(3.0, device="new"))
    assert len(bridge.take_published("phones/state")[-1]["phones"]) == len(names)
