"""Messages in which a proplet describes itself: its presence and its device's telemetry."""

import re
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Annotated, Final

from pydantic import Field, StringConstraints
from roost.protocol.task.consent import MAX_CONSENTS, ConsentStatus
from roost.protocol.task.field_types import Attempt, ShortText
from roost.protocol.task.input_faults import MAX_INPUT_FAULTS, InputFault
from roost.protocol.task.owner_policy import ANY_PROGRAM, MountPolicy
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.projects import ProjectStatus, project_digest
from roost.protocol.task.protocol_versions import TRANSFER
from roost.protocol.task.runtimes import (
    CONSENTS,
    HEALTH,
    INT32_SUMS,
    PROGRAM_SCHEME,
    SERVICES,
    SHARES,
    SUMS,
)
from roost.protocol.task.services.health import Health
from roost.wire.ids import DerivedId, Id, Sha256
from roost.wire.message import MAX_SAFE_INT, Count, Message, MessagePart
from roost.wire.transfers import MAX_REPORTED_TRANSFERS, TransferProgress

CLEANUP_PROPERTY: Final = ("cleared-by", "broker-clean")
"""The user property of a deletion that only empties the broker, and so removes no proplet."""


class PresenceStatus(StrEnum):
    """Whether a proplet can take tasks."""

    ONLINE = "online"
    OFFLINE = "offline"
    ASLEEP = "asleep"


class ImageSource(StrEnum):
    """The source from which a proplet downloads OCI images."""

    REGISTRY = "registry"
    BROKER = "broker"


IMAGE_OWNER: Final = "manager"
"""The owner of the blobs from which an ``ImageSource.BROKER`` proplet gets images (IMAGE-020)."""


_ARCHITECTURES: Final = {
    "amd64": "x86_64", "x86_64": "x86_64", "arm64": "aarch64", "aarch64": "aarch64",
}  # fmt: skip


def normalize_arch(name: str) -> str:
    """Return Linux's name for an architecture that Windows or Apple's systems name differently."""
    return _ARCHITECTURES.get(name.lower(), name)


def matches_labels(selector: Mapping[str, str], labels: Mapping[str, str]) -> bool:
    """Return whether `labels` satisfy `selector`, treating `arch` aliases as equal (TASK-156)."""
    return all(
        name in labels and _canonical(name, labels[name]) == _canonical(name, value)
        for name, value in selector.items()
    )


def _canonical(label: str, value: str) -> str:
    return normalize_arch(value) if label == "arch" else value


MAX_DESCRIPTION_CHARS: Final = 128
Description = Annotated[str, StringConstraints(max_length=MAX_DESCRIPTION_CHARS)]


class Resources(MessagePart):
    """The hardware resources of a proplet."""

    cpus: int = Field(ge=1, le=MAX_SAFE_INT)
    memory_mb: int = Field(ge=1, le=MAX_SAFE_INT)
    arch: ShortText
    gpu: bool | None = Field(
        default=None, description="true if the device has a GPU for computation"
    )


class Machine(MessagePart):
    """The features of a proplet's machine that programs depend on."""

    sandbox: bool = Field(description="whether programs run in a sandbox")
    overlays: bool = Field(description="whether the proplet can mount overlay file systems")
    file_modes: bool = Field(description="whether its state folder can hold private files")
    selinux: ShortText | None = Field(
        default=None, description="`enforcing` or `permissive`; absent if SELinux is disabled"
    )
    limitations: dict[Id, ShortText] = Field(
        default_factory=dict,
        max_length=16,
        description="the consequence and the owner's fix, by the name of the missing feature",
    )


class StartedService(MessagePart):
    """The status of the version of a service that a proplet has started, or tried to start."""

    restarts: Count = 0
    health: Health | None = None
    restarting: bool | None = Field(default=None, description="as in `ServiceStatus`")


class RunningTask(MessagePart):
    """A task that a proplet holds."""

    task_id: DerivedId
    attempt: Attempt
    service: bool | None = Field(
        default=None, description="true for a service, which also restarts after a reboot"
    )
    shares: bool | None = Field(
        default=None,
        description="true while it reads a shared stream, in which each message goes to one device",
    )
    started: StartedService | None = Field(
        default=None,
        description="for a service: present once the version of this attempt has replaced the "
        "previous one; absent before 0.5.0",
    )


