"""The server's part of SCAFFOLD."""

from roost.coordinator.core.strategies import Client, ClientStrategy, RoundPlan


class SampledShare(ClientStrategy):
    """FedAvg that sends each client the fraction of all clients that train in its round."""

    def configure(self, _client: Client, plan: RoundPlan) -> dict[str, float]:
        """Return the factor for the change in the global control variate."""
        return {"sampled_share": len(plan.selected) / len(plan.clients)}
