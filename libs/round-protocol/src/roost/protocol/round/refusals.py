"""Rejection reasons of the round protocol (codes 3xx)."""

from typing import Final

from roost.wire.refusal import Refusal, collect_refusals

# Starts
ROUND_REUSED: Final = Refusal(
    301, "round_reused", "Use a new round_id; the first request stays in effect."
)
BAD_POLICY: Final = Refusal(302, "bad_policy", "Fix the round's settings.")
UNKNOWN_MODEL: Final = Refusal(303, "unknown_model", "Use a model_uri that the index lists.")
UNKNOWN_PARTICIPANT: Final = Refusal(
    304, "unknown_participant", "Invite proplets that have connected before."
)
UNREACHABLE_QUORUM: Final = Refusal(
    305, "quorum_unreachable", "Fix the errors in the verdicts, then start a new round."
)
TIMED_OUT: Final = Refusal(
    306, "timed_out", "Fix the cause of the missing updates, then start a new round."
)
BAD_EXPERIMENT: Final = Refusal(
    307, "bad_experiment", "Fix the request and use a new experiment_id."
)
UNKNOWN_LINEAGE: Final = Refusal(
    308,
    "unknown_lineage",
    "Continue from it with `roost model adopt NAME`, or create a new model with "
    "`roost model init --model NEW`.",
)
NOT_LAUNCHED: Final = Refusal(
    309, "not_launched", "Fix the problem that the manager reported, and use a new round_id."
)
NOT_MEASURED: Final = Refusal(
    310,
    "not_measured",
    "Hold out samples with the hyperparameter `holdout`, or specify a test device.",
)
NO_SUM: Final = Refusal(
    311,
    "no_sum",
    "Fix the failed or offline devices, or omit them from `participants`, and start a new round.",
)
MODEL_TOO_LARGE: Final = Refusal(
    312, "model_too_large", "Raise that limit or invite other devices."
)
CANCELLED: Final = Refusal(313, "cancelled", "`roost experiment resume ID` repeats it.")
NOT_RESUMABLE: Final = Refusal(314, "not_resumable", "Change the request, or start an experiment.")
FIT_FAILED: Final = Refusal(
    315, "fit_failed", "After a fix, `roost experiment resume ID` continues the fit."
)

# Updates
DUPLICATE: Final = Refusal(320, "duplicate", "No action needed: the first update counts.")
NOT_INVITED: Final = Refusal(321, "not_invited", "Add the proplet to the round's participants.")
WRONG_BASE: Final = Refusal(322, "wrong_base", "Train on the round's model_uri.")
WRONG_SHAPE: Final = Refusal(323, "wrong_shape", "Return exactly the base model's tensors.")
NOT_FINITE: Final = Refusal(324, "not_finite", "Lower the learning rate or check the data.")
BAD_SAMPLES: Final = Refusal(325, "bad_samples", "Send a num_samples from 1 to max_samples.")
UPDATE_TOO_LARGE: Final = Refusal(
    326, "update_too_large", "Return parameters of the same size as the base model."
)
LATE: Final = Refusal(327, "late", "No action needed: the round had already closed.")
UNKNOWN_ROUND: Final = Refusal(328, "unknown_round", "Start the round first.")
BAD_SOURCE: Final = Refusal(329, "bad_source", "Only the manager may publish to this topic.")
WRONG_ROUND: Final = Refusal(330, "wrong_round", "Send the same round_id as in the topic.")
BAD_UPDATE: Final = Refusal(331, "bad_update", "Use the update format of the round protocol.")
BLOB_UNAVAILABLE: Final = Refusal(332, "blob_unavailable", "Publish the blob's chunks again.")
OTHER_LAUNCH: Final = Refusal(
    333,
    "other_launch",
    "Use a new round_id: the manager and the coordinator received different requests.",
)
AVERAGE_FAILED: Final = Refusal(334, "average_failed", "See the coordinator's log.")
OTHER_COLUMNS: Final = Refusal(
    335,
    "other_columns",
    "Create the model with `roost model init --dataset`, so that columns are matched by name.",
)
TOO_EARLY: Final = Refusal(336, "too_early", "No action needed: the update is requested again.")
NOT_PRIVATE: Final = Refusal(
    337,
    "not_private",
    "Upgrade Roost on that device: its program does not support differential privacy.",
)

# Models
BAD_MODEL: Final = Refusal(340, "bad_model", "Use the model format of the round protocol.")
VERSION_TAKEN: Final = Refusal(341, "version_taken", "A version is never overwritten.")
VERSION_GAP: Final = Refusal(342, "version_gap", "Publish the next version.")
WRONG_DIGEST: Final = Refusal(
    343, "wrong_digest", "Republish the model with a digest that matches its tensors."
)
WRONG_PARENT: Final = Refusal(344, "wrong_parent", "Specify a version that the index lists.")
UNKNOWN_VERSION: Final = Refusal(345, "unknown_version", "Specify a version that the index lists.")
MODEL_IN_USE: Final = Refusal(
    346, "model_in_use", "Wait until it has finished, or run `roost experiment stop ID`."
)
NO_DISK_SPACE: Final = Refusal(
    347, "no_disk_space", "Free up space on the server, for example with `roost model remove`."
)
BAD_MODEL_REQUEST: Final = Refusal(348, "bad_model_request", "Change the request.")
STALE_EVIDENCE: Final = Refusal(
    349, "stale_evidence", "Compare the version with the one that is in production now."
)
PROTECTED_MODEL: Final = Refusal(350, "protected_model", "The version in production is unchanged.")

ROUND_REFUSALS: Final = collect_refusals(globals())
