"""Which version of Roost runs."""

from importlib.metadata import Distribution

#: In a clone the members are installed one by one; elsewhere one distribution has them all.
_NAMES = ("roost-chassis", "roost", "roost-board")


def roost_version() -> str:
    """Return the installed version."""
    found = (version for name in _NAMES for version in Distribution.discover(name=name))
    return next(found).version


def is_board_package() -> bool:
    """Return whether Roost was installed as `roost-board`, without the server's dependencies."""
    return not any(any(Distribution.discover(name=name)) for name in _NAMES[:-1])
