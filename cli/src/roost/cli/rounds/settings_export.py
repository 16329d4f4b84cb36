"""Writing the experiment file that repeats a run, from its stored request (PROJ-092)."""

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from roost.cli.hyperparams import find_privacy_option
from roost.client.errors import RoostError
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.requests.defaults import SITE_IMAGE
from roost.protocol.round.messages import (
    DEFAULT_STRATEGY,
    MAX_PARTICIPANTS,
    ExperimentStart,
    ExperimentState,
    UpdateType,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.timeouts import TIMEOUT_IS_DEFAULT, may_outlast_timeout
from roost.protocol.round.topics import MODEL, unquantized_topic
from roost.protocol.task.runtimes import PROGRAM_SCHEME

_PROJECT_IMAGE: Final = re.compile(rf"{PROGRAM_SCHEME}[0-9a-f]{{64}}")
_BARE_KEY: Final = re.compile(r"[A-Za-z0-9_-]+")
_DERIVED_FIELDS: Final = (
    "v",
    "experiment_id",
    "preparation",
    "histogram_image",
    "deadline_s",
    "recipe",
    "refit",
)


def format_settings(state: ExperimentState, keys: Mapping[str, str]) -> str:
    """Return the TOML file with which `roost experiment start` sends the same request again.

    Args:
        state: The experiment's state.
        keys: The file's key for each request field that has an option.

    Raises:
        RoostError: If the state does not include the request.
    """
    if state.order is None:
        raise RoostError(
            f"cannot print the settings of experiment {state.experiment_id}: its request is larger "
            "than 16 KiB, or is from a release that did not retain it"
        )
    fields = _without_defaults(state.order)
    settings, hyperparams = _pop_training(fields)
    settings = {**_pop_model(fields), **_pop_image(fields), **settings, **_pop_devices(fields)}
    settings |= {keys[name]: value for name, value in fields.items() if name in keys}
    comments = [f"The settings of experiment {state.experiment_id}."]
    if _PROJECT_IMAGE.fullmatch(settings.get("image", "")):
        comments.append("`image` is the approved project. A project folder overrides it.")
    if "epsilon" in settings:
        comments.append("Repeating it calibrates the noise again, and spends more privacy budget.")
    if missing := sorted(fields.keys() - keys.keys()):
        comments.append(f"These fields have no option, and are not repeated: {json.dumps(missing)}")
    # TOML has no null, and `set` refuses the privacy options' names, so these are written as JSON.
    as_json = {
        key: value
        for key, value in hyperparams.items()
        if _has_null(value) or find_privacy_option(key)
    }
    if as_json:
        settings["hyperparams"] = json.dumps(as_json)
    lines = [*(f"# {text}" for text in comments), "[tool.roost.experiment]", *_format(settings)]
    plain = {key: value for key, value in hyperparams.items() if key not in as_json}
    # With dotted keys instead of a header, an appended line stays in the main table.
    return "\n".join([*lines, *(f"set.{line}" for line in _format(plain))])


def _without_defaults(request: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the fields that the command fills in with the same values."""
    fields = {
        name: value
        for name, value in request.items()
        if value is not None and name not in _DERIVED_FIELDS
    }
    is_asked = find_model_type(request.get("architecture")).asks_for_secure_aggregation(request)
    if fields.get("update_type") == UpdateType.SUM and not is_asked:
        del fields["update_type"]  # The type's default. Stating it would stop the survey.
    if fields.pop(TIMEOUT_IS_DEFAULT, request.get("deadline_s")):
        fields.pop("timeout_s", None)
    if request.get(TIMEOUT_IS_DEFAULT) and fields.keys() & {"cron", "idle", "on_power"}:
        fields.pop("at_least", None)  # Had the user given it, the timeout would be exact.
    for name, info in ExperimentStart.model_fields.items():
        is_exact_timeout = name == "timeout_s" and may_outlast_timeout({**request, name: None})
        if name in fields and fields[name] == info.default and not is_exact_timeout:
            del fields[name]
    invited = len(fields.get("participants", ()))
    # Every stored request with a readiness rule has `at_least`.
    everyone = MAX_PARTICIPANTS if request.get("at_least") else invited
    is_default = fields.get("k_of_n") == fields.get("participants_per_round", everyone)
    if is_default and "max_staleness" not in fields:
        del fields["k_of_n"]
    return fields


def _pop_model(fields: dict[str, Any]) -> dict[str, Any]:
    uri = fields.pop("model_uri")
    topic = unquantized_topic(uri)
    settings: dict[str, Any] = {"model": topic}
    if ids := MODEL.match(topic):
        name, version = ids["name"], ids["version"]
        settings = (
            {"model": name, "fresh": True} if version == "0" else {"model": f"{name}@{version}"}
        )
    return settings if topic == uri else {**settings, "model-type": "I8"}


def _pop_image(fields: dict[str, Any]) -> dict[str, Any]:
    images = fields.pop("task_wasm_image")
    if is_training_guest(images.removeprefix(f"{SITE_IMAGE} ")):
        return {}
    first, _, others = images.partition(" ")
    if not first.startswith(PROGRAM_SCHEME) or _PROJECT_IMAGE.fullmatch(first):
        return {"image": images}
    return {"program": first.removeprefix(PROGRAM_SCHEME), **({"image": others} if others else {})}


def _pop_devices(fields: dict[str, Any]) -> dict[str, Any]:
    labels = fields.pop("among", {}).get("labels", {})
    devices = fields.pop("participants", ()) or [f"{name}={text}" for name, text in labels.items()]
    return {"on": devices} if devices else {}


def _pop_training(fields: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the settings for the data, aggregation and privacy, and the hyperparameters."""
    hyperparams, settings = dict(fields.pop("hyperparams", {})), dict[str, Any]()
    if isinstance(hyperparams.get("dataset"), str):
        settings["dataset"] = hyperparams.pop("dataset")
    settings["rounds"] = fields.pop("rounds")
    if numbers := fields.pop("strategy_settings", None):
        text = ",".join(f"{name}={json.dumps(value)}" for name, value in numbers.items())
        settings["strategy"] = f"{fields.pop('strategy', DEFAULT_STRATEGY)}:{text}"
    if fields.get("update_type") == "sum":
        del fields["update_type"]
        settings["secure-aggregation"] = True
    if fields.pop("unmasked_histograms", False):
        settings["sum-of"] = 1
    dp_sgd = hyperparams.get(DP_SGD)
    if epsilon := fields.pop("epsilon", isinstance(dp_sgd, Mapping) and dp_sgd.get("epsilon")):
        settings["epsilon"] = epsilon
        if isinstance(dp_sgd, Mapping):
            hyperparams[DP_SGD] = {
                name: dp_sgd[name] for name in ("clip", "delta") if name in dp_sgd
            }
    return settings, hyperparams


def _has_null(value: object) -> bool:
    items = list(value.values()) if isinstance(value, Mapping) else value
    return any(map(_has_null, items)) if isinstance(items, list) else value is None


def _format(table: Mapping[str, Any]) -> list[str]:
    return [
        f"{key if _BARE_KEY.fullmatch(key) else _format_value(key)} = {_format_value(value)}"
        for key, value in table.items()
    ]


def _format_value(value: object) -> str:
    if isinstance(value, Mapping):
        items = _format({key: item for key, item in value.items() if item is not None})
        return f"{{ {', '.join(items)} }}" if items else "{}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_format_value, value))}]"
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else f"\\U{ord(char):08X}" for char in text)
