"""Starts with an id that was used before: the same order again, or another one.

`--id` makes a start safe to repeat: the second one shows the outcome of the first. That must not
happen to an order with other content, whose user would take the old outcome for the new one.
"""

import math
from collections.abc import Mapping
from typing import Any

from roost.cli.errors import CliError
from roost.client.table import dump
from roost.protocol.round.messages import (
    ExperimentStart,
    ExperimentState,
    RoundComplete,
    RoundStart,
)
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.topics import MODEL, copied_from

_UNINVITED = "(uninvited)"
_LONGEST = 200


def order_of(earlier: RoundComplete | ExperimentState) -> Mapping[str, object]:
    """The fields of the order that started it, as far as its retained state names them."""
    if earlier.order is not None:
        kind = RoundStart if isinstance(earlier, RoundComplete) else ExperimentStart
        return {**_defaults(kind), **earlier.order, "epsilon": _epsilon(earlier.order)}
    if isinstance(earlier, ExperimentState):
        return {"rounds": earlier.rounds}
    invited = [name for name in earlier.verdicts if name != _UNINVITED]
    known = {"model_uri": earlier.base_model, "participants": invited}
    return {name: value for name, value in known.items() if value}


def _epsilon(order: Mapping[str, Any]) -> object:
    """What its noise was chosen for."""
    dp_sgd = order.get("hyperparams", {}).get(DP_SGD)
    return dp_sgd.get("epsilon") if isinstance(dp_sgd, Mapping) else None


def _defaults(order: type[RoundStart | ExperimentStart]) -> Mapping[str, object]:
    """What an order means by fields that it leaves out."""
    fields = order.model_fields.items()
    return {
        name: f.get_default(call_default_factory=True) for name, f in fields if not f.is_required()
    }


def as_ordered(
    mount: str | None, given: Mapping[str, object], first: Mapping[str, object]
) -> Mapping[str, object]:
    """The fields of an order with `--fresh` and `--data`, to be compared with those of the first.

    There these are a model's first version and a hyperparameter. If the user gave no other
    hyperparameters, they count as equal.
    """
    known = MODEL.match(copied_from(str(first.get("model_uri")))) or {}
    name = str(given.get("model_uri") or known.get("name"))
    if given.get("fresh") and "/" not in name:
        given = {**given, "model_uri": MODEL.format(name=name, version=0)}
    if mount is None:
        return given
    others = given.get("hyperparams", first.get("hyperparams"))
    known = others if isinstance(others, Mapping) else {}
    said = known if "hyperparams" in given else {**known, "dataset": mount}
    return {**given, "hyperparams": {"dataset": mount, **said}}


def refuse_other_order(
    kind: str, name: str, given: Mapping[str, object], first: Mapping[str, object]
) -> None:
    """Refuse to start something under an id that another order has used.

    Args:
        kind: `round` or `experiment`.
        name: its id.
        given: the fields that the user gave; the others were filled in then, and count as equal.
        first: the fields of the first order with this id.

    Raises:
        CliError: a given field differs; the message names each one with both values.
    """
    differs = {
        field: {"first": first[field], "now": value}
        for field, value in given.items()
        if field in first and not _is_same(field, first[field], value, first)
    }
    if not differs:
        return
    told = ", ".join(
        f"{field} was {_shown(both['first'])} and is now {_shown(both['now'])}"
        for field, both in differs.items()
    )
    raise CliError(
        f"{kind} {name} was started before by another order: {told}. Choose another --id; "
        f"`roost {kind} watch {name}` shows the outcome of the first one",
        differs=differs,
    )


def _is_same(field: str, first: object, now: object, order: Mapping[str, object]) -> bool:
    if field == "model_uri" and isinstance(now, str):
        base = copied_from(str(first))  # `--model-type` says whether it is a short copy
        if "/" in now:
            return base == copied_from(now)
        return base.rpartition("_v")[0] == MODEL.format(name=now, version=0).rpartition("_v")[0]
    if field == "participants_per_round" and isinstance(now, float):  # a share of them
        invited = order.get("participants")
        return not (isinstance(invited, list | tuple) and invited) or first == math.ceil(
            now * len(invited)
        )
    if field == "participants" and isinstance(first, list | tuple) and isinstance(now, list):
        return sorted(map(str, first)) == sorted(map(str, now))
    if field == "hyperparams" and order.get("epsilon") and isinstance(now, Mapping):
        return _is_part(now, first)  # its epsilon chose more
    return first == now


def _is_part(part: object, whole: object) -> bool:
    if isinstance(part, Mapping) and isinstance(whole, Mapping):
        return all(_is_part(value, whole.get(name)) for name, value in part.items())
    return part == whole


def _shown(value: object) -> str:
    if value is None:
        return "not given"
    text = value if isinstance(value, str) else dump(value)
    return text if len(text) <= _LONGEST else text[: _LONGEST - 1] + "…"
