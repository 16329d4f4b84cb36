"""`roost data allow`: a device owner's terms for training and for other programs."""

import json
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path

import click
from roost.chassis.installed_purposes import load_purposes
from roost.cli.commands.datasets.data_allow_trees import allow_trees
from roost.cli.commands.datasets.policy_options import (
    delta_option,
    epsilon_option,
    file_option,
    owner_flags,
    parse_partners,
    partner_option,
    read_terms,
    report_terms,
    requester_option,
    resolve_budget,
    select_rules_file,
    split_names,
)
from roost.cli.commands.datasets.stats_allow import StatisticsTerms
from roost.cli.device.decision_note import note_option
from roost.cli.device.policy_descriptions import (
    describe_budget,
    describe_partners,
    describe_requesters,
    describe_sum_rule,
    name_reader,
)
from roost.cli.device_options import on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, parse_key_values, with_local_options
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client_wasm import AUC, TRAINING
from roost.proplet.core.data_grants import ANY, privacy_budgets_by_mount
from roost.proplet.core.effective_terms import DatasetTerms, TermsKind
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.site.device import mount_rules
from roost.site.device.mount_rules import TRAINING_TOPICS
from roost.site.device.term_entries import (
    purposes_of,
    raise_levels,
    readers_named_by,
    select_training_terms,
)
from roost.wire.notes import Note, NoteLike


