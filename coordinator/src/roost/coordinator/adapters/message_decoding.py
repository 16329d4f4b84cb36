"""Decoding of MQTT messages into events. Invalid requests become rejection events with a reason."""

import hashlib
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeAlias

from roost.chassis.handwritten import decode_request
from roost.chassis.installed_purposes import load_purposes
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.fits import decode_answer
from roost.coordinator.adapters.initial_models import decode_initial_model, decode_preparation_task
from roost.coordinator.adapters.model_extension import decode_survey_reply, decode_survey_task
from roost.coordinator.adapters.update_spool import UpdateSpool
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentRequested,
    ExperimentResumeRequested,
    ExperimentStopRequested,
    ModelAdoptionRequested,
    ModelIndexReceived,
    OperatorLabelsReceived,
    PropletPresenceCleared,
    PropletPresenceReceived,
    RequestRejected,
    RollbackRequested,
    RoundRequested,
    RoundRequestInvalid,
    RoundStartsRejected,
    SecureSumFinished,
    SecureTotalArrived,
    SecureTotalManifestArrived,
    ServiceFaultReported,
    TaskStateChanged,
    TelemetryReceived,
    UpdateArrived,
    UpdateManifestArrived,
    UpdateUnreadable,
)
from roost.coordinator.core.external_state import PropletCapabilities, TaskInfo
from roost.coordinator.core.planning.client_sampling import (
    MAINS,
    MIN_BATTERY_PERCENT,
    PowerState,
    sampling_id,
    seed_of,
)
from roost.coordinator.core.round.failure_phrases import mentions_signal
from roost.coordinator.core.round.fit.effects import SumTaskChanged
from roost.coordinator.core.states import RoundBindings
from roost.protocol.round.fit_sums import CONTINUES
from roost.protocol.round.formats.update import (
    evaluation_provenance,
    is_private,
    non_finite_metrics,
    parse_evaluation,
    pooled_values,
)
from roost.protocol.round.messages import (
    CLIENT_HYPERPARAMS,
    Adopt,
    EvaluationStart,
    ExperimentResume,
    ExperimentStart,
    ExperimentStop,
    ModelIndex,
    Rollback,
    RoundStart,
    UpdateType,
)
from roost.protocol.round.model_types.tree_terms import extract_owner_terms
from roost.protocol.round.notices import MAX_PER_CODE, MAX_TEXT_CHARS
from roost.protocol.round.planning.dp_spelling import reject_misplaced_dp_settings
from roost.protocol.round.planning.model_fit import DeviceLimits, binding_limits
from roost.protocol.round.provenance import Provenance
from roost.protocol.round.refusals import BAD_SOURCE
from roost.protocol.round.request_notices import decode_notices
from roost.protocol.round.strategy_specs import BUILT_IN_STRATEGIES
from roost.protocol.round.submission import ExperimentSubmission
from roost.protocol.round.topics import (
    EXPERIMENT_RESUME,
    EXPERIMENT_START,
    EXPERIMENT_STOP,
    FIT_HISTOGRAMS,
    FIT_START,
    FIT_TOTAL,
    FORWARDED_UPDATE,
    INITIAL_MODEL,
    MODEL_ADOPT,
    MODEL_INDEX,
    MODEL_ROLLBACK,
    ROUND_EVALUATE,
    ROUND_START,
    ROUND_TOTAL,
    ROUND_UPDATE,
)
from roost.protocol.task.compatibility import find_incompatibility
from roost.protocol.task.guest_upgrades import upgrade_readers
from roost.protocol.task.labels import OperatorLabels
from roost.protocol.task.owner_policy import PROVENANCE
from roost.protocol.task.presence import CLEANUP_PROPERTY, Presence, PresenceStatus, Telemetry
from roost.protocol.task.projects import project_digest
from roost.protocol.task.queue_time import describe_queueing
from roost.protocol.task.reason_codes import MessageCode, TroubleCode
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.secure_sum.sums import SumState, SumStatus
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.stderr_summary import find_error_line
from roost.protocol.task.topics import LABELS, PRESENCE, SUM_STATE, TELEMETRY, WORKLOADS_STATE
from roost.protocol.task.topics import STATE as TASK_STATE
from roost.protocol.task.warnings import warning_codes_in, warnings_in
from roost.protocol.task.workloads import MAX_REFUSED_LAUNCHES, WorkloadsState
from roost.wire.blob import MANIFEST_CONTENT_TYPE, Manifest
from roost.wire.ids import DERIVED_SEPARATOR, ID_PATTERN, MAX_DERIVED_LENGTH
from roost.wire.json import read_json, read_object
from roost.wire.refusal import MALFORMED, RETAINED_REQUEST, RejectedError
from roost.wire.requester import analyst_name
from roost.wire.service_messages import TROUBLE
from roost.wire.topic import matches
from roost.wire.transfers import TransferProgress, largest_by_task

