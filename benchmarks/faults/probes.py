"""The injected faults, with each round's expected outcome."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from roost.proplet.adapters.startup_delay import AFTER_CONNECT_S
from roost.protocol.round.messages import RoundStatus

from benchmarks.faults.desk import Client
from benchmarks.faults.fleet import BROKER, Fleet

PROPLETS = tuple(f"proplet-{n}" for n in range(1, 5))
VICTIM = PROPLETS[-1]
COMPLETED = RoundStatus.COMPLETED.value
GUEST_S = 1.0
#: The delay before `roost up` restarts a previously healthy process.
RESTART_S = 0.1
TIMEOUT_S = 10.0
LIMIT_S = 3.0
#: The tolerance within which a round counts as not delayed.
TOLERANCE_S = 0.25

Action = Callable[[Fleet, Client], None]


def no_op(_fleet: Fleet, _desk: Client) -> None:
    """Leave everything as it is."""


def kill(name: str) -> Action:
    """Return an action that kills a process and its workers, if it is running."""

    def inject(fleet: Fleet, _desk: Client) -> None:
        if fleet.runs(name):
            fleet.kill(name)

    return inject


def kill_guest(fleet: Fleet, _desk: Client) -> None:
    """Kill the process of the victim's guest, and nothing else."""
    fleet.kill_guest(VICTIM)


def restart(name: str) -> Action:
    """Return an action that kills a process and restarts it as `roost up` does."""

    def inject(fleet: Fleet, _desk: Client) -> None:
        fleet.kill(name)
        time.sleep(RESTART_S)
        fleet.start(name)

    return inject


def restart_victim(fleet: Fleet, desk: Client) -> None:
    """Restart the victim if necessary, and wait until it is online."""
    if not fleet.runs(VICTIM):
        fleet.start(VICTIM)
    desk.await_online(VICTIM)


@dataclass(frozen=True)
class Probe:
    """One fault.

    Attributes:
        name: The description in the results table.
        k: The quorum, out of four updates.
        expected: The expected outcome: `completed`, or a failure reason.
        updates: The expected number of updates.
        max_delay_s: The maximum acceptable delay, in seconds.
        why: The justification of that delay.
        next_delay_s: The expected delay of the following fault-free round, in seconds.
        inject: The action that injects the fault while the guests run.
        recover: The action that recovers after each round.
        guest: Hyperparameters that instruct the guest.
        policy: Extra fields of the start request.
    """

    name: str
    k: int
    expected: str = COMPLETED
    updates: int = 4
    max_delay_s: float = TOLERANCE_S
    why: str = "no delay"
    next_delay_s: float = 0.0
    inject: Action = no_op
    recover: Action = no_op
    guest: Mapping[str, str] = field(default_factory=dict)
    policy: Mapping[str, Any] = field(default_factory=dict)


_STARTS = f"{RESTART_S:g} s restart delay plus startup"
PROBES = (
    Probe("guest traps, k = 3", 3, updates=3, guest={"dies": VICTIM}),
    Probe("guest killed with kill -9, k = 3", 3, updates=3, inject=kill_guest),
    Probe(
        "guest traps, k = 4",
        4,
        "quorum_unreachable",
        3,
        max_delay_s=2.0,
        why="grace period for an update in flight",
        guest={"dies": VICTIM},
    ),
    Probe("guest hangs, k = 3", 3, updates=3, guest={"hangs": VICTIM}),
    Probe(
        f"guest hangs, k = 4, guest_s = {LIMIT_S:g}",
        4,
        "quorum_unreachable",
        3,
        max_delay_s=LIMIT_S - GUEST_S + 2.0 + TOLERANCE_S,
        why="guest_s plus a 2 s grace period",
        guest={"hangs": VICTIM},
        policy={"guest_s": LIMIT_S},
    ),
    Probe(
        f"guest hangs, k = 4, timeout_s = {TIMEOUT_S:g}",
        4,
        "timed_out",
        3,
        max_delay_s=TIMEOUT_S - GUEST_S,
        why="timeout_s",
        guest={"hangs": VICTIM},
        policy={"timeout_s": TIMEOUT_S},
    ),
    Probe(
        "proplet killed permanently, k = 3",
        3,
        updates=3,
        next_delay_s=AFTER_CONNECT_S,
        inject=kill(VICTIM),
    ),
    Probe(
        f"proplet killed permanently, k = 4, timeout_s = {TIMEOUT_S:g}",
        4,
        "timed_out",
        3,
        max_delay_s=TIMEOUT_S - GUEST_S,
        why="timeout_s, since it may reconnect",
        next_delay_s=AFTER_CONNECT_S,
        inject=kill(VICTIM),
        recover=restart_victim,
        policy={"timeout_s": TIMEOUT_S},
    ),
    Probe(
        "proplet killed and restarted, k = 4",
        4,
        max_delay_s=3.0,
        why=f"{_STARTS}, and rerunning the guest",
        inject=restart(VICTIM),
        recover=restart_victim,
    ),
    *(
        Probe(
            f"{name.replace('-', ' ')} killed and restarted, k = 4",
            4,
            max_delay_s=2.0,
            why=_STARTS,
            inject=restart(name),
        )
        for name in ("coordinator", "manager", "model-server")
    ),
    Probe(
        "broker killed and restarted, k = 4",
        4,
        max_delay_s=5.0,
        why="lost updates are re-requested within 4 s",
        inject=restart(BROKER),
    ),
)
