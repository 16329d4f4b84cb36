"""Access control for the device's private data and results derived from it (GUEST-040 ff.)."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from hashlib import sha256

from roost.proplet.core.data_grants import (
    ANY,
    DataAccessGrant,
    GrantOrigin,
    PrivacyBudgetLimit,
    highest_levels,
    privacy_budgets_by_mount,
)
from roost.proplet.errors import DataRefusedError, MissingConsentError
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.owner_policy import (
    GUARDED_VARIABLE,
    ID_VARIABLE,
    MIN_COUNT_SETTING,
    POLICY_VARIABLE,
    PURPOSE_VARIABLE,
    PURPOSES_VARIABLE,
    REPORTS_VARIABLE,
    format_purposes,
)
from roost.protocol.task.privacy_budgets import COST_MODE_VARIABLE
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.blob import BLOB_MANIFEST
from roost.wire.purposes import PurposeCatalog
from roost.wire.topic import matches

LOCAL_TOPICS = "$local"
"""The name under which a local broker's topics are guarded like a mount."""
BUILT_IN_GUEST_HINT = "Name this release's guest instead, as Roost does if you specify no image."
"""The fix for a built-in guest that the terms do not admit, whose digest no owner can approve."""
_BLOBS = BLOB_MANIFEST.template.partition("/")[0]


