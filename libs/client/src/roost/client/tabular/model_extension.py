"""Publishing a table model's version with new classes or categories."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import Any, Final

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import generate_id
from roost.client.model_download import fetch_header, open_version
from roost.client.models import (
    find_newest_trusted_version,
    find_version,
    inherit_spend,
    publish_next_version,
)
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.requests.defaults import select_trainers
from roost.client.requests.draft import Draft, QueryContext
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.recipe import find_refit
from roost.client.state.queries import (
    experiment_states,
    list_labeled_presences,
    model_index,
    online_proplets,
)
from roost.client.state.service_faults import Notify, noop_notify
from roost.client.tabular.device_queries import TableQuery, find_incompatible_devices, query_devices
from roost.client.tabular.dictionary_check import fetch_common_dictionary, warn_missing_categories
from roost.protocol.round.formats.model_label import read_label, without_label
from roost.protocol.round.messages import ExperimentStart, ModelIndex, ModelVersion
from roost.protocol.round.model_types.base import ExtensionRules
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.model_types.survey import describe_unreported_categories, may_survey
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.planning.base_version import follow_extensions, select_base_topic
from roost.protocol.round.pooled_metrics import AUC
from roost.protocol.round.publish_ids import EXTEND
from roost.protocol.round.refit import find_incumbent
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.presence import Presence, matches_labels
from roost.protocol.task.topics import PRESENCE
from roost.tables import Schema, TableError, schema_from_json
from roost.tables.model_extension import (
    Extension,
    SurveyScope,
    categorical_inputs,
    extend_model,
    find_new_categories,
    find_new_classes,
    plan_dictionary_extension,
    plan_extension,
    read_survey_scope,
    require_two_classes,
)
from roost.tables.schemas.column_statistics import schema_for_devices
from roost.wire.name_lists import abbreviate_names

_MAX_AUC: Final = f"max:{AUC}"


def select_base_version(draft: Draft) -> ModelVersion | None:
    """Return the stored version that a request trains, or None if there is none.

    The request moves to that version's newest extension, unless the user chose the version and a
    survey can show whether the version suffices (TABLE-077).
    """
    index, topic = model_index(draft.context.wire) or ModelIndex(), unquantized_topic(draft.model)
    user, is_fresh = draft.context.wire.requester, bool(draft.request.fresh)
    if (line := index.models.get(draft.model)) is not None:
        promote = bool(draft.request.promote)
        topic = select_base_topic(draft.model, line, user, is_fresh=is_fresh, promote=promote)
    is_pinned = (line is None or is_fresh) and may_survey(draft.request.fields)
    extended = follow_extensions(index, topic, user)
    if extended != topic and not (is_pinned or draft.request.measure_on):
        draft.use_version(topic := extended)
    return index.find(topic)


def read_table_traits(version: ModelVersion, metadata: Mapping[str, Any]) -> SurveyScope | None:
    """Return what a survey could add to a version; None unless it is a table model."""
    if "schema" not in metadata:
        return None
    rules = type_of_version(version).extension
    return SurveyScope() if rules is None else read_survey_scope(metadata, rules)


def list_table_holders(
    wire: BrokerConnection, mount: str, request: ExperimentStart
) -> list[Presence]:
    """Return the online devices that have a dataset, and that may train in a request."""
    online = {*online_proplets(wire, draining=False)} - {request.test_on}
    # A schedule's labels may match no device yet.
    is_matched = (
        isinstance(request, PartialRequest)
        and request.has_participants
        and request.selector
        and request.selector.labels
    )
    if request.participants or is_matched:
        online &= {*request.participants}
    return [
        presence
        for presence in list_retained(wire, PRESENCE, Presence)
        if presence.proplet_id in online and mount in presence.mounts
    ]


def has_owner_terms(holders: Sequence[Presence], mount: str) -> bool:
    """Return whether an owner requires secure sums, or has a privacy budget, for a dataset."""
    return any(mount in holder.budgets or holder.sums_of.get(mount) for holder in holders)


def takes_present_scales(draft: Draft) -> bool:
    """Return whether a survey would give a request's model the present rows' scales (TABLE-081).

    A version that the user named is trained as it is.
    """
    base = None if draft.names_version else select_base_version(draft)
    if base is None or (rules := type_of_version(base).extension) is None:
        return False
    metadata = draft.read_metadata(base)
    return (
        bool(find_refit(draft.request, metadata)) and read_survey_scope(metadata, rules).has_scales
    )


def survey_tables(draft: Draft, mount: str) -> None:
    """Survey the tables whose columns fit, and extend the request's model for them (TABLE-071)."""
    context, wire, timeout_s = draft.context, draft.context.wire, draft.context.timeout_s
    holders = list_table_holders(wire, mount, draft.request)
    devices, tell_once = [holder.proplet_id for holder in holders], cache(context.tell)
    rescales = takes_present_scales(draft)
    checked: list[Schema] = []
    is_incomplete = rescales and _lacks_holders(draft, mount, devices)

    def survey(schema: Schema, scope: SurveyScope, rules: ExtensionRules) -> Extension:
        text, inputs = schema_for_devices(schema), scope.extensible_inputs
        check = partial(find_incompatible_devices, wire, TableQuery.PRIVATE_CHECK, mount)
        unfit = [*check(devices, timeout_s, text)]
        left_out = check(unfit, timeout_s, text, evaluators=unfit)  # Any class fits an evaluator.
        fitting = [name for name in devices if name not in left_out]
        if _has_fixed_categories(schema, rules) and not checked:  # An extension has the same ones.
            checked.append(schema)
            _warn_unknown_categories(context, mount, fitting, schema)
        if len(left_out) == len(unfit) and not (inputs or rescales):
            return Extension()
        query = TableQuery.SURVEY if scope.needs_statistics or rescales else TableQuery.CLASSES
        query = TableQuery.CATEGORIES if inputs else query
        surveys = query_devices(wire, query, mount, fitting, timeout_s, inputs=inputs).answers
        if inputs and len(surveys) < len(fitting):
            name = model_name(unquantized_topic(draft.model)) if "/" in draft.model else draft.model
            tell_once(describe_unreported_categories(name))
        tables = (surveys[name] for name in sorted(surveys))
        return plan_extension(
            schema,
            tables,
            is_scaled=rules.scales_inputs,
            rescales=rescales,
            has_all_devices=len(surveys) == len(fitting) and not is_incomplete,
        )

    _extend_base(draft, mount, survey)
    base = select_base_version(draft)
    if base and (rules := type_of_version(base).extension) and rules.gains_categories:
        schema = schema_from_json(draft.read_metadata(base)["schema"])
        warn_missing_categories(context, holders, mount, schema)


