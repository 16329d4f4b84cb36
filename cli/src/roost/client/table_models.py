"""Asking devices what columns their tables have, and making the model that learns from them."""

import json
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from roost.client.architectures import fresh_mlp
from roost.client.connection import Wire, read
from roost.client.errors import RoostError, UsageProblem
from roost.client.guest_models import refuse_scripts_model
from roost.client.ids import fresh_id
from roost.client.models import find_version, publish_new
from roost.client.orders import SITE_IMAGE, check_test_device, usual_image, who_trains
from roost.client.retained import model_index, online_proplets
from roost.client.troubles import Tell
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model import Model, ModelForm, parse_model
from roost.protocol.round.topics import TABLE, copied_from
from roost.protocol.task.complaint import complaint
from roost.protocol.task.refusals import DATA_REFUSED
from roost.protocol.task.request import TaskOutput, TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import LAUNCH, STATE
from roost.tables import Schema, TableProblem, agree, knowing_classes, misfit, schema_from_json
from roost.wire.json import NotJson, read_json

HIDDEN = (16,)
_FORBIDDEN = "its owner does not let it tell the columns"


@dataclass(frozen=True)
class Survey:
    """How devices are asked about their tables.

    Attributes:
        wire: The connection.
        timeout_s: How long to wait for them.
        tell: Gets who is left out, and why.
    """

    wire: Wire
    timeout_s: float
    tell: Tell


def publish_for_tables(
    survey: Survey,
    name: str,
    mount: str,
    participants: Sequence[str] | None,
    hidden: Sequence[int],
    seed: int,
    *,
    test_on: str | None = None,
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

    Returns:
        The version, and the devices whose tables fit it.

    Raises:
        RoostError: no device has such a table, or the model's name is taken.
    """
    names = participants or online_proplets(survey.wire, draining=False)
    if not names:
        raise UsageProblem("no proplet is online and takes tasks: start one, or end a drain")
    schema, fitting = _agreed_schema(survey, mount, names, test_on)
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
        fitting = _who_fits(survey, mount, name, said)
        return whole if fitting is None else {**whole, "participants": who_trains(fitting, whole)}
    test = given.get("test_on")
    check_test_device(wire, test)
    learners = given.get("participants") or who_trains(online_proplets(wire, draining=False), given)
    fitting = publish_for_tables(survey, name, mount, learners, HIDDEN, 0, test_on=test)[1]
    return {**whole, "participants": fitting}


def _who_fits(
    survey: Survey, mount: str, name: str, metadata: Mapping[str, Any] | None
) -> list[str] | None:
    """Return the devices whose tables fit a model; None if nothing tells which they are.

    A device whose owner lets nobody ask may learn all the same. The model's metadata is fetched,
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
    schema = schema_from_json(schema_text)
    tables, problems = ask_columns(wire, mount, names, survey.timeout_s)
    why = {each: f"it {said}" for each in tables if (said := misfit(schema, tables[each]))}
    why |= {each: said for each, said in problems.items() if not said.endswith(_FORBIDDEN)}
    fitting = [each for each in names if each not in why]
    if not fitting:
        told = "; ".join(f"{each}: {said}" for each, said in why.items())
        raise RoostError(f"no device has data in {mount!r} that fits {version.topic}: {told}")
    for each, said in why.items():
        survey.tell(f"{each} is left out: {said}")
    return fitting


def _agreed_schema(
    survey: Survey, mount: str, participants: Sequence[str], test_on: str | None
) -> tuple[Schema, list[str]]:
    """Ask devices for the columns of their tables, and find what they have in common.

    A model that knew the numbers of its test set would look better than it is; the classes it has
    to know, or the test device could not measure it.

    Returns:
        The schema, and the devices whose tables fit it.

    Raises:
        RoostError: no device has such a table.
    """
    wire = survey.wire
    tests = [each for each in online_proplets(wire) if each == test_on and each not in participants]
    tables, problems = ask_columns(wire, mount, [*participants, *tests], survey.timeout_s)
    test_set = next((tables.pop(each, None) for each in tests), None)
    if not tables:
        told = "; ".join(f"{name}: {why}" for name, why in problems.items())
        raise RoostError(f"nobody told the columns of {mount!r}: {told}")
    try:
        schema, left_out = agree({name: tables[name] for name in sorted(tables)})
    except TableProblem as problem:
        raise RoostError(str(problem)) from problem
    if test_set is not None:
        schema = knowing_classes(schema, test_set)
        if why := misfit(schema, test_set):
            survey.tell(f"{test_on} cannot measure the model: it {why}")
    for name, why in problems.items():
        survey.tell(f"{name} is left out: {why}")
    for name, why in left_out.items():
        survey.tell(f"{name} is left out: it {why}")
    if any("has no column" in why for why in left_out.values()):
        survey.tell("to learn without a column, import it with --leave-out on the other devices")
    return schema, [name for name in participants if name in tables and name not in left_out]


def ask_columns(
    wire: Wire, mount: str, participants: Sequence[str], timeout_s: float
) -> tuple[dict[str, Mapping[str, Any]], dict[str, str]]:
    """Return what the tables of devices are, and why there is no answer from the others.

    A device answers with its ``table.json``, a site with that of all its devices as one.

    Args:
        wire: The connection.
        mount: Name of the data.
        participants: Whom to ask.
        timeout_s: How long to wait for them.
    """
    survey = fresh_id("table")
    topics = {TABLE.format(survey_id=survey, proplet_id=name): name for name in participants}
    tasks = {f"{survey}-{n}": name for n, name in enumerate(participants, 1)}
    wire.subscribe(*topics, *(STATE.format(task_id=task_id) for task_id in tasks))
    for (topic, name), task_id in zip(topics.items(), tasks, strict=True):
        wire.publish(LAUNCH.template, _question(task_id, name, mount, topic, timeout_s))
    tables: dict[str, Mapping[str, Any]] = {}
    problems: dict[str, str] = {}
    deadline = time.monotonic() + timeout_s
    while len(tables) + len(problems) < len(participants):
        received = wire.next(deadline - time.monotonic())
        if received is None:
            break
        if received.topic in topics:
            name = topics[received.topic]
            try:
                tables[name] = read_json(wire.content(received, timeout_s))
            except NotJson as problem:
                problems[name] = str(problem)
        elif (state := read(STATE, received, TaskState)) and state.state.final and state.reason:
            said = complaint(state.stderr_tail or "").removeprefix("error: ")
            why = said or state.message or state.reason
            is_forbidden = state.reason == DATA_REFUSED.name
            problems[tasks[state.task_id]] = _FORBIDDEN if is_forbidden else why
    for name in participants:
        if name not in tables:
            problems.setdefault(name, f"no answer within {timeout_s:g} s")
    return tables, problems


def _question(task_id: str, proplet: str, mount: str, topic: str, timeout_s: float) -> TaskRequest:
    """The task that publishes on a topic what a device's table is."""
    return TaskRequest(
        task_id=task_id,
        proplet=proplet,
        image=f"{SITE_IMAGE} {usual_image()}",
        args=("describe",),
        env={"HYPERPARAMS": json.dumps({"dataset": mount}), "TIMEOUT_S": f"{timeout_s:g}"},
        mounts=(f"{mount}?",),
        outputs=(TaskOutput(file="table", topic=topic),),
        deadline_s=timeout_s,
    )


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
