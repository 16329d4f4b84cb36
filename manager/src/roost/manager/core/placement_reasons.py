"""All proplets as they are at one moment, to say why none of them can run a task."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final, TypeAlias

from roost.manager.core.proplet import Proplet
from roost.protocol.task.codes import MessageCode
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.names import some

_SHOWN: Final = 20
_IMAGE_CHARS: Final = 80
NO_STREAMS: Final = "phones, and devices whose Roost is older, cannot read topics as they come"
_NEW_DATA: Final = "a new folder is seen within 20 s"
"""Proplets look for data as often as they send telemetry, which is not more seldom."""
_CURE: Final = ": the owner of a device allows a program there with `roost program allow`"

GPU_CURE: Final = "if a device has one that Roost does not find, give it the label gpu=yes"

Wanted: TypeAlias = tuple[object, ...]
"""Labels, images, data folders and hardware of a task, and whether it reads topics."""


class AllProplets:
    """What is known of all proplets; thousands of tasks may ask within one event."""

    def __init__(self, proplets: Iterable[Proplet], at: float) -> None:
        """Take the proplets as they are at this time."""
        self._proplets, self._at = sorted(proplets, key=lambda each: each.id), at
        self._who_can: dict[tuple[str, ...], str] = {}

    def matching(self, request: TaskRequest) -> list[Proplet]:
        """Return the proplets that have what a task wants, online or not."""
        return [proplet for proplet in self._proplets if proplet.fits(request)]

    def why_none(self, request: TaskRequest) -> str:
        """Say why there is no such proplet."""
        if not self._are_busy(request):
            return self._what_is_missing(request)
        memory = request.memory_free_mb
        lack = "" if memory is None else f" or have less than {memory} MB of free memory"
        return f"all proplets that can run it are busy{lack}: it starts when one of them has room"

    def reason_code(self, request: TaskRequest) -> MessageCode:
        """Return the code for the message of `why_none`."""
        if self._are_busy(request):
            return MessageCode.PROPLETS_BUSY
        if not self._serving(request):
            is_unknown = request.selector and not self._labels_named_in(request)
            return MessageCode.UNKNOWN_LABEL if is_unknown else MessageCode.NO_MATCHING_PROPLET
        is_program = any(image.startswith(PROGRAM_SCHEME) for image in request.images)
        if is_program and not any(proplet.pick(request.images) for proplet in self._proplets):
            return MessageCode.UNKNOWN_PROGRAM
        return MessageCode.NO_MATCHING_PROPLET

    def _are_busy(self, request: TaskRequest) -> bool:
        return any(each.serves_now(self._at) and each.fits(request) for each in self._proplets)

    def _what_is_missing(self, request: TaskRequest) -> str:
        named = ", ".join(f"{label}={value}" for label, value in request.selector.items())
        serving = self._serving(request)
        able = [proplet for proplet in serving if proplet.pick(request.images)]
        equipped = [proplet for proplet in able if _is_equipped(proplet, request)]
        others, who = [*_turned_away(equipped, self._at)], f"no proplet{_hardware(request)}"
        if able and not equipped:
            others.extend(_what_they_have(able, request))
        if len(able) < len(serving):
            who += f" that can run {name(request.images)}"
            others.append(self.who_can(request.images))
        if able and not any(p.presence and p.presence.has_mounts(request.mounts) for p in able):
            who += f" with the data {', '.join(request.mounts)}"
            others.append(_known_data(able))
        if request.stream is not None and not self.matching(request):
            others.append(NO_STREAMS)
        if named and not serving:
            others.append(self._known_values(request))
        but = "".join(f"; {text}" for text in others)
        return f"{who} is online{f' with {named}' if named else ''}{but}"

    def _known_values(self, request: TaskRequest) -> str:
        """Name the values of the labels that a task asks for: one may be mistyped."""
        found = self._labels_named_in(request)
        return (
            f"there are {', '.join(sorted(found)[:_SHOWN])}" if found else "none has such a label"
        )

    def _labels_named_in(self, request: TaskRequest) -> set[str]:
        """Return the known proplets' ``name=value`` labels whose names are in the selector."""
        cards = [each.presence.selected_by for each in self._proplets if each.presence is not None]
        return {
            f"{label}={card[label]}"
            for card in cards
            for label in request.selector
            if label in card
        }

    def who_can(self, images: tuple[str, ...]) -> str:
        """Name the proplets that can run one of these images, online or not."""
        if images not in self._who_can:
            able = sorted(proplet.id for proplet in self._proplets if proplet.pick(images))
            program = any(image.startswith(PROGRAM_SCHEME) for image in images)
            nobody = "no known proplet can" + (self._programs() + _CURE if program else "")
            self._who_can[images] = f"only {some(able, _SHOWN)} can" if able else nobody
        return self._who_can[images]

    def _programs(self) -> str:
        """Name the programs that there are: the one that a task asks for may be mistyped."""
        cards = [each.presence for each in self._proplets if each.presence is not None]
        known = sorted({f"{PROGRAM_SCHEME}{name}" for card in cards for name in card.programs})
        return f"; there are {', '.join(known[:_SHOWN])}" if known else ""

    @cached_property
    def names(self) -> str:
        """The first ids, for people."""
        return ", ".join(sorted(each.id for each in self._proplets)[:_SHOWN]) or "none"

    def _serving(self, request: TaskRequest) -> list[Proplet]:
        return [proplet for proplet in self._proplets if proplet.serves(request.selector)]


