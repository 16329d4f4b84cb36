"""The description of a training task that a phone's owner sees before joining (PHONE-068)."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client.models import find_version
from roost.client.requests.guest_checks import read_model_input
from roost.client.requests.privacy_notices import model_schema
from roost.client_wasm import guest_path
from roost.modeling.training_memory import estimate_tab_bytes
from roost.protocol.phone.messages import MAX_DETAILS_CHARS, PhoneFeed
from roost.protocol.round.topics import MODEL_INDEX
from roost.wire.blob import MANIFEST_CONTENT_TYPE, PayloadManifest

if TYPE_CHECKING:
    from roost.client.mqtt.connection import BrokerConnection

_MAX_CHARS: Final = {"organizer": 80, "purpose": 300}


@dataclass(frozen=True)
class InvitationDetails:
    """The details of a phone invitation. None means that a value is not stated.

    Attributes:
        organizer: The person or organization that asks.
        purpose: The reason for the training.
        model: The model's name.
        kind: The requested data: `image`, `text`, `series`, `table`, `drawing` or `demo`.
        dataset: The mount name under which the phone offers the data.
        labels: The class names.
        columns: The input columns of a table or a series.
        target: A table's target column.
        download_bytes: The size of the first round's download.
        round_bytes: The size of each later round's download.
        memory_bytes: The memory that a large model adds to the browser's tab.
    """

    organizer: str | None = None
    purpose: str | None = None
    model: str | None = None
    kind: str | None = None
    dataset: str | None = None
    labels: tuple[str, ...] = ()
    columns: tuple[str, ...] = ()
    target: str | None = None
    download_bytes: int | None = None
    round_bytes: int | None = None
    memory_bytes: int | None = None

    def __post_init__(self) -> None:
        for name, limit in _MAX_CHARS.items():
            if (length := len(getattr(self, name) or "")) > limit:
                raise UsageError(f"--{name} must have at most {limit} characters, got {length}")
        if self.dataset is not None:
            require_id("dataset", self.dataset)
        if len(json.dumps(self.as_json(), ensure_ascii=False)) > MAX_DETAILS_CHARS:
            raise UsageError(
                f"the labels and columns exceed an invitation's {MAX_DETAILS_CHARS} characters; "
                "select fewer labels with --label, or omit --model"
            )

    @property
    def feed(self) -> PhoneFeed | None:
        """The location of the model's newest version, or None without a model."""
        if self.model is None:
            return None
        return PhoneFeed(topic=MODEL_INDEX.template, path=("models", self.model, "versions", -1))

    def as_json(self) -> dict[str, Any]:
        """Return the stated values as a JSON object."""
        values = asdict(self) | {"labels": list(self.labels), "columns": list(self.columns)}
        return {name: value for name, value in values.items() if value}

    def complete(self, connection: BrokerConnection) -> InvitationDetails:
        """Add the kind of data, the labels, the columns and the download size from the model.

        Raises:
            NotFound: If the model does not exist.
            UsageError: If the kind or a label contradicts the model, or the kind is unknown.
        """
        if self.model is None:
            return self
        version = find_version(connection, self.model, "latest")
        kind = target = None
        classes: tuple[str, ...] = ()
        columns: tuple[str, ...] = ()
        if (model_input := read_model_input(connection, version)) is not None:
            kind = "text" if model_input.tokenizer else model_input.kind
            classes, columns = model_input.classes, model_input.columns
        elif (schema := model_schema(connection, version.topic)) is not None:
            kind, target, classes = "table", schema.output.name, tuple(schema.output.classes)
            columns = tuple(column.name for column in schema.inputs)
        self._check_against_model(kind, classes)
        return replace(
            self,
            kind=self.kind or kind,
            dataset=self.dataset or "train",
            labels=self.labels or classes,
            columns=columns,
            target=target,
            download_bytes=version.size + guest_path().stat().st_size,
            round_bytes=version.size - _frozen_bytes(connection, version.topic),
            memory_bytes=estimate_tab_bytes(version.size),
        )

    def _check_against_model(self, kind: str | None, classes: tuple[str, ...]) -> None:
        if kind is None and self.kind is None:
            raise UsageError(f"model {self.model} does not state its kind of data; specify --kind")
        if kind is not None and self.kind not in (None, kind):
            raise UsageError(f"model {self.model} takes {kind} data, not {self.kind}; omit --kind")
        for label in self.labels:
            if label not in classes and (classes or not label.isdecimal()):
                known = ", ".join(classes[:20]) or "0, 1, 2 and so on"
                raise UsageError(f"model {self.model} has no label {label!r}; it has {known}")


def _frozen_bytes(connection: BrokerConnection, topic: str) -> int:
    """Return the size of the part of a model version that phones download only once."""
    received = connection.retained(topic)
    if received is None or received.content_type != MANIFEST_CONTENT_TYPE:
        return 0
    stable = PayloadManifest.decode(received.payload).stable
    return 0 if stable is None else stable.size
