"""Reviewing, approving and rejecting a delivered project, for commands and for the owner's page."""

import hashlib
import json
import shlex
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from roost.client.demo import MOUNT
from roost.client.errors import UsageError
from roost.client.projects.folder import calls_data_folder
from roost.proplet.adapters.data.mounts import find_mounts
from roost.proplet.runtimes.program.project_records import NO_PLAN, Approval, Proposal
from roost.proplet.runtimes.project.environments import PYTHON
from roost.protocol.task.projects import SHORT_DIGITS, ProjectState
from roost.site.device.allowed_programs import (
    describe_missing_sandbox,
    require_consent_if_unsandboxed,
)
from roost.site.device.consent_terms import remove_reader
from roost.site.device.decision_history import noting
from roost.site.device.project_approvals import DeviceProjects, Version
from roost.site.device.project_ranks import choose_runner
from roost.site.device.project_review import (
    describe_changes,
    describe_plan,
    describe_requests,
    reveal,
)
from roost.site.device.project_terms import (
    TermsOffer,
    accept_offers,
    digest_offers,
    find_blockers,
    find_budgeted_datasets,
    find_offers,
    find_restricted_datasets,
)
from roost.site.device.project_wrappers import SANDBOX_WARNING, parse_wrapper
from roost.site.device.proplet_requests import is_running
from roost.site.device.start_advice import describe_start
from roost.site.reporting import Reporter
from roost.wire.notes import Note, NoteLike


@dataclass(frozen=True)
class ApprovalOptions:
    """The owner's changes to a project's earlier approval. See `Approval` for the fields."""

    python: str | None = None
    index: tuple[str, ...] = ()
    add_missing: bool = False
    proxy_password: bool = False
    public_seeds: bool = False
    build: tuple[str, ...] = ()

    def apply(self, earlier: Approval) -> Approval:
        """Return a new approval. Raise `UsageError` if an option is invalid."""
        python, add_missing, index = self.python, self.add_missing, self.index
        if python is None:
            python, add_missing = earlier.python, add_missing or earlier.add_missing
        elif python == "none":
            python = None
        elif found := shutil.which(str(Path(python, PYTHON))) or shutil.which(python):
            python = str(Path(found).absolute())
        else:
            raise UsageError(f"--python {python} is neither an environment nor an interpreter")
        if add_missing and python is None:
            raise UsageError("--add-missing needs --python, the environment to add packages to")
        if any("@" in url or not url.startswith(("http://", "https://", "file:")) for url in index):
            raise UsageError(
                "--index must be a URL without a password; for one with a password, set the "
                "proplet's ROOST_PACKAGE_INDEX"
            )
        return Approval(
            at=time.time(),
            python=python,
            add_missing=add_missing,
            index=index[-1] if index else earlier.index,
            extra_indexes=index[:-1] if index else earlier.extra_indexes,
            proxy_password=self.proxy_password,
            public_seeds=self.public_seeds,
            build=self.build,
        )


@dataclass(frozen=True)
class Review:
    """The text and plan that the owner is shown before deciding about a version.

    Attributes:
        version: The version.
        lines: The request, the diff and the packages, with invisible characters revealed.
        plan: The digest of the plan that `lines` show, or `NO_PLAN`.
        baseline: The project's last approved version, or None.
        inherited: A digest of the baseline, and of the options that an approval inherits.
        problem: Why the version cannot be approved as it is shown, or None.
        warnings: The ways in which the version can escape the sandbox.
        needs_consent: Whether the version may get no sandbox, so that it runs only with
            `no_sandbox`.
        lacks_consent: Whether it needs that consent, and is approved without it.
        offers: The terms that an approval adds to the datasets with own terms.
    """

    version: Version
    lines: tuple[str, ...]
    plan: str
    baseline: Version | None
    inherited: str
    problem: str | None
    warnings: tuple[NoteLike, ...]
    needs_consent: bool
    lacks_consent: bool
    offers: tuple[TermsOffer, ...]

    @property
    def terms(self) -> str:
        """The digest of `offers`, with which the owner accepts them."""
        return digest_offers(self.offers)


