"""The servers that do not respond while the manager, which would report them, does not either."""

import time
from collections.abc import Iterator
from typing import Final

from roost.chassis.clock import Clock
from roost.chassis.heartbeats import HeartbeatWatcher
from roost.chassis.problems.records import Fault, OpenProblems
from roost.chassis.problems.tracker import CheckTimes, track
from roost.protocol.task.topics import MANAGER
from roost.wire.problems import Problem

_FIX: Final = "Run `roost doctor` on its machine"


class SilentServers:
    """A check of the heartbeats, for display only: the dashboard publishes and alerts nothing."""

    def __init__(self, heartbeats: HeartbeatWatcher, clock: Clock) -> None:
        """Check `heartbeats`, whose service's clock is `clock`."""
        self._heartbeats, self._clock = heartbeats, clock
        self._open = OpenProblems()

    def check(self) -> tuple[Problem, ...]:
        """Return a `server_down` problem for each silent server; none while the manager runs."""
        at = self._clock()
        lead_s = time.time() - at
        times = CheckTimes(at, None, lambda moment: moment + lead_s)
        self._open, _ = track(self._open, self._find_faults(at), times)
        return self._open.message().problems

    def _find_faults(self, at: float) -> Iterator[Fault]:
        faults = {fault.subject: fault for fault in self._heartbeats.find_silent_servers(at, _FIX)}
        if MANAGER in faults and not faults[MANAGER].is_unproven:
            listed = self._heartbeats.last_heartbeat(MANAGER).site_services
            names = faults if listed is None else (MANAGER, *listed)
            yield from (faults[name] for name in names if name in faults)
