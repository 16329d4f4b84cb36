"""Models for tables: building the first version, and finding the devices whose tables fit."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from roost.client.architectures import fresh_mlp
from roost.client.connection import Wire, all_kept
from roost.client.disclosure import rare_class_notice
from roost.client.errors import RoostError, UsageProblem
from roost.client.guest_models import refuse_scripts_model
from roost.client.models import find_version, publish_new, require_unused_name
from roost.client.orders import check_test_device, usual_image, who_trains
from roost.client.protection import PLAIN, Protection
from roost.client.retained import model_index, online_proplets
from roost.client.sums import sum_needed
from roost.client.table_schema import SchemaBuilder, Survey
from roost.client.table_survey import Query, ask, check_fit
from roost.client.validation import check_features
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model import Model, ModelForm, parse_model
from roost.protocol.round.topics import copied_from
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.topics import PRESENCE
from roost.tables import PublicColumns, Schema, schema_from_json
from roost.tables.moments import device_request
from roost.tables.public import COLUMNS_KEY

__all__ = [
    "HIDDEN",
    "Survey",
    "ask_columns",
    "first_model",
    "for_tables",
    "model_from_sample",
    "publish_for_tables",
]

HIDDEN = (16,)


def publish_for_tables(
    survey: Survey,
    name: str,
    mount: str,
    participants: Sequence[str] | None,
    hidden: Sequence[int],
    seed: int,
    *,
    test_on: str | None = None,
    protection: Protection = PLAIN,
    min_category_rows: int | None = None,
) -> tuple[ModelVersion, list[str]]:
    """Make a model for the tables that devices have under a name, and publish its version 0.

    Args:
        survey: How devices are asked.
        name: Of the model.
        mount: Of the data.
        participants: Whose tables count; None: those of all proplets that are online.
        hidden: Neurons of each hidden layer.
        seed: Of the random weights.
        test_on: A device with a test set: of it the model knows the classes, and no number.
        protection: The privacy protection of the request, which limits what devices send.
        min_category_rows: Without protection, the fewest rows of a category whose name leaves a
            device; None uses the default.

    Returns:
        The version, and the devices whose tables fit it.

    Raises:
        RoostError: no device has such a table, or the model's name is taken.
    """
    names = participants or online_proplets(survey.wire, draining=False)
    if not names:
        raise UsageProblem("no proplet is online and takes tasks: start one, or end a drain")
    require_unused_name(survey.wire, name)
    builder = SchemaBuilder(survey, name, mount, protection, min_category_rows)
    schema, fitting = builder.build(names, test_on)
    inputs = ", ".join(each.name for each in schema.inputs)
    survey.tell(f"{name} predicts {schema.output.name} from {inputs}")
    model = first_model(schema, hidden, seed)
    return publish_new(survey.wire, name, model, survey.timeout_s), fitting


def for_tables(survey: Survey, mount: str, given: dict[str, Any]) -> dict[str, Any]:
    """Complete an experiment's order for the tables of a name, and make its model if need be.

    A program of the devices reads them in its own way and has a model: it only gets the name.

    Raises:
        RoostError: no device has such a table.
        UsageProblem: the order names other data, or a model that Roost's guest cannot train.
    """
    check_features(given)  # Before any device is asked.
    hyperparams = {"dataset": mount, **given.get("hyperparams", {})}
    if hyperparams["dataset"] != mount:
        raise UsageProblem(
            f"--data is {mount!r}, but the hyperparams name the dataset {hyperparams['dataset']!r}"
        )
    if PROGRAM_SCHEME in given.get("task_wasm_image", ""):
        return {**given, "hyperparams": hyperparams}
    name = given.get("model_uri", mount)
    whole = {**given, "model_uri": name, "hyperparams": hyperparams}
    wire = survey.wire
    index = model_index(wire)
    if "/" in name or (index is not None and name in index.models):
        said = None
        if given.get("task_wasm_image", usual_image()) == usual_image():
            newest = name if "/" in name else find_version(wire, name, "latest").topic
            said = refuse_scripts_model(wire, copied_from(newest))
        if "participants" in whole:
            return whole
        fitting = _who_fits(survey, mount, name, said, Protection.of(whole))
        return whole if fitting is None else {**whole, "participants": who_trains(fitting, whole)}
    test = given.get("test_on")
    check_test_device(wire, test)
    learners = given.get("participants") or who_trains(online_proplets(wire, draining=False), given)
    _, fitting = publish_for_tables(
        survey, name, mount, learners, HIDDEN, 0, test_on=test, protection=Protection.of(whole)
    )
    return {**whole, "participants": fitting}


def _who_fits(
    survey: Survey,
    mount: str,
    name: str,
    metadata: Mapping[str, Any] | None,
    protection: Protection,
) -> list[str] | None:
    """Return the devices whose tables fit a model; None if nothing tells which they are.

    Each device checks its own table and sends only the result. The model's metadata is fetched,
    unless the caller has it.

    Raises:
        RoostError: there is none.
    """
    wire = survey.wire
    version = find_version(wire, name, name if "/" in name else "latest")
    if metadata is None:
        metadata = parse_model(wire.fetch(version.topic, survey.timeout_s)).metadata
    schema_text = metadata.get("schema")
    names = online_proplets(wire, draining=False)
    if schema_text is None or not names:
        return None
    # An owner's policy turns the request into a secure sum without being asked.
    is_private = protection.is_private or sum_needed(all_kept(wire, PRESENCE, Presence), [mount])
    query = Query.PRIVATE_CHECK if is_private else Query.CHECK
    schema = schema_from_json(schema_text)
    if schema.source is not None and schema.output.classes and not is_private:
        survey.tell(rare_class_notice(schema))
    why = check_fit(wire, query, mount, names, survey.timeout_s, device_request(schema))
    fitting = [each for each in names if each not in why]
    if not fitting:
        told = "; ".join(f"{each}: {said}" for each, said in why.items())
        raise RoostError(f"no device has data in {mount!r} that fits {version.topic}: {told}")
    for each, said in why.items():
        survey.tell(f"{each} is left out: {said}")
    return fitting


def ask_columns(
    wire: Wire, mount: str, participants: Sequence[str], timeout_s: float
) -> tuple[dict[str, Mapping[str, Any]], dict[str, str]]:
    """Return what the tables of devices are, and why there is no answer from the others.

    The answers hold exact statistics in the clear. A site answers for all its devices as one.

    Args:
        wire: The connection.
        mount: Name of the data.
        participants: Whom to ask.
        timeout_s: How long to wait for them.
    """
    replies = ask(wire, Query.DESCRIBE, mount, participants, timeout_s)
    return replies.answers, replies.problems


def model_from_sample(columns: PublicColumns, hidden: Sequence[int], seed: int) -> Model:
    """Build an untrained model from public columns, which are stored in its metadata."""
    model = first_model(columns.schema(), hidden, seed)
    return replace(model, metadata={**model.metadata, COLUMNS_KEY: columns.to_json()})


def first_model(schema: Schema, hidden: Sequence[int], seed: int) -> Model:
    """Make a model for a schema, before any learning.

    Args:
        schema: What it takes and gives; it travels in the model's metadata.
        hidden: Neurons of each hidden layer.
        seed: Of the random weights.
    """
    inputs, outputs = schema.sizes
    tensors = fresh_mlp([inputs, *hidden, outputs], seed)
    metadata = {"architecture": "mlp", "schema": schema.to_json()}
    return Model(ModelForm.SAFETENSORS, tensors, metadata)
