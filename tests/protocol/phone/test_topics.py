"""The phone protocol's topic table and what its messages promise."""

from roost.protocol.phone.messages import PhoneReportStatus
from roost.protocol.phone.topics import TOPICS


def test_nothing_between_phone_and_bridge_is_retained() -> None:
    """A reconnecting phone must not receive a stale request (PHONE-003)."""
    between = [topic for topic in TOPICS if topic.template.startswith("ios/")]
    assert len(between) == 6
    assert not any(topic.retained for topic in between)
    for topic in between:
        ends = {"up": (("phone",), ("bridge",)), "down": (("bridge",), ("phone",))}
        assert (topic.writers, topic.readers) == ends[topic.template.split("/")[2]]


def test_only_succeeded_and_failed_reports_are_final() -> None:
    """PHONE-001."""
    assert [each for each in PhoneReportStatus if each.final] == ["succeeded", "failed"]
