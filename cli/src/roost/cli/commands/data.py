"""`roost data`: private data for proplets of this machine, and who may read it."""

import math
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path

import click
from roost.cli import local_proplets, mount_rules
from roost.cli.commands.data_budget import budget
from roost.cli.commands.data_import import import_, keep_data, replace_option
from roost.cli.commands.data_sent import sent
from roost.cli.errors import UsageProblem
from roost.cli.options import Call, local
from roost.client.demo import ALPHA, MOUNT, TEST_SPLIT
from roost.client.ids import require_id
from roost.client_wasm import guest_digest
from roost.proplet.adapters.ledgers import Ledgers
from roost.proplet.adapters.mounts import find
from roost.proplet.core.data_grants import (
    ANY,
    LEAST_DELTA,
    LEAST_EPSILON,
    MOST_DELTA,
    MOST_EPSILON,
    Grant,
    Limit,
    limits_of,
    sums_by_program,
)
from roost.protocol.task.budgets import shown
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.sums import LEAST, MOST

DEFAULT_PROPLETS = 5
_USUAL_DELTA = 1e-5


@click.group(name="data")
def group() -> None:
    """Give proplets private data, and say which programs may read it."""


group.add_command(import_)
group.add_command(sent)
group.add_command(budget)


@group.command("digits")
@click.option(
    "--proplets",
    type=click.IntRange(min=1),
    show_default=f"as many as the state folder has, else {DEFAULT_PROPLETS}",
    help="Number of proplets that get digits.",
)
@click.option(
    "--seed",
    type=click.IntRange(min=0),
    default=0,
    help="Seed of the random split. The same seed gives the same parts.",
)
@click.option(
    "--alpha",
    type=click.FloatRange(min=0, min_open=True),
    default=ALPHA,
    help="Dirichlet concentration of the split: the smaller, the more the proplets' data differ.",
)
@replace_option
@local
def digits(call: Call, proplets: int | None, seed: int, alpha: float, *, replace: bool) -> None:
    """Split the demo's handwritten digits among proplets, and keep a fifth for tests."""
    from roost.cli.digits_data import deal_digits  # noqa: PLC0415 - roost-board has no NumPy

    number = proplets or call.state.proplet_count() or DEFAULT_PROPLETS
    names = [f"proplet-{n}" for n in range(1, number + 1)]
    keep_data({name: call.state.mount(name, MOUNT) for name in names}, MOUNT, replace=replace)
    rows, tests = deal_digits(call.state, names, seed, alpha=alpha)
    call.out.table(("proplet", "samples", "most_of", "folder"), rows, empty="")
    call.out.line(f"{tests} samples kept for tests in {call.state.held_back(TEST_SPLIT)}")


_file_option = click.option(
    "--file",
    type=click.Path(path_type=Path),
    show_default="this device's, if it has enrolled",
    help="File with the rules, instead of --proplet: for a board that joined.",
)


def _place(call: Call, proplet: str | None, file: Path | None) -> Path:
    """The file that is meant.

    Raises:
        UsageProblem: none is, or two are.
    """
    if (
        proplet is None
        and file is None
        and (device := local_proplets.enrolled_in(call.state.board))
    ):
        return device.rules
    if (proplet is None) == (file is None):
        raise UsageProblem("name the proplet with --proplet, or its file with --file")
    return file or local_proplets.named(call.state, proplet or "").rules


