"""A wrapper that makes a core store, publish and alert about the faults in its state."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from roost.chassis.core import (
    Connected,
    Core,
    Decision,
    Disconnected,
    StateView,
    TimerFired,
    disk_only_kinds,
    dormancy_predicates,
    migrations_of,
)
from roost.chassis.effects import ClearTimer, Effect, Publish, SetTimer
from roost.chassis.pending_changes import Kind, TypedChanges
from roost.chassis.problems.records import MAX_INTERVAL_S, OPEN_PROBLEMS, Fault, OpenProblems
from roost.chassis.problems.tracker import AlertLine, CheckTimes, track
from roost.wire.problems import Problem
from roost.wire.topic import Topic

TIMER: Final = "open problems"
MIN_INTERVAL_S: Final = 5.0
_ENTITIES_PER_S: Final = 1000
"""The rate of scanning, which lengthens the interval between checks at a large site."""
_CONNECTED_AT: Final[Kind[float]] = Kind("problems_connected_at")


@dataclass(frozen=True)
class ProblemSource:
    """A service's definition of its problems.

    Attributes:
        topic: The retained topic of its list.
        find_faults: Returns the faults in the state, at a time on the service's clock. It is pure.
        scanned_kinds: The kinds of entities that `find_faults` iterates over.
        make_alert: Builds the service's effect that sends an alert.
        alert_after_s: How long a problem lasts before its alert; None disables alerts.
        explain_end: Returns why a problem has ended, or None if its subject has simply recovered.
    """

    topic: Topic
    find_faults: Callable[[TypedChanges, float], Iterable[Fault]]
    scanned_kinds: tuple[str, ...]
    make_alert: Callable[[AlertLine], Effect]
    alert_after_s: float | None
    explain_end: Callable[[TypedChanges, Problem], str | None] = lambda _state, _problem: None


class ProblemReportingCore:
    """A core that also checks for problems periodically while it is connected.

    The wrapped core must list `OPEN_PROBLEMS` among its kinds, so that every tool can read its
    store. The list is not journaled, because a broker with an older ACL denies it.
    """

    def __init__(self, core: Core, source: ProblemSource) -> None:
        self._core, self._source = core, source
        self.kinds, self.effects = core.kinds, core.effects
        self.volatile = core.volatile | {_CONNECTED_AT}
        self.cold, self.dormant = disk_only_kinds(core), dormancy_predicates(core)
        self.migrations = migrations_of(core)

    def handle(self, event: Any, view: StateView) -> Decision:
        """Return the state changes and effects that result from one event."""
        if isinstance(event, TimerFired) and event.key == TIMER:
            return self._check(view, event.at)
        decision = self._core.handle(event, view)
        if isinstance(event, Disconnected):
            return Decision(decision.puts, (*decision.effects, ClearTimer(TIMER)))
        if not isinstance(event, Connected):
            return decision
        stored = view.get(OPEN_PROBLEMS, "") or OpenProblems()
        effects = (*decision.effects, self._publish(stored), self._next_check(view, event.at))
        return Decision({**decision.puts, (_CONNECTED_AT, ""): event.at}, effects)

    def _check(self, view: StateView, at: float) -> Decision:
        changes, source = TypedChanges(view), self._source
        before = changes.get(OPEN_PROBLEMS, "") or OpenProblems()
        times = CheckTimes(
            at,
            source.alert_after_s,
            changes.clock_steps.wall_time,
            changes.require(_CONNECTED_AT, ""),
        )
        faults = source.find_faults(changes, at)
        after, alerts = track(before, faults, times, partial(source.explain_end, changes))
        if after != before:
            changes.put(OPEN_PROBLEMS, "", after)
        if after.message() != before.message():
            changes.emit(self._publish(after))
        changes.emit(*map(source.make_alert, alerts), self._next_check(view, at))
        return changes.decision()

    def _publish(self, problems: OpenProblems) -> Publish:
        payload = problems.message().encode()
        return Publish(self._source.topic.template, payload, retain=True, durable=False)

    def _next_check(self, view: StateView, at: float) -> SetTimer:
        entities = sum(len(view.all(kind)) for kind in self._source.scanned_kinds)
        interval_s = min(max(entities / _ENTITIES_PER_S, MIN_INTERVAL_S), MAX_INTERVAL_S)
        return SetTimer(TIMER, at + interval_s, durable=False)
