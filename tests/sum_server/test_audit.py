"""The sum server's audit records."""

from roost.chassis.core import TimerFired
from roost.sum_server.adapters.audit import audit

from .core_harness import SUM, CoreHarness


def test_a_failed_sum_is_recorded_with_its_reason() -> None:
    """AUDIT-021."""
    server = CoreHarness()
    server.request_sum()
    ((key, due),) = server.timers.items()
    event = TimerFired(due, key)
    (entry,) = audit(event, None, server.core.handle(event, server.states), server.states)
    assert (entry.action, entry.subject, entry.outcome) == ("secure sum", SUM, "failed")
    assert entry.detail
