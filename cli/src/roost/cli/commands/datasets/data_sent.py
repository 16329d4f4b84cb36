"""`roost data sent`: show the egress log of this machine's proplets."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click
from roost.chassis.installed_purposes import load_purposes
from roost.cli.device.query_descriptions import describe_queries
from roost.cli.device_options import on_option
from roost.cli.options import CommandContext, with_local_options
from roost.cli.time_parsing import seconds_ago
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client_wasm import STATISTICS
from roost.site.device import local_proplets
from roost.wire.name_lists import abbreviate_names
from roost.wire.quantities import format_count
from roost.wire.requester import SHARED_NAMES

if TYPE_CHECKING:
    from roost.proplet.adapters.logs.egress_log import EgressLogGap, EgressRecord

    Entry = tuple[float, EgressRecord]

_DIGEST = re.compile(r"^([0-9a-f]{12})[0-9a-f]{52}$")
_ANALYSIS_TASK = re.compile(r"(.+?-[0-9a-f]{8,})-[0-9]+\b")
"""Matches the id of an analysis and the number of its sum, with which its task ids start."""
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")


@click.command("sent")
@on_option(
    "proplet",
    show_default="all local proplets, including this device if it has enrolled",
    help="Show only what this proplet sent.",
)
@click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path),
    help="Folder of a device that enrolled with --dir.",
)
@click.option(
    "--file",
    type=click.Path(path_type=Path),
    help="Data rules file of a proplet that has not enrolled, instead of --on.",
)
@click.option(
    "--since",
    metavar="WHEN",
    show_default="the whole log",
    help="Start time, such as yesterday, 3d, 03:00 or '2026-12-24 03:00'.",
)
@click.option("--refusals", is_flag=True, help="List refused tasks with --json too.")
@click.option("--all", "show_all", is_flag=True, help="List each message of an analysis.")
@with_local_options
def sent(
    call: CommandContext,
    proplet: str | None,
    directory: Path | None,
    file: Path | None,
    since: str | None,
    *,
    refusals: bool,
    show_all: bool,
) -> None:
    """Show the egress log: what programs sent or were refused.

    Each entry gives the time, who requested the task, the topic and the devices in its secure sum,
    if any, but not the content. A refusal gives its reason, and a failure the part of its cause
    that the requester did not get. A statistical analysis is one line,
    with the columns, filter and formula that the device evaluated. So is a fit of boosted trees,
    with its number of messages, their size and the time of the last. Each proplet retains the last
    2 MB of the log, a few thousand messages. Gaps are reported.
    """
    from roost.proplet.adapters.logs.egress_log import EgressLogGap, read_egress_log  # noqa: PLC0415 - it needs Linux

    now = datetime.now().astimezone()
    start = 0.0 if since is None else now.timestamp() - seconds_ago(since, now)
    # Scripts may assume that every JSON line is data that left the device.
    show_refusals = refusals or not call.out.as_json
    is_empty = True
    proplets = select_proplets(call, proplet, directory, file)
    for name, folder in ((local_proplet.name, local_proplet.state) for local_proplet in proplets):
        try:
            entries = [
                entry
                for entry in read_egress_log(folder)
                if isinstance(entry, EgressLogGap)
                or (_last_time(entry) >= start and (show_refusals or entry[1].reason is None))
            ]
            for entry in entries if show_all or call.out.as_json else _group_analyses(entries):
                if isinstance(entry, EgressLogGap):
                    call.out.result({"proplet": name, "gap": entry.why}, f"… {name}: {entry.why}")
                elif isinstance(entry, list):
                    _show_analysis(call, name, entry)
                else:
                    _show_entry(call, name, *entry)
                is_empty = False
        except OSError as error:
            raise UsageError(f"cannot read {error.filename}: {error.strerror}") from error
    if is_empty:
        names = ", ".join(local_proplet.name for local_proplet in proplets)
        call.out.line(f"nothing has left {names}" + ("" if since is None else f" since {since}"))


def select_proplets(
    call: CommandContext, name: str | None, directory: Path | None, file: Path | None
) -> list[local_proplets.LocalProplet]:
    """Return the proplets that the options select.

    Raises:
        UsageError: If there is none, which must not be mistaken for an empty log.
    """
    if directory is not None:
        candidates = list(filter(None, [local_proplets.read_enrolled_device(directory)]))
    else:
        candidates = local_proplets.find_local_proplets(call.state, file and file.parent)
    selected = [
        proplet
        for proplet in candidates
        if (name is None or proplet.name == require_id("proplet", name))
        and (file is None or proplet.rules.resolve() == file.resolve())
    ]
    if not selected:
        wanted = (f" {name}" if name else "") + (f" that reads {file}" if file else "")
        others = (
            f" (only {', '.join(proplet.name for proplet in candidates)})" if candidates else ""
        )
        raise UsageError(
            f"found no proplet{wanted} in {directory or call.state.root}{others}; for a device "
            "that enrolled with --dir, pass the same --dir, and if it enrolled with sudo, use sudo"
        )
    return selected


def _last_time(entry: "Entry") -> float:
    return entry[1].until or entry[0]


def _describe_totals(entries: Sequence["Entry"]) -> str:
    """Describe the number of messages and, for a log group, their size and the last one's time."""
    text = format_count(sum(record.count or 1 for _, record in entries), "message")
    if all(record.count is None for _, record in entries):
        return text
    size = sum(record.bytes or 0 for _, record in entries)
    until = datetime.fromtimestamp(max(map(_last_time, entries))).astimezone()
    return f"{text} until {until:%Y-%m-%d %H:%M:%S}, {size} bytes in total"


