"""Running a query as a secure sum, through the binding `workloads/statistics.toml`."""

import hashlib
import json
import secrets
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from roost.chassis.received_message import ReceivedMessage
from roost.client.consents import await_consent, track_consent
from roost.client.errors import NoBroker, RoostError, WaitTimeoutError
from roost.client.ids import generate_id
from roost.client.mqtt.connection import (
    OPERATOR,
    BrokerConnection,
    decode_received,
    get_retained,
    image_reference,
    list_retained,
)
from roost.client.project_requests import print_note
from roost.client.requests.incompatible_devices import check_compatibility
from roost.client.requests.partners import check_partners
from roost.client.rounds import LOOKUP_TIMEOUT_S
from roost.client.state.participant_failures import describe_task_failure
from roost.client.tabular.dictionary_check import fetch_shared_dictionary
from roost.client.wasm_images import publish_image
from roost.client_wasm.images import guest_files
from roost.protocol.round.planning.approvals import ApprovalQuorum
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.refusals import DATA_REFUSED
from roost.protocol.task.report import FailureReason
from roost.protocol.task.secure_sum.sum_thresholds import BELOW_THRESHOLD, SumThresholds
from roost.protocol.task.secure_sum.sums import SumState, SumStatus
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import (
    CANCEL,
    PRESENCE,
    STATE,
    SUM_DISCARD,
    SUM_RESEND,
    SUM_STATE,
    WORKLOADS_STATE,
)
from roost.protocol.task.workloads import WorkloadsState
from roost.stats.errors import CohortChangedError
from roost.stats.options import Options
from roost.stats.policies import Policies, list_devices, refusal
from roost.stats.study import Study
from roost.wire.blob import BLOB_MANIFEST
from roost.wire.ids import derive_id
from roost.wire.requester import name_of

# These topics must match `workloads/statistics.toml`.
START_TOPIC: Final = "stats/start"
SCORE_TOPIC: Final = "stats/score"
_TOTAL_TOPIC: Final = "stats/{id}/total"

_MAX_DESCRIPTION: Final = 200
_UNMASK_S: Final = 70.0
"""The sum server gives the committee a minute to unmask the total."""
_LAUNCH_S: Final = 30.0
_RECONNECT_S: Final = 10.0
"""How long a device may be offline, as for a restart, before the analysis fails."""
_SETTLE_S: Final = 2.0
"""How long to wait after a failure for the other devices, so that the message names them all."""


def open_study(wire: BrokerConnection, analysis: str, subject: str, options: Options) -> Study:
    """Select the devices, and check that the site can run an analysis on them.

    `subject` is the analysis's main arguments, such as its formula, for the audit trail.

    Raises:
        RoostError: If the binding is missing, there are too few devices or a partner is missing.
    """
    workloads = get_retained(wire, WORKLOADS_STATE, WorkloadsState)
    if workloads is None:
        raise RoostError("no manager has reported its workload bindings; run `roost doctor`")
    if not any(START_TOPIC in binding.launches for binding in workloads.bindings):
        raise RoostError(
            f"no workload binding handles {START_TOPIC}. Copy Roost's "
            f"workloads/statistics.toml into {next(iter(workloads.folders), 'its bindings')}, and "
            "run `roost workload reload`"
        )
    presences = list_retained(wire, PRESENCE, Presence)
    holders = (presence for presence in presences if options.data in presence.mounts)
    check_compatibility(wire, holders, options.devices, None)
    policies = Policies.select(presences, options, wire.releases)
    policies.check_requester(name_of(wire.requester))
    description = summarize_request(analysis, subject, options)
    policies = _obtain_consent(wire, policies, analysis, options, description)
    latest = {presence.proplet_id: presence for presence in (*presences, *policies.presences)}
    summer = _BrokerSummer(wire, analysis, description, options.timeout_s, policies, latest)
    dictionary = partial(
        fetch_shared_dictionary, wire, policies.presences, policies.mount, LOOKUP_TIMEOUT_S
    )
    return Study(analysis, options, policies, summer, dictionary)


def _obtain_consent(
    wire: BrokerConnection, policies: Policies, analysis: str, options: Options, label: str
) -> Policies:
    """Wait for the owners whose terms do not cover an analysis, and return their new terms."""
    needs, devices = policies.list_needs(options), policies.devices
    consent = track_consent(
        policies.presences, lambda _: needs, ApprovalQuorum(devices, len(devices))
    )
    if consent is None:
        return policies
    # Nobody is asked in vain, since an analysis needs all of its devices.
    policies.check(analysis, [], options, exempt=consent.awaited)
    await_consent(wire, consent, label, print_note)
    return replace(policies, presences=tuple(consent.devices.values()))


