"""A device owner's decisions about delivered projects. The proplet acts on them (PROJ-010 ff.)."""

import hashlib
import math
import re
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.client.errors import UsageError
from roost.images.signature import InvalidKeyError, load_keys
from roost.projects.bundle import Bundle, read_bundle
from roost.projects.errors import ProjectError
from roost.proplet.runtimes.consent.store import read_records
from roost.proplet.runtimes.program.project_records import (
    Approval,
    Decisions,
    Extension,
    ProjectRecord,
    Proposal,
    TrustedSigner,
)
from roost.proplet.runtimes.program.project_store import MAX_PENDING, ProjectStore
from roost.protocol.task.projects import SHORT_DIGITS, ProjectState, format_project
from roost.site.device.decision_history import Setting, Settings, read_history, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.local_proplets import LocalProplet, find_local_proplets
from roost.site.device.machine_report import require_usable_folder
from roost.site.state_dir import StateDir, lock_holder_pid

WITHDRAWN: Final = "withdrawn"
MAX_DECISIONS: Final = 1000
_PLAN_TIMEOUT_S: Final = 300
_RESPONSE_TIMEOUT_S: Final = 30
_POLL_S: Final = 0.1
_RESTART_S: Final = 3.0
"""How long an idle proplet may be without its lock while it wakes up."""
_DIGEST: Final = re.compile(rf"(?:sha256:|program:)?([0-9a-f]{{{SHORT_DIGITS},64}})")


@dataclass(frozen=True)
class Version:
    """A version of a project on one proplet."""

    device: "DeviceProjects"
    digest: str
    record: ProjectRecord
    state: ProjectState

    def __str__(self) -> str:
        """Return the name and the abbreviated digest."""
        return format_project(self.record.name, self.digest)

    @property
    def status(self) -> str:
        """The state for the owner, which is `WITHDRAWN` if a rejected version could once run."""
        is_withdrawn = self.state is ProjectState.REJECTED and (
            self.record.attempted is not None or self.digest in self.device.find_once_allowed()
        )
        return WITHDRAWN if is_withdrawn else self.state.value

    @property
    def is_approved(self) -> bool:
        """Whether it is approved, and its installation has not failed."""
        return self.state in (ProjectState.INSTALLING, ProjectState.READY)

    @property
    def approval(self) -> Approval | None:
        """The approval under which it may run, which may be a signer's, or None."""
        return self.device.decisions().approval_of(self.digest, self.record)

    def read(self) -> Bundle:
        """Read the bundle into memory, verifying its digest."""
        with as_usage_error():
            return read_bundle(self.device.store.bundle_file(self.digest), self.digest)

    def find_last_approved(self) -> "Version | None":
        """Return the project's other version that the owner approved last, if it is stored."""
        others = {
            other.digest: other
            for other in self.device.versions()
            if other.record.name == self.record.name and other.digest != self.digest
        }
        approved = reversed(self.device.decisions().approved)
        return next((others[digest] for digest in approved if digest in others), None)

    def find_other_approved(self) -> list["Version"]:
        """Return the project's other versions that may run."""
        same_name = (v for v in self.device.versions() if v.record.name == self.record.name)
        return [other for other in same_name if other.is_approved and other.digest != self.digest]

    @property
    def is_superseded(self) -> bool:
        """Whether its requester has since sent another version, which the owner did not reject."""
        records = {version.digest: version.record for version in self.device.versions()}
        return self.device.decisions().is_superseded(self.digest, records)

    def find_reviewed_plan(self) -> Proposal | None:
        """Return the last plan, or None if the owner was not shown it or an approval followed."""
        decisions, proposal = self.device.decisions(), self.record.proposal
        if not (proposal and proposal.plan):
            return None
        if decisions.shown_plans.get(self.digest) != proposal.plan.digest:
            return None
        approval = decisions.approved.get(self.digest)
        is_approved = approval and approval.at >= proposal.request.at
        return None if is_approved else proposal

    def find_seen_packages(self) -> set[str]:
        """Return the requirements that the owner was shown, or has installed for this project."""
        decisions, proposal = self.device.decisions(), self.record.proposal
        plans = [v.record.plan for v in self.device.versions() if v.record.name == self.record.name]
        shown = decisions.shown_plans.get(self.digest)
        if proposal and proposal.plan and proposal.plan.digest == shown:
            plans.append(proposal.plan)
        return {line for plan in plans if plan for line in plan.requirements}

    def needs_plan(self, approval: Approval) -> bool:
        """Return whether an approval may install other packages than the last one did."""
        if approval.python and not approval.add_missing:
            return False
        last = self if self.record.entry else self.find_last_approved()
        if last is None or not (last.record.plan and last.record.attempted):
            return True
        own, earlier = self.read().manifest, last.read().manifest
        is_same = (own.requirements, own.pins) == (earlier.requirements, earlier.pins)
        return not is_same or last.record.attempted.package_options != approval.package_options

    def find_last_options(self) -> Approval:
        """Return the project's last approval, with the package options of any later review."""
        decisions, last = self.device.decisions(), self.find_last_approved()
        own = decisions.approved.get(self.digest)
        earlier = own or (decisions.approved[last.digest] if last else Approval())
        request = decisions.plan_requests.get(self.digest)
        if request is None or (own and own.at >= request.at):
            return earlier
        return earlier.model_copy(update=request.package_options)

    def find_inherited_wrapper(self) -> tuple[str, ...] | None:
        """Return the wrapper that an approval retains, or None if the owner must choose one.

        The author chooses the project's name, so a new name must not drop a wrapper unnoticed.
        """
        decisions = self.device.decisions()
        is_new = self.digest not in decisions.approved and self.find_last_approved() is None
        return None if is_new and decisions.wrappers else self.find_last_options().wrapper