def review_project(version: Version, *, full: bool = False) -> Review:
    """Review a version with its earlier options, and record that the owner is shown its plan.

    It does not change which version `roost program approve` approves without an argument.

    Args:
        version: The version. If it has dependencies, the call waits while the proplet plans them.
        full: Whether to show all files, instead of the changes since the last approved version.
    """
    baseline, inherited, problem = version.find_last_approved(), "", None
    warning: NoteLike | None = describe_missing_sandbox(version.device.find_missing_sandbox())
    try:
        approval = prepare_approval(version, ApprovalOptions())
    except UsageError as error:
        command = f"roost program approve {version.digest[:SHORT_DIGITS]}"
        problem = f"{error}. To do that, run `{command}` with the option in a terminal"
    else:
        inherited = _digest_inherited(version, baseline, approval)
        warning = SANDBOX_WARNING if approval.wrapper else warning
    lines, proposal = list(describe_review(version, full=full)), None
    if has_packages := bool(version.read().manifest.requirements):
        proposal = plan_packages(version, ApprovalOptions())
        lines += ["", *describe_proposal(version, proposal, full=full)]
        problem = problem if proposal and proposal.plan else lines[-1].removeprefix("=== ")
    plan = proposal.plan.digest if proposal and proposal.plan else NO_PLAN
    if plan != NO_PLAN or not has_packages:
        version.device.mark_plan_shown(version.digest, plan)
    current = version.approval
    return Review(
        version,
        tuple(lines),
        plan,
        baseline,
        inherited,
        problem,
        (warning,) if warning else (),
        needs_consent=warning is not None,
        lacks_consent=bool(warning and current and not current.no_sandbox),
        offers=find_offers(version),
    )


def approve_reviewed(
    device: DeviceProjects,
    digest: str,
    plan: str,
    inherited: str,
    terms: str,
    *,
    note: str | None = None,
    no_sandbox: bool = False,
) -> Version:
    """Approve exactly what a `Review` showed, without waiting for the installation.

    The version also gets the review's `terms`. Repeating the call changes nothing.

    Raises:
        UsageError: If the owner was not shown that, or the approval needs another choice.
    """
    version = _get_version(device, digest)
    if version.digest not in device.decisions().shown_plans:
        raise UsageError(f"cannot approve {version}: review it first")
    if _is_approved_as_shown(version, plan, no_sandbox=no_sandbox):
        return version
    proposal = version.find_reviewed_plan()
    shown = proposal.plan if proposal else version.record.plan
    if not version.read().manifest.requirements:
        expected = NO_PLAN
    elif shown and device.decisions().shown_plans.get(version.digest) == shown.digest:
        expected = shown.digest
    else:
        expected = None
    if plan != expected:
        raise UsageError(
            f"cannot approve {version}: its packages are not those that the review showed; start "
            f"{device.proplet.name} if it is stopped, and review the project again"
        )
    approval = prepare_approval(version, ApprovalOptions())
    if inherited != _digest_inherited(version, version.find_last_approved(), approval):
        raise UsageError(
            f"cannot approve {version}: its options or the project's last approved version have "
            "changed since the review; review the project again"
        )
    approval = add_sandbox_consent(None, device, approval, is_given=no_sandbox)
    with noting(note):
        grant_reviewed_terms(device, digest, terms)
        device.approve(version.digest, approval.model_copy(update={"plan": plan}))
    return _get_version(device, digest)


def _is_approved_as_shown(version: Version, plan: str, *, no_sandbox: bool) -> bool:
    """Return whether a form was submitted before, so that no further approval is needed."""
    own = version.device.decisions().approved.get(version.digest)
    if own is None or not version.is_approved or (own.plan, own.no_sandbox) != (plan, no_sandbox):
        return False
    is_missing_sandbox = bool(describe_missing_sandbox(version.device.find_missing_sandbox()))
    lacks_consent = not no_sandbox and is_missing_sandbox
    return not (lacks_consent or any(blocker.is_offered for blocker in find_blockers(version)))


