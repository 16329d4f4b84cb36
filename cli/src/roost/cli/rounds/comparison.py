"""Comparison of experiments: the settings that differ and the best metric of each."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from roost.client import experiments
from roost.client.requests.idempotency import original_request_fields
from roost.client.state.device_rows import Row
from roost.protocol.round.majority_baseline import BASELINE
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.objective import ExperimentResult, Split, metric_of

# Request fields that contain nested settings, and the prefixes of their column names.
_NESTED_FIELDS = {"hyperparams": "", "strategy_settings": "strategy ", "until": "until "}
# Quality metrics in order of preference, and whether higher is better.
_QUALITY_METRICS = {"test accuracy": True, "accuracy": True, "test loss": False, "loss": False}


def comparison_rows(
    results: Sequence[tuple[ExperimentState, Sequence[experiments.CurveRow]]],
) -> list[Row]:
    """Return one row per experiment, with a column for each setting that differs.

    Args:
        results: The state and learning curve of each experiment.
    """
    requests = [dict(_settings(state)) for state, _ in results]
    names = dict.fromkeys(name for request in requests for name in request)
    differing = [
        name for name in names if any(o.get(name) != requests[0].get(name) for o in requests)
    ]
    measured = {name for _, curve in results for row in curve for name in row}
    quality = next((metric for metric in _QUALITY_METRICS if metric in measured), None)
    return [
        {
            "experiment": state.experiment_id,
            **{name: request.get(name) for name in differing},
            **(_verdict(state.result, curve) if state.result else _best_metric(curve, quality)),
            "rounds": state.rounds_completed,
            "seconds": round(sum(float(row["seconds"] or 0) for row in curve), 1),
        }
        for (state, curve), request in zip(results, requests, strict=True)
    ]


def have_different_populations(states: Iterable[ExperimentState]) -> bool:
    """Return whether experiments were scored on different devices or splits."""
    return len({s.result.best.population for s in states if s.result and s.result.best}) > 1


def _verdict(result: ExperimentResult, curve: Sequence[experiments.CurveRow]) -> Row:
    """Return the coordinator's best score or, without an objective, the last of every metric."""
    if result.best is None or result.objective is None:
        return {
            f"last {name}": value
            for row in (curve if result.note else ())
            for name, value in row.items()
            if name not in experiments.CURVE_COLUMNS
        }
    best, name = result.best, metric_of(result.objective)
    prefix = "best test" if best.population.split is Split.TEST else "best"
    has_baseline = name == "accuracy" and BASELINE in best.metrics
    baseline = {"majority class": best.metrics[BASELINE]} if has_baseline else {}
    return {f"{prefix} {name}": best.value, **baseline, "in round": best.round}


def _settings(state: ExperimentState) -> Iterator[tuple[str, object]]:
    """Yield the request's settings as flattened (name, value) pairs, with defaults filled in."""
    for name, value in original_request_fields(state).items():
        if name in _NESTED_FIELDS and isinstance(value, Mapping):
            yield from ((f"{_NESTED_FIELDS[name]}{key}", inner) for key, inner in value.items())
        elif name == "participants" and isinstance(value, list | tuple):
            yield name, " ".join(sorted(map(str, value)))
        elif name not in _NESTED_FIELDS and name != "v":
            yield name, value


def _best_metric(curve: Sequence[experiments.CurveRow], quality: str | None) -> Row:
    """Return the best value and its round for an earlier release's experiment."""
    measured = [(float(row[quality] or 0), row) for row in curve if quality and quality in row]
    if quality is None or not measured:
        return {}
    sign = 1 if _QUALITY_METRICS[quality] else -1
    best, row = max(measured, key=lambda pair: sign * pair[0])
    baseline = row.get(quality.replace("accuracy", BASELINE)) if sign > 0 else None
    baseline_column = {} if baseline is None else {"majority class": baseline}
    return {f"best {quality}": best, **baseline_column, "in round": row["round"]}