@group.command("allow")
@click.option("--proplet", metavar="ID", help="Proplet that has the data.")
@click.option("--mount", required=True, metavar="NAME", help="Name of the data.")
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
    type=click.IntRange(LEAST, MOST),
    metavar="DEVICES",
    help="Let nothing leave this device but the program's numbers, and these only inside a private "
    "sum of at least this many devices.",
)
@click.option(
    "--numbers",
    type=click.IntRange(min=1),
    help="With --sum-of: let the program hand in exactly so many numbers. How many it does can be "
    "seen, and would tell how many patients there are if it prints a number for each.",
)
@click.option(
    "--epsilon",
    type=click.FloatRange(LEAST_EPSILON, MOST_EPSILON),
    help="Give the mount a privacy budget, or another one: all tasks together may tell no more of "
    "any one row than this. It holds for every program, and those that add no noise are refused.",
)
@click.option(
    "--delta",
    type=click.FloatRange(LEAST_DELTA, MOST_DELTA),
    show_default=f"as it is, or {_USUAL_DELTA:g}",
    help="With --epsilon: the chance that the bound fails. Choose less than 1 / rows.",
)
@click.option(
    "--renew",
    is_flag=True,
    help="Copy the topics and limits of the training guests that may already read the data, for "
    "example after an upgrade.",
)
@_file_option
@local
def allow(  # noqa: PLR0913, PLR0917 - one for each option
    call: Call,
    proplet: str | None,
    mount: str,
    images: tuple[str, ...],
    topics: tuple[str, ...],
    file: Path | None,
    sum_of: int | None,
    numbers: int | None,
    epsilon: float | None,
    delta: float | None,
    *,
    reports: bool,
    renew: bool,
) -> None:
    """Allow programs to read a mount, and to write their results to the given topics.

    All other programs are then refused that mount. A running proplet applies the new rule at once.
    """
    require_id("mount", mount)
    place = _place(call, proplet, file)
    digests = [mount_rules.digest_of(each) for each in images or (f"sha256:{guest_digest()}",)]
    if renew:
        _renew(call, place, mount, digests, (topics, reports, sum_of, numbers, epsilon, delta))
        return
    before = mount_rules.read(place)
    limit = _limit(limits_of(before).get(mount), epsilon, delta)
    if limit is not None and (reports or ANY in digests):
        raise UsageProblem(
            f"a budget holds only if {mount!r} is read by programs that you know, and nothing "
            "leaves but their outputs: leave out --reports and --image any"
        )
    if sum_of is not None or limit is not None:
        topics = topics or ("#",)  # a total is nobody's, and what is counted may go anywhere
    entry = mount_rules.add(
        place, mount, digests, list(topics), reports=reports, sum_of=sum_of, numbers=numbers,
        budget=limit,
    )  # fmt: skip
    said = "may now" if entry else "could already"
    written = f"{said} read {mount!r} and write to {', '.join(topics) or 'no topic'}"
    if sum_of is not None:
        written = f"{said} read {mount!r}; what they make of it {_only_summed(sum_of)}"
    if limit is not None:
        written += f", {_within(limit)}"
    warning = local_proplets.unread_rules_warning(call.state, place)
    call.out.result(
        {"mount": mount, "images": digests, "topics": topics, "reports": reports,
         "sum_of": sum_of, "numbers": numbers, "budget": limit and asdict(limit),
         "file": str(place), "new": entry is not None, "in_force": warning is None},
        f"{'not in force: ' if warning else ''}{', '.join(digests)} {written} ({place})",
    )  # fmt: skip
    if warning:
        call.out.note(warning)
    if limit is not None:
        _begin_ledger(call, place, mount, limit, is_proplets=proplet is not None)
        if any(each.reports or ANY in each.images for each in before if each.mount == mount):
            call.out.note(f'"*" and `reports` in earlier entries no longer count for {mount!r}')
    if (sum_of is not None or limit is not None) and (names := _that_can_send(call, digests)):
        call.out.note(
            f"{', '.join(names)} can send over the network what it reads: allow it without "
            "that, by `roost program allow`"
        )
    _warn_if_no_topics(call, proplet, place, mount, digests)
    _note_gaps(call, proplet, place, mount)