ANY_READER: Final = "*"
_DIGEST: Final = "sha256:"
_BLOB: Final = re.compile(r"blob:\S*?([0-9a-f]{64})")


def image_reader_id(image: str) -> str | None:
    """Return an image's ID in a proplet's mount access lists, or None if its digest is unknown.

    The access lists are in ``Presence.readers``.
    """
    if (digest := project_digest(image)) is not None:
        return _DIGEST + digest
    if image.startswith(PROGRAM_SCHEME):
        return image
    blob = _BLOB.fullmatch(image)
    return None if blob is None else _DIGEST + blob[1]


_FALSE_VALUES: Final = ("no", "none", "false", "off", "0", "")


class Presence(Message):
    """Retained status and capabilities of a proplet. Its last will sets the status ``offline``."""

    proplet_id: Id
    status: PresenceStatus
    boot_id: Id
    device_boot_id: Id | None = Field(
        default=None, description="changes when the device reboots; absent if not reported"
    )
    stopped: bool = Field(
        default=False, description="with `offline`: true if the proplet shut down cleanly"
    )
    release: ShortText | None = Field(
        default=None, description="Roost version that it runs; absent before 0.2"
    )
    built_in: bool | None = Field(
        default=None, description="true if `roost up` runs it on the server; absent otherwise"
    )
    labels: dict[Id, ShortText] = Field(default_factory=dict, max_length=64)
    resources: Resources | None = None
    device_model: Description | None = Field(
        default=None, description="hardware model; absent if the platform does not report it"
    )
    os: Description | None = Field(
        default=None, description="operating system, with its version if known"
    )
    machine: Machine | None = Field(
        default=None,
        description="result of its probe at startup; absent on phones and before 0.5.0",
    )
    runtimes: tuple[ShortText, ...] = Field(default=(), max_length=32)
    protocols: dict[ShortText, Count] = Field(default_factory=dict, max_length=32)
    image_source: ImageSource = Field(
        default=ImageSource.REGISTRY,
        description="source of oci:// images: the registry, or the broker, to which the manager "
        "copies them",
    )
    mounts: tuple[Id, ...] = Field(default=(), max_length=1024, description="names of its datasets")
    guarded: tuple[Id, ...] = Field(
        default=(),
        max_length=1024,
        description="names of the datasets that have a data access policy",
    )
    sums_of: dict[Id, Count] = Field(
        default_factory=dict,
        max_length=1024,
        description="datasets whose data may leave only in secure sums, with the minimum number of "
        "devices",
    )
    readers: dict[Id, dict[ShortText, Count]] | None = Field(
        default=None,
        description="for each guarded dataset, the images that its owner allows (`sha256:HEX`, "
        "`program:NAME` or `*`), each with the minimum number of devices in its secure sums, or 0 "
        "if it needs none. `default_policies` adds to these. Any other guarded dataset without an "
        "entry has an unknown policy",
    )
    policies: dict[Id, tuple[MountPolicy, ...]] | None = Field(
        default=None,
        description="for each dataset, the owner's entries with settings, partners, numbers or "
        "requesters. A dataset that would take the total above 16 kB has an empty list",
    )
    purposes: dict[Id, dict[Id, Count]] | None = Field(
        default=None,
        max_length=1024,
        description="for each guarded dataset, the purposes that its owner's entries allow, with "
        "their levels. `default_policies` adds to these. Absent before 0.7.0",
    )
    default_terms: tuple[Id, ...] | None = Field(
        default=None, max_length=1024, description="the guarded datasets with the default terms"
    )
    default_policies: tuple[MountPolicy, ...] | None = Field(
        default=None,
        max_length=32,
        description="the default terms, listed once for all their datasets. An entry does not "
        "apply to a dataset that has its purpose in `purposes`",
    )
    trusts_site: bool | None = Field(
        default=None,
        description="true if its owner trusts the site, so that datasets without own terms are "
        "not guarded, and the owner is not asked for consent",
    )
    mount_tags: dict[Id, ShortText] | None = Field(
        default=None,
        max_length=1024,
        description="the text of each dataset's file `.roost-tag`, which names the version of "
        "the data's format",
    )
    budgets: dict[Id, Budget] = Field(
        default_factory=dict,
        max_length=1024,
        description="privacy budget and spending of each dataset that has a budget",
    )
    programs: tuple[Id, ...] = Field(
        default=(),
        max_length=1024,
        description="names of the commands that its owner allowed, run as `program:name` images",
    )
    projects: tuple[ProjectStatus, ...] | None = Field(
        default=None, max_length=1024, description="projects that it has received, with their state"
    )
    consents: tuple[ConsentStatus, ...] | None = Field(
        default=None,
        max_length=MAX_CONSENTS,
        description="requests for its owner's consent to read a dataset, with their state",
    )
    program_memory_mb: dict[Id, Count] | None = Field(
        default=None,
        max_length=1024,
        description="memory limits that its owner set, in MiB, by program. Other programs may use "
        "all of `resources.memory_mb`. Absent if the proplet does not report its limits",
    )
    built_in_images: tuple[Sha256, ...] | None = Field(
        default=None,
        max_length=64,
        description="digests of the only images that a native app can run; absent before 0.3.0",
    )
    max_output_mb: Count | None = Field(
        default=None,
        description="size limit of a task's outputs, in MiB, if its owner or its bridge sets one",
    )
    slots: int | None = Field(
        default=None, ge=1, le=MAX_SAFE_INT, description="maximum number of concurrent tasks"
    )
    running: tuple[RunningTask, ...] = Field(default=(), max_length=10_000)
    serving: tuple[DerivedId, ...] | None = Field(
        default=None,
        max_length=10_000,
        description="tasks whose on-demand outputs have not been read yet",
    )
    draining: bool = Field(default=False, description="whether it has stopped accepting new tasks")

    @property
    def effective_labels(self) -> dict[str, str]:
        """The labels that selectors match against: the owner's labels, plus the CPU's `arch`."""
        detected = {} if self.resources is None else {"arch": self.resources.arch}
        return {**detected, **self.labels}

    def has_labels(self, wanted: Mapping[str, str]) -> bool:
        """Return whether the proplet has all the given labels."""
        return matches_labels(wanted, self.effective_labels)

    @property
    def cores(self) -> int:
        """The number of CPU cores, or 0 if unknown."""
        return 0 if self.resources is None else self.resources.cpus

    @property
    def has_gpu(self) -> bool:
        """Whether the device has a GPU. The owner's `gpu` label overrides detection."""
        if (label := self.labels.get("gpu")) is not None:
            return label.lower() not in _FALSE_VALUES
        return self.resources is not None and bool(self.resources.gpu)

    def has_hardware(self, cores: int | None, *, gpu: bool | None) -> bool:
        """Return whether the device has at least ``cores`` cores, and a GPU if one is required."""
        return self.cores >= (cores or 0) and (not gpu or self.has_gpu)

    def has_mounts(self, wanted: Iterable[str]) -> bool:
        """Return whether the proplet has all the given mounts. Those ending in `?` are optional."""
        return all(name.endswith("?") or name in self.mounts for name in wanted)

    def has_default_terms(self, mount: str) -> bool:
        """Return whether a mount has the default terms, with or without approvals beside them."""
        return mount in (self.default_terms or ())

    def has_own_terms(self, mount: str) -> bool:
        """Return whether the owner has replaced a mount's default terms."""
        return mount in self.guarded and not self.has_default_terms(mount)

    def _defaults_of(self, mount: str) -> tuple[MountPolicy, ...]:
        replaced = (self.purposes or {}).get(mount, {}).keys()
        defaults = (self.default_policies or ()) if self.has_default_terms(mount) else ()
        return tuple(policy for policy in defaults if replaced.isdisjoint(policy.purposes or ()))

    def readers_of(self, mount: str) -> dict[str, int] | None:
        """Return a mount's `readers` with those of the default terms; None if they are unknown."""
        listed = (self.readers or {}).get(mount)
        if not self.has_default_terms(mount):
            return listed
        readers = dict(listed or {})
        for policy in self._defaults_of(mount):
            for image in policy.images:
                readers[image] = max(readers.get(image, 0), policy.sum_of or 0)
        return readers

    def purposes_of(self, mount: str) -> dict[str, int]:
        """Return the level of each purpose that a guarded mount's terms are known to include."""
        defaults = (policy.purposes or {} for policy in self._defaults_of(mount))
        levels = {name: level for purposes in defaults for name, level in purposes.items()}
        return levels | (self.purposes or {}).get(mount, {})

    def allows_purpose(self, mount: str, name: str) -> bool | None:
        """Return whether a mount's terms include a purpose.

        Returns:
            None if that is unknown, because the proplet does not announce the purposes, or
            because its owner's entries admit any guest, whose settings then decide.
        """
        if mount not in self.guarded or name in self.purposes_of(mount):
            return True
        is_unknown = mount not in (self.purposes or ()) and not self.has_default_terms(mount)
        return None if is_unknown or ANY_READER in (self.readers_of(mount) or ()) else False

    def may_read(self, mount: str, image: str) -> bool | None:
        """Return whether the owner's policy lets an image read a mount.

        Args:
            mount: The name of the mount.
            image: A reference such as ``blob:…/DIGEST`` or ``program:NAME``.

        Returns:
            None if that is unknown: the proplet does not announce the policy, as older releases do
            not, or the reference does not contain the guest's digest.
        """
        if mount not in self.guarded:
            return True
        allowed, reader = self.readers_of(mount), image_reader_id(image)
        if allowed is None:
            return None
        if ANY_READER in allowed or reader in allowed:
            return True
        if ANY_PROGRAM in allowed and image.startswith(PROGRAM_SCHEME):
            return True
        is_unknown = reader is None and any(name.startswith(_DIGEST) for name in allowed)
        return None if is_unknown else False

    def choose_image(self, mount: str, images: str) -> str:
        """Return the first of a task's images that the owner may allow, or else the very first."""
        listed = images.split(" ")
        return next((i for i in listed if self.may_read(mount, i) is not False), listed[0])

    def _approvals_for(self, mount: str, purpose: str | None) -> tuple[MountPolicy, ...]:
        """Return the approvals that alone bind a request for a purpose, if any (GUEST-115)."""
        policies = (self.policies or {}).get(mount, ()) if self.has_default_terms(mount) else ()
        return tuple(policy for policy in policies if purpose in (policy.purposes or ()))

    def min_sum_size(self, mount: str, image: str, purpose: str | None = None) -> int:
        """Return the minimum devices in a secure sum for an image to output data from a mount.

        0 means that no secure sum is required. `purpose` is the request's `ROOST_PURPOSE`, if any.
        """
        if approvals := self._approvals_for(mount, purpose):
            return max(policy.sum_of or 0 for policy in approvals)
        allowed = self.readers_of(mount) or {}
        return allowed.get(image_reader_id(image) or "", self.sums_of.get(mount, 0))

    def policies_for(
        self, mount: str, image: str, purpose: str | None = None
    ) -> tuple[MountPolicy, ...]:
        """Return the owner's settings and partners that are known to apply to an image on a mount.

        Args:
            mount: The name of the mount.
            image: A reference such as ``blob:…/DIGEST`` or ``program:NAME``, or ``sha256:DIGEST``.
            purpose: The request's `ROOST_PURPOSE`, or None if it sets none.
        """
        names = {ANY_READER, image_reader_id(image) or image}
        policies = self._approvals_for(mount, purpose) or (
            *self._defaults_of(mount),
            *(self.policies or {}).get(mount, ()),
        )
        return tuple(p for p in policies if p.has_terms and names.intersection(p.images))

    @property
    def supports_on_demand(self) -> bool:
        """Whether the proplet can request the chunks of a blob that the broker does not retain."""
        return TRANSFER in self.protocols

    @property
    def supports_shared_streams(self) -> bool:
        """Whether the proplet can share a stream's messages with other devices running the task."""
        return SHARES in self.runtimes

    @property
    def supports_services(self) -> bool:
        """Whether the proplet can run services, restarting them when they exit."""
        return SERVICES in self.runtimes

    @property
    def supports_secure_sums(self) -> bool:
        """Whether the proplet can contribute to a secure sum."""
        return SUMS in self.runtimes

    @property
    def supports_int32_sums(self) -> bool:
        """Whether the proplet can contribute to a secure sum of type int32."""
        return INT32_SUMS in self.runtimes

    @property
    def supports_health_checks(self) -> bool:
        """Whether the proplet can run health checks on services."""
        return HEALTH in self.runtimes

    @property
    def takes_consent_requests(self) -> bool:
        """Whether the proplet's owner can be asked. One who trusts the site never is."""
        return CONSENTS in self.runtimes and not self.trusts_site

    @property
    def unfinished(self) -> tuple[str, ...]:
        """The ids of tasks that are unfinished or have unread outputs, excluding services."""
        running = (task.task_id for task in self.running if not task.service)
        return tuple(dict.fromkeys((*running, *(self.serving or ()))))

    @property
    def drain(self) -> str | None:
        """``draining`` or ``drained`` for a proplet that takes no new task, else None."""
        return ("draining" if self.unfinished else "drained") if self.draining else None


