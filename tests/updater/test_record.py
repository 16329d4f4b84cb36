"""What a board runs next, decided without a disk or a clock."""

from hypothesis import given
from hypothesis import strategies as st
from roost.updater.record import (
    TRIAL_S,
    TRIAL_STARTS,
    PendingReleaseSwitch,
    UpdateFailure,
    UpdateRecord,
)

from tests.support.hypothesis_settings import examples

BEGUN = (
    UpdateRecord(runs="1")
    .with_switch("2", "update:1")
    .with_state_saved()
    .with_switch_applied(100.0, "boot")
)


def test_commit_ends_the_trial_and_remembers_the_previous_release() -> None:
    assert BEGUN.trial is not None
    settled = BEGUN.committed()
    assert (settled.runs, settled.before, settled.trial) == ("2", "1", None)
    assert settled.with_start_counted(9999.0, "boot", "") == settled


def test_crash_looping_release_is_rolled_back() -> None:
    """RELEASE-004."""
    record = BEGUN
    for _ in range(TRIAL_STARTS - 1):
        record = record.with_start_counted(101.0, "boot", "it broke")
        assert record.switch is None
    record = record.with_start_counted(101.0, "boot", "it broke")
    assert record.switch == PendingReleaseSwitch("1", None)
    why = f"2 exited {TRIAL_STARTS} times before connecting to the broker: it broke"
    assert record.failure == UpdateFailure("update:1", why)
    back = record.with_switch_applied(102.0, "boot")
    assert (back.runs, back.trial) == ("1", None), "the one before needs no trial"


def test_release_that_never_connects_is_rolled_back_at_the_deadline() -> None:
    """A reboot restarts the deadline, because each boot has its own clock (RELEASE-004)."""
    late = BEGUN.with_start_counted(100.0 + TRIAL_S, "boot", "")
    assert late.switch == PendingReleaseSwitch("1", None)
    again = BEGUN.with_start_counted(5.0, "another boot", "")
    assert again.trial is not None
    assert again.trial.until == 5.0 + TRIAL_S
    assert again.with_start_counted(
        5.0 + TRIAL_S, "another boot", ""
    ).switch == PendingReleaseSwitch("1", None)


def test_existing_bookmark_is_not_overwritten() -> None:
    """A rollback request reuses the bookmark's name (RELEASE-007)."""
    assert BEGUN.with_bookmark("m").marks == {"m": "2"}
    marked = (
        UpdateRecord(runs="1")
        .with_bookmark("m")
        .with_switch("2", "update:1")
        .with_switch_applied(0.0, "boot")
    )
    assert marked.with_bookmark("m").marks == {"m": "1"}


@given(st.lists(st.sampled_from(["start", "want", "settle", "boot"]), max_size=30))
@examples(200)
def test_record_round_trips_and_ignores_unknown_fields(steps: list[str]) -> None:
    record, boot = UpdateRecord(), 0
    for n, step in enumerate(steps):
        if step == "want":
            record = record.with_switch(f"v{n}", f"update:{n}")
        elif step == "settle":
            record = record.committed()
        elif step == "boot":
            boot += 1
        else:
            record = record.with_start_counted(float(n), str(boot), "")
            if record.switch is not None:
                record = record.with_state_saved().with_switch_applied(float(n), str(boot))
        assert UpdateRecord.parse({**record.dump(), "newer": 1}) == record
        assert record.trial is None or record.runs != record.before
