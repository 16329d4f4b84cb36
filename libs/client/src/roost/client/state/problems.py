"""The open problems of a site, as the services that own them have published them."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from roost.client.formatting.timestamps import format_local_time
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.state.read_model import ReadModel
from roost.protocol.round.topics import COORDINATOR_PROBLEMS
from roost.protocol.task.topics import HOST_PROBLEMS, PROBLEMS
from roost.wire.problems import Problem, ProblemList

PROBLEM_TOPICS: Final = (HOST_PROBLEMS, PROBLEMS, COORDINATOR_PROBLEMS)


def fetch_problems(connection: BrokerConnection) -> ProblemList:
    """Return the open problems of all services, oldest first.

    The list of a service that is down is the last one that it published.
    """
    messages = connection.collect(*(topic.template for topic in PROBLEM_TOPICS))
    return _merge(
        decode_received(topic, received, ProblemList)
        for received in messages
        for topic in PROBLEM_TOPICS
    )


def read_problems(site: ReadModel) -> ProblemList:
    """Return the open problems in a read model, oldest first."""
    return _merge(site.read(topic, ProblemList) for topic in PROBLEM_TOPICS)


def format_problem(problem: Problem) -> str:
    """Format a problem as "SUBJECT TEXT since TIME: CAUSE. FIX"."""
    cause = f": {problem.cause.rstrip('.')}" if problem.cause else ""
    since = format_local_time(problem.since)
    return f"{problem.title} {problem.text} since {since}{cause}. {problem.fix}"


def _merge(lists: Iterable[ProblemList | None]) -> ProblemList:
    problems, omitted = list[Problem](), Counter[str]()
    for published in filter(None, lists):
        problems += published.problems
        omitted.update(published.omitted)
    problems.sort(key=lambda problem: problem.since)
    return ProblemList(problems=tuple(problems), omitted=dict(omitted))
