"""Check that a broker accepts a user's credentials."""

import os
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from pydantic import Field, SecretStr
from roost.chassis.effects import Publish
from roost.chassis.mqtt.oneshot_publish import publish_once
from roost.chassis.mqtt.session import SESSION_EXPIRY_S
from roost.chassis.network.route import TUNNEL_VARIABLE
from roost.chassis.settings import BrokerSettings
from roost.client.errors import NoBroker

_TIMEOUT_S = 10.0
_PAUSE_S = 0.1


class _StoredSettings(BrokerSettings):
    """Broker settings from an environment file, whose proxy overrides this process's."""

    stored_environment: Mapping[str, str] = Field(repr=False, exclude=True)

    def _proxy_environment(self) -> Mapping[str, str]:
        return {**os.environ, **self.stored_environment}


def log_in(
    settings: Mapping[str, str], *, messages: Sequence[Publish] = (), within_s: float = _TIMEOUT_S
) -> None:
    """Connect and disconnect, retrying while the broker loads a new user.

    The client id is the user name, and the session is discarded afterwards.

    Args:
        settings: Environment settings such as ROOST_BROKER and ROOST_USERNAME.
        messages: Messages to publish while connected.
        within_s: How long to retry, in seconds.

    Raises:
        NoBroker: If the broker is unreachable or rejects the user.
    """
    broker = broker_settings_from_env(settings)
    deadline = time.monotonic() + within_s
    while (problem := publish_once(broker, broker.username or "", messages)) is not None:
        if time.monotonic() > deadline:
            raise NoBroker(
                f"cannot log in to {broker.broker} as {broker.username}: {problem}. Is the broker "
                "running, and has it reloaded its users?"
            )
        time.sleep(_PAUSE_S)


def broker_settings_from_env(settings: Mapping[str, str]) -> BrokerSettings:
    """Build broker settings from a user's environment settings.

    Raises:
        KeyError: If a required setting is missing.
        ValueError: If a setting is invalid.
    """
    return _StoredSettings(
        stored_environment=settings,
        tunnel_url=settings.get(TUNNEL_VARIABLE),
        broker=settings["ROOST_BROKER"],
        username=settings["ROOST_USERNAME"],
        password=SecretStr(settings["ROOST_PASSWORD"]),
        ca_file=Path(settings["ROOST_CA_FILE"]) if "ROOST_CA_FILE" in settings else None,
        topic_prefix=settings.get("ROOST_TOPIC_PREFIX", ""),
        site=settings.get("ROOST_SITE"),
        least_time=int(settings.get("ROOST_LEAST_TIME", "0")),
    )


def find_login_error(broker: BrokerSettings) -> str | None:
    """Return why a device cannot log in to its broker, or None if it can.

    The device's session and its queued messages are preserved.
    """
    return publish_once(broker, broker.username or "", session_s=SESSION_EXPIRY_S)
