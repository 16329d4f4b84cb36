"""The record that makes a broker directory one machine's copy of a shared site."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from roost.client.errors import RoostError
from roost.site.secret_files import write_private

FILE_NAME: Final = "shared.json"
WORKLOADS: Final = "workloads"
"""The subdirectory of the broker directory that holds the site's workload bindings."""
PASSPHRASE_VARIABLE: Final = "ROOST_CA_PASSPHRASE"  # noqa: S105 - a name
SERVER: Final = "server"
BROKER: Final = "broker"


class DatabaseUnavailableError(RoostError):
    """The site's database cannot be reached, or did not complete a statement."""


@dataclass(frozen=True)
class Membership:
    """A machine's role in a shared site, and the settings that differ between machines.

    Attributes:
        store_url: The URL of the site's database, including any password.
        role: `SERVER` or `BROKER`.
        place: The machine's host name and state folder, as `HOST:PATH`.
        listen: The address on which the machine listens, or None if Roost does not run the site's
            brokers.
        own_workloads: The folder from which `roost workload reload` publishes bindings.
        builtin_workloads: The folder of the built-in bindings, or empty for none.
        loopback_port: A broker's port for local clients, which need no password.
        run_as: The user that a broker's Mosquitto switches to, or None not to switch.
        site_id: The random id of the site in the database.
        machine_id: The random id of this copy, since host names need not be unique.
        passphrase: Encrypts the site's keys in the database. None keeps a server's stored one.
    """

    store_url: str = field(repr=False)
    role: str
    place: str
    listen: str | None = None
    own_workloads: str = ""
    builtin_workloads: str = ""
    loopback_port: int | None = None
    run_as: str | None = None
    site_id: str = ""
    machine_id: str = ""
    passphrase: str | None = field(default=None, repr=False)

    @classmethod
    def read(cls, root: Path) -> Membership | None:
        """Read a broker directory's membership, or return None if its site is not shared.

        Raises:
            RoostError: If the file is corrupt.
        """
        file = root / FILE_NAME
        try:
            return cls(**json.loads(file.read_bytes()))
        except (FileNotFoundError, NotADirectoryError, PermissionError):
            return None
        except (ValueError, TypeError):
            raise RoostError(
                f"{file} is damaged: remove it, and restart `roost up` or `roost broker serve`"
            ) from None

    def write(self, root: Path) -> None:
        """Store the membership in a broker directory."""
        write_private(root / FILE_NAME, json.dumps(asdict(self), indent=1) + "\n")
