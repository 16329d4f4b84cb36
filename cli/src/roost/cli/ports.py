"""The public name of `roost.site.ports.free_port`."""

from roost.site.ports import free_port

__all__ = ["free_port"]
