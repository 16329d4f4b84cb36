"""`roost data budget`: show and manage the privacy budgets of this machine's data."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import datetime
from pathlib import Path

import click
from roost.cli.commands.datasets.policy_options import file_option
from roost.cli.device.decision_note import note_option
from roost.cli.device_options import on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_local_options
from roost.cli.output import DATASET_HEADINGS
from roost.client.errors import UsageError
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.core.data_grants import PrivacyBudgetLimit, privacy_budgets_by_mount
from roost.proplet.core.privacy_ledger import PrivacyBudgetLedger, PrivacyLedgerEntry
from roost.protocol.task.privacy_budgets import format_epsilon
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.site.device import local_proplets, mount_rules
from roost.site.device.budgets import summarize_budget
from roost.site.device.decision_history import record_event
from roost.site.device.file_locking import lock_for_edit


@dataclass(frozen=True)
class _BudgetedMount:
    """A mount that has a privacy budget."""

    proplet: str
    name: str
    limit: PrivacyBudgetLimit
    ledgers: PrivacyLedgerStore
    rules: Path

    def __str__(self) -> str:
        return f"{self.name!r} of {self.proplet}"

    def ledger(self) -> PrivacyBudgetLedger:
        with _convert_os_errors():
            return self.ledgers.read_without_lock(self.name)

    def record(self, action: str, details: str) -> None:
        """Add a change of the ledger, which must follow, to the owner's history."""
        with lock_for_edit(self.rules) as rules:
            record_event(rules, "budget", action, self.name, details)

    def epsilon(self, entries: Sequence[PrivacyLedgerEntry]) -> float:
        """Return the privacy loss (epsilon) of the given budget ledger entries alone."""
        alone = PrivacyBudgetLedger()
        alone.merge(entries)
        return alone.budget(self.limit).spent


