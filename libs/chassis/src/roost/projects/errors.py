"""The error of project bundles and their dependencies."""


class ProjectError(ValueError):
    """A project cannot be packed, read or installed. The message gives the cause and the fix."""
