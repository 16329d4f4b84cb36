"""Explanations of why no proplet can run a task, based on a snapshot of all proplets."""

from collections.abc import Container, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final, TypeAlias

from roost.manager.core.placement.outdated_devices import describe_outdated
from roost.manager.core.placement.proplet import Proplet
from roost.manager.core.placement.stream_support import stream_runtime
from roost.protocol.task.presence import Presence
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.name_lists import abbreviate_names

_MAX_NAMES_SHOWN: Final = 20
_IMAGE_CHARS: Final = 80
NO_COMPONENTS: Final = (
    "the image is a WebAssembly component, which phones and devices with an older Roost cannot run"
)
_NEW_DATA: Final = "a new folder is detected within 20 s"
"""Proplets scan for data whenever they send telemetry, which is at least this often."""
_ALLOW_PROGRAM_HINT: Final = ": a device's owner can allow a program with `roost program allow`"

GPU_HINT: Final = "if Roost does not detect a device's GPU, give the device the label gpu=yes"

Requirements: TypeAlias = tuple[object, ...]
"""A task's requirements: labels, images, mounts, use of streams, and hardware."""


class FleetSnapshot:
    """A snapshot of all proplets, shared by the many tasks that one event may affect."""

    def __init__(self, proplets: Iterable[Proplet], at: float, components: Container[str]) -> None:
        """Capture the proplets at time ``at``, and the images that are known to be components."""
        self._components = components
        self._proplets, self._at = sorted(proplets, key=lambda proplet: proplet.id), at
        self._who_can: dict[tuple[str, ...], str] = {}

    def matching(self, request: TaskRequest) -> list[Proplet]:
        """Return the proplets that meet a task's requirements, online or not."""
        return [
            proplet
            for proplet in self._proplets
            if proplet.meets_requirements(request, self._components)
        ]

    def explain_no_match(self, request: TaskRequest) -> str:
        """Explain why no proplet can take a task now."""
        if not self._are_busy(request):
            return self._what_is_missing(request)
        memory = request.memory_free_mb
        lack = "" if memory is None else f" or have less than {memory} MB of free memory"
        return f"all proplets that can run it are busy{lack}; it starts when one has capacity"

    def reason_code(self, request: TaskRequest) -> MessageCode:
        """Return the machine-readable reason code for why no proplet can take a task now."""
        if self._are_busy(request):
            return MessageCode.PROPLETS_BUSY
        if not self._serving(request):
            is_unknown = request.selector and not self._labels_named_in(request)
            return MessageCode.UNKNOWN_LABEL if is_unknown else MessageCode.NO_MATCHING_PROPLET
        is_program = any(image.startswith(PROGRAM_SCHEME) for image in request.images)
        if is_program and not self._capable(self._proplets, request.images):
            return MessageCode.UNKNOWN_PROGRAM
        return MessageCode.NO_MATCHING_PROPLET

    def outdated_hints(self, request: TaskRequest) -> list[str]:
        """Name the online proplets with a task's labels that lack a feature which it uses."""
        return describe_outdated(request, self._labeled_presences())

    def _labeled_presences(self) -> Iterator[Presence]:
        return filter(None, (proplet.labeled_presence for proplet in self._proplets))

    def _are_busy(self, request: TaskRequest) -> bool:
        return any(
            candidate.is_selectable(self._at)
            and candidate.meets_requirements(request, self._components)
            for candidate in self._proplets
        )

    def _what_is_missing(self, request: TaskRequest) -> str:
        labels = ", ".join(f"{label}={value}" for label, value in request.selector.items())
        serving = self._serving(request)
        capable = self._capable(serving, request.images)
        equipped = [proplet for proplet in capable if _is_equipped(proplet, request)]
        hints, subject = (
            [*_unavailable_hints(equipped, self._at)],
            f"no proplet{_hardware(request)}",
        )
        if capable and not equipped:
            hints.extend(_hardware_hints(capable, request))
        if len(capable) < len(serving):
            subject += f" that can run {format_images(request.images)}"
            hints.append(self.describe_capable(request.images))
        if capable and not any(
            p.presence and p.presence.has_mounts(request.mounts) for p in capable
        ):
            subject += f" with the data {', '.join(request.mounts)}"
            hints.append(_known_data(capable))
        if outdated := self.outdated_hints(request):
            subject += " that can run it" if len(capable) == len(serving) else ""
            hints.extend(outdated)
        if labels and not serving:
            hints.append(self._known_values(request))
        details = "".join(f"; {text}" for text in hints)
        return f"{subject} is online{f' with {labels}' if labels else ''}{details}"

    def _known_values(self, request: TaskRequest) -> str:
        """List the known values of the labels in a task's selector, to help spot a typo."""
        known = self._labels_named_in(request)
        return (
            f"known labels: {', '.join(sorted(known)[:_MAX_NAMES_SHOWN])}"
            if known
            else "none has such a label"
        )

    def _labels_named_in(self, request: TaskRequest) -> set[str]:
        """Return the known proplets' ``name=value`` labels whose names are in the selector."""
        label_sets = [presence.effective_labels for presence in self._labeled_presences()]
        return {
            f"{label}={labels[label]}"
            for labels in label_sets
            for label in request.selector
            if label in labels
        }

    def describe_capable(self, images: tuple[str, ...]) -> str:
        """Describe which proplets can run one of these images, online or not."""
        if images not in self._who_can:
            able = [proplet.id for proplet in self._capable(self._proplets, images)]
            program = any(image.startswith(PROGRAM_SCHEME) for image in images)
            nobody = "no known proplet can" + (
                self._programs() + _ALLOW_PROGRAM_HINT if program else ""
            )
            self._who_can[images] = (
                f"only {abbreviate_names(able, _MAX_NAMES_SHOWN)} can" if able else nobody
            )
            if any(image in self._components for image in images):
                self._who_can[images] += f" ({NO_COMPONENTS})"
        return self._who_can[images]

    def _capable(self, proplets: Iterable[Proplet], images: Sequence[str]) -> list[Proplet]:
        return [proplet for proplet in proplets if proplet.pick_image(images, self._components)]

    def _programs(self) -> str:
        """List the programs that proplets have announced, to help spot a typo in a task."""
        presences = [proplet.presence for proplet in self._proplets if proplet.presence is not None]
        known = sorted(
            {f"{PROGRAM_SCHEME}{name}" for presence in presences for name in presence.programs}
        )
        return f"; known programs: {abbreviate_names(known, _MAX_NAMES_SHOWN)}" if known else ""

    @cached_property
    def names(self) -> str:
        """The first few proplet ids, formatted for a message."""
        return (
            ", ".join(sorted(proplet.id for proplet in self._proplets)[:_MAX_NAMES_SHOWN]) or "none"
        )

    def _serving(self, request: TaskRequest) -> list[Proplet]:
        return [proplet for proplet in self._proplets if proplet.matches_selector(request.selector)]


