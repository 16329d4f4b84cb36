"""The check of devices' privacy budgets, with the client's errors and warnings (BUDGET-024)."""

# Compatibility: 0.3.0, for the names that are marked as released.

from functools import partial
from typing import Self

from roost.client.errors import RoostError
from roost.client.requests.validation import (
    TrainingRequest,  # noqa: F401 - released
    dataset_name,  # noqa: F401 - released
    warn_excluded,
)
from roost.client.state.service_faults import Notify
from roost.protocol.round.planning.budget_limits import BudgetLimits, OverBudgetError
from roost.protocol.round.planning.dp_calibration import PrivacyTarget


class PrivacyBudgetCheck(BudgetLimits):
    """A check of a training request against the privacy budgets of its devices."""

    fit_plan_to_budgets = BudgetLimits.fit_plan_to_budgets  # Its released alias looks here.

    def require_budget(self, wish: PrivacyTarget, least: float, tell: Notify | None) -> Self:
        """Call `select_affordable`, but raise `RoostError` if too few devices remain."""
        try:
            return self.select_affordable(wish, least, partial(warn_excluded, tell=tell))
        except OverBudgetError as error:
            raise RoostError(str(error)) from None
