"""Model versions: making, finding and awaiting them."""

from collections.abc import Callable, Mapping, Sequence

import numpy as np
from roost.chassis.received import Received
from roost.client.architectures import fresh_linear, fresh_mlp
from roost.client.connection import Wire, await_state, kept, read
from roost.client.errors import NotFound, RoostError
from roost.client.ids import fresh_id
from roost.client.retained import model_index
from roost.protocol.round.label import ModelLabel, read_label, rollback_publish_id, with_label
from roost.protocol.round.messages import (
    Adopt,
    CoordinatorState,
    ModelIndex,
    ModelVersion,
    RefusedPublish,
    Rollback,
)
from roost.protocol.round.model import Model, ModelForm, digest, encode_model
from roost.protocol.round.privacy import Spent
from roost.protocol.round.refusals import UNKNOWN_LINEAGE, UNKNOWN_VERSION, VERSION_TAKEN
from roost.protocol.round.tensorfile import Array
from roost.protocol.round.topics import (
    COORDINATOR_STATE,
    MODEL_ADOPT,
    MODEL_INDEX,
    MODEL_PUBLISH,
    MODEL_ROLLBACK,
)

_SHOWN = 5


def fresh_model(arch: str, layers: Sequence[int], seed: int, kind: str = "F32") -> Model:
    """A model before any learning, in the form that suits its architecture.

    Args:
        arch: `linear` or `mlp`.
        layers: sizes from input to output.
        seed: of an mlp's weights.
        kind: type of an mlp's numbers, `F32` or `F16`.
    """
    if arch == "linear":
        return Model(ModelForm.JSON, fresh_linear(*layers))
    tensors: Mapping[str, Array] = fresh_mlp(layers, seed)
    if kind == "F16":
        tensors = {name: each.astype(np.float16) for name, each in tensors.items()}
    return Model(ModelForm.SAFETENSORS, tensors, {"architecture": arch})


def publish_first(wire: Wire, name: str, model: Model, timeout_s: float) -> ModelVersion:
    """Publish a model as version 0 and wait until the index lists it.

    Raises:
        RoostError: the model server refused it, for example because there is another version 0.
        WaitedTooLong: no model server answered.
    """
    wanted = digest(model.tensors)
    index = model_index(wire)
    first = next((v for v in line_of(index, name) if v.version == 0), None) if index else None
    if first is not None:
        if first.digest == wanted:
            return first
        raise RoostError(
            f"{first.topic} already exists with other weights, and versions are never "
            "overwritten: choose another --name, or a new --state"
        )
    order_id = fresh_id("init")
    label = ModelLabel(name=name, publish_id=order_id, digest=wanted, dp_spent=_spent(model))
    order = Model(model.form, model.tensors, with_label(model.form, model.metadata, label))
    wire.subscribe(MODEL_INDEX.template)
    wire.send(MODEL_PUBLISH.template, encode_model(order))
    return await_version(
        wire,
        lambda index: next(
            (v for v in line_of(index, name) if v.version == 0 and v.digest == wanted), None
        ),
        timeout_s,
        publish_id=order_id,
    )


def _spent(model: Model) -> Spent | None:
    """What a file says that its learning spent: under a new name it has learned that no less."""
    said = {name: value for name, value in model.metadata.items() if name == "dp_spent"}
    return read_label(model.form, said).dp_spent


def publish_new(wire: Wire, name: str, model: Model, timeout_s: float) -> ModelVersion:
    """Publish a model as version 0 under a name that is not in use.

    Raises:
        RoostError: the name is taken, or the model server refused the model.
        WaitedTooLong: no model server answered.
    """
    require_unused_name(wire, name)
    return publish_first(wire, name, model, timeout_s)


def require_unused_name(wire: Wire, name: str) -> None:
    """Check that no model has this name.

    Raises:
        RoostError: If one does.
    """
    index = model_index(wire)
    there = line_of(index, name) if index else ()
    if there:
        raise RoostError(
            f"the model {name!r} already exists, its newest version is {there[-1].topic}: "
            "choose another --name"
        )


def publish_next(
    wire: Wire, name: str, model: Model, publish_id: str, timeout_s: float
) -> ModelVersion:
    """Publish a model that was made elsewhere as the next version of `name`, and return it.

    The same again changes nothing. If a round takes the number first, this one takes the next.

    Args:
        wire: to the broker.
        name: which model; if it does not exist, this is its version 0.
        model: its tensors, and what its file says beside them.
        publish_id: what tells this version from all others.
        timeout_s: how long to wait for the model server, each time.

    Raises:
        RoostError: the model server refused it.
        WaitedTooLong: no model server answered.
    """
    wanted = digest(model.tensors)
    wire.subscribe(MODEL_INDEX.template)
    while True:
        index = model_index(wire)
        line = line_of(index, name) if index else ()
        latest = line[-1].version if line else None
        label = ModelLabel(
            name=name,
            version=0 if latest is None else latest + 1,
            parent=latest,
            publish_id=publish_id,
            digest=wanted,
        )
        judged = _publish_as(wire, label, model, timeout_s)
        if isinstance(judged, ModelVersion):
            return judged
        if judged.code != VERSION_TAKEN.code:
            raise RoostError(judged.reason, code=judged.code)


def _publish_as(
    wire: Wire, label: ModelLabel, model: Model, timeout_s: float
) -> ModelVersion | RefusedPublish:
    """Send a model, and return what a subscribed index says of it."""
    order = Model(model.form, model.tensors, with_label(model.form, model.metadata, label))
    wire.send(MODEL_PUBLISH.template, encode_model(order))
    received = wire.await_message(
        lambda received: _judged(label, received) is not None,
        timeout_s,
        "the model server has not listed the version; is it running?",
    )
    judged = _judged(label, received)
    assert judged is not None
    return judged