def format_images(images: Iterable[str]) -> str:
    """Format a task's images for a message."""
    return " or ".join(image[:_IMAGE_CHARS] for image in images)


def task_requirements(request: TaskRequest) -> Requirements:
    """Return the requirements that determine which proplets can run a task."""
    labels = tuple(request.selector.items())
    streams = request.stream and stream_runtime(request.stream)
    hardware = request.memory_free_mb, request.cores, request.gpu
    return labels, request.image, request.mounts, streams, hardware, request.has_guest_options


def _is_equipped(proplet: Proplet, request: TaskRequest) -> bool:
    presence = proplet.presence
    return presence is None or presence.has_hardware(request.cores, gpu=request.gpu)


def _hardware(request: TaskRequest) -> str:
    cores = [f"{request.cores} or more cores"] if request.cores else []
    wanted = " and ".join([*(["a GPU"] if request.gpu else []), *cores])
    return f" with {wanted}" if wanted else ""


def _hardware_hints(proplets: Iterable[Proplet], request: TaskRequest) -> Iterator[str]:
    """Yield a hint on how close these proplets come to a task's hardware requirements."""
    presences = [proplet.presence for proplet in proplets if proplet.presence is not None]
    candidates = [presence for presence in presences if presence.has_gpu or not request.gpu]
    if candidates:
        best = max(candidates, key=lambda presence: presence.cores)
        yield f"{best.proplet_id} has the most cores: {best.cores}"
    else:
        yield GPU_HINT


def _known_data(proplets: Iterable[Proplet]) -> str:
    """List the mounts that these proplets have, to help spot a typo."""
    presences = [proplet.presence for proplet in proplets if proplet.presence is not None]
    known = sorted({mount for presence in presences for mount in presence.mounts})
    return f"known data: {abbreviate_names(known, _MAX_NAMES_SHOWN) or 'none'}; {_NEW_DATA}"


def _unavailable_hints(proplets: Sequence[Proplet], at: float) -> Iterator[str]:
    """Describe the otherwise suitable proplets that are draining, paused or incompatible."""
    drained = sorted(proplet.id for proplet in proplets if proplet.draining)
    if drained:
        yield f"being drained: {abbreviate_names(drained, _MAX_NAMES_SHOWN)}"
    paused = sorted(f"{p.id} ({p.rests})" for p in proplets if p.rests and p.online(at))
    if paused:
        names = abbreviate_names(paused, _MAX_NAMES_SHOWN)
        yield f"paused because of battery or temperature: {names}"
    incompatible = [p for p in proplets if not p.draining and not p.takes_tasks]
    if incompatible:
        yield min(incompatible, key=lambda proplet: proplet.id).unavailable_reason
