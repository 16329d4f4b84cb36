"""A round or experiment request from the moment that it is parsed until it is sent."""

import json
from typing import Any

from pydantic import InstanceOf
from roost.client.projects.packing import Project
from roost.client.requests.options import ClientOptions
from roost.protocol.round.messages import Among, EvaluationStart, ExperimentStart, MeasureOn
from roost.wire.message import MessagePart


class PartialRequest(ExperimentStart, EvaluationStart, ClientOptions):
    """A frozen round or experiment request, which may still lack its defaults.

    It inherits its fields from the messages and from the client's options. Only the fields whose
    types are wider before the request is complete are declared here. An empty string or 0 means
    that neither the user nor a default has given a field that the message requires.

    Attributes:
        model_uri: A model's name, `NAME@VERSION` or a version's topic.
        participants_per_round: A count, or a fraction until the participants are known.
        sum_of: The fewest devices of a sum. Boosted trees accept fewer than the message does.
        selector: The request's `among`, while `participants` lists the devices that match it now.
        project: The project to send, until it is packed.
    """

    round_id: str = ""
    experiment_id: str = ""
    rounds: int = 0
    model_uri: str = ""
    task_wasm_image: str = ""
    participants: tuple[str, ...] = ()
    k_of_n: int = 0
    sum_of: int | None = None
    participants_per_round: int | float | None = None  # type: ignore[assignment]
    measure_on: MeasureOn | None = None  # type: ignore[assignment]
    architecture: str | None = None  # type: ignore[assignment]
    selector: Among | None = None
    project: InstanceOf[Project] | None = None

    @property
    def has_participants(self) -> bool:
        """Whether the request lists its participants, even if the list is empty."""
        return "participants" in self.model_fields_set

    @property
    def fields(self) -> dict[str, Any]:
        """The given fields as JSON values, for a message or a rule that reads stored requests."""
        given = _given_fields(self)
        given.pop("project", None)
        return dict(json.loads(json.dumps(given, default=_given_fields)))

    def replace(self, **changes: Any) -> "PartialRequest":
        """Return a copy with other values. A field that is set to None is no longer given."""
        assert changes.keys() <= type(self).model_fields.keys(), changes.keys()
        kept = {name: value for name, value in _given_fields(self).items() if name not in changes}
        changed = {name: value for name, value in changes.items() if value is not None}
        return PartialRequest.model_construct(**kept, **changed)


def _given_fields(part: MessagePart) -> dict[str, Any]:
    return {name: value for name, value in part if name in part.model_fields_set}
