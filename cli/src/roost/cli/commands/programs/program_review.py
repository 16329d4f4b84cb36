"""`roost program review|approve|trust|distrust`: the owner's decisions about requests."""

import re
import shlex
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import click
from roost.cli import platform_guards
from roost.cli.commands.programs import program_consent
from roost.cli.device.dataset_terms import describe_offer
from roost.cli.device.decision_note import note_option
from roost.cli.device_options import dir_option, on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, combine_options, no_sandbox_option, with_local_options
from roost.client.errors import RoostError, UsageError
from roost.client.ids import require_id
from roost.proplet.runtimes.program.project_records import (
    NO_PLAN,
    SITE_SIGNER,
    Approval,
    Proposal,
    TrustedSigner,
)
from roost.protocol.task.consent import ConsentState
from roost.protocol.task.projects import SHORT_DIGITS, ProjectState
from roost.site.device import consent_requests, project_approvals, project_decisions, project_terms
from roost.site.device.allowed_programs import describe_missing_sandbox
from roost.site.device.consent_requests import RequestGroup
from roost.site.device.device_status import folder_option
from roost.site.device.project_approvals import WITHDRAWN, DeviceProjects, Version
from roost.site.device.project_decisions import ApprovalOptions, describe_proposal
from roost.site.device.project_review import reveal
from roost.site.device.project_wrappers import SANDBOX_WARNING, parse_wrapper

_proxy_password_option = click.option(
    "--proxy-password",
    is_flag=True,
    help="Reveal the user and password of this device's proxy to a project with network access.",
)
public_seeds_option = click.option(
    "--public-seeds",
    is_flag=True,
    help="Use a simulation's random seeds, to reproduce its results. The server can then compute "
    "every random number, including privacy noise that the script adds.",
)
scope_options = combine_options(
    on_option("proplet", show_default="all on this machine", help="Proplet to decide for."),
    dir_option,
)
_package_options = combine_options(
    click.option(
        "--python",
        metavar="PATH",
        help="Use this existing environment or interpreter, after checking it against the "
        "project's requirements. With `none`, install all packages in a new environment.",
    ),
    click.option(
        "--add-missing",
        is_flag=True,
        help="With --python: install the packages that it lacks, without changing it.",
    ),
    click.option(
        "--index",
        metavar="URL",
        multiple=True,
        help="Install packages from this index. If repeated, the first that has a package wins.",
    ),
)
_wrapper_option = click.option(
    "--wrapper",
    metavar="COMMAND",
    help="Run each task through this command prefix, such as 'srun --gres=gpu:1' for Slurm, or "
    "'apptainer exec --nv IMAGE' or 'podman run IMAGE' for a container. `none` turns that off.",
)
_approval_options = combine_options(
    _wrapper_option, _package_options, no_sandbox_option, note_option
)


