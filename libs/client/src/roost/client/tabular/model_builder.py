"""Models for tables: building the first version, and finding the devices whose tables fit."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import require_id
from roost.client.models import (
    check_model_name,
    find_newest_trusted_version,
    find_version,
    publish_new_model,
    require_unused_name,
)
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.privacy_protection import NO_PROTECTION, PrivacyProtection
from roost.client.requests.defaults import default_image, select_trainers
from roost.client.requests.draft import Draft, QueryContext
from roost.client.requests.model_defaults import complete_hyperparams
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.privacy_notices import rare_class_notice
from roost.client.requests.recipe import NEW_MODEL_METADATA, find_recipe
from roost.client.requests.secure_aggregation import required_secure_sum_devices
from roost.client.state.queries import model_index, online_proplets
from roost.client.tabular.device_queries import (
    TableQuery,
    find_devices_without_mount,
    find_incompatible_devices,
)
from roost.client.tabular.dictionaries import describe_conformance
from roost.client.tabular.dictionary_check import check_model_columns, fetch_common_dictionary
from roost.client.tabular.left_out import report_left_out
from roost.client.tabular.schema_builder import SchemaBuilder
from roost.client.tabular.table_disagreements import describe_zero_one
from roost.client.tabular.table_summaries import query_summaries
from roost.client.tabular.withheld_values import warn_of_skipped_rows
from roost.client.trainable_models import check_guest_can_train
from roost.modeling.default_hyperparams import RECIPE_KEY
from roost.modeling.runtimes.registry import choose_runtime
from roost.modeling.series_models import describe_task
from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.formats.model import Model, ModelFormat
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.protocol.round.model_types.registry import DEFAULT_ARCHITECTURE, type_of_version
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.topics import unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.topics import PRESENCE
from roost.tables import PublicColumns, Schema, schema_from_json
from roost.tables.decision_rule import positive_class_metadata
from roost.tables.importing.label_column import describe_amounts_as_classes
from roost.tables.model_dictionary import dictionary_metadata
from roost.tables.public_columns import COLUMNS_KEY, DataDictionary
from roost.tables.schemas.column_statistics import schema_for_devices
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import format_sentence

__all__ = [
    "HIDDEN_SIZES",
    "QueryContext",
    "model_from_sample",
    "model_from_schema",
    "publish_tabular_model",
    "query_table_summaries",
]

HIDDEN_SIZES = (16,)
_NOBODY_ONLINE = "no proplet is online and accepting tasks: start one, or undo a drain"


def publish_tabular_model(  # noqa: PLR0913 - the options of `roost model init --dataset`
    survey: QueryContext,
    name: str,
    mount: str,
    participants: Sequence[str] | None,
    hidden: Sequence[int],
    seed: int,
    *,
    test_on: str | None = None,
    protection: PrivacyProtection = NO_PROTECTION,
    architecture: str = DEFAULT_ARCHITECTURE,
    is_for_recipe: bool = False,
    preview_schema: Callable[[Schema], Schema] = lambda schema: schema,
) -> tuple[ModelVersion, list[str]]:
    """Build a model for the devices' tables in a mount, and publish it as version 0.

    Args:
        survey: The settings for querying devices.
        name: The model's name.
        mount: The name of the data.
        participants: The devices whose tables to use; None uses all that are online.
        hidden: The number of neurons in each hidden layer.
        seed: The seed for the random weights.
        test_on: A device with a test set. The model gets its classes but none of its statistics.
        protection: The privacy protection of the request, which limits what devices send.
        architecture: The name of the model's type, which may ignore `hidden` and `seed`.
        is_for_recipe: See `model_from_schema`.
        preview_schema: See `Draft.preview_schema`.

    Returns:
        The version, and the devices whose tables are compatible with it.

    Raises:
        RoostError: If no device has a usable table, or the model's name is taken.
    """
    names = participants or online_proplets(survey.wire, draining=False)
    if not names:
        raise UsageError(_NOBODY_ONLINE)
    require_unused_name(survey.wire, name)
    builder = SchemaBuilder(survey, name, mount, protection, architecture)
    schema, fitting = builder.build(names, test_on)
    model_type = choose_runtime(architecture, schema).model_type
    has_noise = protection.has_noise and not model_type.is_fitted  # A fit only rounds statistics.
    if has_noise and (problem := model_type.find_conflict({}, {Feature.DP})):
        raise UsageError(problem)
    survey.tell(f"{name} {describe_task(preview_schema(schema))}")
    _warn_of_amounts(survey, schema)
    used = set(fitting)
    presences = (p for p in list_retained(survey.wire, PRESENCE, Presence) if p.proplet_id in used)
    dictionary = fetch_common_dictionary(survey, presences, mount)
    model = model_from_schema(
        schema, hidden, seed, dictionary, architecture=architecture, is_for_recipe=is_for_recipe
    )
    return publish_new_model(survey.wire, name, model, survey.timeout_s), fitting


def select_table_model(draft: Draft, mount: str) -> None:
    """Point a guest's request to its model, and check the model without asking any device.

    Raises:
        UsageError: If the guest cannot train the model, or the devices' dictionary rules it out.
    """
    context, wire = draft.context, draft.context.wire
    name = draft.model or mount
    draft.update(model_uri=name)
    presences = list_retained(wire, PRESENCE, Presence)
    if draft.participants:
        presences = [
            presence for presence in presences if presence.proplet_id in draft.participants
        ]
    conformance = describe_conformance(presences, mount)
    for note in conformance:
        context.tell(format_sentence(note))
    index = model_index(wire) or ModelIndex()
    draft.is_new = "/" not in name and name not in index.models
    if draft.is_new:
        check_model_name(name)
        return
    topic = (
        unquantized_topic(name) if "/" in name else find_newest_trusted_version(wire, name).topic
    )
    version = index.find(topic)
    if draft.request.task_wasm_image in ("", default_image()):
        if (checked := check_guest_can_train(wire, topic)) is not None:
            draft.metadata[topic] = checked
        if conformance and version and "schema" in (metadata := draft.read_metadata(version)):
            check_model_columns(context, presences, mount, schema_from_json(metadata["schema"]))
            if find_recipe(draft.request, metadata, draft.extra) is None:
                options = draft.request.replace(model_uri=None)
                completed = complete_hyperparams(options, metadata, draft.extra)
                draft.update(hyperparams=completed.hyperparams)
    if draft.participants is None and type_of_version(version).takes_samples:
        assume_tables_fit(draft, mount)  # Its data has no columns to check.


def build_model(draft: Draft, mount: str) -> None:
    """Build a request's missing model, and restrict its participants to the tables that fit."""
    _, fitting = publish_tabular_model(
        draft.context,
        draft.model,
        mount,
        _list_candidates(draft),
        HIDDEN_SIZES,
        0,
        test_on=draft.request.test_on,
        protection=draft.protection,
        architecture=draft.architecture or DEFAULT_ARCHITECTURE,
        is_for_recipe=find_recipe(draft.request, NEW_MODEL_METADATA, draft.extra) is not None,
        preview_schema=draft.preview_schema,
    )
    draft.update(participants=tuple(fitting))
    draft.is_new = False


