"""Checks of a fit of boosted trees against the terms that a device's owner publishes (STAT-096).

Devices enforce their terms themselves. These checks only fail early, and explain the fix.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from roost.protocol.task.owner_policy import MountPolicy, partner_name
from roost.protocol.task.presence import Presence
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES

TREES_ANALYSIS: Final = "trees"
"""The name by which an owner allows boosted trees, among the statistics guest's `analyses`."""


def only_allows_trees(settings: Mapping[str, Any] | None) -> bool:
    """Return whether an entry's settings list boosted trees as their only analysis."""
    return _names(settings or {}, "analyses") == {TREES_ANALYSIS}


def extract_owner_terms(presence: Presence) -> Presence:
    """Return a presence with only the fields that describe its owner's terms and decisions."""
    return Presence(
        proplet_id=presence.proplet_id, status=presence.status, boot_id=presence.boot_id,
        runtimes=presence.runtimes, guarded=presence.guarded, readers=presence.readers,
        policies=presence.policies, sums_of=presence.sums_of, budgets=presence.budgets,
        mounts=presence.mounts, programs=presence.programs, purposes=presence.purposes,
        default_terms=presence.default_terms, default_policies=presence.default_policies,
        trusts_site=presence.trusts_site, consents=presence.consents,
    )  # fmt: skip


def find_tree_refusal(
    presence: Presence,
    dataset: str,
    *,
    statistics_image: str,
    training_image: str,
    devices: Collection[str],
    sum_of: int,
    columns: Collection[str] = (),
) -> str | None:
    """Return why a device would refuse to fit trees, with the fix; None if no reason is known.

    What the owner can be asked to approve is no reason; see `planning.consents`.

    Args:
        presence: The device's presence.
        dataset: The name of the table.
        statistics_image: The guests that can compute the histograms, in order of preference.
        training_image: Likewise, the guests that can evaluate the model.
        devices: All devices of the fit.
        sum_of: The minimum number of devices in each sum. Below 3, results are not masked.
        columns: The model's inputs and label, as far as they are known.
    """
    statistics_image = presence.choose_image(dataset, statistics_image)
    training_image = presence.choose_image(dataset, training_image)
    policies = presence.policies_for(dataset, statistics_image, TREES_ANALYSIS)
    if presence.has_default_terms(dataset):  # Only an approval of trees binds them (GUEST-115).
        policies = tuple(p for p in policies if TREES_ANALYSIS in (p.purposes or ()))
    reasons = [
        *_consent_objections(presence, dataset, statistics_image, training_image),
        *_setting_objections(policies, dataset, columns),
    ]
    if not presence.has_default_terms(dataset):  # An approval replaces the default conditions.
        for image in (statistics_image, training_image):
            reasons += _sum_objections(presence, dataset, image, devices, sum_of)
    return f"{presence.proplet_id} cannot fit trees: {reasons[0]}" if reasons else None


def describe_missing_consent(dataset: str) -> str:
    """Return the reason and the fix for a device whose terms do not allow trees."""
    return (
        f"its owner's terms for {dataset!r} do not cover them; the owner can run "
        f"`roost data allow --dataset {dataset} --trees`"
    )


def _consent_objections(
    presence: Presence, dataset: str, statistics_image: str, training_image: str
) -> Iterator[str]:
    if not presence.supports_int32_sums:
        yield "it is a phone, or announces no secure sums of type int32; leave it out with --on"
    if dataset in presence.budgets:
        yield f"{dataset!r} has a privacy budget, and histograms have no noise; train an MLP"
    if (
        presence.takes_consent_requests
        and presence.allows_purpose(dataset, TREES_ANALYSIS) is not None
    ):
        return
    policies = presence.policies_for(dataset, statistics_image)
    is_named = any(TREES_ANALYSIS in (_names(p.settings or {}, "analyses") or ()) for p in policies)
    is_too_large_to_publish = (presence.policies or {}).get(dataset) == ()
    lacks_name = dataset in presence.guarded and not (is_named or is_too_large_to_publish)
    images = (statistics_image, training_image)
    if lacks_name or any(presence.may_read(dataset, image) is False for image in images):
        yield describe_missing_consent(dataset)


def _setting_objections(
    policies: Collection[MountPolicy], dataset: str, columns: Collection[str]
) -> Iterator[str]:
    for policy in policies:
        settings = policy.settings or {}
        if isinstance(least := settings.get("min_cell"), int) and least > 1:
            yield (
                f"its owner requires {least} people in every cell, which histograms cannot meet; "
                f"train an MLP, or the owner can run `roost stats allow --dataset {dataset} "
                "--min-cell 1`"
            )
        allowed = _names(settings, "columns")
        folded = {name.casefold() for name in allowed or ()}  # The guest checks its own spelling.
        if allowed is not None and (
            forbidden := [c for c in columns if c.casefold() not in folded]
        ):
            yield (
                f"its owner does not allow the column {', '.join(map(repr, forbidden))}; the owner "
                f"can add it to `roost stats allow --dataset {dataset} --columns`, or import the "
                "table with --leave-out"
            )
        if policy.numbers is not None:
            yield (
                f"its owner requires sums of exactly {policy.numbers} values, but histograms vary "
                f"in size; the owner can run `roost stats allow --dataset {dataset} --reset`"
            )


def _sum_objections(
    presence: Presence, dataset: str, image: str, devices: Collection[str], sum_of: int
) -> Iterator[str]:
    required = presence.min_sum_size(dataset, image)
    if required > (sum_of if sum_of >= MIN_SUM_DEVICES else 0):
        fix = f"use --sum-of {required}" if len(devices) >= required else "add devices"
        yield f"its owner requires secure sums of at least {required} devices; {fix}"
    policies = presence.policies_for(dataset, image)
    partners = {partner_name(partner) for policy in policies for partner in policy.partners}
    if absent := sorted(name for name in partners if name not in devices):
        yield f"its owner requires {', '.join(absent)} in every sum; include them with --on"


def _names(settings: Mapping[str, Any], key: str) -> set[str] | None:
    value = settings.get(key)
    return set(map(str, value)) if isinstance(value, list | tuple) else None
