"""The alerts that tell a device's owner what waits for a decision (PROJ-100)."""

import json
import os
import shlex
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from roost.chassis.background import PeriodicTask
from roost.chassis.files import write_atomic
from roost.chassis.installed_purposes import load_purposes
from roost.chassis.logs import get_logger
from roost.projects.errors import ProjectError
from roost.proplet.runtimes.consent.inbox import format_ids
from roost.proplet.runtimes.consent.records import ConsentRecord
from roost.proplet.runtimes.consent.store import ConsentStore
from roost.proplet.runtimes.program.project_records import ProjectRecord
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.protocol.task.consent import DIGEST_SCHEME, ConsentState
from roost.protocol.task.projects import SHORT_DIGITS, ProjectState, format_project
from roost.wire.refusal import sanitize_text

if TYPE_CHECKING:
    from roost.chassis.alerts.dispatcher import AlertDispatcher
    from roost.chassis.alerts.settings import AlertSettings

CHANNELS_FILE: Final = "alert-channels.json"
"""The owner's channels, in the state folder. Its keys are fields of `AlertSettings`."""
POLL_S: Final = 2.0
_KEYS: Final = ("alert_command", "alert_url")
_ANNOUNCED_FILE: Final = "announced.json"


def load_alert_settings(
    state_dir: Path, device: str, variables: Mapping[str, str]
) -> "AlertSettings":
    """Return a device's alert settings: those in `CHANNELS_FILE`, else in its variables.

    Raises:
        OSError: If the file is unreadable.
        ValueError: If a setting is invalid. The message may quote a secret.
    """
    from roost.chassis.alerts.settings import AlertSettings  # noqa: PLC0415 - rarely needed

    channels: dict[str, Any] = {key: variables.get(f"ROOST_{key.upper()}") or None for key in _KEYS}
    with suppress(FileNotFoundError):
        channels |= json.loads((state_dir / CHANNELS_FILE).read_bytes())
    return AlertSettings(**channels, state_dir=state_dir, alert_site=device, store_url=None)


def describe_request(digest: str, record: ProjectRecord) -> str:
    """Describe who sent a project and what it requests, as a noun phrase."""
    requests = [f"to read {', '.join(record.datasets)}"] if record.datasets else []
    requests += ["for network access"] * record.network + ["for the GPUs"] * record.gpu
    sender = f" from {record.requested_by}" if record.requested_by else ""
    asks = f", which asks {' and '.join(requests)}" if requests else ""
    return sanitize_text(f"project {format_project(record.name, digest)}{sender}{asks}")


def name_subject(subject: str) -> str:
    """Return the name of a request's purpose or image in plain words."""
    if purpose := load_purposes().get(subject):
        return purpose.title
    if subject.startswith(DIGEST_SCHEME):
        return f"the code {subject[: len(DIGEST_SCHEME) + SHORT_DIGITS]}"
    return subject.replace("program:", "the program ")


def describe_consent_request(record: ConsentRecord) -> str:
    """Describe who asks to use which dataset for what, as a noun phrase without the label."""
    request, users = record.request, ", ".join(filter(None, record.requesters))
    sender = f" from {users}" if users else ""
    use = f"to use {request.dataset} for {name_subject(request.subject)}"
    return sanitize_text(f"request {request.id[:SHORT_DIGITS]}{sender} {use}")


class ProjectAnnouncer(PeriodicTask):
    """A watcher that sends one alert for each project or request that waits for the owner.

    It reads the channels again whenever they change, so that the owner need not restart anything.
    """

    def __init__(
        self,
        state_dir: Path,
        device: str,
        clock: Callable[[], float],
        consents: ConsentStore | None = None,
    ) -> None:
        """Set up the watcher of one proplet's projects, and of its requests for consent."""
        super().__init__(POLL_S, "announcements", self.poll)
        self._state, self._device, self._clock = state_dir.absolute(), device, clock
        self._store, self._consents = ProjectStore(state_dir), consents
        self._dispatcher: AlertDispatcher | None = None
        self._settings: AlertSettings | None = None
        self._stamp: object = None

    @property
    def is_busy(self) -> bool:
        """Whether an alert is still to be delivered, which an idle proplet would not retry."""
        return self._dispatcher is not None and self._dispatcher.has_queued

    def stop(self) -> None:
        """Stop watching and delivering."""
        super().stop()
        if self._dispatcher is not None:
            self._dispatcher.stop()

    def poll(self) -> None:
        """Announce what has begun to wait, if the requests, decisions or channels changed."""
        projects = self._store
        received = [
            projects.records_file,
            *([self._consents.records_file] if self._consents else []),
        ]
        settings = (projects.decisions_file, projects.trust_file, self._state / CHANNELS_FILE)
        stamp = tuple(map(_stamp, (*received, *settings)))
        if stamp == self._stamp or not any(stamp[: len(received)]):
            return
        try:
            self._announce()
        except (ValueError, TypeError):
            get_logger().warning("alerts.invalid", next="roost device notify --alert-url URL")
        except (OSError, ProjectError):  # The installer logs an unreadable store.
            return
        self._stamp = stamp

    def _announce(self) -> None:
        if (dispatcher := self._update_dispatcher()) is None:
            return
        file, folder = self._store.root / _ANNOUNCED_FILE, shlex.quote(str(self._state.parent))
        waiting = {key: (text, target) for key, text, target in self._list_waiting()}
        announced: list[str] = []
        with suppress(FileNotFoundError, ValueError):
            announced = json.loads(file.read_bytes())
        for key, (text, target) in waiting.items():
            if key not in announced:
                dispatcher.send(
                    f"{self._device} needs your decision on {text}. "
                    f"On that device, run `roost device page --dir {folder}`, or "
                    f"`roost program review {target} --dir {folder}`"
                )
        if announced != [*waiting]:
            file.parent.mkdir(exist_ok=True)
            write_atomic(file, json.dumps([*waiting]).encode())

    def _list_waiting(self) -> Iterator[tuple[str, str, str]]:
        """Yield the key, the description and the review's argument of everything that waits."""
        decisions, records = self._store.decisions(), self._store.records()
        for digest, record in records.items():
            is_pending = decisions.state_of(digest, record) is ProjectState.PENDING
            if is_pending and not decisions.is_superseded(digest, records):
                yield digest, describe_request(digest, record), record.name
        for stored in self._consents.requests() if self._consents else ():
            if stored.state is ConsentState.PENDING:
                key = f"{stored.id} {stored.record.at}"
                yield key, describe_consent_request(stored.record), format_ids([stored])

    def _update_dispatcher(self) -> "AlertDispatcher | None":
        """Return a running dispatcher for the current channels, or None if there are none."""
        settings = load_alert_settings(self._state, self._device, os.environ)
        if settings != self._settings:
            if self._dispatcher is not None:
                self._dispatcher.stop()
            self._settings, self._dispatcher = settings, None
            if settings.alert_after_s is not None:
                from roost.chassis.alerts.dispatcher import AlertDispatcher  # noqa: PLC0415

                self._dispatcher = AlertDispatcher(settings, self._clock)
                self._dispatcher.start()
        return self._dispatcher


def _stamp(file: Path) -> tuple[int, int] | None:
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns
