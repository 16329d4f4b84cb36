"""Version 0 of a model as a training program makes it, where nobody has made one."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from roost.chassis.received import Received
from roost.client.connection import Wire, all_kept, read
from roost.client.errors import RoostError, UsageProblem, WaitedTooLong
from roost.client.faults import still_ran, task_fault
from roost.client.ids import fresh_id
from roost.client.models import publish_first
from roost.client.retained import model_index, online_proplets, takes
from roost.client.troubles import Tell, quietly
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.model import parse_model
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.topics import MODEL
from roost.protocol.task.complaint import complaint, readable
from roost.protocol.task.presence import Presence
from roost.protocol.task.refusals import DATA_REFUSED
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import PRESENCE, STATE
from roost.protocol.task.warnings import warnings_in
from roost.wire.ids import derive
from roost.wire.refusal import Refused

#: As `workloads/first-model.toml` names them.
_ORDER = "fl/first/start"
_RESULT = "fl/first/{order_id}/{proplet}"
_FETCH_S = 60.0
_ROUND_S = 300.0
_LIBRARY = "roost.train: "
_TWO_LINES = (
    "a Python script hands its model in by `import roost.train as fl`, and `with fl.round(model, "
    "samples=n):` around its training"
)
#: Proplets look each second at what their owners allow.
_ALLOWED_WITHIN_S = 3.0


def make_programs_model(wire: Wire, given: Mapping[str, Any]) -> None:
    """Make the model of an order that names a program of the devices' owners, if there is none yet.

    The program makes it on the first device that may run it.

    Raises:
        UsageProblem: no such device is online.
        RoostError: the program made no model.
    """
    image, name = given.get("task_wasm_image"), given.get("model_uri")
    images = image.split(" ") if isinstance(image, str) else []
    program = next((each for each in images if each.startswith(PROGRAM_SCHEME)), None)
    if program is None:
        return
    able = _who_can(wire, program)
    proplets = given.get("participants") or online_proplets(wire, draining=False, image=image)
    if not proplets:
        raise UsageProblem(f"no proplet that is online can run {image}. {_cure(program)}")
    index = model_index(wire)
    is_there = index is not None and name in index.models
    if isinstance(name, str) and "/" not in name and not is_there:
        guarded = _guarded(wire, given.get("hyperparams", {}))
        makers = (each for each in proplets if each in able)
        maker = min(makers, key=guarded.__contains__, default=None)
        if maker is None:
            raise UsageProblem(
                f"there is no model {name!r}, and no proplet of this order that is online can run "
                f"{program}, which would make it. {_cure(program)}"
            )
        make_first_version(
            wire,
            name,
            program,
            [maker],
            hyperparams=given.get("hyperparams", {}),
            timeout_s=float(given.get("timeout_s") or _ROUND_S),
        )


def _guarded(wire: Wire, hyperparams: object) -> set[str]:
    """Return the devices whose owners release the request's data only in sums or with noise."""
    mount = hyperparams.get("dataset", "train") if isinstance(hyperparams, Mapping) else None
    cards = all_kept(wire, PRESENCE, Presence)
    return {card.proplet_id for card in cards if str(mount) in {*card.sums_of, *card.budgets}}


def _who_can(wire: Wire, program: str) -> list[str]:
    """The proplets that may run it now, or in a moment, if its owner has just allowed it."""
    if able := online_proplets(wire, draining=False, image=program):
        return able
    wire.subscribe(PRESENCE.filter)
    try:
        wire.await_message(
            lambda received: takes(read(PRESENCE, received, Presence), program),
            _ALLOWED_WITHIN_S,
            f"nobody may run {program}",
        )
    except WaitedTooLong:
        return []
    finally:
        wire.unsubscribe(PRESENCE.filter)
    return online_proplets(wire, draining=False, image=program)


def _cure(program: str) -> str:
    name = program.removeprefix(PROGRAM_SCHEME)
    return f"On a device, its owner allows it with `roost program allow {name} -- COMMAND`"


