"""What a round's reserve did: its tasks, and in words."""

from roost.protocol.round.messages import RoundComplete, RoundState
from roost.protocol.round.reserve import round_of_launch
from roost.wire.ids import DERIVED_SEPARATOR, derive


def whole_of(task_id: str) -> str:
    """Return the id of what a task is a part of, such as its round; empty: of nothing."""
    return round_of_launch(task_id.rpartition(DERIVED_SEPARATOR)[0])


def task_of(report: RoundComplete | RoundState, who: str) -> str:
    """Return the id of the task that a round launched for a participant, or for its reserve."""
    called = (report.reserve or {}).get(who)
    return derive(called.launch if called else report.round_id, who)


def reserve_lines(report: RoundComplete | RoundState) -> list[str]:
    """Say of each that was called from the reserve when and why, and whether its update counted."""
    verdicts = report.verdicts if isinstance(report, RoundComplete) else {}
    return [
        f"reserve {who} {'took part,' if verdicts.get(who) == 'accepted' else 'was'} called after "
        f"{call.after_s:.0f} s: {call.why}"
        for who, call in (report.reserve or {}).items()
    ]
