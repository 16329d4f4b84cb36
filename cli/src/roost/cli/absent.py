"""Who must be there for rounds, and who is not invited because it is away."""

from collections.abc import Mapping
from typing import Any, Final

from roost.cli.output import Output
from roost.client.connection import Wire
from roost.client.faults import some
from roost.client.retained import proplets
from roost.client.rule import has_rule
from roost.protocol.round.messages import ExperimentStart, OnTimeout, RoundStart, UpdateType
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.sums import LEAST
from roost.sums.plan import MOST_MEMBERS, needed

_SHOWN: Final = 5


def tell_absent(out: Output, wire: Wire, given: Mapping[str, Any]) -> None:
    """Name the devices and sites that are offline, where an order invites all that are online.

    Args:
        out: Where to say it.
        wire: The connection.
        given: The order's fields as a person gave them.
    """
    reserve = given["reserve"] if isinstance(given.get("reserve"), list) else []
    invites_all = not ("participants" in given or "labels" in given or has_rule(given))
    if not (invites_all or reserve):
        return
    offline = [each.name for each in proplets(wire) if each.status is PresenceStatus.OFFLINE]
    if spare := [each for each in offline if each in reserve]:
        out.note(f"of the reserve, offline: {some(spare, _SHOWN)}. It is called only while online")
    if invites_all and (away := [each for each in offline if each not in reserve]):
        out.note(
            f"not invited, for it is offline: {some(away, _SHOWN)}. Name it with --participants "
            "to wait for it, let an experiment's devices come and go with --at-least, or forget "
            "it: `roost proplet revoke`"
        )


def tell_needed(out: Output, order: RoundStart | ExperimentStart, given: Mapping[str, Any]) -> None:
    """Say how many devices open a private sum, where an order asks for one.

    Args:
        out: Where to say it.
        order: The order.
        given: Its fields as a person gave them, who may not have asked for a sum.
    """
    if order.update_type is not UpdateType.SUM:
        return
    if order.sum_of != given.get("sum_of"):
        out.note(
            "what is learnt from this data leaves devices only inside a sum of at least "
            f"{order.sum_of}, so the order asks for that: --update-type sum --sum-of {order.sum_of}"
        )
    each = order.participants_per_round if isinstance(order, ExperimentStart) else None
    size = each or len(order.participants)
    if isinstance(order, ExperimentStart) and order.at_least and not each:
        out.note("a private sum: each update is masked, and most devices must stay to open it")
        return
    if size < LEAST:
        return  # it will be refused
    members = min(size, MOST_MEMBERS)
    of_whom = f"the {size} devices" if members == size else f"{members} devices drawn by lot"
    out.note(
        f"a private sum: each update is masked, and {needed(members)} of {of_whom} must "
        "be online at the end to open the total"
    )
    least = max(order.sum_of or LEAST, needed(size))
    tolerates_dropouts = order.at_least or order.on_timeout is OnTimeout.AGGREGATE
    if least < size <= order.k_of_n and not tolerates_dropouts:
        out.note(
            f"all {size} devices must send an update; to continue without devices that drop out, "
            f"use --at-least {least}"
        )
