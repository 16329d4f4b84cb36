"""The description of the datasets' terms in a proplet's presence (GUEST-116)."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from roost.proplet.core.data_grants import (
    DataAccessGrant,
    GrantOrigin,
    highest_levels,
    min_sum_size_by_program,
)
from roost.proplet.core.data_guard import reader_name
from roost.proplet.core.effective_terms import TermsKind, effective_terms
from roost.proplet.core.mount_rules import MountRules
from roost.protocol.task.owner_policy import MountPolicy

MAX_READERS: Final = 256
MAX_POLICY_BYTES: Final = 16_000
"""The room for settings and partners in a presence, which must fit in an MQTT last will."""


@dataclass(frozen=True, slots=True)
class TermsAnnouncement:
    """The fields of ``Presence`` that describe terms, under the same names."""

    guarded: tuple[str, ...] = ()
    sums_of: Mapping[str, int] = field(default_factory=dict)
    readers: Mapping[str, Mapping[str, int]] | None = None
    policies: Mapping[str, tuple[MountPolicy, ...]] | None = None
    purposes: Mapping[str, Mapping[str, int]] | None = None
    default_terms: tuple[str, ...] | None = None
    default_policies: tuple[MountPolicy, ...] | None = None
    trusts_site: bool | None = None


def announce_terms(rules: MountRules, binding: Mapping[str, Collection[str]]) -> TermsAnnouncement:
    """Describe the terms of all mounts, within the size limits of a presence.

    A mount whose entries do not fit is announced as guarded with unknown terms, so that clients
    leave the decision to the device.

    Args:
        rules: The owner's rules.
        binding: For each existing mount, the mounts whose terms bind a task that reads it.
    """
    terms = {name: rules.terms(name) for name in sorted({*binding, *rules.with_own_terms})}
    guarded = tuple(name for name in terms if terms[name].kind is not TermsKind.TRUSTED)
    policies = _announce_policies(rules, binding)
    readers, purposes = dict[str, dict[str, int]](), dict[str, dict[str, int]]()
    sums_of, defaults, room = dict[str, int](), list[str](), MAX_READERS
    for name in guarded:
        listed = [grant for grant in terms[name].grants if grant.origin is not GrantOrigin.DEFAULT]
        sizes = min_sum_size_by_program(listed, name)
        is_default = terms[name].kind is TermsKind.DEFAULT
        if not is_default and sizes and all(sizes.values()):
            sums_of[name] = max(sizes.values())
        is_incomplete = is_default and (name not in binding[name] or policies.get(name) == ())
        if is_incomplete or len(sizes) > room:
            continue
        room -= len(sizes)
        if is_default:
            defaults.append(name)
        if listed or not is_default:
            readers[name] = {reader_name(image): size for image, size in sizes.items()}
            purposes[name] = highest_levels(listed)
    template = effective_terms((), "", rules.catalog).grants if defaults else ()
    return TermsAnnouncement(
        guarded,
        sums_of,
        readers or None,
        policies or None,
        purposes or None,
        tuple(defaults) or None,
        tuple(map(_describe, template)) or None,
        rules.trusts_site or None,
    )


def _announce_policies(
    rules: MountRules, binding: Mapping[str, Collection[str]]
) -> dict[str, tuple[MountPolicy, ...]]:
    """Return ``Presence.policies``, with an empty list for a mount that does not fit."""
    announced, room = dict[str, tuple[MountPolicy, ...]](), MAX_POLICY_BYTES
    for mount, names in binding.items():
        policies = tuple(
            _describe(grant)
            for grant in rules.guard(names).grants
            if grant.origin is not GrantOrigin.DEFAULT and grant.is_announced
        )
        size = sum(len(policy.model_dump_json(exclude_none=True).encode()) for policy in policies)
        if size > room:
            announced[mount] = ()
        elif policies:
            announced[mount], room = policies, room - size
    return announced


def _describe(grant: DataAccessGrant) -> MountPolicy:
    return MountPolicy(
        images=tuple(sorted(map(reader_name, grant.images))),
        settings=grant.settings,
        partners=grant.partners,
        numbers=grant.numbers,
        requesters=grant.requesters,
        purposes={held.name: held.level for held in grant.purposes} or None,
        sum_of=grant.sum_of if grant.purposes else None,
    )
