"""`roost data budget`: what tasks have spent of this machine's data, for its owner."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import click
from roost.cli import local_proplets, mount_rules
from roost.cli.errors import UsageProblem
from roost.cli.options import Call, local
from roost.proplet.adapters.ledgers import Ledgers
from roost.proplet.core.data_grants import Limit, limits_of
from roost.proplet.core.ledger import Entry, Ledger
from roost.protocol.task.budgets import shown
from roost.protocol.task.runtimes import PROGRAM_SCHEME


@dataclass(frozen=True)
class _Mount:
    """A mount that has a budget."""

    proplet: str
    name: str
    limit: Limit
    ledgers: Ledgers

    def __str__(self) -> str:
        return f"{self.name!r} of {self.proplet}"

    def ledger(self) -> Ledger:
        with _in_words():
            return self.ledgers.look(self.name)

    def epsilon(self, entries: Sequence[Entry]) -> float:
        """Return what these runs would have spent without all others."""
        alone = Ledger()
        alone.take_over(entries)
        return alone.budget(self.limit).spent


@click.command("budget")
@click.option(
    "--proplet",
    metavar="ID",
    show_default="all proplets, and the board if this machine joined as one",
    help="Proplet that has the data.",
)
@click.option(
    "--file", type=click.Path(path_type=Path), help="File with the rules, instead of --proplet."
)
@click.option(
    "--proplet-state",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    show_default="state beside the data folder",
    help="With --file: the proplet's ROOST_STATE_DIR.",
)
@click.option("--mount", metavar="NAME", show_default="all", help="Name of the data.")
@click.option("--tasks", is_flag=True, help="List each task that was charged.")
@click.option(
    "--resume",
    is_flag=True,
    help="Go on with a ledger that is from a backup, or damaged. Until then no task reads.",
)
@click.option(
    "--ledger",
    "newer",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="With --resume: also count the tasks in this file, such as the ledger from before the "
    "restore.",
)
@click.option("--reset", is_flag=True, help="Forget all that was spent: for data of other people.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@local
def budget(  # noqa: PLR0913 - one for each option
    call: Call,
    proplet: str | None,
    file: Path | None,
    proplet_state: Path | None,
    mount: str | None,
    newer: Path | None,
    *,
    tasks: bool,
    resume: bool,
    reset: bool,
    yes: bool,
) -> None:
    """Show how much of each mount's privacy budget is spent, by which programs, and what is left.

    `roost data allow --epsilon` sets a budget.
    """
    if tasks + resume + reset > 1:
        raise UsageProblem("give one of --tasks, --resume and --reset")
    if newer is not None and not resume:
        raise UsageProblem("--ledger needs --resume")
    found = [
        _Mount(name, each, limit, Ledgers(state))
        for name, (rules, state) in _places(call, proplet, file, proplet_state).items()
        for each, limit in sorted(limits_of(mount_rules.read(rules)).items())
        if mount in (None, each)
    ]
    if resume:
        _resume(call, _one(found), newer, yes=yes)
    elif reset:
        _reset(call, _one(found), yes=yes)
    elif tasks:
        rows = (row for each in found for row in _tasks(each))
        columns = ("at", "proplet", "mount", "task", "program", "epsilon_alone")
        call.out.table(columns, rows, empty="no task was charged")
    else:
        _show(call, found)


def _places(
    call: Call, proplet: str | None, file: Path | None, state: Path | None
) -> dict[str, tuple[Path, Path]]:
    """The files with rules that are meant, each with its proplet's state folder, by name."""
    if file is not None:
        if proplet is not None:
            raise UsageProblem("name the proplet with --proplet, or its file with --file")
        state = state or mount_rules.state_beside(file)
        if not state.is_dir():
            raise UsageProblem(f"there is no {state}: name the folder with --proplet-state")
        return {str(file): (file, state)}
    if state is not None:
        raise UsageProblem("--proplet-state needs --file")
    proplets = (
        local_proplets.find(call.state)
        if proplet is None
        else [local_proplets.named(call.state, proplet)]
    )
    return {found.name: (found.rules, found.state) for found in proplets}


