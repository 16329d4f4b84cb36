"""Publishing version 0 of a table model whose architecture the user chooses."""

from collections.abc import Sequence

from roost.client.model_choice import check_architecture
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.draft import QueryContext
from roost.client.state.queries import online_proplets
from roost.client.tabular.model_builder import publish_tabular_model
from roost.client.trees.devices import choose_sum_size, select_capable_devices, setup_protection
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model_types.registry import find_model_type


def publish_model_from_devices(
    context: QueryContext,
    name: str,
    dataset: str,
    participants: Sequence[str] | None,
    *,
    architecture: str,
    hidden: Sequence[int],
    seed: int = 0,
    sum_of: int | None = None,
) -> ModelVersion:
    """Build an MLP or boosted trees for the devices' tables; see `publish_tabular_model`.

    Trees always use the private queries, and need `sum_of` with fewer than three devices.
    """
    check_architecture(architecture)
    protection = PrivacyProtection.of({"sum_of": sum_of})
    if find_model_type(architecture).is_fitted:
        names = participants or online_proplets(context.wire, draining=False)
        participants, _ = select_capable_devices(context, dataset, names)
        protection = setup_protection(choose_sum_size(context.wire, dataset, participants, sum_of))
    version, _ = publish_tabular_model(
        context, name, dataset, participants, hidden, seed,
        protection=protection, architecture=architecture,
    )  # fmt: skip
    return version
