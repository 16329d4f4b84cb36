"""How retraining follows the present rows of a table: new scales, and a series' final fit.

A final fit trains a promoted series on its held-out rows too (SERIES-030 ff.). It is a leaf of the
model's lineage: later rounds and comparisons use its parent, which has seen no held-out row.
"""

from collections.abc import Mapping
from typing import Any, Final

from roost.protocol.round.feature_compatibility import Feature, request_features
from roost.protocol.round.messages import ModelLine, ModelVersion, RefitPart
from roost.protocol.round.publish_ids import is_final_fit_id
from roost.protocol.round.recipe import OPTIMIZATION_SETTINGS

_WITHOUT_REFIT: Final = frozenset({Feature.DP, Feature.SCRIPT})


def choose_refit(fields: Mapping[str, Any], *, is_series: bool) -> tuple[RefitPart, ...]:
    """Return the parts that a new experiment on a table gets; none if it states its settings."""
    given = fields.get("hyperparams", {})
    is_unset = isinstance(given, Mapping) and OPTIMIZATION_SETTINGS.isdisjoint(given)
    if not is_unset or "experiment_id" not in fields or _WITHOUT_REFIT & request_features(fields):
        return ()
    has_final_fit = is_series and fields.get("promote") and "holdout" not in given
    return (RefitPart.SCALES, RefitPart.FINAL_FIT) if has_final_fit else (RefitPart.SCALES,)


def find_incumbent(line: ModelLine) -> ModelVersion | None:
    """Return the version in production, or its parent if it is a final fit; None if it has none."""
    production = line.production
    if production is None or not is_final_fit_id(production.publish_id):
        return production
    return next((v for v in line.versions if v.version == production.parent), production)
