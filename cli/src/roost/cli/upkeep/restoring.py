"""Whether what a backup holds can be gone on from by the services of this Roost."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from roost.chassis.core import Migration
from roost.chassis.schema import refuse_newer
from roost.cli.upkeep.contents import databases
from roost.manager.core.migrations import MIGRATIONS as MANAGERS
from roost.proplet.core.migrations import MIGRATIONS as PROPLETS

#: What makes older states of a service present ones, by its folder. Who is not here has none yet.
MIGRATIONS: Final[Mapping[str, Sequence[Migration]]] = {"manager": MANAGERS, "proplets": PROPLETS}


def refuse_newer_states(folder: Path) -> None:
    """Look at each service's database in a folder that is laid out as a state folder.

    Raises:
        roost.chassis.errors.StateNewer: one was written by a newer Roost.
    """
    for path in databases(folder):
        parts = path.relative_to(folder).parts
        refuse_newer(path, MIGRATIONS.get(parts[2] if parts[0] == "teams" else parts[0], ()))
