"""What each device of a round measured, from the last progress of its task."""

from collections.abc import Mapping

from roost.client.connection import Wire
from roost.client.faults import kind
from roost.client.reserve import task_of
from roost.client.retained import states_of
from roost.protocol.round.baseline import with_baseline
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.update import NUM_SAMPLES
from roost.wire.ids import derive

Numbers = Mapping[str, float]

_ABOUT_PROGRESS = ("epoch", "epochs")


def device_numbers(wire: Wire, complete: RoundComplete) -> dict[str, Numbers]:
    """Numbers by name, such as `accuracy`, for each device whose update counted.

    Devices that reported none or had no samples are left out, and so are those whose tasks the
    broker no longer knows.

    Args:
        wire: to the broker that keeps the states of tasks.
        complete: how the round ended.
    """
    accepted = [who for who, said in complete.verdicts.items() if kind(said) == "accepted"]
    found: dict[str, Numbers] = {}
    for who, state in states_of(wire, {who: _task_of(complete, who) for who in accepted}).items():
        numbers = {
            name: value
            for name, value in (state.progress or {}).items()
            if type(value) in (int, float) and name not in _ABOUT_PROGRESS
        }
        if numbers.get(NUM_SAMPLES) != 0 and numbers:
            found[who] = with_baseline(numbers)
    return found


def _task_of(complete: RoundComplete, who: str) -> str:
    """The id of a device's task: that of an earlier round if its update was late."""
    experiment, _, number = complete.round_id.rpartition(":")
    late = complete.staleness.get(who, 0)
    return derive(f"{experiment}:{int(number) - late:04d}", who) if late else task_of(complete, who)
