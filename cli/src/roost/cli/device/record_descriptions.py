"""An owner's record in plain words, for `roost data history` and the owner's page (OWNER-014)."""

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from roost.cli.device.dataset_terms import name_built_in_guests, summarize_entries
from roost.client.errors import UsageError
from roost.protocol.task.projects import format_project
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.mount_rules import parse_recorded_terms
from roost.site.device.owner_record import SENT, RecordEntry, read_record
from roost.site.device.project_approvals import DeviceProjects


def read_described_record(proplet: LocalProplet, since: float = 0.0) -> list[RecordEntry]:
    """Return `read_record`'s entries, with a description of all terms and of each known sender."""
    record = read_record(proplet)  # Earlier decisions name the projects that are no longer stored.
    names, datasets = _identify_programs(proplet, record)
    programs = {e.subject: e.digest for e in record if e.kind == SENT and e.subject and e.digest}

    def describe(entry: RecordEntry) -> str:
        if entry.kind == "terms" and entry.details:
            grants = parse_recorded_terms(entry.subject, entry.details)
            return summarize_entries(grants, names) if grants else ""
        if entry.kind != SENT:
            return ""
        digest = (entry.digest or programs.get(entry.subject, "")).removeprefix("sha256:")
        if digest in names and datasets.get(digest):
            return f"{names[digest]}, which requested the data of {', '.join(datasets[digest])}"
        return names.get(digest, "")

    entries = read_record(proplet, since) if since else record
    return [replace(entry, description=describe(entry)) for entry in entries]


def _identify_programs(
    proplet: LocalProplet, record: Sequence[RecordEntry]
) -> tuple[dict[str, str], dict[str, Sequence[str]]]:
    """Return the programs' names and the projects' datasets, each by digest."""
    names, datasets = dict[str, str](), dict[str, Sequence[str]]()
    for entry in record:
        if entry.kind == "project" and entry.digest:
            digest = entry.digest.removeprefix("sha256:")
            names.setdefault(digest, f"the project {format_project(entry.subject, digest)}")
            with suppress(ValueError, KeyError):
                datasets[digest] = json.loads(entry.details)["datasets"]
    with suppress(UsageError):  # The record must stay readable if a project's file is damaged.
        for version in DeviceProjects(proplet).versions():
            names[version.digest] = f"the project {version}"
            datasets[version.digest] = version.record.datasets
    return names | name_built_in_guests(), datasets