class DeviceProjects:
    """The projects of one proplet on this machine. Methods raise `UsageError` on file errors."""

    def __init__(self, proplet: LocalProplet) -> None:
        """Open a proplet's projects."""
        self.proplet, self.store = proplet, ProjectStore(proplet.state)

    def decisions(self) -> Decisions:
        """Return the owner's decisions."""
        with as_usage_error():
            return self.store.decisions()

    def versions(self) -> list[Version]:
        """Return the stored versions, oldest first."""
        with as_usage_error():
            decisions, records = self.store.decisions(), self.store.records()
        return [
            Version(self, d, record, decisions.state_of(d, record)) for d, record in records.items()
        ]

    def find_missing_sandbox(self) -> str | None:
        """Return why the proplet found no sandbox; None if it has one, or has no project yet."""
        with suppress(ProjectError):
            causes = (record.missing_sandbox for record in self.store.records().values())
            return next(filter(None, causes), None)
        return None

    def find_once_allowed(self) -> set[str]:
        """Return the digests that the history shows as approved or withdrawn, if it is readable."""
        with suppress(UsageError):
            entries = read_history(self.store.decisions_file)
            return {entry.key for entry in entries if entry.action in ("approved", WITHDRAWN)}
        return set()

    def describe(self, decisions: Decisions, before: Decisions | None = None) -> Settings:
        """Return decisions as settings for the history; `before` is what they replace, if known."""
        records = {}
        with suppress(ProjectError):  # A damaged file must not prevent a withdrawal.
            records = self.store.records()
        allowed = self.find_once_allowed() | {
            digest
            for digest, record in records.items()
            if record.attempted or (before and before.approval_of(digest, record))
        }

        def describe(digest: str, action: str, values: dict[str, object], at: float = 0) -> Setting:
            record = records.get(digest, ProjectRecord(name="(no longer stored)"))
            asked = {"requested_by", "datasets", "network", "gpu"}
            context = record.model_dump(mode="json", include=asked, exclude_defaults=True)
            return Setting(
                "project", action, record.name, values, f"sha256:{digest}", at or None, context
            )

        settings = {}
        for digest, approval in decisions.approved.items():
            options = approval.model_dump(mode="json", exclude={"at"}, exclude_defaults=True)
            settings[digest] = describe(digest, "approved", options, approval.at)
        for digest in decisions.rejected:
            action = WITHDRAWN if digest in allowed else "rejected"
            settings[digest] = describe(digest, action, {"may_run": False})
        for digest, extension in decisions.extensions.items():
            values: dict[str, object] = {"datasets": extension.datasets}
            settings[f"extension {digest}"] = replace(
                describe(digest, "set", values), kind="extension"
            )
        for name, signer in decisions.signers.items():
            grants = signer.model_dump(
                mode="json", exclude={"key": True, "approval": {"at"}}, exclude_defaults=True
            )
            settings[f"signer {name}"] = Setting(
                "signer", "trusted", name, grants, at=signer.approval.at or None
            )
        return settings

    def find_last_reviewed(self, name: str | None) -> str | None:
        """Return the digest reviewed last. With a name, skip other projects and requests."""
        others = {v.digest for v in self.versions() if name not in (None, v.record.name)}
        with as_usage_error():
            others.update(read_records(self.proplet.state) if name else ())
        return next((d for d in reversed(self.decisions().reviewed) if d not in others), None)

    def mark_reviewed(self, digest: str) -> None:
        """Record that the owner was shown a version."""
        self._change(lambda old: {"reviewed": _append(old.reviewed, digest)})

    def mark_plan_shown(self, digest: str, plan: str) -> None:
        """Record the digest of the plan that the owner was shown for a version."""

        def add(old: Decisions) -> dict[str, object]:
            plans = {**old.shown_plans, digest: plan}
            return {"shown_plans": {key: plans[key] for key in _append(plans, digest)}}

        self._change(add)

    def approve(self, digest: str, approval: Approval) -> None:
        """Let the proplet install and run a version."""

        def add(old: Decisions) -> dict[str, object]:
            approvals = {**old.approved, digest: approval}
            return {
                "approved": {key: approvals[key] for key in _append(old.approved, digest)},
                "rejected": tuple(key for key in old.rejected if key != digest),
                "withdrawn": tuple(key for key in old.withdrawn if key != digest),
            }

        self._change(add)

    def extend(self, version: Version, datasets: Collection[str]) -> tuple[str, ...]:
        """Let an approved version's code read more datasets, and return all that it may read."""
        earlier = self.decisions().extensions.get(version.digest)
        allowed = {*version.record.datasets, *(earlier.datasets if earlier else ()), *datasets}
        extension = Extension(code=version.read().code_digest, datasets=tuple(sorted(allowed)))

        def add(old: Decisions) -> dict[str, object]:
            current = {key: item for key, item in old.extensions.items() if key in old.approved}
            return {"extensions": {**current, version.digest: extension}}

        self._change(add)
        return extension.datasets

    def reject(self, digest: str) -> None:
        """Reject a version, or withdraw its approval."""
        could_run = False
        with suppress(UsageError):  # A damaged file must not prevent a withdrawal.
            could_run = any(v.digest == digest and v.approval for v in self.versions())
        self._change(
            lambda old: {
                "approved": {key: value for key, value in old.approved.items() if key != digest},
                "extensions": {key: item for key, item in old.extensions.items() if key != digest},
                "rejected": _append(old.rejected, digest),
                "withdrawn": _append(old.withdrawn, digest) if could_run else old.withdrawn,
            }
        )

    def set_signer(self, name: str, signer: TrustedSigner | None) -> None:
        """Trust a signer, or with None withdraw the trust."""
        self._change(
            lambda old: {
                "signers": {
                    key: value for key, value in {**old.signers, name: signer}.items() if value
                }
            }
        )

    def request_plan(self, digest: str, request: Approval) -> Proposal | None:
        """Have the proplet plan a version's packages; return None if it is stopped or busy.

        The proplet does that because it has the index's password and the proxy settings.
        """

        def add(old: Decisions) -> dict[str, object]:
            requests = {**old.plan_requests, digest: request}
            latest = _append(requests, digest)[-MAX_PENDING:]
            return {"plan_requests": {key: requests[key] for key in latest}}

        def is_planned(version: Version) -> bool:
            proposal = version.record.proposal
            return proposal is not None and proposal.request == request

        self._change(add)
        version = self.await_version(digest, is_planned, _PLAN_TIMEOUT_S)
        return version.record.proposal if version else None

    def await_installation(self, digest: str) -> Version | None:
        """Return a version after its installation, or None if the proplet is not running.

        Also return None if it does not confirm a wrapper, as one from before 0.5.0 never does.
        """
        wrapper = self.decisions().approved.get(digest, Approval()).wrapper
        if wrapper and not self.await_version(
            digest, lambda v: v.record.wrapper == wrapper, _RESPONSE_TIMEOUT_S
        ):
            return None
        return self.await_version(digest, lambda v: v.state is not ProjectState.INSTALLING)

    def await_version(
        self, digest: str, is_done: Callable[[Version], bool], timeout_s: float = math.inf
    ) -> Version | None:
        """Return a version once it meets a condition, or None if the proplet does not get to it."""
        started_at = running_at = time.monotonic()
        while time.monotonic() < min(running_at + _RESTART_S, started_at + timeout_s):
            version = next((item for item in self.versions() if item.digest == digest), None)
            if version is None or is_done(version):
                return version
            if lock_holder_pid(self.proplet.state) is not None:
                running_at = time.monotonic()
            with as_usage_error():  # Wake a proplet that became idle just as the owner decided.
                self.store.decisions_file.touch()
            time.sleep(_POLL_S)
        return None

    def _change(self, changes: Callable[[Decisions], dict[str, object]]) -> None:
        require_usable_folder(self.store.decisions_file)
        with lock_for_edit(self.store.decisions_file) as file, as_usage_error():
            old = self.store.decisions()
            new = old.model_copy(update=changes(old))
            record_change(file, self.describe(old), self.describe(new, old))
            write_atomic(file, new.encode(), mode=0o644)


