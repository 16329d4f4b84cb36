"""The progress of a project's approval across the devices that it was sent to."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from roost.client.requests.task_placement import format_names
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.projects import ProjectState
from roost.protocol.task.runtimes import PROJECTS

_READY: Final = "ready"
_OFFLINE: Final = "offline"
_SENDING: Final = "receiving"
_INSTALLING: Final = "installing"
_PENDING: Final = "awaiting the owner's approval"
_BLOCKED: Final = "blocked until the owner fixes programs.toml"
_OPEN: Final = (_READY, _OFFLINE, _SENDING, _INSTALLING, _PENDING)


@dataclass
class ApprovalProgress:
    """The state of one delivery.

    Attributes:
        digest: The project's digest.
        devices: The latest presence of each selected device.
        needed: The number of devices that must be ready.
        required: The devices that must be ready in any case, such as a test device.
        spare: The devices that do not count towards `needed`.
        failures: The reason for each device whose delivery task failed.
        delays: The manager's reason for each device whose delivery task is waiting.
    """

    digest: str
    devices: dict[str, Presence]
    needed: int
    required: Collection[str] = ()
    spare: Collection[str] = ()
    failures: dict[str, str] = field(default_factory=dict)
    delays: dict[str, str | None] = field(default_factory=dict)
    _earlier: set[tuple[str, str | None]] = field(default_factory=set)
    _received: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        """Remember earlier deliveries, whose outcome this one replaces."""
        for name, device in self.devices.items():
            self._earlier |= {(name, status.delivery) for status in device.projects or ()}

    def update(self, device: Presence) -> None:
        """Record a device's new presence."""
        if device.proplet_id in self.devices:
            self.devices[device.proplet_id] = device
            if any(status.digest == self.digest for status in device.projects or ()):
                self._received.add(device.proplet_id)

    @property
    def ready(self) -> list[str]:
        """The devices that can run the project now."""
        return self._with_state(_READY)

    @property
    def has_enough(self) -> bool:
        """Whether enough devices are ready."""
        return self._suffice(self.ready)

    @property
    def is_possible(self) -> bool:
        """Whether enough devices can still become ready."""
        return self._suffice(self._with_state(*_OPEN))

    @property
    def is_settled(self) -> bool:
        """Whether no device is about to become ready without its owner's help."""
        return not self._with_state(_SENDING, _INSTALLING)

    @property
    def awaits_owner(self) -> bool:
        """Whether an owner has yet to decide."""
        return bool(self._with_state(_PENDING))

    def describe(self) -> str:
        """Count the ready devices, and list the others by state."""
        states = sorted({self._state(name) for name in self.devices} - {_READY})
        others = "".join(f"; {format_names(self._with_state(state))}: {state}" for state in states)
        if delay := next(filter(None, map(self.delays.get, self._with_state(_SENDING))), None):
            others += f"; a delivery is waiting: {delay}"
        return f"{len(set(self.ready) - set(self.spare))} of {self.needed} devices ready{others}"

    def _suffice(self, names: list[str]) -> bool:
        return len(set(names) - set(self.spare)) >= self.needed and set(self.required) <= set(names)

    def _with_state(self, *states: str) -> list[str]:
        return [name for name in self.devices if self._state(name) in states]

    def _state(self, name: str) -> str:
        device = self.devices[name]
        if PROJECTS not in device.runtimes:
            return (
                "cannot receive projects (a phone, or an older Roost: upgrade it with "
                "`roost proplet update`)"
            )
        status = next((item for item in device.projects or () if item.digest == self.digest), None)
        if name in self.failures:
            return f"delivery failed: {self.failures[name]}"
        if device.status is not PresenceStatus.ONLINE:
            return _OFFLINE
        if status is None:
            return "displaced by newer requests" if name in self._received else _SENDING
        if (name, status.delivery) in self._earlier:
            return _SENDING
        states: dict[str, str] = {
            ProjectState.READY: _READY if self.digest in device.programs else _BLOCKED,
            ProjectState.INSTALLING: _INSTALLING,
            ProjectState.FAILED: f"installation failed: {status.message}",
            ProjectState.REJECTED: "rejected by the owner",
        }
        return states.get(status.state, _PENDING)