# Subscribe to the index first, so that it is known when a request arrives after a connect.
SUBSCRIPTIONS: Final = (
    MODEL_INDEX,
    WORKLOADS_STATE,  # A large fleet's presences may fill the broker's queue.
    LABELS,
    PRESENCE,
    TELEMETRY,
    TASK_STATE,
    SUM_STATE,
    ROUND_START,
    ROUND_EVALUATE,
    FORWARDED_UPDATE,
    MODEL_ROLLBACK,
    MODEL_ADOPT,
    EXPERIMENT_START,
    EXPERIMENT_STOP,
    EXPERIMENT_RESUME,
    TROUBLE,
    INITIAL_MODEL,
    FIT_TOTAL,
    FIT_HISTOGRAMS,
)
SOURCE_TOPIC: Final = "source-topic"
_STARTS: Final = (ROUND_START.template, ROUND_EVALUATE.template)
_MAX_CODE_CHARS: Final = 64
_LAUNCHES: Final = (*_STARTS, FIT_START.template)
_DERIVED: Final = rf"{ID_PATTERN}(?:{DERIVED_SEPARATOR}{ID_PATTERN})*"
_ID: Final = re.compile(_DERIVED)
_ROUND_ID: Final = re.compile(rf'"round_id"\s*:\s*"({_DERIVED})"'.encode())
_NOT_MAINS: Final = re.compile(
    rb'"battery"\s*:\s*[0-9]|"on_power"\s*:\s*false|"(?:serious|critical|standby|paused|disk_full)"'
)
_LOAD: Final = re.compile(rb'"load"\s*:\s*([0-9]+)')
_DISK_FREE: Final = re.compile(rb'"disk_free_mb"\s*:\s*([0-9]{1,16})')
_DISK_PRECISION_BITS: Final = 5
_HOT: Final = ("serious", "critical")
_MAX_DETAIL_LENGTH: Final = 300
_SIGNAL_EXIT_CODES: Final = range(129, 160)
"""A program's exit code is 128 plus the number of the signal that terminated it."""
# For these failures, the guest's own output is the best explanation.
_GUEST_FAILURES: Final = (FailureReason.EXIT_CODE, FailureReason.TRAP)

Decoder: TypeAlias = Callable[[ReceivedMessage, float], Any]


