"""Validation of round and experiment requests, beyond the format of individual fields."""

import re
from collections import Counter

from roost.protocol.round.feature_compatibility import find_conflict, request_features
from roost.protocol.round.hyperparameter_limits import find_nesting_error
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, RoundStart, UpdateType
from roost.protocol.round.model_types.registry import MODEL_TYPES
from roost.protocol.round.planning import evaluation_rounds
from roost.protocol.round.planning.device_speeds import find_step_budget_error
from roost.protocol.round.planning.dp_spelling import reject_misspelled_dp_settings
from roost.protocol.round.privacy import DP_SGD, DpSgd, dp_sgd_of
from roost.protocol.round.reserve_launch_ids import reserve_launch_id
from roost.protocol.round.result_table import MAX_LISTED_DEVICES
from roost.protocol.round.strategy_specs import (
    StrategyLookup,
    find_strategy_error,
    strategy_features,
)
from roost.protocol.round.topics import unquantized_topic
from roost.protocol.task.cron import MIN_VALID_TIME, next_run_after
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.secure_sum.sum_graph import find_early_close_error
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.ids import MAX_DERIVED_LENGTH, WHOLE_DERIVED_ID, derive_id
from roost.wire.name_lists import abbreviate_names
from roost.wire.refusal import RejectedError

COMMON_HYPERPARAMS = ("dataset", DP_SGD)
"""The hyperparameters that decide a task's data and privacy spend, which no client can override."""
_QUANTIZED_NEEDS_DELTAS = (
    "training from a quantized model requires delta updates, or its rounding errors would end up "
    "in the new version; set update_type to F16, I8 or topk:0.05"
)
_EPSILON_NOT_CALIBRATED = (
    "epsilon alone adds no noise; submit the request with `--epsilon`, the client library or the "
    "REST API, which calibrate the hyperparameter dp_sgd from it"
)
_NO_HOLDOUT = (
    "evaluate_every needs held-out samples, but the hyperparameter `holdout` is 0; remove one of "
    "the two, or set test_on to a device with a test set"
)


def find_experiment_error(request: ExperimentStart, lookup: StrategyLookup) -> str | None:
    """Return why an experiment request is invalid, or None. `lookup` finds its strategy."""
    id_ = evaluation_rounds.longest_round_id(request)
    count, available = request.participants_per_round, len(request.participants)
    misuses = (model_type.find_experiment_error(request) for model_type in MODEL_TYPES)
    problem = next(filter(None, misuses), None) or _selection_problem(request)
    problem = problem or find_schedule_error(request)
    if problem := problem or _baseline_problem(request) or find_promotion_error(request):
        return problem
    if count is not None and count > available and request.among is None:
        return f"participants_per_round is {count}, but there are only {available} participants"
    if count is not None and request.k_of_n > count:
        return f"k_of_n is {request.k_of_n}, but each round invites only {count}"
    if (
        request.evaluate_every
        and request.test_on is None
        and not evaluation_rounds.has_holdout(request)
    ):
        return _NO_HOLDOUT
    if request.at_least is None:
        return find_policy_error(request, id_, lookup)
    # The participants vary from round to round, so validate the smallest possible round.
    fewest = min(request.k_of_n, request.at_least)
    smallest = request.model_copy(update={"k_of_n": fewest})
    return find_policy_error(smallest, id_, lookup, fewest if request.among else 0)


def find_promotion_error(request: ExperimentStart) -> str | None:
    """Return why an experiment could never score a candidate for promotion, or None."""
    if not request.promote or request.test_on is not None:
        return None
    fix = "name a test device with --test-on (`test_on`)"
    if not evaluation_rounds.has_holdout(request):
        return f"promotion needs scores, but the hyperparameter `holdout` is 0; remove it, or {fix}"
    is_script = all(image.startswith(PROGRAM_SCHEME) for image in request.task_wasm_image.split())
    if is_script and (DP_SGD in request.hyperparams or request.epsilon is not None):
        return f"promotion needs scores, but scripts report none under differential privacy; {fix}"
    return None


