"""The options of a round or an experiment that the client resolves before sending the request."""

from typing import Any, Literal

from pydantic import BaseModel, Field
from roost.wire.ids import Id


class ClientOptions(BaseModel):
    """The options that are not fields of the message."""

    program: str | None = Field(
        default=None,
        description="a program that the devices allow, to train with instead of the built-in guest",
    )
    labels: dict[str, str] | None = Field(
        default=None, description="instead of participants: all online devices with these labels"
    )
    fresh: bool | None = Field(default=None, description="start from the model's first version")
    model_type: Literal["F32", "I8"] | None = Field(
        default=None, description="I8: devices download an 8-bit quantized model"
    )
    data: Id | None = Field(
        default=None,
        description="dataset to train on; the model defaults to the same name, and for tables "
        "is created if it does not exist",
    )


class TrainingOptions(ClientOptions):
    """The client's options, and the fields of the message that they resolve to."""

    model_uri: str = ""
    task_wasm_image: str = ""
    participants: list[str] = []
    hyperparams: dict[str, Any] = {}
