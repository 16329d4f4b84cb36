"""Devices and rounds as typed values, put together from all that is retained about each."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from roost.protocol.round.messages import RoundComplete, RoundState, RoundStatus
from roost.protocol.task.budgets import Budget
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.versions import version_of

_FEELS: Final = (
    "load", "memory_free_mb", "trouble", "battery", "on_power", "thermal", "readiness",
)  # fmt: skip
_HAS: Final = ("cpus", "memory_mb", "arch")
_KNOWN: Final = ("since", "why", "away_since")


@dataclass(frozen=True)
class Proplet:
    """A device that has connected at least once, online or not.

    Attributes:
        name: its id.
        status: `online`, `offline` or `asleep`.
        drain: `draining` or `drained` if it takes no new tasks, else None.
        protocol: the version of the task protocol that it speaks.
        mounts: its data folders, by name.
        guarded: those of them that only chosen programs may read.
        runtimes: the kinds of programs that it runs.
        programs: the commands of its own that tasks may run.
        running: how many tasks run on it.
        load: one-minute load average; None while it is offline, as all that it feels.
        memory_free_mb: free memory.
        trouble: what keeps it from working, in words, or None.
        cpus: number of processor cores.
        arch: processor architecture.
        labels: what its owner says about it.
        release: the version of Roost that it runs; None before 0.2.
        tasks: the ids of the tasks that run on it.
        memory_mb: all its memory.
        battery: percent.
        on_power: whether it charges.
        thermal: how warm it is.
        readiness: how willing it is.
        since: when `status` began, such as 2026-01-06T02:00:00+00:00; None: nobody knows.
        why: why it is away; once it is back, why it was.
        away_since: once it is back: when it had gone.
        last_trouble: the last trouble that it told of, also while it is away, until it is well.
        trouble_since: when it told of that first.
        drained_since: since when it takes no new tasks; None: it takes them, or nobody knows.
        rivals_at: when two devices were last seen to use this name, if that was within an hour.
        budgets: the privacy budgets of its mounts, with what is spent; none while it is away.
    """

    name: str
    status: PresenceStatus
    drain: str | None
    protocol: int
    mounts: tuple[str, ...]
    guarded: tuple[str, ...]
    runtimes: tuple[str, ...]
    programs: tuple[str, ...]
    running: int
    load: float | None
    memory_free_mb: int | None
    trouble: str | None
    cpus: int | None
    arch: str | None
    labels: Mapping[str, str]
    release: str | None = None
    tasks: tuple[str, ...] = ()
    memory_mb: int | None = None
    battery: float | None = None
    on_power: bool | None = None
    thermal: str | None = None
    readiness: str | None = None
    since: str | None = None
    why: str | None = None
    away_since: str | None = None
    last_trouble: str | None = None
    trouble_since: str | None = None
    drained_since: str | None = None
    rivals_at: str | None = None
    budgets: Mapping[str, Budget] = field(default_factory=dict)

    @property
    def online(self) -> bool:
        """Whether it is connected now."""
        return self.status is PresenceStatus.ONLINE


def proplet_fields(
    presence: Presence, telemetry: Telemetry | None, state: PropletState | None = None
) -> dict[str, Any]:
    """Put together what a proplet says of itself, and its manager of it.

    Old telemetry says nothing of now, nor does a manager that has not heard of a change.
    """
    known = state if state is not None and state.status is presence.status else None
    now = telemetry if presence.status is PresenceStatus.ONLINE else None
    has = presence.resources
    return {
        "name": presence.proplet_id,
        "status": presence.status,
        "drain": presence.drain,
        "protocol": version_of(presence.protocols),
        "mounts": presence.mounts,
        "guarded": presence.guarded,
        "runtimes": presence.runtimes,
        "programs": presence.programs,
        "running": len(presence.running),
        **{name: getattr(now, name, None) for name in _FEELS},
        **{name: getattr(has, name, None) for name in _HAS},
        "labels": presence.labels,
        "release": presence.release,
        "tasks": tuple(each.task_id for each in presence.running),
        **{name: getattr(known, name, None) for name in _KNOWN},
        "last_trouble": None if state is None else state.trouble,
        "trouble_since": None if state is None else state.trouble_since,
        "drained_since": None if state is None else state.drained_since,
        "rivals_at": None if state is None else state.rivals_at,
    }


def budgets_of(presence: Presence | None) -> Mapping[str, Budget]:
    """Return the privacy budgets of a device's mounts, by their names."""
    return {} if presence is None else presence.budgets


@dataclass(frozen=True)
class Round:
    """A round that the broker still knows of: its last state, its outcome, or both.

    Attributes:
        round_id: its id.
        state: the last state, or None if only the outcome is kept.
        outcome: how it ended; None while it runs.
    """

    round_id: str
    state: RoundState | None = None
    outcome: RoundComplete | None = None

    @property
    def status(self) -> RoundStatus:
        """Where it stands; the outcome is the last word."""
        if self.outcome is not None:
            return self.outcome.outcome
        assert self.state is not None
        return self.state.state

    @property
    def updates(self) -> int:
        """How many updates count."""
        said = self.outcome or self.state
        assert said is not None
        return said.updates

    @property
    def fields(self) -> dict[str, Any]:
        """All that is known of it, named as on the wire: the outcome is the last word."""
        state = {} if self.state is None else vars(self.state)
        end = {} if self.outcome is None else {**vars(self.outcome), "time_left_s": None}
        base = end.get("base_model") or state.get("model_uri") or None
        return {**state, **end, "state": self.status, "model_uri": base}
