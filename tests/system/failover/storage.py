"""PostgreSQL and an S3 server on one host, at the ports that the high availability guide prints."""

import itertools
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path

from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.postgres.lease import _lock_key
from roost.chassis.storage.postgres.url import parse_store_url

from tests.support.network_namespaces import Host
from tests.support.postgresql import PASSWORD, running_postgresql
from tests.support.seaweedfs import ACCESS_KEY, SECRET_KEY, Bucket, SeaweedFS

PLACEHOLDERS = {
    ":PASSWORD@": f":{PASSWORD}@",
    "=KEY": f"={ACCESS_KEY}",
    "=SECRET": f"={SECRET_KEY}",
}
"""The credentials that a reader of the guide fills in."""
_POSTGRESQL_PORT, _S3_PORT = 5432, 8333
_LOCKS = """
SELECT classid::bigint << 32 | objid::bigint, host(client_addr)
FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' AND granted
"""


class Storage:
    """The two servers. The database `roost` belongs to a user without special privileges."""

    def __init__(self, host: Host, folder: Path, stack: ExitStack) -> None:
        self._host, self._numbers = host, itertools.count()
        self._superuser = f"postgresql://postgres:{PASSWORD}@127.0.0.1:{{}}/postgres"
        with host.entered():
            self._s3 = SeaweedFS(folder, host.address, port=_S3_PORT)
            stack.callback(self._s3.kill)
            self._s3.start()
            self._postgresql = server = stack.enter_context(running_postgresql())
            url = self._superuser.format(server.port)
            server.execute(url, f"CREATE USER roost PASSWORD '{PASSWORD}'")
            server.execute(url, "CREATE DATABASE roost OWNER roost")
        server.stop()
        with (server.folder / "data" / "pg_hba.conf").open("a") as rules:
            rules.write("host roost roost samenet scram-sha-256\n")
        server.port = _POSTGRESQL_PORT
        server.command += [f"--listen_addresses=127.0.0.1,{host.address}", f"--port={server.port}"]
        self.start("postgresql")

    def new_site(self) -> tuple[str, Bucket]:
        """Return a `ROOST_STORE_URL` with unused schemas, and an unused prefix in the bucket."""
        database = f"postgresql://roost:{PASSWORD}@{self._host.address}/roost"
        return f"{database}?sslmode=disable&schema=site{next(self._numbers)}", self._s3.new_bucket()

    def stop(self, name: str) -> None:
        """Stop `postgresql` or `s3`."""
        if name == "s3":
            self._s3.kill()
        else:
            self._postgresql.stop()

    def start(self, name: str) -> None:
        """Start `postgresql` or `s3` with its data, and wait until it works."""
        with self._host.entered():
            (self._s3 if name == "s3" else self._postgresql).start()

    def leaders(self, services: Sequence[str]) -> dict[str, str | None]:
        """Return the address from which each service's lock is held."""
        url = parse_store_url(self._superuser.format(_POSTGRESQL_PORT) + "?sslmode=disable")
        with self._host.entered(), closing(Database(url)) as database:
            holders = dict(map(tuple, database.script(_LOCKS)))
        return {service: holders.get(_lock_key(url.schema(service))) for service in services}