def find_devices(state: StateDir, name: str | None, folder: Path | None) -> list[DeviceProjects]:
    """Return this machine's proplets: all, the one with a name, or the one enrolled in a folder."""
    return [
        DeviceProjects(proplet)
        for proplet in find_local_proplets(state, folder)
        if name in (None, proplet.name)
        and (folder is None or folder.resolve().is_relative_to(proplet.state.resolve().parent))
    ]


def parse_digest(text: str | None) -> str | None:
    """Return the digits of a whole or abbreviated digest, or None if the text is not one."""
    match = _DIGEST.fullmatch(text or "")
    return match[1] if match else None


def find_versions(devices: Sequence[DeviceProjects], wanted: str | None) -> list[Version]:
    """Return the stored versions with a project's name or a digest; for None, all.

    Raises:
        UsageError: If an abbreviated digest is ambiguous, counting versions reviewed earlier.
    """
    versions = [version for device in devices for version in device.versions()]
    if (prefix := parse_digest(wanted)) is None:
        return [version for version in versions if wanted in (None, version.record.name)]
    decisions = [device.decisions() for device in devices]
    reviewed = (digest for each in decisions for digest in (*each.reviewed, *each.shown_plans))
    digests = {d for d in (*reviewed, *(v.digest for v in versions)) if d.startswith(prefix)}
    if len(digests) > 1:
        raise UsageError(f"{wanted} is ambiguous; specify one of {', '.join(sorted(digests))}")
    return [version for version in versions if version.digest in digests]


