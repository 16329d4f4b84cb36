"""The decision whether devices may be surveyed for the names of their classes and categories."""

from typing import Final

from roost.protocol.round.feature_compatibility import Feature, request_features
from roost.protocol.round.model_types.base import Fields
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.task.runtimes import PROGRAM_SCHEME

CATEGORIES_HYPERPARAM: Final = "roost.categories"
"""The names of the inputs whose common categories a survey reports (TABLE-078)."""


def may_survey(fields: Fields, *, model_allows: bool = True, has_owner_terms: bool = False) -> bool:
    """Return whether training may begin with a survey, whose replies are not masked (TABLE-071).

    Args:
        fields: The request, as the user gave it or as the coordinator stores it.
        model_allows: Whether the origin of the model's columns is among its type's
            `surveyed_origins`.
        has_owner_terms: Whether the owner of any of the devices has set a privacy budget for the
            dataset, or requires secure sums.
    """
    is_masked = find_model_type(fields.get("architecture")).asks_for_secure_aggregation(fields)
    is_private = is_masked or Feature.DP in request_features(fields)
    return model_allows and not (is_private or has_owner_terms)


def select_surveying_images(images: str) -> list[str]:
    """Return the guests among a request's images, because a program answers no survey."""
    return [image for image in images.split(" ") if not image.startswith(PROGRAM_SCHEME)]


def describe_unreported_categories(model: str) -> str:
    """Return the notice of a fit for which devices do not report their categories (TABLE-078)."""
    return (
        "not all devices report new categories to this fit, so any that the model lacks count as "
        f"missing values; add one with `roost model extend {model} --category COLUMN=NAME`"
    )
