"""Applying device owners' requirements for secure aggregation to requests."""

from collections.abc import Iterable

from roost.client.errors import UsageError
from roost.client.requests.partial_request import PartialRequest
from roost.protocol.round.messages import UpdateType
from roost.protocol.round.planning.quorum import dataset_name, find_required_sum_size
from roost.protocol.task.presence import Presence


def required_secure_sum_devices(cards: Iterable[Presence], mounts: Iterable[str]) -> int | None:
    """Return the minimum number of devices that owners require in a secure sum over these mounts.

    Args:
        cards: The devices' presence messages.
        mounts: The mount names, with or without the `?` suffix that marks a mount as optional.

    Returns:
        The largest required minimum, or None if no owner requires a secure sum.
    """
    names = {mount.removesuffix("?") for mount in mounts}
    minimums = (presence.sums_of.get(name, 0) for presence in cards for name in names)
    return max(minimums, default=0) or None


def apply_secure_aggregation_policies(
    cards: Iterable[Presence], request: PartialRequest
) -> PartialRequest:
    """Return the round request with secure aggregation enabled if it or a device owner needs it.

    A request that cannot use secure aggregation is returned unchanged; validation then rejects it
    or warns.

    Args:
        cards: The presence messages of all devices.
        request: The request, with its participants.

    Raises:
        UsageError: If the request combines `sum_of` with another update type.
    """
    update_type, sum_of = request.update_type, request.sum_of
    if update_type not in (None, UpdateType.SUM):
        if sum_of is not None:
            raise UsageError(
                f"sum_of requests secure aggregation, which conflicts with update_type "
                f"{update_type}: remove update_type"
            )
        return request
    if request.max_staleness:
        return request
    invited, mount = {*request.participants}, dataset_name(request)
    minimums = (card.sums_of.get(mount, 0) for card in cards if card.proplet_id in invited)
    sum_of = find_required_sum_size(minimums, sum_of, update_type, allows_stale=False) or sum_of
    return request if sum_of is None else request.replace(update_type=UpdateType.SUM, sum_of=sum_of)
