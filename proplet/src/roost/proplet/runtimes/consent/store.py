"""The requests for consent in a proplet's state folder."""

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from roost.chassis.files import write_atomic
from roost.projects.errors import ProjectError
from roost.proplet.runtimes.consent.records import (
    MAX_REQUESTS,
    ConsentDecisions,
    ConsentRecord,
    Coverage,
    ReceivedRequests,
    choose_displaced,
)
from roost.proplet.runtimes.stored_files import read_stored
from roost.protocol.task.consent import MAX_CONSENTS, ConsentRequest, ConsentState

DECISIONS_FILE_NAME: Final = "consent-decisions.json"
_RECORDS_FILE_NAME: Final = "consent-requests.json"
_MAX_ALIASES: Final = 2
_MAX_REQUESTERS: Final = 32
_MAX_WITHDRAWALS: Final = MAX_CONSENTS - MAX_REQUESTS * (1 + _MAX_ALIASES)
"""The number of withdrawals that fit into a presence beside all requests."""
_REPAIR: Final = "send the requests again; the datasets' terms do not depend on it"


class StoredRequest(NamedTuple):
    """A received request with its id and its current state."""

    id: str
    record: ConsentRecord
    state: ConsentState


def read_records(state_dir: Path) -> dict[str, ConsentRecord]:
    """Return a proplet's requests by id. Raise `ProjectError` if they are unreadable."""
    return read_stored(state_dir / _RECORDS_FILE_NAME, ReceivedRequests, _REPAIR).requests


class ConsentStore:
    """The requests for consent that a proplet has received, and its owner's decisions.

    The files are separate from those of projects, which an earlier release may rewrite. Methods
    raise `ProjectError` if a file is unreadable.

    Attributes:
        records_file: The file with the received requests.
        decisions_file: The file with the owner's decisions.
    """

    def __init__(self, state_dir: Path, coverage: Callable[[ConsentRequest], Coverage]) -> None:
        """Locate the store without creating it. `coverage` consults the terms in force."""
        self.records_file = state_dir.absolute() / _RECORDS_FILE_NAME
        self.decisions_file = state_dir.absolute() / DECISIONS_FILE_NAME
        self._coverage, self._lock = coverage, threading.Lock()

    def decisions(self) -> ConsentDecisions:
        """Return the owner's decisions."""
        return read_stored(self.decisions_file, ConsentDecisions, _REPAIR)

    def requests(self) -> list[StoredRequest]:
        """Return the received requests, oldest first."""
        decisions = self.decisions()
        return [self._assess(key, record, decisions) for key, record in self._records().items()]

    def is_allowed(self, request: ConsentRequest) -> bool:
        """Return whether the terms in force already allow a request."""
        return self._coverage(request) is Coverage.FULL

    def withdrawals(self) -> list[ConsentRequest]:
        """Return the last withdrawals that still apply, each as the request that it denies."""
        latest = self.decisions().withdrawals[-_MAX_WITHDRAWALS:]
        denied = (ConsentRequest(dataset=item.dataset, subject=item.subject) for item in latest)
        return [request for request in denied if self._coverage(request) is Coverage.NONE]

    def open(
        self,
        request: ConsentRequest,
        requested_by: str | None,
        task_id: str,
        at: float,
        alias: str | None = None,
    ) -> StoredRequest:
        """Store a request, or note that it was repeated.

        Args:
            request: The request, whose image is named by its digest.
            requested_by: The user who sent the task, or None if unknown.
            task_id: The task that asks.
            at: The Unix time.
            alias: The id of the request as it was sent, if its image had another name.
        """
        key = request.id
        with self._lock:
            decisions = self.decisions()
            records = {k: _without_alias(r, alias) for k, r in self._records().items()}
            new = ConsentRecord(request=request, delivery=task_id, at=at)
            known = self._assess(key, records.get(key, new), decisions)
            record = known.record
            if known.state is ConsentState.APPROVED and self._coverage(request) < Coverage.FULL:
                record = new  # The terms have changed since, so the owner must decide again.
            requesters = tuple(dict.fromkeys((*record.requesters, requested_by)))
            records[key] = record.model_copy(
                update={
                    "delivery": task_id,
                    "requesters": requesters[:_MAX_REQUESTERS],
                    "aliases": (*record.aliases, *filter(None, [alias]))[-_MAX_ALIASES:],
                }
            )
            opened = self._assess(key, records[key], decisions)
            while len(records) > MAX_REQUESTS:
                states = {k: self._assess(k, r, decisions).state for k, r in records.items()}
                # Its requester waits for the answer, even if that is already known.
                del records[choose_displaced(records, states | {key: ConsentState.PENDING})]
            self._write(ReceivedRequests(requests=records))
        return opened

    def _records(self) -> dict[str, ConsentRecord]:
        return read_records(self.records_file.parent)

    def _assess(
        self, key: str, record: ConsentRecord, decisions: ConsentDecisions
    ) -> StoredRequest:
        state = decisions.state_of(key, record, self._coverage(record.request))
        return StoredRequest(key, record, state)

    def _write(self, received: ReceivedRequests) -> None:
        content = received.model_dump_json(exclude_defaults=True).encode()
        try:
            write_atomic(self.records_file, content, mode=0o644)
        except OSError as error:
            raise ProjectError(f"cannot store the request: {error.strerror}") from error


def _without_alias(record: ConsentRecord, alias: str | None) -> ConsentRecord:
    """Return a record without an alias, whose tag may now name another image."""
    aliases = tuple(other for other in record.aliases if other != alias)
    return record.model_copy(update={"aliases": aliases})