def _baseline_problem(request: ExperimentStart) -> str | None:
    """Return why an experiment cannot have the local baselines that it requests, or None."""
    if not request.local_baselines:
        return None
    if (count := len(request.participants) + len(request.reserve or ())) > MAX_LISTED_DEVICES:
        return (
            f"local baselines support at most {MAX_LISTED_DEVICES} devices, got {count}; select "
            "fewer, or leave out --local-baselines (`local_baselines`)"
        )
    if not evaluation_rounds.has_holdout(request):
        return (
            "local baselines need held-out samples; remove the hyperparameter `holdout`, which is 0"
        )
    return None


def _selection_problem(request: ExperimentStart) -> str | None:
    """Return why an experiment's participant rule is invalid or unsatisfiable, or None."""
    if request.test_on in (request.reserve or ()):
        return f"{request.test_on} has the test set, so it cannot be in the reserve"
    if request.at_least is None:
        options = [name for name in ("among", "idle", "on_power", "cron") if getattr(request, name)]
        return (
            f"{options[0]} requires at_least, the minimum number of devices per round"
            if options
            else None
        )
    if request.among is not None:
        return "specify among or participants, not both" if request.participants else None
    named = len(request.participants) + len(request.reserve or ())
    if request.at_least > named:
        return f"at_least is {request.at_least}, but the request lists only {named}"
    return None


def find_policy_error(
    policy: RoundStart | ExperimentStart, id_: str, lookup: StrategyLookup, stragglers: int = 0
) -> str | None:
    """Return why a round policy is invalid, or None.

    Args:
        policy: The round or experiment request.
        id_: The id of its round.
        lookup: Finds a strategy by name.
        stragglers: The number of stragglers from earlier rounds that may also count in it.
    """
    invited = policy.participants
    longest = max((len(derive_id(id_, proplet_id)) for proplet_id in invited), default=0)
    if longest > MAX_DERIVED_LENGTH:
        return (
            f"round id and participant id total {longest} characters; the limit is "
            f"{MAX_DERIVED_LENGTH}"
        )
    if not invited and not getattr(policy, "among", None):
        return "participants is empty"
    duplicates = sorted(proplet_id for proplet_id, count in Counter(invited).items() if count > 1)
    if duplicates:
        return f"participants lists {abbreviate_names(duplicates)} more than once"
    if policy.k_of_n > len(invited) + stragglers + len(policy.reserve or ()):
        return f"k_of_n is {policy.k_of_n}, but only {len(invited)} are invited"
    for name, limit in (("at_least", policy.at_least), ("k_of_n", policy.k_of_n)):
        if limit is not None and policy.min_updates > limit:
            return f"min_updates must be at most {name} ({limit}), got {policy.min_updates}"
    features = request_features(dict(policy)) | strategy_features(policy.strategy, lookup)
    conflict = find_conflict(features)
    problem = (
        _secure_aggregation_problem(policy) or _quantization_problem(policy) or _dp_problem(policy)
    )
    problem = problem or (str(conflict) if conflict else _reserve_problem(policy, id_))
    problem = problem or find_step_budget_error(policy) or _deadline_problem(policy)
    problem = problem or find_nesting_error(policy.hyperparams) or _override_problem(policy)
    return problem or find_strategy_error(policy, lookup)


def _override_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Return an error message if a participant's own hyperparameters change a common one."""
    for field in ("client_hyperparams", "local_hyperparams"):
        for participant, values in (getattr(policy, field, None) or {}).items():
            for name in COMMON_HYPERPARAMS:
                if values.get(name) != policy.hyperparams.get(name):
                    return f"{field} of {participant} must have the same {name} as hyperparams"
    return None


def _deadline_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Return an error message if the request's hard limit comes before its timeout."""
    if policy.deadline_s is None or not policy.has_timeout or policy.deadline_s >= policy.timeout_s:
        return None
    return (
        f"deadline_s must be at least timeout_s ({policy.timeout_s:g}), got {policy.deadline_s:g}"
    )


