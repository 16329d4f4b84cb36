"""`roost data allow --trees`: a device owner's consent to boosted trees on one table."""

from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.chassis.installed_purposes import load_purposes
from roost.cli.commands.datasets.policy_options import parse_partners, read_terms, report_terms
from roost.cli.commands.datasets.stats_allow import NO_PARTNERS_WARNING, StatisticsTerms
from roost.cli.device.combined_terms import CombinedTerms
from roost.cli.device.policy_descriptions import (
    describe_partners,
    describe_requesters,
    describe_settings,
    describe_sum_rule,
)
from roost.cli.options import CommandContext
from roost.client.errors import UsageError
from roost.client_wasm import AUC, TRAINING, TREES_PURPOSE
from roost.proplet.core.data_grants import ANY, DataAccessGrant
from roost.proplet.core.effective_terms import TermsKind, has_own_terms
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.site.device import mount_rules
from roost.site.device.consent_terms import add_consent
from roost.site.device.term_entries import (
    Entries,
    drop_defaults,
    inherit_conditions,
    is_statistics_grant,
    purposes_of,
)
from roost.site.device.tree_terms import add_trees, select_statistics_terms
from roost.wire.notes import Note, NoteLike

_WHAT_LEAVES: Final = (
    "what leaves: the column names and common categories, row counts in fine bins of every "
    "column, hundreds of histograms of gradients, and the model's scores"
)
_RISK: Final = (
    "a pooled cell can hold a single row, and then reveals its label; the minimum subset does "
    "not apply to cells"
)


def allow_trees(
    call: CommandContext,
    proplet: str | None,
    rules_file: Path,
    mount: str,
    terms: StatisticsTerms,
    *,
    accepts_training: bool,
) -> None:
    """Allow boosted trees on a table, on the strictest of its existing terms and the new ones.

    Without options, a table that has the default terms retains them, as after any approval.

    Args:
        call: The command's context.
        proplet: The local proplet that owns the rules file, or None for an enrolled device.
        rules_file: The rules file.
        mount: The name of the table.
        terms: The options `--sum-of`, `--partner` and `--requester`.
        accepts_training: Whether the owner accepts that the training guest reads every column.

    Raises:
        UsageError: If the existing terms exclude trees, or an option is invalid.
    """
    before = read_terms(call, proplet, rules_file, mount)
    partners = parse_partners(call, rules_file, terms.partners)
    has_options = accepts_training or terms != StatisticsTerms()

    def plan(_dataset: str, entries: Entries) -> Entries:
        if not (has_options or has_own_terms(entries, load_purposes())):
            request = ConsentRequest(dataset=mount, subject=TREES_PURPOSE, sum_of=MIN_SUM_DEVICES)
            return add_consent(entries, request)
        own = drop_defaults(entries)
        conditions = _merge_conditions(mount, own, terms, partners)
        with_trees = add_trees(mount, own, conditions)
        if any(e.topics and (TRAINING in purposes_of(e) or ANY in e.images) for e in own):
            return with_trees
        if not accepts_training:
            _reject_column_limits(own, mount)
        images = frozenset(load_purposes()[name].image for name in (TRAINING, AUC))
        return [*with_trees, replace(conditions, images=images, topics=mount_rules.TRAINING_TOPICS)]

    is_new = mount_rules.edit_terms(rules_file, [mount], plan, partners=partners)
    now, guest = read_terms(call, proplet, rules_file, mount), load_purposes()[TREES_PURPOSE].guest
    is_own = now.kind is TermsKind.OWN
    binding = [g for g in now.grants if g.admits(guest) and (is_own or g.serves(TREES_PURPOSE))]
    after = CombinedTerms.of(binding)
    notes: list[NoteLike] = [] if after.partners else [NO_PARTNERS_WARNING]
    had_training = before.kind is TermsKind.OWN and TRAINING in before.purposes
    if is_own and TRAINING in now.purposes and not had_training:
        notes.append(
            f"built-in training, which evaluates the model, may now read {mount!r} too, with AUC "
            "histograms. It can also train other models, but only with secure aggregation. It "
            "ignores --columns and --min-subset. To undo this, run "
            f"`roost data withdraw --dataset {mount} trees training`"
        )
    earlier = select_statistics_terms(before.grants) if before.kind is TermsKind.OWN else []
    if earlier and (additions := after.describe_additions(CombinedTerms.of(earlier))):
        notes.append(Note.warning(f"these terms for trees also bind your statistics: {additions}"))
    rule = describe_sum_rule(after.sum_of) if after.sum_of else "may leave the device unmasked"
    lines = [
        f"boosted trees on {mount!r} are allowed ({rules_file}):",
        _WHAT_LEAVES,
        _RISK,
        f"each histogram {rule}",
        *([describe_partners(after.partners)] if after.partners else []),
        *(f"histograms share the columns and thresholds of statistics: {describe_settings(grant)}"
          for grant in filter(is_statistics_grant, binding)),
        describe_requesters(after.requesters),
    ]  # fmt: skip
    result = {
        "mount": mount, "trees": True, "reports": False, "sum_of": after.sum_of,
        "partners": list(after.partners), "requesters": after.requesters, "new": is_new,
    }  # fmt: skip
    report_terms(call, proplet, rules_file, before, result, "\n  ".join(lines), notes)


def _reject_column_limits(entries: Entries, mount: str) -> None:
    if any("columns" in (entry.settings or {}) for entry in entries):
        raise UsageError(
            f"cannot allow trees on {mount!r} within its --columns: the training guest evaluates "
            "the model, and ignores --columns and --min-subset. Add --training to let it read "
            "every column, in secure sums only. To withhold a column, first import the table "
            "again with `roost data import --leave-out COLUMN`"
        )


def _merge_conditions(
    mount: str, entries: Entries, terms: StatisticsTerms, partners: list[str]
) -> DataAccessGrant:
    """Return an entry with the dataset's strictest terms. An option replaces such a term."""
    given = DataAccessGrant(mount, frozenset(), (), sum_of=MIN_SUM_DEVICES, partners=(*partners,))
    strictest = inherit_conditions(given, entries)
    return replace(
        strictest,
        sum_of=terms.sum_of or strictest.sum_of,
        requesters=tuple(terms.requesters) if terms.requesters else strictest.requesters,
    )
