"""The anomaly detector: the mean and covariance of a collected series (SERIES-020 ff.)."""

from types import MappingProxyType
from typing import Final

from roost.protocol.round.feature_compatibility import Feature, RoundOption
from roost.protocol.round.model_types.base import ExtensionRules, ModelType, TypeConflict


class Detector(ModelType):
    """A Gaussian whose moments the built-in guest computes, and rounds average."""

    name = "gaussian"
    title = "an anomaly detector"
    origin = "training on a series that was collected for anomaly detection"
    conflicts = (
        TypeConflict(
            (Feature.DP,),
            "its means and covariances have no noise",
            "train it with --sum-of instead of --epsilon, on data without a privacy budget",
        ),
        TypeConflict(  # SERIES-024
            (
                Feature.QUANTIZED_MODEL,
                Feature.QUANTIZED_UPDATES,
                Feature.TOP_K,
                Feature.SCAFFOLD,
                Feature.ASYNC,
                Feature.WORK,
                RoundOption.STRATEGY,
                RoundOption.SAMPLING,
            ),
            "it needs the exact average of all devices' means and covariances",
        ),
    )
    notes = MappingProxyType(
        {Feature.BUDGET: "The request is rejected, since a budget needs noise."}
    )
    extension = ExtensionRules(surveyed_origins=frozenset({"plain"}), holds_moments=True)
    describes_participants = True


DETECTOR: Final = Detector()