@dataclass(frozen=True, slots=True)
class DataGuard:
    """The restrictions that the owner's rules place on one task.

    Attributes:
        mounts: The mounts that the task reads, with the applicable grants for each. A mount is
            left out only if the owner's trust in the site lifts all its restrictions.
        broken: The error in the rules file that blocks all access, if the task reads any mount.
        summed: Whether one of the task's outputs leaves only as part of a secure sum.
        catalog: The purposes of the installed release.
        image: The image that `admit` narrowed the grants to; empty before that.
        purpose: The one purpose to which the request limits that image, or None.
    """

    mounts: Mapping[str, tuple[DataAccessGrant, ...]] = field(default_factory=dict)
    broken: str | None = None
    summed: bool = False
    catalog: PurposeCatalog = field(default_factory=PurposeCatalog)
    image: str = ""
    purpose: str | None = None

    @property
    def grants(self) -> tuple[DataAccessGrant, ...]:
        """The applicable grants of all mounts."""
        return tuple(grant for grants in self.mounts.values() for grant in grants)

    def admit(
        self, image: str, *, is_program: bool = False, purpose: str | None = None
    ) -> "DataGuard":
        """Narrow these restrictions to the grants for one image.

        Args:
            image: The SHA-256 of a guest or a project, or ``program:NAME``.
            is_program: Whether the image is a program or a project that the owner allowed.
            purpose: The one purpose to which the request limits its guest, or None.

        Raises:
            DataRefusedError: If the image may not read one of the mounts. It is a
                `MissingConsentError` if the owner could approve that.
        """
        served = {each.name for each in self.catalog.served_by(image)}
        purpose = purpose if purpose in served else None
        matching = {
            name: _select_grants(grants, image, purpose, is_program=is_program)
            for name, grants in self.mounts.items()
        }
        if refused := [name for name, grants in matching.items() if not grants]:
            raise self._image_refusal(refused, image, purpose)
        admitted = replace(self, mounts=matching, image=image, purpose=purpose)
        if purpose is not None:
            admitted.require_purpose(purpose, level=1)
        return admitted

    def admit_task(self, image: str, spec: TaskSpec) -> "DataGuard":
        """Narrow these restrictions to the image that a task's reference resolved to."""
        is_program = spec.image.startswith(PROGRAM_SCHEME)
        return self.admit(image, is_program=is_program, purpose=spec.env.get(PURPOSE_VARIABLE))

    def _image_refusal(
        self, refused: list[str], image: str, purpose: str | None
    ) -> DataRefusedError:
        reader = image if image.startswith(PROGRAM_SCHEME) else f"the program sha256:{image}"
        purpose = purpose or next((each.name for each in self.catalog.served_by(image)), None)
        # A dataset that has the purpose can still exclude an earlier release's guest.
        if excluding := [name for name in refused if purpose in highest_levels(self.mounts[name])]:
            return DataRefusedError(
                f"dataset '{excluding[0]}' may not be read by {reader}, which is the built-in "
                "guest of an earlier release",
                BUILT_IN_GUEST_HINT,
            )
        subjects = dict.fromkeys(refused, purpose or reader_name(image))
        if purpose is not None:
            reader = f"{reader} ({self.catalog[purpose].title})"
        detail = f"dataset '{refused[0]}' may not be read by {reader}"
        own = (grant for grant in self.mounts[refused[0]] if grant.origin is GrantOrigin.OWNER)
        if sum_size := max((grant.sum_of or 0 for grant in own), default=0):
            # The usual hint would expose data that may leave only in sums.
            hint = (
                "Ask the device's owner to allow it for secure sums only: `roost data "
                f"allow --sum-of {sum_size}`."
            )
            return MissingConsentError(detail, subjects, hint)
        return MissingConsentError(detail, subjects)

    def _levels_by_mount(self) -> dict[str, dict[str, int]]:
        """Return the purposes' levels on each mount that admits the guest only for purposes."""
        return {
            name: highest_levels(grants)
            for name, grants in self.mounts.items()
            if all(grant.purposes for grant in grants)
        }

    @property
    def purposes(self) -> dict[str, int] | None:
        """The levels of the purposes that all mounts allow, or None if purposes do not limit."""
        by_mount = [*self._levels_by_mount().values()]
        if not by_mount:
            return None
        return {
            name: min(levels[name] for levels in by_mount)
            for name in by_mount[0]
            if self.purpose in (None, name) and all(name in levels for levels in by_mount)
        }

    def require_purpose(self, name: str, level: int | None = None) -> None:
        """Check that all mounts allow a purpose of the guest, by default at its current level.

        Raises:
            MissingConsentError: If a mount that admits the guest only for purposes does not.
        """
        purpose = next((p for p in self.catalog.served_by(self.image) if p.name == name), None)
        if purpose is None:
            return
        by_mount = self._levels_by_mount()
        lacking = [m for m in by_mount if by_mount[m].get(name, 0) < (level or purpose.level)]
        if lacking:
            is_outdated = name in by_mount[lacking[0]]
            what = f"what this release adds to {purpose.title}" if is_outdated else purpose.title
            raise MissingConsentError(
                f"the terms of dataset '{lacking[0]}' do not include {what}",
                dict.fromkeys(lacking, name),
            )

    def require_purposes_of(self, earlier: "DataGuard") -> None:
        """Check that the terms still include every purpose that a running guest was given.

        Raises:
            DataRefusedError: If they do not.
        """
        for name, level in (earlier.purposes or {}).items():
            self.require_purpose(name, level)
        if earlier.purposes is None and self.purposes is not None:
            raise DataRefusedError(
                "the owner's terms changed after this task started", "Submit the task again."
            )

    def find_mount_without_approval(self) -> str | None:
        """Return a mount on which the image may only run as a plain command, or None.

        An image may also use HTTP and guest options if its owner approved it beside the default
        terms and without a secure sum, because such an approval has no conditions to bypass.
        """
        return next((name for name in self.mounts if not _is_approved(self.mounts[name])), None)

    def check(self, topics: Iterable[str]) -> None:
        """Check that the owner's data access rules let the task publish to all of ``topics``.

        Raises:
            DataRefusedError: If a topic is not allowed, or the rules file is broken.
        """
        if self.broken is not None:
            raise DataRefusedError(
                "all datasets are blocked until the device's owner fixes the rules file: "
                f"{self.broken}"
            )
        for topic in topics:
            for name, grants in self.mounts.items():
                filters = [pattern for grant in grants for pattern in grant.topics]
                if not any(matches(pattern, topic) for pattern in filters):
                    raise _topic_refusal(name, topic)

    @property
    def sum_of(self) -> int:
        """The minimum number of devices in the task's secure sum, or 0 if no sum is required."""
        return max((grant.sum_of or 0 for grant in self.grants), default=0)

    @property
    def required_lengths(self) -> frozenset[int]:
        """The lengths that the task's secure sum contribution must all match. Empty if none."""
        return frozenset(grant.numbers for grant in self.grants if grant.numbers is not None)

    @property
    def budgets(self) -> dict[str, PrivacyBudgetLimit]:
        """The privacy budgets that the task is charged to, by mount."""
        return privacy_budgets_by_mount(self.grants)

    @property
    def partners(self) -> tuple[str, ...]:
        """The devices that must be in the task's secure sum, as ``NAME:FINGERPRINT``."""
        return tuple(sorted({partner for grant in self.grants for partner in grant.partners}))

    @property
    def _policy(self) -> str | None:
        """The settings of all applicable entries as a JSON list, or None if there are none."""
        elements = ",".join(filter(None, (grant.program_settings_json for grant in self.grants)))
        return f"[{elements}]" if elements else None

    @property
    def terms(self) -> str:
        """A digest of the settings and partners, or an empty string if there are none."""
        terms = " ".join(filter(None, (self._policy, *self.partners)))
        return terms and sha256(terms.encode()).hexdigest()

    def environment(self, requested: Mapping[str, str], proplet_id: str) -> dict[str, str]:
        """Return a program's environment, in which no request sets the variables it trusts."""
        reserved = {
            POLICY_VARIABLE,
            PURPOSES_VARIABLE,
            *([COST_MODE_VARIABLE] if self.mounts else []),
        }
        env = {name: value for name, value in requested.items() if name not in reserved}
        if self.mounts:
            env[GUARDED_VARIABLE] = str(len(self.mounts))
        if (purposes := self.purposes) is not None:
            env[PURPOSES_VARIABLE] = format_purposes(purposes)
        if not self.allows_reports:
            env[REPORTS_VARIABLE] = "0"
        if (policy := self._policy) is None:
            return env
        return {**env, POLICY_VARIABLE: policy, ID_VARIABLE: proplet_id}

    def require_same_terms(self, terms: str) -> None:
        """Check that a run had the settings and partners that now apply to its data.

        Raises:
            DataRefusedError: If they changed after the run started.
        """
        if self.terms not in ("", terms):
            raise DataRefusedError(
                "the owner's settings or partners changed after this task started",
                "Submit the task again.",
            )

    def require_budgets_charged(self, charged: Iterable[str]) -> None:
        """Check that a run was charged to every privacy budget that now applies to its data.

        Raises:
            DataRefusedError: If a budget was added after the run started.
        """
        if uncharged := sorted(self.budgets.keys() - set(charged)):
            raise DataRefusedError(
                f"dataset '{uncharged[0]}' was given a privacy budget after this task started",
                "Submit the task again.",
            )

    def bind(self, spec: TaskSpec) -> "DataGuard":
        """Check a task against the requester, secure sum and budget rules; return its restrictions.

        A task without outputs is also refused. Nobody would see its results, but its behavior could
        still reveal them, repeatedly so if it is a service.

        Raises:
            DataRefusedError: If a result would leave unmasked or in too small a sum, or if a task
                on budgeted data is a stream, is a service or has no outputs, or if the owner does
                not allow its requester.
        """
        for grant in self.grants:
            if grant.requesters is not None and spec.requested_by not in grant.requesters:
                raise DataRefusedError(
                    f"dataset '{grant.mount}' does not accept requests from "
                    f"{spec.requested_by or 'an unidentified user'}",
                    "Use your personal credentials, and ask the device's owner to add your user "
                    "name to the policy's requesters.",
                )
        for name, grants in self.mounts.items():
            admits_any = any(ANY in grant.images for grant in grants)
            if spec.has_guest_options and not (admits_any or _is_approved(grants)):
                raise DataRefusedError(
                    f"'{name}' is protected, and its owner approved this guest only as a command",
                    "Submit the task without --invoke and --writable-root.",
                )
        if self.budgets and (spec.stream is not None or spec.is_service or not spec.outputs):
            raise DataRefusedError(
                f"dataset '{min(self.budgets)}' has a privacy budget, so a task can release only "
                "its declared outputs; printed text, streams and services are not allowed",
                hint="",
            )
        sums = [output.sum.at_least if output.sum else 0 for output in spec.outputs]
        if self.sum_of and (spec.stream is not None or min(sums, default=0) < self.sum_of):
            names = ", ".join(
                f"'{name}'"
                for name, grants in self.mounts.items()
                if any(grant.sum_of for grant in grants)
            )
            raise DataRefusedError(
                f"results from dataset {names} may leave this device only in a secure sum of at "
                f"least {self.sum_of} devices; submit the task with --sum-of {self.sum_of}",
                hint="",
            )
        self._require_thresholds(spec)
        return replace(self, summed=spec.is_summed)

    def _require_thresholds(self, spec: TaskSpec) -> None:
        """Check the pooled thresholds of a task's secure sums (GUEST-113)."""
        sums = [output.sum for output in spec.outputs if output.sum is not None]
        if not sums:
            return
        lowest = min(each.thresholds.min_count if each.thresholds else 1 for each in sums)
        unmet = [
            grant
            for grant in self.grants
            if (grant.min_count or 0) > lowest
            and grant.budget is None  # Its noise replaces the thresholds.
            and not self._is_for_other_purpose(grant)
        ]
        if unmet:
            least = max(grant.min_count or 0 for grant in unmet)
            raise MissingConsentError(
                f"results from dataset '{unmet[0].mount}' may leave this device only in a secure "
                f"sum whose pooled threshold is at least {least}",
                {grant.mount: grant.purposes[0].name for grant in unmet},
                f"Submit the request with --min-count {least}.",
                {MIN_COUNT_SETTING: lowest},
            )

    def _is_for_other_purpose(self, grant: DataAccessGrant) -> bool:
        """Return whether the guest is certain to refuse what a grant's purposes cover."""
        is_limited = self.purpose is not None and self.purposes is not None
        return is_limited and self.image not in grant.peers and not grant.serves(self.purpose)

    @property
    def withholds_details(self) -> bool:
        """Whether the task's logs, progress and error details must stay on the device."""
        return self.summed or not self.allows_reports

    @property
    def allows_reports(self) -> bool:
        """Whether the owner's rules allow more than the task's results to leave the device."""
        return all(any(grant.reports for grant in grants) for grants in self.mounts.values())

    def redact(self, outcome: AttemptOutcome) -> AttemptOutcome:
        """Redact an outcome as required for a task that may have read a guarded mount."""
        if not self.withholds_details:
            return outcome
        failed = outcome.reason is not None
        message = (
            f"details withheld, because the task read the guarded dataset {', '.join(self.mounts)}"
        )
        if self.mounts.keys() == {LOCAL_TOPICS}:
            message = (
                "details withheld, because the task has access to local topics; the device's owner "
                "can release them with `roost data local-broker --reports`"
            )
        if self.budgets:
            message = (
                f"details withheld, because dataset '{min(self.budgets)}' has a privacy budget; "
                "the device's owner can see them with `roost data sent`"
            )
        elif self.summed:
            message = (
                "details withheld, because the task's results may leave this device only in a "
                "secure sum; the device's owner can see them with `roost data sent`"
            )
            if outcome.reason is FailureReason.OUTPUT_MISSING:  # the reason code reveals this
                message = "the program exited successfully but printed no number"
        usage = outcome.usage or Usage()
        return replace(
            outcome,
            message=message if failed else "",
            message_code=None,
            exit_code=None if failed else outcome.exit_code,
            stderr_tail="",
            stdout_tail="",
            usage=Usage(wall_s=usage.wall_s, queue_s=usage.queue_s),
        )