def _renew(
    call: Call, place: Path, mount: str, digests: list[str], terms: Sequence[object]
) -> None:
    if any(terms):
        raise UsageProblem("--renew copies the existing terms; combine it only with --image")
    is_new = mount_rules.renew(place, mount, digests)
    warning = local_proplets.unread_rules_warning(call.state, place)
    call.out.result(
        {"mount": mount, "images": digests, "file": str(place), "new": is_new,
         "in_force": warning is None},
        f"{'not in force: ' if warning else ''}{', '.join(digests)} "
        f"{'may now' if is_new else 'could already'} read {mount!r} on the same terms as the "
        f"earlier training guest ({place})",
    )  # fmt: skip
    if warning:
        call.out.note(warning)


def _warn_if_no_topics(
    call: Call, proplet: str | None, place: Path, mount: str, digests: list[str]
) -> None:
    """Warn if the programs may read the mount, but the rules let them send no results."""
    grants = [
        grant
        for grant in mount_rules.read(place)
        if grant.mount == mount
        and any(grant.admits(image.removeprefix("sha256:")) for image in digests)
    ]
    if any(grant.topics for grant in grants):
        return
    if digests == [f"sha256:{guest_digest()}"]:
        owner = ("--proplet", proplet) if proplet else ("--file", str(place))
        topics = ("fl/#", "outputs/sum-server/+", "blobs/#")
        options = [word for topic in topics for word in ("--topic", topic)]
        call.out.note(
            "warning: without --topic, this device refuses to train on the data. To let it send "
            "model updates and table summaries, run "
            f"`{shlex.join(('roost', 'data', 'allow', *owner, '--mount', mount, *options))}`"
        )
    elif not any(grant.reports for grant in grants):
        call.out.note(
            "warning: no results may leave this device. Repeat the command with --topic for the "
            "program's outputs, or with --reports for its printed text"
        )


def _note_gaps(call: Call, proplet: str | None, place: Path, mount: str) -> None:
    """Name the programs that are exempt from a mount's sum rule, and a mount without data."""
    grants = mount_rules.read(place)
    least = max((grant.sum_of or 0 for grant in grants if grant.mount == mount), default=0)
    owner = ("--proplet", proplet) if proplet else ("--file", str(place))
    for image in _not_held(grants, mount):
        rule = ("--mount", mount, "--image", image, "--sum-of", str(least))
        call.out.note(
            f"{_as_it_is(image, mount, proplet or 'this device')}. To hold it to them as well: "
            f"`{shlex.join(('roost', 'data', 'allow', *owner, *rule))}`"
        )
    if not place.parent.joinpath(mount).is_dir():
        call.out.note(f"there is no data in {place.parent / mount} yet")


def _limit(had: Limit | None, epsilon: float | None, delta: float | None) -> Limit | None:
    """The budget that a mount is to have.

    Raises:
        UsageProblem: the options name none.
    """
    if epsilon is None:
        if delta is not None:
            raise UsageProblem("--delta needs --epsilon")
        return had
    limit = Limit(epsilon, delta or (_USUAL_DELTA if had is None else had.delta))
    if math.isnan(limit.epsilon + limit.delta):
        raise UsageProblem("--epsilon and --delta must be numbers")
    return limit


def _within(limit: Limit) -> str:
    return f"within a budget of epsilon {limit.epsilon:g} (delta {limit.delta:g}) for all tasks"


def _begin_ledger(call: Call, place: Path, mount: str, limit: Limit, *, is_proplets: bool) -> None:
    """Have a ledger before the next backup, and say what it holds from earlier."""
    state = mount_rules.state_beside(place)
    if is_proplets or (state / "state.sqlite").exists():
        found = Ledgers(state).budget(mount, limit)
        if found.problem is not None:
            call.out.note(f"{mount!r}: {found.problem}; see `roost data budget`")
        elif found.spent:
            call.out.note(f"epsilon {shown(found.spent)} of that is spent already")


