"""Faults in the setup of online devices: a lost dataset, and a wrong clock."""

from collections.abc import Iterator, Mapping
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.manager.core.fleet.proplet_records import MAX_SKEW_S
from roost.manager.core.states import KNOWN_PROPLET, KnownProplet
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.problem_codes import DATASET_MISSING_FOR_S, ProblemCode
from roost.wire.problems import Problem

SKEW_GRACE_S: Final = 120.0
"""Time for a new heartbeat, because one that waited at the broker resembles a slow clock."""
_SET_CLOCK: Final = "set the clock with `sudo timedatectl set-ntp true`, or with `sudo date -s`"
_UNITS: Final = (("days", 86_400), ("hours", 3600), ("minutes", 60))


def find_setup_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield the lost datasets and wrong clocks of the devices that are online."""
    online = {
        id_: known
        for id_, known in state.all(KNOWN_PROPLET).items()
        if known.card.status is PresenceStatus.ONLINE
    }
    for id_, known in online.items():
        if known.lost and known.trouble is None:  # A reported fault names the cause.
            yield from _lost_datasets(id_, known, at)
    yield from _wrong_clocks(online)


def explain_end(state: TypedChanges, problem: Problem) -> str | None:
    """Return a caveat if `dataset_missing` has ended although a dataset has not returned."""
    is_dataset = problem.code == ProblemCode.DATASET_MISSING
    known = state.get(KNOWN_PROPLET, problem.subject) if is_dataset else None
    lost = _find_lost_mounts(known) if known else {}
    return f"it still lacks {', '.join(lost)}, which is no longer reported" if lost else None


def _find_lost_mounts(known: KnownProplet) -> dict[str, float]:
    """Return the time at which a device lost each of its datasets, by name."""
    return {
        item.removeprefix("mount "): since
        for item, since in known.lost
        if item.startswith("mount ")
    }


def _lost_datasets(id_: str, known: KnownProplet, at: float) -> Iterator[Fault]:
    lost = {
        name: since
        for name, since in _find_lost_mounts(known).items()
        if at - since < DATASET_MISSING_FOR_S
    }
    if lost:
        yield Fault(
            ProblemCode.DATASET_MISSING,
            "proplet",
            id_,
            f"is missing its dataset{'s' * (len(lost) > 1)} {', '.join(lost)}",
            "Unless its owner has withdrawn it, check on that device that its disk is mounted "
            "(`lsblk`) and that ROOST_DATA_DIR "
            "contains the folder. `roost doctor` there gives details, and `roost data import` "
            "creates a dataset. This problem ends after an hour even if the dataset is still "
            "missing, because its removal may be intended",
            since=min(lost.values()),
        )


def _wrong_clocks(online: Mapping[str, KnownProplet]) -> Iterator[Fault]:
    """Yield a fault for each wrong clock, which is the server's if all devices agree."""
    skewed = {id_: known for id_, known in online.items() if abs(known.clock_ahead_s) > MAX_SKEW_S}
    offsets = [known.clock_ahead_s for known in skewed.values()]
    if len(skewed) == len(online) > 1 and max(offsets) - min(offsets) < MAX_SKEW_S:
        first = next(iter(skewed.values()))
        cause = f"it is {_describe_skew(-first.clock_ahead_s)} those of all {len(skewed)} devices"
        yield _clock_fault("server", "clock", "is wrong", cause, first)
        return
    for id_, known in skewed.items():
        cause = f"it is {_describe_skew(known.clock_ahead_s)} the server's, and so are its logs"
        yield _clock_fault("proplet", id_, "has a wrong clock", cause, known)


def _clock_fault(kind: str, subject: str, text: str, cause: str, known: KnownProplet) -> Fault:
    fix = f"On {'the server' if kind == 'server' else 'that device'}, {_SET_CLOCK}"
    grace_s = SKEW_GRACE_S + known.idle_period_s
    code = ProblemCode.CLOCK_SKEW
    return Fault(code, kind, subject, text, fix, cause, known.clock_since, grace_s)


def _describe_skew(ahead_s: float) -> str:
    unit, unit_s = next(unit for unit in _UNITS if abs(ahead_s) >= 2 * unit[1])
    return f"{abs(ahead_s) / unit_s:,.0f} {unit} {'ahead of' if ahead_s > 0 else 'behind'}"
