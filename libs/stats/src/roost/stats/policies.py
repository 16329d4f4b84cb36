"""The devices of an analysis, and checks against the policies that their owners publish.

Devices enforce their policies themselves. These checks only fail early, and explain the fix.
"""

import difflib
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final, Self

from roost.client.errors import NotFound, RoostError, UsageError
from roost.client_wasm.images import statistics_images
from roost.protocol.round.model_types.tree_terms import only_allows_trees
from roost.protocol.round.planning.consents import PER_DEVICE_SETTING, Need, build_statistics_need
from roost.protocol.task.accounting import Renyi
from roost.protocol.task.compatibility import takes_work
from roost.protocol.task.owner_policy import MIN_COUNT_SETTING, MountPolicy
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.privacy_budgets import Budget, format_epsilon
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.stats.columns import other_spellings
from roost.stats.errors import AnalysisRefusedError
from roost.stats.options import DEFAULT_MIN_COUNT, MAX_HOLDOUT, Options
from roost.wire.name_lists import abbreviate_names
from roost.wire.releases import SUPPORTED_RELEASES

NOISY_ANALYSES: Final = ("describe", "histogram", "crosstab")
"""The analyses that support differential privacy."""
_CELL_FIXES: Final = {
    "histogram": "use fewer --bins",
    "km": "use a longer --step, or an earlier --until",
    "glm": "remove rare categories and terms",
    "cox": "remove rare categories and terms",
}


def list_devices(names: Iterable[str]) -> str:
    """Join device names, abbreviating a long list."""
    return abbreviate_names(list(names))


def suggest_column(name: str, known: Iterable[str]) -> str:
    """Return ` (did you mean 'x'?)` for the known column closest to a name; empty if none is."""
    names = sorted(known)
    close = other_spellings(name, names) or difflib.get_close_matches(name, names, n=1)
    return f" (did you mean {close[0]!r}?)" if close else ""


_MODEL_RULES: Final = {
    "derived": "an interval of cut() or ns() has too few people, or one person dominates a "
    "computed value, so move the knots or exclude extreme values",
    "weights": "a few people have most of the weight, so trim the weights",
    "failures": "a few rows have most of the trials",
    "sandwich": "one person dominates a robust variance, so combine rare categories",
    "strata": "a stratum has too few people or events, so use fewer strata",
    "entry": "most events have too few rows at risk",
}
"""The further reasons for a refusal, by the key of the query that they apply to."""


def _term_rules(query: Mapping[str, Any]) -> Iterator[str]:
    """Yield the reasons for a refusal that concern the values of a model's terms."""
    if query["op"] in ("glm", "cox") and any(map(any, query.get("coefficients", ()))):
        yield "a few outliers have most of the model's weight, so use log(x) for a skewed column"
    factors = (factor for term in query.get("terms", ()) for factor in term.get("factors", [term]))
    if any("transform" in factor for factor in factors):
        yield "a few rows have an undefined term, such as log(0), so shift it, as in log(x + 1)"


def _holdout_rules(query: Mapping[str, Any]) -> list[str]:
    """Return the reasons for a refusal that concern either side of a Cox model's holdout."""
    fix = "raise --holdout, " * (query["holdout"] < MAX_HOLDOUT)
    held_out = (
        "its holdout has too few people, events or distinct risks, or too few in a group or "
        f"category, so {fix}combine rare categories, or leave the device out with --on"
    )
    fitted = "too few of its people remain for the fit, so lower --holdout"
    return [held_out] if query["op"] == "concordance" else [held_out, fitted]


