"""The tables of the compatibility page, from the declarations that validate requests."""

from collections.abc import Mapping
from typing import Final

from roost.protocol.round.feature_compatibility import (
    CONFLICTS,
    REQUIREMENTS,
    STRATEGIES,
    Feature,
    FeatureConflict,
    Features,
    RoundOption,
    find_conflict,
)
from roost.protocol.round.model_types.registry import MODEL_TYPES

from specs.generate.tables import markdown

_DEVICE_OPTIONS = {
    Feature.BUDGET: "`roost data allow --epsilon` on a device",
    Feature.SUM_POLICY: "`roost data allow --sum-of` on a device",
    Feature.ALLOWLIST: "`roost data allow --image` on a device",
    Feature.SITE: "`roost up --upstream` at a participant",
    Feature.PHONE: "a phone among the participants",
    Feature.RESTORE: "`roost site restore`",
}
_F: Final = Feature

ALTERNATIVES: Final = (frozenset(STRATEGIES), frozenset({_F.QUANTIZED_UPDATES, _F.TOP_K}))
"""Values of one option, of which a request can have only one."""

NOTES: Final[Mapping[tuple[Feature, Feature], str]] = {
    (_F.SECURE_AGGREGATION, _F.PHONE): "The phone must use the HTTPS page or the Swift package.",
    (_F.SECURE_AGGREGATION, _F.TEST_SET): "The test device's metrics are not masked.",
    (_F.SECURE_AGGREGATION, _F.RESTORE): "Devices refuse to repeat a round that ran after the "
    "backup; start a new experiment.",
    (_F.DP, _F.TEST_SET): "The test device adds no noise unless it also trains.",
    (_F.DP, _F.SCRIPT): "The script must use PyTorch and `fl.private`.",
    (_F.DP, _F.BUDGET): "All rounds, evaluation included, must fit into the remaining budget.",
    (_F.DP, _F.SCHEDULE): "A failed round counts toward `--rounds`, so epsilon still holds.",
    (_F.SCAFFOLD, _F.SCRIPT): "The script must read `scaffold` and implement it itself.",
    (_F.LOCAL_BASELINES, _F.PHONE): "Phones do not train alone.",
    (_F.LOCAL_BASELINES, _F.SITE): "Child sites do not train alone.",
    (_F.WORK, _F.SITE): "A site ignores the step count and trains for its usual epochs.",
    (_F.SCRIPT, _F.ALLOWLIST): "The owner must allow `program:NAME` for the dataset.",
    (_F.BUDGET, _F.RESTORE): "Requests are rejected until the owner runs "
    "`roost data budget --resume`.",
}
"""Conditions and limits of pairs that can be combined."""


def with_required_features(features: Features) -> frozenset[Feature]:
    """Return the features together with those that they require."""
    return frozenset(features) | {REQUIREMENTS[name] for name in REQUIREMENTS.keys() & features}


def find_conflict_between(first: Feature, second: Feature) -> FeatureConflict | None:
    """Return the conflict between two features or their requirements, or None if they combine."""
    pair = {first, second}
    return find_conflict(pair) or find_conflict(with_required_features(pair))


def feature_table() -> str:
    """Return one row for each feature, with the option that enables it."""
    rows = []
    for feature in Feature:
        option = feature.option or _DEVICE_OPTIONS[feature]
        if feature in STRATEGIES:
            option += f": {', '.join(STRATEGIES[feature])}"
        rows.append((feature.title, option))
    rows += [(option.title, option.option) for option in RoundOption]
    return markdown(("Feature", "Enabled by"), rows)


def model_type_table() -> str:
    """Return one row for each model type, with the way to get such a model."""
    rows = [
        (model_type.title, f"`{model_type.name}`", model_type.origin) for model_type in MODEL_TYPES
    ]
    return markdown(("Model type", "Architecture", "Created by"), rows)


def model_type_conflict_table() -> str:
    """Return the reason for every conflict that a model type declares."""
    rows = [
        (
            f"{model_type.title} + {' or '.join(option.title for option in item.options)}",
            item.reason,
        )
        for model_type in MODEL_TYPES
        for item in model_type.conflicts
    ]
    return markdown(("Pair", "Reason"), rows)


def conflict_table() -> str:
    """Return the reason for every direct conflict."""
    titles: dict[tuple[str, str], list[str]] = {}
    for item in CONFLICTS:
        titles.setdefault((item.first.title, item.reason), []).append(item.second.title)
    rows = [(f"{first} + {' or '.join(others)}", why) for (first, why), others in titles.items()]
    return markdown(("Pair", "Reason"), rows)


def note_table() -> str:
    """Return the conditions and limits of pairs that combine."""
    rows = [(f"{first.title} + {second.title}", note) for (first, second), note in NOTES.items()]
    rows += [
        (f"{model_type.title} + {feature.title}", note)
        for model_type in MODEL_TYPES
        for feature, note in model_type.notes.items()
    ]
    return markdown(("Pair", "Note"), rows)
