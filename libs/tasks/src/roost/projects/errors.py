"""The error of project bundles and their dependencies."""

from collections.abc import Iterable


class ProjectError(ValueError):
    """A project cannot be packed, read or installed. The message gives the cause and the fix."""


class MissingWheelsError(ProjectError):
    """A plan needs packages that the owner has yet to build. `names` lists them."""

    def __init__(self, names: Iterable[str]) -> None:
        self.names = tuple(sorted(names))
        super().__init__(
            f"the required version of {', '.join(self.names)} has no wheel; the device's owner "
            "must build one with the option --build of `roost program review`"
        )