def check_tables(draft: Draft, mount: str) -> None:
    """Leave out the devices whose tables do not fit a request's model.

    Each device checks its own table and sends only the result. An offline device is assumed to fit.

    Raises:
        RoostError: If no device's table fits.
    """
    context, wire, model = draft.context, draft.context.wire, draft.model
    version = (
        find_version(wire, model, model)
        if "/" in model
        else find_newest_trusted_version(wire, model)
    )
    text = draft.read_metadata(version).get("schema")
    online = online_proplets(wire, draining=False)
    names = draft.participants or online
    if text is None or not names:
        return
    # An owner's policy turns the request into a secure sum without being asked.
    is_private = draft.protection.is_private or required_secure_sum_devices(
        list_retained(wire, PRESENCE, Presence), [mount]
    )
    schema = schema_from_json(text)
    if schema.source is not None and schema.output.classes and not is_private:
        context.tell(rare_class_notice(schema))
    for column in schema.inputs:
        if column.takes_zero_one:  # A device may have joined since the model was built.
            context.tell(f"if {column.name!r} has numbers, {describe_zero_one(column.yes_no)}")
    tests = [] if draft.participants else [draft.request.test_on or ""]
    reasons = find_incompatible_devices(
        wire,
        TableQuery.PRIVATE_CHECK if is_private else TableQuery.CHECK,
        mount,
        [name for name in online if name in names and name not in draft.unchecked],
        context.timeout_s,
        schema_for_devices(schema),
        evaluators=names if draft.request.measure_on else tests,
        on_skipped_rows=partial(warn_of_skipped_rows, context.tell, schema.output.name),
    )
    if len(reasons) == len(names):
        details = "; ".join(f"{device}: {reason}" for device, reason in reasons.items())
        kind = "classes" if schema.output.classes else "a number"
        raise RoostError(
            f"no device has data in {mount!r} that fits {version.topic}: {details}. Each table is "
            f"compared only with that stored model, which predicts {schema.output.name} as {kind}. "
            "To build a model for the current tables, train with a new --model"
        )
    _warn_of_amounts(context, schema)
    _leave_out(draft, mount, names, reasons)


