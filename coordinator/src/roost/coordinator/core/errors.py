"""The error tree of the coordinator; drawn in the package's docstring."""


class CoordinatorError(Exception):
    """Something is wrong inside the coordinator."""


class IllegalTransition(CoordinatorError):  # noqa: N818 - names what happened
    """A round was pushed where its table does not lead: a bug of ours."""


class StrategyFailed(CoordinatorError):  # noqa: N818 - names what happened
    """A strategy raised an exception, or did not return what it should."""
