"""Request attribution: the topics on which users send requests under their own names (ADR 0035).

A broker does not tell subscribers who published a message. A user therefore publishes a request
for ``tasks/launch`` on ``tasks/by/{role}/{user}/tasks/launch``, which the ACL reserves for them.

Shared credentials name no person. They keep the ordinary topics, on which earlier releases, scripts
and forwards listen, and label their requests with a user property.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, Self

from roost.wire.ids import ID_PATTERN
from roost.wire.refusal import FORBIDDEN, RejectedError

ATTRIBUTED_PREFIX: Final = "tasks/by/"
COPY_PROPERTY: Final = "copy-of-request-by"
"""The MQTT 5 user property that marks a copy of an attributed request. Services ignore copies."""
SENDER_PROPERTY: Final = "sent-by"
"""The MQTT 5 user property that names a shared credential or a service. It grants nothing."""
SHARED_NAMES: Final = ("operator", "dashboard")
"""The names of the shared operator credential and of the dashboard's operator token."""


class RequesterRole(StrEnum):
    """The roles that may send requests. An operator may also send them anonymously."""

    ANALYST = "analyst"
    ADMINISTRATOR = "administrator"
    OPERATOR = "operator"


REQUESTER_PATTERN: Final = rf"({'|'.join(RequesterRole)})/({ID_PATTERN})"
_ATTRIBUTED: Final = re.compile(rf"{ATTRIBUTED_PREFIX}{REQUESTER_PATTERN}/(.+)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Requester:
    """The user who sent a request, and that user's role."""

    role: RequesterRole
    name: str

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse ``role/name``, which must match `REQUESTER_PATTERN`."""
        role, _, name = text.partition("/")
        return cls(RequesterRole(role), name)

    @property
    def is_shared(self) -> bool:
        """Whether this is a shared credential, not a person."""
        return self.role is RequesterRole.OPERATOR and self.name in SHARED_NAMES

    def __str__(self) -> str:
        """Return ``role/name``."""
        return f"{self.role}/{self.name}"


def name_of(requester: Requester | None) -> str | None:
    """Return a requester's user name, or None for an anonymous request."""
    return None if requester is None else requester.name


def analyst_name(requester: Requester | None) -> str | None:
    """Return a requester's user name if the requester is an analyst, and otherwise None."""
    is_analyst = requester is not None and requester.role is RequesterRole.ANALYST
    return name_of(requester) if is_analyst else None


def attributed_topic(requester: Requester | None, topic: str) -> str:
    """Return the topic on which a person sends a request; `topic` itself for anyone else."""
    if requester is None or requester.is_shared:
        return topic
    return f"{ATTRIBUTED_PREFIX}{requester}/{topic}"


def sender_properties(requester: Requester | None) -> tuple[tuple[str, str], ...]:
    """Return the user properties that label a shared credential's request; none for others."""
    if requester is None or not requester.is_shared:
        return ()
    return ((SENDER_PROPERTY, requester.name),)


def attributed_filters(topic_filters: Iterable[str]) -> list[str]:
    """Return the filters that match the given request filters under any user's name."""
    return [f"{ATTRIBUTED_PREFIX}+/+/{topic_filter}" for topic_filter in topic_filters]


def split_attributed_topic(topic: str) -> tuple[Requester, str] | None:
    """Return the requester and the ordinary topic of an attributed topic, or None for another."""
    match = _ATTRIBUTED.fullmatch(topic)
    return None if match is None else (Requester(RequesterRole(match[1]), match[2]), match[3])


def require_administrator(requester: Requester | None, action: str) -> None:
    """Reject an action, such as ``delete model 'm'``, if an analyst requested it.

    Raises:
        RejectedError: If the requester is an analyst (forbidden).
    """
    if (name := analyst_name(requester)) is not None:
        raise RejectedError(FORBIDDEN, f"analyst {name} may not {action}")


def require_owner(requester: Requester | None, owner: str | None, action: str) -> None:
    """Reject an analyst's action on something that another user, or nobody, requested.

    Raises:
        RejectedError: If the requester is an analyst and not the owner (forbidden).
    """
    if name_of(requester) != owner:
        require_administrator(requester, f"{action}, which belongs to {owner or 'the site'}")
