"""The open problems of a site, as the services that own them have published them."""

from collections import Counter
from itertools import chain
from typing import Final

from roost.client.formatting.timestamps import format_local_time
from roost.client.state.read_model import ReadModel
from roost.protocol.round.topics import COORDINATOR_PROBLEMS
from roost.protocol.task.topics import HOST_PROBLEMS, PROBLEMS
from roost.wire.problems import Problem, ProblemList
from roost.wire.service_messages import SERVICE_PROBLEMS

PROBLEM_TOPICS: Final = (HOST_PROBLEMS, PROBLEMS, COORDINATOR_PROBLEMS, SERVICE_PROBLEMS)


def read_problems(site: ReadModel) -> ProblemList:
    """Return the open problems in a read model, oldest first."""
    problems, omitted = list[Problem](), Counter[str]()
    for published in chain.from_iterable(map(site.problem_lists, PROBLEM_TOPICS)):
        problems += published.problems
        omitted.update(published.omitted)
    problems.sort(key=lambda problem: problem.since)
    return ProblemList(problems=tuple(problems), omitted=dict(omitted))


def format_problem(problem: Problem) -> str:
    """Format a problem as "SUBJECT TEXT since TIME: CAUSE. FIX"."""
    cause = f": {problem.cause.rstrip('.')}" if problem.cause else ""
    since = format_local_time(problem.since)
    return f"{problem.title} {problem.text} since {since}{cause}. {problem.fix}"
