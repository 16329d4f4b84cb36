"""Client selection by loss."""

import math

from roost.coordinator.core.strategies import Client, ClientStrategy, RoundPlan


class HighestLoss(ClientStrategy):
    """FedAvg on the clients that last reported the highest loss. Unknown clients come first."""

    def select(self, plan: RoundPlan) -> list[Client]:
        """Return as many clients as `--per-round` requests."""
        ranked = sorted(plan.clients, key=lambda client: -client.evaluation.get("loss", math.inf))
        return ranked[: len(plan.selected)]