def _reserve_problem(policy: RoundStart | ExperimentStart, id_: str) -> str | None:
    """Return why a request's list of reserve (standby) devices is invalid, or None."""
    names, after_s = policy.reserve, policy.reserve_after_s
    if not names:
        return None if after_s is None else "reserve_after_s requires a reserve"
    duplicates = [
        proplet_id for proplet_id, n in Counter((*policy.participants, *names)).items() if n > 1
    ]
    if duplicates:
        return f"{duplicates[0]} is listed more than once in participants and reserve"
    if after_s is not None and after_s >= policy.timeout_s:
        return (
            f"reserve_after_s is {after_s:g}, but the round times out after {policy.timeout_s:g} s"
        )
    task_id = derive_id(reserve_launch_id(id_, len(names)), max(names, key=len))
    if len(task_id) > MAX_DERIVED_LENGTH or not re.match(WHOLE_DERIVED_ID, task_id):
        return f"the round id is too long for a reserve, whose task id would be {task_id}"
    return None


def _secure_aggregation_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Return why the request cannot use secure aggregation, or None."""
    if policy.update_type is not UpdateType.SUM:
        return None
    minimum = policy.sum_of or MIN_SUM_DEVICES
    has_selector = isinstance(policy, ExperimentStart) and policy.among is not None
    listed = len(policy.participants)
    if not has_selector and max(listed, policy.k_of_n) < minimum:
        return (
            f"secure aggregation needs at least {minimum} participants, got {listed}: the sum of "
            "fewer devices reveals too much about each; add "
            + ("a device" if minimum - listed == 1 else f"{minimum - listed} devices")
        )
    # The sample size comes first, because clients derive k_of_n from it.
    sample_size = policy.participants_per_round if isinstance(policy, ExperimentStart) else None
    counts = {
        "participants_per_round": sample_size,
        "at_least": policy.at_least,
        "k_of_n": policy.k_of_n,
    }
    for name, count in counts.items():
        if count is not None and count < minimum:
            return (
                f"{name} must be at least {minimum} with secure aggregation, got {count}: the sum "
                f"of fewer devices reveals too much about each; raise {name} to {minimum} or more"
            )
    if has_selector or (isinstance(policy, ExperimentStart) and policy.at_least):
        return None  # The number of participants is known only when a round starts.
    return find_early_close_error(min(listed, sample_size or listed), policy.k_of_n, "k_of_n")


def dp_settings_of(policy: RoundStart) -> DpSgd | None:
    """Return the round's DP-SGD settings, or None if they are absent or invalid."""
    try:
        return dp_sgd_of(policy.hyperparams)
    except ValueError:
        return None


def _dp_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Return why the request's differential privacy settings are invalid, or None."""
    if policy.epsilon is not None:
        return _EPSILON_NOT_CALIBRATED
    try:
        reject_misspelled_dp_settings(policy.hyperparams)
        dp_sgd = dp_sgd_of(policy.hyperparams)
    except RejectedError as error:
        return f"invalid hyperparams: {error.detail}"
    except ValueError as error:
        return str(error)
    if dp_sgd is None or isinstance(policy, EvaluationStart):
        return None
    return (
        "dp_sgd.steps must be at least 1 in a training round, got 0" if dp_sgd.steps == 0 else None
    )


def _quantization_problem(policy: RoundStart | ExperimentStart) -> str | None:
    """Return an error message if full parameters would be trained from a quantized model."""
    is_quantized = unquantized_topic(policy.model_uri) != policy.model_uri
    sends_parameters = policy.update_type in (None, UpdateType.F32)
    is_evaluation = isinstance(policy, EvaluationStart)
    return (
        _QUANTIZED_NEEDS_DELTAS if is_quantized and sends_parameters and not is_evaluation else None
    )


def find_schedule_error(request: ExperimentStart) -> str | None:
    """Return an error message if the request's schedule is invalid, otherwise None."""
    if request.cron is None:
        is_stray = request.zone is not None or request.within_s is not None
        return (
            "zone and within_s apply only to scheduled rounds; set cron too" if is_stray else None
        )
    try:
        next_run_after(request.cron, request.zone or "UTC", MIN_VALID_TIME)
    except RejectedError as refused:
        return refused.detail
    return None
