"""What an experiment was set to, in words, and in what it differs from the others."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any, Final

from roost.client.lines import natural
from roost.client.read_model import ALL, Kind, Site, topic_of
from roost.client.words import image_text
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentStart, ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.wire.names import some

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
    "until.accuracy": "Ends at accuracy",
    "until.loss": "Ends at loss",
    "until.patience": "Ends after rounds without progress",
    "until.seconds": "Ends after seconds",
    "until.megabytes": "Ends after MB",
}
"""In the order in which they are shown; the others follow, called as in orders."""
_PLACES: Final = {name: place for place, name in enumerate(_LABELS)}
_GROUPS: Final = ("hyperparams", "strategy_settings", "until")
_UNTOLD: Final = ("v", "rounds")
_UNSET: Final = "not set"
_SAID: Final[Mapping[tuple[str, str | bool], str]] = {
    ("update_type", "sum"): "a private sum",
    ("idle", True): "yes",
    ("on_power", True): "yes",
}
_PROGRAM: Final = _LABELS["task_wasm_image"]
_USUAL_DATA: Final = ("hyperparams.dataset", "train")
_NAMED, _LONGEST, _REMEMBERED = 3, 120, 4096


def settings(site: Site, experiment_id: str) -> dict[str, str]:
    """Return what an experiment's order set, by label; what has its default is left out.

    So is the digest of the program that most experiments run: it tells nobody anything.
    """
    found = dict(_ordered(site, experiment_id))
    program = found.get(_PROGRAM, "")
    if program.startswith("blob:") and program == _usual_of(site)[_PROGRAM]:
        del found[_PROGRAM]
    return found


def differs(site: Site, experiment_id: str) -> dict[str, str]:
    """Return the settings in which an experiment is not as more than half of all are."""
    own = _ordered(site, experiment_id)
    if not own:  # its order was too long to be told
        return {}
    usual = _usual_of(site)
    lacks = (label for label, text in usual.items() if text not in (None, _UNSET))
    told = {label: own.get(label, _UNSET) for label in (*own, *lacks)}
    return {label: text for label, text in told.items() if text != usual[label]}


def _ordered(site: Site, experiment_id: str) -> Mapping[str, str]:
    return _settings(site.kept[topic_of(EXPERIMENT_STATE, experiment_id)].payload)


def _usual_of(site: Site) -> Mapping[str, str | None]:
    """Return by label what more than half of the experiments have; None: they do not agree."""
    return site.derived(ALL, "usual", lambda: _usual(site))


def _usual(site: Site) -> Mapping[str, str | None]:
    orders = [found for each in site.lines(Kind.EXPERIMENT) if (found := _ordered(site, each))]
    counts: dict[str, Counter[str]] = {}
    for order in orders:
        for label, text in order.items():
            counts.setdefault(label, Counter())[text] += 1
    usual: dict[str, str | None] = {}
    for label, count in counts.items():
        count[_UNSET] += len(orders) - count.total()
        ((text, most),) = count.most_common(1)
        usual[label] = text if 2 * most > len(orders) else None
    return usual


@lru_cache(maxsize=_REMEMBERED)
def _settings(state: bytes) -> Mapping[str, str]:
    order = ExperimentState.model_validate_json(state).order or {}
    found = sorted(_flat(order), key=lambda each: (_PLACES.get(each[0], len(_PLACES)), each[0]))
    labelled: dict[str, str] = {}
    for name, value in found:
        label = _LABELS.get(name) or name.rpartition(".")[2].replace("_", " ").capitalize()
        labelled[name if label in labelled else label] = _in_words(name, value, order)
    return labelled


def _flat(order: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, value in order.items():
        field = ExperimentStart.model_fields.get(name)
        if name in _UNTOLD or value in (None, []) or (field is not None and value == field.default):
            continue
        if name in _GROUPS and isinstance(value, dict):
            inner = ((f"{name}.{k}", v) for k, v in value.items() if v is not None)
            yield from (each for each in inner if each != _USUAL_DATA)
        else:
            yield name, value


def _in_words(name: str, value: Any, order: Mapping[str, Any]) -> str:
    if name in ("participants", "reserve", "among"):
        return _devices(value)
    if name == "k_of_n":
        invited = order.get("participants_per_round") or len(order.get("participants", ()))
        return "all" if value in (invited, MAX_PARTICIPANTS) else _text(value)
    if name == "model_uri":
        return " v".join(value.removeprefix("fl/models/").rsplit("_v", 1))
    if name == "until.accuracy":
        return f"{value * 100:.6g}%"
    if name == "hyperparams.dp_sgd" and isinstance(value, dict) and "epsilon" in value:
        return f"epsilon {_text(value['epsilon'])}"
    return (isinstance(value, str | bool) and _SAID.get((name, value))) or _text(value)


def _devices(said: list[str] | Mapping[str, Any]) -> str:
    if isinstance(said, list):
        return some(sorted(said, key=natural), _NAMED)
    labels = ", ".join(f"{name}={value}" for name, value in said.get("labels", {}).items())
    return _text(f"all with {labels} that are ready" if labels else "all that are ready")


def _text(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.12g}"
    text = image_text(value) if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return text if len(text) <= _LONGEST else f"{text[: _LONGEST - 1]}…"
