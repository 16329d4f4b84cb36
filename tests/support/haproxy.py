"""The shipped HAProxy configuration, and the proxy's statistics."""

import csv
import http.client
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from tests.support.waiting import DEADLINE_S

CONFIG = Path(__file__).parents[2] / "deploy" / "haproxy" / "haproxy.cfg"
STATS_PORT = 8404


@dataclass(frozen=True)
class Backend:
    """HAProxy's view of one host behind one of its sections."""

    is_up: bool
    is_down: bool
    connections: int


def read_backends(section: str, port: int = STATS_PORT) -> dict[str, Backend]:
    """Return a section's hosts `first` and `second`, or nothing if HAProxy does not answer."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection:
        try:
            connection.request("GET", "/;csv")
            text = connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException):
            return {}
    return {
        # Before its first check, a host is presumed to be up.
        row["svname"]: Backend(
            is_up=row["status"].startswith("UP") and row["check_status"].endswith("OK"),
            is_down=row["status"].startswith("DOWN"),
            connections=int(row["scur"]),
        )
        for row in csv.DictReader(text.removeprefix("# ").splitlines())
        if row["pxname"] == section and row["svname"] in ("first", "second")
    }
