"""Reporting what this machine lacks, before a command starts work that depends on it."""

from pathlib import Path

from roost.client.errors import UsageError
from roost.proplet.file_modes import explain_unusable_folder
from roost.proplet.machine_probe import SELINUX_ADVICE, probe_machine
from roost.site.reporting import Reporter
from roost.wire.notes import Note


def report_limitations(
    out: Reporter, state: Path, *, runs_programs: bool = True, is_service: bool = False
) -> None:
    """Print the limitations of this machine for a state folder, which need not exist.

    Args:
        out: Receives one warning per limitation.
        state: The folder.
        runs_programs: Whether a proplet will use the folder. If not, only its file modes matter.
        is_service: Whether systemd may start the proplet.
    """
    machine = probe_machine(state)
    for feature, text in machine.limitations.items():
        if runs_programs or feature == "file_modes":
            out.note(Note.warning(text))
    if is_service and machine.selinux == "enforcing":
        out.note(Note.warning(SELINUX_ADVICE))


def require_usable_folder(path: Path) -> None:
    """Raise `UsageError` if a proplet would ignore the approvals that are stored at a path."""
    if problem := explain_unusable_folder(path):
        raise UsageError(problem)
