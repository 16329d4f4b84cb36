"""Models for tables: building the first version, and finding the devices whose tables fit."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import require_id
from roost.client.model_download import fetch_header
from roost.client.models import (
    check_model_name,
    find_version,
    publish_new_model,
    require_unused_name,
)
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.privacy_protection import NO_PROTECTION, PrivacyProtection
from roost.client.requests.defaults import check_test_device, default_image, select_trainers
from roost.client.requests.model_defaults import complete_hyperparams
from roost.client.requests.privacy_notices import rare_class_notice
from roost.client.requests.secure_aggregation import required_secure_sum_devices
from roost.client.requests.validation import check_feature_conflicts
from roost.client.state.queries import model_index, online_proplets
from roost.client.tabular.device_queries import (
    TableQuery,
    find_devices_without_mount,
    find_incompatible_devices,
    query_devices,
)
from roost.client.tabular.dictionaries import describe_conformance
from roost.client.tabular.dictionary_check import check_model_columns, fetch_common_dictionary
from roost.client.tabular.schema_builder import QueryContext, SchemaBuilder
from roost.client.trainable_models import check_guest_can_train
from roost.modeling.architectures import init_mlp  # noqa: F401 - released
from roost.modeling.runtimes.registry import choose_runtime
from roost.modeling.series_models import describe_task
from roost.protocol.round.feature_compatibility import Feature, Features
from roost.protocol.round.formats.model import Model, ModelFormat
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model_types.registry import DEFAULT_ARCHITECTURE, type_of_version
from roost.protocol.round.topics import MODEL, unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.topics import PRESENCE
from roost.tables import PublicColumns, Schema, schema_from_json
from roost.tables.decision_rule import positive_class_metadata
from roost.tables.model_dictionary import dictionary_metadata
from roost.tables.public_columns import COLUMNS_KEY, DataDictionary
from roost.tables.schemas.column_statistics import schema_for_devices
from roost.wire.name_lists import abbreviate_names

__all__ = [
    "HIDDEN_SIZES",
    "QueryContext",
    "model_from_sample",
    "model_from_schema",
    "prepare_tabular_request",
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
    min_category_rows: int | None = None,
    architecture: str = DEFAULT_ARCHITECTURE,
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
        min_category_rows: Without protection, the fewest rows of a category whose name leaves a
            device; None uses the default.
        architecture: The name of the model's type, which may ignore `hidden` and `seed`.

    Returns:
        The version, and the devices whose tables are compatible with it.

    Raises:
        RoostError: If no device has a usable table, or the model's name is taken.
    """
    names = participants or online_proplets(survey.wire, draining=False)
    if not names:
        raise UsageError(_NOBODY_ONLINE)
    require_unused_name(survey.wire, name)
    builder = SchemaBuilder(survey, name, mount, protection, min_category_rows, architecture)
    schema, fitting = builder.build(names, test_on)
    model_type = choose_runtime(architecture, schema).model_type
    has_noise = protection.has_noise and not model_type.is_fitted  # A fit only rounds statistics.
    if has_noise and (problem := model_type.find_conflict({}, {Feature.DP})):
        raise UsageError(problem)
    survey.tell(f"{name} {describe_task(schema)}")
    used = set(fitting)
    presences = (p for p in list_retained(survey.wire, PRESENCE, Presence) if p.proplet_id in used)
    dictionary = fetch_common_dictionary(survey, presences, mount)
    model = model_from_schema(schema, hidden, seed, dictionary, architecture=architecture)
    return publish_new_model(survey.wire, name, model, survey.timeout_s), fitting


