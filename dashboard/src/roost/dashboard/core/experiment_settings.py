"""Describe an experiment's settings, and how they differ from those of other experiments."""

import json
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Any, Final

from roost.client.formatting.quantities import shorten_digests
from roost.client.state.entity_summaries import natural_sort_key
from roost.client.state.read_model import ALL_EXPERIMENTS, EntityKind, ReadModel, format_topic
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentStart, ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.protocol.task.projects import format_project, project_digest
from roost.wire.name_lists import abbreviate_names

_LABELS: Final = {
    "hyperparams.lr": "Learning rate",
    "hyperparams.epochs": "Passes over the data",
    "hyperparams.batch_size": "Batch size",
    "hyperparams.dataset": "Data",
    "hyperparams.holdout": "Share held out",
    "hyperparams.dp_sgd": "Differential privacy",
    "participants": "Devices",
    "among": "Devices",
    "at_least": "Ready devices needed",
    "idle": "Only idle devices",
    "on_power": "Only devices on power",
    "cron": "A round at",
    "zone": "Time zone",
    "within_s": "Seconds that a round may begin late",
    "reserve": "Reserve",
    "reserve_after_s": "Seconds until the reserve is called",
    "participants_per_round": "Devices in each round",
    "k_of_n": "Updates needed",
    "model_uri": "Began with",
    "task_wasm_image": "Program",
    "strategy": "Averaged by",
    "update_type": "Updates travel as",
    "work_s": "Seconds of work on each device",
    "timeout_s": "Seconds for a round",
    "deadline_s": "Hard limit for a round (seconds)",
    "until.accuracy": "Ends at accuracy",
    "until.loss": "Ends at loss",
    "until.patience": "Ends after rounds without progress",
    "until.seconds": "Ends after seconds",
    "until.megabytes": "Ends after MB",
}
"""Labels in display order. Other settings follow, labeled after their request fields.

The labels are JSON keys of the REST API, so they cannot be reworded. The page translates them.
"""
_DISPLAY_ORDER: Final = {name: place for place, name in enumerate(_LABELS)}
_GROUPS: Final = ("hyperparams", "strategy_settings", "until")
_HIDDEN_FIELDS: Final = ("v", "rounds", "timeout_is_default", "recipe", "refit")
_UNSET: Final = "not set"
_VALUE_TEXTS: Final[Mapping[tuple[str, str | bool], str]] = {
    ("update_type", "sum"): "secure aggregation",
    ("local_baselines", True): "yes",
    ("promote", True): "yes",
    ("idle", True): "yes",
    ("on_power", True): "yes",
}
_PROGRAM: Final = _LABELS["task_wasm_image"]
_BUILT_IN, _UPLOADED = "the built-in trainer", "uploaded program"
_DIGEST_DIGITS: Final = 8
_DEFAULT_DATASET: Final = ("hyperparams.dataset", "train")
_MAX_NAMES_SHOWN, _MAX_TEXT_CHARS, _CACHE_SIZE = 3, 120, 4096


def describe_settings(site: ReadModel, experiment_id: str) -> dict[str, str]:
    """Return an experiment's non-default settings, keyed by their display label.

    A built-in or uploaded program is omitted if most experiments use it.
    """
    by_label = dict(_requested_settings(site, experiment_id))
    program = by_label.get(_PROGRAM, "")
    if program.startswith((_BUILT_IN, _UPLOADED)) and program == _majority_settings(site)[_PROGRAM]:
        del by_label[_PROGRAM]
    return by_label


def differing_settings(site: ReadModel, experiment_id: str) -> dict[str, str]:
    """Return the settings in which an experiment differs from the majority of experiments."""
    own = _requested_settings(site, experiment_id)
    if not own:  # Its request was too large to include in its state.
        return {}
    usual = _majority_settings(site)
    common = (label for label, text in usual.items() if text not in (None, _UNSET))
    values = {label: own.get(label, _UNSET) for label in (*own, *common)}
    return {label: text for label, text in values.items() if text != usual[label]}


def _requested_settings(site: ReadModel, experiment_id: str) -> Mapping[str, str]:
    state = site.retained[format_topic(EXPERIMENT_STATE, experiment_id)].payload
    return _settings(state, site.trainers)


def _majority_settings(site: ReadModel) -> Mapping[str, str | None]:
    """Return the value that most experiments use for each setting, or None without a majority."""
    return site.cached_experiment_value(ALL_EXPERIMENTS, "usual", lambda: _compute_majority(site))


def _compute_majority(site: ReadModel) -> Mapping[str, str | None]:
    requests = [
        values
        for id_ in site.summaries(EntityKind.EXPERIMENT)
        if (values := _requested_settings(site, id_))
    ]
    counts: dict[str, Counter[str]] = {}
    for request in requests:
        for label, text in request.items():
            counts.setdefault(label, Counter())[text] += 1
    usual: dict[str, str | None] = {}
    for label, count in counts.items():
        count[_UNSET] += len(requests) - count.total()
        ((text, most),) = count.most_common(1)
        usual[label] = text if 2 * most > len(requests) else None
    return usual


@lru_cache(maxsize=_CACHE_SIZE)
def _settings(state: bytes, trainers: tuple[str, ...]) -> Mapping[str, str]:
    order = ExperimentState.model_validate_json(state).order or {}
    fields = sorted(
        _flatten(order),
        key=lambda pair: (_DISPLAY_ORDER.get(pair[0], len(_DISPLAY_ORDER)), pair[0]),
    )
    labelled: dict[str, str] = {}
    for name, value in fields:
        label = _LABELS.get(name) or name.rpartition(".")[2].replace("_", " ").capitalize()
        labelled[name if label in labelled else label] = (
            _describe_program(value, trainers)
            if name == "task_wasm_image"
            else _format_setting(name, value, order)
        )
    return labelled


def _flatten(order: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, value in order.items():
        field = ExperimentStart.model_fields.get(name)
        if (
            name in _HIDDEN_FIELDS
            or value in (None, [])
            or (field is not None and value == field.default)
        ):
            continue
        if name in _GROUPS and isinstance(value, dict):
            inner = ((f"{name}.{k}", v) for k, v in value.items() if v is not None)
            yield from (pair for pair in inner if pair != _DEFAULT_DATASET)
        else:
            yield name, value


def _format_setting(name: str, value: Any, order: Mapping[str, Any]) -> str:
    if name in _FORMATTERS:
        return _FORMATTERS[name](value)
    if name == "k_of_n":
        invited = order.get("participants_per_round") or len(order.get("participants", ()))
        return "all" if value in (invited, MAX_PARTICIPANTS) else _text(value)
    if name == "model_uri":
        return " v".join(value.removeprefix("fl/models/").rsplit("_v", 1))
    if name == "until.accuracy":
        return f"{value * 100:.6g}%"
    if name == "hyperparams.dp_sgd" and isinstance(value, dict) and "epsilon" in value:
        return f"epsilon {_text(value['epsilon'])}"
    return (isinstance(value, str | bool) and _VALUE_TEXTS.get((name, value))) or _text(value)


def _describe_program(images: str, trainers: tuple[str, ...]) -> str:
    """Name a request's preferred image. The others are fallbacks, which depend on the devices."""
    preferred = images.partition(" ")[0]
    if preferred.startswith("blob:"):
        blob = preferred.rpartition("/")[2]
        if blob in trainers[:1]:
            return _BUILT_IN
        if blob in trainers:  # It can train differently.
            return f"{_BUILT_IN} of an earlier release ({blob[:_DIGEST_DIGITS]})"
        return f"{_UPLOADED} {blob[:_DIGEST_DIGITS]}"
    if digest := project_digest(preferred):
        return format_project("project", digest)
    return _text(preferred)


def _devices(selection: list[str] | Mapping[str, Any]) -> str:
    if isinstance(selection, list):
        return abbreviate_names(sorted(selection, key=natural_sort_key), _MAX_NAMES_SHOWN)
    labels = ", ".join(f"{name}={value}" for name, value in selection.get("labels", {}).items())
    return _text(f"all ready devices with {labels}" if labels else "all ready devices")


_FORMATTERS: Final[Mapping[str, Callable[[Any], str]]] = {
    "participants": _devices,
    "reserve": _devices,
    "among": _devices,
}


def _text(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.12g}"
    text = (
        shorten_digests(value) if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    )
    return text if len(text) <= _MAX_TEXT_CHARS else f"{text[: _MAX_TEXT_CHARS - 1]}…"
