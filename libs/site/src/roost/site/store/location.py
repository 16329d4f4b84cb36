"""Where the state of each service of a site is stored, and read access to it."""

import json
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from roost.chassis.clock import SteadyClock
from roost.chassis.errors import ChassisError
from roost.chassis.storage.postgres import Database, StoreUrl, parse_store_url
from roost.chassis.storage.postgres.schema import describe_schema, read_schema_info
from roost.chassis.storage.postgres.transfer import export_state
from roost.chassis.storage.private_state import is_root
from roost.chassis.storage.state_lock import STORE_MARKER
from roost.chassis.storage.store import STORE_NAME
from roost.client.errors import RoostError, UsageError
from roost.site.service_registry import singleton_services
from roost.site.shared.membership import SERVER, Membership
from roost.site.state_dir import StateDir

STORE_VARIABLE: Final = "ROOST_STORE_URL"
STATEFUL_SERVICES: Final = tuple(
    service.name for service in singleton_services() if service.name != "dashboard"
)
"""The services to which `ROOST_STORE_URL` applies."""
SNAPSHOT_MODE: Final = "ISOLATION LEVEL REPEATABLE READ READ ONLY"
_TEAM_NAME: Final = re.compile(r"[a-z0-9][a-z0-9-]*")


@contextmanager
def store_errors() -> Iterator[None]:
    """Convert the errors of a store to `RoostError`."""
    try:
        yield
    except ChassisError as error:
        raise RoostError(str(error)) from error


def site_store_url(state: StateDir, url: str) -> str:
    """Return the URL for a state folder's services. A team has its own schemas in the database.

    Raises:
        RoostError: If the URL is invalid.
    """
    return url if state.site is None else _team_url(url, state.root.name)


def _team_url(url: str, team: str) -> str:
    with store_errors():
        prefix, suffix = parse_store_url(url).prefix, f"_team_{team.replace('-', '_')}"
    if prefix.endswith(suffix):
        return url
    # The last value counts. A password may contain "?", but no "/".
    has_query = "?" in url.rpartition("@")[2] or "?" in url.partition("://")[2].partition("/")[2]
    separator = "?" if not has_query else "" if url.endswith(("?", "&")) else "&"
    return f"{url}{separator}schema={prefix}{suffix}"


def find_store_url(state: StateDir) -> str | None:
    """Return the store URL that is configured for a state folder's site, or None."""
    if url := os.environ.get(STORE_VARIABLE):
        return url
    member = Membership.read(state.broker)
    return member.store_url if member is not None and member.role == SERVER else None


def uses_postgresql(state: StateDir) -> bool:
    """Return whether a state folder's own services have used PostgreSQL, or stand by in it."""
    markers = (state.service(name) / STORE_MARKER for name in STATEFUL_SERVICES)
    return any(marker.exists() for marker in markers) or Membership.read(state.broker) is not None


@dataclass(frozen=True)
class ServiceState:
    """The places of one service's state: its folder, and its schema if PostgreSQL is used.

    Attributes:
        folder: The service's state folder, which is named after it.
        team: The team that it belongs to, or None if it is the site's own.
    """

    folder: Path
    team: str | None

    @property
    def file(self) -> Path:
        """The SQLite file, which exists only while the state is in SQLite."""
        return self.folder / STORE_NAME

    @property
    def marker(self) -> Path:
        """The file that exists once the service has used PostgreSQL from this folder."""
        return self.folder / STORE_MARKER

    def url(self, site_url: str) -> StoreUrl:
        """Return the service's URL, given the site's."""
        return parse_store_url(site_url if self.team is None else _team_url(site_url, self.team))

    def schema(self, site_url: str) -> str:
        """Return the name of the service's schema, given the site's URL.

        Raises:
            UsageError: If the folder's marker names another schema.
        """
        schema = self.url(site_url).schema(self.folder.name)
        marked = self._read_marker().get("schema", schema)
        if marked != schema:
            raise UsageError(
                f"{self.marker} names the schema {marked}, but the URL leads to {schema}: use "
                "the URL that the services ran with"
            )
        return schema

    def _read_marker(self) -> dict[str, str]:
        try:
            return dict(json.loads(self.marker.read_bytes()))
        except (FileNotFoundError, ValueError, TypeError):
            return {}

    def missing_url_error(self) -> UsageError:
        """Return the error for state that is in PostgreSQL while no URL is configured."""
        server = self._read_marker().get("server", "an unknown server")
        return UsageError(
            f"the state of {self.folder} is in PostgreSQL at {server}: set {STORE_VARIABLE} to "
            "the URL that the services run with"
        )

    def has_remote_state(self, database: Database, site_url: str) -> bool:
        """Return whether the service's schema holds state.

        Raises:
            UsageError: If it does not, although the state is known to be in PostgreSQL.
        """
        schema = self.schema(site_url)
        if read_schema_info(database, schema).states_version:
            return True
        if self.marker.exists() and not self.file.exists():
            server = self._read_marker().get("server", "another server")
            raise UsageError(
                f"{describe_schema(database, schema)} is empty, but {self.marker} shows that the "
                f"state is at {server}: use the URL that the services ran with"
            )
        return False


