"""What devices let out of their data only inside private sums."""

from collections.abc import Iterable
from typing import Any

from roost.client.errors import UsageProblem
from roost.protocol.round.messages import UpdateType
from roost.protocol.task.presence import Presence

_DATASET = "train"
"""What rounds read where their order names no other data."""


def sum_needed(cards: Iterable[Presence], mounts: Iterable[str]) -> int | None:
    """Of how many devices a private sum must be at least that reads these mounts there.

    Args:
        cards: the presences of the devices.
        mounts: names, with or without the `?` of those that may be missing.

    Returns:
        None: their owners let something else out, too.
    """
    names = {mount.removesuffix("?") for mount in mounts}
    found = (card.sums_of.get(name, 0) for card in cards for name in names)
    return max(found, default=0) or None


def round_as_owners_want(cards: Iterable[Presence], order: dict[str, Any]) -> dict[str, Any]:
    """Return an order for rounds that asks for sums where devices let out nothing else.

    What cannot become a sum stays as it is: validation rejects it, or warns.

    Args:
        cards: the presences of all devices.
        order: its fields, with the participants.

    Raises:
        UsageProblem: it asks for a sum, and for updates of another form.
    """
    kind, asked = order.get("update_type"), order.get("sum_of")
    if kind not in (None, UpdateType.SUM):
        if asked is not None:
            raise UsageProblem(
                f"sum_of asks for a private sum, and update_type is {kind}: leave that out"
            )
        return order
    settings = order.get("hyperparams") or {}
    if order.get("max_staleness") or not isinstance(settings, dict):
        return order
    invited = {each for each in order["participants"] if isinstance(each, str)}
    mount = str(settings.get("dataset", _DATASET))
    needed = sum_needed((card for card in cards if card.proplet_id in invited), [mount])
    if needed is not None and (asked is None or (isinstance(asked, int) and asked < needed)):
        asked = needed
    return order if asked is None else {**order, "update_type": "sum", "sum_of": asked}
