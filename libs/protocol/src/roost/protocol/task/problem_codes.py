"""The codes of the problems that the manager publishes. Readers must accept other codes."""

from enum import StrEnum
from typing import Final

from roost.wire import problems

DATASET_MISSING_FOR_S: Final = 3600.0
"""How long a lost dataset remains a problem, because its owner may have removed it on purpose."""


class ProblemCode(StrEnum):
    """A type of problem of a device, a task, a service, a schedule or the server."""

    DEVICE_OFFLINE = "device_offline"
    DEVICE_FAULT = "device_fault"
    DEVICE_DUPLICATE = "device_duplicate"
    DEVICE_INCOMPATIBLE = "device_incompatible"
    SERVICE_CRASHING = "service_crashing"
    SERVICE_NOT_STARTED = "service_not_started"
    SERVICE_ERRORS = "service_errors"
    SERVICE_INPUT_MISSING = "service_input_missing"
    SERVICE_FLAGGING = "service_flagging"
    SERVICE_OUT_OF_RANGE = "service_out_of_range"
    LOCAL_BROKER_DOWN = "local_broker_down"
    INPUT_MISSING = "input_missing"
    LABELS_UNMATCHED = "labels_unmatched"
    LABELS_MISSING = "labels_missing"
    CLOCKS_DISAGREE = "clocks_disagree"
    SENSORS_AMBIGUOUS = "sensors_ambiguous"
    INPUTS_UNCHOSEN = "inputs_unchosen"
    FREE_TEXT_INPUT = "free_text_input"
    DECLARATION_REFUSED = "declaration_refused"
    COLLECTION_STALLED = "collection_stalled"
    UPDATE_FAILED = "update_failed"
    TASK_WAITING = "task_waiting"
    SCHEDULE_FAILING = "schedule_failing"
    SCHEDULE_INVALID = "schedule_invalid"
    SCHEDULE_SKIPPING = "schedule_skipping"
    SERVER_DOWN = problems.SERVER_DOWN
    DISK_FULL = problems.DISK_FULL
    ALERTS_UNDELIVERED = "alerts_undelivered"
    BACKUP_MISSING = "backup_missing"
    CERTIFICATE_EXPIRING = "certificate_expiring"
    BRIDGE_DOWN = "bridge_down"
    DATASET_MISSING = "dataset_missing"
    CLOCK_SKEW = "clock_skew"
    TASKS_FAILING = "tasks_failing"
    SCHEDULE_UNMATCHED = "schedule_unmatched"
