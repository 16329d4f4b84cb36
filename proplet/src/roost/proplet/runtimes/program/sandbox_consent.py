"""The owner's consent to run code from the server without a sandbox (PROG-053)."""

from typing import Final

from roost.proplet.errors import ImageRefusedError
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.project_records import Approval, Decisions
from roost.protocol.task.projects import SHORT_DIGITS

NO_SANDBOX_VARIABLE: Final = "ROOST_NO_SANDBOX"
"""The variable that records the consent in the entry of a program that runs scripts.

A setting of its own would block every program after a rollback, because an earlier proplet rejects
a programs file with an unknown setting.
"""


def has_script_consent(entry: ProgramEntry) -> bool:
    """Return whether the owner lets a program run task-supplied scripts without a sandbox."""
    return entry.unconfined or entry.env.get(NO_SANDBOX_VARIABLE) == "1"


def advise_script_consent(name: str, entry: ProgramEntry) -> str | None:
    """Return how the owner consents for a program, or None if it needs no further consent."""
    if not entry.script or has_script_consent(entry):
        return None
    return f"repeat `roost program allow {name}` with --no-sandbox"


def advise_project_consent(digest: str, approval: Approval, decisions: Decisions) -> str | None:
    """Return how the owner consents for an approved project, or None if the owner has."""
    if approval.no_sandbox:
        return None
    if approval is decisions.site_trust:
        return "repeat `roost device trust` with --no-sandbox"
    # An approval of its own would let the version outlast the owner's trust in its signer.
    if any(signer.approval is approval for signer in decisions.signers.values()):
        return "repeat `roost program trust` for its signer with --no-sandbox"
    original = next((key for key, item in decisions.approved.items() if item is approval), digest)
    words = (original[:SHORT_DIGITS], *approval.grant_flags, "--no-sandbox")
    return f"run `roost program approve {' '.join(words)}`"


def missing_consent_error(subject: str, cause: str, advice: str) -> ImageRefusedError:
    """Build the refusal of code from the server that would run without a sandbox.

    Args:
        subject: The project or program.
        cause: Why there is no sandbox, and how to get one.
        advice: How the owner consents.
    """
    # An update over the air does not upgrade the owner's command.
    return ImageRefusedError(
        f"{subject} is code from the server, and has no sandbox: {cause}. To run it without one, "
        f"the device's owner can {advice} (this needs version 0.7.0 or later of the command)"
    )
