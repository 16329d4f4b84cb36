"""Sampled experiments on more devices than a request can name (RULE-016)."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.mqtt.fleet_reader import NoDirectoryError
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.readiness_rule import has_readiness_rule, save_device_selector
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import MAX_PARTICIPANTS
from roost.protocol.round.planning.quorum import count_sample
from roost.protocol.round.timeouts import may_outlast_timeout
from roost.protocol.task.fleet import FleetEntry

_DEVICES_PER_PROFILE: Final = 10


@contextmanager
def sample_large_fleet(
    connection: BrokerConnection, given: PartialRequest, notify: Notify
) -> Iterator[PartialRequest]:
    """Yield an experiment request, with a selector if it matches too many devices to name.

    Until the block ends, the connection then lists only a few devices for each combination of
    capabilities and policies, which is all that the defaults and checks depend on.

    Raises:
        UsageError: If so large an experiment does not sample, or must ask every device first.
    """
    selector = {"labels": dict(given.labels or {}), "available": True}
    total = 0 if given.has_participants else _count_if_large(connection, selector)
    if total <= MAX_PARTICIPANTS:
        yield given
        return
    size = _sample_size(given, total)
    request = given.replace(participants_per_round=size)
    if not has_readiness_rule(request):
        if may_outlast_timeout(request.fields):  # The added `at_least` is not the user's.
            request = request.replace(timeout_is_default=True)
        request = save_device_selector(request.replace(at_least=request.k_of_n or size))
    notify(
        f"{total:,} devices match, so each round samples {size:,} of those that are ready; "
        "notes about devices name only examples"
    )
    with connection.fleet.restricted_to(_representatives(connection, selector, request)):
        yield request


def _count_if_large(connection: BrokerConnection, selector: dict[str, Any]) -> int:
    """Return the number of matching devices, or 0 if the fleet is small or cannot be queried."""
    if connection.fleet.announced_size <= MAX_PARTICIPANTS:
        return 0
    connection.fleet.extend_wait()
    try:
        return connection.fleet.query(limit=1, **selector).total
    except NoDirectoryError:
        return 0


def _sample_size(given: PartialRequest, total: int) -> int:
    need_every_device = {
        "--epsilon": given.epsilon,
        "--dataset": given.data,
        "a project": given.project,
    }
    for option, value in need_every_device.items():
        if value is not None:
            raise UsageError(
                f"{option} sends a task to every matching device first, which works for "
                f"up to {MAX_PARTICIPANTS:,} devices, but {total:,} match; select fewer by label"
            )
    share = given.participants_per_round or total
    size = count_sample(share, total)
    if size > MAX_PARTICIPANTS:
        raise UsageError(
            f"a round can have at most {MAX_PARTICIPANTS:,} participants, got {size:,}; sample "
            "fewer with --per-round (`per_round`)"
        )
    return size


def _representatives(
    connection: BrokerConnection, selector: dict[str, Any], request: PartialRequest
) -> list[FleetEntry]:
    """Return some devices of each profile, and the devices that the request names."""
    entries: list[FleetEntry] = []
    for page in connection.fleet.pages(per_profile=_DEVICES_PER_PROFILE, **selector):
        entries += page.entries
        if len(entries) >= MAX_PARTICIPANTS:
            del entries[MAX_PARTICIPANTS:]  # The coordinator still checks each sampled device.
            break
    for name in filter(None, (request.test_on, *(request.reserve or ()))):
        entries += connection.fleet.query(ids=(name,)).entries
    return entries
