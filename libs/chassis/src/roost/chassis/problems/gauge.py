"""The Prometheus gauge of a service's open problems."""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from pydantic import TypeAdapter
from roost.chassis.metrics import Metrics
from roost.chassis.problems.records import OPEN_PROBLEMS, OpenProblems
from roost.chassis.storage.port import StateReader

LABEL: Final = "code"
NAME: Final = "roost_problems"
GAUGES: Final = {NAME: "Open problems, which `roost status` lists"}


def register_problem_gauge(
    metrics: Metrics,
    codes: Iterable[str],
    state: StateReader,
    unstored: Callable[[], OpenProblems] = OpenProblems,
) -> None:
    """Register the gauge, which is 0 for each of `codes` that has no open problem.

    Args:
        metrics: The service's metrics.
        codes: The codes of the problems that the service owns.
        state: Its committed state.
        unstored: Returns the problems that it tracks outside that state.
    """
    zeros = dict.fromkeys(codes, 0)

    def read() -> dict[str, dict[str, float]]:
        counts = Counter(unstored().count_by_code())
        for _, body in state.entities(OPEN_PROBLEMS):
            counts += TypeAdapter(OpenProblems).validate_json(body).count_by_code()
        return {code: {NAME: count} for code, count in {**zeros, **counts}.items()}

    metrics.register_gauges(GAUGES, LABEL, read)