class MessageDecoder:
    """The decoder from messages to events. An update is spooled before its event is created."""

    def __init__(self, spool: UpdateSpool, strategy_seed: str | None = None) -> None:
        """Create a decoder that stores updates in `spool`.

        With `strategy_seed`, the secrets of rounds are derived from it instead of being random.
        """
        self._spool = spool
        self._readings: dict[str, tuple[PowerState, int | None]] = {}
        self._cpus: dict[str, int] = {}
        self._exact: Mapping[str, Decoder] = {
            ROUND_START.template: _request_decoder(partial(_round_start, seed=strategy_seed)),
            ROUND_EVALUATE.template: _request_decoder(_round_start),
            FORWARDED_UPDATE.template: self._update,
            MODEL_INDEX.template: _index,
            WORKLOADS_STATE.template: _rejected_starts,
            MODEL_ROLLBACK.template: _request_decoder(_rollback),
            MODEL_ADOPT.template: _request_decoder(_adopt),
            EXPERIMENT_START.template: _request_decoder(_experiment_start),
        }

    def __call__(self, received: ReceivedMessage, at: float) -> Any:  # noqa: PLR0911 - one per topic
        """Return the event for a message, or None if the message is irrelevant.

        Raises:
            RejectedError: If another service's retained message is malformed.
        """
        decoder = self._exact.get(received.topic)
        if decoder is not None:
            return decoder(received, at)
        if (ids := TASK_STATE.match(received.topic)) is not None:
            return (
                _task_state(received, at, **ids)
                or decode_preparation_task(received, at, **ids)
                or decode_survey_task(received, at, **ids)
            )
        if (ids := INITIAL_MODEL.match(received.topic)) is not None:
            return decode_initial_model(received, at, **ids) or decode_survey_reply(
                received, at, **ids
            )
        if (ids := SUM_STATE.match(received.topic)) is not None:
            return _sum_state(received, at, ids["sum_id"])
        if ids := FIT_TOTAL.match(received.topic) or FIT_HISTOGRAMS.match(received.topic):
            return decode_answer(self._spool, received, at, **ids)
        if (ids := PRESENCE.match(received.topic)) is not None:
            return self._presence(received, at, ids["proplet_id"])
        if (ids := LABELS.match(received.topic)) is not None:
            labels = OperatorLabels.decode(received.payload).labels if received.payload else {}
            return OperatorLabelsReceived(at, ids["proplet_id"], labels)
        if (ids := TELEMETRY.match(received.topic)) is not None:
            return self._telemetry(received, at, ids["proplet_id"])
        if (ids := TROUBLE.match(received.topic)) is not None:
            return ServiceFaultReported(at, ids["service"])
        return _request_decoder(_experiment_control)(received, at)

    def _presence(
        self, received: ReceivedMessage, at: float, proplet_id: str
    ) -> PropletPresenceReceived | PropletPresenceCleared:
        """Decode a presence message. Even a malformed one shows that the proplet exists."""
        if not received.payload:
            self._cpus.pop(proplet_id, None)
            is_removal = CLEANUP_PROPERTY not in received.properties
            return PropletPresenceCleared(at, proplet_id, is_removal)
        try:
            presence = Presence.decode(received.payload)
        except RejectedError:
            return PropletPresenceReceived(at, proplet_id)
        if presence.resources is not None:
            self._cpus[proplet_id] = presence.resources.cpus
        return PropletPresenceReceived(
            at, proplet_id, presence.status is PresenceStatus.OFFLINE, _capabilities(presence)
        )

    def _telemetry(
        self, received: ReceivedMessage, at: float, proplet_id: str
    ) -> TelemetryReceived | None:
        """Decode device telemetry, but only if it has transfers or its power or disk changed.

        All devices report every 10 s.
        """
        load, power = _LOAD.search(received.payload), MAINS
        if _NOT_MAINS.search(received.payload) is not None:
            telemetry = Telemetry.decode(received.payload)
            is_low = telemetry.battery is not None and telemetry.battery < MIN_BATTERY_PERCENT
            power = PowerState(is_low, telemetry.on_power is True, telemetry.thermal in _HOT)
            power = replace(
                power,
                unplugged=telemetry.on_power is False,
                paused=telemetry.is_paused,
                disk_full=telemetry.trouble_code == TroubleCode.DISK_FULL,
            )
        cpus = self._cpus.get(proplet_id)
        if load is not None and cpus is not None:
            power = replace(power, busy=int(load[1]) >= cpus)
        readings, transfers = (power, _free_disk_mb(received.payload)), _transfers(received)
        if self._readings.get(proplet_id, (MAINS, None)) == readings and not transfers:
            return None
        self._readings[proplet_id] = readings
        return TelemetryReceived(at, proplet_id, *readings, transfers)

    def _update(self, received: ReceivedMessage, at: float) -> Any:
        sources = [value for name, value in received.properties if name == SOURCE_TOPIC]
        # The manager replaces all source topics with one. Any other count is not from the manager.
        if len(sources) == 1 and (total_ids := ROUND_TOTAL.match(sources[0])) is not None:
            return self._total(received, at, total_ids["round_id"])
        ids = ROUND_UPDATE.match(sources[0]) if len(sources) == 1 else None
        if ids is None:
            detail = f"update has invalid source topics {sources[:3]!r:.200}"
            return RequestRejected(at, BAD_SOURCE, detail)
        round_id, sender = ids["round_id"], ids["proplet_id"]
        try:
            if received.content_type == MANIFEST_CONTENT_TYPE:
                return UpdateManifestArrived(
                    at, round_id, sender, Manifest.decode(received.payload)
                )
            arrival = self._spool.store_update(round_id, sender, received.payload)
        except RejectedError as error:
            if evaluation := parse_evaluation(received.payload):
                missing, noised = non_finite_metrics(received.payload), is_private(received.payload)
                pooled = pooled_values(received.payload)
                return EvaluationArrived(
                    at,
                    round_id,
                    sender,
                    evaluation,
                    missing,
                    noised,
                    pooled,
                    evaluation_provenance(received.payload),
                )
            return UpdateUnreadable(at, round_id, sender, error.refusal, error.detail)
        return UpdateArrived(at, round_id, arrival)

    def _total(self, received: ReceivedMessage, at: float, round_id: str) -> Any:
        try:
            if received.content_type == MANIFEST_CONTENT_TYPE:
                return SecureTotalManifestArrived(at, round_id, Manifest.decode(received.payload))
            return SecureTotalArrived(
                at, round_id, self._spool.store_total(round_id, received.payload)
            )
        except RejectedError as error:
            return RequestRejected(
                at, error.refusal, f"the total of round '{round_id}': {error.detail}"
            )


