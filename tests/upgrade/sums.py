"""Snapshots of a site's stored state during a secure sum.

``python -m tests.upgrade.sums 1`` records it: three of four parts are in, the fourth is masked and
was not sent, and every process killed. The keys in it were made for this recording.
"""

import json
import sys
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Final

from tests.system.faults.leftovers import entities
from tests.system.faults.secure_sums import GONE, SERVER, SUMMING, SummingFleet

from .snapshots import snapshot_service

STATES: Final = Path(__file__).parent / "sums"
NAME: Final = "middle"
WITHIN_S: Final = 600.0


def record(file: Path) -> None:
    """Start a sum, kill all processes halfway, and record their stored state."""
    with tempfile.TemporaryDirectory() as home:
        fleet = SummingFleet(Path(home))
        try:
            fleet.start()
            fleet.arm(GONE.at, replace(GONE.order, name=GONE.order.name.replace("{round}", NAME)))
            fleet.start_sum(NAME, within_s=WITHIN_S)
            fleet.await_kills({GONE.at: GONE.at})
            others = len(SUMMING) - 1
            fleet.until(lambda: len(entities(fleet.state(SERVER), "part")) == others, "parts")
        finally:
            fleet.abandon()
        kept = {name: snapshot_service(fleet.state(name)) for name in fleet.services}
    file.parent.mkdir(exist_ok=True)
    text = json.dumps(kept, indent=1, ensure_ascii=False)
    file.write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    record(STATES / f"{sys.argv[1]}.json")
