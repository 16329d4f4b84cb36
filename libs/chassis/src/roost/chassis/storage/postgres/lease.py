"""Leader election for one service, with an advisory lock and a heartbeat.

The leader commits on the connection that holds the lock, so it cannot commit once the lock has
passed to another process. PostgreSQL releases the lock when that connection closes. If the leader
is frozen or unreachable instead, a standby terminates the connection.

Heartbeats use a second connection, so that a slow commit does not delay them. Each one changes that
connection's application name, which writes nothing to disk. A standby acts after the name has been
unchanged for the duration of the lease, and the leader gives up earlier. Each measures the time on
its own monotonic clock, so the machines' clocks need not agree.

A standby advertises its free disk space in its application name, so that a leader whose disk fails
can decide whether yielding would help.
"""

import hashlib
import itertools
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.chassis.clock import boot_time
from roost.chassis.errors import LeaseLostError, StoreError, StoreUnavailableError
from roost.chassis.logs import get_logger
from roost.chassis.storage.disk_faults import writable_bytes
from roost.chassis.storage.port import Lease
from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.postgres.url import StoreUrl

DEFAULT_LEASE_S: Final = 8.0
POLL_S: Final = 0.25
"""The interval at which a standby tries the lock, and the leader checks for expiry."""
_HEARTBEAT_S: Final = 0.5
_VALID_FRACTION: Final = 7 / 8
"""The part of the lease for which the leader relies on a heartbeat."""
_HOLDER: Final = """
SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted AND objsubid = 1
    AND (classid::bigint << 32 | objid::bigint) = :key::bigint
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
"""
_OBSERVE: Final = f"""
SELECT pid, (SELECT max(application_name) FROM pg_stat_activity
             WHERE application_name LIKE 'roost heartbeat ' || holder.pid || ' %')
FROM ({_HOLDER}) AS holder
"""  # noqa: S608 - constants
_TERMINATE: Final = f"""
SELECT pg_terminate_backend(pid) FROM ({_OBSERVE}) AS observed (pid, heartbeat)
WHERE pid = :pid AND heartbeat IS NOT DISTINCT FROM :heartbeat
"""  # noqa: S608
_HEARTBEAT: Final = f"SELECT ({_HOLDER}), set_config('application_name', :heartbeat, false)"
_ADVERTISE: Final = "SELECT set_config('application_name', :name, false)"
_STANDBY_SPACE: Final = """
SELECT coalesce(max(split_part(application_name, ' ', 4)::bigint), 0) FROM pg_stat_activity
WHERE application_name ~ :pattern AND datname = current_database() AND pid <> pg_backend_pid()
    AND state_change > clock_timestamp() - :silent_s::float8 * interval '1 second'
"""
_YIELD_MARGIN_BYTES: Final = 16_000_000


def _lock_key(schema: str) -> int:
    return int.from_bytes(hashlib.sha256(f"roost {schema}".encode()).digest()[:8]) >> 1


def try_lock_schema(database: Database, schema: str) -> bool:
    """Take a service's lock until the connection closes, or return False if it has a leader.

    Raises:
        StoreUnavailableError: If the server is a replica, whose locks would exclude nobody.
    """
    query = "SELECT pg_is_in_recovery(), pg_try_advisory_lock(:key::bigint)"
    ((is_replica, is_locked),) = database.run(query, key=_lock_key(schema))
    if is_replica:
        raise StoreUnavailableError(
            f"PostgreSQL at {database.url.server} is a read-only replica; use the primary"
        )
    return bool(is_locked)


def has_leader(database: Database, schema: str) -> bool:
    """Return whether a process holds a service's lock."""
    return bool(database.run(_HOLDER, key=_lock_key(schema)))


