"""Querying the upstream Roost for its verdict on an update that this site submitted."""

import json
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from roost.chassis.settings import BrokerSettings
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection, broker_settings, decode_received
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE

_MISSING: Final = "missing"
"""The verdict prefix for a participant whose update may count in a later round, or never."""
_ACCEPTED: Final = "accepted"
_PREFIX: Final = "ROOST_"
_AUTHORITY: Final = "authority"
_ANSWER_S: Final = 5.0


def encode_login_file(settings: Mapping[str, str]) -> bytes:
    """Encode this site's credentials for the upstream broker as the content of a login file.

    Args:
        settings: The environment of the proplet that represents this site upstream.
    """
    fields = {name.removeprefix(_PREFIX).lower(): value for name, value in settings.items()}
    known = {name: value for name, value in fields.items() if name in BrokerSettings.model_fields}
    if "ca_file" in known:
        known[_AUTHORITY] = Path(known.pop("ca_file")).read_text(encoding="utf-8")
    return json.dumps(known).encode()


def was_update_aggregated(login: Path, round_id: str, site: str) -> bool | None:
    """Return whether an update is in the global model, or None if that cannot be determined.

    Args:
        login: The file with this site's upstream credentials.
        round_id: The upstream round that the update was for.
        site: This site's upstream name.
    """
    try:
        with _connected(login) as connection:
            return _read_verdict(connection, round_id, site)
    except (OSError, ValueError, RoostError) as error:
        print(f"cannot determine the outcome of {round_id}: {error}", file=sys.stderr)
        return None


@contextmanager
def _connected(login: Path) -> Iterator[BrokerConnection]:
    fields = json.loads(login.read_text(encoding="utf-8"))
    with tempfile.TemporaryDirectory(prefix="roost-") as folder:
        if _AUTHORITY in fields:
            fields["ca_file"] = str(ca_file := Path(folder, "ca.pem"))
            ca_file.write_text(fields.pop(_AUTHORITY), encoding="utf-8")
        with BrokerConnection.connect_as(broker_settings(**fields)) as connection:
            yield connection


def _read_verdict(connection: BrokerConnection, round_id: str, site: str) -> bool | None:
    outcome = _find(connection, ROUND_COMPLETE.format(round_id=round_id), lambda _: True)
    if outcome is None:
        return None
    verdict = outcome.verdicts.get(site, _MISSING)
    if verdict == _ACCEPTED or not verdict.startswith(_MISSING):
        return verdict == _ACCEPTED

    def took_it_late(later: RoundComplete) -> bool:
        return site in later.staleness and later.verdicts.get(site) == _ACCEPTED

    return _find(connection, ROUND_COMPLETE.filter, took_it_late) is not None


def _find(
    connection: BrokerConnection, topic: str, wanted: Callable[[RoundComplete], bool]
) -> RoundComplete | None:
    """Wait for a round outcome on a topic that matches a predicate; return None on timeout."""
    connection.subscribe(topic)
    deadline = time.monotonic() + _ANSWER_S
    while (received := connection.next(deadline - time.monotonic())) is not None:
        outcome = decode_received(ROUND_COMPLETE, received, RoundComplete)
        if outcome is not None and wanted(outcome):
            return outcome
    return None