@click.command(
    "allow",
    cls=SectionedCommand,
    sections={
        "Data": "--dataset --on --dir --reset",
        "Access": "--training --trees --requester --image --topic --reports --setting --renew",
        "Secure aggregation": "--sum-of --numbers --partner",
        "Privacy budget": "--epsilon --delta",
    },
)
@on_option("proplet", help="Proplet that has the data.")
@click.option("--dataset", "mount", required=True, metavar="NAME", help="Name of the dataset.")
@click.option(
    "--image",
    "images",
    multiple=True,
    metavar="REF",
    show_default="built-in training",
    help="Program that may read the data: sha256:…, blob:…, a Wasm file, or any. Can be repeated.",
)
@click.option(
    "--topic",
    "topics",
    multiple=True,
    metavar="FILTER",
    help="Topic that the program may write to, with + and # as wildcards. Can be repeated. Outputs "
    "above 1 MB also need blobs/PROPLET/#.",
)
@click.option("--reports", is_flag=True, help="Also publish the program's progress and errors.")
@click.option(
    "--sum-of",
    type=click.IntRange(MIN_SUM_DEVICES, MAX_SUM_DEVICES),
    metavar="DEVICES",
    help="Require secure aggregation: only the program's numeric output may leave the device, and "
    "only in a secure sum over at least this many devices.",
)
@click.option(
    "--numbers",
    type=click.IntRange(min=1),
    help="With --sum-of, require the program to submit exactly this many values. The count is not "
    "masked, so one value per patient would reveal the number of patients.",
)
@click.option(
    "--training",
    is_flag=True,
    help="Let the program send model updates, scores, AUC histograms and table summaries.",
)
@click.option(
    "--trees",
    is_flag=True,
    help="Allow gradient-boosted trees on this table, which no other terms cover. Their histograms "
    "leave only in secure sums, but can reveal single rows. Without other options, it adds to the "
    "default terms.",
)
@requester_option
@partner_option
@epsilon_option
@delta_option
@click.option(
    "--setting",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="With --image, a rule that the program receives and must enforce. Can be repeated.",
)
@click.option(
    "--renew",
    is_flag=True,
    help="Also allow what this release newly sends for the allowed purposes, on the same "
    "conditions. With --image, give that program the terms for training.",
)
@click.option(
    "--reset", is_flag=True, help="Discard the program's earlier terms, including the partners."
)
@note_option
@file_option
@with_local_options
def allow(  # noqa: PLR0913, PLR0917 - one for each option
    call: CommandContext,
    proplet: str | None,
    mount: str,
    images: tuple[str, ...],
    topics: tuple[str, ...],
    file: Path | None,
    sum_of: int | None,
    numbers: int | None,
    partners: tuple[str, ...],
    epsilon: float | None,
    delta: float | None,
    *,
    requesters: tuple[str, ...],
    training: bool,
    trees: bool,
    reports: bool,
    settings: tuple[str, ...],
    renew: bool,
    reset: bool,
) -> None:
    """Allow programs to read a dataset, on the owner's terms.

    A dataset's first own terms replace all its default terms. A running proplet applies the new
    terms immediately. `roost data withdraw` undoes them.
    """
    require_id("dataset", mount)
    rules_file = select_rules_file(call, proplet, file)
    users = sorted(split_names("--requester", requesters) or ()) or None
    others = (topics, reports, numbers, epsilon, delta, settings, reset)
    if trees:
        if any((images, renew, *others)):
            raise UsageError(
                "combine --trees only with --sum-of, --partner, --requester and --training"
            )
        given = StatisticsTerms({}, sum_of, users, partners)
        allow_trees(call, proplet, rules_file, mount, given, accepts_training=training)
        return
    digests = [mount_rules.image_name_in_rules(image) for image in images]
    before = read_terms(call, proplet, rules_file, mount)
    if renew:
        _renew(
            call, proplet, rules_file, before, digests, (training, sum_of, partners, users, *others)
        )
        return
    topics += TRAINING_TOPICS if training else ()
    purposes = [] if digests else _select_purposes(before, includes_auc=training)
    readers = digests or [load_purposes()[name].image for name in purposes]
    named = parse_partners(call, rules_file, partners)
    sum_of = sum_of or (MIN_SUM_DEVICES if named else None)
    limit = resolve_budget(privacy_budgets_by_mount(before.grants).get(mount), epsilon, delta)
    if limit is not None and (reports or ANY in digests):
        raise UsageError(
            f"a privacy budget holds only if known programs read {mount!r} and nothing but their "
            "outputs leaves the device; omit --reports and --image any"
        )
    if sum_of is not None or limit is not None:
        topics = topics or ("#",)  # Sums and budgeted outputs may go to any topic.
    is_new = mount_rules.add_grant(
        rules_file, mount, readers, list(topics), reports=reports, sum_of=sum_of, numbers=numbers,
        budget=limit, partners=named, requesters=users, settings=_parse_settings(settings, digests),
        reset=reset,
    )  # fmt: skip
    verb = "may now" if is_new else "could already"
    summary = f"{verb} read {mount!r} and write to {', '.join(topics) or 'no topic'}"
    if sum_of is not None:
        summary = f"{verb} read {mount!r}; their output {describe_sum_rule(sum_of)}"
    if limit is not None:
        summary += f", {describe_budget(limit)}"
    summary += f"; {describe_partners(named)}" if named else ""
    summary += f"; {describe_requesters(users)}" if users else ""
    result = {
        "mount": mount, "images": readers, "topics": topics, "reports": reports, "sum_of": sum_of,
        "numbers": numbers, "budget": limit and asdict(limit), "new": is_new,
        **({"partners": named} if named else {}), **({"requesters": users} if users else {}),
    }  # fmt: skip
    notes = list[NoteLike](_describe_missing_topics(call, proplet, rules_file, mount, digests))
    earlier = before.grants if before.kind is TermsKind.OWN else ()
    if limit and any(grant.reports or ANY in grant.images for grant in earlier):
        notes.append(f'"*" and `reports` in earlier entries no longer apply to {mount!r}')
    if (sum_of or limit) and (names := _programs_with_network(call, digests)):
        notes.append(
            f"{', '.join(names)} can send the data it reads over the network; run "
            "`roost program allow` again without --network"
        )
    summary = f"{', '.join(digests or map(name_reader, purposes))} {summary} ({rules_file})"
    report_terms(call, proplet, rules_file, before, result, summary, notes)


def _select_purposes(terms: DatasetTerms, *, includes_auc: bool) -> list[str]:
    """Return the training guest's purposes. A new condition does not undo a withdrawal of AUC."""
    allowed = terms.purposes if terms.kind is TermsKind.OWN else {}
    lacks_auc = TRAINING in allowed and AUC not in allowed
    return [TRAINING] if lacks_auc and not includes_auc else [TRAINING, AUC]


def _parse_settings(texts: tuple[str, ...], digests: list[str]) -> dict[str, object] | None:
    """Parse each value as JSON, or else as text. Return None if there are no settings."""
    if texts and not digests:
        raise UsageError("--setting needs --image; for statistics, use `roost stats allow`")
    settings: dict[str, object] = {}
    for name, text in parse_key_values("--setting", texts).items():
        try:
            settings[name] = json.loads(text)
        except ValueError:
            settings[name] = text
        if settings[name] is None or isinstance(settings[name], dict):
            raise UsageError(f"--setting {name} must be text, a number, true, false or a list")
    return settings or None


