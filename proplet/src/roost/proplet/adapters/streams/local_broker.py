"""The connection to the owner's local broker, which follows the declaration (STREAM-020 ff.)."""

import random
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from roost.chassis.background import PeriodicTask
from roost.chassis.errors import TLSConfigError
from roost.chassis.files import safe_filename
from roost.chassis.mqtt.session import Session
from roost.proplet.adapters.streams.broker_link import BrokerLink
from roost.proplet.adapters.streams.local_broker_file import (
    PORT_RETRY_S,
    LocalBrokerDeclaration,
    read_declaration,
)
from roost.proplet.adapters.streams.local_session import CONNECT_TIMEOUT_S, LocalSession
from roost.proplet.adapters.streams.session_file import delete_session_file
from roost.proplet.adapters.streams.spool import Spool
from roost.proplet.core.data_grants import InvalidRulesError
from roost.proplet.core.data_guard import LOCAL_TOPICS, DataGuard
from roost.proplet.errors import DataRefusedError, InputUnavailableError
from roost.proplet.runtimes.interface import RunnableImage
from roost.proplet.runtimes.program.runtime import Program
from roost.protocol.task.input_faults import LOCAL_BROKER_UNREACHABLE
from roost.protocol.task.request import MAX_SESSION_EXPIRY_S, TaskStream

POLL_S: Final = 1.0
SESSIONS_DIR: Final = "sessions"