def _judged(label: ModelLabel, received: Received) -> ModelVersion | RefusedPublish | None:
    """What an index says of a version that was sent: where it is, or why it was refused."""
    index = read(MODEL_INDEX, received, ModelIndex)
    if index is None:
        return None
    listed = (each for each in line_of(index, label.name) if each.publish_id == label.publish_id)
    refused = (
        each
        for each in index.refusals
        if (each.publish_id, each.version) == (label.publish_id, label.version)
    )
    return next(listed, None) or next(refused, None)


def find_version(wire: Wire, name: str, which: str) -> ModelVersion:
    """A version that the index lists, by number, by topic, or the `latest` or `best` of `name`.

    Raises:
        NotFound: there is no such version; the message lists the newest ones.
    """
    index = model_index(wire)
    if index is None or not index.models:
        raise NotFound(
            "there is no model yet, or no model server is running; `roost doctor` shows which"
        )
    if (by_topic := index.find(which)) is not None:
        return by_topic
    versions = line_of(index, name)
    if which == "best" and versions:
        if (best := index.models[name].best) is not None:
            return best
        raise RoostError(
            f"no version of {name} was measured yet: the first round that begins with one, on "
            "200 samples a device or more, says how good it is"
        )
    wanted = str(index.models[name].latest) if which == "latest" and versions else which
    for version in versions:
        if str(version.version) == wanted.removeprefix("v"):
            return version
    if not versions:
        raise NotFound(
            f"there is no model {name!r}; the models are: {', '.join(sorted(index.models))}"
        )
    shown = ", ".join(v.topic for v in versions[-_SHOWN:])
    raise NotFound(f"there is no version {which} of {name}; the newest are {shown}")


def await_version(
    wire: Wire,
    wanted: Callable[[ModelIndex], ModelVersion | None],
    timeout_s: float,
    *,
    publish_id: str | None = None,
) -> ModelVersion:
    """The version that a subscribed index lists, once it does.

    Raises:
        RoostError: the index refuses `publish_id`.
        WaitedTooLong: neither happened.
    """

    def answered(index: ModelIndex) -> bool:
        for refused in index.refusals:
            if publish_id is not None and refused.publish_id == publish_id:
                raise RoostError(refused.reason, code=refused.code)
        return wanted(index) is not None

    late = "the model server has not listed the version; is it running?"
    version = wanted(await_state(wire, MODEL_INDEX, ModelIndex, answered, timeout_s, late))
    assert version is not None
    return version


def adopt_latest(wire: Wire, newest: ModelVersion, name: str, timeout_s: float) -> bool:
    """Let the coordinator number this model's versions from now on.

    Returns:
        True if the coordinator did not number them before.

    Raises:
        RoostError: the coordinator refused.
        WaitedTooLong: no coordinator answered.
    """
    before = kept(wire, COORDINATOR_STATE, CoordinatorState)
    if before is not None and name not in before.unadopted:
        return False

    def answered(received: Received) -> bool:
        told = read(COORDINATOR_STATE, received, CoordinatorState)
        if told is None:
            return False
        _raise_if_refused(name, told, before)
        return name not in told.unadopted

    wire.subscribe(COORDINATOR_STATE.template)
    wire.publish(MODEL_ADOPT.template, Adopt(name=name, version=newest.version))
    wire.await_message(answered, timeout_s, "no coordinator answered; is it running?")
    return True


def roll_back(wire: Wire, old: ModelVersion, name: str, timeout_s: float) -> ModelVersion:
    """Have a new version made with the content of an old one, and return it.

    A round may make a version meanwhile; ours is found by its publish id.

    Raises:
        RoostError: the coordinator refused.
        WaitedTooLong: no coordinator or no model server answered.
    """
    rollback_id = fresh_id("back")
    publish_id = rollback_publish_id(rollback_id)
    before = kept(wire, COORDINATOR_STATE, CoordinatorState)
    made: list[ModelVersion] = []

    def answered(received: Received) -> bool:
        if told := read(COORDINATOR_STATE, received, CoordinatorState):
            _raise_if_refused(name, told, before)
        elif index := read(MODEL_INDEX, received, ModelIndex):
            made.extend(v for v in line_of(index, name) if v.publish_id == publish_id)
        return bool(made)

    wire.subscribe(MODEL_INDEX.template, COORDINATOR_STATE.template)
    order = Rollback(name=name, version=old.version, rollback_id=rollback_id)
    wire.publish(MODEL_ROLLBACK.template, order)
    wire.await_message(
        answered,
        timeout_s,
        "no new version was published; are coordinator and model server running?",
    )
    return made[0]


def _raise_if_refused(name: str, told: CoordinatorState, before: CoordinatorState | None) -> None:
    """End the waiting if an order about this model was refused since.

    The last refusal stays on the state, and comes again with each change of it: only one that is
    counted beyond those before is news.

    Raises:
        RoostError: with the coordinator's words.
    """
    known = {} if before is None else before.refusals
    said = told.last_refusal or ""
    for refusal in (UNKNOWN_VERSION, UNKNOWN_LINEAGE):
        is_new = told.refusals.get(refusal.name, 0) > known.get(refusal.name, 0)
        if is_new and said.startswith(f"{refusal.name} ") and name in said:
            raise RoostError(said, code=refusal.code)


def line_of(index: ModelIndex, name: str) -> tuple[ModelVersion, ...]:
    """All kept versions of `name`, oldest first; none if there is no such model."""
    return index.models[name].versions if name in index.models else ()