def check_categories(
    context: QueryContext, mount: str, devices: Sequence[str], version: ModelVersion
) -> None:
    """Report the warning of `survey_tables` about new categories, without extending the model.

    The caller must have a plan that surveys the `devices`, because their replies are not masked.
    """
    wire, timeout_s, rules = context.wire, context.timeout_s, type_of_version(version).extension
    schema = schema_from_json(fetch_header(wire, version, timeout_s).metadata["schema"])
    if rules is None or not _has_fixed_categories(schema, rules):
        return
    query, text = TableQuery.PRIVATE_CHECK, schema_for_devices(schema)
    left_out = find_incompatible_devices(
        wire, query, mount, devices, timeout_s, text, evaluators=devices
    )  # Any class fits an evaluator.
    fitting = [name for name in devices if name not in left_out]
    _warn_unknown_categories(context, mount, fitting, schema)


def _has_fixed_categories(schema: Schema, rules: ExtensionRules) -> bool:
    """Return whether a model has categorical inputs, and cannot gain categories for them."""
    return not rules.gains_categories and bool(categorical_inputs(schema))


def _warn_unknown_categories(
    context: QueryContext, mount: str, devices: Sequence[str], schema: Schema
) -> None:
    """Warn of the devices' categories that a model lacks and cannot gain (TABLE-078)."""
    query, timeout_s, inputs = TableQuery.CATEGORIES, context.timeout_s, categorical_inputs(schema)
    replies = query_devices(context.wire, query, mount, devices, timeout_s, inputs=inputs)
    unknown = plan_extension(schema, replies.answers.values(), is_scaled=False).categories
    for name, categories in unknown.items():
        NoticeReporter.of(context.tell).warn(
            f"the model lacks the categories {abbreviate_names([*map(repr, categories)])} of "
            f"{name!r}, and treats them as missing values; to use them, train with a new --model",
            code=NoticeCode.EMPTY_COLUMN,
        )


def _lacks_holders(draft: Draft, mount: str, asked: Sequence[str]) -> bool:
    """Return whether a device that may train later, such as an offline one, was not asked."""
    among, holders = draft.request.selector, draft.participants
    if among is not None or not holders:  # With labels, the participants are the online matches.
        holders = [
            device.proplet_id
            for device in list_labeled_presences(draft.context.wire)
            if mount in device.mounts
            and matches_labels(among.labels if among else {}, device.labels)
        ]
    return not {*holders} <= {*asked, draft.request.test_on}