def _renew(
    call: CommandContext,
    proplet: str | None,
    rules_file: Path,
    before: DatasetTerms,
    digests: list[str],
    other_options: Sequence[object],
) -> None:
    if any(other_options):
        raise UsageError("--renew keeps the existing terms; combine it only with --image")
    if digests:
        _copy_training_terms(call, proplet, rules_file, before, digests)
    else:
        _raise_levels(call, proplet, rules_file, before)


def _raise_levels(
    call: CommandContext, proplet: str | None, rules_file: Path, before: DatasetTerms
) -> None:
    catalog, mount = load_purposes(), before.dataset
    if not before.purposes:
        raise UsageError(
            f"{rules_file} does not allow any built-in guest to read {mount!r}, so there is "
            "nothing to renew; omit --renew and specify the terms, such as --training"
        )
    raised = [catalog[name] for name, n in before.purposes.items() if n < catalog[name].level]
    names = [purpose.name for purpose in raised]
    mount_rules.edit_terms(
        rules_file, [mount], lambda _, entries: raise_levels(entries, names) if names else entries
    )
    lines = [f"{purpose.title}: {purpose.leaves}" for purpose in raised]
    state = "now cover" if raised else "already cover"
    summary = f"the terms of {mount!r} {state} this release, on the same conditions ({rules_file})"
    result = {"mount": mount, "images": [p.image for p in raised], "new": bool(raised)}
    risk = (
        "training also covers models converted from PyTorch, whose author chooses what they "
        "compute from each sample. Only a privacy budget (--epsilon) stops such a model from "
        "copying samples into its update"
    )
    notes = [risk] if TRAINING in names else []
    report_terms(call, proplet, rules_file, before, result, "\n  ".join((summary, *lines)), notes)


def _copy_training_terms(
    call: CommandContext,
    proplet: str | None,
    rules_file: Path,
    before: DatasetTerms,
    digests: list[str],
) -> None:
    mount = before.dataset
    if not (grants := select_training_terms(mount_rules.read_entries(rules_file, mount))):
        raise UsageError(
            f"{rules_file} has no terms for training on {mount!r}, so there is nothing to renew; "
            "omit --renew and specify the terms, such as --topic"
        )
    is_new = mount_rules.copy_grants(rules_file, grants, digests)
    summary = (
        f"{', '.join(digests)} {'may now' if is_new else 'could already'} read {mount!r} on the "
        f"same terms as built-in training ({rules_file})"
    )
    result = {"mount": mount, "images": digests, "new": is_new}
    report_terms(call, proplet, rules_file, before, result, summary, ())


def _describe_missing_topics(
    call: CommandContext, proplet: str | None, rules_file: Path, mount: str, digests: list[str]
) -> Iterator[Note]:
    """Yield a warning if data rules let programs read a mount but not publish any results."""
    images = [image.removeprefix("sha256:") for image in digests]
    grants = [
        grant
        for grant in read_terms(call, proplet, rules_file, mount).grants
        if any(map(grant.admits, images or [load_purposes()[TRAINING].guest]))
        or any(purposes_of(grant).keys() & readers_named_by([image]) for image in images)
    ]
    if any(grant.topics for grant in grants):
        return
    if not digests:
        owner = owner_flags(proplet, rules_file)
        yield Note.warning(
            "without --training, this device refuses to train on the data. To let it send "
            "model updates and table summaries, run "
            f"`{shlex.join(('roost', 'data', 'allow', *owner, '--dataset', mount, '--training'))}`"
        )
    elif not any(grant.reports for grant in grants):
        yield Note.warning(
            "no results may leave this device. Repeat the command with --topic for the "
            "program's outputs, with --training for model updates, or with --reports for its "
            "printed text"
        )


def _programs_with_network(call: CommandContext, images: Sequence[str]) -> list[str]:
    from roost.site.device import allowed_programs  # noqa: PLC0415 - it needs Linux, and `roost data import` does not

    return allowed_programs.programs_with_network(call.state, images)
