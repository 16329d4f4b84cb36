"""The budget checks and explanations that clients and the coordinator share."""

from dataclasses import replace

import pytest
from roost.client.formatting.notices import format_notice
from roost.client.requests.defaults import build_request
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.messages import (
    Among,
    ExperimentStart,
    RoundComplete,
    RoundStart,
    RoundStatus,
)
from roost.protocol.round.planning import dp_planning
from roost.protocol.round.planning.budget_limits import BudgetLimits, OverBudgetError
from roost.protocol.round.planning.dp_calibration import (
    BudgetExhaustedError,
    PrivacyTarget,
    calibrate,
)
from roost.protocol.round.planning.quorum import has_quorum
from roost.protocol.round.planning.row_count import RowCount, UnreachableEpsilonError
from roost.protocol.round.planning.steps import Occasion, PlanRequest, Step, plan_steps
from roost.protocol.round.privacy import merge_mechanisms
from roost.protocol.task.privacy_budgets import Budget

from tests.support.model_versions import version

FIELDS = {
    "model_uri": "fl/models/m_v0",
    "task_wasm_image": "file:guest",
    "participants": list("abc"),
    "k_of_n": 2,
}
ROUND = build_request(RoundStart, {**FIELDS, "round_id": "r"})
SMALL = {"a": Budget(epsilon=0.2, delta=1e-5)}


def experiment(**fields):
    return build_request(ExperimentStart, {**FIELDS, "experiment_id": "e", "rounds": 2, **fields})


@pytest.mark.parametrize("order", [ROUND, experiment(at_least=2, participants_per_round=2)])
def test_device_with_too_little_budget_is_left_out(order):
    limits, warnings = BudgetLimits(order, SMALL), []
    target = dp_planning.build_target(order, 1, limits, None, ())
    assert not limits.select_affordable(target, 0.1, warnings.append).budgets
    assert limits.select_affordable(replace(target, epsilon=0.1), 0.1, warnings.append) == limits
    assert warnings == ["the privacy budget on a may run out before the last round"]


def test_test_device_must_afford_the_request():
    target = PrivacyTarget(1, before=merge_mechanisms((6.0, 1.0, 1)))
    with pytest.raises(OverBudgetError, match=r"fits is 0\.6"):
        BudgetLimits(experiment(test_on="a"), SMALL).select_affordable(target, 0.1, print)
    with pytest.raises(BudgetExhaustedError):
        dp_planning.plan_row_count(replace(target, epsilon=0.5))


def test_a_new_model_that_cannot_meet_its_epsilon_needs_fewer_rounds():
    count = RowCount(ROUND, 0.5, BudgetLimits(ROUND, {}), None, merge_mechanisms((6.0, 1.0, 1)))
    with pytest.raises(UnreachableEpsilonError, match="Use a larger one, or fewer rounds"):
        count.check(print)


def test_calibration_names_the_spend_of_earlier_rounds():
    carried = merge_mechanisms((6.0, 1.0, 1))
    count = RowCount(ROUND, 3, BudgetLimits(ROUND, {}), version(0), carried)
    outcome = RoundComplete.model_construct(
        outcome=RoundStatus.COMPLETED,
        updates=2,
        base_evaluation={"num_samples": 1000},
        privacy=compose_spend(carried, 1e-5),
    )
    notices = count.calibrate(count.build_request("rows"), outcome).notices
    assert "from earlier rounds on fl/models/m_v0 that failed" in notices[-1].text


@pytest.mark.parametrize(
    ("selection", "steps"),
    [
        ({}, ()),
        ({"among": Among(labels={"room": "attic"})}, (Step.COUNT_ROWS,)),
        ({"among": None, "participants": ("a",)}, ()),
    ],
)
def test_a_resumed_selector_counts_rows_only_if_it_changes(selection, steps):
    """EXP-068."""
    noise = calibrate(PrivacyTarget(1), 100).hyperparams
    rule = {"participants": [], "among": {"labels": {"room": "lab"}}, "at_least": 1}
    earlier = experiment(hyperparams=noise, **rule)
    request = PlanRequest.of(Occasion.RESUME, {**dict(earlier), **selection}, earlier=earlier)
    assert plan_steps(request).steps == steps


def test_noise_grows_until_the_plan_fits_the_budget():
    target = PrivacyTarget(0.203)
    plan = BudgetLimits(ROUND, SMALL).fit_plan_to_budgets(target, 100, ())
    assert plan.dp_sgd.noise > calibrate(target, 100).dp_sgd.noise


def test_quorum_without_one_device():
    assert has_quorum(experiment(k_of_n=3, on_timeout="aggregate"), {"a"})
    assert not has_quorum(experiment(update_type="sum"), {"a"})
    assert not has_quorum(experiment(participants_per_round=2), {"a"})


@pytest.mark.parametrize(
    ("rows", "columns", "phrases"),
    [
        (20, 3, ("predictions will be noisy", "accuracy is not evaluated")),
        (50_000, 3, ("1 evaluation round to", "even if the experiment fails")),
        (50_000, None, ("and this noise, MNIST loses",)),
    ],
)
def test_plan_is_explained(rows, columns, phrases):
    target = PrivacyTarget(1, measures_last=True, parameters=100, columns=columns)
    plan = calibrate(target, rows)
    lines = dp_planning.describe_plan(ROUND, plan, rows, "row", is_table=bool(columns))
    text = " ".join(
        map(format_notice, (*lines, *dp_planning.describe_evaluation_cost(target, plan)))
    )
    assert all(phrase in text for phrase in phrases)
