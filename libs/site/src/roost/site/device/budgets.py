"""The spent and remaining privacy budgets of a device's datasets."""

from dataclasses import dataclass

from roost.client.errors import UsageError
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.core.data_grants import PrivacyBudgetLimit, privacy_budgets_by_mount
from roost.proplet.core.privacy_ledger import PrivacyBudgetLedger
from roost.protocol.task.privacy_budgets import format_epsilon
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import read_rules


@dataclass(frozen=True)
class BudgetStatus:
    """The privacy budget of one dataset.

    Attributes:
        dataset: The dataset's name.
        epsilon: The total epsilon that the owner allows.
        delta: The delta at which epsilon is computed.
        spent: The epsilon that tasks have spent, rounded up.
        left: The remaining epsilon, or None while no task can read the dataset.
        tasks: The number of tasks that were charged.
        problem: The reason that the ledger is blocked, or None.
    """

    dataset: str
    epsilon: float
    delta: float
    spent: float
    left: float | None
    tasks: int
    problem: str | None

    def __str__(self) -> str:
        """Describe the remaining budget."""
        if self.left is None:
            return f"{self.dataset}: blocked, after at least epsilon {self.spent:g} was spent"
        return f"{self.dataset}: epsilon {self.left:g} of {self.epsilon:g} is left"


def summarize_budget(
    dataset: str, limit: PrivacyBudgetLimit, ledger: PrivacyBudgetLedger
) -> BudgetStatus:
    """Return what a ledger leaves of a budget."""
    spent, problem = float(format_epsilon(ledger.budget(limit).spent)), ledger.integrity_problem
    left = None if problem else max(0.0, round(limit.epsilon - spent, 6))
    return BudgetStatus(
        dataset, limit.epsilon, limit.delta, spent, left, len(ledger.entries), problem
    )


def read_budgets(proplet: LocalProplet) -> tuple[BudgetStatus, ...]:
    """Return the budgets of a proplet's datasets, sorted by name.

    Raises:
        UsageError: If the terms or a ledger are unreadable.
    """
    limits = privacy_budgets_by_mount(read_rules(proplet.rules))
    ledgers = PrivacyLedgerStore(proplet.state)
    try:
        return tuple(
            summarize_budget(dataset, limit, ledgers.read_without_lock(dataset))
            for dataset, limit in sorted(limits.items())
        )
    except OSError as error:
        raise UsageError(f"cannot use {error.filename}: {error.strerror}") from error