@click.command(
    "budget",
    cls=SectionedCommand,
    sections={
        "Data": "--on --dir --dataset",
        "Actions": "--tasks --resume --ledger --reset --yes --note",
    },
)
@on_option(
    "proplet",
    show_default="all local proplets, including this device if it has enrolled",
    help="Proplet that has the data.",
)
@file_option
@click.option(
    "--proplet-state",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    show_default="state next to the data folder",
    help="With --file, the proplet's ROOST_STATE_DIR.",
)
@click.option("--dataset", "mount", metavar="NAME", show_default="all", help="Name of the dataset.")
@click.option("--tasks", is_flag=True, help="List the tasks charged to the budget.")
@click.option(
    "--resume",
    is_flag=True,
    help="Accept a ledger that was restored from a backup or is damaged. Until then, no task can "
    "read the dataset.",
)
@click.option(
    "--ledger",
    "newer",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="With --resume, also count the tasks in this file, such as the ledger from before the "
    "restore.",
)
@click.option("--reset", is_flag=True, help="Reset spending to zero, for data about new people.")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@note_option
@with_local_options
def budget(  # noqa: PLR0913 - one for each option
    call: CommandContext,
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
    """Show the spent and remaining privacy budget of each dataset.

    Spending is broken down by program. Set a budget with `roost data allow --epsilon`.
    """
    if tasks + resume + reset > 1:
        raise UsageError("specify only one of --tasks, --resume and --reset")
    if newer is not None and not resume:
        raise UsageError("--ledger needs --resume")
    mounts = [
        _BudgetedMount(name, mount_name, limit, PrivacyLedgerStore(state), rules)
        for name, (rules, state) in _select_proplet_paths(
            call, proplet, file, proplet_state
        ).items()
        for mount_name, limit in sorted(
            privacy_budgets_by_mount(mount_rules.read_rules(rules)).items()
        )
        if mount in (None, mount_name)
    ]
    if resume:
        _resume(call, _require_one(mounts), newer, yes=yes)
    elif reset:
        _reset(call, _require_one(mounts), yes=yes)
    elif tasks:
        rows = (row for budgeted in mounts for row in _task_rows(budgeted))
        columns = ("at", "proplet", "mount", "task", "program", "epsilon_alone")
        call.out.table(columns, rows, headings=DATASET_HEADINGS, empty="no task was charged")
    else:
        _show(call, mounts)


def _select_proplet_paths(
    call: CommandContext, proplet: str | None, file: Path | None, state: Path | None
) -> dict[str, tuple[Path, Path]]:
    """Return the rules file and state folder of each selected proplet, by name."""
    if file is not None:
        if proplet is not None:
            raise UsageError("specify only one of --on and --file")
        state = state or mount_rules.state_dir_of_rules_file(file)
        if not state.is_dir():
            raise UsageError(f"{state} does not exist; specify the folder with --proplet-state")
        return {str(file): (file, state)}
    if state is not None:
        raise UsageError("--proplet-state needs --file")
    proplets = (
        local_proplets.find_local_proplets(call.state)
        if proplet is None
        else [local_proplets.get_local_proplet(call.state, proplet)]
    )
    return {selected.name: (selected.rules, selected.state) for selected in proplets}


def _require_one(mounts: Sequence[_BudgetedMount]) -> _BudgetedMount:
    if len(mounts) != 1:
        choices = ", ".join(map(str, mounts)) or "none has a budget"
        raise UsageError(f"select one dataset with --on and --dataset: {choices}")
    return mounts[0]


def _show(call: CommandContext, mounts: Sequence[_BudgetedMount]) -> None:
    ledgers = [(item, item.ledger()) for item in mounts]
    call.out.table(
        ("proplet", "mount", "epsilon", "delta", "spent", "left", "tasks"),
        (_row(*item) for item in ledgers),
        headings=DATASET_HEADINGS,
        empty="no local data has a privacy budget; set one with `roost data allow --epsilon`. "
        "`roost device list` shows the budgets of other devices",
    )
    for mount, ledger in ledgers:
        by_program = defaultdict[str, list[PrivacyLedgerEntry]](list)
        for entry in ledger.entries.values():
            by_program[entry.program].append(entry)
        for program, entries in by_program.items():
            call.out.line(
                f"{mount}: {_abbreviate_program(program)} ran {len(entries)} of these tasks, most "
                f"recently {entries[-1].task}; alone they spend epsilon "
                f"{format_epsilon(mount.epsilon(entries))}"
            )
        if ledger.integrity_problem is not None:
            call.out.note(
                f"no task can read {mount}: {ledger.integrity_problem}. Continue with --resume, "
                "adding --ledger FILE if you have a newer copy of "
                f"{mount.ledgers.file(mount.name)}"
            )


def _row(mount: _BudgetedMount, ledger: PrivacyBudgetLedger) -> dict[str, object]:
    fields = asdict(summarize_budget(mount.name, mount.limit, ledger))
    return {"proplet": mount.proplet, "mount": fields.pop("dataset"), **fields}


def _task_rows(mount: _BudgetedMount) -> Iterator[dict[str, object]]:
    for entry in mount.ledger().entries.values():
        yield {
            "at": datetime.fromtimestamp(entry.at).astimezone().isoformat(timespec="seconds"),
            "proplet": mount.proplet,
            "mount": mount.name,
            "task": entry.task,
            "program": _abbreviate_program(entry.program),
            "epsilon_alone": float(format_epsilon(mount.epsilon([entry]))),
            "cost": entry.cost.model_dump(mode="json"),
        }


def _resume(call: CommandContext, mount: _BudgetedMount, newer: Path | None, *, yes: bool) -> None:
    ledger = mount.ledger()
    with _convert_os_errors():
        newer_ledger = (
            PrivacyBudgetLedger() if newer is None else PrivacyBudgetLedger.read(newer.read_bytes())
        )
    if newer_ledger.damaged:
        raise UsageError(
            f"line {newer_ledger.damaged[0]} of {newer} is damaged, or it is not a ledger"
        )
    ledger.merge(newer_ledger.entries.values())
    spent = format_epsilon(ledger.budget(mount.limit).spent)
    if ledger.integrity_problem is not None and not yes:
        click.confirm(
            f"{mount}: {ledger.integrity_problem}. If more than epsilon {spent} was spent, its "
            f"budget does not hold. Resume from {spent}?",
            abort=True,
            err=True,
        )
    mount.record("resumed", f"epsilon {spent} counts as spent")
    with _convert_os_errors():
        mount.ledgers.merge_and_mark_complete(mount.name, newer_ledger.entries.values())
    call.out.result(_row(mount, mount.ledger()), f"{mount} resumes from epsilon {spent}")


def _reset(call: CommandContext, mount: _BudgetedMount, *, yes: bool) -> None:
    spent = format_epsilon(mount.ledger().budget(mount.limit).spent)
    if not yes:
        click.confirm(
            f"Reset the epsilon {spent} spent on {mount}? Released results cannot be recalled, so "
            "the new budget protects only rows that no task has read",
            abort=True,
            err=True,
        )
    mount.record("reset", f"epsilon {spent} had been spent")
    with _convert_os_errors():
        mount.ledgers.reset(mount.name)
    call.out.result(_row(mount, mount.ledger()), f"reset the privacy budget of {mount}")


def _abbreviate_program(program: str) -> str:
    return program if program.startswith(PROGRAM_SCHEME) else f"sha256:{program[:12]}…"


@contextmanager
def _convert_os_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UsageError(f"cannot use {error.filename}: {error.strerror}") from error
