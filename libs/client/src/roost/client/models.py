"""Creating, publishing, finding and rolling back model versions."""

import re
from collections.abc import Callable, Mapping, Sequence

import numpy as np
from roost.chassis.received_message import ReceivedMessage
from roost.checkpoints.reading import Checkpoint
from roost.client.errors import RoostError, UsageError
from roost.client.ids import generate_id
from roost.client.model_submission import NOT_LISTED, submit_model, tensor_bytes
from roost.client.mqtt.connection import (
    BrokerConnection,
    await_state,
    decode_received,
    get_retained,
)
from roost.client.state.queries import experiment_states, model_index
from roost.client.version_selection import model_versions, select_version
from roost.modeling.architectures import init_linear, init_mlp
from roost.protocol.round.formats.model import Model, ModelFormat, digest
from roost.protocol.round.formats.model_label import ModelLabel, read_label
from roost.protocol.round.formats.tensorfile import Array
from roost.protocol.round.inherited_spend import compose_spend
from roost.protocol.round.messages import (
    MODEL_NAME_PATTERN,
    Adopt,
    CoordinatorState,
    ModelIndex,
    ModelVersion,
    RefusedPublish,
    Rollback,
)
from roost.protocol.round.planning.base_version import select_base_topic
from roost.protocol.round.privacy import DEFAULT_DELTA, Spent
from roost.protocol.round.protection import is_redundant_rollback
from roost.protocol.round.publish_ids import rollback_publish_id
from roost.protocol.round.refusals import UNKNOWN_LINEAGE, UNKNOWN_VERSION, VERSION_TAKEN
from roost.protocol.round.topics import (
    COORDINATOR_STATE,
    MODEL_ADOPT,
    MODEL_INDEX,
    MODEL_ROLLBACK,
    model_name,
)
from roost.wire.blob import INLINE_LIMIT
from roost.wire.requester import analyst_name

_MIN_ROLLBACK_BYTES_PER_S = 2_000_000
"""How fast slow services copy a version during a rollback, which reports no progress."""


def create_model(arch: str, layers: Sequence[int], seed: int, kind: str = "F32") -> Model:
    """Create an untrained model in the file format that suits its architecture.

    Args:
        arch: `linear` or `mlp`.
        layers: The layer sizes, from input to output.
        seed: The seed for an MLP's random weights.
        kind: The data type of an MLP's parameters, `F32` or `F16`.
    """
    if arch == "linear":
        return Model(ModelFormat.JSON, init_linear(*layers))
    tensors: Mapping[str, Array] = init_mlp(layers, seed)
    if kind == "F16":
        tensors = {name: tensor.astype(np.float16) for name, tensor in tensors.items()}
    return Model(ModelFormat.SAFETENSORS, tensors, {"architecture": arch})


def publish_initial_version(
    wire: BrokerConnection, name: str, model: Model, timeout_s: float
) -> ModelVersion:
    """Publish a model as version 0 and wait until the model server's index lists it.

    Raises:
        RoostError: If the model server rejects it, or a different version 0 already exists.
        WaitTimeoutError: If no model server responds.
    """
    model_digest = digest(model.tensors)
    index = model_index(wire)
    first = (
        next((v for v in model_versions(index, name) if v.version == 0), None) if index else None
    )
    if first is not None:
        if first.digest == model_digest:
            return first
        raise RoostError(
            f"{first.topic} already exists with different weights, and versions are never "
            "overwritten: choose another --model, or a new --state"
        )
    # With a fixed id, a repeated command sends the same file, so that its upload resumes.
    is_large = tensor_bytes(model) > INLINE_LIMIT
    publish_id = f"init-{model_digest[:8]}" if is_large else generate_id("init")
    label = ModelLabel(
        name=name, publish_id=publish_id, digest=model_digest, dp_spent=_privacy_spent(model)
    )

    def published(index: ModelIndex) -> ModelVersion | None:
        versions = model_versions(index, name)
        return next((v for v in versions if v.version == 0 and v.digest == model_digest), None)

    verdict = submit_model(wire, label, model, published, timeout_s)
    if isinstance(verdict, RefusedPublish):
        raise RoostError(verdict.reason, code=verdict.code)
    return verdict


def _privacy_spent(model: Model) -> Spent | None:
    """Return the privacy budget spent according to a model's metadata; a new name must keep it."""
    metadata = {name: value for name, value in model.metadata.items() if name == "dp_spent"}
    return read_label(model.form, metadata).dp_spent


def publish_new_model(
    wire: BrokerConnection, name: str, model: Model, timeout_s: float
) -> ModelVersion:
    """Publish a model as version 0 under a name that is not in use.

    Raises:
        RoostError: If the name is taken, or the model server rejects the model.
        WaitTimeoutError: If no model server responds.
    """
    require_unused_name(wire, name)
    return publish_initial_version(wire, name, model, timeout_s)


