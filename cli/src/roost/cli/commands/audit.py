"""`roost audit`: list and export who requested what, on which data, and with what outcome."""

import json
import math
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

import click
from roost.cli.device_options import on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_local_options
from roost.cli.time_parsing import seconds_ago
from roost.client.errors import UsageError
from roost.client.formatting.quantities import shorten_digests
from roost.site.audit_report import (
    OUTCOMES,
    SUCCESSES,
    AuditRow,
    group_rows,
    read_audit,
    summarize_group,
    to_json,
    write_csv,
)
from roost.wire.requester import SHARED_NAMES

_COLUMNS: Final = ("time", "user", "action", "id", "data", "devices", "outcome", "message")
_DEFAULT_LINES: Final = 50
_MAX_DEVICES_SHOWN: Final = 3
_UNINFORMATIVE_FIELDS: Final = frozenset(
    {"v", "id", "batch", "task_id", "round_id", "experiment_id", "request_id", "devices",
     "participants", "proplet", "proplets", "mounts", "data", "task_wasm_image", "description"}
)  # fmt: skip


@dataclass(frozen=True)
class _Filters:
    """The filters of the list. None matches every row."""

    user: str | None
    data: str | None
    device: str | None
    outcome: str | None
    search: str | None

    def match(self, row: AuditRow) -> bool:
        return (
            self.user in (None, row.user)
            and self.data in (None, *row.mounts)
            and self.device in (None, *row.devices)
            and self.outcome in (None, row.outcome)
            and (self.search is None or self.search.casefold() in _searchable_text(row))
        )


@click.command(
    "audit",
    cls=SectionedCommand,
    sections={
        "Filters": "--user --dataset --on --outcome --search --since --until",
        "Output": "--all --csv",
    },
)
@click.option("--user", metavar="NAME", help="Only this user's requests, or `anonymous` ones.")
@click.option("--dataset", "data", metavar="NAME", help="Only requests that read this dataset.")
@on_option("device", help="Only requests with a task on this device.")
@click.option(
    "--outcome",
    type=click.Choice(OUTCOMES),
    metavar="OUTCOME",
    help=f"Only requests with this outcome: {', '.join(OUTCOMES)}.",
)
@click.option("--search", metavar="TEXT", help="Only requests that contain this text or id.")
@click.option("--since", metavar="TIME", help="Start of the period, such as 7d or 2026-12-24.")
@click.option("--until", metavar="TIME", help="End of the period.")
@click.option(
    "--all",
    "ungrouped",
    is_flag=True,
    help=f"List every request singly, instead of the last {_DEFAULT_LINES} pieces of work.",
)
@click.option("--csv", "as_csv", is_flag=True, help="Print every request as CSV.")
@with_local_options
def audit(
    call: CommandContext,
    since: str | None,
    until: str | None,
    *,
    ungrouped: bool,
    as_csv: bool,
    **filters: str | None,
) -> None:
    """List who requested what, on which data, and with what outcome.

    One line stands for an experiment with its rounds, the runs of a schedule, or the launches of
    one analysis. --all, --csv and --json list each request. Run this command on the server: it
    reads the state folder, whether or not Roost is running.
    """
    if as_csv and call.out.as_json:
        raise UsageError("use either --csv or --json, not both")
    now = datetime.now().astimezone()
    start = 0.0 if since is None else now.timestamp() - seconds_ago(since, now)
    end = math.inf if until is None else now.timestamp() - seconds_ago(until, now)
    rows, wanted = read_audit(call.state, start, end), _Filters(**filters)
    if as_csv:
        write_csv(filter(wanted.match, rows), sys.stdout)
    elif call.out.as_json:
        for row in to_json(filter(wanted.match, rows)):
            call.out.result(row)
    elif ungrouped:
        _print_table(call, [_table_row(row, is_summary=False) for row in rows if wanted.match(row)])
    else:
        groups = [group for group in group_rows(rows) if _group_matches(group, wanted)]
        if len(groups) > _DEFAULT_LINES:
            call.out.note(f"showing the last {_DEFAULT_LINES} of {len(groups)}; --all lists all")
        summaries = map(summarize_group, groups[-_DEFAULT_LINES:])
        _print_table(call, [_table_row(row, is_summary=True) for row in summaries])


def _group_matches(group: Sequence[AuditRow], filters: _Filters) -> bool:
    return filters.user in (None, group[0].user) and any(map(filters.match, group))


def _print_table(call: CommandContext, rows: Sequence[dict[str, object]]) -> None:
    call.out.table(_COLUMNS, rows, empty="no recorded request matches")


def _searchable_text(row: AuditRow) -> str:
    request = json.dumps(row.request, ensure_ascii=False)
    return f"{row.action} {row.subject} {row.batch} {row.detail} {request}".casefold()


def _table_row(row: AuditRow, *, is_summary: bool) -> dict[str, object]:
    is_shared = row.role == "operator" and row.user in SHARED_NAMES
    many = len(row.devices) > _MAX_DEVICES_SHOWN
    problem = "" if row.outcome in SUCCESSES else row.detail
    parts = (_describe_request(row, is_summary=is_summary), problem)
    message = problem if row.outcome == "rejected" else "; ".join(filter(None, parts))
    return {
        "time": f"{datetime.fromisoformat(row.time).astimezone():%Y-%m-%d %H:%M:%S}",
        "user": f"{row.user} (shared)" if is_shared else row.user,
        "action": _one_line(row.action if row.count == 1 else f"{row.action} (+{row.count - 1})"),
        "id": _one_line(row.subject) or None,
        "data": row.mounts,
        "devices": f"{len(row.devices)} devices" if many else row.devices,
        "outcome": row.outcome,
        "message": _one_line(shorten_digests(message)) or None,
    }


def _describe_request(row: AuditRow, *, is_summary: bool) -> str:
    """Return the sender's description of a piece of work, or else the request's main fields."""
    description = row.request.get("description")
    if is_summary and isinstance(description, str):
        return description
    fields = {name: item for name, item in row.request.items() if name not in _UNINFORMATIVE_FIELDS}
    if row.action.startswith("launch "):  # The image is the same for all launches of a workload.
        fields.pop("image", None)
    if "query" in fields:  # Show it first, because the line is truncated.
        fields = {"query": fields["query"], **fields}
    return " ".join(
        f"{name}={item if isinstance(item, str) else json.dumps(item, separators=(',', ':'))}"
        for name, item in fields.items()
        if item not in ([], {})
    )


def _one_line(text: str) -> str:
    """Replace control characters, with which a request could imitate or hide other lines."""
    return "".join(char if char.isprintable() else " " for char in text)
