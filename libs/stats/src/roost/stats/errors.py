"""The exceptions of statistical analyses, and the check for their optional packages."""

import importlib.util

from roost.client.errors import RoostError, UsageError


class AnalysisRefusedError(RoostError):
    """A device owner's policy forbids the analysis. `details` has `devices` and `reasons`."""


class CohortChangedError(RoostError):
    """A device went offline or its table changed. `details["devices"]` names it, if known."""


class FitError(RoostError):
    """A model cannot be estimated. `details` has the `reason` and the `terms` concerned."""


def require_packages(purpose: str, *packages: str) -> None:
    """Check that packages of the `stats` extra are installed, without importing them.

    Raises:
        UsageError: If one is missing.
    """
    if missing := [name for name in packages if importlib.util.find_spec(name) is None]:
        raise UsageError(
            f"{purpose} needs {' and '.join(missing)}; install Roost with the extra `stats`, or "
            "run `pip install formulaic scipy matplotlib`"
        )