def _one(found: Sequence[_Mount]) -> _Mount:
    if len(found) != 1:
        there = ", ".join(map(str, found)) or "none has a budget"
        raise UsageProblem(f"name one mount, with --proplet and --mount: {there}")
    return found[0]


def _show(call: Call, found: Sequence[_Mount]) -> None:
    ledgers = [(each, each.ledger()) for each in found]
    call.out.table(
        ("proplet", "mount", "epsilon", "delta", "spent", "left", "tasks"),
        (_row(*each) for each in ledgers),
        empty="no data here has a budget: `roost data allow --epsilon` sets one",
    )
    for mount, ledger in ledgers:
        by_program = defaultdict[str, list[Entry]](list)
        for entry in ledger.entries.values():
            by_program[entry.program].append(entry)
        for program, entries in by_program.items():
            call.out.line(
                f"{mount}: {_short(program)} ran {len(entries)} of these tasks, the last one "
                f"{entries[-1].task}; alone they come to epsilon {shown(mount.epsilon(entries))}"
            )
        if ledger.doubt is not None:
            call.out.note(
                f"no task reads {mount}: {ledger.doubt}. Go on with --resume, and with --ledger "
                f"FILE if you have a newer copy of {mount.ledgers.file(mount.name)}"
            )


def _row(mount: _Mount, ledger: Ledger) -> dict[str, object]:
    spent = float(shown(ledger.budget(mount.limit).spent))
    return {
        "proplet": mount.proplet,
        "mount": mount.name,
        "epsilon": mount.limit.epsilon,
        "delta": mount.limit.delta,
        "spent": spent,
        "left": None if ledger.doubt else max(0.0, round(mount.limit.epsilon - spent, 6)),
        "tasks": len(ledger.entries),
        "problem": ledger.doubt,
    }


def _tasks(mount: _Mount) -> Iterator[dict[str, object]]:
    for entry in mount.ledger().entries.values():
        yield {
            "at": datetime.fromtimestamp(entry.at).astimezone().isoformat(timespec="seconds"),
            "proplet": mount.proplet,
            "mount": mount.name,
            "task": entry.task,
            "program": _short(entry.program),
            "epsilon_alone": float(shown(mount.epsilon([entry]))),
            "cost": entry.cost.model_dump(mode="json"),
        }


def _resume(call: Call, mount: _Mount, newer: Path | None, *, yes: bool) -> None:
    ledger = mount.ledger()
    with _in_words():
        more = Ledger() if newer is None else Ledger.read(newer.read_bytes())
    if more.damaged:
        raise UsageProblem(f"line {more.damaged[0]} of {newer} is damaged, or it is no ledger")
    ledger.take_over(more.entries.values())
    spent = shown(ledger.budget(mount.limit).spent)
    if ledger.doubt is not None and not yes:
        click.confirm(
            f"{mount}: {ledger.doubt}. If more than epsilon {spent} was spent, its budget does not "
            f"hold. Go on from {spent}?",
            abort=True,
            err=True,
        )
    with _in_words():
        mount.ledgers.go_on(mount.name, more.entries.values())
    call.out.result(_row(mount, mount.ledger()), f"{mount} goes on from epsilon {spent}")


def _reset(call: Call, mount: _Mount, *, yes: bool) -> None:
    spent = shown(mount.ledger().budget(mount.limit).spent)
    if not yes:
        click.confirm(
            f"Forget that epsilon {spent} of {mount} is spent? What has left stays out: the budget "
            "holds again only for rows that no task has read",
            abort=True,
            err=True,
        )
    with _in_words():
        mount.ledgers.reset(mount.name)
    call.out.result(_row(mount, mount.ledger()), f"nothing of {mount} counts as spent any more")


def _short(program: str) -> str:
    return program if program.startswith(PROGRAM_SCHEME) else f"sha256:{program[:12]}…"


@contextmanager
def _in_words() -> Iterator[None]:
    try:
        yield
    except OSError as problem:
        raise UsageProblem(f"cannot use {problem.filename}: {problem.strerror}") from problem
