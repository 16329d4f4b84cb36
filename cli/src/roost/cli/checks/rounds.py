"""Models that learn nothing or became worse, and participants that give no updates."""

from collections.abc import Collection, Iterator, Mapping
from datetime import UTC, datetime
from itertools import islice
from math import inf
from typing import NamedTuple

from roost.cli.checks.finding import WARNING, Finding, fault
from roost.cli.checks.tasks import cure
from roost.client.read_model import Kind, Site
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.topics import EXPERIMENT_STATE, MODEL, MODEL_COPY

_RECENT_S = 86_400.0
_NAMED = 5
_NEARLY = 0.9
#: In so many rounds in a row it is no chance.
_OFTEN = 2
#: How verdicts begin that tell of no failure: others were quicker, or the device was away.
_NO_FAILURE = (
    "accepted",
    "missing",
    "masked",
    "not_asked",
    "duplicate",
    "late",
    "expired",
    "cancelled",
)


class _End(NamedTuple):
    """How a round or an experiment ended.

    Attributes:
        at: when, in Unix seconds.
        what: which one.
        model: the name of its model.
        why: why it failed; None: it did not.
        look: the command that says more.
    """

    at: float
    what: str
    model: str
    why: str | None
    look: str


def failed(site: Site, now: float) -> Iterator[Finding]:
    """The last one of each model, if that was no success and within a day.

    Later nobody waits for it: the model was given up, or another one took its place.
    """
    failures: dict[str, list[_End]] = {}
    for end in sorted((*_rounds(site), *_experiments(site))):
        before = failures.pop(end.model, [])
        if end.why is not None:
            failures[end.model] = [*before, end]
    for first, end in ((them[0], them[-1]) for them in failures.values()):
        if now - end.at < _RECENT_S:
            yield fault(
                f"model {end.model}",
                "has learned nothing",
                cure(
                    end.why or "", f"`{end.look}` has the details, `roost doctor` on a board more"
                ),
                since=datetime.fromtimestamp(first.at, UTC),
                why=f"{end.what} failed: {end.why}",
                level=WARNING,
            )


def worse(site: Site, now: float) -> Iterator[Finding]:
    """Models that became much worse within a day, and neither went back nor got over it."""
    good: dict[str, Mapping[str, float]] = {}
    bad: dict[str, tuple[float, RoundComplete]] = {}
    for at, outcome in _outcomes(site):
        name = _name(outcome.model_topic)
        if outcome.worse_than is not None:
            bad.setdefault(name, (at, outcome))
        elif name not in bad or _is_as_good(outcome.metrics, good.get(name, {})):
            bad.pop(name, None)
            good[name] = outcome.metrics
    for name, (at, outcome) in bad.items():
        line = site.index.models.get(name)
        digests = [each.digest for each in line.versions] if line else []
        went_back = bool(digests) and digests[-1] in digests[:-1]
        if name != "?" and now - at < _RECENT_S and not went_back:
            yield fault(
                f"model {name}",
                "is much worse",
                f"`roost round show {outcome.round_id}` has the details",
                since=datetime.fromtimestamp(at, UTC),
                why=f"round {outcome.round_id}: {outcome.message}",
                level=WARNING,
            )


def _is_as_good(now: Mapping[str, float], before: Mapping[str, float]) -> bool:
    accurate = now.get("accuracy", inf) >= _NEARLY * before.get("accuracy", 0.0)
    return accurate and now.get("loss", 0.0) <= 2 * max(1.0, before.get("loss", inf))


def _outcomes(site: Site) -> Iterator[tuple[float, RoundComplete]]:
    """When rounds ended and how, the first one first."""
    for line in sorted(site.lines(Kind.ROUND).values(), key=lambda line: line.ended_at):
        outcome = site.round(line.id).outcome if line.ended_at < inf else None
        if outcome is not None:
            yield line.ended_at, outcome


def silent(site: Site, devices: Collection[str], now: float) -> Iterator[Finding]:
    """Report known devices that keep failing their rounds, most recently within the last day."""
    failures: dict[str, list[tuple[float, str]]] = {}
    for at, outcome in _outcomes(site):
        for name, verdict in outcome.verdicts.items():
            if verdict.startswith("accepted"):
                failures.pop(name, None)
            elif not verdict.startswith(_NO_FAILURE):
                failures.setdefault(name, []).append((at, verdict))
    often = {
        name: them
        for name, them in failures.items()
        if name in devices and len(them) >= _OFTEN and now - them[-1][0] < _RECENT_S
    }
    for name, them in islice(often.items(), _NAMED):
        (first, _), (_, why) = them[0], them[-1]
        yield fault(
            f"proplet {name}",
            f"has given no update to the last {len(them)} rounds",
            cure(why, "`roost doctor` on that board says more"),
            since=datetime.fromtimestamp(first, UTC),
            why=why,
            level=WARNING,
        )


def _rounds(site: Site) -> Iterator[_End]:
    """Those that trained."""
    for line in site.lines(Kind.ROUND).values():
        said = site.round(line.id).fields
        if line.ended_at < inf and not said.get("measure_on"):
            why = (said["message"] or "") if line.status == RoundStatus.FAILED else None
            name, look = _name(said["model_uri"]), f"roost round show {line.id}"
            yield _End(line.ended_at, f"round {line.id}", name, why, look)


def _experiments(site: Site) -> Iterator[_End]:
    """Those that failed otherwise than by a round."""
    for line in site.lines(Kind.EXPERIMENT).values():
        said = site.existing(EXPERIMENT_STATE, ExperimentState, line.id)
        its_round = site.lines(Kind.ROUND).get(said.current_round or "")
        by_round = its_round is not None and its_round.status == RoundStatus.FAILED
        if said.state is ExperimentStatus.FAILED and not by_round:
            name, look = _name(said.model_topic), f"roost experiment watch {line.id}"
            yield _End(line.ended_at, f"experiment {line.id}", name, said.message or "", look)


def _name(uri: str | None) -> str:
    """The name in a model's topic; who failed at once may have none."""
    found = MODEL.match(uri or "") or MODEL_COPY.match(uri or "")
    return found["name"] if found else "?"
