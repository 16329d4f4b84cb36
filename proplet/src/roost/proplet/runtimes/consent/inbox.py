"""The built-in program that stores a request for consent, and the refusals that open one."""

import shlex
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.projects.errors import ProjectError
from roost.proplet.core.data_guard import BUILT_IN_GUEST_HINT
from roost.proplet.errors import (
    ConsentNeededError,
    ConsentWithdrawnError,
    DataRefusedError,
    ImageRefusedError,
    UnknownMountError,
)
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.output_capture import OnProgress
from roost.proplet.runtimes.consent.store import ConsentStore, StoredRequest
from roost.proplet.runtimes.interface import RunRequest
from roost.protocol.task.consent import (
    DIGEST_SCHEME,
    REQUEST_FILE,
    ConsentRequest,
    ConsentState,
    ConsentStatus,
)
from roost.protocol.task.projects import SHORT_DIGITS
from roost.protocol.task.runtimes import CONSENT_IMAGE, PROGRAM_SCHEME
from roost.updater import SETTINGS_FILE_NAME
from roost.wire.purposes import PurposeCatalog, is_reserved_image
from roost.wire.refusal import RejectedError

_MAX_REQUEST_BYTES: Final = 16_384


def format_ids(requests: Sequence[StoredRequest]) -> str:
    """Return the argument with which the owner's commands select requests."""
    return ",".join(request.id[:SHORT_DIGITS] for request in requests)


def format_device_option(state_dir: Path, proplet_id: str) -> str:
    """Return the option with which the owner's commands select a proplet, from any folder."""
    folder = state_dir.absolute().parent
    is_enrolled = (folder / SETTINGS_FILE_NAME).exists()
    return f"--dir {shlex.quote(str(folder))}" if is_enrolled else f"--on {proplet_id}"