@dataclass(frozen=True)
class Policies:
    """The selected devices, with the policies for the statistics guest on one mount.

    Attributes:
        mount: The mount.
        presences: The presence of each selected device, sorted by name.
        offline: The devices that may have the mount, but were left out because they are offline.
    """

    mount: str
    presences: tuple[Presence, ...]
    offline: tuple[str, ...] = ()

    @classmethod
    def select(
        cls,
        presences: Iterable[Presence],
        options: Options,
        releases: Sequence[str] = SUPPORTED_RELEASES,
    ) -> Self:
        """Select the requested devices, or else all online devices that have the mount.

        `releases` are the series of Roost that the server supports. Other devices are left out.

        Raises:
            RoostError: If a requested device cannot take part, or there are too few.
        """
        known = {p.proplet_id: p for p in sorted(presences, key=lambda p: p.proplet_id)}
        mount, names = options.data, sorted(set(options.devices))
        away = [name for name, p in known.items() if not takes_work(p, releases)]
        if names:
            _check_requested(known, names, mount, away)
            offline = []
        else:
            names = [name for name, p in known.items() if mount in p.mounts and name not in away]
            # A last will lists the mounts of the moment when the device connected.
            offline = [
                name for name in away if mount in known[name].mounts or _is_lost(known[name])
            ]
        absent = f" (not available: {list_devices(offline)})" if offline else ""
        if not names:
            mounts = sorted({name for presence in known.values() for name in presence.mounts})
            raise NotFound(
                f"no online device has the data {mount!r}{absent}; devices have "
                f"{list_devices(mounts) or 'none'}. Owners add a table with `roost data import`"
            )
        if not MIN_SUM_DEVICES <= len(names) <= MAX_SUM_DEVICES:
            raise RoostError(
                f"a secure sum needs {MIN_SUM_DEVICES} to {MAX_SUM_DEVICES:,} devices, but "
                f"{mount!r} is available on {len(names)}: {list_devices(names)}{absent}"
            )
        return cls(mount, tuple(known[name] for name in names), tuple(offline))

    @property
    def devices(self) -> tuple[str, ...]:
        """The names of the selected devices."""
        return tuple(presence.proplet_id for presence in self.presences)

    @cached_property
    def image(self) -> str:
        """The statistics guests, of which each device runs the first that it allows."""
        current, *previous = images = statistics_images()
        # Peer: 0.6.0
        needing = [p for p in self.presences if self._choose_image(p) != current]
        # Named partners must all run the same guest.
        if any(policy.partners for p in needing for policy in self._policies(p)):
            return " ".join(previous)
        return " ".join(images) if needing else current

    @property
    def has_thresholds(self) -> bool:
        """Whether any owner has set `min_subset` or `min_cell` above 1."""
        settings = [terms for presence in self.presences for terms in self._settings(presence)]
        return any(_largest(settings, key) > 1 for key in ("min_subset", "min_cell"))

    def apply_min_count(self, options: Options) -> Options:
        """Raise the default `min_count` to the highest that an owner requires."""
        if options.min_count != DEFAULT_MIN_COUNT:
            return options
        required = (_largest(self._settings(p), MIN_COUNT_SETTING) for p in self.presences)
        return replace(options, min_count=max(options.min_count, *required))

    def list_needs(self, options: Options) -> list[Need]:
        """Return the consent that an analysis needs, and the defaults that it loosens."""
        settings: dict[str, Any] = {}
        if options.pooled_threshold < DEFAULT_MIN_COUNT:
            settings[MIN_COUNT_SETTING] = options.pooled_threshold
        if options.per_device:
            settings[PER_DEVICE_SETTING] = True
        return [build_statistics_need(self.mount, " ".join(statistics_images()), settings)]

    def budgets(self) -> dict[str, Budget]:
        """Return the mount's privacy budget on each device that has one."""
        return {
            p.proplet_id: p.budgets[self.mount] for p in self.presences if self.mount in p.budgets
        }

    def allowed_columns(self) -> set[str] | None:
        """Return the columns that every owner allows; None if no owner restricts them."""
        lists = [names for presence in self.presences for names in self._column_lists(presence)]
        return set.intersection(*lists) if lists else None

    def possible_typos(self, names: Iterable[str]) -> list[str]:
        """Return the forbidden names that resemble an allowed one, if their absence can be checked.

        That needs a device whose owner lets it name all its columns.
        """
        allowed = self.allowed_columns()
        if allowed is None or all(map(self._column_lists, self.presences)):
            return []
        return [name for name in names if name not in allowed and suggest_column(name, allowed)]

    def refusing_quantiles(self) -> str:
        """Return the names of the devices whose policy forbids quantiles; empty if none does."""
        return self.refusing(["quantiles"])

    def refusing(self, analyses: Sequence[str]) -> str:
        """Return the names of the devices that allow none of the analyses; empty if all do."""
        return list_devices(
            presence.proplet_id
            for presence in self.presences
            if not all(any(_allows(s, name) for name in analyses) for s in self._settings(presence))
        )

    def check(
        self, analysis: str, columns: Sequence[str], options: Options, exempt: Container[str] = ()
    ) -> None:
        """Reject an analysis that a published policy forbids, except on the `exempt` devices.

        Raises:
            UsageError: If `epsilon` is given for an analysis that does not support it.
            AnalysisRefusedError: If a device would refuse it.
        """
        threshold = self.apply_min_count(options).pooled_threshold
        if options.epsilon is not None and analysis not in NOISY_ANALYSES:
            raise UsageError(
                f"{analysis} does not support --epsilon; only {', '.join(NOISY_ANALYSES)} do"
            )
        _refuse(
            (presence.proplet_id, reason)
            for presence in self.presences
            if presence.proplet_id not in exempt
            for reason in self._objections(
                presence,
                analysis,
                columns,
                is_noisy=options.epsilon is not None,
                per_device=options.per_device,
                min_count=threshold,
            )
        )

    def check_requester(self, user: str | None) -> None:
        """Raise `AnalysisRefusedError` if an owner's list of requesters lacks a user."""
        fix = (
            f"the owner lists the users with `roost stats allow --dataset {self.mount} --requester`"
        )
        _refuse(
            (presence.proplet_id, f"{user or 'an unidentified user'} may not ask; {fix}")
            for presence in self.presences
            for policy in self._policies(presence)
            if policy.requesters is not None and user not in policy.requesters
        )

    def check_budgets(self, cost: Renyi) -> None:
        """Raise `AnalysisRefusedError` if a device's privacy budget cannot cover a cost."""
        _refuse(
            (
                device,
                budget.problem
                or f"{budget.describe()}, and this analysis would make it "
                f"{format_epsilon(budget.epsilon_after(cost))}; use a smaller --epsilon",
            )
            for device, budget in self.budgets().items()
            if not budget.allows(cost)
        )

    def explain_refusal(
        self, device: str, message: str | None, analysis: str, query: Mapping[str, Any]
    ) -> str:
        """Add the possible rules and their fixes to a device's refusal, which names neither."""
        presence = self.presences[self.devices.index(device)]
        objections = self._objections(
            presence,
            analysis,
            query.get("columns", ()),
            is_noisy="privacy" in query,
            per_device="devices" in query,
        )
        if objection := next(objections, None):  # The policy changed after `check`.
            return objection
        settings = self._settings(presence)
        cell, subset = (_largest(settings, key) for key in ("min_cell", "min_subset"))
        rules = []
        if cell and query["op"] not in ("discover", "products"):
            fix = _CELL_FIXES.get(analysis, "leave out columns with rare categories")
            rules.append(f"a cell has fewer than {cell} of its people (min_cell), so {fix}")
        if (least := max(cell, subset)) and query["op"] == "discover":
            rules.append(f"the table has fewer than {least} people (min_subset)")
        elif least:
            rules.append(
                f"the table, the selection, the rows left out or a group has fewer than {least} of "
                "its people (min_subset), so widen --where or drop --by"
            )
            if query["op"] in ("glm", "cox"):
                rules.append("it has too few people for so many terms, so simplify the model")
            rules += _term_rules(query)
            if "holdout" in query and query["op"] != "scores":
                rules += _holdout_rules(query)
            rules += [rule for key, rule in _MODEL_RULES.items() if key in query]
        reason = (message or "its owner's policy forbids it").rstrip(".")
        if not rules:
            return reason
        rules.append("the owner changed the policy in the last few seconds, so try again")
        return f"{reason}. Possible causes: {'; or '.join(rules)}"

    def _column_lists(self, presence: Presence) -> list[set[str]]:
        lists = (_names(settings, "columns") for settings in self._settings(presence))
        return [set(names) for names in lists if names is not None]

    def _choose_image(self, presence: Presence) -> str:
        return presence.choose_image(self.mount, " ".join(statistics_images()))

    def _policies(self, presence: Presence) -> tuple[MountPolicy, ...]:
        return presence.policies_for(self.mount, self._choose_image(presence))

    def _settings(self, presence: Presence) -> list[Mapping[str, Any]]:
        policies = self._policies(presence)
        entries = [policy.settings for policy in policies if policy.settings is not None]
        if all(map(only_allows_trees, entries)):
            return [*entries]
        # Beside other entries, one for trees restricts only columns and thresholds (STAT-096).
        neutral = {"analyses": None, "per_device": True}
        return [entry | neutral if only_allows_trees(entry) else entry for entry in entries]

    def _objections(
        self,
        presence: Presence,
        analysis: str,
        columns: Sequence[str],
        *,
        is_noisy: bool,
        per_device: bool,
        min_count: int | None = None,
    ) -> Iterator[str]:
        allow = f"`roost stats allow --dataset {self.mount}"
        if not presence.supports_secure_sums:
            yield "it does not support secure sums; upgrade it, or leave it out with --on"
        image = self._choose_image(presence)
        if presence.may_read(self.mount, image) is False:
            yield f"this release's statistics guest is not allowed; the owner can run {allow}`"
            return
        if (least := presence.min_sum_size(self.mount, image)) > len(self.presences):
            yield f"a sum must have {least} devices, but this one has {len(self.presences)}"
        if self.mount in presence.budgets and not is_noisy:
            yield (
                "the data has a privacy budget, so results need noise; add --epsilon, which "
                f"{', '.join(NOISY_ANALYSES)} support"
            )
        settings = self._settings(presence)
        if not all(_allows(entry, analysis) for entry in settings):
            yield f"{analysis} is not allowed; the owner can add it to {allow} --analyses`"
        required = 0 if self.mount in presence.budgets else _largest(settings, MIN_COUNT_SETTING)
        if min_count is not None and min_count < required:
            fix = "leave out --epsilon" if is_noisy else f"use --min-count {required}"
            yield (
                f"a published count must cover {required} people; {fix}, or the owner can run "
                f"{allow} --min-count {min_count}`"
            )
        lists = self._column_lists(presence)
        if forbidden := [name for name in columns if any(name not in names for names in lists)]:
            hint = suggest_column(forbidden[0], set.intersection(*lists))
            yield (
                f"the column {', '.join(map(repr, forbidden))} is not allowed{hint}; leave it out, "
                f"or the owner can add it to {allow} --columns`"
            )
        if per_device and not (settings and all(e.get("per_device") for e in settings)):
            yield f"results per device are not allowed; the owner can run {allow} --per-device`"


