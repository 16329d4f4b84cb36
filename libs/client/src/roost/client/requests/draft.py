"""The working copy of a round or experiment request while its plan runs."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Self

from roost.client.errors import UsageError
from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.defaults import CompletedRequest, RequestFields, complete_request
from roost.client.state.service_faults import Notify
from roost.protocol.round.feature_compatibility import Features
from roost.protocol.round.messages import ModelVersion
from roost.protocol.round.topics import quantized_topic, unquantized_topic
from roost.tables import Schema


@dataclass(frozen=True)
class QueryContext:
    """The settings for querying devices about their tables.

    Attributes:
        wire: The connection.
        timeout_s: How long to wait for them.
        tell: Receives notes on which devices are left out, and why.
    """

    wire: BrokerConnection
    timeout_s: float
    tell: Notify


@dataclass
class Draft:
    """A request whose model and participants the steps of its plan have yet to settle.

    Attributes:
        context: The settings for querying devices.
        options: The user's other options, which no step changes.
        model: A model's name or a version's topic; empty for the default model.
        participants: The devices that train; None for all that match once the request is completed.
        dataset: The dataset that the user named, or None.
        is_fresh: Whether training restarts from the first version of the model.
        names_version: Whether the user named an exact version instead of a model.
        is_new: Whether a step must create the model.
        architecture: The type of a table model that a step builds; None for the default.
        awaits_approval: Whether the devices have yet to approve the request's project.
        extra: Features that the options do not show, such as tuning.
        unchecked: The devices whose tables are assumed to fit, because they would refuse a check.
        metadata: The metadata of the versions that were downloaded so far, by topic.
    """

    context: QueryContext
    options: Mapping[str, Any]
    model: str
    participants: Sequence[str] | None
    dataset: str | None
    is_fresh: bool
    names_version: bool = False
    is_new: bool = False
    architecture: str | None = None
    awaits_approval: bool = False
    extra: Features = frozenset()
    unchecked: set[str] = field(default_factory=set)
    metadata: dict[str, Mapping[str, Any]] = field(default_factory=dict)

    @classmethod
    def of(cls, context: QueryContext, given: RequestFields, **others: Any) -> Self:
        """Create a draft from the result of `parse_request`, and values for other attributes.

        Raises:
            UsageError: If the options name two datasets.
        """
        options = dict(given)
        if (dataset := options.pop("data", None)) is not None:
            options["hyperparams"] = {"dataset": dataset, **options.get("hyperparams", {})}
            if (other := options["hyperparams"]["dataset"]) != dataset:
                raise UsageError(
                    f"--dataset is {dataset!r}, but the hyperparams name the dataset {other!r}"
                )
        model, participants = options.pop("model_uri", ""), options.pop("participants", None)
        is_fresh = bool(options.pop("fresh", None))
        others.setdefault("architecture", options.get("architecture"))
        return cls(context, options, model, participants, dataset, is_fresh, "/" in model, **others)

    @property
    def fields(self) -> RequestFields:
        """The request's fields so far."""
        names = None if self.participants is None else [*self.participants]
        own = {
            "model_uri": self.model or None,
            "participants": names,
            "fresh": self.is_fresh or None,
        }
        return {**self.options, **{name: value for name, value in own.items() if value is not None}}

    @property
    def protection(self) -> PrivacyProtection:
        """The privacy protection that limits what devices report about their tables."""
        return PrivacyProtection.of(self.options)

    def read_metadata(self, version: ModelVersion) -> Mapping[str, Any]:
        """Return a version's metadata, which is downloaded only once."""
        if version.topic not in self.metadata:
            header = fetch_header(self.context.wire, version, self.context.timeout_s)
            self.metadata[version.topic] = header.metadata
        return self.metadata[version.topic]

    def preview_schema(self, schema: Schema) -> Schema:
        """Return a new model's schema after training, or raise `UsageError` if it cannot train."""
        return schema

    def use_version(self, topic: str) -> None:
        """Train exactly this version, in its quantized form if the user asked for that."""
        is_quantized = unquantized_topic(self.model) != self.model
        self.model, self.is_fresh = quantized_topic(topic) if is_quantized else topic, False

    def complete(self) -> CompletedRequest:
        """Fill in the remaining defaults, and check the request. No device is asked."""
        return complete_request(
            self.context.wire,
            self.fields,
            self.context.tell,
            self.extra,
            model_is_checked=self.dataset is not None,
            assumes_approval=self.awaits_approval,
        )
