"""The `roost` command with a wall clock that leads by the seconds in the file `$CLOCK_LEAD_FILE`.

The services of `roost up` are forks of this process, so they inherit the clock.
"""

import os
import runpy
import time
from pathlib import Path
from typing import Final

from roost.chassis.clock import SteadyClock
from roost.coordinator.core.planning import schedule

LEAD_VARIABLE: Final = "CLOCK_LEAD_FILE"
_CHECK_INTERVAL_S: Final = 0.2


def main() -> None:
    """Replace the services' wall clock, have the coordinator read it often, and run the command."""
    lead, defaults = Path(os.environ[LEAD_VARIABLE]), SteadyClock.__init__.__kwdefaults__
    assert defaults is not None
    defaults["wall"] = lambda: time.time() + float(lead.read_text())
    vars(schedule)["CLOCK_CHECK_INTERVAL_S"] = _CHECK_INTERVAL_S
    runpy.run_module("roost.cli", run_name="__main__")


if __name__ == "__main__":
    main()