def prepare_tabular_request(
    survey: QueryContext,
    mount: str,
    given: dict[str, Any],
    *,
    is_dry_run: bool = False,
    extra: Features = frozenset(),
) -> dict[str, Any]:
    """Fill in the dataset, model and participants of a training request on tabular data.

    If the model does not exist, build it from the devices' table schemas and publish it.
    A program brings its own model and data loader, so its request only gains the dataset name.
    A dry run asks no device and publishes no model: it assumes that every table fits.

    Raises:
        RoostError: If no device has a compatible table in `mount`.
        UsageError: If the request names another dataset, or a model the guest cannot train.
    """
    check_feature_conflicts(given)  # Before any device is asked.
    hyperparams = {"dataset": mount, **given.get("hyperparams", {})}
    if hyperparams["dataset"] != mount:
        raise UsageError(
            f"--dataset is {mount!r}, but the hyperparams name the dataset "
            f"{hyperparams['dataset']!r}"
        )
    if PROGRAM_SCHEME in given.get("task_wasm_image", ""):
        return {**given, "hyperparams": hyperparams}
    name = given.get("model_uri", mount)
    request = {**given, "model_uri": name, "hyperparams": hyperparams}
    wire = survey.wire
    presences = list_retained(wire, PRESENCE, Presence)
    if chosen := given.get("participants"):
        presences = [presence for presence in presences if presence.proplet_id in chosen]
    conformance = describe_conformance(presences, mount)
    for note in conformance:
        survey.tell(note)
    index = model_index(wire)
    if "/" in name or (index is not None and name in index.models):
        metadata = None
        if given.get("task_wasm_image", default_image()) == default_image():
            newest = name if "/" in name else find_version(wire, name, "latest").topic
            metadata = check_guest_can_train(wire, unquantized_topic(newest))
            version = index.find(unquantized_topic(newest)) if index and conformance else None
            if metadata is None and version is not None:
                metadata = fetch_header(wire, version, survey.timeout_s).metadata
        if conformance and metadata and "schema" in metadata:
            check_model_columns(survey, presences, mount, schema_from_json(metadata["schema"]))
            request = complete_hyperparams(request, metadata, extra)
        if "participants" in request:
            return request
        fitting = (
            _assume_compatible(survey, mount, name, metadata)
            if is_dry_run
            else _find_compatible_devices(survey, mount, name, metadata, request)
        )
        return (
            request
            if fitting is None
            else {**request, "participants": select_trainers(fitting, request)}
        )
    return _with_new_model(survey, mount, request, is_dry_run=is_dry_run)


def _with_new_model(
    survey: QueryContext, mount: str, request: dict[str, Any], *, is_dry_run: bool
) -> dict[str, Any]:
    """Build a request's missing model, and restrict its participants to the tables that fit."""
    wire, name = survey.wire, request["model_uri"]
    check_model_name(name)
    named = [require_id("proplet", device) for device in request.get("participants", ())]
    test = request.get("test_on")
    check_test_device(wire, test)
    trainers = named or select_trainers(online_proplets(wire, draining=False), request)
    if is_dry_run:
        if not trainers:
            raise UsageError(_NOBODY_ONLINE)
        trainers = _find_devices_with_data(survey, mount, trainers) or trainers
        planned = {"model_uri": MODEL.format(name=name, version=0), "fresh": None}
        return {**request, **planned, "participants": trainers}
    _, fitting = publish_tabular_model(
        survey,
        name,
        mount,
        trainers,
        HIDDEN_SIZES,
        0,
        test_on=test,
        protection=PrivacyProtection.of(request),
    )
    return {**request, "participants": fitting}


def require_online_table(wire: BrokerConnection, given: dict[str, Any]) -> None:
    """Raise `UsageError` if building a request's model would wait for offline devices."""
    mount, named = given.get("data"), given.get("participants")
    if not (mount and named) or PROGRAM_SCHEME in given.get("task_wasm_image", ""):
        return
    name, index = given.get("model_uri", mount), model_index(wire)
    if "/" in name or (index is not None and name in index.models):
        return
    check_model_name(name)
    if {require_id("proplet", device) for device in named}.isdisjoint(online_proplets(wire)):
        raise UsageError(
            f"cannot get the columns of {mount}: none of {abbreviate_names(named)} is online"
        )


