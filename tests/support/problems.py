"""Helpers for tests of open problems."""

from roost.chassis.effects import Publish
from roost.wire.problems import Problem, ProblemList


def make_problem(kind="service", subject="camera", code="service_crashing", **more):
    """Return a problem, by default of a crashing service."""
    fields = {"since": "2026-01-06T03:00:00+00:00", "text": "exited 3 times", "fix": "Fix it"}
    return Problem(code=code, kind=kind, subject=subject, **{**fields, **more})


def last_list(effects, topic):
    """Return the last list among the effects that was published on a topic."""
    *_, last = (e for e in effects if isinstance(e, Publish) and e.topic == topic.template)
    return ProblemList.decode(last.payload)