@dataclass(frozen=True, slots=True)
class ConsentInbox:
    """The receiver of consent tasks. See ``RunnableImage``.

    Attributes:
        store: The device's requests.
        catalog: The purposes of the installed release.
        datasets: Returns the names of the device's datasets.
        identify: Fetches a guest within a number of seconds, and returns its SHA-256.
        device_option: The option that selects this device in the owner's commands.
    """

    store: ConsentStore
    catalog: PurposeCatalog
    datasets: Callable[[], Collection[str]]
    identify: Callable[[str, float], str]
    device_option: str
    identity = CONSENT_IMAGE
    is_isolated = True

    def mounts(self, _wanted: tuple[str, ...]) -> tuple[str, ...]:
        """Return no mounts, regardless of what the task requests."""
        return ()

    def run(
        self, run: RunRequest, _stopper: Stopper, _on_progress: OnProgress | None
    ) -> GuestOutcome:
        """Store the task's request, or raise the `PropletError` that rules it out."""
        stored = self.receive(_read_request(run.inputs), run.requested_by, run.task_id, run.wall_s)
        run.out.mkdir(exist_ok=True)
        run.stdout.write_text(f"{format_ids([stored])} is {stored.state}\n", encoding="utf-8")
        return GuestOutcome(None, "", exit_code=0)

    def receive(
        self, request: ConsentRequest, requested_by: str | None, task_id: str, left_s: float
    ) -> StoredRequest:
        """Check and store a request. A tag or a path is replaced by the image's digest.

        Raises:
            PropletError: If the device lacks the dataset, the purpose or the image, or if the
                image is a built-in guest that the terms do not already allow.
        """
        subject, alias = request.subject, None
        if request.dataset not in self.datasets():
            raise UnknownMountError(f"this device has no dataset '{request.dataset}'")
        if is_reserved_image(subject) or (request.is_purpose and not self.catalog.get(subject)):
            names = ", ".join(purpose.name for purpose in self.catalog) or "none"
            raise ImageRefusedError(f"'{subject}' is no purpose of this device, which has: {names}")
        if not (request.is_purpose or subject.startswith((DIGEST_SCHEME, PROGRAM_SCHEME))):
            digest = DIGEST_SCHEME + self.identify(subject, left_s)
            request, alias = request.model_copy(update={"subject": digest}), request.id
        if self._names_built_in_guest(request) and not self.store.is_allowed(request):
            raise ImageRefusedError(
                f"{subject} is a built-in guest that the terms of dataset '{request.dataset}' do "
                f"not allow, and owners approve those only by purpose. {BUILT_IN_GUEST_HINT}"
            )
        try:
            return self._open(request, requested_by, task_id, alias)
        except ProjectError as error:
            raise ImageRefusedError(str(error)) from error

    def refuse(
        self,
        requests: Sequence[ConsentRequest],
        requested_by: str | None,
        task_id: str,
        detail: str,
    ) -> DataRefusedError:
        """Open the requests that a task needs, and return its refusal with the owner's command.

        Args:
            requests: One request for each dataset that lacks the owner's consent.
            requested_by: The user who sent the task, or None if unknown.
            task_id: The task.
            detail: What the task may not do.
        """
        try:
            opened = [self._open(request, requested_by, task_id, None) for request in requests]
        except ProjectError as error:
            return DataRefusedError(detail, f"The device cannot ask its owner: {error}.")
        # An update over the air does not upgrade the owner's command.
        command = f"`{self._format_command(opened)}` on the device (version 0.7.0 or later)"
        states = {request.state for request in opened}
        for state, verb in (
            (ConsentState.WITHDRAWN, "withdrew"),
            (ConsentState.REJECTED, "refused"),
        ):
            if state in states:
                return ConsentWithdrawnError(
                    f"{detail}, because the device's owner {verb} that consent",
                    f"To allow it after all, the owner can run {command}.",
                )
        return ConsentNeededError(
            detail, f"The request now waits for the device's owner, who approves it with {command}."
        )

    def statuses(self) -> tuple[ConsentStatus, ...]:
        """Return the state of each request and withdrawal, for the proplet's presence."""
        try:
            requests, withdrawals = self.store.requests(), self.store.withdrawals()
        except ProjectError:  # The next request reports it, as does the owner's status.
            return ()
        statuses = {
            denied.id: _describe(denied.id, denied, ConsentState.WITHDRAWN)
            for denied in withdrawals
        }
        for stored in requests:
            record, is_pending = stored.record, stored.state is ConsentState.PENDING
            if is_pending and self._names_built_in_guest(record.request):
                continue  # The terms no longer allow it, so its requester must ask and be refused.
            command = self._format_command([stored]) if is_pending else None
            for key in (stored.id, *record.aliases):
                statuses[key] = _describe(key, record.request, stored.state).model_copy(
                    update={"delivery": record.delivery, "approve": command}
                )
        return tuple(statuses.values())

    def _names_built_in_guest(self, request: ConsentRequest) -> bool:
        return bool(self.catalog.served_by(request.subject.removeprefix(DIGEST_SCHEME)))

    def _open(
        self, request: ConsentRequest, requested_by: str | None, task_id: str, alias: str | None
    ) -> StoredRequest:
        stored = self.store.open(request, requested_by, task_id, time.time(), alias)
        if stored.state is ConsentState.PENDING:
            get_logger().info(
                "consent.requested",
                dataset=request.dataset,
                subject=request.subject,
                next=f"roost program review {format_ids([stored])} {self.device_option}",
            )
        return stored

    def _format_command(self, requests: Sequence[StoredRequest]) -> str:
        return f"roost program approve {format_ids(requests)} {self.device_option}"


def _describe(key: str, request: ConsentRequest, state: ConsentState) -> ConsentStatus:
    return ConsentStatus(
        id=key, dataset=request.dataset, subject=request.subject, state=state.value
    )


def _read_request(inputs: Path) -> ConsentRequest:
    try:
        with (inputs / REQUEST_FILE).open("rb") as file:
            return ConsentRequest.decode(file.read(_MAX_REQUEST_BYTES))
    except FileNotFoundError:
        raise ImageRefusedError(f"the task needs an input named '{REQUEST_FILE}'") from None
    except RejectedError as error:
        raise ImageRefusedError(f"the request for consent is invalid: {error}") from None
