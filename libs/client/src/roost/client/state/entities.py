"""Typed views of devices and rounds, assembled from their retained messages."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from roost.protocol.round.messages import RoundComplete, RoundState, RoundStatus
from roost.protocol.round.notices import Notice
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.protocol_versions import version_of
from roost.wire.transfers import TransferProgress

_TELEMETRY_FIELDS: Final = (
    "load", "memory_free_mb", "trouble", "battery", "on_power", "thermal", "readiness",
)  # fmt: skip
_RESOURCE_FIELDS: Final = ("cpus", "memory_mb", "arch")
_STATE_FIELDS: Final = ("since", "why", "away_since")


@dataclass(frozen=True)
class Proplet:
    """A device that has connected at least once, whether or not it is online now.

    Attributes:
        name: The device's ID.
        status: `online`, `offline` or `asleep`.
        drain: `draining` or `drained` if the device accepts no new tasks, otherwise None.
        protocol: The version of the task protocol that the device uses.
        mounts: The names of its data folders.
        guarded: The datasets that only approved programs may read.
        runtimes: The runtimes that it supports.
        programs: The local commands that tasks may run.
        running: The number of running tasks.
        load: The one-minute load average. Like all telemetry, None unless the device is online.
        memory_free_mb: The free memory.
        trouble: A description of the fault that prevents the device from working, or None.
        cpus: The number of processor cores.
        arch: The processor architecture.
        labels: The labels that selectors match: `owner_labels`, overridden by `operator_labels`.
        release: The Roost version that it runs; None before 0.2.
        tasks: The IDs of the running tasks.
        memory_mb: The total memory.
        battery: The battery charge in percent.
        on_power: Whether the device is on external power.
        thermal: The thermal state.
        readiness: The device's self-reported readiness for work.
        since: When `status` last changed, such as 2026-01-06T02:00:00+00:00; None if unknown.
        why: The reason the device is offline or, after it reconnects, why it was.
        away_since: When the device went offline; set after it reconnects.
        last_trouble: The last reported fault, retained until it clears, even while offline.
        trouble_since: When that fault was first reported.
        drained_since: When it stopped accepting tasks; None if it accepts them, or if unknown.
        rivals_at: When two devices were last seen using this name, if within the past hour.
        budgets: Each dataset's privacy budget and the amount spent; empty while offline.
        device_model: The hardware model, or None if the platform does not report it.
        os: The operating system, with its version if known.
        owner_labels: The labels that its owner set on the device.
        operator_labels: The labels that were set on the server, with `Roost.label_proplet`.
        limitations: The consequence and fix of each feature that its machine lacks: `sandbox`,
            `overlays` or `file_modes`. Empty before 0.5.0. The proplets of `compose.yaml` have no
            sandbox, but do not list it.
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
    device_model: str | None = None
    os: str | None = None
    owner_labels: Mapping[str, str] = field(default_factory=dict)
    operator_labels: Mapping[str, str] = field(default_factory=dict)
    limitations: Mapping[str, str] = field(default_factory=dict)

    @property
    def online(self) -> bool:
        """Whether the device is currently connected."""
        return self.status is PresenceStatus.ONLINE


def proplet_fields(
    presence: Presence, telemetry: Telemetry | None, state: PropletState | None = None
) -> dict[str, Any]:
    """Merge a proplet's presence and telemetry with the manager's record of it.

    Stale data is ignored: telemetry unless the device is online, and the manager's status details
    if the manager has not yet seen the latest status change.
    """
    current_state = state if state is not None and state.status is presence.status else None
    current_telemetry = telemetry if presence.status is PresenceStatus.ONLINE else None
    resources = presence.resources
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
        **{name: getattr(current_telemetry, name, None) for name in _TELEMETRY_FIELDS},
        **{name: getattr(resources, name, None) for name in _RESOURCE_FIELDS},
        "labels": presence.labels,
        "release": presence.release,
        "device_model": presence.device_model,
        "os": presence.os,
        "limitations": {} if presence.machine is None else presence.machine.limitations,
        "tasks": tuple(task.task_id for task in presence.running),
        **{name: getattr(current_state, name, None) for name in _STATE_FIELDS},
        "last_trouble": None if state is None else state.trouble,
        "trouble_since": None if state is None else state.trouble_since,
        "drained_since": None if state is None else state.drained_since,
        "rivals_at": None if state is None else state.rivals_at,
    }


def device_budgets(presence: Presence | None) -> Mapping[str, Budget]:
    """Return a device's privacy budgets by mount name."""
    return {} if presence is None else presence.budgets


@dataclass(frozen=True)
class Round:
    """A round that the broker still retains: its last state, its outcome, or both.

    Attributes:
        round_id: The round's ID.
        state: The last state, or None if only the outcome is retained.
        outcome: The outcome, or None while the round is running.
    """

    round_id: str
    state: RoundState | None = None
    outcome: RoundComplete | None = None

    @property
    def status(self) -> RoundStatus:
        """The round's status. The outcome takes precedence over the last state."""
        if self.outcome is not None:
            return self.outcome.outcome
        assert self.state is not None
        return self.state.state

    @property
    def updates(self) -> int:
        """The number of accepted updates."""
        latest = self.outcome or self.state
        assert latest is not None
        return latest.updates

    @property
    def transfers(self) -> Mapping[str, TransferProgress]:
        """The long downloads and uploads in progress, by participant."""
        return {} if self.outcome or self.state is None else self.state.transfers or {}

    @property
    def notices(self) -> tuple[Notice, ...]:
        """The round's notes and warnings. Only its state has those that followed the outcome."""
        latest = self.state if self.state and self.state.state.final else self.outcome or self.state
        return latest.notices if latest else ()

    @property
    def fields(self) -> dict[str, Any]:
        """The round's state and outcome merged under protocol field names; the outcome wins."""
        state = {} if self.state is None else vars(self.state)
        end = {} if self.outcome is None else {**vars(self.outcome), "time_left_s": None}
        base = end.get("base_model") or state.get("model_uri") or None
        refusal = end.get("last_refusal") or state.get("last_refusal")
        end["notices"] = self.notices
        return {**state, **end, "state": self.status, "model_uri": base, "last_refusal": refusal}
