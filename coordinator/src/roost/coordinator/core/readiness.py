"""Who is ready for a round of an experiment that keeps its rule, and why others are not."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from roost.coordinator.core.changes import Changes
from roost.coordinator.core.experiment_invitations import LOW, MAINS, Power
from roost.coordinator.core.facts import Card, Connection, PropletInfo
from roost.protocol.round.compatibility import REQUIREMENTS, Feature, request_features
from roost.protocol.round.messages import Choose, ExperimentStart, UpdateType
from roost.protocol.task.presence import ANY_READER, matches_labels, reader_name
from roost.protocol.task.runtimes import SUMS, can_run
from roost.protocol.task.sums import LEAST
from roost.wire.names import some

_SHOWN: Final = 3


@dataclass(frozen=True, slots=True)
class Fleet:
    """What is known of all devices at a moment.

    Attributes:
        proplets: What their presences say.
        power: What their telemetry says, if that is not the mains.
        is_whole: Whether the broker has told all that it keeps of them.
        wall: What the wall clock shows; None: it was not read.
    """

    proplets: Mapping[str, PropletInfo]
    power: Mapping[str, Power]
    is_whole: bool
    wall: float | None = None

    @classmethod
    def of(cls, changes: Changes, wall: float | None = None) -> "Fleet":
        """Look at the devices."""
        return cls(changes.all("proplet"), changes.all("power"), knows_all(changes), wall)


def knows_all(changes: Changes) -> bool:
    """Tell whether the broker has told all that it keeps: before, nobody is missing."""
    connection: Connection | None = changes.get("connection", "")
    return connection is not None and connection.settled


def is_there(changes: Changes, who: str) -> bool:
    """Tell whether a proplet begins a task now."""
    return _absence(changes.get("proplet", who), changes.get("power", who) or MAINS) is None


def _absence(info: PropletInfo | None, power: Power) -> str | None:
    if info is None or info.offline:
        return "offline"
    if info.card.asleep:
        return "asleep"
    if info.card.draining:
        return "drained"
    return "resting" if power.rests else None


def ask(order: ExperimentStart, fleet: Fleet) -> dict[str, str | None]:
    """Return all whom an order's rule means, each with why it is not ready, or None."""
    names, among = order.participants, order.among
    if among is not None:
        others = {order.test_on, *(order.reserve or ())}
        names = tuple(
            who
            for who, info in sorted(fleet.proplets.items())
            if who not in others and matches_labels(among.labels, info.card.labels)
        )
    return {who: _inability(order, fleet, who) or _unwanted(order, fleet, who) for who in names}


def ask_reserve(order: ExperimentStart, fleet: Fleet) -> dict[str, str | None]:
    """Return the same of its reserve, which need be neither idle nor on power."""
    found = {who: _inability(order, fleet, who) for who in order.reserve or ()}
    return {who: why and f"in reserve, {why}" for who, why in found.items()}


def _inability(order: ExperimentStart, fleet: Fleet, who: str) -> str | None:
    absence = _absence(fleet.proplets.get(who), fleet.power.get(who, MAINS))
    return absence or next(_lacks(order, fleet.proplets[who].card), None)


def _lacks(order: ExperimentStart, card: Card) -> Iterator[str]:
    """Yield why a proplet's task would fail."""
    if not any(can_run(e, card.runtimes, card.programs) for e in order.task_wasm_image.split(" ")):
        yield "cannot run the program"
    mount = order.among.mount if order.among else None
    if mount is not None and mount not in card.mounts:
        yield f"without the data '{mount}'"
    is_summed = order.update_type is UpdateType.SUM
    if is_summed and SUMS not in card.runtimes:
        yield "cannot take part in a private sum"
    dataset = str(order.hyperparams.get("dataset", "train"))
    least = card.sums_of.get(dataset, 0)
    if least > ((order.sum_of or LEAST) if is_summed else 0):
        yield f"only for private sums of {least}"
    required = REQUIREMENTS[Feature.BUDGET]
    if dataset in card.budgets and required not in request_features(dict(order)):
        yield f"only with {required.title}"
    # An image whose digest is unknown may be allowed.
    readers = {reader_name(image) for image in order.task_wasm_image.split(" ")}
    allowed = card.readers.get(dataset)
    if allowed is not None and None not in readers and not allowed.keys() & {ANY_READER, *readers}:
        yield f"does not allow the image to read '{dataset}'"


def _unwanted(order: ExperimentStart, fleet: Fleet, who: str) -> str | None:
    """Say what an order does not want of a device that could work."""
    card, power = fleet.proplets[who].card, fleet.power.get(who, MAINS)
    if order.on_power and power.unplugged:
        return "on battery"
    if order.idle and (power.busy or card.works_for - {order.experiment_id}):
        return "busy"
    if order.choose is Choose.FAIR and not power.suffices:
        return f"too hot, or below {LOW:g} % of battery"
    return None


def shortage(ready: int, needed: int, hindered: Mapping[str, str | None]) -> str:
    """Say how many are ready, and what keeps the others."""
    alike: dict[str, list[str]] = {}
    for who, why in hindered.items():
        if why is not None:
            alike.setdefault(why, []).append(who)
    told = "".join(f"; {why}: {some(names, _SHOWN)}" for why, names in alike.items())
    return f"{ready} of {needed} devices ready{told}"
