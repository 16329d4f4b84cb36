"""The working copy of a round or experiment request while its plan runs."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Self

from roost.client.errors import UsageError
from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection
from roost.client.privacy_protection import PrivacyProtection
from roost.client.requests.defaults import CompletedRequest, complete_request
from roost.client.requests.guest_checks import request_objective_metric
from roost.client.requests.partial_request import PartialRequest
from roost.client.state.service_faults import Notify
from roost.client_wasm.images import training_images
from roost.protocol.round.feature_compatibility import Features
from roost.protocol.round.messages import ModelVersion, UpdateType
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
        request: The request so far. A step replaces it with a changed copy, through `update`.
        dataset: The dataset that the user named, or None.
        names_version: Whether the user named an exact version instead of a model.
        is_new: Whether a step must create the model.
        architecture: The type of a table model that a step builds; None for the default.
        awaits_approval: Whether the devices have yet to approve the request's project.
        extra: Features that the request does not show, such as tuning.
        unchecked: The devices whose tables are assumed to fit, because they would refuse a check.
        metadata: The metadata of the versions that were downloaded so far, by topic.
    """

    context: QueryContext
    request: PartialRequest
    dataset: str | None
    names_version: bool = False
    is_new: bool = False
    architecture: str | None = None
    awaits_approval: bool = False
    extra: Features = frozenset()
    unchecked: set[str] = field(default_factory=set)
    metadata: dict[str, Mapping[str, Any]] = field(default_factory=dict)

    @classmethod
    def of(cls, context: QueryContext, given: PartialRequest, **others: Any) -> Self:
        """Create a draft from the result of `parse_request`, and values for other attributes.

        Raises:
            UsageError: If the options name two datasets.
        """
        if (dataset := given.data) is not None:
            hyperparams = {"dataset": dataset, **given.hyperparams}
            if (other := hyperparams["dataset"]) != dataset:
                raise UsageError(
                    f"--dataset is {dataset!r}, but the hyperparams name the dataset {other!r}"
                )
            given = given.replace(data=None, hyperparams=hyperparams)
        others.setdefault("architecture", given.architecture)
        return cls(context, given, dataset, "/" in given.model_uri, **others)

    def update(self, **changes: Any) -> None:
        """Continue with a changed copy of the request; see `PartialRequest.replace`."""
        self.request = self.request.replace(**changes)

    @property
    def model(self) -> str:
        """A model's name or a version's topic; empty for the default model."""
        return self.request.model_uri

    @property
    def participants(self) -> Sequence[str] | None:
        """The devices that train; None for all that match once the request is completed."""
        return self.request.participants if self.request.has_participants else None

    @property
    def protection(self) -> PrivacyProtection:
        """The privacy protection that limits what devices report about their tables."""
        return PrivacyProtection.of(dict(self.request))

    def read_metadata(self, version: ModelVersion) -> Mapping[str, Any]:
        """Return a version's metadata, which is downloaded only once."""
        if version.topic not in self.metadata:
            header = fetch_header(self.context.wire, version, self.context.timeout_s)
            self.metadata[version.topic] = header.metadata
        return self.metadata[version.topic]

    def preview_schema(self, schema: Schema) -> Schema:
        """Return a new model's schema after training, or raise `UsageError` if it cannot train."""
        return schema

    def preview_reading(self) -> PartialRequest:
        """Return the request with the guests, sums and metrics that decide its need for consent."""
        image = self.request.task_wasm_image or " ".join(training_images())
        request = request_objective_metric(self.request.replace(task_wasm_image=image))
        return request.replace(update_type=UpdateType.SUM) if request.sum_of else request

    def use_version(self, topic: str) -> None:
        """Train exactly this version, in its quantized form if the user asked for that."""
        is_quantized = unquantized_topic(self.model) != self.model
        self.update(model_uri=quantized_topic(topic) if is_quantized else topic, fresh=None)

    def complete(self) -> CompletedRequest:
        """Fill in the remaining defaults, and check the request. No device is asked."""
        return complete_request(
            self.context.wire,
            self.request,
            self.context.tell,
            self.extra,
            model_is_checked=self.dataset is not None,
            assumes_approval=self.awaits_approval,
        )