def assume_tables_fit(draft: Draft, mount: str) -> None:
    """Leave out only the devices that do not announce the dataset, without asking any device.

    Raises:
        RoostError: If no device has the dataset.
    """
    wire = draft.context.wire
    names = _list_candidates(draft) if draft.is_new else online_proplets(wire, draining=False)
    if draft.is_new and not names:
        raise UsageError(_NOBODY_ONLINE)
    lacking = find_devices_without_mount(wire, mount, names)
    if lacking and len(lacking) == len(names):
        raise RoostError(
            f"no online device has data in {mount!r}; add it there with `roost data import PATH "
            f"--dataset {mount}`"
        )
    if lacking:
        _leave_out(draft, mount, names, dict.fromkeys(lacking, f"it has no data in {mount!r}"))


def _warn_of_amounts(context: QueryContext, schema: Schema) -> None:
    if finding := describe_amounts_as_classes(schema.output.name, schema.output.classes):
        NoticeReporter.of(context.tell).warn(
            f"{finding}, import the tables again with --replace --predict number, and train "
            "with a new --model",
            code=NoticeCode.LABEL_TYPE,
        )


def _list_candidates(draft: Draft) -> list[str]:
    """Return the devices from whose tables a missing model is built."""
    named = [require_id("proplet", device) for device in draft.participants or ()]
    online = online_proplets(draft.context.wire, draining=False)
    return named or select_trainers(online, draft.request)


def _leave_out(draft: Draft, mount: str, names: Sequence[str], reasons: Mapping[str, str]) -> None:
    """Make the devices among `names` that have no reason against them the participants."""
    fix = (
        "Import its table again to match the model, or build a new model with another --model. A "
        "device that collects the dataset renames an input with "
        f"`roost data collect --dataset {mount} --inputs NEW_NAME=OLD_NAME`"
    )
    report_left_out(draft.context, mount, reasons, fix)
    fitting = [name for name in names if name not in reasons]
    trainers = fitting if draft.participants else select_trainers(fitting, draft.request)
    draft.update(participants=tuple(trainers))


def require_online_table(wire: BrokerConnection, given: PartialRequest) -> None:
    """Raise `UsageError` if building a request's model would wait for offline devices."""
    mount, named = given.data, given.participants
    if not (mount and named) or PROGRAM_SCHEME in given.task_wasm_image:
        return
    name, index = given.model_uri or mount, model_index(wire)
    if "/" in name or (index is not None and name in index.models):
        return
    check_model_name(name)
    if {require_id("proplet", device) for device in named}.isdisjoint(online_proplets(wire)):
        raise UsageError(
            f"cannot get the columns of {mount}: none of {abbreviate_names(named)} is online"
        )


def query_table_summaries(
    wire: BrokerConnection, mount: str, participants: Sequence[str], timeout_s: float
) -> tuple[dict[str, Mapping[str, Any]], dict[str, str]]:
    """Return each responding device's table summary, and why each other device sent none.

    A summary has only facts about at least five people. A site responds once for all its devices.

    Args:
        wire: The broker connection.
        mount: The name of the data.
        participants: The devices to query.
        timeout_s: How long to wait for them.
    """
    replies = query_summaries(wire, mount, participants, timeout_s)
    return replies.answers, replies.problems


def model_from_sample(
    columns: PublicColumns,
    hidden: Sequence[int],
    seed: int,
    *,
    architecture: str = DEFAULT_ARCHITECTURE,
) -> Model:
    """Build an untrained model from public columns, which are stored in its metadata."""
    model = model_from_schema(columns.schema(), hidden, seed, architecture=architecture)
    return with_public_columns(model, columns)


def with_public_columns(model: Model, columns: PublicColumns) -> Model:
    """Return a model that records the dictionary's or sample's columns from which it was built."""
    return replace(model, metadata={**model.metadata, COLUMNS_KEY: columns.to_json()})


def model_from_schema(
    schema: Schema,
    hidden: Sequence[int],
    seed: int,
    dictionary: DataDictionary | None = None,
    *,
    architecture: str = DEFAULT_ARCHITECTURE,
    is_for_recipe: bool = False,
) -> Model:
    """Create an untrained model for a schema.

    Args:
        schema: The model's inputs and output. It is stored in the model's metadata.
        hidden: The number of neurons in each hidden layer.
        seed: The seed for the random weights.
        dictionary: The definitions of the inputs, which the model then carries.
        architecture: The name of the model's type, which may ignore `hidden` and `seed`.
        is_for_recipe: Whether the recipe is known to train it. Otherwise it gets the weights of
            earlier releases, so that a request with its own settings keeps its results.
    """
    runtime = choose_runtime(architecture, schema)
    has_recipe = runtime.has_recipe(schema)
    init = runtime.init_recipe_tensors if has_recipe and is_for_recipe else runtime.init_tensors
    tensors = init(schema, hidden, seed)
    metadata = {"architecture": runtime.model_type.name, "schema": schema.to_json()}
    metadata |= {RECIPE_KEY: "1"} if has_recipe else {}
    metadata |= dictionary_metadata(dictionary, schema)
    metadata |= positive_class_metadata(schema.output.classes)
    return Model(ModelFormat.SAFETENSORS, tensors, metadata)
