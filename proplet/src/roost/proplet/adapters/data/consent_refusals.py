"""Turning a refusal for lack of consent into a request to the device's owner (GUEST-112)."""

from collections.abc import Callable
from dataclasses import dataclass

from roost.proplet.errors import DataRefusedError, MissingConsentError
from roost.proplet.runtimes.consent.inbox import ConsentInbox
from roost.protocol.task.consent import ConsentRequest, ConsentState
from roost.protocol.task.request import TaskSpec

ExplainRefusal = Callable[[str, TaskSpec, DataRefusedError], DataRefusedError]
"""A function from a task's id, its specification and its refusal to the refusal to report."""


def keep_refusal(_task_id: str, _spec: TaskSpec, error: DataRefusedError) -> DataRefusedError:
    """Return a refusal unchanged. This is the default when the owner cannot be asked."""
    return error


@dataclass(frozen=True, slots=True)
class ConsentRefusals:
    """The link between refused tasks and the owner's requests for consent.

    Attributes:
        inbox: Stores the requests.
        is_trusted: Returns whether the owner trusts the site, and is therefore asked nothing.
    """

    inbox: ConsentInbox
    is_trusted: Callable[[], bool]

    def explain(self, task_id: str, spec: TaskSpec, error: DataRefusedError) -> DataRefusedError:
        """Open the requests that a refused task needs, and return the refusal to report."""
        if not isinstance(error, MissingConsentError):
            return error
        if self.is_trusted() and not self._is_withdrawn(error):
            return error
        sizes = (output.sum.at_least if output.sum else 0 for output in spec.outputs)
        sum_of, settings = min(sizes, default=0) or None, dict(error.settings or {}) or None
        requests = [
            ConsentRequest(dataset=dataset, subject=subject, settings=settings, sum_of=sum_of)
            for dataset, subject in error.subjects.items()
        ]
        return self.inbox.refuse(requests, spec.requested_by, task_id, error.owner_message)

    def _is_withdrawn(self, error: MissingConsentError) -> bool:
        return any(
            status.state == ConsentState.WITHDRAWN
            and error.subjects.get(status.dataset) == status.subject
            for status in self.inbox.statuses()
        )
