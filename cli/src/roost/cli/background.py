"""The public name of `roost.supervisor.background.running_roost`."""

from roost.supervisor.background import running_roost

__all__ = ["running_roost"]