def push_checkpoint(
    wire: BrokerConnection, name: str, checkpoint: Checkpoint, timeout_s: float
) -> ModelVersion:
    """Publish a checkpoint and its attachments as version 0. See `publish_new_model` for errors."""
    require_unused_name(wire, name)
    for archive_name, archive in checkpoint.archives.items():
        publish_initial_version(wire, archive_name, archive, timeout_s)
    return publish_initial_version(wire, name, checkpoint.model, timeout_s)


def require_unused_name(wire: BrokerConnection, name: str) -> None:
    """Check that no model has this name.

    Raises:
        RoostError: If one does.
    """
    index = model_index(wire)
    versions = model_versions(index, name) if index else ()
    if versions:
        raise RoostError(
            f"the model {name!r} already exists (newest version: {versions[-1].topic}): "
            "choose another --model"
        )


def publish_next_version(
    wire: BrokerConnection,
    name: str,
    model: Model,
    publish_id: str,
    timeout_s: float,
    *,
    inherited: ModelLabel | None = None,
) -> ModelVersion:
    """Publish an externally created model as the next version of `name`, and return that version.

    The call is idempotent. If a round claims the version number first, the next number is used.

    Args:
        wire: The broker connection.
        name: The model's name. If there is no such model, this becomes its version 0.
        model: The tensors and metadata to publish.
        publish_id: A unique ID for this version.
        timeout_s: The timeout for each response from the model server.
        inherited: For a copy of a version, a label with its number as the parent, its metrics,
            privacy spend and provenance. None makes the latest version the parent.

    Raises:
        RoostError: If the model server rejects the model.
        WaitTimeoutError: If no model server responds.
    """
    model_digest = digest(model.tensors)

    def published(index: ModelIndex) -> ModelVersion | None:
        return next((v for v in model_versions(index, name) if v.publish_id == publish_id), None)

    while True:
        index = model_index(wire)
        versions = model_versions(index, name) if index else ()
        latest = versions[-1].version if versions else None
        label = ModelLabel(
            name=name,
            version=0 if latest is None else latest + 1,
            parent=latest,
            publish_id=publish_id,
            digest=model_digest,
        )
        if inherited is not None:
            label = inherited.model_copy(
                update=label.model_dump(exclude_unset=True, exclude={"parent"})
            )
        result = submit_model(wire, label, model, published, timeout_s)
        if isinstance(result, ModelVersion):
            return result
        if result.code != VERSION_TAKEN.code:
            raise RoostError(result.reason, code=result.code)


def find_version(wire: BrokerConnection, name: str, which: str) -> ModelVersion:
    """Look up a version of a model by number, topic, `latest`, `best` or `production`.

    Raises:
        NotFound: If there is no such version. The message lists the newest ones.
        RoostError: If `best` is requested and no version has been evaluated yet.
    """
    return select_version(model_index(wire), name, which)


def find_newest_trusted_version(wire: BrokerConnection, name: str) -> ModelVersion:
    """Look up a model's latest version, skipping the proposals that this user ignores (MODEL-107).

    Raises:
        NotFound: If there is no such model.
    """
    index, which = model_index(wire), "latest"
    if index is not None and (line := index.models.get(name)) is not None and line.protected:
        which = select_base_topic(name, line, wire.requester, is_fresh=False, promote=False)
    return select_version(index, name, which)


def await_version(
    wire: BrokerConnection,
    wanted: Callable[[ModelIndex], ModelVersion | None],
    timeout_s: float,
    *,
    publish_id: str | None = None,
) -> ModelVersion:
    """Wait for a model index update from which the callback `wanted` selects a model version.

    Raises:
        RoostError: If the index lists a refusal for `publish_id`.
        WaitTimeoutError: If neither happens in time.
    """

    def answered(index: ModelIndex) -> bool:
        for refused in index.refusals:
            if publish_id is not None and refused.publish_id == publish_id:
                raise RoostError(refused.reason, code=refused.code)
        return wanted(index) is not None

    version = wanted(await_state(wire, MODEL_INDEX, ModelIndex, answered, timeout_s, NOT_LISTED))
    assert version is not None
    return version


def delegate_versioning_to_coordinator(
    wire: BrokerConnection, newest: ModelVersion, name: str, timeout_s: float
) -> bool:
    """Ask the coordinator to assign this model's version numbers from now on.

    Returns:
        True if the coordinator had not adopted the model before.

    Raises:
        RoostError: If the coordinator rejects the request.
        WaitTimeoutError: If no coordinator responds.
    """
    before = get_retained(wire, COORDINATOR_STATE, CoordinatorState)
    if before is not None and name not in before.unadopted:
        return False

    def answered(received: ReceivedMessage) -> bool:
        state = decode_received(COORDINATOR_STATE, received, CoordinatorState)
        if state is None:
            return False
        _raise_if_refused(name, state, before)
        return name not in state.unadopted

    wire.subscribe(COORDINATOR_STATE.template)
    wire.publish(MODEL_ADOPT.template, Adopt(name=name, version=newest.version))
    wire.await_message(answered, timeout_s, "no coordinator responded; is it running?")
    return True


