"""The ways in which a server or a broker is lost, and how it returns."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from .machines import Machine
from .site import Site
from .training import Training


@dataclass(frozen=True)
class Fault:
    """A failure of a whole machine."""

    name: str
    inject: Callable[[Machine], None]
    repair: Callable[[Site, Machine], None]


def _restart(site: Site, machine: Machine) -> None:
    if machine in site.servers:
        site.start_server(machine)
    else:
        site.start_broker(machine)


KILL = Fault("kill", Machine.kill, _restart)
FREEZE = Fault("freeze", Machine.freeze, lambda _, machine: machine.thaw())
PARTITION = Fault(
    "partition", lambda machine: machine.host.cut_off(), lambda _, machine: machine.host.reconnect()
)
FAULTS = (KILL, FREEZE, PARTITION)


@dataclass(frozen=True)
class Takeover:
    """The seconds from a fault until the standby holds every lease, and until the round ends."""

    leases_s: float
    round_s: float


def lose_leader(site: Site, training: Training, fault: Fault) -> Takeover:
    """Start a round, inject a fault into the active server in mid-round, and await the end."""
    leader = site.leader()
    with training.held_in_mid_round(start=1) as round_id:
        began = time.monotonic()
        fault.inject(leader)
    site.await_leader(site.other(leader))
    leases_s = time.monotonic() - began
    training.await_round(round_id)
    return Takeover(leases_s, time.monotonic() - began)
