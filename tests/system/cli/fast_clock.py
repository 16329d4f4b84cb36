"""Run `roost` with a coordinator whose wall clock advances one minute each time it is read.

Every reading falls just before a full minute, so `--at '* * * * *'` starts a round immediately.
The services inherit the clock, because `roost up` forks them from this process.
"""

import itertools
import sys

from roost.cli.app import main
from roost.coordinator.adapters.wall_clock import make_clock_reader

if __name__ == "__main__":
    readings = itertools.count(1_800_000_000 - 0.05, 60)
    make_clock_reader.__defaults__ = (lambda: next(readings),)
    sys.exit(main(sys.argv[1:]))
