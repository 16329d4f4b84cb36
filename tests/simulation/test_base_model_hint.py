"""A simulated project that does not find its listed base model is told why."""

from roost.proplet.guest import GuestOutcome
from roost.protocol.task.report import FailureReason
from roost.simulation.workers.script_workers import add_hub_hint


def test_the_traceback_names_the_argument() -> None:
    error = "Traceback (most recent call last):\n  File x\nLocalEntryNotFoundError: no connection\n"
    failed = GuestOutcome(FailureReason.EXIT_CODE, stderr_tail=error)
    assert "no connection (remove any `cache_dir`" in add_hub_hint(failed, ["a/b"]).stderr_tail
    assert add_hub_hint(failed, []) == failed