def _is_lost(presence: Presence) -> bool:
    is_capable = presence.supports_secure_sums
    return presence.status is PresenceStatus.OFFLINE and not presence.stopped and is_capable


def _check_requested(
    known: Mapping[str, Presence], names: Sequence[str], mount: str, away: Sequence[str]
) -> None:
    if unknown := [name for name in names if name not in known]:
        raise NotFound(f"unknown device {list_devices(unknown)}; run `roost device list`")
    if offline := [name for name in names if name in away]:
        raise RoostError(
            f"offline, draining or incompatible: {list_devices(offline)}; see `roost device list`, "
            "or change --on"
        )
    if lacking := [name for name in names if mount not in known[name].mounts]:
        raise NotFound(f"no data {mount!r} on {list_devices(lacking)}; change --on")


def _names(settings: Mapping[str, Any], key: str) -> list[str] | None:
    value = settings.get(key)
    return [str(name) for name in value] if isinstance(value, list | tuple) else None


def _largest(settings: Iterable[Mapping[str, Any]], key: str) -> int:
    return max((s[key] for s in settings if isinstance(s.get(key), int)), default=0)


def _allows(settings: Mapping[str, Any], analysis: str) -> bool:
    """Return whether an owner's settings allow an analysis (STAT-042, STAT-045)."""
    listed = _names(settings, "analyses")
    if listed is not None:
        return analysis in listed
    return analysis not in ("quantiles", "roc") or not _largest([settings], "min_cell")


def refusal(reasons: Iterable[tuple[str, str]], verb: str) -> AnalysisRefusedError | None:
    """Return the error for pairs of a device and its reason; None if there are none."""
    by_reason: dict[str, list[str]] = defaultdict(list)
    for device, reason in reasons:
        by_reason[reason].append(device)
    lines = [
        f"{list_devices(names)} {verb} the analysis: {why}" for why, names in by_reason.items()
    ]
    devices = sorted({name for names in by_reason.values() for name in names})
    return (
        AnalysisRefusedError("\n".join(lines), devices=devices, reasons={**by_reason})
        if lines
        else None
    )


def _refuse(reasons: Iterable[tuple[str, str]]) -> None:
    if (error := refusal(reasons, "would refuse")) is not None:
        raise error
