"""What a policy must keep to beside the form of its fields."""

from collections import Counter

from roost.coordinator.core import experiment_measuring
from roost.coordinator.core.states import Policy
from roost.coordinator.core.strategy_loader import strategy_problem
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, RoundStart, UpdateType
from roost.protocol.round.privacy import DpSgd, dp_sgd_of, remembers
from roost.protocol.round.topics import copied_from
from roost.protocol.task.sums import LEAST
from roost.wire.ids import MAX_DERIVED_LENGTH, derive

_SHOWN = 5
_ROUNDED = (
    "participants get a short copy of the model, whose rounding would be in the new one if they "
    "sent whole parameters: say with update_type how differences travel (F16, I8 or topk:0.05)"
)
_NOT_CHOSEN = (
    "epsilon adds no noise by itself: order with `--epsilon`, the client library or the API, which "
    "choose the hyperparameter dp_sgd for it"
)
_NOTHING_HELD_OUT = (
    "evaluate_every has participants measure on samples that they do not train on, and with the "
    "hyperparameter `holdout` 0 there are none: leave one of the two out, or name a device with a "
    "test set in test_on"
)


def experiment_problem(order: ExperimentStart, id_: str) -> str | None:
    """Say why an experiment cannot be carried out, its longest round id being this one, or None."""
    count, there = order.participants_per_round, len(order.participants)
    if count is not None and count > there:
        return f"participants_per_round is {count}, but there are only {there} participants"
    if count is not None and order.k_of_n > count:
        return f"k_of_n is {order.k_of_n}, but each round invites only {count}"
    if (
        order.evaluate_every
        and order.test_on is None
        and not experiment_measuring.has_samples(order)
    ):
        return _NOTHING_HELD_OUT
    return policy_problem(order, id_)


def policy_problem(policy: RoundStart | ExperimentStart, id_: str, late: int = 0) -> str | None:
    """Say why a policy cannot be carried out, or None.

    Args:
        policy: What is ordered.
        id_: Of its round.
        late: How many others still train for earlier rounds and may count in it.
    """
    invited = policy.participants
    longest = max((len(derive(id_, each)) for each in invited), default=0)
    if longest > MAX_DERIVED_LENGTH:
        return f"round id and participant have {longest} letters, {MAX_DERIVED_LENGTH} are allowed"
    if not invited:
        return "participants is empty"
    twice = sorted(each for each, count in Counter(invited).items() if count > 1)
    if twice:
        return f"participants names {', '.join(twice[:_SHOWN])} more than once"
    if policy.k_of_n > len(invited) + late:
        return f"k_of_n is {policy.k_of_n}, but only {len(invited)} are invited"
    if policy.min_updates > policy.k_of_n:
        return f"min_updates is {policy.min_updates}, more than k_of_n, which is {policy.k_of_n}"
    problem = _sum_problem(policy) or _rounding_problem(policy) or _noise_problem(policy)
    return problem or strategy_problem(policy, Policy.of(policy).fewest)


def _sum_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Say why the updates of an order cannot come as one private sum, or None."""
    if policy.update_type is not UpdateType.SUM:
        return None
    least = policy.sum_of or LEAST
    if policy.k_of_n < least:
        return (
            f"k_of_n is {policy.k_of_n}, and with update_type sum at least {least}: the sum of "
            "fewer devices tells too much of each"
        )
    if isinstance(policy, ExperimentStart) and policy.max_staleness:
        return "a sum is closed once, so late updates cannot count: leave max_staleness out"
    return None


def noise_of(policy: RoundStart) -> DpSgd | None:
    """Return with what noise a round is ordered; None also where that cannot be read."""
    try:
        return dp_sgd_of(policy.hyperparams)
    except ValueError:
        return None


def _noise_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Say why participants cannot train with the noise that an order asks for, or None."""
    if policy.epsilon is not None:
        return _NOT_CHOSEN
    try:
        dp_sgd = dp_sgd_of(policy.hyperparams)
    except ValueError as error:
        return str(error)
    if dp_sgd is None or isinstance(policy, EvaluationStart):
        return None
    if dp_sgd.steps == 0:
        return "dp_sgd has 0 steps, and so trains nothing"
    return remembers(policy.hyperparams, policy.update_type)


def _rounding_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Say if new parameters would come from a rounded copy of the model."""
    is_copied = copied_from(policy.model_uri) != policy.model_uri
    is_whole = policy.update_type in (None, UpdateType.F32)
    measures = isinstance(policy, EvaluationStart)
    return _ROUNDED if is_copied and is_whole and not measures else None
