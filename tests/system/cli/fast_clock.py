"""Run `roost` with a coordinator whose wall clock advances one minute at each schedule check.

Every reading falls just before a full minute, so `--at '* * * * *'` starts a round immediately.
The services inherit the clock, because `roost up` forks them from this process.
"""

import itertools
import sys

from roost.cli.app import main
from roost.coordinator.core.planning import schedule

if __name__ == "__main__":
    readings, advance = itertools.count(1_800_000_000 - 0.05, 60), schedule.advance_schedule
    schedule.advance_schedule = lambda table, request, _: advance(table, request, next(readings))
    sys.exit(main(sys.argv[1:]))
