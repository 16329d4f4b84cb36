"""Federated statistics: analyses of the devices' tables, computed from secure sums."""

from roost.chassis.import_aliases import Aliases
from roost.client._aliases import STATS_MODULES

# Compatibility: 0.2.0
# `roost.client.stats` is this package, so `from roost.client.stats import cox` looks here.
Aliases(
    __name__, {name.partition(".")[2]: name for name in STATS_MODULES if "." in name}, {}
).install()
