"""Devices that an order names or leaves out, told before somebody misses them."""

from collections.abc import Iterable, Sequence

from roost.cli.errors import UsageProblem
from roost.client.connection import Wire, all_kept
from roost.client.retained import proplets, takes
from roost.client.things import Proplet
from roost.client.words import image_text
from roost.protocol.task.presence import Presence
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.script import SCRIPT
from roost.protocol.task.topics import PRESENCE
from roost.wire.names import some

_SHOWN = 10


def known_devices(wire: Wire) -> list[Presence]:
    """What each device says of itself, online or not, by name."""
    return all_kept(wire, PRESENCE, Presence)


def by_name(wire: Wire, named: Iterable[str]) -> dict[str, Proplet]:
    """All devices by name.

    Raises:
        UsageProblem: one that somebody named is not among them.
    """
    known = {each.name: each for each in proplets(wire)}
    for name in named:
        if name not in known:
            raise UsageProblem(f"there is no proplet {name}; `roost proplet list` names them")
    return known


def left_out(cards: Iterable[Presence], request: TaskRequest) -> str | None:
    """Name the devices that a task for all passes over because they lack its program.

    None if there are none, or if no device has it: then the manager says so.
    """
    if request.proplets not in ("all", "online"):
        return None
    wanted = [card for card in cards if card.has_labels(request.selector)]
    unable = [card.proplet_id for card in wanted if not takes(card, request.image)]
    if not unable or len(unable) == len(wanted):
        return None
    return f"left out: {named(unable)} cannot run {image_text(request.image)}{_cure(request)}"


def unseen(cards: Sequence[Presence], request: TaskRequest) -> str | None:
    """Name the devices that a task names and nobody knows: most are slips, and it would wait."""
    known = [card.proplet_id for card in cards]
    strange = [name for name in _names(request) if name not in known]
    if not strange:
        return None
    return f"{named(strange)} was never seen; known: {named(known) or 'none'}"


def meant(cards: Iterable[Presence], request: TaskRequest) -> list[Presence]:
    """The devices that a task names, or that have its labels."""
    names = _names(request)
    return [
        card
        for card in cards
        if (card.proplet_id in names if names else card.has_labels(request.selector))
    ]


def _names(request: TaskRequest) -> tuple[str, ...]:
    names = request.proplets if isinstance(request.proplets, tuple) else ()
    return (request.proplet,) if request.proplet else names


def nowhere(cards: Sequence[Presence], request: TaskRequest) -> str | None:
    """Say why no device could do a task now: a slip in a name shows only at the planned time."""
    if (slip := unseen(cards, request)) is not None:
        return slip
    names, wanted = _names(request), meant(cards, request)
    image = image_text(request.image)
    if not wanted:
        labels = ", ".join(f"{name}={value}" for name, value in request.selector.items())
        return f"no device is known{f' with {labels}' if labels else ''}"
    if any(takes(card, request.image) for card in wanted):
        return None
    programs = sorted({f"{PROGRAM_SCHEME}{name}" for card in wanted for name in card.programs})
    there = f"; there are {named(programs)}" if programs else ""
    who = f"{named(names)} cannot" if names else "no device can"
    return f"{who} run {image} yet{there}{_cure(request)}"


def _cure(request: TaskRequest) -> str:
    if not request.image.startswith(PROGRAM_SCHEME):
        return ""
    if request.image == PROGRAM_SCHEME + SCRIPT:
        allow = f"roost program allow {SCRIPT} --script -- sh"
        return f"; its owner allows scripts there once, with `{allow}`"
    return "; `roost program allow` on a device allows it there"


def named(names: Sequence[str]) -> str:
    """The first of these names, and how many more there are."""
    return some(names, _SHOWN)
