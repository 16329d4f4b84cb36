"""The Poisson and Tweedie objectives, which a fit stores in its model's schema (BOOST-009)."""

import json
from collections.abc import Mapping
from typing import Any, Final

from roost.boosting.errors import BoostingError
from roost.boosting.settings import BoostingSettings

OBJECTIVE_HYPERPARAMS: Final = frozenset({"objective", "tweedie_variance_power", "exposure"})
"""The hyperparameters that a model retains from its first fit."""
_LINK_VERSION: Final = 2


def inherit_objective(hyperparams: Mapping[str, Any], schema_json: str) -> dict[str, Any]:
    """Return a fit's hyperparameters, with the model's own objective and exposure as defaults."""
    if (link := json.loads(schema_json).get("log_link")) is None:
        return {**hyperparams}
    power, own = link.get("variance_power", 1), dict[str, Any]()
    if "objective" not in hyperparams:
        own["objective"] = "poisson" if power == 1 else "tweedie"
    if power != 1 and "tweedie" in str({**own, **hyperparams}["objective"]):
        own["tweedie_variance_power"] = power
    if "exposure" in link:
        own["exposure"] = link["exposure"]
    return {**own, **hyperparams}


def settle_objective(
    hyperparams: Mapping[str, Any], schema_json: str, *, is_trained: bool
) -> dict[str, Any]:
    """Return a fit's hyperparameters with the objective that its model requires.

    Args:
        hyperparams: The request's hyperparameters.
        schema_json: The schema of the model's last fit, or else of its first version.
        is_trained: Whether the model has been fitted.

    Raises:
        BoostingError: If a hyperparameter is invalid, or changes a fitted model's objective.
    """
    settled = inherit_objective(hyperparams, schema_json)
    apply_objective(schema_json, BoostingSettings.from_hyperparams(settled), is_trained=is_trained)
    return settled


def apply_objective(schema_json: str, settings: BoostingSettings, *, is_trained: bool) -> str:
    """Return the schema of the model that a fit produces.

    Args:
        schema_json: The schema of its base version.
        settings: Its hyperparameters.
        is_trained: Whether the model is known to have trained versions, whose losses must stay
            comparable.

    Raises:
        BoostingError: If the objective does not fit the columns, or differs from the model's.
    """
    schema, link = json.loads(schema_json), _describe_link(settings)
    label, stored = schema["output"], schema.get("log_link")
    if settings.objective is not None and "classes" in label:
        raise BoostingError(
            f"the objective {settings.objective} needs a number as the label, but "
            f"{label['name']!r} was imported as classes; import the tables again with --replace "
            "--predict number, and train a new model"
        )
    if link == stored:
        return schema_json
    if link is None or stored is not None or is_trained:
        raise BoostingError(
            "the model was fitted with another objective or exposure, and the losses of its "
            "versions must stay comparable; train with a new --model"
        )
    if settings.exposure is not None:
        _check_exposure(schema["inputs"], settings.exposure)
    unscaled = {key: value for key, value in label.items() if key in ("name", "unit")}
    linked = {**schema, "v": _LINK_VERSION, "output": unscaled, "log_link": link}
    return json.dumps(linked, separators=(",", ":"), ensure_ascii=False)


def _describe_link(settings: BoostingSettings) -> dict[str, Any] | None:
    if settings.variance_power is None:
        return None
    exposure = {} if settings.exposure is None else {"exposure": settings.exposure}
    return {**exposure, "variance_power": settings.variance_power}


def _check_exposure(inputs: list[dict[str, Any]], name: str) -> None:
    numeric = [column["name"] for column in inputs if column.get("kind", "number") == "number"]
    if name not in numeric:
        raise BoostingError(
            f"the exposure {name!r} must be a numeric column other than the label; the model has "
            f"{', '.join(numeric) or 'none'}"
        )
    if len(inputs) == 1:
        raise BoostingError(f"the table has no input other than the exposure {name!r}")