def name(images: Iterable[str]) -> str:
    """Return a task's images for people."""
    return " or ".join(image[:_IMAGE_CHARS] for image in images)


def wanted_by(request: TaskRequest) -> Wanted:
    """Return what decides which proplets can run a task."""
    labels = tuple(request.selector.items())
    streams = request.stream is not None
    hardware = request.memory_free_mb, request.cores, request.gpu
    return labels, request.image, request.mounts, streams, hardware


def _is_equipped(proplet: Proplet, request: TaskRequest) -> bool:
    card = proplet.presence
    return card is None or card.has_hardware(request.cores, gpu=request.gpu)


def _hardware(request: TaskRequest) -> str:
    cores = [f"{request.cores} or more cores"] if request.cores else []
    wanted = " and ".join([*(["a GPU"] if request.gpu else []), *cores])
    return f" with {wanted}" if wanted else ""


def _what_they_have(proplets: Iterable[Proplet], request: TaskRequest) -> Iterator[str]:
    """Say how near these come to the hardware that a task wants."""
    cards = [each.presence for each in proplets if each.presence is not None]
    near = [card for card in cards if card.has_gpu or not request.gpu]
    if near:
        best = max(near, key=lambda card: card.cores)
        yield f"{best.proplet_id} has the most cores: {best.cores}"
    else:
        yield GPU_CURE


def _known_data(proplets: Iterable[Proplet]) -> str:
    """Name the data that these have: what a task asks for may be mistyped."""
    cards = [each.presence for each in proplets if each.presence is not None]
    known = sorted({mount for card in cards for mount in card.mounts})
    return f"known data: {', '.join(known[:_SHOWN]) or 'none'}; {_NEW_DATA}"


def _turned_away(proplets: Sequence[Proplet], at: float) -> Iterator[str]:
    """Name those that would do, but for what they said of themselves."""
    drained = sorted(proplet.id for proplet in proplets if proplet.draining)
    if drained:
        yield f"being drained: {', '.join(drained[:_SHOWN])}"
    resting = sorted(f"{p.id} ({p.rests})" for p in proplets if p.rests and p.online(at))
    if resting:
        yield f"resting until battery and heat allow work: {', '.join(resting[:_SHOWN])}"
    others = [p for p in proplets if not p.draining and not p.takes_tasks]
    if others:
        yield min(others, key=lambda proplet: proplet.id).why_not