def _select_grants(
    grants: tuple[DataAccessGrant, ...], image: str, purpose: str | None, *, is_program: bool
) -> tuple[DataAccessGrant, ...]:
    """Return the grants of one mount that bind an image.

    Beside the default terms, each approval stands alone, so a request that is limited to an
    approved purpose is not bound by the conditions of another one (GUEST-115).
    """
    admitting = tuple(grant for grant in grants if grant.admits(image, is_program=is_program))
    approvals = tuple(
        g for g in admitting if g.origin is GrantOrigin.APPROVAL and g.serves(purpose)
    )
    return approvals or admitting


def _is_approved(grants: Iterable[DataAccessGrant]) -> bool:
    return all(g.origin is not GrantOrigin.OWNER and not (g.purposes or g.sum_of) for g in grants)


def reader_name(image: str) -> str:
    """Return an image as a presence or a request for consent names it."""
    return image if image == ANY or image.startswith(PROGRAM_SCHEME) else f"sha256:{image}"


def _topic_refusal(mount: str, topic: str) -> DataRefusedError:
    if mount == LOCAL_TOPICS:
        return DataRefusedError(
            f"a program that reads local topics may not publish to {topic} from this device",
            "Ask the device's owner to repeat `roost data local-broker` with an `--export` that "
            "covers it.",
        )
    return DataRefusedError(
        _describe_refused_topic(mount, topic),
        "Ask the device's owner to repeat `roost data allow` with a `--topic` that covers it.",
    )


def _describe_refused_topic(mount: str, topic: str) -> str:
    """Describe a topic that a task may not publish to, for use in an error message.

    A blob topic is truncated, since its digest depends on the data.
    """
    first, *rest = topic.split("/")
    shown = f"{first}/{rest[0]}/#" if first == _BLOBS and rest else topic
    return f"a program that reads dataset '{mount}' may not publish to {shown} from this device"