def _free_disk_mb(telemetry: bytes) -> int | None:
    """Return the free disk space in telemetry, rounded up so that small changes cause no event."""
    if (match := _DISK_FREE.search(telemetry)) is None:
        return None
    free_mb = int(match[1])
    step = 1 << max(0, free_mb.bit_length() - _DISK_PRECISION_BITS)
    return -(-free_mb // step) * step


def _transfers(telemetry: ReceivedMessage) -> tuple[TransferProgress, ...]:
    """Return the largest transfer of each task in a device's telemetry."""
    if b'"transfers"' not in telemetry.payload:
        return ()
    return tuple(largest_by_task(Telemetry.decode(telemetry.payload).transfers or ()).values())


def _capabilities(presence: Presence) -> PropletCapabilities:
    presence = upgrade_readers(presence, load_purposes())
    return PropletCapabilities(
        asleep=presence.status is PresenceStatus.ASLEEP,
        draining=presence.draining,
        incompatibility=find_incompatibility(presence),
        labels=presence.effective_labels,
        runtimes=presence.runtimes,
        programs=presence.programs,
        mounts=presence.mounts,
        mount_tags=presence.mount_tags or {},
        min_sum_devices=presence.sums_of,
        budgets=frozenset(presence.budgets),
        budget_details=presence.budgets,
        projects=presence.projects or (),
        readers={
            mount: readers
            for mount in presence.guarded
            if (readers := presence.readers_of(mount)) is not None
        },
        limits=DeviceLimits.of(presence),
        needs_retained_chunks=not presence.supports_on_demand,
        caches_stable_parts=presence.supports_on_demand,
        task_prefixes=frozenset(
            task_id.partition(DERIVED_SEPARATOR)[0] for task_id in presence.unfinished
        ),
        owner_terms=extract_owner_terms(presence) if presence.guarded else None,
    )


def _request_decoder(decoder: Decoder) -> Decoder:
    """Wrap a request decoder to reject retained messages and turn rejections into events."""

    def decode(received: ReceivedMessage, at: float) -> Any:
        if received.retain:
            detail = f"{received.topic} is retained"
            return RequestRejected(at, RETAINED_REQUEST, detail)
        try:
            return decoder(received, at)
        except RejectedError as error:
            return RequestRejected(at, error.refusal, f"{received.topic}: {error.detail}")

    return decode


def _sha256(payload: bytes) -> str:
    return hashlib.sha256(payload).hexdigest()


def _round_start(
    received: ReceivedMessage, at: float, seed: str | None = None
) -> RoundRequested | RoundRequestInvalid | None:
    payload, sha256 = received.payload, _sha256(received.payload)
    kind = EvaluationStart if received.topic == ROUND_EVALUATE.template else RoundStart
    try:
        start = kind.decode(payload)
    except RejectedError as error:
        round_id = _extract_round_id(payload)
        if round_id is None:
            kind.decode_handwritten(payload)  # Reports a misspelled `round_id`.
            raise
        return RoundRequestInvalid(
            at, round_id, sha256, error.refusal, error.detail, received.topic, payload
        )
    # A reserve call is meant for the manager. This coordinator sent it for an existing round.
    if start.reserve_for:
        return None
    secret = _strategy_secret(start, seed)
    start = start.with_notices(decode_notices(received.properties))
    return RoundRequested(
        at, start, payload.decode(), sha256, received.requester, secret, received.is_redelivery
    )


def _strategy_secret(start: RoundStart, seed: str | None) -> str:
    """Return the secret for a custom strategy's random numbers; empty for a built-in strategy."""
    if start.strategy is None or start.strategy in BUILT_IN_STRATEGIES:
        return ""
    if seed is None:
        return secrets.token_hex(32)
    is_experiment = DERIVED_SEPARATOR in start.round_id
    draw = sampling_id(start.round_id, seed_of(start.hyperparams) if is_experiment else None)
    return _sha256(f"{seed} {draw}".encode())


def _extract_round_id(payload: bytes) -> str | None:
    """Extract the round id from an invalid start request, or return None if it has no valid one."""
    try:
        text = read_object(payload).get("round_id")
    except RejectedError:
        match = _ROUND_ID.search(payload)
        round_id = match[1].decode() if match else ""
    else:
        round_id = str(text) if isinstance(text, str) and _ID.fullmatch(text) else ""
    return round_id if 0 < len(round_id) <= MAX_DERIVED_LENGTH else None


def _rollback(received: ReceivedMessage, at: float) -> RollbackRequested:
    request = decode_request(Rollback, received.payload)
    return RollbackRequested(at, request, analyst_name(received.requester))


def _adopt(received: ReceivedMessage, at: float) -> ModelAdoptionRequested:
    return ModelAdoptionRequested(at, decode_request(Adopt, received.payload))


def _experiment_start(received: ReceivedMessage, at: float) -> ExperimentRequested:
    payload = received.payload
    kind = ExperimentSubmission if b'"preparation"' in payload else ExperimentStart
    order, ignored = kind.decode_handwritten(payload)
    reject_misplaced_dp_settings(read_json(payload), kind.known_fields())
    preparation = order.preparation if isinstance(order, ExperimentSubmission) else None
    stored = payload if preparation is None else ExperimentStart.decode(payload).encode()
    order = order.with_notices(decode_notices(received.properties))
    return ExperimentRequested(
        at,
        order,
        stored.decode(),
        _sha256(payload),
        received.requester,
        ignored,
        preparation,
        received.is_redelivery,
    )


def _experiment_control(
    received: ReceivedMessage, at: float
) -> ExperimentStopRequested | ExperimentResumeRequested | None:
    payload, user = received.payload or b"{}", received.requester
    if (ids := EXPERIMENT_RESUME.match(received.topic)) is not None:
        resume = decode_request(ExperimentResume, payload)
        return ExperimentResumeRequested(at, ids["experiment_id"], resume, user)
    if (ids := EXPERIMENT_STOP.match(received.topic)) is None:
        return None
    stop = decode_request(ExperimentStop, payload)
    return ExperimentStopRequested(at, ids["experiment_id"], stop.reason, user, bool(stop.now))


def _index(received: ReceivedMessage, at: float) -> ModelIndexReceived | None:
    return ModelIndexReceived(at, ModelIndex.decode(received.payload)) if received.payload else None


def _rejected_starts(received: ReceivedMessage, at: float) -> RoundStartsRejected:
    """Decode the manager's rejected round starts, ignoring launches from other topics."""
    payload = received.payload
    if not payload:
        return RoundStartsRejected(at, {})
    state = WorkloadsState.decode(payload)
    rejected = [launch for launch in state.refused_launches if launch.topic in _LAUNCHES]
    topics = [topic for binding in state.bindings for topic in binding.launches]
    return RoundStartsRejected(
        at,
        {launch.sha256: launch.reason for launch in rejected[-MAX_REFUSED_LAUNCHES:]},
        unbound=not any(matches(topic, ROUND_START.template) for topic in topics),
        lacks_fit_binding=not any(matches(topic, FIT_START.template) for topic in topics),
        lacks_follow_ups=not any(
            FIT_START.template in binding.launches and CONTINUES in binding.defaults
            for binding in state.bindings
        ),
        limits=binding_limits(state),
        bindings=_round_bindings(state),
        lacks_client_hyperparams=any(
            ROUND_START.template in binding.launches and CLIENT_HYPERPARAMS not in binding.defaults
            for binding in state.bindings
        ),
    )


def _round_bindings(state: WorkloadsState) -> RoundBindings:
    if state.launch_fields is None:
        return RoundBindings(fields=None)
    return RoundBindings(
        tuple(topic for topic in _STARTS if topic in (state.confirmed_topics or ())),
        {
            topic: fields
            for topic in _STARTS
            for topic_filter, fields in state.launch_fields.items()
            if matches(topic_filter, topic)
        },
        tuple(
            topic
            for topic in _STARTS
            for topic_filter, defaults in (state.output_defaults or {}).items()
            if matches(topic_filter, topic) and defaults.get("update_type") == UpdateType.SUM
        ),
    )


def _task_state(
    received: ReceivedMessage, at: float, task_id: str
) -> TaskStateChanged | SumTaskChanged | None:
    """Decode a task's state message into an event, if a federated round launched the task.

    The launch key is the id of the round, or of a fit's sum.
    """
    if not any(topic.encode() in received.payload for topic in _LAUNCHES):
        return None
    state = TaskState.decode(received.payload)
    if state.task_id != task_id:
        text = f"the state of task '{state.task_id}' arrived on the wrong topic, {received.topic}"
        raise RejectedError(MALFORMED, text)
    launch = state.launch
    if launch is None or launch.topic not in _LAUNCHES:
        return None
    participant = state.task_id.removeprefix(launch.key + DERIVED_SEPARATOR)
    detail = _detail(state)
    task = TaskInfo(
        state.task_id,
        state.state,
        launch.sha256,
        state.reason,
        detail,
        run_time_s=_run_time_s(state),
        awaits_confirmation=state.state is TaskStatus.QUEUED
        and state.message_code == MessageCode.AWAITING_CONFIRMATION,
        held_attempt=state.attempt
        if state.message_code == MessageCode.AWAITING_RETRY_DECISION
        else None,
        provenance=_provenance(state),
        message_code=state.message_code,
        is_job_queued=state.state is TaskStatus.RUNNING and bool(describe_queueing(state.progress)),
        # Exceed each limit by one, so that the notices show what was truncated.
        warnings=tuple(
            text[: MAX_TEXT_CHARS + 1] for text in warnings_in(state.progress)[: MAX_PER_CODE + 1]
        ),
        warning_codes=tuple(
            code[:_MAX_CODE_CHARS] for code in warning_codes_in(state.progress)[: MAX_PER_CODE + 1]
        ),
    )
    event = SumTaskChanged if launch.topic == FIT_START.template else TaskStateChanged
    return event(at, launch.key, participant, task)


def _provenance(state: TaskState) -> Provenance | None:
    """Return the code that a task reported, or else the project that its image names (CODE-004)."""
    reported = Provenance.parse((state.progress or {}).get(PROVENANCE))
    digest = project_digest(state.image or "")
    return reported or (None if digest is None else Provenance(project=digest))


def _run_time_s(state: TaskState) -> float | None:
    """Return a task's run time in seconds, or None if it does not reflect the device's speed."""
    usage, durations = state.usage, state.durations
    began = state.state is TaskStatus.RUNNING or durations.running_s or usage is not None
    if not began or state.attempt > 1 or (usage is not None and usage.resumed):
        return None
    # Prefer the device's own timing, which excludes first compilation and manager lag.
    return durations.running_s if usage is None or usage.wall_s is None else usage.wall_s


def _sum_state(received: ReceivedMessage, at: float, sum_id: str) -> SecureSumFinished | None:
    """Decode the outcome of a finished secure sum. A round and its sum share the same id."""
    state = SumState.decode(received.payload) if received.payload else None
    if state is None or not state.state.final:
        return None
    problem = None if state.state is SumStatus.ADDED else state.message or state.reason
    return SecureSumFinished(
        at,
        sum_id,
        state.missing,
        problem,
        state.unextended or (),
        state.excluded or (),
        state.message,
    )


def _was_signalled(state: TaskState) -> bool:
    """Return whether a signal terminated a task's program."""
    if (state.image or "").startswith(PROGRAM_SCHEME) and state.exit_code in _SIGNAL_EXIT_CODES:
        return True
    return mentions_signal(state.message or "")


def _detail(state: TaskState) -> str | None:
    """Summarize in one line why a task failed or is waiting, from its stderr or state message."""
    message = state.message or ""
    guest_error = (
        find_error_line(state.stderr_tail or "") if state.reason in _GUEST_FAILURES else ""
    )
    parts = [guest_error]
    if guest_error and state.reason == FailureReason.TRAP and guest_error in message:
        parts = [message]
    elif not guest_error or state.reason != FailureReason.EXIT_CODE:
        parts.append(message)
    elif _was_signalled(state):
        parts = [message]  # The signal is more informative than the earlier output.
    elif (offset := message.find(f": {guest_error} (")) >= 0:
        parts = [message[offset + 2 :]]  # The same error, plus the missing permission.
    line = " ".join("; ".join(filter(None, parts)).split())
    # A refusal for lack of consent ends in the owner's command, which must stay whole.
    lacks_consent = state.message_code in (MessageCode.NEEDS_CONSENT, MessageCode.CONSENT_WITHDRAWN)
    if len(line) > (limit := _MAX_DETAIL_LENGTH * (3 if lacks_consent else 1)):
        line = line[: limit - 1] + "…"
    return line or None
