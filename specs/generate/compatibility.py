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
    find_conflict,
)

from specs.generate.tables import EMPTY, markdown

_NUMBERS = {feature: str(number) for number, feature in enumerate(Feature, 1)}
_DEVICE_OPTIONS = {
    Feature.BUDGET: "`roost data allow --epsilon` on a device",
    Feature.SUM_POLICY: "`roost data allow --sum-of` on a device",
    Feature.ALLOWLIST: "`roost data allow --image` on a device",
    Feature.SITE: "`roost up --upstream` at a participant",
    Feature.PHONE: "a phone among the participants",
    Feature.RESTORE: "`roost restore`",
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
    (_F.SCRIPT, _F.ALLOWLIST): "The owner must allow `program:NAME` for the mount.",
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
    """Return one row for each feature: how it is enabled, and what it requires and excludes."""
    rows = []
    for feature in Feature:
        option = feature.option or _DEVICE_OPTIONS[feature]
        if feature in STRATEGIES:
            option += f": {', '.join(STRATEGIES[feature])}"
        required = REQUIREMENTS[feature].title if feature in REQUIREMENTS else EMPTY
        excluded = ", ".join(_NUMBERS[other] for other in Feature if _excludes(feature, other))
        rows.append((_NUMBERS[feature], feature.title, option, required, excluded or EMPTY))
    return markdown(("", "Feature", "Enabled by", "Requires", "Excludes"), rows)


def conflict_table() -> str:
    """Return the reason for every direct conflict."""
    rows = [(_both(item.first, item.second), item.reason) for item in CONFLICTS]
    return markdown(("Pair", "Reason"), rows)


def note_table() -> str:
    """Return the conditions and limits of pairs that combine."""
    return markdown(("Pair", "Note"), ((_both(*pair), note) for pair, note in NOTES.items()))


def _both(first: Feature, second: Feature) -> str:
    return f"{first.title} + {second.title}"


def _excludes(first: Feature, second: Feature) -> bool:
    is_same_option = any({first, second} <= group for group in ALTERNATIVES)
    return first is not second and (is_same_option or bool(find_conflict_between(first, second)))
