"""Failover: how long a standby takes to replace the active server in mid-round.

It needs root, for network namespaces, and the servers of `make test-failover`.

.venv/bin/python -m benchmarks.failover.run     # print the rows without recording them
"""

import json
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.system.failover.faults import FREEZE, KILL, PARTITION, lose_leader
from tests.system.failover.site import Site, running_site
from tests.system.failover.training import Training

LIMITS_S = {KILL: 5.0, FREEZE: 15.0, PARTITION: 15.0}
METHOD = (
    "Failover: the time from a fault of the active server in mid-round until the standby holds "
    "every lease, and until the interrupted round has completed; one trial of each fault. Two "
    "servers, two brokers and two enrolled devices run the commands of the high availability guide "
    "in network namespaces, with PostgreSQL, SeaweedFS and HAProxy on another host. One update of "
    "a small model has been accepted when the fault is injected, and the other device starts "
    "training at that moment. The baseline is the rest of such a round without a fault."
)


def undisturbed_s(training: Training) -> float:
    """Return the seconds from the middle of a round to its end."""
    with training.held_in_mid_round(start=1) as round_id:
        began = time.monotonic()
    training.await_round(round_id)
    return time.monotonic() - began


def row(name: str, seconds: float, limit_s: float, baseline_s: float | None) -> dict[str, Any]:
    """Return a row of the results table."""
    return {
        "row": name,
        "value": seconds,
        "unit": "s",
        "peer": "–" if baseline_s is None else "no fault",
        "peer_value": baseline_s,
        "ratio": None,
        "budget": f"≤ {limit_s:g} s",
        "met": seconds <= limit_s,
    }


def measure_site(site: Site) -> list[dict[str, Any]]:
    """Return two rows for each fault."""
    training = Training(site, "model")
    training.run(1)
    baseline_s, rows = undisturbed_s(training), []
    for fault, limit_s in LIMITS_S.items():
        training.finish()
        former = site.leader()
        takeover = lose_leader(site, training, fault)
        rows += [
            row(f"{fault.name}: the standby holds every lease", takeover.leases_s, limit_s, None),
            row(f"{fault.name}: the round has completed", takeover.round_s, limit_s, baseline_s),
        ]
        fault.repair(site, former)
        site.await_return(former)
    return rows


def measure() -> list[dict[str, Any]]:
    """Start a site and return its rows."""
    with tempfile.TemporaryDirectory() as folder, running_site(Path(folder), devices=2) as site:
        return measure_site(site)


if __name__ == "__main__":
    print(json.dumps(measure(), indent=1, ensure_ascii=False))