def service_states(state: StateDir) -> list[ServiceState]:
    """Return the stateful services of a state folder and of its teams, whether or not they ran."""
    own_team = None if state.site is None else state.root.name
    folders = [*state.root.glob("teams/*"), *state.root.glob("broker/teams/*")]
    teams = {path.name for path in folders if path.is_dir() and _TEAM_NAME.fullmatch(path.name)}
    sites = [(state, own_team), *((state.team(name), name) for name in sorted(teams))]
    return [
        ServiceState(site.service(name), team) for site, team in sites for name in STATEFUL_SERVICES
    ]


def require_matching_store(state: StateDir) -> None:
    """Check that `ROOST_STORE_URL` is set if, and only if, the folder's services need it.

    Raises:
        UsageError: If a service would refuse to start because its state is in the other store.
    """
    has_url = bool(os.environ.get(STORE_VARIABLE))
    for name in STATEFUL_SERVICES:
        service = ServiceState(state.service(name), team=None)
        if not has_url and service.marker.exists():
            raise service.missing_url_error()
        if has_url and service.file.exists():
            raise UsageError(
                f"{STORE_VARIABLE} is set, but the state of {service.folder} is in SQLite: run "
                f'`roost site move{state.option} --store-url "${STORE_VARIABLE}"`, or unset '
                f"{STORE_VARIABLE}"
            )


def remote_states(state: StateDir) -> tuple[str, list[ServiceState]]:
    """Return the site's URL and the services whose state may be in PostgreSQL, or `("", [])`.

    A standby's folder has neither SQLite files nor markers, so the URL decides in that case.

    Raises:
        UsageError: If state is in PostgreSQL, but no URL is configured.
    """
    services = service_states(state)
    candidates = [service for service in services if not service.file.exists()]
    marked = [service for service in candidates if service.marker.exists()]
    if not marked and len(candidates) < len(services):
        return "", []
    url = find_store_url(state)
    if url is None and marked:
        raise marked[0].missing_url_error()
    return ("", []) if url is None else (url, candidates)


def export_to_file(database: Database, schema: str, path: Path) -> None:
    """Write a schema's state to a new private file, and its clock to the same folder.

    Call this inside a transaction.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(0o600, exist_ok=False)
    export_state(database, schema, path)
    SteadyClock(path.parent, not_before=read_schema_info(database, schema).clock)


def give_to_owner_of(folder: Path, path: Path) -> None:
    """Give a file to the owner of a service's folder, if this process runs as root."""
    if is_root() and folder.exists():
        owner = folder.stat()
        shutil.chown(path, owner.st_uid, owner.st_gid)


@contextmanager
def state_file(state: StateDir, service: str) -> Iterator[Path | None]:
    """Yield a service's state as a SQLite file to read, or None if it has no state.

    With PostgreSQL, the file is a temporary copy. The service may be running.

    Raises:
        RoostError: If the state is in PostgreSQL and cannot be read.
    """
    folder = state.service(service)
    if (folder / STORE_NAME).exists():
        yield folder / STORE_NAME
        return
    url, candidates = remote_states(state)
    remote = next((candidate for candidate in candidates if candidate.folder == folder), None)
    if remote is None:
        yield None
        return
    with TemporaryDirectory(prefix="roost-") as temporary:
        copy = Path(temporary, STORE_NAME)
        with (
            store_errors(),
            closing(Database(remote.url(url))) as database,
            database.transaction(SNAPSHOT_MODE),
        ):
            if remote.has_remote_state(database, url):
                export_to_file(database, remote.schema(url), copy)
        yield copy if copy.exists() else None
