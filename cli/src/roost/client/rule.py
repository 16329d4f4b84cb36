"""Orders of experiments that keep their rule, and ask before each round who is ready.

While such an order is completed it names those who fit now, as any other: by them the model, the
kind of sum and the noise are chosen. `keeping_rule` comes before that, and `as_rule` after it.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from roost.client.errors import UsageProblem
from roost.client.ids import SITE
from roost.protocol.round.messages import MAX_PARTICIPANTS, Among, UpdateType
from roost.protocol.task import calendar
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.sums import LEAST
from roost.wire.refusal import Refused

OPEN: Final = "_among"
"""Of an order that is being completed: its `among`, if others than its participants may come."""
_ASKS: Final = ("at_least", "idle", "on_power", "cron", "among", OPEN)
_TIME_OF_DAY: Final = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])")


def has_rule(order: Mapping[str, Any]) -> bool:
    """Tell whether an experiment is to ask before each round who is ready."""
    return any(order.get(name) not in (None, False) for name in _ASKS)


def cron_of(said: str, zone: str = "UTC") -> str:
    """Return the cron expression of a time of day such as `02:00`, or one that is given.

    Raises:
        UsageProblem: it is neither, or there is no such zone.
    """
    found = _TIME_OF_DAY.fullmatch(said.strip())
    cron = f"{int(found[2])} {int(found[1])} * * *" if found else said
    if " " not in cron.strip() and not cron.strip().startswith("@"):
        raise UsageProblem(
            f"{said!r:.60} is no time: write one of each day as 02:00, or others as in a crontab, "
            "such as '0 2 * * 1-5'"
        )
    try:
        calendar.first_after(cron, zone, calendar.NOT_SET)
    except Refused as problem:
        raise UsageProblem(problem.detail) from None
    return cron


def keeping_rule(given: dict[str, Any]) -> dict[str, Any]:
    """Note the rule of an experiment's order, before names take the place of its labels.

    Raises:
        UsageProblem: its times cannot be read, or it says in two ways whom it means.
    """
    if not has_rule(given) or OPEN in given:
        return given
    kept = dict(given)
    cron, zone = kept.get("cron"), kept.get("zone") or "UTC"
    if isinstance(cron, str) and isinstance(zone, str):
        kept["cron"] = cron_of(cron, zone)
    among = kept.pop("among", None)
    if among is not None and (kept.get("participants") or kept.get("labels")):
        raise UsageProblem("give one of among, labels and participants")
    if among is None and "participants" in kept:
        return kept
    try:
        among = Among.model_validate(among or {"labels": kept.get("labels") or {}})
    except ValueError:
        raise UsageProblem('labels are texts by name, and among is {"labels": {…}}') from None
    kept.pop("participants", None)
    return {**kept, "labels": among.labels, OPEN: among.model_dump(exclude_none=True)}


def as_rule(filled: dict[str, Any], given: Mapping[str, Any], guest: str) -> dict[str, Any]:
    """Put its rule in the place of the names in a completed order.

    Args:
        filled: with those who fit now, and k for them.
        given: as `keeping_rule` returned it.
        guest: the images of Roost's training guest, as the order would list them.
    """
    if not has_rule(given):
        return filled
    order = dict(filled)
    if order.get("at_least") is None:
        is_summed = order.get("update_type") == UpdateType.SUM
        fewest = (order.get("sum_of") or LEAST) if is_summed else order.get("min_updates", 1)
        order["at_least"] = given.get("k_of_n", fewest)
    if "k_of_n" not in given and not order.get("participants_per_round"):
        order["k_of_n"] = MAX_PARTICIPANTS
    if (among := order.pop(OPEN, None)) is not None:
        mount = _data(order, guest)
        order |= {"participants": [], "among": {**({"mount": mount} if mount else {}), **among}}
    return order


def _data(order: Mapping[str, Any], guest: str) -> object:
    """Return the data without which a device cannot take part; programs may have their own."""
    images, hyperparams = str(order["task_wasm_image"]).split(" "), order.get("hyperparams")
    if PROGRAM_SCHEME + SITE in images:
        return None
    named = hyperparams.get("dataset") if isinstance(hyperparams, Mapping) else None
    return named or ("train" if images == guest.split(" ") else None)
