"""The coordinator's exceptions. The package docstring shows the hierarchy."""


class CoordinatorError(Exception):
    """Base class for the coordinator's internal errors."""


class IllegalTransitionError(CoordinatorError):
    """A move of a round or an experiment that its transition table does not allow: a bug."""


class ResumeError(CoordinatorError):
    """An experiment cannot be resumed. The message is published as the reason."""


class StrategyError(CoordinatorError):
    """An aggregation strategy raised an exception or returned an invalid result."""
