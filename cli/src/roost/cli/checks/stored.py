"""What the services of a site keep on its disk."""

import shlex
from collections.abc import Iterator

from roost.cli.checks.finding import Finding, changed_at, fault
from roost.cli.state import StateDir, holder
from roost.cli.upkeep import lost_models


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
        since=changed_at(lost.folder) if lost.folder.exists() else None,
        why=str(lost),
    )