def _analysis_id(record: "EgressRecord") -> str | None:
    match = None if record.count else _ANALYSIS_TASK.match(record.task or "")
    return match[1] if match else record.task


def _group_analyses(
    entries: Iterable["Entry | EgressLogGap"],
) -> list["Entry | EgressLogGap | list[Entry]"]:
    """Replace the entries of each analysis with one list, at the position of the first."""
    statistics = load_purposes()[STATISTICS]
    guests = {statistics.guest, *statistics.released}
    grouped: list[Entry | EgressLogGap | list[Entry]] = []
    analyses: dict[object, list[Entry]] = {}
    for entry in entries:
        if isinstance(entry, tuple) and (record := entry[1]).inputs and record.program in guests:
            # The requester chooses the id, so it must not merge different users or recipients.
            key = (_analysis_id(record), record.requested_by, _describe_sum(record), record.reason)
            if key not in analyses:
                grouped.append(analyses.setdefault(key, []))
            analyses[key].append(entry)
        else:
            grouped.append(entry)
    return grouped


def _show_analysis(call: CommandContext, name: str, entries: Sequence["Entry"]) -> None:
    at, first = entries[0]
    inputs = [record.inputs or {} for _, record in entries]
    others = {f"; {key}: {item[key]}" for item in inputs for key in item if key != "query"}
    result = _describe(first) if first.reason else _describe_totals(entries)
    text = (
        f"{_analysis_id(first)}, {_describe_requester(first.requested_by)}; "
        f"{describe_queries(item.get('query') for item in inputs)}{''.join(sorted(others))}; "
        f"{result}{_describe_sum(first)}"
    )
    when = datetime.fromtimestamp(at).astimezone()
    call.out.line(f"{when:%Y-%m-%d %H:%M:%S} {name} {_CONTROL.sub(' ', text)}")


def _show_entry(call: CommandContext, name: str, at: float, what: "EgressRecord") -> None:
    when = datetime.fromtimestamp(at).astimezone()
    program = what.program and _DIGEST.sub(r"\1…", what.program)
    sender = " of ".join(filter(None, [what.task, program]))
    # Programs and requests supply parts of this text, so it must not control the terminal.
    text = _CONTROL.sub(
        " ", f"{sender}: {_describe(what)}; {_describe_requester(what.requested_by)}"
    )
    fields = {name: value for name, value in asdict(what).items() if value is not None}
    if what.until is not None:
        until = datetime.fromtimestamp(what.until).astimezone()
        fields["until"] = until.isoformat(timespec="seconds")
    call.out.result(
        {"proplet": name, "at": when.isoformat(timespec="seconds"), **fields},
        f"{when:%Y-%m-%d %H:%M:%S} {name} {text}",
    )


def _describe_requester(name: str | None) -> str:
    if name is None:
        return "requester not identified"
    return f"requested by {name}{' (a shared credential)' if name in SHARED_NAMES else ''}"


def _describe(record: "EgressRecord") -> str:
    if record.reason is not None:
        return f"{record.verdict}: {record.reason}"
    size = "" if record.bytes is None else f", {record.bytes} bytes,"
    if record.until is not None:
        size = f", {_describe_totals([(record.until, record)])},"
    return f"{record.what}{size} to {record.topic}{_describe_sum(record)}"


def _describe_sum(record: "EgressRecord") -> str:
    text = ""
    if record.sum is not None:
        text += f"; masked for a sum planned with {record.devices} devices"
    if record.others:
        others = abbreviate_names(record.others, len(record.others), (record.devices or 0) - 1)
        text += f" (this one, {others})"
    if record.partners:
        text += f"; can be unmasked only together with {', '.join(record.partners)}"
    return text
