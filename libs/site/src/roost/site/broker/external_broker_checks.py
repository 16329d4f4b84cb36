"""Checks of an external broker: whether a Roost can start on it, and which features it lacks."""

import socket
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from roost.client.errors import NoBroker
from roost.client.mqtt.connection import BrokerConnection, broker_settings, decode_received
from roost.protocol.task.topics import PRESENCE
from roost.site.broker.feature_probe import find_missing_features
from roost.site.broker.missing_features import MissingBrokerFeature
from roost.site.service_registry import always_started_services, service_names
from roost.wire.service_messages import LOG_LEVEL, LOG_LEVEL_NOW, LogLevelNow, SetLogLevel

PING_TIMEOUT_S: Final = 5.0
"""The time within which a running service responds, even on a busy machine."""


def check_external_broker(
    url: str, state_root: Path, proplets: Sequence[str]
) -> list[MissingBrokerFeature]:
    """Check an external broker, and return the non-essential features that it lacks.

    Args:
        url: The broker's URL.
        state_root: The starting Roost's state folder. Its previous services may still be exiting.
        proplets: The ids that the starting Roost will give its proplets.

    Raises:
        NoBroker: If another Roost uses the broker, or the broker lacks a required feature.
    """
    settings = broker_settings(broker=url)
    with BrokerConnection.connect_as(settings) as connection, ThreadPoolExecutor(1) as pool:
        names = (*service_names(always_started_services()), *proplets)
        ping = pool.submit(
            ping_services, connection, names if _was_used(connection, proplets) else ()
        )
        missing = find_missing_features(settings)
        answered = ping.result()
    others = {
        answer.service: answer.place for answer in answered if not _belongs_to(state_root, answer)
    }
    if others:
        raise NoBroker(_in_use_message(url, others), online=sorted(others))
    if any(lack.is_fatal for lack in missing):
        raise NoBroker(
            f"Roost cannot work with the broker at {url}: {'. '.join(map(str, missing))}"
        )
    return missing


def _belongs_to(own: Path, service: LogLevelNow) -> bool:
    return (service.place or "").startswith(f"{socket.gethostname()}:{own}/")


def _in_use_message(url: str, others: Mapping[str, str | None]) -> str:
    """Return the error message that names the Roost already using the broker, and the fixes."""
    services = [name for name in service_names(always_started_services()) if name in others]
    folder = others[services[0] if services else min(others)]
    if folder is not None and services:
        folder = folder.rpartition("/")[0]
    owner = f"the Roost in {folder}" if folder is not None else "another Roost"
    hint = "" if services else "start this one with --proplets 0, "
    return (
        f"{owner} already uses the broker at {url} ({', '.join(sorted(others))}), and the two "
        f"would disconnect each other: {hint}stop that one, use another broker, or set a unique "
        "ROOST_TOPIC_PREFIX for this Roost and its commands"
    )


def _was_used(connection: BrokerConnection, proplets: Sequence[str]) -> bool:
    """Return whether the broker retains any service's state or a named proplet's presence."""
    states = [
        service.state.template for service in always_started_services() if service.state is not None
    ]
    return bool(
        connection.collect(*states, *(PRESENCE.format(proplet_id=name) for name in proplets))
    )


def ping_services(
    connection: BrokerConnection, services: Iterable[str], *, probe: str | None = None
) -> list[LogLevelNow]:
    """Ping services with a log-level query, which has no side effects; return their responses.

    This waits until all have responded, or for `PING_TIMEOUT_S`. With `probe`, each service also
    requests that retained topic, and reports to the next ping whether it arrived.
    """
    responses: dict[str, LogLevelNow] = {}
    missing = set(services)

    def ping() -> None:
        for name in sorted(missing):
            topic = LOG_LEVEL.format(service=name)
            request = SetLogLevel(ask=True, probe=probe)
            connection.publish(topic, request, expiry_s=PING_TIMEOUT_S)

    connection.subscribe(LOG_LEVEL_NOW.filter)
    with connection.repeating(ping):
        deadline = time.monotonic() + PING_TIMEOUT_S
        while missing and (received := connection.next(deadline - time.monotonic())) is not None:
            if (answer := decode_received(LOG_LEVEL_NOW, received, LogLevelNow)) is not None:
                responses[answer.service] = answer
                missing.discard(answer.service)
    connection.unsubscribe(LOG_LEVEL_NOW.filter)
    return list(responses.values())