def summarize_request(analysis: str, subject: str, options: Options) -> str:
    """Describe an analysis for the audit trail. Options that affect disclosure are never cut."""
    words = [analysis, subject, *(f"--where {text!r}" for text in options.filters)]
    text = " ".join(filter(None, [*words, options.by and f"--by {options.by}"]))
    flags = " --per-device" if options.per_device else ""
    for name in ("min_count", "epsilon", "max_rows"):
        if (value := getattr(options, name)) != getattr(Options, name):
            flags += f" --{name.replace('_', '-')} {value:g}"
    room = _MAX_DESCRIPTION - len(flags)
    return (text if len(text) <= room else f"{text[: room - 1]}…") + flags


class _BrokerSummer:
    """The secure sums of one analysis, each of which requires all of its devices."""

    def __init__(
        self,
        wire: BrokerConnection,
        analysis: str,
        description: str,
        timeout_s: float,
        policies: Policies,
        presences: dict[str, Presence],
    ) -> None:
        self._presences = presences
        self._wire, self._analysis, self._policies = wire, analysis, policies
        self._description, self._timeout_s = description, timeout_s
        self._id, self._count = generate_id(analysis) + secrets.token_hex(2), 0

    def __call__(
        self, query: Mapping[str, Any], thresholds: SumThresholds | None, model: str | None
    ) -> str:
        wire, policies = self._wire, self._policies
        if not self._count:
            self._prepare()
        self._count += 1
        request = {
            "id": f"{self._id}-{self._count}",
            "batch": self._id,
            "description": self._description,
            "data": policies.mount,
            "devices": policies.devices,
            "image": policies.image,
            "query": json.dumps(query, separators=(",", ":"), allow_nan=False),
            "thresholds": thresholds.model_dump_json(exclude_defaults=True) if thresholds else "",
            "timeout_s": self._timeout_s,
            **({} if model is None else {"model": model}),
        }
        payload = json.dumps(request, separators=(",", ":")).encode()
        pending = _PendingSum(
            wire, str(request["id"]), policies, self._presences, hashlib.sha256(payload).hexdigest()
        )
        wire.subscribe(*pending.topics)
        try:
            wire.publish(START_TOPIC if model is None else SCORE_TOPIC, payload)
            total = pending.wait(self._timeout_s)
        finally:
            pending.clean_up()
        if total is None:
            raise pending.explain_failure(self._analysis, query, self._timeout_s)
        if thresholds and (
            pending.state is None or pending.state.min_count != thresholds.min_count
        ):
            raise RoostError(
                "the server published a total without applying --min-count; upgrade it, and "
                "restore Roost's workloads/statistics.toml"
            )
        return total

    def _prepare(self) -> None:
        """Check the named partners, offer the guest if the broker lacks it, and watch devices."""
        wire, policies = self._wire, self._policies
        check_partners(
            wire, self._presences.values(), policies.devices, policies.mount, policies.image
        )
        for digest, path in guest_files().items():
            if image_reference(digest) in policies.image.split(" "):
                _offer_guest(wire, digest, path)
        wire.subscribe(*(PRESENCE.format(proplet_id=device) for device in policies.devices))
        wire.subscribe_changes(WORKLOADS_STATE.template)


def _offer_guest(wire: BrokerConnection, digest: str, path: Path) -> None:
    """Publish a statistics guest, unless the broker has it."""
    if wire.retained(BLOB_MANIFEST.format(owner=OPERATOR, sha256=digest)) is not None:
        return
    try:
        publish_image(wire, path)
    except NoBroker:
        raise
    except RoostError as error:
        raise RoostError(
            f"the broker lacks the statistics guest, and publishing it failed ({error}); "
            "restart `roost up`, or run one analysis with `roost stats` as an analyst"
        ) from error