@click.command(
    "review",
    cls=SectionedCommand,
    sections={
        "Display": "--full",
        "Dependencies": "--python --add-missing --index --build",
        "Scope": "--on --dir",
    },
)
@click.argument("project", required=False)
@click.option("--full", is_flag=True, help="Show all files instead of the changes.")
@_package_options
@click.option(
    "--build",
    metavar="PACKAGE",
    multiple=True,
    help="Build a wheel of this package from your index, for this and later projects. Its build "
    "code runs as the proplet, outside the sandbox.",
)
@scope_options
@with_local_options
def review(
    call: CommandContext,
    project: str | None,
    proplet: str | None,
    folder: Path | None,
    *,
    full: bool,
    **options: Any,
) -> None:
    """Show a project or a request that awaits your approval.

    The review shows who asks, and for which data. For a project, it adds the permissions, the
    source and dependencies as a diff against the last approved version, and the packages that an
    approval installs. For any other request, it shows what would leave the device.

    PROJECT is a name, a digest or a request's id. It defaults to the newest project, or else to the
    newest request.
    """
    options["build"] = tuple(map(_parse_package_name, options["build"]))
    devices = select_devices(call, proplet, folder)
    versions = project_approvals.find_versions(devices, project)
    pending = [version for version in versions if version.state is ProjectState.PENDING]
    if groups := _find_requests_to_review(devices, project, has_project=bool(pending)):
        program_consent.review(call, groups)
        program_consent.note_waiting(call, "Also awaiting approval", devices, groups)
        return
    if project is None and not pending:
        call.out.result({"project": None}, "nothing awaits approval")
        return
    if not versions:
        raise UsageError(f"unknown project {project!r}; `roost program list` shows all projects")
    version = (pending or versions)[-1]
    lines = list[str]()
    summary = {"project": version.record.name, "digest": f"sha256:{version.digest}"}
    proposals, missing, has_failed = dict[DeviceProjects, Proposal | None](), set[str](), False
    copies = [copy for copy in versions if copy.digest == version.digest]
    for copy in copies:
        if copy.read().manifest.requirements:
            name = copy.device.proplet.name
            call.out.status(f"planning the packages on {name}")
            proposal = project_decisions.plan_packages(copy, ApprovalOptions(**options))
            lines += ["", *describe_proposal(copy, proposal, full=full)]
            missing.update(proposal.missing_wheels if proposal else ())
            has_failed |= bool(proposal and proposal.failure)
            proposals[copy.device] = proposal
    lines[:0] = project_decisions.describe_review(version, full=full)  # With the planned options.
    packages = {d.proplet.name: p.plan.requirements for d, p in proposals.items() if p and p.plan}
    call.out.result({**summary, "review": lines, "packages": packages}, "\n".join(lines))
    for copy in copies:
        project_decisions.mark_shown(copy, proposals.get(copy.device))
    target = _format_target(version, proplet, folder)
    decision = f"Run `roost program approve {target}`, or `roost program remove {target}`."
    if has_failed:
        decision = "Review again with another --index or --python, or send the error to the author."
    call.out.note(f"\n{_format_build_hint(target, missing) if missing else decision}")
    for warning in dict.fromkeys(filter(None, map(_describe_needed_consent, copies))):
        call.out.warn(warning)
    for copy in copies:
        _warn_missing_datasets(call, copy, folder)
        _note_offers(call, copy)
        note_data_policy(call, copy, shows_offers=not copy.is_approved)
    others = [other for other in pending if other.digest != version.digest]
    _note_pending(call, "Also awaiting approval", others)
    program_consent.note_waiting(call, "Also awaiting approval", devices)


def _find_requests_to_review(
    devices: list[DeviceProjects], wanted: str | None, *, has_project: bool
) -> list[RequestGroup]:
    """Return the requests that are named, or else the newest if no project waits."""
    if wanted is not None:
        return consent_requests.find_request_groups(devices, wanted)
    waiting = [] if has_project else consent_requests.list_waiting_groups(devices)
    newest = max(waiting, key=lambda group: group.requests[-1].record.at, default=None)
    return [group for group in waiting if newest and group.ids == newest.ids]


def _note_offers(call: CommandContext, version: Version) -> None:
    """Print the terms that an approval adds to the datasets with own terms."""
    for offer in () if version.is_approved else project_terms.find_offers(version):
        call.out.note(f"An approval lets it read {_format_offer(offer, version)}")


def _format_offer(offer: project_terms.TermsOffer, version: Version) -> str:
    title = f"'{offer.dataset}' on {version.device.proplet.name}, on {offer.title}:"
    return "\n- ".join(map(reveal, (title, *describe_offer(offer, version))))


def _describe_needed_consent(version: Version) -> str | None:
    """Return a warning if approving a version needs --no-sandbox, else None."""
    warning = describe_missing_sandbox(version.device.find_missing_sandbox())
    if warning is None or version.find_inherited_wrapper():
        return None
    return f"{warning}. An approval therefore needs --no-sandbox"