def grant_reviewed_terms(
    device: DeviceProjects, digest: str, terms: str, *, note: str | None = None
) -> Version:
    """Give a version exactly the terms that a `Review` offered, or raise `UsageError`."""
    version = _get_version(device, digest)
    offers = find_offers(version)
    if offers and terms != digest_offers(offers):
        raise UsageError(
            f"the terms for {version} have changed since the review; review the project again"
        )
    with noting(note):
        accept_offers(version, offers)
    return version


def reject_project(device: DeviceProjects, digest: str, *, note: str | None = None) -> Version:
    """Reject a waiting version, or withdraw an approved one and so stop its processes."""
    digest = _get_version(device, digest).digest
    with noting(note):
        device.reject(digest)
        with suppress(UsageError):  # Invalid terms must not prevent a withdrawal.
            remove_reader(device.proplet, f"sha256:{digest}")
    return _get_version(device, digest)


def prepare_approval(
    version: Version, options: ApprovalOptions, ranks: int | None = None, wrapper: str | None = None
) -> Approval:
    """Return a version's approval without a plan. With None, it retains its ranks and wrapper.

    Raises:
        UsageError: If an option is invalid, or the owner must choose a wrapper.
    """
    earlier = version.find_last_options()
    approval, runner = options.apply(earlier), choose_runner(version, ranks, earlier.runner)
    prefix = parse_wrapper(wrapper, _inherit_wrapper(version) if wrapper is None else ())
    return approval.model_copy(update={"runner": runner, "wrapper": prefix})


def add_sandbox_consent(
    out: Reporter | None, device: DeviceProjects, approval: Approval, *, is_given: bool
) -> Approval:
    """Return an approval with the owner's answer on running without a sandbox (PROG-054).

    Raises:
        UsageError: If the device has no sandbox, and the owner did not consent.
    """
    if not approval.wrapper:  # Only a wrapper's job can find out whether its host has a sandbox.
        cause = device.find_missing_sandbox()
        require_consent_if_unsandboxed(out, cause, is_given=is_given)
        if out is not None and is_given and describe_missing_sandbox(cause) is None:
            out.note("The sandbox is still used. --no-sandbox applies only if the sandbox is lost.")
    return approval.model_copy(update={"no_sandbox": is_given})


def plan_packages(version: Version, options: ApprovalOptions) -> Proposal | None:
    """Return a version's installed packages, or the plan that an approval would follow.

    Returns:
        None if the proplet is stopped or busy.
    """
    request = options.apply(version.find_last_options())
    if version.state is ProjectState.READY and options == ApprovalOptions():
        request = version.record.attempted or request
        if version.record.plan and version.digest not in version.device.decisions().plan_requests:
            return Proposal(request=request, plan=version.record.plan)
    return version.device.request_plan(version.digest, request)


def mark_shown(version: Version, proposal: Proposal | None) -> None:
    """Record that the owner was shown a version, and the plan of its packages if it has one."""
    version.device.mark_reviewed(version.digest)
    if proposal and proposal.plan:
        version.device.mark_plan_shown(version.digest, proposal.plan.digest)


def describe_review(version: Version, *, full: bool) -> Iterator[str]:
    """Yield a version's request, and its files: all of them, or a diff against the last one."""
    approved = None if full else version.find_last_approved()
    record, bundle, before = version.record, version.read(), approved.read() if approved else None
    signers = ", ".join(record.signers) if record.signatures else ""
    requester = record.requested_by or "unknown (sent without a personal credential)"
    yield reveal(f"Project {version} ({version.status})")
    yield f"  Digest:       sha256:{version.digest}"
    yield reveal(f"  Requested by: {requester}")
    yield f"  Signed by:    {signers or 'no known signer'}"
    yield from describe_requests(bundle.manifest, before.manifest if before else None)
    if (decisions := version.device.decisions()).wrappers:
        approval = decisions.approval_of(version.digest, record)
        wrapper = approval.wrapper if approval else version.find_inherited_wrapper()
        text = "not chosen; approve with --wrapper" if wrapper is None else shlex.join(wrapper)
        yield f"  Wrapper:      {text or 'none, so it runs on the device itself'}"
    yield from map(reveal, _describe_options(version.find_last_options()))
    yield f"  Compared to:  {f'approved version {approved}' if approved else 'nothing'}"
    yield from describe_changes(bundle, before)