def inherit_spend(connection: BrokerConnection, source: ModelVersion) -> Spent | None:
    """Return a version's privacy spend with that of its failed rounds; None without a guarantee."""
    if source.mechanisms is None:
        return None
    state = get_retained(connection, COORDINATOR_STATE, CoordinatorState)
    carried = state.spent_beside.get(source.topic, ()) if state else ()
    delta = source.privacy.delta if source.privacy else DEFAULT_DELTA
    return compose_spend((*source.mechanisms, *carried), delta)


def latest_with_content(connection: BrokerConnection, old: ModelVersion) -> ModelVersion | None:
    """Return a model's latest version if it has the content of `old`, and otherwise None."""
    index, name = model_index(connection) or ModelIndex(), model_name(old.topic)
    latest = select_version(index, name, "latest")
    analyst = analyst_name(connection.requester)
    return latest if is_redundant_rollback(index.models[name], latest, old, analyst) else None


def roll_back(
    wire: BrokerConnection, old: ModelVersion, name: str, timeout_s: float
) -> ModelVersion:
    """Roll back a model: request a new version with an old one's content, and return it.

    A round may publish a version concurrently, so ours is identified by its publish ID.

    Raises:
        RoostError: If the coordinator rejects the request.
        WaitTimeoutError: If the coordinator or the model server does not respond.
    """
    rollback_id = generate_id("back")
    publish_id = rollback_publish_id(rollback_id)
    before = get_retained(wire, COORDINATOR_STATE, CoordinatorState)
    created: list[ModelVersion] = []

    def answered(received: ReceivedMessage) -> bool:
        if state := decode_received(COORDINATOR_STATE, received, CoordinatorState):
            _raise_if_refused(name, state, before)
        elif index := decode_received(MODEL_INDEX, received, ModelIndex):
            created.extend(v for v in model_versions(index, name) if v.publish_id == publish_id)
        return bool(created)

    wire.subscribe(MODEL_INDEX.template, COORDINATOR_STATE.template)
    request = Rollback(name=name, version=old.version, rollback_id=rollback_id)
    wire.publish(MODEL_ROLLBACK.template, request)
    wire.await_message(
        answered,
        timeout_s + old.size / _MIN_ROLLBACK_BYTES_PER_S,
        "no new version was published; are the coordinator and the model server running?",
    )
    return created[0]


def describe_affected_experiments(wire: BrokerConnection, restored: ModelVersion) -> list[str]:
    """Return a note for each unfinished experiment on the model of a rollback's new version."""
    if restored.proposed_by is not None:
        note = (
            f"{model_name(restored.topic)} is protected, so {restored.topic} is a proposal: only "
            "the experiments of analysts continue from it, and production is unchanged"
        )
        return [note]
    return [
        f"experiment {state.experiment_id} continues from {restored.topic}"
        if state.waits
        else f"experiment {state.experiment_id} has an open round, which may still publish a "
        f"version from the earlier weights; any later round continues from {restored.topic}. "
        f"To keep that as the latest version, run `roost experiment stop {state.experiment_id}`, "
        "then roll back again after the round"
        for state in experiment_states(wire)
        if not state.state.final
        and model_name(state.model_topic or "") == model_name(restored.topic)
    ]


def _raise_if_refused(name: str, state: CoordinatorState, before: CoordinatorState | None) -> None:
    """Raise if the coordinator has rejected a request about a model since its state `before`.

    The last refusal remains in the coordinator's state and is repeated with every state change,
    so a refusal is new only if its counter has increased.

    Raises:
        RoostError: If there is a new refusal. Carries the coordinator's message.
    """
    earlier_counts = {} if before is None else before.refusals
    message = state.last_refusal or ""
    for refusal in (UNKNOWN_VERSION, UNKNOWN_LINEAGE):
        is_new = state.refusals.get(refusal.name, 0) > earlier_counts.get(refusal.name, 0)
        if is_new and message.startswith(f"{refusal.name} ") and name in message:
            raise RoostError(message, code=refusal.code)


def check_model_name(name: str) -> None:
    """Raise `UsageError` unless a model may have this name."""
    if not re.fullmatch(MODEL_NAME_PATTERN, name):
        raise UsageError(
            f"invalid model name {name!r}: use letters, digits and dashes, with _ between words"
        )
