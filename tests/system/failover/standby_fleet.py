"""The kill matrix's fleet on PostgreSQL and S3, where a standby replaces each killed service."""

import os
import shutil
import signal
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from roost.chassis.objects.index import FILE
from roost.chassis.service import PARTIALS_NAME
from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.postgres.transfer import export_state
from roost.chassis.storage.postgres.url import parse_store_url

from tests.support.network_namespaces import Host, Network
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until
from tests.system.faults.fleet import Fleet
from tests.system.faults.leftovers import entities
from tests.system.faults.processes import POLL_S, ManagedProcess, service

from .storage import Storage

_FOLDERS = {
    "manager": ((), ()),
    "coordinator": (("spool", "models/states"), ("models/outgoing", "models/working")),
    "model-server": (("models", "incoming"), ()),
}
"""By service: the folders whose files are in the bucket, and those that are only local."""


@dataclass(frozen=True)
class Hosts:
    """The hosts of a fleet.

    Attributes:
        third: The host of PostgreSQL, S3, the broker and the test itself.
        devices: The host of the proplets.
        servers: The two hosts between which each service alternates.
    """

    third: Host
    devices: Host
    servers: Sequence[Host]

    @classmethod
    def connect(cls, network: Network) -> "Hosts":
        """Add the hosts to a network."""
        names = ("third", "devices", "server-1", "server-2")
        third, devices, *servers = (
            network.add_host(name, f"10.0.0.{number}") for number, name in enumerate(names, 10)
        )
        return cls(third, devices, servers)


class ReplacedService(ManagedProcess):
    """A service whose every process begins as a standby on the other server, in an empty folder.

    The standby is paused until `start`, so that a test can first inspect what the leader left.
    """

    def __init__(
        self, name: str, fleet: Fleet, servers: Sequence[Host], settings: Mapping[str, str]
    ) -> None:
        super().__init__(name, self._promote, fleet.folder / f"{name}.log")
        self._fleet, self._servers, self._settings = fleet, servers, settings
        self._standby: Process | None = None

    @property
    def folder(self) -> Path:
        """The state folder of the current or, after a kill, the last leader."""
        return self._folder(len(self.pids) - 1)

    def _folder(self, number: int) -> Path:
        return self._fleet.folder / self.name / f"process-{number}"

    def _start_process(self, number: int) -> Process:
        fleet, server = self._fleet, self._servers[number % len(self._servers)]
        settings = {**self._settings, "ROOST_STATE_DIR": self._folder(number)}
        life = service(self.name, fleet.broker.url, fleet.folder, server.path, **settings)
        return life.begin()

    def _count(self, event: str) -> int:
        return self.log.read_text().count(f'"{event}"') if self.log.exists() else 0

    def _await_more(self, event: str, count: int) -> None:
        wait_until(
            lambda: self._count(event) > count,
            f"{event} is logged again",
            details=self.log_tail,
            max_pause_s=POLL_S,
        )

    def _promote(self) -> Process:
        number = len(self.pids)
        shutil.rmtree(self.folder, ignore_errors=True)  # The leader's disk is lost.
        leader, self._standby = self._standby or self._start_process(number), None
        os.kill(leader.pid, signal.SIGCONT)
        self._await_more("lease.acquired", number)
        waiting = self._count("lease.waiting")
        self._standby = self._start_process(number + 1)
        self._await_more("lease.waiting", waiting)
        os.kill(self._standby.pid, signal.SIGSTOP)
        return leader

    def kill_standby(self) -> None:
        """Kill the standby, if there is one."""
        if self._standby is not None:
            self._standby.kill()
            self._standby.wait(DEADLINE_S)


class StandbyFleet(Fleet):
    """A fleet whose manager, coordinator and model server have standbys.

    The calling thread must be in the namespace of the third host.
    """

    def __init__(self, hosts: Hosts, storage: Storage, folder: Path, *, persistence: bool) -> None:
        address = hosts.third.address
        super().__init__(
            folder, persistence=persistence, broker_address=address, netns=hosts.devices.path
        )
        store_url, self._bucket = storage.new_site()
        self._url = parse_store_url(store_url)
        self._database = Database(self._url)
        settings = {"ROOST_STORE_URL": store_url, **self._bucket.environment()}
        self._replaced = {
            name: ReplacedService(name, self, hosts.servers, settings) for name in _FOLDERS
        }
        self.services |= self._replaced
        self._exported: dict[str, object] = {}

    def state(self, name: str) -> Path:
        """Return a state folder that shows what PostgreSQL and the bucket hold for a service.

        It has an empty file for each stored file, so that the checks for leftovers and missing
        files apply unchanged.

        Raises:
            AssertionError: If the state names an object that the bucket lacks.
        """
        if name not in self._replaced:
            return super().state(name)
        view = self.folder / name / "view"
        snapshot = self._database.script("SELECT pg_current_snapshot()::text")
        revision = snapshot, self._replaced[name].folder
        if self._exported.get(name) != revision:
            self._export(name, view)
            self._exported[name] = revision
        return view

    def _export(self, name: str, view: Path) -> None:
        shutil.rmtree(view, ignore_errors=True)
        stored, local = _FOLDERS[name]
        for folder in (".", *stored):
            (view / folder).mkdir(parents=True, exist_ok=True)
        for folder in (PARTIALS_NAME, *local):
            (view / folder).symlink_to(self._replaced[name].folder / folder)
        with self._database.transaction("ISOLATION LEVEL REPEATABLE READ"):
            export_state(self._database, self._url.schema(name), view / "state.sqlite")
        files = entities(view, FILE)
        sizes = self._bucket.sizes(f"{name}/") if files else {}
        for path, file in files.items():
            assert sizes.get(file["key"]) == file["size"], f"the bucket lacks {name}'s {path}"
            (view / path).parent.mkdir(parents=True, exist_ok=True)
            (view / path).touch()

    def stop(self) -> None:
        """Stop all processes in good order."""
        self._kill_standbys()
        super().stop()

    def abandon(self) -> None:
        """Kill all processes."""
        self._kill_standbys()
        with closing(self._database):
            super().abandon()

    def _kill_standbys(self) -> None:
        for life in self._replaced.values():
            life.kill_standby()
