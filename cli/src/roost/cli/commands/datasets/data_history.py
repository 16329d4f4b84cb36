"""`roost data history`: show or export the owner's decisions, beside what was sent."""

from datetime import datetime
from pathlib import Path

import click
from roost.cli.commands.datasets.data_sent import select_proplets
from roost.cli.device_options import dir_option, on_option
from roost.cli.options import CommandContext, with_local_options
from roost.cli.time_parsing import seconds_ago
from roost.client.errors import UsageError
from roost.site.output_file import open_output_file


@click.command("history")
@on_option("proplet", show_default="all on this machine", help="Show only this proplet.")
@dir_option
@click.option(
    "--since",
    metavar="WHEN",
    show_default="the whole history",
    help="Start time, such as yesterday, 3d, 03:00 or '2026-12-24 03:00'.",
)
@click.option("--decisions", is_flag=True, help="Omit what was sent.")
@click.option(
    "-o",
    "--output",
    type=click.Path(path_type=Path),
    help="Export to this file: FILE.csv for a spreadsheet, or FILE.jsonl.",
)
@with_local_options
def history(
    call: CommandContext,
    proplet: str | None,
    folder: Path | None,
    since: str | None,
    output: Path | None,
    *,
    decisions: bool,
) -> None:
    """Show or export your decisions, beside what was sent.

    Each approval, rejection, withdrawal, change of terms and removal of a dataset has its time,
    the local user, a digest and any note. Decisions are never deleted, and stay on this device.
    What was sent comes from the log of `roost data sent`, which retains only the newest entries.
    """
    from roost.cli.device import record_descriptions  # noqa: PLC0415 - slow to import
    from roost.site.device import owner_record  # noqa: PLC0415 - as above
    from roost.site.device.project_review import reveal  # noqa: PLC0415 - as above

    if output is not None and output.suffix.lower() not in (".csv", ".jsonl"):
        raise UsageError(f"--output must end with .csv or .jsonl, got {output}")
    now = datetime.now().astimezone()
    start = 0.0 if since is None else now.timestamp() - seconds_ago(since, now)
    entries = [
        entry
        for device in select_proplets(call, proplet, folder, None)
        for entry in record_descriptions.read_described_record(device, start)
        if not (decisions and entry.kind == owner_record.SENT)
    ]
    entries.sort(key=lambda entry: entry.at or 0.0)
    if output is not None:
        is_csv = output.suffix.lower() == ".csv"
        with open_output_file(output) as out:
            out.write(owner_record.export_record(entries, "csv" if is_csv else "json"))
        summary = {"file": str(output), "entries": len(entries)}
        call.out.result(summary, f"wrote {len(entries)} entries to {output}")
        return
    for entry in entries:
        is_sent = entry.kind == owner_record.SENT
        user = entry.user and ("for " if is_sent else "by ") + entry.user
        words = (
            entry.time[:19].replace("T", " "), entry.proplet, entry.action,
            not is_sent and entry.kind, entry.subject,
            entry.digest and f"({entry.digest.removeprefix('sha256:')[:12]})"
            if (entry.digest or "").startswith("sha256:") else entry.digest,
            f"({entry.user})" if entry.user == owner_record.FOUND else user,
        )  # fmt: skip
        line = " ".join(word for word in words if word)
        parts = (line, entry.note and f"note: {entry.note}", entry.description, entry.shown_details)
        call.out.result(entry.to_row(), reveal("; ".join(filter(None, parts))))
    if not entries:
        call.out.line("no decisions" + ("" if since is None else f" since {since}"))
