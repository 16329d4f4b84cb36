"""Checking a fit's objective, exposure and monotone constraints before any device is asked."""

from collections.abc import Iterator, Mapping
from typing import Any

from roost.boosting.constraints import inherit_constraints, read_directions
from roost.boosting.errors import BoostingError
from roost.boosting.objective import apply_objective, settle_objective
from roost.boosting.settings import BoostingSettings
from roost.client.errors import UsageError
from roost.protocol.round.model_types.trees import fit_hyperparams
from roost.tables import Schema, schema_from_json
from roost.tables.decision_rule import DecisionRule


def read_settings(hyperparams: Mapping[str, Any]) -> BoostingSettings:
    """Return a fit's settings, or raise `UsageError`."""
    try:
        return BoostingSettings.from_hyperparams(fit_hyperparams(hyperparams))
    except BoostingError as error:
        raise UsageError(str(error)) from None


def check_objective(settings: BoostingSettings, schema: Schema) -> Schema:
    """Return the schema of the model that a fit produces.

    Raises:
        UsageError: If the fit's objective, exposure or constraints do not suit its model.
    """
    try:
        fitted = apply_objective(schema.to_json(), settings, is_trained=False)
        read_directions(fitted, settings)
    except BoostingError as error:
        raise UsageError(str(error)) from None
    return schema_from_json(fitted)


def preview_objective(
    hyperparams: Mapping[str, Any], schema: Schema, *, is_trained: bool
) -> dict[str, Any]:
    """Return a request's hyperparameters with its model's objective; see `settle_objective`.

    Raises:
        UsageError: If the coordinator would fail the fit.
    """
    try:
        own = settle_objective(
            fit_hyperparams(hyperparams), schema.to_json(), is_trained=is_trained
        )
    except BoostingError as error:
        raise UsageError(str(error)) from None
    return {**own, **hyperparams}


def preview_settings(
    hyperparams: Mapping[str, Any], last_fit: Mapping[str, Any], base: Mapping[str, Any]
) -> BoostingSettings:
    """Return a fit's settings with the constraints that it inherits; see `inherit_constraints`.

    Raises:
        UsageError: If the coordinator would fail the fit.
    """
    try:
        return read_settings(inherit_constraints(hyperparams, last_fit, base))
    except BoostingError as error:
        raise UsageError(str(error)) from None


def describe_objective(
    settings: BoostingSettings, schema: Schema, metadata: Mapping[str, Any]
) -> Iterator[str]:
    """Yield what a fit's exposure and constraints mean, given its base version's metadata."""
    subject = f"the predicted {schema.output.name}"
    if rule := DecisionRule.of(schema.output.classes, metadata):
        subject = f"the {rule.column(schema.output.name)}"
    if settings.variance_power is not None:
        loss, flags = "Poisson loss", f"--arch trees --set objective={settings.objective}"
        if settings.variance_power != 1:
            loss = f"Tweedie loss with power {settings.variance_power:g}"
            flags += f" --set tweedie_variance_power={settings.variance_power:g}"
        yield f"{loss}; " + (
            "every row has the same exposure. To use an exposure column, train a new model with "
            f"--model NEW_NAME {flags} --set exposure=COLUMN"
            if settings.exposure is None
            else f"{settings.exposure} is the exposure and not an input: it multiplies {subject}"
        )
    for direction, verb in ((1, "falls"), (-1, "rises")):
        constraints = (settings.monotone_constraints or {}).items()
        if names := [name for name, sign in constraints if sign == direction]:
            yield f"{subject} never {verb} when only {' or '.join(names)} rises"