class LocalBroker:
    """The local broker of a device.

    Attributes:
        link: The connection for output, or None until a service needs it.
    """

    def __init__(self, file: Path | None, spool_file: Path, spool_bytes: int) -> None:
        """Start without a connection. `file` is the declaration, or None if there can be none."""
        self._file, self._spool_file, self._spool_bytes = file, spool_file, spool_bytes
        self.link: BrokerLink | None = None
        self._declaration: LocalBrokerDeclaration | None = None
        self._poller: PeriodicTask | None = None
        self._users: list[Callable[[], None]] = []
        self._changed = threading.Condition()
        self._problem = ""
        self._connected_at = 0.0
        self._sessions: dict[str, LocalSession] = {}
        self._in_use: set[str] = set()
        self._ending: set[str] = set()

    @property
    def is_down(self) -> bool | None:
        """Whether the services' connection has failed for a while; None if that is not known."""
        if (link := self.link) is None:
            return None
        if link.session.connected:
            return False
        return time.monotonic() - self._connected_at >= CONNECT_TIMEOUT_S or None

    def guarded(self) -> tuple[str, ...]:
        """Return the name under which local topics are guarded, if a broker is declared."""
        return (LOCAL_TOPICS,) if self._file is not None and self._file.exists() else ()

    def restrict(
        self, guard: DataGuard, stream: TaskStream | None, image: RunnableImage
    ) -> DataGuard:
        """Return `guard` with the restrictions of local topics. See `LocalTopicRules.restrict`.

        Raises:
            DataRefusedError: If the task needs a declaration that is missing or invalid, or that
                does not allow it.
        """
        is_user = stream is not None and stream.uses_local_broker
        if is_user or (isinstance(image, Program) and self.guarded() and not image.is_isolated):
            rules = self._read().rules
            return rules.restrict(guard, stream, image.identity, is_isolated=image.is_isolated)
        return guard

    def resume(self) -> None:
        """Publish the lines that an earlier process spooled."""
        if self._spool_file.exists():
            with suppress(DataRefusedError, InputUnavailableError):
                self._open()

    def connect(self) -> None:
        """Wait for the connection, so that a failure can be reported before any data is read.

        Raises:
            DataRefusedError: If there is no valid declaration.
            InputUnavailableError: If the broker is unreachable or refuses the connection.
        """
        if not self._open().session.wait_connected(CONNECT_TIMEOUT_S):
            raise _unreachable(self._problem or f"timed out after {CONNECT_TIMEOUT_S:g} s")

    @contextmanager
    def hold(self, stop: Callable[[], None]) -> Iterator[None]:
        """Keep `link` open for a service, and call `stop` when the declaration changes."""
        with self._changed:
            self._open()
            self._users.append(stop)
        try:
            yield
        finally:
            with self._changed:
                self._users.remove(stop)
                self._changed.notify_all()

    @contextmanager
    def use_session(self, task_id: str) -> Iterator[LocalSession]:
        """Yield a service's session for one run. The caller must be inside `hold`."""
        with self._changed:
            if task_id not in self._sessions:
                assert self._declaration is not None
                path = self._session_path(task_id)
                self._sessions[task_id] = LocalSession(path, self._declaration.settings)
            session = self._sessions[task_id]
            self._in_use.add(task_id)
        try:
            yield session
        finally:
            with self._changed:
                session.gaps = 0
                self._in_use.remove(task_id)
                if task_id in self._ending:
                    self._ending.remove(task_id)
                    self.end_session(task_id)

    def end_session(self, task_id: str) -> None:
        """Delete a removed service's session now, or when its current run ends."""
        with self._changed:
            if task_id in self._in_use:
                self._ending.add(task_id)
            elif task_id in self._sessions:
                self._sessions.pop(task_id).end()
            elif (path := self._session_path(task_id)).exists():
                settings = None
                with suppress(DataRefusedError):
                    settings = self._read().settings
                LocalSession(path, settings).end()

    def sweep_sessions(self, tasks: Path) -> None:
        """Delete the long-expired sessions of services that have no entry in `tasks`."""
        with self._changed, suppress(OSError):
            in_use = {*map(self._session_path, self._sessions)}
            for path in {*self._spool_file.with_name(SESSIONS_DIR).glob("*.db")} - in_use:
                is_old = path.stat().st_mtime < time.time() - MAX_SESSION_EXPIRY_S
                if is_old and not (tasks / path.stem).exists():
                    delete_session_file(path)

    def _session_path(self, task_id: str) -> Path:
        return self._spool_file.with_name(SESSIONS_DIR) / f"{safe_filename(task_id)}.db"

    def poll(self) -> None:
        """If the declaration has changed, stop the services that use it, and disconnect."""
        with self._changed:
            if self.link is None or self.link.session.connected:
                self._connected_at = time.monotonic()
            for task_id in self._sessions.keys() - self._in_use:
                self._sessions[task_id].poll()
            while self.link is not None and self._is_outdated():
                if not self._users:
                    self.close()
                    return
                for stop in self._users:
                    stop()
                self._changed.wait(POLL_S)

    def close(self) -> None:
        """Disconnect. Unacknowledged lines stay in the spool."""
        with self._changed:
            while self._sessions:
                self._sessions.popitem()[1].close()
            if self.link is not None and self._poller is not None:
                self._poller.stop()
                self.link.spool.close()
                self.link.session.stop()
                self.link = None

    def _is_outdated(self) -> bool:
        try:
            return self._read() != self._declaration
        except DataRefusedError:
            return True

    def _read(self) -> LocalBrokerDeclaration:
        hint = "Ask the device's owner to run `roost data local-broker`."
        try:
            declaration = None if self._file is None else read_declaration(self._file)
        except InvalidRulesError as error:
            raise DataRefusedError(f"cannot load the local broker: {error!s:.500}", hint) from None
        if declaration is None:
            raise DataRefusedError("this device has no local broker", hint)
        return declaration

    def _open(self) -> BrokerLink:
        with self._changed:
            self.poll()
            if self.link is None:
                self._declaration, self._problem = self._read(), ""
                client_id, rng = f"roost-{secrets.token_hex(8)}", random.SystemRandom()
                try:
                    session = Session(
                        self._declaration.settings,
                        client_id,
                        rng=rng,
                        clean=True,
                        port_retry_s=PORT_RETRY_S,
                    )
                except TLSConfigError:
                    raise _unreachable("its CA file is missing or invalid") from None
                session.on_refused = session.on_fatal = self._record_problem
                session.start()
                spool = Spool(self._spool_file, session, self._spool_bytes)
                self.link = BrokerLink(session, spool)
                spool.resume()
                self._poller = PeriodicTask(POLL_S, "local-broker", self.poll)
                self._poller.start()
            return self.link

    def _record_problem(self, problem: str) -> None:
        self._problem = problem


def _unreachable(reason: str) -> InputUnavailableError:
    return InputUnavailableError(
        f"{LOCAL_BROKER_UNREACHABLE}: {reason}; the device's owner can see its settings "
        "with `roost data local-broker`"
    )