_PAUSED_STATES: Final = ("standby", "paused")
TELEMETRY_RETENTION_PERIODS: Final = 12
"""Number of reporting periods for which the broker retains a telemetry message."""


class FleetPace(Message):
    """Retained pace of a large fleet's heartbeats."""

    idle_period_s: float = Field(
        default=0.0,
        ge=0,
        le=604_800,
        description="seconds between an idle proplet's heartbeats; 0 leaves it to the proplet",
    )


class Telemetry(Message):
    """Load, memory, battery and temperature of a proplet's device; also its heartbeat."""

    load: float | None = Field(default=None, ge=0, description="one-minute load average")
    memory_free_mb: Count | None = None
    disk_free_mb: Count | None = Field(
        default=None, description="disk space available for tasks' inputs and outputs, in MiB"
    )
    battery: float | None = Field(default=None, ge=0, le=100, description="charge in percent")
    on_power: bool | None = None
    thermal: ShortText | None = Field(
        default=None, description="nominal, fair, serious or critical"
    )
    running: Count = Field(default=0, description="tasks running now")
    readiness: ShortText | None = Field(
        default=None, description="readiness to work: preferred, eligible, standby or paused"
    )
    trouble: ShortText | None = Field(
        default=None, description="fault that prevents it from accepting tasks, such as a full disk"
    )
    trouble_code: ShortText | None = Field(
        default=None, description="reason code of `trouble`, such as `disk_full`"
    )
    ended: bool = Field(
        default=False,
        description="true if the proplet exited because of `trouble`; the message is then "
        "not a heartbeat",
    )
    clock: float | None = Field(
        default=None,
        ge=0,
        le=1e12,
        description="the device's time in Unix seconds, used to detect a wrong clock",
    )
    period_s: float | None = Field(
        default=None,
        gt=0,
        le=604_800,
        description="seconds until the next telemetry message; this one expires after twelve "
        "periods",
    )
    packet_loss: float | None = Field(
        default=None,
        ge=0,
        le=1,
        description="fraction of its TCP segments to the broker that were retransmissions, over "
        "the last 30 samples; absent: negligible or unknown",
    )
    transfers: tuple[TransferProgress, ...] | None = Field(
        default=None,
        max_length=MAX_REPORTED_TRANSFERS,
        description="long transfers in progress; telemetry is sent every 2 s while they advance",
    )
    input_faults: tuple[InputFault, ...] | None = Field(
        default=None,
        max_length=MAX_INPUT_FAULTS,
        description="current faults of its local broker and its collections; absent before 0.5.0",
    )

    @property
    def is_paused(self) -> bool:
        """Whether the device is not starting new work, like a phone that is off its charger."""
        return self.readiness in _PAUSED_STATES
