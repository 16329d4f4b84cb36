"""Checks for code from the server that has no sandbox: projects and scripts (PROG-055)."""

from collections.abc import Iterable, Iterator

from roost.doctor.finding import PROBLEM, WARNING, Finding, fault_finding
from roost.proplet.runtimes.program.config import ProgramEntry
from roost.proplet.runtimes.program.sandbox import sandbox_unavailable_reason
from roost.proplet.runtimes.program.sandbox_consent import (
    advise_project_consent,
    advise_script_consent,
)
from roost.proplet.runtimes.program.wrapper_commands import starts_engine
from roost.site.device.project_approvals import DeviceProjects


def check_script_consent(entries: Iterable[tuple[str, ProgramEntry]]) -> Iterator[Finding]:
    """Report the programs that run task-supplied scripts, if this machine has no sandbox."""
    for name, entry in entries:
        if entry.script and (cause := sandbox_unavailable_reason()):
            yield _describe(f"program:{name}", cause, advise_script_consent(name, entry))


def check_project_consent(device: DeviceProjects) -> Iterator[Finding]:
    """Report a device's approved projects and trusted signers that have no sandbox."""
    decisions, name = device.decisions(), device.proplet.name
    missing = device.find_missing_sandbox() or sandbox_unavailable_reason()
    for version in device.versions():
        if (approval := decisions.approval_of(version.digest, version.record)) is None:
            continue
        subject = f"project {version} on {name}"
        advice = advise_project_consent(version.digest, approval, decisions)
        if approval.wrapper:  # Only a job can probe its host, but few containers have a sandbox.
            if approval.no_sandbox or starts_engine(approval.wrapper):
                yield _describe_wrapped(subject, advice)
        elif missing:
            # Nobody may need a version that its author has replaced.
            yield _describe(subject, missing, advice, WARNING if version.is_superseded else PROBLEM)
    for signer, trusted in decisions.signers.items():
        if missing and not trusted.approval.wrapper:
            advice = advise_project_consent(signer, trusted.approval, decisions)
            yield _describe(f"code signed by {signer} on {name}", missing, advice, WARNING)


def _describe(subject: str, cause: str, advice: str | None, level: str = PROBLEM) -> Finding:
    """Return the finding for code without a sandbox. With None as `advice`, the owner consented."""
    if advice is None:
        return Finding(subject, WARNING, f"runs without a sandbox, as you allowed: {cause}")
    remedy = f"To run it without a sandbox, {advice}"
    return fault_finding(subject, "cannot be run", remedy, why=cause, level=level)


def _describe_wrapped(subject: str, advice: str | None) -> Finding:
    condition = "unless bubblewrap works inside its wrapper"
    if advice is None:
        return Finding(subject, WARNING, f"runs without a sandbox, as you allowed, {condition}")
    remedy = f"To run it without a sandbox, {advice}"
    return fault_finding(subject, f"cannot be run {condition}", remedy, level=WARNING)
