"""An owner's record: the history of decisions, beside what the device sent (OWNER-014)."""

import csv
import io
import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass
from datetime import datetime
from pathlib import Path
from typing import Final, Literal

from roost.client.errors import UsageError
from roost.proplet.adapters.data.rules_file import LOCAL_BROKER_FILE_NAME
from roost.proplet.adapters.logs.egress_log import EgressLogGap, read_egress_log
from roost.proplet.runtimes.http_grants import HTTP_GRANTS_FILE_NAME
from roost.site.device import allowed_programs, http_grants, local_broker, mount_rules, site_trust
from roost.site.device.consent_decisions import DeviceConsents
from roost.site.device.dataset_returns import find_returned_datasets, store_returned_datasets
from roost.site.device.decision_history import (
    Decision,
    Settings,
    find_unrecorded,
    history_file,
    read_history,
    store_unrecorded,
)
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.project_approvals import DeviceProjects
from roost.site.device.project_review import reveal

SENT: Final = "sent"
"""The kind of the entries from the egress log."""
COLUMNS: Final = (
    "time", "proplet", "kind", "action", "subject", "digest", "user", "note", "details",
    "description",
)  # fmt: skip
FOUND: Final = "not recorded: edited by hand, or set by an earlier release"
_FORMULA_STARTS: Final = tuple("=+-@\uff1d\uff0b\uff0d\uff20")


@dataclass(frozen=True)
class RecordEntry:
    """A decision, or data that was sent or refused. Show its text only through `reveal`.

    Attributes:
        at: The Unix time, or None if it is unknown.
        proplet: The proplet's id.
        kind: The kind of a `Decision`, or `SENT`.
        action: What happened, such as `approved`, `withdrawn`, `sent`, `refused` or `gap`.
        subject: The project, dataset, program or signer; for `SENT`, the task.
        digest: The digest of the code or terms, or None.
        user: The local user who decided, or `FOUND`; for `SENT`, the requester if known.
        note: The deciding user's note, or None.
        details: The new terms, or what was sent where.
        description: The terms in plain words, or the sender; empty if there is none.
    """

    at: float | None
    proplet: str
    kind: str
    action: str
    subject: str
    digest: str | None = None
    user: str | None = None
    note: str | None = None
    details: str = ""
    description: str = ""

    @property
    def shown_details(self) -> str:
        """The details for a person to read; empty if the description replaces them."""
        return "" if self.description and self.kind != SENT else self.details

    @property
    def time(self) -> str:
        """The local time in ISO 8601 with its offset; empty if it is unknown."""
        with suppress(OverflowError, OSError, ValueError):
            if self.at:
                return datetime.fromtimestamp(self.at).astimezone().isoformat(timespec="seconds")
        return ""

    def to_row(self) -> dict[str, str | None]:
        """Return the values of `COLUMNS`."""
        return {column: getattr(self, column) for column in COLUMNS}


def read_decisions(proplet: LocalProplet, since: float = 0.0) -> list[RecordEntry]:
    """Return a proplet's decisions from a Unix time on, oldest first.

    Raises:
        UsageError: If a history is unreadable.
    """
    store_returned_datasets(proplet)
    fields = {"at", "kind", "action", "subject", "digest", "note", "details"}
    entries = [
        RecordEntry(
            proplet=proplet.name,
            user=decision.user or (FOUND if decision.file else None),
            **decision.model_dump(include=fields),
        )
        for decision in (*_read_histories(proplet), *find_returned_datasets(proplet))
        if decision.at >= since
    ]
    return sorted(entries, key=lambda entry: entry.at or 0.0)


def read_record(proplet: LocalProplet, since: float = 0.0) -> list[RecordEntry]:
    """Return a proplet's decisions and egress log from a Unix time on, oldest first.

    Raises:
        UsageError: If a history or the log is unreadable.
    """
    entries = read_decisions(proplet, since)
    try:
        entries += _read_sent(proplet, since)
    except OSError as error:
        raise UsageError(f"cannot read {error.filename}: {error.strerror}") from error
    return sorted(entries, key=lambda entry: entry.at or 0.0)


def export_record(entries: Iterable[RecordEntry], form: Literal["csv", "json"]) -> bytes:
    """Return entries as JSON lines, or as CSV in which a spreadsheet finds only text."""
    rows = [entry.to_row() for entry in entries]
    if form == "json":
        return "".join(json.dumps(row) + "\n" for row in rows).encode()
    text = io.StringIO()
    writer = csv.writer(text, quoting=csv.QUOTE_ALL)
    writer.writerow(COLUMNS)
    writer.writerows([_as_text_cell(value or "") for value in row.values()] for row in rows)
    return text.getvalue().encode("utf-8-sig")  # Excel needs the mark to read UTF-8.


def _as_text_cell(value: str) -> str:
    text = reveal(value).replace("\t", "<U+0009>")
    return f"'{text}" if text.lstrip().startswith(_FORMULA_STARTS) else text


def _read_histories(proplet: LocalProplet) -> Iterator[Decision]:
    projects, consents = DeviceProjects(proplet), DeviceConsents(proplet)
    readers: dict[Path, Callable[[Path], Settings]] = {
        projects.store.decisions_file: lambda _: projects.describe(projects.decisions()),
        projects.store.trust_file: site_trust.read_settings,
        consents.store.decisions_file: consents.read_settings,
        proplet.rules: mount_rules.read_settings,
        proplet.rules.with_name(LOCAL_BROKER_FILE_NAME): local_broker.read_settings,
    }
    work = [proplet.state.parent / allowed_programs.WORK_FILE_NAME] if proplet.settings else []
    for file in (*proplet.programs, *work):
        readers[file] = allowed_programs.read_settings
        readers[file.with_name(HTTP_GRANTS_FILE_NAME)] = http_grants.read_settings
    files = {file.resolve(): read for file, read in readers.items()}
    for file, read in files.items():
        store_unrecorded(file, read)
    for history in dict.fromkeys(map(history_file, files)):
        names = {"", *(file.name for file in files if history_file(file) == history)}
        yield from (entry for entry in read_history(history) if entry.file in names)
    for file, read in files.items():
        try:
            yield from find_unrecorded(file, read(file))
        except UsageError as error:
            details = f"later edits by hand may be missing: {error}"
            yield Decision(
                at=datetime.now().astimezone().timestamp(),
                kind="history",
                action="gap",
                subject=file.name,
                details=details,
            )


def _read_sent(proplet: LocalProplet, since: float) -> Iterator[RecordEntry]:
    last_at = None
    for entry in read_egress_log(proplet.state):
        if isinstance(entry, EgressLogGap):
            yield RecordEntry(last_at, proplet.name, SENT, "gap", "", details=entry.why)
            continue
        last_at, record = entry
        if (record.until or last_at) < since:
            continue
        facts = {name: value for name, value in asdict(record).items() if value not in (None, "")}
        task, program = facts.pop("task", ""), facts.pop("program", None)
        yield RecordEntry(
            last_at,
            proplet.name,
            SENT,
            record.verdict,
            task,
            digest=program if program is None or ":" in program else f"sha256:{program}",
            user=facts.pop("requested_by", None),
            details=json.dumps(facts, ensure_ascii=False),
        )
