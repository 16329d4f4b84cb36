"""Rejection reasons of the task protocol (codes 2xx)."""

from typing import Final

from roost.wire.refusal import Refusal, collect_refusals

LAUNCH_FIELD: Final = Refusal(
    201, "launch_field", "Send the field, or give it a default in the binding."
)
LAUNCH_TASK: Final = Refusal(202, "launch_task", "Send a task request that matches the schema.")
LAUNCH_KEY_REUSED: Final = Refusal(
    203,
    "launch_key_reused",
    "Use a new id, or a binding with `every_message`; the first launch remains in effect.",
)
LAUNCH_LIST: Final = Refusal(204, "launch_list", "Send a non-empty list of distinct ids.")
UNKNOWN_TASK: Final = Refusal(205, "unknown_task", "Check the id with `roost task list`.")
TASK_ENDED: Final = Refusal(206, "task_ended", "Nothing to do: the task has ended.")
FORWARD_TOO_LARGE: Final = Refusal(
    207, "forward_too_large", "Send it as a blob with a manifest, or raise the broker's limit."
)
BINDING_INVALID: Final = Refusal(208, "binding_invalid", "Correct the file and reload.")
DATA_REFUSED: Final = Refusal(
    209, "data_refused", "Ask the device's owner to allow it there: `roost data allow`."
)
PROTOCOL_VERSION: Final = Refusal(
    210, "protocol_version", "Update the device; it may be one release behind the server."
)
REQUEST_GONE: Final = Refusal(211, "request_gone", "Submit a new request with `roost task run`.")
OUTPUTS_GONE: Final = Refusal(212, "outputs_gone", "Run the task again: `roost task rerun`.")
QUEUE_FULL: Final = Refusal(
    213,
    "queue_full",
    "Retry when some tasks have finished, or raise the manager's ROOST_MAX_TASKS.",
)
NOT_CONFIRMED: Final = Refusal(
    214,
    "not_confirmed",
    "Start the consumer. If it was replaced, publish an empty retained message on its topic.",
)
STALE_INPUT: Final = Refusal(
    215,
    "stale_input",
    "Nothing to do. To return to the earlier version, publish it while the manager is running.",
)
UNKNOWN_PROPLET: Final = Refusal(216, "unknown_proplet", "Check the name with `roost device list`.")
SCHEDULE_INVALID: Final = Refusal(
    220,
    "schedule_invalid",
    "Correct the schedule and set it again; the previous one remains in effect.",
)
UNKNOWN_SCHEDULE: Final = Refusal(
    221, "unknown_schedule", "Check the name with `roost schedule list`."
)

TASK_REFUSALS: Final = collect_refusals(globals())