def make_first_version(
    wire: Wire,
    name: str,
    image: str,
    proplets: Sequence[str],
    *,
    hyperparams: Mapping[str, Any],
    timeout_s: float,
    tell: Tell = quietly,
) -> ModelVersion:
    """Let a program make its model, and publish that as version 0.

    Args:
        wire: to the broker.
        name: of the model.
        image: the program, such as `program:digits`.
        proplets: where it runs. The first one's model counts; a program that stays loaded is so on
            all of them then.
        hyperparams: as its rounds will get them, but for their noise.
        timeout_s: how long that may take.
        tell: gets what the program warns of.

    Raises:
        RoostError: the program failed; the message has what it said last.
        WaitedTooLong: nothing came back.
    """
    order_id = fresh_id("first")
    order = {
        "order_id": order_id,
        "participants": list(proplets),
        "image": image,
        "model_uri": MODEL.format(name=name, version=0),
        "hyperparams": {key: value for key, value in hyperparams.items() if key != DP_SGD},
        "timeout_s": timeout_s,
    }
    result = _RESULT.format(order_id=order_id, proplet=proplets[0])
    making = _Making(wire, name, image, result, tell)
    making.await_all([STATE.format(task_id=derive(order_id, each)) for each in proplets], order)
    try:
        model = parse_model(making.made)
    except Refused as problem:
        why = _nothing_made(making.said.get(proplets[0], ""), problem)
        raise RoostError(f"{image} on {proplets[0]} made no model: {why}") from problem
    return publish_first(wire, name, model, _FETCH_S)


@dataclass
class _Making:
    """A program that makes its model.

    Attributes:
        wire: to the broker.
        name: The name of the model.
        image: the program.
        result: the topic of what it makes.
        tell: gets what it warns of.
        made: what came there.
        said: its standard error, by proplet.
        running: the last states of its tasks that have not ended, by topic.
    """

    wire: Wire
    name: str
    image: str
    result: str
    tell: Tell
    made: bytes = b""
    said: dict[str, str] = field(default_factory=dict)
    running: dict[str, TaskState] = field(default_factory=dict)

    def await_all(self, tasks: Sequence[str], order: Mapping[str, Any]) -> None:
        """Order it, and return when all these tasks have succeeded and the model is here."""
        topics = [self.result, *tasks]
        missing = set(topics)

        def is_over(received: Received) -> bool:
            if self._has_ended(received):
                missing.discard(received.topic)
            return not missing

        self.wire.subscribe(*topics)
        self.wire.publish(_ORDER, json.dumps(order).encode())
        try:
            self.wire.await_message(is_over, order["timeout_s"], f"{self.image} made no model")
        except WaitedTooLong as problem:
            last = next(filter(None, map(still_ran, self.running.values())), None)
            how_far = f". {last}" if last else "; `roost task list` tells how far it came"
            raise WaitedTooLong(f"{problem}{how_far}", **problem.details) from problem
        finally:
            self.wire.unsubscribe(*topics)

    def _has_ended(self, received: Received) -> bool:
        """Take a message in; whether it is the last one of its topic."""
        state = read(STATE, received, TaskState)
        if received.topic == self.result:
            self.made = self.wire.content(received, _FETCH_S)
        elif state is None or not state.state.final:
            self.running |= {} if state is None else {received.topic: state}
            return False
        elif state.state is not TaskStatus.SUCCEEDED:
            is_refused = state.reason == DATA_REFUSED.name
            why = _push_instead(self.name) if is_refused else task_fault(state)
            raise RoostError(f"{self.image} on {state.proplet} made no model: {why}")
        else:
            self.said[state.proplet or ""] = state.stderr_tail or ""
            for text in warnings_in(state.progress):
                self.tell(text)
        return True


def _push_instead(name: str) -> str:
    """Explain a refusal by the device, whose own message recommends options for a round."""
    return (
        "the data policy of the device's owner does not let a first version leave it. Save the "
        "untrained model as a safetensors file (in PyTorch: `safetensors.torch.save_file("
        f"model.state_dict(), 'first.safetensors')`), run `roost model push first.safetensors "
        f"--name {name}`, then try again. `roost data policy` on the device shows which programs "
        "may read the data"
    )


def _nothing_made(said: str, problem: Refused) -> str:
    """Say why a program that ended well gave no model: often it handed nothing in.

    Args:
        said: Its standard error, where `roost.train` says so.
        problem: Of what came instead, which may be what it printed.
    """
    own = complaint(said)
    if own.startswith(_LIBRARY):
        return own.removeprefix(_LIBRARY)
    more = readable(said)
    return f"it ended well, and {_TWO_LINES}. What came is no model: {problem}\n{more}".strip()
