"""The state migrations of the services, for commands that open a service's state."""

from collections.abc import Mapping, Sequence
from typing import Final

from roost.chassis.core import Migration
from roost.coordinator.core.migrations import MIGRATIONS as COORDINATOR_MIGRATIONS
from roost.manager.core.migrations import MIGRATIONS as MANAGER_MIGRATIONS
from roost.proplet.core.migrations import MIGRATIONS as PROPLET_MIGRATIONS

MIGRATIONS: Final[Mapping[str, Sequence[Migration]]] = {
    "coordinator": COORDINATOR_MIGRATIONS,
    "manager": MANAGER_MIGRATIONS,
    "proplets": PROPLET_MIGRATIONS,
}
"""The state migrations of each service, by folder name. Other services have none yet."""
