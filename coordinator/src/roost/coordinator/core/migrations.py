"""Migrations of the coordinator's stored state. Entries are only ever appended.

Version 1 is the first recorded format (tests/upgrade/states). The migrations work on JSON and
import none of today's state classes, so that later changes do not alter them.
"""

import json
from typing import Any, Final, TypeAlias

from roost.chassis.core import Migration

_Json: TypeAlias = dict[str, Any]
_GROUPS: Final = {
    "origin": {
        "order_sha256": "sha256",
        "fingerprint": "fingerprint",
        "ignored_fields": "ignored_fields",
        "continues": "continues",
    },
    "timing": {
        "started_at": "started_at",
        "round_ended_at": "round_ended_at",
        "lasted": "durations",
    },
    "devices": {
        "sampling_seed": "sampling_seed",
        "turns": "invitations",
        "ready": "ready",
        "busy": "stragglers",
        "in_use": "straggler_models",
        "clients": "clients",
        "wide_devices": "wide_encoding",
    },
    "evaluations": {"measured": "done", "unmeasurable": "lacks_samples"},
    "patience": {"best": "best", "in_vain": "rounds_without_gain"},
    "diagnostics": {
        name: name for name in ("notices", "device_failures", "contributed", "has_metrics")
    },
}
"""For each new group of an experiment's fields, the new name of each old field."""
_UNCHANGED: Final = (
    "experiment_id", "rounds", "model_uri", "requester", "message", "current_round", "completed",
    "failed", "restored_uri", "traffic", "privacy", "results", "promotion",
)  # fmt: skip


def _with_phase(old: _Json) -> _Json:
    """Convert an experiment whose phase followed from its flags. A release may lack any of them."""
    new: _Json = {name: old[name] for name in _UNCHANGED if name in old}
    for group, names in _GROUPS.items():
        new[group] = {new_name: old[name] for name, new_name in names.items() if name in old}
    if quorum := old.get("quorum"):
        new["devices"]["quorum"] = [quorum, max(quorum, len(old.get("invited", ())))]
    baselines = old.get("results", {}).get("baselines") or {}
    phase = _infer_phase(old, baselines.pop("request", ""))
    return new | {
        "payload": old["order"],
        "schedule": old.get("timetable"),
        "is_stopping": old["status"] == "stopping",
        "phase": phase,
        "history": [f"{phase['name']} (migrated)"],
    }


def _infer_phase(old: _Json, baseline_request: str) -> _Json:
    if old["status"] not in ("running", "stopping"):
        return {"outcome": old["status"], **_infer_final_phase(old, baseline_request)}
    if old.get("submission"):
        return {"name": "preparing", "submission": old["submission"]}
    if old.get("comparison"):
        return {"name": "comparing", "comparison": old["comparison"]}
    if "." in (old.get("current_round") or "").rpartition(":")[2]:
        return {"name": "evaluating"}
    request, faults = json.loads(old["order"]), old.get("awaits_storage", [])
    has_conditions = request.get("choose") == "fair" or request.get("at_least") is not None
    if not old.get("invited") and (has_conditions or faults):
        return {"name": "waiting", "storage_faults": faults}
    own = ("invited", "quorum", "steps", "client_hyperparams")
    return {"name": "training", **{name: old[name] for name in own if name in old}}


def _infer_final_phase(old: _Json, baseline_request: str) -> _Json:
    if baseline_request:
        return {"name": "local baselines", "request": baseline_request}
    if old.get("measuring"):
        evaluators, timeout_s = old.get("measurers", []), old.get("within_s", 0.0)
        return {"name": "final evaluation", "evaluators": evaluators, "timeout_s": timeout_s}
    return {"name": "ended", "submission": old.get("submission")}


_ROUND_GROUPS: Final = {
    "tally": ("invited", "updates", "held", "failures", "out", "diverged", "unreachable_since"),
    "timing": ("extension_s", "is_overtime", "wait_status", "checks", "check_at"),
    "outcome": ("version", "model_topic", "worse_than", "reason", "message", "ended_at"),
    "origin": ("requester", "ignored_fields", "frees_id", "short_copy"),
    "rejections": ("refusals", "uninvited", "last_refusal"),
    "diagnostics": (
        "notices", "device_failures", "first_failed", "columns", "resumed", "non_trainable",
        "lost_attribute", "category_warning",
    ),
    "metrics": ("objective", "pooled_scores", "totals"),
    "stragglers": ("max_staleness", "earlier"),
    "accounting": ("privacy", "carried"),
}  # fmt: skip
"""For each new group of a round's fields, the old names of its fields."""
_RENAMED_IN_ROUND: Final = {
    "refusals": "by_reason",
    "last_refusal": "last",
    "earlier": "launches",
    "privacy": "spent",
    "called": "reserve_calls",
}


def _group_round(old: _Json) -> _Json:
    """Convert a round whose fields were not grouped. A release may lack any of them."""
    group_of = {name: group for group, names in _ROUND_GROUPS.items() for name in names}
    new: _Json = {}
    for name, value in old.items():
        target = new.setdefault(group_of[name], {}) if name in group_of else new
        target[_RENAMED_IN_ROUND.get(name, name)] = value
    return new


def _with_check_as_phase(old: _Json) -> _Json:
    """Convert an experiment whose table check, if any, was a field of its waiting phase."""
    phase = dict(old["phase"])
    if check := phase.pop("table_check", None):
        phase = {("name" if field == "step" else field): value for field, value in check.items()}
    return old | {"phase": phase}


MIGRATIONS: Final = (
    # Stored: 0.4.0
    Migration(
        "An experiment stores its phase, and schedules no longer request a clock reading.",
        {"experiment": _with_phase},
        {"ReadClock": lambda _effect: None},
    ),
    # Stored: 0.5.0
    Migration(
        "A round's fields are grouped by concern, and the steps of a table check are phases.",
        {"round": _group_round, "experiment": _with_check_as_phase},
    ),
)
"""The first entry migrates version 1 to version 2, and so on."""