def _describe_options(options: Approval) -> Iterator[str]:
    """Yield the options that an approval inherits, unless they are the defaults."""
    if options.python:
        added = ", with missing packages added" if options.add_missing else ""
        yield f"  Runs with:    {options.python}{added}"
    if indexes := [*options.extra_indexes, *filter(None, [options.index])]:
        yield f"  Index:        {', '.join(indexes)}"
    if options.runner:
        yield f"  Launcher:     python {shlex.join(options.runner)}"


def describe_proposal(version: Version, proposal: Proposal | None, *, full: bool) -> Iterator[str]:
    """Yield the packages that an approval installs, or the reason why they are unknown."""
    name, last = version.device.proplet.name, None if full else version.find_last_approved()
    if proposal and proposal.plan:
        yield from describe_plan(name, proposal.plan, last.record.plan if last else None)
    else:
        reason = proposal.failure if proposal else describe_no_plan(version)
        yield reveal(f"=== cannot plan the packages on {name}: {reason}")


def describe_no_plan(version: Version) -> str:
    """Return why a version's proplet made no plan of its packages, and what the owner can do."""
    proplet = version.device.proplet
    with suppress(OSError):
        if not is_running(proplet):
            return (
                f"Roost is stopped there. {describe_start(proplet)}, and review the project again"
            )
    return "Roost is busy there, or does not respond. Review the project again in a few minutes"


def describe_data_policy(
    version: Version, option: str, *, shows_offers: bool = False
) -> Iterator[NoteLike]:
    """Yield notes on the terms that apply to a version.

    Args:
        version: The version.
        option: The option that selects its device in a command.
        shows_offers: Whether the owner is also shown the terms that an approval adds.
    """
    if version.record.network:
        for dataset in find_restricted_datasets(version):
            yield Note.warning(
                f"with network access, this version can send '{dataset}' anywhere, "
                "whatever limits the data policy sets"
            )
    for blocker in find_blockers(version):
        if not (shows_offers and blocker.is_offered):
            yield Note.warning(blocker.describe(option))
    for dataset in find_budgeted_datasets(version):
        yield (
            f"'{dataset}' has a privacy budget, so this project can run only if it trains with "
            "differential privacy"
        )


def describe_bypass(version: Version) -> str | None:
    """Return how a version can send data past a dataset's terms even on a device with a sandbox."""
    if version.record.network:
        return "it has network access"
    approval = version.approval
    is_unsandboxed = approval and approval.wrapper and approval.no_sandbox
    return "its wrapper may run it without a sandbox" if is_unsandboxed else None


def find_missing_datasets(version: Version) -> list[str]:
    """Return the datasets that a version requests and its device lacks."""
    try:
        missing = set(version.record.datasets) - find_mounts(version.device.proplet.data).keys()
    except OSError:  # The proplet's user may be able to read a folder that this user cannot.
        return []
    if MOUNT in missing and not calls_data_folder(version.read().files):
        missing.remove(MOUNT)  # Every training request names it by default.
    return sorted(missing)


def _digest_inherited(version: Version, baseline: Version | None, approval: Approval) -> str:
    options = approval.model_dump(mode="json", exclude={"at"})
    text = json.dumps([version.digest, baseline and baseline.digest, options], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()


def _inherit_wrapper(version: Version) -> tuple[str, ...]:
    """Return a project's earlier wrapper. Raise `UsageError` if the owner must choose one."""
    if (wrapper := version.find_inherited_wrapper()) is None:
        known = ", ".join(repr(shlex.join(other)) for other in version.device.decisions().wrappers)
        raise UsageError(
            f"cannot approve {version}: you have approved no project of this name on "
            f"{version.device.proplet.name}, where others run through {known}; specify --wrapper "
            "COMMAND, or --wrapper none"
        )
    return wrapper


def _get_version(device: DeviceProjects, digest: str) -> Version:
    for version in device.versions():
        if version.digest == digest.removeprefix("sha256:"):
            return version
    raise UsageError(
        f"{device.proplet.name} has no project with the digest {digest!r:.80}; `roost program "
        "list` shows all projects"
    )