def apply_dictionary(draft: Draft, mount: str) -> None:
    """Extend the request's model by the classes and categories of the devices' dictionary."""
    holders = list_table_holders(draft.context.wire, mount, draft.request)
    dictionary = fetch_common_dictionary(draft.context, holders, mount)
    _extend_base(
        draft, mount, lambda schema, scope, _: plan_dictionary_extension(schema, scope, dictionary)
    )


def _extend_base(
    draft: Draft, mount: str, find: Callable[[Schema, SurveyScope, ExtensionRules], Extension]
) -> None:
    """Publish the extension that `find` returns for the base version, and train it instead.

    If the model cannot get a new class, a warning is reported and the request is unchanged.
    """
    context, wire, named = draft.context, draft.context.wire, select_base_version(draft)
    rules, index = type_of_version(named).extension, model_index(wire) or ModelIndex()
    if named is None or rules is None:  # A user has just deleted the version.
        return
    base = index.find(follow_extensions(index, named.topic, wire.requester)) or named

    def plan(version: ModelVersion) -> Extension:
        metadata = draft.read_metadata(version)
        schema = schema_from_json(metadata["schema"])
        extension = find(schema, read_survey_scope(metadata, rules), rules)
        if draft.request.hyperparams.get(AUC) or draft.request.objective == _MAX_AUC:
            require_two_classes(schema, extension)
        return extension

    try:
        if base != named and not plan(named):
            return
        if _find_running_base(wire, model_name(base.topic)) is None and (extension := plan(base)):
            _validate(draft, mount)
            parent, base = base, _publish(wire, base, extension, context.timeout_s)
            context.tell(f"{base.topic} {extension.describe()}; it extends {parent.topic}")
    except TableError as error:
        NoticeReporter.of(context.tell).warn(f"cannot extend {base.topic}: {error}")
        return
    if base != named:
        draft.use_version(base.topic)


def _validate(draft: Draft, mount: str) -> None:
    """Raise the errors that a request would cause, so that it publishes no version in vain.

    The settings that may only be valid once the model has its new classes are omitted.
    """
    request, given = draft.request, draft.request.hyperparams
    hyperparams = {name: given[name] for name in given if name not in (AUC, "class_weight")}
    objective = "min:loss" if request.objective == _MAX_AUC else request.objective
    if not request.participants:
        holders = list_table_holders(draft.context.wire, mount, request.replace(participants=None))
        trainers = select_trainers([holder.proplet_id for holder in holders], request)
        request = request.replace(participants=tuple(trainers))
    request = request.replace(hyperparams=hyperparams, objective=objective)
    replace(draft, context=replace(draft.context, tell=noop_notify), request=request).complete()


def publish_extension(
    wire: BrokerConnection,
    name: str,
    which: str | None,
    classes: Sequence[str],
    scales: Mapping[str, float],
    timeout_s: float,
    *,
    categories: Sequence[tuple[str, str]] = (),
    tell: Notify = noop_notify,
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
        tell: Receives a note if the version in production is extended besides the returned one.

    Raises:
        UsageError: If it is not a table model, or the arguments are invalid or change nothing.
    """
    chosen, index = which or _find_running_base(wire, name), model_index(wire) or ModelIndex()
    named = [
        find_version(wire, name, chosen) if chosen else find_newest_trusted_version(wire, name)
    ]
    if chosen is None and (production := find_incumbent(index.models[name])):
        named.insert(0, production)  # The latest version's extension must remain the latest.
    sources = {
        follow_extensions(index, version.topic, wire.requester): version for version in named
    }
    published, problem = None, ""
    for topic, version in sources.items():
        source = index.find(topic) or version
        schema, extension = _parse_extension(wire, source, classes, scales, timeout_s)
        extension = replace(extension, categories=_parse_categories(source, schema, categories))
        known = "" if categories else ", ".join(schema.output.classes)
        problem = f"{topic} " + (
            f"already has the classes {known}" if known else "would not change"
        )
        if published and extension:
            tell(f"published {published.topic}, which extends the version in production")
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
    """Return a version's schema, or None unless its type can be extended and it has one."""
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
        model.tensors,
        without_label(model.metadata),
        extension,
        untrained,
        parent=source.version,
        holds_moments=bool(rules and rules.holds_moments),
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
