"""The stored requests for consent that a device has received, and its owner's decisions."""

from collections import Counter
from collections.abc import Mapping
from enum import IntEnum
from typing import Final

from pydantic import BaseModel, ConfigDict
from roost.protocol.task.consent import ConsentRequest, ConsentState
from roost.wire.ids import Sha256

MAX_REQUESTS: Final = 48


class Coverage(IntEnum):
    """The extent to which a dataset's terms in force allow a request."""

    NONE = 0
    SUBJECT = 1
    """They admit its purpose or image, but under stricter conditions."""
    FULL = 2


class _Stored(BaseModel):
    model_config = ConfigDict(frozen=True, defer_build=True)


class ConsentRecord(_Stored):
    """A received request. Repeating it changes neither what it asks for nor its label.

    Attributes:
        request: The request, whose image is named by its digest.
        delivery: The task that last requested it.
        at: The Unix time at which it began to wait. An approval answers only that wait.
        requesters: The users who requested it, as verified by the broker; None is an unknown one.
        aliases: The ids of the requests that named the same image by a tag or a path.
    """

    request: ConsentRequest
    delivery: str
    at: float = 0.0
    requesters: tuple[str | None, ...] = ()
    aliases: tuple[Sha256, ...] = ()


class ReceivedRequests(_Stored):
    """The file that only the proplet writes: the requests by id, oldest first."""

    requests: dict[Sha256, ConsentRecord] = {}


class ConsentDecision(_Stored):
    """The owner's answer to a request. It allows nothing: only the dataset's terms do.

    Attributes:
        record: The request, as the owner was shown it.
        state: The answer.
        at: The Unix time of the decision.
    """

    record: ConsentRecord
    state: ConsentState
    at: float = 0.0


class Withdrawal(_Stored):
    """A purpose or an image that the owner has removed from a dataset's terms, at a Unix time."""

    dataset: str
    subject: str
    at: float = 0.0

    def concerns(self, request: ConsentRequest) -> bool:
        """Return whether a request is for this dataset and subject."""
        return (self.dataset, self.subject) == (request.dataset, request.subject)


class ConsentDecisions(_Stored):
    """The file that only the owner's commands write.

    Attributes:
        decided: The answers by the request's id, oldest first.
        withdrawals: The withdrawals, oldest first.
        shown: The ids of the requests that the last review showed together.
    """

    decided: dict[Sha256, ConsentDecision] = {}
    withdrawals: tuple[Withdrawal, ...] = ()
    shown: tuple[Sha256, ...] = ()

    def state_of(self, key: str, record: ConsentRecord, coverage: Coverage) -> ConsentState:
        """Return the state of the request with an id. The terms in force outrank any decision."""
        if coverage is Coverage.FULL:
            return ConsentState.APPROVED
        if coverage is Coverage.NONE and any(w.concerns(record.request) for w in self.withdrawals):
            return ConsentState.WITHDRAWN
        decision = self.decided.get(key)
        if decision is None:
            return ConsentState.PENDING
        is_outdated = decision.record.at != record.at
        is_asked_again = decision.state is ConsentState.APPROVED and is_outdated
        return ConsentState.PENDING if is_asked_again else decision.state


def choose_displaced(
    records: Mapping[str, ConsentRecord], states: Mapping[str, ConsentState]
) -> str:
    """Return the request to drop from a full store.

    That is the oldest decided one, or else the oldest of the user with the most waiting requests.
    So a user who sends many requests displaces only those that nobody else has sent.
    """
    if decided := [key for key in records if states[key] is not ConsentState.PENDING]:
        return decided[0]
    counts = Counter(user for record in records.values() for user in record.requesters)
    return max(records, key=lambda key: min(map(counts.__getitem__, records[key].requesters)))
