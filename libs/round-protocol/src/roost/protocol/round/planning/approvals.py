"""The rules for owners' approvals, for clients and the coordinator (EXP-061)."""

from collections.abc import Collection, Container, Iterable, Mapping
from typing import Final, NamedTuple, Protocol

from roost.protocol.round.preparation import PreparationError, PreparationTimeoutError
from roost.protocol.task.projects import ProjectState, ProjectStatus
from roost.protocol.task.runtimes import PROJECTS
from roost.wire.name_lists import abbreviate_names

SETTLE_S: Final = 30.0
"""How long to wait for devices that are still installing, once enough others are ready."""
ACTIVE_CODES: Final = frozenset({"receiving", "installing"})
"""The states of a device that becomes ready without its owner's help."""
ABSENT_CODES: Final = frozenset({"pending", "offline"})
"""The states of a device that waits for its owner."""
FAULT_CODES: Final = frozenset({"failed", "undelivered", "blocked"})
"""The states of a device whose owner has to fix something."""
_MAX_STATES_SHOWN: Final = 8


class Approval(NamedTuple):
    """A device's progress: its code, as in `Waiting.devices`, and an explanation."""

    code: str
    text: str


READY: Final = Approval("ready", "ready")
OFFLINE: Final = Approval("offline", "offline")
RECEIVING: Final = Approval("receiving", "receiving")
PENDING: Final = Approval("pending", "awaiting the owner's approval")
REJECTED: Final = Approval("rejected", "rejected by the owner")
WITHDRAWN: Final = Approval("withdrawn", "the owner withdrew the approval")
UNSUPPORTED: Final = Approval(
    "unsupported",
    "cannot receive projects (a phone, or an older Roost: upgrade it with `roost device update`)",
)


class ProjectHost(Protocol):
    """The parts of a device's presence that show what it has done with projects."""

    @property
    def runtimes(self) -> Collection[str]:
        """The runtimes that it supports."""

    @property
    def programs(self) -> Collection[str]:
        """The names of the programs and the digests of the projects that it may run."""

    @property
    def projects(self) -> Iterable[ProjectStatus] | None:
        """The projects that it has received."""


def assess_approval(
    device: ProjectHost, digest: str, superseded: Container[str | None], *, is_offline: bool
) -> Approval:
    """Return a device's progress with the project that has this digest.

    The outcome of a delivery task in `superseded` no longer counts, since a new one replaces it.
    """
    if PROJECTS not in device.runtimes:
        return UNSUPPORTED
    if is_offline:
        return OFFLINE
    status = next((item for item in device.projects or () if item.digest == digest), None)
    if status is None or status.delivery in superseded:
        return RECEIVING
    blocked = Approval("blocked", "blocked until the owner fixes programs.toml")
    states: dict[str, Approval] = {
        ProjectState.READY: READY if digest in device.programs else blocked,
        ProjectState.INSTALLING: Approval("installing", "installing"),
        ProjectState.FAILED: Approval("failed", f"installation failed: {status.message}"),
        ProjectState.REJECTED: WITHDRAWN if status.withdrawn else REJECTED,
    }
    return states.get(status.state, PENDING)


class ApprovalQuorum(NamedTuple):
    """The devices that must be ready before a request starts.

    Attributes:
        trainers: The devices that count towards `needed`.
        needed: The number of trainers that must be ready.
        required: The devices that must be ready in any case, such as a test device.
    """

    trainers: Collection[str]
    needed: int
    required: Collection[str] = ()

    def is_met(self, states: Mapping[str, Approval], assuming: Collection[str] = ()) -> bool:
        """Return whether enough devices are ready, counting those with a code in `assuming`."""
        usable = {name for name, state in states.items() if state.code in (READY.code, *assuming)}
        has_enough = len(usable.intersection(self.trainers)) >= self.needed
        return has_enough and usable.issuperset(self.required)

    def require_possible(
        self, states: Mapping[str, Approval], summary: str, *, awaits_fixes: bool = False
    ) -> None:
        """Raise `PreparationError` if too few devices can become ready; see `is_wait_over`."""
        if not self.is_met(
            states, {*ACTIVE_CODES, *ABSENT_CODES, *(FAULT_CODES if awaits_fixes else ())}
        ):
            raise PreparationError(f"too few devices can run {summary}")

    def is_wait_over(
        self,
        states: Mapping[str, Approval],
        summary: str,
        *,
        waited_s: float,
        met_s: float,
        timeout_s: float,
        awaits_fixes: bool = False,
    ) -> bool:
        """Return whether the request can start with the devices that are ready.

        Args:
            states: The progress of each device.
            summary: What is awaited and that progress, for errors.
            waited_s: The time since the owners were asked.
            met_s: For how long enough devices have been ready, if they are.
            timeout_s: How long to wait for enough devices.
            awaits_fixes: Whether a device with a fault may still become ready.

        Raises:
            PreparationError: If too few devices can become ready.
            PreparationTimeoutError: If too few are ready after `timeout_s`.
        """
        self.require_possible(states, summary, awaits_fixes=awaits_fixes)
        if self.is_met(states):
            return met_s >= SETTLE_S or all(s.code not in ACTIVE_CODES for s in states.values())
        if waited_s > timeout_s:
            raise PreparationTimeoutError(
                f"timed out after {timeout_s:g} s: {summary}. The devices retain the request and "
                "its approvals; repeat it, with a longer --approval-timeout if needed"
            )
        return False

    def describe(self, states: Mapping[str, Approval]) -> str:
        """Count the ready trainers, and list the other devices by state."""
        by_text: dict[str, list[str]] = {}
        for name, state in states.items():
            by_text.setdefault(state.text, []).append(name)
        ready = set(by_text.pop(READY.text, ())).intersection(self.trainers)
        return f"{len(ready)} of {self.needed} devices ready" + "".join(
            f"; {abbreviate_names(names)}: {text}"
            for text, names in sorted(by_text.items())[:_MAX_STATES_SHOWN]
        )


def describe_late_devices(names: str) -> str:
    """Explain that training starts without the listed devices, which are not ready."""
    return (
        f"starting without {names}; with --at-least (`at_least`), devices join an experiment when "
        "they become ready"
    )
