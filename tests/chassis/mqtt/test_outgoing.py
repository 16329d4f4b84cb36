"""The broker's answers find whoever waits for them, also when they come first."""

from roost.chassis.mqtt.outgoing import PublishConfirmations


def test_reused_packet_id_gets_a_separate_confirmation() -> None:
    answers, heard = PublishConfirmations(), list[str | None]()
    answers.expect(1, heard.append)
    answers.resolve(1, None)
    answers.expect(1, heard.append)
    answers.resolve(1, "no room")
    assert heard == [None, "no room"]


def test_early_confirmation_is_delivered_once() -> None:
    """The network thread may be faster than the publishing thread."""
    answers, heard = PublishConfirmations(), list[str | None]()
    answers.resolve(7, "refused")
    answers.expect(7, heard.append)
    answers.expect(7, heard.append)
    assert heard == ["refused"]


def test_ignored_confirmation_is_not_reused_for_the_next_message() -> None:
    answers, heard = PublishConfirmations(), list[str | None]()
    for early in (False, True):
        if early:
            answers.resolve(3, None)
        answers.expect(3, lambda _problem: None)
        if not early:
            answers.resolve(3, None)
    answers.expect(3, heard.append)
    assert heard == []
