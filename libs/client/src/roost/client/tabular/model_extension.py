"""Publishing a table model's version with new classes or categories."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Any

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import generate_id
from roost.client.model_download import fetch_header, open_version
from roost.client.models import find_version, inherit_spend, publish_next_version
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.requests.defaults import apply_defaults, select_trainers
from roost.client.requests.secure_aggregation import required_secure_sum_devices
from roost.client.requests.validation import check_feature_conflicts
from roost.client.state.queries import experiment_states, model_index, online_proplets
from roost.client.tabular.device_queries import TableQuery, find_incompatible_devices, query_devices
from roost.client.tabular.dictionary_check import fetch_common_dictionary
from roost.client.tabular.schema_builder import QueryContext
from roost.protocol.round.formats.model_label import read_label, without_label
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.protocol.round.model_types.base import ExtensionRules
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.model_types.survey import describe_unreported_categories, may_survey
from roost.protocol.round.planning.base_version import follow_extensions, select_base_topic
from roost.protocol.round.pooled_metrics import AUC
from roost.protocol.round.publish_ids import EXTEND
from roost.protocol.round.topics import model_name, quantized_topic, unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.topics import PRESENCE
from roost.tables import Schema, TableError, schema_from_json
from roost.tables.model_extension import (
    Extension,
    categorical_inputs,
    extend_model,
    find_new_categories,
    find_new_classes,
    needs_statistics,
    plan_extension,
    require_two_classes,
    schema_origin,
)
from roost.tables.schemas.column_statistics import schema_for_devices


def extend_for_training(context: QueryContext, mount: str, given: dict[str, Any]) -> dict[str, Any]:
    """Apply `extend_base_model` to a request in which the guest trains a stored model."""
    check_feature_conflicts(given)  # Before any device is asked.
    hyperparams = {"dataset": mount, **given.get("hyperparams", {})}
    is_script = PROGRAM_SCHEME in given.get("task_wasm_image", "")
    if is_script or "measure_on" in given or hyperparams["dataset"] != mount:
        return given
    model, index = given.get("model_uri", mount), model_index(context.wire)
    if index is None or not ("/" in model or model in index.models):
        return given
    request = {**given, "model_uri": model, "hyperparams": hyperparams}
    devices = given.get("participants") or None
    validate = partial(_validate_for_training, context.wire)
    extended = extend_base_model(context, index, request, devices, validate=validate)
    return given if extended == request else extended


def _validate_for_training(wire: BrokerConnection, request: dict[str, Any]) -> None:
    """Raise the errors that a request would cause, without asking a device or reporting notes."""
    mount = request["hyperparams"]["dataset"]
    if "participants" not in request:
        holders = {
            p.proplet_id for p in list_retained(wire, PRESENCE, Presence) if mount in p.mounts
        }
        online = [name for name in online_proplets(wire, draining=False) if name in holders]
        request = {**request, "participants": select_trainers(online, request)}
    apply_defaults(wire, request, model_is_checked=True, tell=lambda _: None, is_deferred=True)


def _without_class_settings(request: Mapping[str, Any]) -> dict[str, Any]:
    """Omit the settings that may only be valid once the model has its new classes."""
    hyperparams = {
        k: v for k, v in request["hyperparams"].items() if k not in (AUC, "class_weight")
    }
    has_auc_objective = request.get("objective") == f"max:{AUC}"
    objective = {"objective": "min:loss"} if has_auc_objective else {}
    return {**request, **objective, "hyperparams": hyperparams}


def extend_base_model(
    context: QueryContext,
    index: ModelIndex,
    request: Mapping[str, Any],
    devices: Sequence[str] | None,
    *,
    validate: Callable[[dict[str, Any]], None],
) -> dict[str, Any]:
    """Return a training request whose base version knows the devices' classes (TABLE-071).

    If the model cannot get a new class, a warning is reported and the request is unchanged.

    Args:
        context: The settings for querying devices.
        index: The stored models, which include the request's.
        request: The request, with its model and dataset.
        devices: The devices that train; None for all that are online.
        validate: Raises an error if a request is invalid. It runs before a version is published.
    """
    model = request["model_uri"]
    topic = unquantized_topic(model)
    if "/" not in model:
        is_fresh, promote = bool(request.get("fresh")), bool(request.get("promote"))
        topic = select_base_topic(model, index.models[model], is_fresh=is_fresh, promote=promote)
    named = index.find(topic)
    rules = type_of_version(named).extension
    if named is None or rules is None:
        return dict(request)
    base = index.find(follow_extensions(index, topic)) or named
    is_pinned = "/" in model or bool(request.get("fresh"))
    tell_once = cache(context.tell)
    plan = partial(_plan, context, request, devices, tell_once, rules)
    try:
        if is_pinned and base != named and may_survey(request) and not plan(named):
            return dict(request)
        if _find_running_base(context.wire, model_name(topic)) is None and (
            extension := plan(base)
        ):
            validate(_without_class_settings(request))
            parent, base = base, _publish(context.wire, base, extension, context.timeout_s)
            context.tell(f"{base.topic} {extension.describe()}; it extends {parent.topic}")
    except TableError as error:
        NoticeReporter.of(context.tell).warn(f"cannot extend {base.topic}: {error}")
        base = named if is_pinned else base
    if base == named:
        return dict(request)
    is_quantized = unquantized_topic(model) != model
    others = {name: value for name, value in request.items() if name != "fresh"}
    return {**others, "model_uri": quantized_topic(base.topic) if is_quantized else base.topic}


def _plan(
    context: QueryContext,
    request: Mapping[str, Any],
    devices: Sequence[str] | None,
    tell: Callable[[str], object],
    rules: ExtensionRules,
    base: ModelVersion,
) -> Extension:
    """Return the extension that a version needs for the tables of a request's devices.

    Raises:
        TableError: If the request's objective rules it out.
    """
    metadata = fetch_header(context.wire, base, context.timeout_s).metadata
    if "schema" not in metadata:
        return Extension()
    schema = schema_from_json(metadata["schema"])
    inputs = categorical_inputs(schema) if rules.gains_categories else ()
    if not (schema.output.classes or inputs):
        return Extension()
    wire, mount = context.wire, request["hyperparams"]["dataset"]
    online = {*online_proplets(wire, draining=False)} - {request.get("test_on")}
    presences = [
        presence
        for presence in list_retained(wire, PRESENCE, Presence)
        if presence.proplet_id in online and mount in presence.mounts
        if devices is None or presence.proplet_id in devices
    ]
    has_budget = any(mount in presence.budgets for presence in presences)
    if not may_survey(
        request,
        model_allows=schema_origin(metadata) in rules.surveyed_origins,
        has_owner_terms=has_budget or bool(required_secure_sum_devices(presences, [mount])),
    ):
        dictionary = fetch_common_dictionary(context, presences, mount)
        columns = dictionary.columns if dictionary else ()
        label = schema.output
        levels = (c.levels for c in columns if c.name == label.name and label.classes)
        categories = find_new_categories(schema, ((c.name, c.levels) for c in columns if inputs))
        extension = Extension(find_new_classes(schema, levels), categories=categories)
        is_complete = dictionary is not None
    else:
        names = [presence.proplet_id for presence in presences]
        extension, is_complete = _survey(
            context, mount, names, schema, inputs, is_scaled=rules.scales_inputs
        )
    if inputs and not is_complete:
        tell(describe_unreported_categories(model_name(base.topic)))
    if request["hyperparams"].get(AUC) or request.get("objective") == f"max:{AUC}":
        require_two_classes(schema, extension)
    return extension


def _survey(
    context: QueryContext,
    mount: str,
    devices: Sequence[str],
    schema: Schema,
    inputs: Sequence[str],
    *,
    is_scaled: bool,
) -> tuple[Extension, bool]:
    """Survey the tables whose columns fit, for an unknown class or the categories of `inputs`.

    Returns:
        The extension, and whether every surveyed device replied.
    """
    wire, timeout_s, text = context.wire, context.timeout_s, schema_for_devices(schema)
    check = partial(find_incompatible_devices, wire, TableQuery.PRIVATE_CHECK, mount)
    unfit = [*check(devices, timeout_s, text)]
    left_out = check(unfit, timeout_s, text, evaluators=unfit)  # Any class fits an evaluator.
    if len(left_out) == len(unfit) and not inputs:
        return Extension(), True
    has_statistics = needs_statistics(schema, is_scaled=is_scaled)
    query = TableQuery.SURVEY if has_statistics else TableQuery.CLASSES
    query = TableQuery.CATEGORIES if inputs else query
    fitting = [name for name in devices if name not in left_out]
    surveys = query_devices(wire, query, mount, fitting, timeout_s, inputs=inputs).answers
    tables = (surveys[name] for name in sorted(surveys))
    return plan_extension(schema, tables, is_scaled=is_scaled), len(surveys) == len(fitting)


def publish_extension(
    wire: BrokerConnection,
    name: str,
    which: str | None,
    classes: Sequence[str],
    scales: Mapping[str, float],
    timeout_s: float,
    *,
    categories: Sequence[tuple[str, str]] = (),
) -> ModelVersion:
    """Publish a table model's version with more classes or categories, or other scales (TABLE-074).

    Args:
        wire: The broker connection.
        name: The model's name.
        which: The version. None is the one that a running experiment trains next, or the latest.
            The version in production is then extended too, since `promote` continues from it.
        classes: The classes to add.
        scales: The new scale of each named input, in its unit.
        timeout_s: The timeout for each response from the model server.
        categories: For boosted trees, pairs of an input and a category to add.

    Raises:
        UsageError: If it is not a table model, or the arguments are invalid or change nothing.
    """
    chosen, index = which or _find_running_base(wire, name), model_index(wire) or ModelIndex()
    named = [find_version(wire, name, chosen or "latest")]
    if chosen is None and (production := index.models[name].production):
        named.insert(0, production)  # The latest version's extension must remain the latest.
    sources = {follow_extensions(index, version.topic): version for version in named}
    published, problem = None, ""
    for topic, version in sources.items():
        source = index.find(topic) or version
        schema, extension = _parse_extension(wire, source, classes, scales, timeout_s)
        extension = replace(extension, categories=_parse_categories(source, schema, categories))
        known = "" if categories else ", ".join(schema.output.classes)
        problem = f"{topic} " + (
            f"already has the classes {known}" if known else "would not change"
        )
        try:
            published = _publish(wire, source, extension, timeout_s) if extension else published
        except TableError as error:
            raise RoostError(f"cannot extend {topic}: {error}") from error
    if published is None:
        options = "--category" if categories else "--class or a --scale"
        raise UsageError(f"{problem}; specify a new {options}")
    return published


def _parse_extension(
    wire: BrokerConnection,
    source: ModelVersion,
    classes: Sequence[str],
    scales: Mapping[str, float],
    timeout_s: float,
) -> tuple[Schema, Extension]:
    """Validate a user's classes and scales, and return a version's schema and its extension."""
    schema = _read_schema(wire, source, timeout_s)
    if schema is None:
        raise UsageError(f"{source.topic} is not a table model, so it cannot be extended")
    if classes and not schema.output.classes:
        raise UsageError(f"{source.topic} predicts a number, so it cannot get a class")
    if not all(text.strip() for text in classes):
        raise UsageError("a class needs a name")
    numeric = {column.name: column for column in schema.inputs if column.kind != "words"}
    for column, scale in scales.items():
        if column not in numeric:
            raise UsageError(f"--scale must name one of {', '.join(numeric)}, got {column!r}")
        if not 0 < scale < math.inf:
            raise UsageError(f"the scale of {column} must be positive, got {scale:g}")
    return schema, Extension(
        find_new_classes(schema, [[text.strip() for text in classes]]),
        {column: (numeric[column].mean, float(scale)) for column, scale in scales.items()},
    )


def _parse_categories(
    source: ModelVersion, schema: Schema, categories: Sequence[tuple[str, str]]
) -> dict[str, tuple[str, ...]]:
    """Validate a user's pairs of an input and a category, and return the new ones by input."""
    rules, names = type_of_version(source).extension, categorical_inputs(schema)
    if categories and not (rules and rules.gains_categories and names):
        raise UsageError(
            f"{source.topic} cannot get a category; only boosted trees with a categorical input can"
        )
    for column, category in categories:
        if column not in names:
            raise UsageError(f"--category must name one of {', '.join(names)}, got {column!r}")
        if not category.strip():
            raise UsageError(f"a category of {column} needs a name")
    return find_new_categories(schema, ((column, [text.strip()]) for column, text in categories))


