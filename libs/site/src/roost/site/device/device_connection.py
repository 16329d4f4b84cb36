"""A read-only connection with the permissions of an enrolled device (OWNER-002, OWNER-003)."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NoReturn

from roost.chassis.mqtt.broker_faults import SHORT_CONNECTION_S
from roost.chassis.mqtt.session import Session
from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import ForbiddenError, RoostError, WaitTimeoutError
from roost.client.mqtt.connection import BrokerConnection, broker_settings, silence_logs
from roost.client.state.queries import fetch_model_catalog
from roost.proplet.adapters.owner_requests import OwnerRequest
from roost.protocol.round.topics import MODEL_CATALOG, MODEL_INDEX
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.proplet_requests import is_running, request_from_proplet

_RECONNECT_DELAY_S: Final = 1.5 * SHORT_CONNECTION_S
_MAX_IN_MEMORY_BYTES: Final = 4 * 1024**3


class DeviceConnection(BrokerConnection):
    """A connection that only fetches topics. Its model index is the catalog, without scores.

    Attributes:
        timeout_s: How long to wait for the catalog.
    """

    timeout_s = 30.0

    def retained(self, topic: str) -> ReceivedMessage | None:
        """Return the model catalog as the index. A device may wait for a topic, but list none."""
        if topic != MODEL_INDEX.template:
            self._refuse()
        try:
            catalog = fetch_model_catalog(self, self.timeout_s, (MODEL_CATALOG, MODEL_INDEX))
        except WaitTimeoutError as error:
            raise WaitTimeoutError(
                f"{error}; check this device's connection with `roost doctor`, and ask the site's "
                "operator whether its model server runs"
            ) from error
        return ReceivedMessage(topic, catalog.encode(), retain=True)

    def _refuse(self, *_args: object, **_options: object) -> NoReturn:
        raise ForbiddenError(
            f"the device {self.client} may only read models and dictionaries, as with `roost model "
            "list`; for this command, ask the site's operator for a user account"
        )

    publish = subscribe = collect = iter_retained = upload_blob = _refuse

    @property
    def fleet(self) -> NoReturn:
        """Raise `ForbiddenError`, because a device may not list the others."""
        self._refuse()


class _RelayedConnection(DeviceConnection):
    """A connection without a session, whose topics the running proplet fetches."""

    def __init__(self, proplet: LocalProplet) -> None:
        self._proplet, self.client = proplet, proplet.name
        self.url = proplet.settings.get("ROOST_BROKER", "")

    def __getattr__(self, name: str) -> NoReturn:
        if name in ("session", "blob_server", "_subscriptions", "_inbox"):
            self._refuse()
        raise AttributeError(name)

    def fetch(self, topic: str, timeout_s: float) -> bytes:
        content = self.fetch_prefix(topic, _MAX_IN_MEMORY_BYTES + 1, timeout_s)
        if len(content) > _MAX_IN_MEMORY_BYTES:
            raise RoostError(f"{topic} is too large for memory; use `roost model pull`")
        return content

    def fetch_prefix(self, topic: str, size: int, timeout_s: float) -> bytes:
        with self._relayed(topic, timeout_s) as file, file.open("rb") as content:
            return content.read(min(size, file.stat().st_size))

    def download(
        self, source: str | ReceivedMessage, into: Path, timeout_s: float, **_options: object
    ) -> None:
        topic = source if isinstance(source, str) else source.topic
        with self._relayed(topic, timeout_s) as file:
            shutil.copyfile(file, into)  # A move would leave it with the proplet's user.

    @contextmanager
    def _relayed(self, topic: str, timeout_s: float) -> Iterator[Path]:
        request = OwnerRequest(action="fetch", subject=topic, timeout_s=timeout_s)
        with request_from_proplet(self._proplet, request) as file:
            yield file


@contextmanager
def connect_as_device(proplet: LocalProplet, timeout_s: float = 30.0) -> Iterator[BrokerConnection]:
    """Connect through a device's proplet, or with the device's login if the proplet is stopped.

    Raises:
        NoBroker: If the proplet is stopped, and the broker is unreachable or refuses the login.
    """
    if is_running(proplet):
        relayed = _RelayedConnection(proplet)
        relayed.timeout_s = timeout_s
        yield relayed
        return
    silence_logs()
    with DeviceConnection.connect_as(broker_settings(**proplet.broker_login())) as connection:
        assert isinstance(connection, DeviceConnection)
        connection.timeout_s, connection.reader = timeout_s, proplet.name
        if isinstance(connection.session, Session):
            # A proplet that starts now would mistake quick reconnections for a duplicate, and exit.
            connection.session.reconnect_delay_s = lambda: _RECONNECT_DELAY_S
        yield connection
