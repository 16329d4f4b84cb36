"""Which machines of a site are running, and which server is active for each service."""

import time
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from roost.chassis.errors import ChassisError
from roost.chassis.storage.postgres.backend import describe_folder, lease_holders
from roost.chassis.storage.postgres.database import SharedSessionError
from roost.client.errors import RoostError, UsageError
from roost.site.service_registry import BRIDGE
from roost.site.shared.database import LEASED_SERVICES, Machine, SiteDatabase
from roost.site.shared.membership import BROKER, Membership
from roost.site.state_dir import StateDir

_APPLY_TIMEOUT_S: Final = 8.0
"""Less than the time that the join server allows a device's request to leave."""
_POLL_S: Final = 0.1


@dataclass(frozen=True)
class Roles:
    """The services that are active on one server, and those that are active on another."""

    active: tuple[str, ...]
    standby: tuple[str, ...]


def local_roles(member: Membership, database: SiteDatabase) -> Roles | None:
    """Return a server's roles, or None while a service that every site runs has no leader."""
    leaders = database.leaders()
    if {*LEASED_SERVICES} - {BRIDGE} - {*leaders}:
        return None
    active = tuple(name for name, place in leaders.items() if place == member.place)
    return Roles(active, tuple(name for name in leaders if name not in active))


def wait_for_machines(member: Membership) -> list[Machine]:
    """Wait briefly for the running machines to apply all changes, and return all machines."""
    deadline = time.monotonic() + _APPLY_TIMEOUT_S
    with closing(SiteDatabase(member)) as database:
        while True:
            machines = database.machines()
            is_done = all(machine.is_current for machine in machines if machine.is_online)
            if is_done or time.monotonic() > deadline:
                return machines
            time.sleep(_POLL_S)


def have_brokers_applied(member: Membership) -> bool:
    """Wait briefly for the brokers to apply all changes, and return whether all of them have."""
    try:
        brokers = [machine for machine in wait_for_machines(member) if machine.role == BROKER]
    except RoostError:
        return False
    return bool(brokers) and all(broker.is_current for broker in brokers)


def require_only_server(url: str, state: StateDir) -> None:
    """Check that no other server runs the services of a site that cannot have a standby.

    Raises:
        UsageError: If one does, or a transaction pooler makes it impossible to tell.
    """
    try:
        leaders = lease_holders(url, LEASED_SERVICES)
    except SharedSessionError as error:
        raise UsageError(f"ROOST_STORE_URL: {error}") from None
    except ChassisError:
        return  # The services report it.
    places = {folder.rpartition("/")[0] for folder in leaders.values()}
    if others := sorted(places - {"", describe_folder(state.root)}):
        raise UsageError(explain_refused_standby(others[0]))


def explain_refused_standby(active: str) -> str:
    """Return the error message for a second server that would lack the files or the devices."""
    return (
        f"the site in ROOST_STORE_URL is running on {active}, and a standby needs its files and "
        "its broker too: on both servers, set ROOST_BLOB_URL and use --broker URL. For a separate "
        "site, add a different ?schema= to ROOST_STORE_URL"
    )
