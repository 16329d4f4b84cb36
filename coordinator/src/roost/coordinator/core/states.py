"""The stored state of the coordinator as a whole.

Every other state is in the `state` module next to its logic: `round.state`, `model.state`,
`experiment.state` and so on. States are immutable and stored as JSON.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.protocol.round.privacy import Mechanisms


@dataclass(frozen=True, slots=True)
class RoundBindings:
    """The manager's handling of start requests. It is stored, as queued requests precede it.

    Attributes:
        confirmed_topics: The topics on which the manager awaits the coordinator's decision.
        fields: The fields that its bindings read, by topic; None if it is too old to list them.
        summed_topics: The topics whose binding defaults to secure aggregation.
    """

    confirmed_topics: tuple[str, ...] = ()
    fields: Mapping[str, tuple[str, ...]] | None = field(default_factory=dict)
    summed_topics: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class CoordinatorStatus:
    """The content of the coordinator's state topic, and when it last showed a rejection."""

    open_rounds: tuple[str, ...] = ()
    running_experiments: tuple[str, ...] = ()
    unadopted: tuple[str, ...] = ()
    refusals: Mapping[str, int] = field(default_factory=dict)
    last_refusal: str | None = None
    refusal_shown_at: float = 0.0
    spent_beside: Mapping[str, Mechanisms] = field(default_factory=dict)
