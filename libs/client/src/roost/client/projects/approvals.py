"""The progress of a project's approval across the devices that it was sent to."""

from collections.abc import Collection
from dataclasses import dataclass, field

from roost.protocol.round.planning.approvals import (
    READY,
    RECEIVING,
    UNSUPPORTED,
    Approval,
    ApprovalQuorum,
    assess_approval,
)
from roost.protocol.task.presence import Presence, PresenceStatus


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
    _earlier: dict[str, set[str | None]] = field(default_factory=dict)
    _received: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        """Remember earlier deliveries, whose outcome this one replaces."""
        for name, device in self.devices.items():
            self._earlier[name] = {status.delivery for status in device.projects or ()}

    def update(self, device: Presence) -> None:
        """Record a device's new presence."""
        if device.proplet_id in self.devices:
            self.devices[device.proplet_id] = device
            if any(status.digest == self.digest for status in device.projects or ()):
                self._received.add(device.proplet_id)

    @property
    def ready(self) -> list[str]:
        """The devices that can run the project now."""
        return [name for name, state in self.states.items() if state == READY]

    @property
    def quorum(self) -> ApprovalQuorum:
        """The devices that must be ready."""
        return ApprovalQuorum(self.devices.keys() - self.spare, self.needed, self.required)

    def describe(self) -> str:
        """Count the ready devices, and list the others by state."""
        states = self.states
        delays = (self.delays.get(name) for name, state in states.items() if state == RECEIVING)
        delay = next(filter(None, delays), None)
        text = self.quorum.describe(states)
        return f"{text}; a delivery is waiting: {delay}" if delay else text

    @property
    def states(self) -> dict[str, Approval]:
        """The progress of each device."""
        return {name: self._state(name, device) for name, device in self.devices.items()}

    def _state(self, name: str, device: Presence) -> Approval:
        """Add what only the sender knows about the delivery to the device's own report."""
        is_offline = device.status is not PresenceStatus.ONLINE
        state = assess_approval(device, self.digest, self._earlier[name], is_offline=is_offline)
        if name in self.failures and state != UNSUPPORTED:
            return Approval("undelivered", f"delivery failed: {self.failures[name]}")
        is_listed = any(status.digest == self.digest for status in device.projects or ())
        if state == RECEIVING and name in self._received and not is_listed:
            return Approval("undelivered", "displaced by newer requests")
        return state
