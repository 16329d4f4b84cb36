"""What the services of a site keep on its disk."""

import shlex
from collections.abc import Iterator
from pathlib import Path

from roost.cli.checks import room, words
from roost.cli.checks.finding import Finding, changed_at, fault
from roost.cli.state import StateDir, holder
from roost.cli.upkeep import lost_models, series


def models(state: StateDir) -> Iterator[Finding]:
    """Versions that live on the broker's copy alone, or nowhere."""
    lost = lost_models.find(state.root)
    if lost is None:
        return
    pid, folder = holder(state.service(lost_models.SERVICE)), shlex.quote(str(lost.folder))
    again = f"`roost up{state.option}` starts it" if pid is None else f"`kill {pid}` restarts it"
    yield fault(
        "model server",
        f"has lost files in {lost.folder}",
        f"{again}, and it takes back what the broker still has. Others are in a backup: "
        f"`roost restore BACKUP --state OTHER`, then copy them to {folder}",
        since=changed_at(lost.folder),
        why=str(lost),
    )


def backups(state: StateDir) -> Iterator[Finding]:
    """Whether the next daily backup will find room; else nobody would know before it is due."""
    said = words.read(words.lines_of(state.logs / "backup.log"))
    planned = [each for each in said if each.event == series.PLANNED][-1:]
    if not planned or state.running_pid() is None:
        return
    folder = Path(planned[0].fields["folder"])
    if planned[0].at >= changed_at(state.root / "lock") and (lack := room.lack(folder)):
        why, cure = lack
        last = series.all_of(folder)[-1:]
        made = "".join(f"; the last one is {each.name}" for each in last)
        yield fault("backups", f"cannot be written to {folder}", cure, why=why + made)
