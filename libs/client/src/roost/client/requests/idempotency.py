"""Idempotent starts: checking that a request with a reused id matches the original one.

`--id` makes a start safe to repeat: the second call shows the outcome of the first. A different
request must be rejected, or its user would mistake the old outcome for the new one.
"""

import math
from collections.abc import Mapping
from typing import Any

from roost.boosting.objective import OBJECTIVE_HYPERPARAMS
from roost.client.errors import RoostError
from roost.client.formatting.text_table import to_json_line
from roost.client.model_references import split_model_reference
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.model_defaults import read_model_defaults
from roost.client.requests.partial_request import PartialRequest
from roost.client.version_selection import production_alias_name
from roost.protocol.round.messages import (
    ExperimentStart,
    ExperimentState,
    RoundComplete,
    RoundStart,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.objective import metric_of
from roost.protocol.round.pooled_metrics import AUC
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.recipe import OPTIMIZATION_SETTINGS
from roost.protocol.round.topics import (
    EXPERIMENT_STATE,
    MODEL,
    ROUND_COMPLETE,
    ROUND_STATE,
    unquantized_topic,
)
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES

_UNINVITED = "(uninvited)"
_MAX_VALUE_CHARS = 200


def require_unused_id(wire: BrokerConnection, kind: str, name: str) -> None:
    """Raise `RoostError` if a `round` or an `experiment` already has this id."""
    topics = (ROUND_STATE, ROUND_COMPLETE) if kind == "round" else (EXPERIMENT_STATE,)
    if wire.collect(*(topic.format(**{f"{kind}_id": name}) for topic in topics)):
        raise RoostError(f"{kind} {name} already exists: choose another id")


def check_repeated_request(
    fields: Mapping[str, Any],
    earlier: RoundComplete | ExperimentState,
    wire: BrokerConnection | None = None,
) -> None:
    """Raise `RoostError` unless a request repeats the one that led to an earlier outcome.

    With `wire`, the request may omit the hyperparameters that its model supplies.
    """
    kind = "round" if isinstance(earlier, RoundComplete) else "experiment"
    original = original_request_fields(earlier)
    first, now = original.get("hyperparams"), fields.get("hyperparams")
    if (
        wire is not None
        and isinstance(first, Mapping)
        and isinstance(now, Mapping)
        and first.keys() - now.keys() - {"dataset"}
    ):
        stored: dict[str, Any] = {**original, "hyperparams": {**now}}
        defaults = read_model_defaults(wire, PartialRequest.model_construct(**stored))
        added = {name: value for name, value in defaults.items() if first.get(name) == value}
        fields = {**fields, "hyperparams": {**added, **now}}
    normalized = normalize_request(fields.get("data"), fields, original)
    reject_conflicting_request(kind, fields[f"{kind}_id"], normalized, original)


def original_request_fields(earlier: RoundComplete | ExperimentState) -> Mapping[str, object]:
    """Return the fields of the request that first used an id, as far as retained state has them."""
    if earlier.order is not None:
        kind = RoundStart if isinstance(earlier, RoundComplete) else ExperimentStart
        return {**_defaults(kind), **earlier.order, "epsilon": _epsilon(earlier.order)}
    if isinstance(earlier, ExperimentState):
        return {"rounds": earlier.rounds}
    invited = [name for name in earlier.verdicts if name != _UNINVITED]
    known = {"model_uri": earlier.base_model, "participants": invited}
    return {name: value for name, value in known.items() if value}


def _epsilon(order: Mapping[str, Any]) -> object:
    """Return the target epsilon for which the request's noise was calibrated, or None."""
    dp_sgd = order.get("hyperparams", {}).get(DP_SGD)
    return dp_sgd.get("epsilon") if isinstance(dp_sgd, Mapping) else None


def _defaults(order: type[RoundStart | ExperimentStart]) -> Mapping[str, object]:
    """Return the default values of a request type's optional fields."""
    fields = order.model_fields.items()
    return {
        name: f.get_default(call_default_factory=True) for name, f in fields if not f.is_required()
    }


def normalize_request(
    mount: str | None, user_fields: Mapping[str, object], original: Mapping[str, object]
) -> Mapping[str, object]:
    """Normalize a request that uses `--fresh` or `--dataset` for comparison with the original.

    The original records them as the model's first version and the `dataset` hyperparameter. If the
    user gave no other hyperparameters, the original's are assumed.
    """
    user_fields = _with_recorded_architecture(user_fields, original)
    known = MODEL.match(unquantized_topic(str(original.get("model_uri")))) or {}
    name = str(user_fields.get("model_uri") or known.get("name"))
    if user_fields.get("fresh") and "/" not in name:
        user_fields = {**user_fields, "model_uri": MODEL.format(name=name, version=0)}
    if mount is None:
        return user_fields
    others = user_fields.get("hyperparams", original.get("hyperparams"))
    known = others if isinstance(others, Mapping) else {}
    hyperparams = known if "hyperparams" in user_fields else {**known, "dataset": mount}
    return {**user_fields, "hyperparams": {"dataset": mount, **hyperparams}}


def _with_recorded_architecture(
    user_fields: Mapping[str, object], original: Mapping[str, object]
) -> Mapping[str, object]:
    """Drop `--arch mlp` and a `--sum-of` below 3, which no request records."""
    fields = dict(user_fields)
    if "architecture" in fields and not find_model_type(fields["architecture"]).is_fitted:
        fields["architecture"] = None
    is_fit = find_model_type(original.get("architecture")).is_fitted
    if is_fit and fields.get("sum_of") in range(MIN_SUM_DEVICES):
        del fields["sum_of"]
    return fields


def reject_conflicting_request(
    kind: str, name: str, user_fields: Mapping[str, object], original: Mapping[str, object]
) -> None:
    """Reject a request whose id was already used by a different request.

    Args:
        kind: `round` or `experiment`.
        name: The id.
        user_fields: The fields that the user specified. All other fields count as equal.
        original: The fields of the original request.

    Raises:
        RoostError: If a given field differs. The message lists both values of each such field.
    """
    differs = {
        field: {"first": original[field], "now": value}
        for field, value in user_fields.items()
        if field in original and not _is_same(field, original[field], value, original)
    }
    if not differs:
        return
    changes = ", ".join(
        f"{field} was {_format_value(values['first'])} and is now {_format_value(values['now'])}"
        for field, values in differs.items()
    )
    raise RoostError(
        f"{kind} {name} was already started by a different request: {changes}. Choose another "
        f"--id; `roost {kind} watch {name}` shows the outcome of the first one",
        differs=differs,
    )


def _is_same(field: str, first: object, now: object, order: Mapping[str, object]) -> bool:
    if field == "model_uri" and isinstance(now, str):
        base = unquantized_topic(
            str(first)
        )  # Quantization is compared separately, as `--model-type`.
        now, version = split_model_reference(production_alias_name(now) or now)
        if version and (number := version.removeprefix("v")).isdecimal():
            now = MODEL.format(name=now, version=int(number))
        if "/" in now:
            return base == unquantized_topic(now)
        return base.rpartition("_v")[0] == MODEL.format(name=now, version=0).rpartition("_v")[0]
    if field == "participants_per_round" and isinstance(now, float):  # a fraction
        invited = order.get("participants")
        return not (isinstance(invited, list | tuple) and invited) or first == math.ceil(
            now * len(invited)
        )
    if field == "participants" and isinstance(first, list | tuple) and isinstance(now, list):
        return sorted(map(str, first)) == sorted(map(str, now))
    if field == "hyperparams" and order.get("epsilon") and isinstance(now, Mapping):
        return _is_subset(now, first)  # Calibrating for epsilon added hyperparameters.
    if field == "hyperparams" and isinstance(first, Mapping) and isinstance(now, Mapping):
        first = _without_additions(first, now, order)
    return first == now


def _without_additions(
    first: Mapping[str, object], now: Mapping[str, object], order: Mapping[str, object]
) -> dict[str, object]:
    """Drop the first request's hyperparameters that its objective or its recipe added."""
    added = set() if order.get("recipe") is None else {*OPTIMIZATION_SETTINGS}
    added |= {AUC} if metric_of(str(order.get("objective"))) == AUC else set()
    if find_model_type(order.get("architecture")).is_fitted:
        added |= OBJECTIVE_HYPERPARAMS  # They may be the model's own.
    return {name: value for name, value in first.items() if name in now or name not in added}


def _is_subset(part: object, whole: object) -> bool:
    if isinstance(part, Mapping) and isinstance(whole, Mapping):
        return all(_is_subset(value, whole.get(name)) for name, value in part.items())
    return part == whole


def _format_value(value: object) -> str:
    if value is None:
        return "not given"
    text = value if isinstance(value, str) else to_json_line(value)
    return text if len(text) <= _MAX_VALUE_CHARS else text[: _MAX_VALUE_CHARS - 1] + "…"
