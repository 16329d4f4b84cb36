"""Ending the session in which the local broker queues a collection's readings."""

import random
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.chassis.errors import TLSConfigError
from roost.chassis.mqtt.session import Session
from roost.client.mqtt.connection import silence_logs
from roost.proplet.adapters.streams.local_broker_file import read_declaration
from roost.proplet.core.data_grants import InvalidRulesError
from roost.site.collection.declaration import CollectionDeclaration

_CONNECT_TIMEOUT_S: Final = 3.0


def end_session(collection: CollectionDeclaration, broker_file: Path) -> None:
    """Discard a stopped collector's session. If the broker is unreachable, the session expires."""
    with suppress(InvalidRulesError, TLSConfigError):
        if broker := read_declaration(broker_file):
            silence_logs()
            rng = random.SystemRandom()
            session = Session(broker.settings, collection.client_id, rng=rng, clean=True)
            session.start()
            try:
                session.wait_connected(_CONNECT_TIMEOUT_S)
            finally:
                session.stop()
