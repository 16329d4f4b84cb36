"""The stored state of projects: what a device has received, and what its owner has decided."""

import json
from collections.abc import Mapping
from itertools import takewhile
from typing import Final

from pydantic import BaseModel, ConfigDict, Field, model_validator
from roost.proplet.runtimes.program.config import ProjectEntry
from roost.proplet.runtimes.program.package_plans import PackagePlan
from roost.protocol.task.projects import Digest, ProjectState

SITE_SIGNER: Final = "site"
"""The name of the signer that stands for the site's keys. Other signers are key fingerprints."""
NO_PLAN: Final = "none"
"""The plan of an approval whose owner was shown none, so that it covers no new packages."""
_WITH_WRAPPERS: Final = "with_wrappers"


class _Stored(BaseModel):
    model_config = ConfigDict(frozen=True)


class Approval(_Stored):
    """The owner's consent to run a project, and the source of its dependencies.

    Attributes:
        proxy_password: Whether a project with network access gets the proxy's credentials.
        public_seeds: Whether the project may use random seeds that the server can compute.
        no_sandbox: Whether the project may run where the sandbox does not work.
        at: The Unix time of the decision. A new decision repeats a failed installation.
        python: The interpreter of an existing environment, or None for a new one.
        add_missing: Whether to install what that environment lacks, without changing it.
        index: The URL of the package index, or None for the proplet's.
        extra_indexes: The URLs of the indexes that take precedence over it.
        runner: Python's arguments before the script, which replace the project's launcher.
        wrapper: The command prefix through which the project runs, such as `srun`.
        build: The packages whose build code may run. Only the request of a review has any.
        plan: The digest of the plan that the owner was shown, or `NO_PLAN`. None accepts the first
            plan, as for a trusted signer or in an approval from before 0.5.0.
    """

    proxy_password: bool = False
    public_seeds: bool = False
    no_sandbox: bool = False
    at: float = 0.0
    python: str | None = None
    add_missing: bool = False
    index: str | None = None
    extra_indexes: tuple[str, ...] = ()
    runner: tuple[str, ...] = ()
    wrapper: tuple[str, ...] = ()
    build: tuple[str, ...] = ()
    plan: str | None = None

    @property
    def package_options(self) -> dict[str, object]:
        """The fields that decide which packages a project gets."""
        return self.model_dump(include={"python", "add_missing", "index", "extra_indexes"})

    @property
    def grant_flags(self) -> tuple[str, ...]:
        """The flags that another approval must repeat, because it does not inherit them."""
        grants = {
            "--proxy-password": self.proxy_password,
            "--public-seeds": self.public_seeds,
            "--no-sandbox": self.no_sandbox,
        }
        return tuple(flag for flag, is_granted in grants.items() if is_granted)


class Proposal(_Stored):
    """The proplet's response to a review: the plan for the owner's options, or why it has none."""

    request: Approval
    plan: PackagePlan | None = None
    failure: str | None = None
    missing_wheels: tuple[str, ...] = ()


class TrustedSigner(_Stored):
    """A signer whose projects need no review, if they request no more than the owner granted.

    Attributes:
        key: The public key in PEM, or None for the site's keys.
        approval: The approval that those projects receive.
        datasets: The mounts that they may request, or None for any.
        network: Whether they may request network access.
        gpu: Whether they may request the GPUs.
    """

    key: str | None = None
    approval: Approval = Approval()
    datasets: tuple[str, ...] | None = None
    network: bool = False
    gpu: bool = False


class ProjectRecord(_Stored):
    """A received version of a project.

    Attributes:
        name: The project's name.
        datasets: The mounts that it requests.
        network: Whether it requests network access.
        gpu: Whether it requests the GPUs.
        attachments: The digest of its attachments, or None.
        requested_by: The user who last sent it, as verified by the broker; None if unknown.
        delivery: The id of the task that last delivered it.
        received_at: The Unix time of its first delivery; None if that was before 0.7.0.
        signatures: Its unverified signatures, in base64.
        signers: The known signers that made one of them.
        attempted: The approval under which an installation last finished.
        failure: The reason that installation failed, or None.
        entry: The program that runs it, once it is installed.
        proposal: The packages that its last review showed.
        plan: The installed packages; None if Roost 0.3.0 installed them.
        code: The digest of everything but its datasets; None if it arrived before 0.5.0.
        wrapper: The wrapper that the proplet last read in its approval. Only 0.5.0 and later do.
        missing_sandbox: Why the proplet last found no sandbox, or None. The owner's commands
            cannot probe that, because they may run as another user or outside the proplet's unit.
    """

    name: str
    datasets: tuple[str, ...] = ()
    network: bool = False
    gpu: bool = False
    attachments: Digest | None = None
    requested_by: str | None = None
    delivery: str | None = None
    received_at: float | None = None
    signatures: tuple[str, ...] = ()
    signers: tuple[str, ...] = ()
    attempted: Approval | None = None
    failure: str | None = None
    entry: ProjectEntry | None = None
    proposal: Proposal | None = None
    plan: PackagePlan | None = None
    code: Digest | None = None
    wrapper: tuple[str, ...] = ()
    missing_sandbox: str | None = None


