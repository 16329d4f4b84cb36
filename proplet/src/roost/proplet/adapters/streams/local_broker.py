"""The connection to the owner's local broker, which follows the declaration (STREAM-020 ff.)."""

import random
import secrets
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from roost.chassis.errors import TLSConfigError
from roost.chassis.mqtt.session import Session
from roost.chassis.service import PeriodicTask
from roost.proplet.adapters.streams.broker_link import BrokerLink
from roost.proplet.adapters.streams.local_broker_file import (
    LocalBrokerDeclaration,
    read_declaration,
)
from roost.proplet.adapters.streams.spool import Spool
from roost.proplet.core.data_grants import InvalidRulesError
from roost.proplet.core.data_guard import LOCAL_TOPICS, DataGuard
from roost.proplet.errors import DataRefusedError, InputUnavailableError
from roost.proplet.runtimes.interface import RunnableImage
from roost.proplet.runtimes.program.runtime import Program
from roost.protocol.task.request import TaskStream
from roost.protocol.task.stream_topics import LOCAL_PREFIX

CONNECT_TIMEOUT_S: Final = 5.0
POLL_S: Final = 1.0


class LocalBroker:
    """The local broker of a device.

    Attributes:
        link: The connection, or None until a service needs it.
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

    def poll(self) -> None:
        """If the declaration has changed, stop the services that use it, and disconnect."""
        with self._changed:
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
                    session = Session(self._declaration.settings, client_id, rng=rng, clean=True)
                except TLSConfigError:
                    raise _unreachable("its CA file is missing or invalid") from None
                session.on_refused = session.on_fatal = self._record_problem
                session.start()
                spool = Spool(self._spool_file, session, self._spool_bytes)
                self.link = BrokerLink(session, spool, prefix=LOCAL_PREFIX)
                spool.resume()
                self._poller = PeriodicTask(POLL_S, "local-broker", self.poll)
                self._poller.start()
            return self.link

    def _record_problem(self, problem: str) -> None:
        self._problem = problem


def _unreachable(reason: str) -> InputUnavailableError:
    return InputUnavailableError(
        f"cannot connect to the local broker: {reason}; the device's owner can see its settings "
        "with `roost data local-broker`"
    )