def find_reviewed(devices: Sequence[DeviceProjects], wanted: str | None) -> list[Version]:
    """Return the version to approve on each proplet: the given digest, or the one reviewed last.

    Raises:
        UsageError: If there is none. A version that arrived after the review is never chosen.
    """
    versions = find_versions(devices, wanted)
    if parse_digest(wanted) is None:
        versions = [v for v in versions if v.digest == v.device.find_last_reviewed(wanted)]
        versions = [v for v in versions if v.state is not ProjectState.REJECTED]
    if not versions:
        raise UsageError(
            f"found no {'such' if wanted else 'reviewed'} project to approve; run `roost program "
            "review` first, or specify a digest from `roost program list`"
        )
    if len({version.digest for version in versions}) > 1:
        names = ", ".join(sorted(set(map(str, versions))))
        raise UsageError(f"several versions were reviewed ({names}); specify the digest to approve")
    return versions


def find_approved(devices: Sequence[DeviceProjects], wanted: str) -> list[Version]:
    """Return each proplet's last approved version with a name or digest.

    Raises:
        UsageError: If no proplet has one.
    """
    found = []
    for device in devices:
        versions = {version.digest: version for version in find_versions([device], wanted)}
        found += [versions[key] for key in device.decisions().approved if key in versions][-1:]
    if not found:
        raise UsageError(
            f"you have not approved {wanted!r}; see `roost program list`, or `roost program review`"
        )
    return found


def read_signer_key(file: Path) -> tuple[str, str]:
    """Return the fingerprint and PEM text of a public key. Raise `UsageError` if it is invalid."""
    from cryptography.hazmat.primitives import serialization  # noqa: PLC0415 - 20 MB

    with as_usage_error():
        (trusted,) = load_keys([file])
    pem = trusted.key.public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return hashlib.sha256(pem).hexdigest()[:32], pem.decode()


def _append(digests: Collection[str], digest: str) -> tuple[str, ...]:
    return (*(other for other in digests if other != digest), digest)[-MAX_DECISIONS:]


@contextmanager
def as_usage_error() -> Iterator[None]:
    """Raise the errors of the proplet's files and keys in a block as `UsageError`."""
    try:
        yield
    except (ProjectError, InvalidKeyError, OSError) as error:
        raise UsageError(str(error)) from error