def _parse_package_name(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", text):
        raise UsageError(f"--build must be a package's name without a version, got {text!r}")
    return re.sub(r"[-_.]+", "-", text).lower()


def _format_target(version: Version, proplet: str | None, folder: Path | None) -> str:
    scope = [*(("--on", proplet) if proplet else ()), *(("--dir", str(folder)) if folder else ())]
    return shlex.join([version.digest[:SHORT_DIGITS], *scope])


def _format_build_hint(target: str, packages: Iterable[str]) -> str:
    options = " ".join(f"--build {name}" for name in sorted(packages))
    return (
        "Building runs the package's code from your index outside the sandbox, and Roost cannot "
        "compare it with the author's copy. If you trust the package, run "
        f"`roost program review {target} {options}`, and then approve."
    )


def _note_pending(call: CommandContext, title: str, versions: list[Version]) -> None:
    """List the pending versions. A device cannot know whether an older one is still needed."""
    pending = [version for version in versions if version.state is ProjectState.PENDING]
    if newest := {str(version) for version in pending if not version.is_superseded}:
        call.out.note(f"{title}: {', '.join(sorted(newest))}")
    if older := set(map(str, pending)) - newest:
        call.out.note(f"Superseded (review only if the author asks): {', '.join(sorted(older))}")


def _show_plan(call: CommandContext, version: Version, approval: Approval) -> str:
    """Print the plan that an approval installs, and return its digest or `NO_PLAN` (PROJ-024).

    Raises:
        UsageError: If the proplet cannot plan now, or the plan needs a confirmation.
        click.Abort: If the owner declines it at a terminal.
    """
    if not version.read().manifest.requirements:
        return NO_PLAN
    device, name = version.device, version.device.proplet.name
    proposal = reviewed = version.find_reviewed_plan()
    seen = version.find_seen_packages()
    if reviewed is None or reviewed.request.package_options != approval.package_options:
        call.out.status(f"planning the packages on {name}")
        proposal = device.request_plan(version.digest, approval)
    if proposal is None and version.needs_plan(approval):
        raise UsageError(
            f"cannot approve {version}: {name} cannot show the packages that it would install. "
            f"{project_decisions.describe_no_plan(version)}"
        )
    if not (proposal and proposal.plan):  # The installation reports a failure, also to the author.
        return NO_PLAN
    call.out.note("\n".join(describe_proposal(version, proposal, full=proposal is not reviewed)))
    device.mark_plan_shown(version.digest, proposal.plan.digest)
    is_new = any(package.requirement not in seen for package in proposal.plan.packages)
    if is_new and version.digest in device.decisions().reviewed:
        _confirm_plan(call, version)
    return proposal.plan.digest


def _confirm_plan(call: CommandContext, version: Version) -> None:
    """Ask whether to install packages that the review did not show; fail without a terminal."""
    problem = f"the plan on {version.device.proplet.name} has packages that the review did not show"
    if not sys.stdin.isatty() or call.out.as_json:
        raise UsageError(
            f"cannot approve {version}: {problem}; check them with `roost program review "
            f"{version.digest[:SHORT_DIGITS]}`, which uses these options now, and approve again"
        )
    click.confirm(f"{problem[0].upper()}{problem[1:]}. Approve?", abort=True, err=True)


@click.command(
    "approve",
    cls=SectionedCommand,
    sections={
        "Execution": "--same-data-policy --training-terms --wrapper --ranks --public-seeds "
        "--proxy-password --no-sandbox",
        "Dependencies": "--python --add-missing --index",
        "Scope": "--on --dir",
    },
)
@click.argument("project", required=False)
@click.option(
    "--same-data-policy",
    is_flag=True,
    help="Give this version only the terms of the last approved version, and no other dataset "
    "that has its own terms.",
)
@click.option(
    "--training-terms",
    is_flag=True,
    help="Like --same-data-policy, but also let this version read its other datasets on the terms "
    "that they have for built-in training.",
)
@click.option(
    "--ranks",
    type=click.IntRange(0, 1024),
    help="Run it under torchrun with this many processes, one per GPU. 0 turns that off.",
)
@public_seeds_option
@_proxy_password_option
@_approval_options
@scope_options
@with_local_options
def approve(
    call: CommandContext,
    project: str | None,
    proplet: str | None,
    folder: Path | None,
    **options: Any,
) -> None:
    """Approve a reviewed project or request, with its datasets.

    PROJECT is a digest or a request's id, and defaults to what `roost program review` showed last.
    The options apply to projects. A project retains --python, --add-missing, --index, --ranks and
    --wrapper from its last review or approval.
    """
    devices = select_devices(call, proplet, folder)
    if groups := _find_requests_to_approve(devices, project):
        if any(options.values()):
            raise UsageError(f"{groups[0]} is not a project, so approve it without options")
        program_consent.approve(call, groups)
    else:
        _approve_project(call, devices, project, proplet, folder, options)
    program_consent.note_waiting(call, "Still awaiting your review", devices)


def _approve_project(
    call: CommandContext,
    devices: list[DeviceProjects],
    project: str | None,
    proplet: str | None,
    folder: Path | None,
    options: dict[str, Any],
) -> None:
    """Approve a project with the options of `approve`, and wait for its installation."""
    same_policy = options.pop("same_data_policy")
    versions, ranks = project_approvals.find_reviewed(devices, project), options.pop("ranks")
    takes_training_terms = options.pop("training_terms")
    wants_only_terms = takes_training_terms and ranks is None and not any(options.values())
    versions = _grant_terms_to_covered(call, versions) if wants_only_terms else versions
    no_sandbox = options.pop("no_sandbox")
    approvals, prefix = [], _require_wrapper_support(options.pop("wrapper"))
    for version in versions:
        approval = project_decisions.prepare_approval(
            version, ApprovalOptions(**options), ranks, prefix
        )
        decided = project_decisions.add_sandbox_consent(
            call.out, version.device, approval, is_given=no_sandbox
        )
        # The request for a plan approves nothing, so it carries no consent.
        approvals.append(decided.model_copy(update={"plan": _show_plan(call, version, approval)}))
    for version, approval in zip(versions, approvals, strict=True):
        if same_policy and not takes_training_terms:
            project_terms.copy_data_policy(version)
        else:
            _accept_offers(call, version, only_copies=takes_training_terms)
        _note_missing_wrapper(call, version, approval)
        _note_wrapper(call, approval.wrapper)
        version.device.approve(version.digest, approval)
    failures = []
    for version, approval in zip(versions, approvals, strict=True):
        name = version.device.proplet.name
        call.out.status(f"installing {version} on {name}")
        result = version.device.await_installation(version.digest)
        if result is not None and result.state is ProjectState.FAILED:
            failures.append(f"cannot install {version} on {name}: {result.record.failure}")
            if (proposal := result.record.proposal) and proposal.missing_wheels:
                target = _format_target(version, proplet, folder)
                failures.append(_format_build_hint(target, proposal.missing_wheels))
            continue
        state = ProjectState.INSTALLING if result is None else result.state
        outcome = f"{state} on {name}" if result else f"will be installed when {name} runs"
        if result is None and approval.wrapper:
            outcome += " and is not busy"
        call.out.result(
            {"digest": f"sha256:{version.digest}", "proplet": name, "state": state.value},
            f"{version} is approved, and {outcome}",
        )
        _warn_missing_datasets(call, version, folder)
        note_data_policy(call, version)
    _note_pending(
        call, "Still awaiting your review", project_approvals.find_versions(devices, None)
    )
    if failures:
        raise RoostError("\n".join(failures))


def _find_requests_to_approve(
    devices: list[DeviceProjects], wanted: str | None
) -> list[RequestGroup]:
    """Return the requests that are named, or else those that each device's last review showed.

    Raises:
        UsageError: If the last reviews of the devices showed different things.
    """
    if wanted is not None:
        return consent_requests.find_request_groups(devices, wanted)
    groups = consent_requests.find_reviewed_groups(devices)
    shown = {group.ids for group in groups if group.state is ConsentState.PENDING}
    projects = [
        version
        for version in project_approvals.find_versions(devices, None)
        if version.digest == version.device.find_last_reviewed(None)
        and version.state is ProjectState.PENDING
    ]
    if len(shown) + bool(projects) > 1:
        raise UsageError("several requests were reviewed; specify the one to approve")
    return [] if projects else [group for group in groups if not shown or group.ids in shown]


def _accept_offers(call: CommandContext, version: Version, *, only_copies: bool) -> None:
    """Add a version to the own terms of its datasets, and print the rules that then bind it."""
    offers = [o for o in project_terms.find_offers(version) if o.is_copy or not only_copies]
    project_terms.accept_offers(version, offers)
    for offer in offers:
        call.out.note(f"It may read {_format_offer(offer, version)}")


def _grant_terms_to_covered(call: CommandContext, versions: Iterable[Version]) -> list[Version]:
    """Give the offered terms to the versions that need no approval, and return the others.

    An approval of its own would let a version outlast the owner's trust in its signer.
    """
    others = []
    for version in versions:
        if not project_terms.is_covered_by_another_decision(version):
            others.append(version)
            continue
        _accept_offers(call, version, only_copies=True)
        name = version.device.proplet.name
        call.out.result(
            {"digest": f"sha256:{version.digest}", "proplet": name, "state": version.state.value},
            f"{version} needs no further approval on {name}, so only its terms were updated",
        )
        note_data_policy(call, version)
    return others


@click.command(
    "trust",
    cls=SectionedCommand,
    sections={
        "Permissions": "--dataset --network --proxy-password --gpu --public-seeds --no-sandbox",
        "Execution": "--wrapper",
        "Dependencies": "--python --add-missing --index",
        "Scope": "--on --dir",
    },
)
@click.argument("signer")
@click.option(
    "--dataset",
    "datasets",
    multiple=True,
    metavar="NAME",
    show_default="any",
    help="Dataset that the projects may request.",
)
@click.option("--network", is_flag=True, help="Let the projects request network access.")
@_proxy_password_option
@click.option("--gpu", is_flag=True, help="Let the projects request the GPUs.")
@public_seeds_option
@_approval_options
@scope_options
@with_local_options
def trust(
    call: CommandContext, signer: str, proplet: str | None, folder: Path | None, **options: Any
) -> None:
    """Run the projects of SIGNER without a review.

    SIGNER is a public key file from `roost image keygen`, or `site` for projects that are sent from
    the broker's machine. On a site without a certificate authority, `site` means anyone who may
    submit tasks. A project that requests more than the options grant still needs your approval.
    """
    if options["proxy_password"] and not options["network"]:
        raise UsageError("--proxy-password needs --network")
    is_site = signer == SITE_SIGNER
    name, key = (signer, None) if is_site else project_approvals.read_signer_key(Path(signer))
    devices = select_devices(call, proplet, folder)
    no_sandbox = options.pop("no_sandbox")
    wrapper = parse_wrapper(_require_wrapper_support(options.pop("wrapper")), ())
    trusted = TrustedSigner(
        key=key,
        datasets=tuple(require_id("dataset", name) for name in options.pop("datasets")) or None,
        network=options.pop("network"),
        gpu=options.pop("gpu"),
        approval=ApprovalOptions(**options)
        .apply(Approval())
        .model_copy(update={"wrapper": wrapper}),
    )
    approvals = [
        project_decisions.add_sandbox_consent(
            call.out, device, trusted.approval, is_given=no_sandbox
        )
        for device in devices
    ]
    for device, approval in zip(devices, approvals, strict=True):
        device.set_signer(name, trusted.model_copy(update={"approval": approval}))
    names = ", ".join(device.proplet.name for device in devices)
    call.out.result({"signer": name}, f"projects signed by {name} run without a review on {names}")
    _note_wrapper(call, wrapper)


def _require_wrapper_support(text: str | None) -> str | None:
    if text not in (None, "none") and not platform_guards.is_linux():
        raise UsageError("--wrapper needs Linux; run the project without it on this device")
    return text


def _note_missing_wrapper(call: CommandContext, version: Version, approval: Approval) -> None:
    if version.device.decisions().wrappers and not approval.wrapper:
        call.out.note(f"Tasks run on {version.device.proplet.name} without a wrapper.")


def _note_wrapper(call: CommandContext, wrapper: tuple[str, ...]) -> None:
    if wrapper:
        call.out.note(f"Tasks run through: {shlex.join(wrapper)}\n{SANDBOX_WARNING}")


@click.command("distrust")
@click.argument("signer")
@note_option
@scope_options
@with_local_options
def distrust(call: CommandContext, signer: str, proplet: str | None, folder: Path | None) -> None:
    """Stop trusting SIGNER, and stop the projects that relied on it.

    SIGNER is a public key file, or a name from `roost program list`.
    """
    devices = select_devices(call, proplet, folder)
    trusted = sorted({name for device in devices for name in device.decisions().signers})
    is_file = signer not in trusted and Path(signer).is_file()
    name = project_approvals.read_signer_key(Path(signer))[0] if is_file else signer
    if name not in trusted:
        raise UsageError(f"{signer} is not trusted here; trusted: {', '.join(trusted) or 'none'}")
    for device in devices:
        device.set_signer(name, None)
    call.out.result({"signer": name}, f"{name} is no longer trusted")


def project_rows(call: CommandContext, versions: Iterable[Version]) -> list[dict[str, object]]:
    """Return one table row for each version of a delivered project."""
    return [
        {
            "project": version.record.name,
            "digest": version.digest if call.out.as_json else version.digest[:SHORT_DIGITS],
            "proplet": version.device.proplet.name,
            "state": version.state.value if call.out.as_json else version.status,
            **({"withdrawn": True} if version.status == WITHDRAWN and call.out.as_json else {}),
            "requested_by": version.record.requested_by,
            "message": version.record.failure or _describe_approval(version),
        }
        for version in versions
    ]


def list_projects(call: CommandContext, devices: list[DeviceProjects]) -> None:
    """Print tables of the projects, the other requests and the trusted signers, if any exist."""
    projects = project_rows(call, project_approvals.find_versions(devices, None))
    signers = [
        {"signer": name, "proplet": device.proplet.name, "datasets": signer.datasets or "any"}
        | signer.model_dump(include={"network", "gpu"})
        | {"no_sandbox": signer.approval.no_sandbox}
        for device in devices
        for name, signer in device.decisions().signers.items()
    ]
    for rows in (projects, program_consent.list_rows(call, devices), signers):
        if rows:
            call.out.line()
            call.out.table(list(rows[0]), rows, empty="")


def _describe_approval(version: Version) -> str | None:
    approval = version.approval
    notes = ["uses public seeds"] if approval and approval.public_seeds else []
    if blockers := project_terms.find_blocked_approvals([version]):
        datasets = ", ".join(blocker.dataset for blocker in blockers)
        notes.append(f"blocked by the terms of {datasets}")
    if approval and approval.wrapper:
        notes.append(f"runs through {Path(approval.wrapper[0]).name}")
    if approval and approval.no_sandbox:
        notes.append("may run without a sandbox")
    elif approval and not approval.wrapper and version.record.missing_sandbox:
        notes.append("blocked until the sandbox works, or you pass --no-sandbox")
    return ", ".join(notes) or None


def forbid_project(call: CommandContext, devices: list[DeviceProjects], project: str) -> bool:
    """Reject the versions or requests with a name or a digest; return whether there were any."""
    if groups := consent_requests.find_request_groups(devices, project):
        program_consent.reject(call, groups)
        return True
    versions = project_approvals.find_versions(devices, project)
    for version in versions:
        project_decisions.reject_project(version.device, version.digest)
        name = version.device.proplet.name
        summary = {"digest": f"sha256:{version.digest}", "proplet": name}
        call.out.result(summary, f"{version} may not run on {name}")
    for other in (other for version in versions for other in version.find_other_approved()):
        name = other.device.proplet.name
        call.out.warn(f"{other} stays approved on {name}, and can still run")
    if any(version.device.decisions().site_trust for version in versions):
        call.out.note("New versions still run without a review; see `roost device trust --off`.")
    if any(v.device.decisions().signers.keys() & v.record.signers for v in versions):
        call.out.note("Its signer can still send new versions; see `roost program distrust`.")
    return bool(versions)


def select_devices(
    call: CommandContext, proplet: str | None, folder: Path | None
) -> list[DeviceProjects]:
    """Return the proplets that --on and --dir select, or raise `UsageError`."""
    if devices := project_approvals.find_devices(call.state, proplet, folder):
        return devices
    raise UsageError(
        f"found no proplet{f' {proplet}' if proplet else ''} on this machine. Run this command on "
        "the device, with sudo or --dir if it enrolled with them"
    )


def _warn_missing_datasets(call: CommandContext, version: Version, folder: Path | None) -> None:
    """Point out the requested datasets that a device lacks, with the command that adds each."""
    proplet = version.device.proplet
    is_by_folder = folder is not None and bool(proplet.settings)
    scope = ("--dir", str(proplet.state.parent)) if is_by_folder else ("--on", proplet.name)
    for dataset in project_decisions.find_missing_datasets(version):
        call.out.warn(
            f"{proplet.name} has no dataset '{dataset}', so this project fails when it "
            f"reads it. Add it with `roost data add FOLDER --dataset {dataset} "
            f"{shlex.join(scope)}{call.target_flags}`"
        )


def note_data_policy(call: CommandContext, version: Version, *, shows_offers: bool = False) -> None:
    """Point out the requested datasets that the owner's data policy withholds from a version."""
    option = folder_option(version.device.proplet) + call.target_flags
    for note in project_decisions.describe_data_policy(version, option, shows_offers=shows_offers):
        call.out.note(note)
