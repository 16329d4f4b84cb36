"""Default timeouts of a round, which follow its model's size and its work (ROUND-120)."""

import math
from collections.abc import Mapping
from typing import Any, Final

from roost.wire.message import MAX_SECONDS

BASE_TIMEOUT_S: Final = 300.0
"""The default timeout of a round with a small model."""
DEFAULT_DEADLINE_S: Final = 86_400.0
"""The hard limit of a round whose request has no timeout. The shipped binding uses the same."""
SMALL_MODEL_BYTES: Final = 8_000_000
"""Up to this size, a model's transfers are too short to affect a round's timeout."""
TIMEOUT_IS_DEFAULT: Final = "timeout_is_default"
"""The request field that lets a round wait for its participants after `timeout_s`."""
_EXACT_TIME_FIELDS: Final = ("timeout_s", "reserve_after_s", "max_staleness", "at_least")
_LINK_BYTES_PER_S: Final = 2_500_000  # 20 Mbit/s
_WORK_BYTES_PER_S: Final = 1_000_000  # loading, training and saving the model
_MASKED_SIZE_FACTOR: Final = 10
"""A masked input has up to 20 bytes per parameter, and a 16-bit model has 2."""
_DEADLINE_FACTOR: Final = 4
_WORK_FACTOR: Final = 10
_MINUTE_S: Final = 60


def is_large_model(size: int) -> bool:
    """Return whether a model of `size` bytes needs more time than a small one."""
    return size > SMALL_MODEL_BYTES


def transfer_time_s(size: int) -> float:
    """Return the seconds allowed for transferring `size` bytes in one direction."""
    return size / _LINK_BYTES_PER_S


def total_time_s(size: int) -> float:
    """Return the seconds allowed to add and send a secure sum for a model of `size` bytes."""
    return transfer_time_s(size * _MASKED_SIZE_FACTOR) if is_large_model(size) else 0.0


def default_timeout_s(
    size: int, base_s: float = BASE_TIMEOUT_S, *, is_summed: bool = False
) -> float:
    """Return the timeout of a round whose request has none.

    Args:
        size: The size of the model's file in bytes.
        base_s: The timeout that the round would have with a small model.
        is_summed: Whether the round uses secure aggregation, whose uploads are larger.
    """
    if not is_large_model(size):
        return base_s
    upload = size * (_MASKED_SIZE_FACTOR if is_summed else 1)
    extra_s = transfer_time_s(size + upload) + size / _WORK_BYTES_PER_S
    return min(MAX_SECONDS, base_s + _MINUTE_S * math.ceil(extra_s / _MINUTE_S))


def may_outlast_timeout(experiment: Mapping[str, Any]) -> bool:
    """Return whether the rounds of an experiment request wait for their participants (ROUND-140).

    They do unless the user gave a timeout, or an option that says how to treat stragglers.
    """
    if (is_default := experiment.get(TIMEOUT_IS_DEFAULT)) is not None:
        return bool(is_default)
    is_exact = any(experiment.get(name) is not None for name in _EXACT_TIME_FIELDS)
    return not is_exact and experiment.get("on_timeout") != "aggregate"


def default_deadline_s(timeout_s: float) -> float:
    """Return the hard limit of a round whose timeout may be extended."""
    return min(MAX_SECONDS, max(DEFAULT_DEADLINE_S, _DEADLINE_FACTOR * timeout_s))


def default_timeout_fields(
    size: int,
    base_s: float = BASE_TIMEOUT_S,
    *,
    deadline_s: float | None = None,
    is_summed: bool = False,
    waits: bool = False,
) -> dict[str, float]:
    """Return `timeout_s` and, if it may be extended, `deadline_s` for a request without them.

    Transfers do not extend the timeout of a secure sum. `deadline_s` is the request's own hard
    limit, if any, and `waits` is the result of `may_outlast_timeout`. The other arguments are as
    for `default_timeout_s`.
    """
    timeout_s = default_timeout_s(size, base_s, is_summed=is_summed)
    marker = {TIMEOUT_IS_DEFAULT: True} if waits else {}
    if deadline_s is not None:
        return {"timeout_s": min(timeout_s, deadline_s), **marker}
    if not waits and (is_summed or not is_large_model(size)):
        return {"timeout_s": timeout_s}
    return {"timeout_s": timeout_s, "deadline_s": default_deadline_s(timeout_s), **marker}


def round_timeout_s(work_s: float) -> float:
    """Return a round timeout that is long enough even for a device that has slowed down."""
    return float(min(max(BASE_TIMEOUT_S, _WORK_FACTOR * work_s), MAX_SECONDS))