class PostgresLease(Lease):
    """A lease that this process holds. It is renewed in the background and never regained.

    Attributes:
        database: The connection that holds the lock. Every commit must use it.
        schema: The name of the service's schema.
        on_lost: Called once, from any thread, with the reason why the lease was lost.
    """

    def __init__(
        self,
        database: Database,
        schema: str,
        duration_s: float = DEFAULT_LEASE_S,
        clock: Callable[[], float] = boot_time,
    ) -> None:
        """Start sending heartbeats for a connection that has just taken the lock.

        Raises:
            StoreError: If the second connection cannot be opened.
        """
        self.database, self.schema = database, schema
        self.on_lost: Callable[[str], None] = lambda _why: None
        self._duration_s, self._clock = duration_s, clock
        self._valid_s = duration_s * _VALID_FRACTION
        self._expires_at = clock() + self._valid_s
        self._ended, self._lock = threading.Event(), threading.Lock()
        self._why = "the lease was released"
        ((self._pid,),) = database.script("SELECT pg_backend_pid()")
        heartbeats = Database(database.url, duration_s)
        database.on_broken = self.lose
        threading.Thread(target=self._renew, args=[heartbeats], name="lease", daemon=True).start()
        threading.Thread(target=self._watch, name="lease-expiry", daemon=True).start()

    def is_held(self) -> bool:
        """Return whether this process is still the leader. Cheap and thread-safe."""
        return not self._ended.is_set() and self._clock() < self._expires_at

    def require(self) -> None:
        """Check that this process is still the leader.

        Raises:
            LeaseLostError: If it may not be.
        """
        if not self._check_expiry():
            raise LeaseLostError(self._why)

    def lose(self, why: str) -> None:
        """Give up the lease and call `on_lost`, unless it has ended already."""
        with self._lock:  # `on_lost` exits the process, and other threads must wait for that.
            if not self._ended.is_set():
                self._why = why
                self._ended.set()
                self.on_lost(why)

    def yield_to_standby(self, folder: Path, problem: str) -> None:
        """Give up the lease after a failed write to `folder`, if a standby has a better disk.

        The standby needs over twice the free space, so that two full servers do not take turns.
        """
        pattern = f"^roost standby {_lock_key(self.schema)} [0-9]+$"
        with suppress(StoreError):  # The next failed write tries again.
            ((free,),) = self.database.run(
                _STANDBY_SPACE, pattern=pattern, silent_s=self._duration_s
            )
            if free > 2 * (writable_bytes(folder) or 0) + _YIELD_MARGIN_BYTES:
                self.lose(f"yielding to a standby with {free // 1_000_000} MB free: {problem}")

    def release(self) -> None:
        """Release the lock, so that a standby takes over immediately."""
        self._ended.set()
        self.database.close()

    def _check_expiry(self) -> bool:
        """Give up the lease if it has expired, and return whether it is still held."""
        if not (is_held := self.is_held()):
            self.lose(
                f"no heartbeat was confirmed for {self._valid_s:g} s: this process was paused, or "
                f"PostgreSQL at {self.database.url.server} is unreachable"
            )
        return is_held

    def _watch(self) -> None:
        while self._check_expiry():
            self._ended.wait(min(POLL_S, max(0.0, self._expires_at - self._clock())))

    def _renew(self, heartbeats: Database) -> None:
        key = _lock_key(self.schema)
        try:
            for count in itertools.count():
                sent_at = self._clock()
                name = f"roost heartbeat {self._pid} {self._duration_s:g} {count}"
                ((holder, _),) = heartbeats.run(_HEARTBEAT, key=key, heartbeat=name)
                if holder != self._pid:
                    self.lose("PostgreSQL ended the session that held the lock")
                if not self._check_expiry():
                    return
                self._expires_at = sent_at + self._valid_s
                if self._ended.wait(min(_HEARTBEAT_S, self._duration_s / 8)):
                    return
        except StoreError as error:
            self.lose(str(error))
        finally:
            heartbeats.close()


class Standby:
    """A candidate for a service's lease."""

    def __init__(
        self,
        url: StoreUrl,
        service: str,
        duration_s: float = DEFAULT_LEASE_S,
        clock: Callable[[], float] = boot_time,
    ) -> None:
        """Initialize the candidate without connecting.

        Args:
            url: The store's URL.
            service: The service's name.
            duration_s: The duration of the lease once this process holds it.
            clock: A monotonic clock in seconds that includes time spent suspended.
        """
        self._url, self._schema = url, url.schema(service)
        self._duration_s, self._clock = duration_s, clock
        self._database: Database | None = None
        self._observed: tuple[int, str | None] | None = None
        self._observed_at = 0.0

    def poll(self, free_bytes: int = 0) -> PostgresLease | None:
        """Take the lease, or return None if it has a holder. A silent holder is terminated.

        Args:
            free_bytes: The disk space to advertise to the holder.

        Raises:
            StoreUnavailableError: If PostgreSQL is unreachable. The next call reconnects.
            StoreError: If PostgreSQL rejects the login, or the termination of the holder.
        """
        try:
            database = self._database = self._database or Database(self._url)
            with database.timeout(max(self._duration_s, DEFAULT_LEASE_S)):
                if not try_lock_schema(database, self._schema):
                    name = f"roost standby {_lock_key(self._schema)} {free_bytes}"
                    database.run(_ADVERTISE, name=name)
                    self._terminate_if_silent(database)
                    return None
            lease = PostgresLease(database, self._schema, self._duration_s, self._clock)
        except StoreError:
            self.close()
            raise
        self._database = None
        return lease

    def close(self) -> None:
        """Disconnect. This does not affect a lease that `poll` has returned."""
        if self._database is not None:
            self._database.close()
        self._database = self._observed = None

    def _terminate_if_silent(self, database: Database) -> None:
        key = _lock_key(self._schema)
        for pid, heartbeat in database.run(_OBSERVE, key=key):
            if (pid, heartbeat) != self._observed:
                self._observed, self._observed_at = (pid, heartbeat), self._clock()
            # The holder's setting counts, because it determines when the holder gives up.
            duration_s = self._duration_s if heartbeat is None else float(heartbeat.split()[3])
            is_silent = self._clock() - self._observed_at >= duration_s
            if is_silent and database.run(_TERMINATE, key=key, pid=pid, heartbeat=heartbeat):
                get_logger().warning("lease.revoked", silent_s=duration_s, backend_pid=pid)
                self._observed = None
