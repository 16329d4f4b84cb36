"""Faults of the server that are not in the manager's state: backups, certificates, bridge."""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.problems.records import RECONNECT_S, Fault
from roost.chassis.received_message import ReceivedMessage
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, PhonesState
from roost.protocol.phone.topics import CARD, PHONES
from roost.protocol.task.problem_codes import ProblemCode
from roost.wire.name_lists import abbreviate_names
from roost.wire.refusal import RejectedError

CERTIFICATE_NOTICE_S: Final = 21 * 86_400.0
"""Less than the 30 days at which certificates are usually renewed automatically."""
BACKUP_AGE_S: Final = 86_400.0
BACKUP_GRACE_S: Final = 1800.0
"""The time that a backup may take once it is due."""
_MAX_NAMES_SHOWN: Final = 5


def find_certificate_faults(files: Iterable[Path], wall: float) -> Iterator[Fault]:
    """Yield a fault for each PEM file that expires soon after the wall-clock time `wall`.

    Missing and damaged files are skipped. A CA file may also hold earlier CAs, so a file of CAs
    lasts as long as its newest one, and a chain as long as its first certificate.
    """
    for file in files:
        from cryptography import x509  # noqa: PLC0415 - a site without TLS never needs it

        try:
            first, *others = x509.load_pem_x509_certificates(file.read_bytes())
        except (OSError, ValueError):
            continue
        chain = (first, *others) if first.issuer == first.subject else (first,)
        expiry = max(certificate.not_valid_after_utc for certificate in chain)
        if expiry.timestamp() - wall < CERTIFICATE_NOTICE_S:
            text = "has expired" if expiry.timestamp() <= wall else "is about to expire"
            cause = f"{file} is valid until {expiry:%Y-%m-%d}"
            fix = "Run `roost doctor` on the server for the command that renews it"
            yield Fault(
                ProblemCode.CERTIFICATE_EXPIRING, "certificate", file.name, text, fix, cause
            )


class BackupWatcher:
    """A check that a folder gets a backup every day, whatever may keep that from happening."""

    def __init__(self, folder: Path) -> None:
        """Watch the folder of `roost site backup --keep`."""
        self._folder = folder
        self._due_since: float | None = None

    def find_faults(self, at: float, wall: float) -> Iterator[Fault]:
        """Yield a fault if a backup is due at the wall-clock time `wall`."""
        ages: list[float] = []
        with suppress(OSError):
            ages += (wall - file.stat().st_mtime for file in self._folder.glob("roost-*.backup"))
        if ages and min(ages) < BACKUP_AGE_S:
            self._due_since = None
            return
        self._due_since = self._due_since or at
        cause, grace_s = f"{self._folder} has no backup from the last day", BACKUP_GRACE_S
        if not os.access(self._folder, os.W_OK):
            cause, grace_s = f"{self._folder} is missing or read-only", RECONNECT_S
        fix = "Run `roost doctor` on the server for the error"
        code = ProblemCode.BACKUP_MISSING
        yield Fault(code, "server", "backup", "is overdue", fix, cause, self._due_since, grace_s)


class BridgeWatcher:
    """A reader of the phone bridge's retained topics, since a dead bridge cannot report itself."""

    def __init__(self, session: SessionPort) -> None:
        """Subscribe to the bridge's status and its list of phones."""
        self._session = session
        self._payloads: dict[str, bytes] = {}
        self._down_since: float | None = None
        session.subscribe([CARD.template, PHONES.template], self._receive, queued=False)

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        self._payloads[received.topic] = received.payload
        self._session.ack(token)

    def find_faults(self, at: float) -> Iterator[Fault]:
        """Yield a fault if phones are paired and their bridge is offline."""
        try:
            phones = PhonesState.decode(self._payloads.get(PHONES.template, b"")).phones
            status = BridgeCard.decode(self._payloads.get(CARD.template, b"")).status
        except RejectedError:  # There has never been a bridge.
            phones, status = (), BridgeStatus.OFFLINE
        if not phones or status is BridgeStatus.ONLINE:
            self._down_since = None
            return
        self._down_since = self._down_since or at
        names = abbreviate_names([phone.device for phone in phones], _MAX_NAMES_SHOWN)
        yield Fault(
            ProblemCode.BRIDGE_DOWN,
            "phone",
            "bridge",
            "is not running",
            "Start it with `roost up --phones`; `roost device remove` then removes unused phones",
            f"these paired phones cannot connect: {names}",
            self._down_since,
            RECONNECT_S,
        )
