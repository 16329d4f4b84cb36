"""Describing what a table model does, which may be for a collected series (SERIES-010)."""

from roost.tables import Schema
from roost.tables.series_rows import forecast_of, is_anomaly_label


def describe_task(schema: Schema) -> str:
    """Describe what a model does, as the predicate of a sentence."""
    names = [column.name for column in schema.inputs if not column.is_exposure]
    if is_anomaly_label(schema.output.name):
        return f"detects anomalies in {', '.join(names)}"
    if (forecast := forecast_of(schema.output.name)) is None:
        return f"predicts {schema.output.name} from {', '.join(names)}"
    (target, horizon), inputs = forecast, [name for name in names if ":change@-" not in name]
    changes = " and their recent changes" if inputs != names else ""
    steps = "1 step" if horizon == 1 else f"{horizon} steps"
    return f"forecasts {target} {steps} ahead from {', '.join(inputs)}{changes}"
