"""Request bodies: a protocol message's fields, plus options that are resolved before sending."""

from typing import Annotated, Any, Final, Literal

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field
from roost.client.requests.options import TrainingOptions
from roost.protocol.round.messages import MODEL_NAME_PATTERN, EvaluationStart, ExperimentStart
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.schedule import SetSchedule
from roost.wire.message import Message

_REF: Final = "#/components/schemas/{model}"
MODEL_URI: Final = f"^{MODEL_NAME_PATTERN}(@production)?$|/"


def _reject_bool(value: object) -> object:
    if isinstance(value, bool):
        raise ValueError("must be a number, not a boolean")  # noqa: TRY004 - as pydantic wants it
    return value


Integer = Annotated[
    int, BeforeValidator(_reject_bool), Field(json_schema_extra={"type": ["integer", "string"]})
]
"""An integer, which may be given as a string. Booleans are rejected: False would mean version 0."""


class RequestBody(BaseModel):
    """A request body. Declared fields are validated here, the rest by the protocol message."""

    model_config = ConfigDict(extra="allow", strict=True, protected_namespaces=())

    @property
    def fields(self) -> dict[str, Any]:
        """The fields that the client set."""
        return self.model_dump(exclude_unset=True)


class RoundBody(RequestBody, TrainingOptions):
    """A round request, which also accepts the fields of `fl/rounds/start`."""

    model_uri: str = Field(
        default="", pattern=MODEL_URI, description="a model name or the topic of a version"
    )
    epsilon: float | None = Field(
        default=None,
        description="differential privacy budget, from 0.1 to 100: training adds noise to "
        "limit what the model reveals about any one row",
    )
    timeout_s: float = 0


class ExperimentBody(RoundBody):
    """An experiment request, which also accepts the fields of `fl/experiments/start`."""

    architecture: Literal["mlp", "trees"] | None = Field(
        default=None,
        description="with `data`, the kind of model for a table; default: that of the existing "
        "model, or else mlp. Below three devices, trees need a `sum_of` of 1 or 2",
    )
    participants_per_round: int | float | str | None = Field(
        default=None,
        description="client sampling: devices per round, as a count, a fraction or a percentage",
    )
    cron: str | None = Field(
        default=None,
        max_length=4096,
        description="start one round daily at this time in `zone`, such as `02:00`, or on a "
        "cron schedule, with the devices that are ready",
    )


class TaskBody(RequestBody):
    """A task request, which also accepts the fields of `tasks/launch`."""

    program: str | None = Field(
        default=None, description="instead of image: a name listed in `/programs`"
    )


class ScheduleBody(RequestBody):
    """A schedule request, with the fields of `tasks/schedules/{schedule_id}/set`."""

    task: TaskBody


_MESSAGES: Final[dict[type[RequestBody], type[Message]]] = {
    RoundBody: EvaluationStart,
    ExperimentBody: ExperimentStart,
    TaskBody: TaskRequest,
    ScheduleBody: SetSchedule,
}


def request_body_schemas() -> dict[str, Any]:
    """Return the JSON schemas of the request bodies and their components, by name."""
    by_name: dict[str, Any] = {}
    for order, message in _MESSAGES.items():
        schema = message.model_json_schema(ref_template=_REF)
        by_name |= schema.pop("$defs", {})
        for name, own in order.model_json_schema(ref_template=_REF)["properties"].items():
            if "description" in own or "$ref" in own:  # Otherwise the message's schema is richer.
                schema["properties"][name] = {k: v for k, v in own.items() if k != "default"}
        if order is not ScheduleBody:
            del schema["required"]  # Omitted fields get defaults.
        by_name[order.__name__] = schema
    return by_name
