"""What an experiment has come to: how far it is, how good its model, and what that took."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from roost.client.read_model import Site, topic_of
from roost.client.time_left import Left, time_left, with_time_left
from roost.client.trend import figure, is_surely_better, measure_of, said, samples_of, trend
from roost.client.words import counted, percent
from roost.dashboard.core.baseline import baseline_sentence
from roost.dashboard.core.items import BestVersion, Verdict
from roost.dashboard.core.progress import why_failed
from roost.dashboard.core.steps import Numbers, Step, model_of, of_experiment
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, ModelLine
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.wire.ids import derive

_HEADLINES: Final = {
    "early": "Too early to say",
    "better": "The model still improves",
    "same": "The model no longer improves",
    "worse": "The model gets worse",
}
_GOALS: Final[Mapping[str, Callable[[Any], str]]] = {
    "accuracy": lambda value: f"{percent(value).replace('.0%', '%')} right",
    "loss": lambda value: f"a loss of {value:g}",
    "patience": lambda value: f"{counted(value, 'round')} without a better version",
    "seconds": lambda value: f"{value:,g} s",
    "megabytes": lambda value: f"{value:,g} MB",
}
_UNMEASURED: Final = (
    "No device held samples out, so nobody knows how good it is on new data. Unless told "
    "otherwise, a device holds out a tenth of its rows if it has 200 or more."
)
_TOO_FEW: Final = (
    "Nobody has measured it: under differential privacy that takes many rows on each device, or a "
    "device with a test set."
)


def figures(site: Site, state: ExperimentState) -> dict[str, Any]:
    """Return what readers get of an experiment beside its state."""
    fields = site.derived(state.experiment_id, "figures", lambda: _of_rounds(site, state))
    written_at = site.kept[topic_of(EXPERIMENT_STATE, state.experiment_id)].at
    left = time_left(state, age_s=site.time - written_at)
    ran, cpu_s = site.spent(state.experiment_id)
    return {
        **fields,
        "time_left_s": left.seconds if left else state.time_left_s and 0.0,
        "far": _far(state, left),
        "verdict": verdict_on(site, state),
        "cpu_s": round(cpu_s * max(1.0, fields["updates"] / ran), 3) if cpu_s else None,
    }


def _of_rounds(site: Site, state: ExperimentState) -> dict[str, Any]:
    """In sums, rounds that are forgotten count as the mean of those that are known."""
    steps = of_experiment(site, state.experiment_id)
    newest = next((each for each in map(_judged, reversed(steps)) if measure_of([each])), {})
    best, until = best_of(steps), (state.order or {}).get("until")
    goals = {k: v for k, v in until.items() if v is not None} if isinstance(until, dict) else {}
    results = [each.result for each in steps if each.result is not None]
    scale = max(1.0, state.rounds_completed / max(1, len(results)))
    return {
        "accuracy": newest.get("accuracy"),
        "loss": newest.get("loss"),
        "goal": " or ".join(say(goals[k]) for k, say in _GOALS.items() if k in goals) or None,
        "goal_accuracy": goals.get("accuracy"),
        "best": _to_take(site, steps),
        "best_accuracy": best and _judged(best).get("accuracy"),
        "best_loss": best and _judged(best).get("loss"),
        "updates": sum(each.updates for each in results) * scale,
        "duration_s": round(sum(each.duration_s for each in results) * scale, 3),
        "traffic": round(sum(each.traffic for each in results) * scale),
    }


def verdict_on(site: Site, state: ExperimentState) -> Verdict:
    """Return where an experiment is going, or after its end what came of it."""
    found = site.derived(state.experiment_id, "verdict", lambda: _on_model(site, state))
    if state.state is not ExperimentStatus.FAILED:
        return found
    failed = derive(state.experiment_id, f"{state.rounds_ended + 1:04d}")
    why = why_failed(site, failed) or state.message or "Nobody said why"
    good = f" {found.detail}" if state.rounds_completed else ""
    headline = f"It failed in round {state.rounds_ended + 1:,}"
    return Verdict(tone="failed", headline=headline, detail=f"{why.removesuffix('.')}.{good}")


def _on_model(site: Site, state: ExperimentState) -> Verdict:
    steps = of_experiment(site, state.experiment_id)
    if not state.state.final:
        return going(steps, "after round")
    if state.measuring and best_of(steps) is None:
        return Verdict(tone="early", headline="Not measured yet", detail="Devices measure it now.")
    return result(site, steps, "round")


def going(steps: Sequence[Step], at: str) -> Verdict:
    """Return whether a model still improves.

    Args:
        steps: Its versions so far, each made from the one before.
        at: What stands before a step's number: `after round` or `with version`.
    """
    is_test = any(each.test for each in steps)
    found = [(each, each.test if is_test else each.evaluation) for each in steps]
    measure = measure_of([numbers for _, numbers in found])
    if measure is None:
        detail = "Each round measures the model of the one before it."
        is_blind = len(steps) > 1 and not any(e.result and e.result.measured for e in steps)
        detail = "No device has measured it on samples that it holds out." if is_blind else detail
        return Verdict(tone="early", headline="Not measured yet", detail=detail)
    found = [(each, numbers) for each, numbers in found if measure in numbers]
    tone, since = trend([numbers for _, numbers in found], measure)
    (last, now), best = found[-1], best_of(steps)
    assert best is not None
    parts = [f"{said(now, measure)} on {samples_of(now, is_test=is_test)}, {at} {last.number:,}"]
    if tone == "same":
        parts.append(f"they show no gain on what it was {at} {found[since][0].number:,}")
    if best is not last:
        parts.append(f"its best was {_said(best)}, {at} {best.number:,}")
    elif tone == "better":
        parts.append("that is its best so far")
    detail = " ".join(map(_sentence, parts)) + baseline_sentence(now)
    return Verdict(tone=tone, headline=_HEADLINES[tone], detail=detail)


def result(site: Site, steps: Sequence[Step], thing: str) -> Verdict:
    """Return what came of these versions, which nobody trains on from now.

    Args:
        site: What there is.
        steps: The versions.
        thing: What their numbers count: `round` or `version`.
    """
    best = best_of(steps)
    if best is None:
        return _unmeasured(steps)
    numbers, first = _judged(best), steps[0]
    measure = measure_of([numbers])
    assert measure is not None
    is_whole = first.result is not None and first.number == 1 and not best.test
    before = first.result.measured if first.result is not None and is_whole else {}
    has_fallen = measure in before and is_surely_better(before, numbers, measure)
    began = f", from {figure(before, measure)}" if measure in before else ""
    return Verdict(
        tone="worse" if has_fallen else "done",
        headline=_sentence(said(numbers, measure) + began).removesuffix("."),
        detail=_best_text(site, steps, thing),
    )


def best_of(steps: Sequence[Step]) -> Step | None:
    """Return the best version, by the rule by which the index has one; None: none was measured."""
    # That rule reads `version`, `evaluation` and `test` alone, which steps have as well.
    found: Any = ModelLine.model_construct(latest=0, versions=steps).best  # type: ignore[arg-type]
    assert found is None or isinstance(found, Step)
    return found


def _unmeasured(steps: Sequence[Step]) -> Verdict:
    if not steps:
        return Verdict(tone="done", headline="No new version", detail="No round made one.")
    last = steps[-1]
    measure, why = measure_of([last.trained]), _UNMEASURED if last.epsilon is None else _TOO_FEW
    headline = f"{said(last.trained, measure)} while it trained" if measure else "not measured"
    return Verdict(
        tone="done",
        headline=_sentence(headline).removesuffix("."),
        detail=f"Newest: version {last.version}.{baseline_sentence(last.trained)} {why}",
    )


def _best_text(site: Site, steps: Sequence[Step], thing: str) -> str:
    best, kept = best_of(steps), _kept(site, steps)
    assert best is not None
    when = f", after round {best.number:,}" if thing == "round" else ""
    on = samples_of(_judged(best), is_test=bool(best.test))
    noise = "" if best.epsilon is None or best.test else ", with noise"
    text = f"Best: version {best.version}{when}. Measured on {on}{noise}."
    text += baseline_sentence(_judged(best))
    if any(each is best for each in kept):
        return text
    other = best_of(kept)
    instead = f"; version {other.version} is, with {_said(other)}" if other else ""
    return f"{text} It is no longer kept{instead}."


def _kept(site: Site, steps: Sequence[Step]) -> list[Step]:
    """Return those of the versions that can still be had."""
    line = site.index.models.get(model_of(steps[-1].topic)) if steps else None
    numbers = {each.version for each in line.versions} if line else set()
    return [each for each in steps if each.version in numbers]


def _to_take(site: Site, steps: Sequence[Step]) -> BestVersion | None:
    """Return the best version that can be had; the newest, where none was measured."""
    kept = _kept(site, steps)
    if not kept:
        return None
    best = best_of(kept) or kept[-1]
    numbers = _judged(best)
    return BestVersion(
        model=model_of(best.topic), version=best.version, topic=best.topic, round=best.number,
        accuracy=numbers.get("accuracy"), loss=numbers.get("loss"),
    )  # fmt: skip


def _far(state: ExperimentState, left: Left | None) -> str:
    """How far it is, or how it ended, and why if that was not after its last round."""
    done, rounds = state.rounds_completed, state.rounds
    is_told = state.message in (None, state.state) or state.state is ExperimentStatus.FAILED
    why = "" if is_told else f": {state.message}"
    if state.state.final:
        whole = counted(rounds, "round")
        return whole if done == rounds else f"{state.state} after {done:,} of {whole}{why}"
    now = f"round {min(rounds, done + 1):,} of {rounds:,}"
    if state.state is ExperimentStatus.STOPPING:
        return f"stops after {now}"
    return f"{now} {state.message}" if state.waits else with_time_left(now, left) + why


def _judged(step: Step) -> Numbers:
    return step.test or step.evaluation


def _said(step: Step) -> str:
    return said(_judged(step), measure_of([_judged(step)]) or "")


def _sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}."