def _find_running_base(wire: BrokerConnection, name: str) -> str | None:
    """Return the version that a model's running experiment trains, or None if none is running."""
    topics = (state.model_topic for state in experiment_states(wire) if not state.state.final)
    return next((topic for topic in topics if topic and model_name(topic) == name), None)


def _read_schema(wire: BrokerConnection, version: ModelVersion, timeout_s: float) -> Schema | None:
    """Return a version's schema, or None unless it is an MLP or trees with one."""
    if type_of_version(version).extension is None:
        return None
    text = fetch_header(wire, version, timeout_s).metadata.get("schema")
    return None if text is None else schema_from_json(text)


def _publish(
    wire: BrokerConnection, source: ModelVersion, extension: Extension, timeout_s: float
) -> ModelVersion:
    model = open_version(wire, source, timeout_s)
    rules = type_of_version(source).extension
    untrained = rules.untrained_tensors if rules else None
    tensors, metadata = extend_model(
        model.tensors, without_label(model.metadata), extension, untrained, parent=source.version
    )
    label = read_label(model.form, model.metadata).model_copy(
        update={
            "parent": source.version,
            "metrics": {},
            "parent_evaluation": {},
            "dp_spent": inherit_spend(wire, source),
        }
    )
    extended = replace(model, tensors=tensors, metadata=metadata)
    name = model_name(source.topic)
    return publish_next_version(
        wire, name, extended, generate_id(EXTEND), timeout_s, inherited=label
    )