def _find_compatible_devices(
    survey: QueryContext,
    mount: str,
    name: str,
    metadata: Mapping[str, Any] | None,
    request: Mapping[str, Any],
) -> list[str] | None:
    """Return the devices whose data fits a model; None if there is no reason to leave any out.

    Each device checks its own table and sends only the result. The model's metadata is fetched,
    unless the caller has it.

    Raises:
        RoostError: If no device's table fits.
    """
    wire = survey.wire
    version = find_version(wire, name, name if "/" in name else "latest")
    if metadata is None:
        metadata = fetch_header(wire, version, survey.timeout_s).metadata
    schema_text = metadata.get("schema")
    names = online_proplets(wire, draining=False)
    if type_of_version(version).takes_samples and names:
        return _find_devices_with_data(survey, mount, names)
    if schema_text is None or not names:
        return None
    # An owner's policy turns the request into a secure sum without being asked.
    is_private = PrivacyProtection.of(request).is_private or required_secure_sum_devices(
        list_retained(wire, PRESENCE, Presence), [mount]
    )
    query = TableQuery.PRIVATE_CHECK if is_private else TableQuery.CHECK
    schema = schema_from_json(schema_text)
    if schema.source is not None and schema.output.classes and not is_private:
        survey.tell(rare_class_notice(schema))
    evaluators = names if "measure_on" in request else [request.get("test_on", "")]
    reasons = find_incompatible_devices(
        wire,
        query,
        mount,
        names,
        survey.timeout_s,
        schema_for_devices(schema),
        evaluators=evaluators,
    )
    fitting = [device for device in names if device not in reasons]
    if not fitting:
        details = "; ".join(f"{device}: {reason}" for device, reason in reasons.items())
        raise RoostError(f"no device has data in {mount!r} that fits {version.topic}: {details}")
    for device, reason in reasons.items():
        NoticeReporter.of(survey.tell).report_devices(f"{device} is left out: {reason}", [device])
    return fitting


def _assume_compatible(
    survey: QueryContext, mount: str, name: str, metadata: Mapping[str, Any] | None
) -> list[str] | None:
    """Predict `_find_compatible_devices` from the datasets that the devices announce."""
    version = find_version(survey.wire, name, name if "/" in name else "latest")
    if metadata is None:
        metadata = fetch_header(survey.wire, version, survey.timeout_s).metadata
    names = online_proplets(survey.wire, draining=False)
    is_checked = type_of_version(version).takes_samples or "schema" in metadata
    return _find_devices_with_data(survey, mount, names) if names and is_checked else None


def _find_devices_with_data(
    survey: QueryContext, mount: str, names: Sequence[str]
) -> list[str] | None:
    """Return the devices that have a mount, or None if all do.

    Raises:
        RoostError: If none has it.
    """
    lacking = find_devices_without_mount(survey.wire, mount, names)
    if len(lacking) == len(names):
        raise RoostError(
            f"no online device has data in {mount!r}; add it there with `roost data import PATH "
            f"--mount {mount}`"
        )
    for device in lacking:
        NoticeReporter.of(survey.tell).report_devices(
            f"{device} is left out: it has no data in {mount!r}", [device]
        )
    return [name for name in names if name not in lacking] if lacking else None


def query_table_summaries(
    wire: BrokerConnection, mount: str, participants: Sequence[str], timeout_s: float
) -> tuple[dict[str, Mapping[str, Any]], dict[str, str]]:
    """Return each responding device's table summary, and why each other device sent none.

    The summaries contain exact statistics in the clear. A site responds once for all its devices.

    Args:
        wire: The broker connection.
        mount: The name of the data.
        participants: The devices to query.
        timeout_s: How long to wait for them.
    """
    replies = query_devices(wire, TableQuery.DESCRIBE, mount, participants, timeout_s)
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
) -> Model:
    """Create an untrained model for a schema.

    Args:
        schema: The model's inputs and output. It is stored in the model's metadata.
        hidden: The number of neurons in each hidden layer.
        seed: The seed for the random weights.
        dictionary: The definitions of the inputs, which the model then carries.
        architecture: The name of the model's type, which may ignore `hidden` and `seed`.
    """
    runtime = choose_runtime(architecture, schema)
    tensors = runtime.init_tensors(schema, hidden, seed)
    metadata = {"architecture": runtime.model_type.name, "schema": schema.to_json()}
    metadata |= dictionary_metadata(dictionary, schema)
    metadata |= positive_class_metadata(schema.output.classes)
    return Model(ModelFormat.SAFETENSORS, tensors, metadata)