def _that_can_send(call: Call, images: Sequence[str]) -> list[str]:
    from roost.cli import programs  # noqa: PLC0415 - it needs Linux, and `roost data import` does not

    return programs.that_can_send(call.state, images)


@group.command("policy")
@click.option(
    "--proplet", metavar="ID", show_default="all proplets", help="Show the rules of this proplet."
)
@_file_option
@local
def policy(call: Call, proplet: str | None, file: Path | None) -> None:
    """Show which programs may read which data, and which topics they may write to."""
    if proplet is None and file is None:
        places = [(found.name, found.rules) for found in local_proplets.find(call.state)]
    else:
        place = _place(call, proplet, file)
        places = [(proplet or str(place), place)]
    rows = [row for name, place in places for row in _rows(name, place)]
    columns: tuple[str, ...] = ("proplet", "mount", "images", "topics", "reports")
    if any("sum_of" in row for row in rows):
        columns = (*columns, "sum_of")
    call.out.table(columns, rows, empty="no proplet here has data, or rules about any")
    for name, place in places:
        grants = mount_rules.read(place)
        for mount, limit in sorted(limits_of(grants).items()):
            call.out.note(f"{mount!r} of {name} is read {_within(limit)}: `roost data budget`")
        for mount in sorted({grant.mount for grant in grants if grant.sum_of}):
            for line in _about_sums(grants, mount, name):
                call.out.note(line)


def _only_summed(devices: int) -> str:
    return f"leaves the device only inside a sum of at least {devices} devices"


def _not_held(grants: Sequence[Grant], mount: str) -> list[str]:
    """Programs that may let out what they read of a mount, where others may only in sums."""
    programs = sums_by_program(grants, mount)
    speak = {each for grant in grants if grant.topics or grant.reports for each in grant.images}
    if not any(programs.values()):
        return []
    return [_in_words(each) for each, least in programs.items() if not least and each in speak]


def _as_it_is(image: str, mount: str, proplet: str) -> str:
    return f"{image} is not held to sums: what it reads of {mount!r} may leave {proplet} as it is"


def _about_sums(grants: Sequence[Grant], mount: str, proplet: str) -> Iterator[str]:
    """Say of which programs only sums leave a device, and of which all does."""
    held = {each: least for each, least in sums_by_program(grants, mount).items() if least}
    not_held = _not_held(grants, mount)
    if not not_held:
        yield f"{mount!r} of {proplet}: what programs make of it {_only_summed(min(held.values()))}"
        return
    for image in not_held:
        yield _as_it_is(image, mount, proplet)
    for image, least in held.items():
        yield f"what {_in_words(image)} makes of {mount!r} of {proplet} {_only_summed(least)}"


def _rows(proplet: str, place: Path) -> Iterator[dict[str, object]]:
    grants = mount_rules.read(place)
    for mount in sorted({*find(place.parent), *(grant.mount for grant in grants)}):
        mine = [grant for grant in grants if grant.mount == mount]
        if not mine:
            yield {"proplet": proplet, "mount": mount, "images": "any", "topics": "any",
                   "reports": True, "guarded": False}  # fmt: skip
        for grant in mine:
            yield _row(proplet, grant)


def _row(proplet: str, grant: Grant) -> dict[str, object]:
    images = [_in_words(each) for each in sorted(grant.images)]
    topics = ", ".join(grant.topics) or "none"
    return {
        "proplet": proplet,
        "mount": grant.mount,
        "images": ", ".join(images) or "none",
        "topics": topics if grant.sum_of is None else f"totals alone: {topics}",
        "reports": grant.reports,
        "guarded": True,
        **({} if grant.sum_of is None else {"sum_of": grant.sum_of, "numbers": grant.numbers}),
        **({} if grant.budget is None else {"budget": asdict(grant.budget)}),
    }


def _in_words(image: str) -> str:
    if image == ANY:
        return "any"
    return image if image.startswith(PROGRAM_SCHEME) else f"sha256:{image}"
