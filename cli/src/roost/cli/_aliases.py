"""The old names of this package's public modules, classes, functions and methods.

Programs written for earlier releases still use them. Add an entry for every public rename.
"""

# Compatibility: 0.2.0

from typing import Final

from roost.chassis.import_aliases import Aliases

_MODULES: Final = {
    "background": "roost.supervisor.background",
    "chart": "roost.client.formatting.chart",
    "ports": "roost.site.ports",
}
_NAMES: Final = {
    "digits": {"deal": "partition_non_iid"},
    "state": {
        "StateDir.board": "device_dir",
        "StateDir.has_joined": "is_enrolled",
        "StateDir.held_back": "held_out_dir",
        "StateDir.may_come": "will_start_proplet",
        "StateDir.services_at_rest": "stopped_services",
    },
}

ALIASES: Final = Aliases("roost.cli", _MODULES, _NAMES)