class _PendingSum:
    """The progress of one secure sum and its tasks.

    Attributes:
        state: The sum's latest state; None before the sum server reports one.
    """

    def __init__(
        self,
        wire: BrokerConnection,
        sum_id: str,
        policies: Policies,
        presences: dict[str, Presence],
        digest: str,
    ) -> None:
        """Track a sum, and keep `presences`, which the analysis's sums share, up to date."""
        self._presences = presences
        self.state: SumState | None = None
        self._wire, self._id, self._policies, self._digest = wire, sum_id, policies, digest
        self._total_topic = _TOTAL_TOPIC.format(id=sum_id)
        self._task_ids = {device: derive_id(sum_id, device) for device in policies.devices}
        self._tasks: dict[str, TaskState] = {}
        self._offline_since: dict[str, float] = {}
        self._failed_at: float | None = None
        self._rejection: str | None = None
        self._total: str | None = None

    @property
    def topics(self) -> list[str]:
        """The topics of the total, of the sum's state and of its tasks' states."""
        states = (STATE.format(task_id=task_id) for task_id in self._task_ids.values())
        return [self._total_topic, SUM_STATE.format(sum_id=self._id), *states]

    @property
    def _unfinished(self) -> list[str]:
        return [d for d in self._task_ids if d not in self._tasks or not self._tasks[d].state.final]

    def wait(self, timeout_s: float) -> str | None:
        """Return the total, or None once the sum has failed or timed out."""
        started = time.monotonic()
        while self._total is None or self.state is None or self.state.state is not SumStatus.ADDED:
            deadlines = [since + _RECONNECT_S for since in self._offline_since.values()]
            deadlines.append(started + (timeout_s + _UNMASK_S if self._tasks else _LAUNCH_S))
            if self._failed_at is not None:
                deadlines.append(self._failed_at + (_SETTLE_S if self._unfinished else 0))
            received = self._wire.next(min(deadlines) - time.monotonic())
            if received is None or self._rejection is not None:
                return None
            self._handle(received, timeout_s)
        return self._total

    def _handle(self, received: ReceivedMessage, timeout_s: float) -> None:
        has_failed = False
        if received.topic == self._total_topic and received.payload:
            self._total = self._wire.resolve_payload(received, timeout_s).decode("ascii", "replace")
        elif received.topic == SUM_STATE.format(sum_id=self._id):
            self.state = decode_received(SUM_STATE, received, SumState) or self.state
            has_failed = self.state is not None and self.state.state is SumStatus.FAILED
            if self.state and self.state.state is SumStatus.ADDED and self._total is None:
                self._wire.publish(SUM_RESEND.format(sum_id=self._id), b"")  # The broker lost it.
        elif task := decode_received(STATE, received, TaskState):
            if task.task_id == self._task_ids.get(device := task.task_id.rpartition(":")[2]):
                self._tasks[device] = task
                has_failed = task.state.final and task.state is not TaskStatus.SUCCEEDED
        elif presence := decode_received(PRESENCE, received, Presence):
            if presence.status is PresenceStatus.ONLINE:
                self._presences[presence.proplet_id] = presence
                self._offline_since.pop(presence.proplet_id, None)
            else:
                self._offline_since.setdefault(presence.proplet_id, time.monotonic())
        elif workloads := decode_received(WORKLOADS_STATE, received, WorkloadsState):
            launches = workloads.refused_launches
            self._rejection = next((r.reason for r in launches if r.sha256 == self._digest), None)
            has_failed = self._rejection is not None
        if has_failed and self._failed_at is None:
            self._failed_at = time.monotonic()

    def clean_up(self) -> None:
        """Make the server delete the total, or else cancel the tasks that are still running."""
        self._wire.unsubscribe(*self.topics)
        with suppress(RoostError):  # Both also expire.
            if self._total is not None:
                self._wire.publish(SUM_DISCARD.format(sum_id=self._id), b"")
            elif self._rejection is None:
                for device in self._unfinished:
                    self._wire.publish(CANCEL.format(task_id=self._task_ids[device]), b"")

    def explain_failure(
        self, analysis: str, query: Mapping[str, Any], timeout_s: float
    ) -> RoostError:
        """Return the error that best explains why there is no total."""
        if self._rejection is not None:
            return RoostError(f"the manager rejected the analysis: {self._rejection}")
        failed = {d: t for d, t in sorted(self._tasks.items()) if t.state is TaskStatus.FAILED}
        latest = tuple(self._presences[device] for device in self._policies.devices)
        policies = replace(self._policies, presences=latest)
        refusals = [
            (device, _explain_refusal(policies, device, task, analysis, query))
            for device, task in failed.items()
            if task.reason == DATA_REFUSED.name
        ]
        if error := refusal(refusals, "refused") or _explain_task_failures(failed):
            return error
        state = self.state
        if state is not None and state.reason == BELOW_THRESHOLD:
            fix = "widen --where, or lower --min-count"
            return RoostError(f"{state.message}; {fix}", reason=state.reason)
        expired = [d for d, task in self._tasks.items() if task.state is TaskStatus.EXPIRED]
        if lost := sorted(self._offline_since or expired):
            what = "went offline" if self._offline_since else f"did not finish in {timeout_s:g} s"
            return CohortChangedError(
                f"{list_devices(lost)} {what} during the analysis, which never continues with "
                "fewer devices; run it again when all are available, or raise --timeout",
                devices=lost,
            )
        if state is not None and state.state is SumStatus.FAILED:
            return RoostError(f"the secure sum failed: {state.message}", reason=state.reason)
        service = "sum server" if self._tasks else "manager"
        return WaitTimeoutError(
            f"the secure sum {self._id} did not finish; is the {service} running?"
        )


def _explain_refusal(
    policies: Policies, device: str, task: TaskState, analysis: str, query: Mapping[str, Any]
) -> str:
    if task.message_code in (MessageCode.NEEDS_CONSENT, MessageCode.CONSENT_WITHDRAWN):
        return task.message or ""  # It names the cause, and the owner's command.
    return policies.explain_refusal(device, task.message, analysis, query)


def _explain_task_failures(failed: Mapping[str, TaskState]) -> RoostError | None:
    if not failed:
        return None
    task = next(iter(failed.values()))
    reason = describe_task_failure(task).strip()
    if task.reason == FailureReason.EXIT_CODE and not task.stderr_tail:
        reason = (
            "the query probably does not fit the table, as when a column is absent or has another "
            "type. The owner's policy keeps the details on the device"
        )
    return RoostError(f"the analysis failed on {list_devices(failed)}: {reason}", devices=[*failed])