class Extension(_Stored):
    """The owner's consent to run an approved version's code on other datasets too.

    Attributes:
        code: The digest of everything in that version but its datasets.
        datasets: All the datasets that this code may request.
    """

    code: Digest
    datasets: tuple[str, ...]


class ReceivedProjects(_Stored):
    """The file that only the proplet writes: its projects by digest, last delivered last."""

    projects: dict[Digest, ProjectRecord] = {}


class Decisions(_Stored):
    """The file that only the owner's commands write.

    Attributes:
        approved: The approvals by digest, oldest first.
        rejected: The digests that may not run, even if a trusted signer signed them.
        reviewed: The digests and the requests for consent that the owner was shown, oldest first.
        signers: The trusted signers by name.
        plan_requests: The options of the latest reviews by digest. They approve nothing.
        shown_plans: The digest of the plan that the owner was shown last, by the project's digest.
        extensions: The extensions of approvals, by the approved digest.
        withdrawn: The rejected digests that could once run, so that their requesters learn why not.
        site_trust: The approval that every project has because the owner trusts the site, or None.
            It is stored in another file, which no earlier release rewrites.
    """

    approved: dict[Digest, Approval] = {}
    rejected: tuple[Digest, ...] = ()
    reviewed: tuple[Digest, ...] = ()
    signers: dict[str, TrustedSigner] = {}
    plan_requests: dict[Digest, Approval] = {}
    shown_plans: dict[Digest, str] = {}
    extensions: dict[Digest, Extension] = {}
    withdrawn: tuple[Digest, ...] = ()
    site_trust: Approval | None = Field(default=None, exclude=True)

    @model_validator(mode="before")
    @classmethod
    def _restore_wrapped(cls, stored: object) -> object:
        if isinstance(stored, dict) and isinstance(stored.get(_WITH_WRAPPERS), dict):
            return {**stored, **stored[_WITH_WRAPPERS]}
        return stored

    # Stored: 0.4.0, for the separate key.
    def encode(self) -> bytes:
        """Return the file's content, in which wrapped approvals have a separate key (PROJ-086).

        An earlier proplet would run them without the wrapper. It reads their digests as
        rejected, so that no other signer's trust covers them either.
        """
        stored = self.model_dump(mode="json", exclude_defaults=True)
        if self.wrappers:
            approved, signers = stored.get("approved", {}), stored.get("signers", {})
            wrapped = [digest for digest, approval in self.approved.items() if approval.wrapper]
            stored |= {
                "approved": {key: item for key, item in approved.items() if key not in wrapped},
                "rejected": [*self.rejected, *wrapped],
                "signers": {
                    n: s for n, s in signers.items() if not self.signers[n].approval.wrapper
                },
                _WITH_WRAPPERS: {
                    "approved": approved,
                    "rejected": self.rejected,
                    "signers": signers,
                },
            }
        return json.dumps(stored, indent=1).encode()

    @property
    def wrappers(self) -> list[tuple[str, ...]]:
        """The distinct wrappers of all approvals and signers."""
        approvals = (*self.approved.values(), *(item.approval for item in self.signers.values()))
        return list(dict.fromkeys(item.wrapper for item in approvals if item.wrapper))

    def approval_of(self, digest: str, record: ProjectRecord) -> Approval | None:
        """Return the approval under which a project may be installed and run, or None."""
        if digest in self.rejected:
            return None
        signers = (self.signers[name] for name in record.signers if name in self.signers)
        trusted = (signer.approval for signer in signers if _covers(signer, record))
        extended = (
            self.approved[original]
            for original, extension in self.extensions.items()
            if original in self.approved and extension.code == record.code
            if set(record.datasets) <= set(extension.datasets)
        )
        approval = self.approved.get(digest) or next(extended, None) or next(trusted, None)
        # An owner who uses wrappers must choose one for each project, which trust cannot do.
        return approval or (None if self.site_trust is None or self.wrappers else self.site_trust)

    def state_of(self, digest: str, record: ProjectRecord) -> ProjectState:
        """Return a project's state."""
        if (approval := self.approval_of(digest, record)) is None:
            return ProjectState.REJECTED if digest in self.rejected else ProjectState.PENDING
        # Stored: 0.6.0, which recorded the approval without `no_sandbox`.
        previous = approval.model_copy(update={"no_sandbox": False})
        # Stored: 0.4.0, which recorded the approval without `public_seeds`.
        legacy = previous.model_copy(update={"public_seeds": False})
        if record.attempted not in (approval, previous, legacy):
            return ProjectState.INSTALLING
        return ProjectState.READY if record.failure is None else ProjectState.FAILED

    def is_superseded(self, digest: str, records: Mapping[str, ProjectRecord]) -> bool:
        """Return whether a version's requester has since sent another that is not rejected."""
        later = takewhile(lambda other: other != digest, reversed([*records]))
        return digest in records and (records[digest].name, records[digest].requested_by) in {
            (records[other].name, records[other].requested_by)
            for other in later
            if other not in self.rejected
        }


def _covers(signer: TrustedSigner, record: ProjectRecord) -> bool:
    has_data = signer.datasets is None or set(record.datasets) <= set(signer.datasets)
    return has_data and record.network <= signer.network and record.gpu <= signer.gpu
