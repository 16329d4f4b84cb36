"""The labels that an operator gives a proplet, and their merge with the owner's (TASK-400 ff.)."""

from collections.abc import Mapping
from typing import Annotated, Final, Self

from pydantic import Field, StringConstraints, model_validator
from roost.protocol.task.presence import Presence
from roost.wire.ids import Id
from roost.wire.message import Message
from roost.wire.refusal import TOO_LARGE, RejectedError

MAX_LABELS: Final = 32
MAX_VALUE_CHARS: Final = 128
RESERVED_LABELS: Final = ("arch", "gpu", "kind")
"""Labels that describe a device's hardware. Roost reads them for more than selection."""

NO_LABELS: Final[Mapping[str, str]] = {}
"""The labels of all unlabeled proplets, which share one object to save memory."""

LabelValue = Annotated[str, StringConstraints(min_length=1, max_length=MAX_VALUE_CHARS)]


class OperatorLabels(Message):
    """Retained labels that an operator gave a proplet."""

    labels: dict[Id, LabelValue] = Field(max_length=MAX_LABELS)


class RelabelProplet(Message):
    """Request to set and remove operator labels of a proplet. Its other labels stay."""

    labels: dict[Id, LabelValue] = Field(
        default_factory=dict, max_length=MAX_LABELS, description="labels to add or replace"
    )
    remove: tuple[Id, ...] = Field(
        default=(), max_length=MAX_LABELS, description="names of the labels to remove"
    )

    @model_validator(mode="after")
    def _check_labels(self) -> Self:
        for name, value in self.labels.items():
            if name in RESERVED_LABELS:
                raise ValueError(
                    f"the label '{name}' describes the device itself, so only its owner can set "
                    "it; choose another name"
                )
            if name in self.remove:
                raise ValueError(f"the label '{name}' cannot be both set and removed")
            if not value.isprintable():
                raise ValueError(f"the value of the label '{name}' must be printable text")
        return self

    def apply_to(self, current: Mapping[str, str]) -> dict[str, str]:
        """Return a proplet's operator labels after this request, sorted by name.

        Raises:
            RejectedError: If there would be too many (too_large).
        """
        labels = {**current, **self.labels}
        names = sorted(labels.keys() - self.remove)
        if len(names) > MAX_LABELS:
            text = f"a proplet can have {MAX_LABELS} operator labels, not {len(names)}; remove some"
            raise RejectedError(TOO_LARGE, text)
        return {name: labels[name] for name in names}


def merge_labels(owner: Mapping[str, str], operator: Mapping[str, str]) -> Mapping[str, str]:
    """Return the labels that selectors match. If both have a name, the operator's value applies."""
    return {**owner, **operator} if operator else owner


def with_operator_labels(presence: Presence, operator: Mapping[str, str]) -> Presence:
    """Return a presence with the merged labels, for selection and display. Never store it."""
    if not operator:
        return presence
    return presence.model_copy(update={"labels": merge_labels(presence.labels, operator)})
