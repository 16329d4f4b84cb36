"""`roost data`: private data for this machine's proplets, and its access policies."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path

import click
from roost.cli.commands.datasets.data_add import add
from roost.cli.commands.datasets.data_allow_trees import allow_trees
from roost.cli.commands.datasets.data_budget import budget
from roost.cli.commands.datasets.data_collect import collect
from roost.cli.commands.datasets.data_dictionary import dictionary
from roost.cli.commands.datasets.data_fingerprint import fingerprint
from roost.cli.commands.datasets.data_history import history
from roost.cli.commands.datasets.data_import import import_, refuse_data_overwrite, replace_option
from roost.cli.commands.datasets.data_list import list_, show
from roost.cli.commands.datasets.data_local_broker import local_broker
from roost.cli.commands.datasets.data_policy import policy
from roost.cli.commands.datasets.data_remove import remove
from roost.cli.commands.datasets.data_sent import sent
from roost.cli.commands.datasets.policy_options import (
    delta_option,
    epsilon_option,
    file_option,
    owner_flags,
    parse_partners,
    partner_option,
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
)
from roost.cli.device_options import on_option
from roost.cli.help_sections import SectionedCommand, SectionedGroup
from roost.cli.options import CommandContext, with_local_options
from roost.client.demo import ALPHA, MOUNT, TEST_SPLIT
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client_wasm import guest_digest
from roost.proplet.core.data_grants import ANY, privacy_budgets_by_mount
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.site.device import mount_rules
from roost.site.device.mount_rules import TRAINING_TOPICS
from roost.wire.notes import Note, NoteLike

DEFAULT_PROPLETS = 5


@click.group(
    name="data",
    cls=SectionedGroup,
    sections={"Access policies": "allow policy budget sent history"},
)
def group() -> None:
    """Import private data and manage its access policies."""


group.add_command(import_)
group.add_command(add)
group.add_command(dictionary)
group.add_command(list_)
group.add_command(show)
group.add_command(remove)
group.add_command(sent)
group.add_command(history)
group.add_command(budget)
group.add_command(policy)
group.add_command(fingerprint)
group.add_command(local_broker)
group.add_command(collect)


@group.command("digits")
@click.option(
    "--proplets",
    type=click.IntRange(min=1),
    show_default=f"as many as in the state folder, else {DEFAULT_PROPLETS}",
    help="Number of proplets to partition the digits among.",
)
@click.option(
    "--seed",
    type=click.IntRange(min=0),
    default=0,
    help="Random seed. The same seed gives the same partitions.",
)
@click.option(
    "--alpha",
    type=click.FloatRange(min=0, min_open=True),
    default=ALPHA,
    help="Dirichlet concentration of the partitioning. Smaller is more non-IID.",
)
@replace_option
@with_local_options
def digits(
    call: CommandContext, proplets: int | None, seed: int, alpha: float, *, replace: bool
) -> None:
    """Partition the demo's handwritten digits among proplets.

    One fifth of the samples is held out as a test set.
    """
    from roost.simulation.digits_data import partition_digits  # noqa: PLC0415 - roost-board has no NumPy

    number = proplets or call.state.proplet_count() or DEFAULT_PROPLETS
    names = [f"proplet-{n}" for n in range(1, number + 1)]
    refuse_data_overwrite(
        {name: call.state.mount(name, MOUNT) for name in names}, MOUNT, replace=replace
    )
    rows, tests = partition_digits(call.state, names, seed, alpha=alpha)
    if not call.out.as_json:  # The JSON key stays `most_of`.
        rows = [{**row, "top digits": row["most_of"]} for row in rows]
    call.out.table(("proplet", "samples", "top digits", "folder"), rows, empty="")
    call.out.line(f"{tests} samples held out for testing in {call.state.held_out_dir(TEST_SPLIT)}")


@group.command(
    "allow",
    cls=SectionedCommand,
    sections={
        "Data": "--dataset --on --dir",
        "Access": "--training --trees --requester --image --topic --reports --renew",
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
    show_default="Roost's training guest",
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
    help="Let the program send model updates, scores and table summaries.",
)
@click.option(
    "--trees",
    is_flag=True,
    help="Allow gradient-boosted trees on this table, which no other terms cover. Their histograms "
    "leave only in secure sums, but can reveal single rows.",
)
@requester_option
@partner_option
@epsilon_option
@delta_option
@click.option(
    "--renew",
    is_flag=True,
    help="Copy the topics and limits of the training guests that may already read the data, for "
    "example after an upgrade.",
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
    renew: bool,
) -> None:
    """Allow programs to read a dataset, on the owner's terms.

    All other programs are then denied access to it. A running proplet applies the new rule
    immediately.
    """
    require_id("dataset", mount)
    rules_file = select_rules_file(call, proplet, file)
    digests = [
        mount_rules.image_name_in_rules(image) for image in images or (f"sha256:{guest_digest()}",)
    ]
    users = sorted(split_names("--requester", requesters) or ()) or None
    if trees:
        if any((images, topics, reports, numbers, epsilon, delta, renew)):
            raise UsageError(
                "combine --trees only with --sum-of, --partner, --requester and --training"
            )
        given = StatisticsTerms({}, sum_of, users, partners)
        allow_trees(
            call, proplet, rules_file, mount, given,
            training_topics=TRAINING_TOPICS, accepts_training=training,
        )  # fmt: skip
        return
    topics += TRAINING_TOPICS if training else ()
    if renew:
        terms = (topics, reports, sum_of, numbers, partners, epsilon, delta, users)
        _renew(call, proplet, rules_file, mount, digests, terms)
        return
    named = parse_partners(call, rules_file, partners)
    sum_of = sum_of or (MIN_SUM_DEVICES if named else None)
    before = mount_rules.read_rules(rules_file)
    limit = resolve_budget(privacy_budgets_by_mount(before).get(mount), epsilon, delta)
    if limit is not None and (reports or ANY in digests):
        raise UsageError(
            f"a privacy budget holds only if known programs read {mount!r} and nothing but their "
            "outputs leaves the device; omit --reports and --image any"
        )
    if sum_of is not None or limit is not None:
        topics = topics or ("#",)  # Sums and budgeted outputs may go to any topic.
    entry = mount_rules.add_grant(
        rules_file, mount, digests, list(topics), reports=reports, sum_of=sum_of, numbers=numbers,
        budget=limit, partners=named, requesters=users, replaces_requesters=users is not None,
    )  # fmt: skip
    verb = "may now" if entry else "could already"
    summary = f"{verb} read {mount!r} and write to {', '.join(topics) or 'no topic'}"
    if sum_of is not None:
        summary = f"{verb} read {mount!r}; their output {describe_sum_rule(sum_of)}"
    if limit is not None:
        summary += f", {describe_budget(limit)}"
    summary += f"; {describe_partners(named)}" if named else ""
    summary += f"; {describe_requesters(users)}" if users else ""
    result = {
        "mount": mount, "images": digests, "topics": topics, "reports": reports, "sum_of": sum_of,
        "numbers": numbers, "budget": limit and asdict(limit), "new": entry is not None,
        **({"partners": named} if named else {}), **({"requesters": users} if users else {}),
    }  # fmt: skip
    notes = list[NoteLike](_describe_missing_topics(proplet, rules_file, mount, digests))
    if limit and any(g.reports or ANY in g.images for g in before if g.mount == mount):
        notes.append(f'"*" and `reports` in earlier entries no longer apply to {mount!r}')
    if (sum_of or limit) and (names := _programs_with_network(call, digests)):
        notes.append(
            f"{', '.join(names)} can send the data it reads over the network; run "
            "`roost program allow` again without --network"
        )
    summary = f"{', '.join(digests)} {summary} ({rules_file})"
    report_terms(call, proplet, rules_file, result, summary, notes)


def _renew(
    call: CommandContext,
    proplet: str | None,
    rules_file: Path,
    mount: str,
    digests: list[str],
    terms: Sequence[object],
) -> None:
    if any(terms):
        raise UsageError("--renew copies the existing terms; combine it only with --image")
    is_new = mount_rules.extend_grants_to_images(rules_file, mount, digests)
    summary = (
        f"{', '.join(digests)} {'may now' if is_new else 'could already'} read {mount!r} on the "
        f"same terms as the earlier training guest ({rules_file})"
    )
    result = {"mount": mount, "images": digests, "new": is_new}
    report_terms(call, proplet, rules_file, result, summary, ())
    if is_new and f"sha256:{guest_digest()}" in digests:
        call.out.note(
            "this guest also trains models converted from PyTorch, whose author chooses what they "
            "compute from each sample. Only a privacy budget (--epsilon) stops such a model from "
            "copying samples into its update"
        )


def _describe_missing_topics(
    proplet: str | None, rules_file: Path, mount: str, digests: list[str]
) -> Iterator[Note]:
    """Yield a warning if data rules let programs read a mount but not publish any results."""
    grants = [
        grant
        for grant in mount_rules.read_rules(rules_file)
        if grant.mount == mount
        and any(grant.admits(image.removeprefix("sha256:")) for image in digests)
    ]
    if any(grant.topics for grant in grants):
        return
    if digests == [f"sha256:{guest_digest()}"]:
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
