"""`roost data import --append`: add rows to a table."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import click
from roost.cli.commands.datasets.dictionary_import import (
    DictionaryImport,
    ask_to_accept,
    find_device,
    load_dictionary,
    reject_inference_options,
)
from roost.cli.commands.datasets.policy_options import find_proplet
from roost.cli.options import CommandContext, combine_options
from roost.client.errors import UsageError
from roost.site.device import mount_rules
from roost.site.device.term_entries import is_statistics_grant
from roost.tables import AppendResult, AppendSettings, ReadOptions, append_table
from roost.tables.folder import history_directory
from roost.tables.history import DIFFERENCING_NOTICE
from roost.tables.mapped_table import stored_dictionary
from roost.tables.mappings.stored_mapping import load_mapping

SECTIONS: Final = {"Appending": "--append --key --max-rows --max-age"}
_SECONDS: Final = {"s": 1, "min": 60, "h": 3600, "d": 86_400}

options = combine_options(
    click.option(
        "--append",
        is_flag=True,
        help="Add the rows to the table, or create it. The key and the limits are stored.",
    ),
    click.option(
        "--key",
        multiple=True,
        metavar="COLUMN",
        help="Column that identifies a row, so that a repeat replaces it. Can be repeated.",
    ),
    click.option(
        "--max-rows",
        type=click.IntRange(min=0),
        metavar="N",
        show_default="the stored limit, if any",
        help="Keep only the newest N rows. Use 0 to remove the limit.",
    ),
    click.option(
        "--max-age",
        metavar="DURATION",
        show_default="the stored limit, if any",
        help="Remove rows older than this, such as 90d, by --time-column or else by the time of "
        "their import. Use 0 to remove the limit.",
    ),
)


def pop_settings(arguments: dict[str, Any], *, replaces: bool) -> AppendSettings | None:
    """Remove these options from a command's arguments; return None without `--append`.

    Raises:
        UsageError: If the options contradict each other.
    """
    key, max_rows, age = (arguments.pop(name) for name in ("key", "max_rows", "max_age"))
    if not arguments.pop("append"):
        if key or max_rows is not None or age is not None:
            raise UsageError("--key, --max-rows and --max-age need --append")
        return None
    if replaces:
        raise UsageError(
            "--append cannot be combined with --replace, --reset-mapping or --reset-type"
        )
    return AppendSettings(
        key=[*filter(None, key)] if key else None,
        max_rows=max_rows,
        max_age_s=None if age is None else parse_age("--max-age", age),
        time_column=arguments.pop("time"),
    )


def parse_age(option: str, text: str) -> int:
    """Parse an option's duration into seconds, or raise `UsageError`."""
    if match := re.fullmatch(r"([0-9]{1,9})(s|min|h|d)|0", text):
        return int(match[1]) * _SECONDS[match[2]] if match[1] else 0
    raise UsageError(f"{option} must be a duration such as 90d, 12h or 30min, got {text!r}")


def run(
    call: CommandContext,
    path: Path,
    folder: Path,
    reading: ReadOptions,
    settings: AppendSettings,
    *,
    study: DictionaryImport | None,
    predict: str | None,
    keep_totals: bool,
) -> AppendResult:
    """Append a file, and print the notes.

    Raises:
        UsageError: If an option does not apply to the table.
    """
    mapping, (device, rules_file) = load_mapping(folder), find_device(call, folder)
    if predict not in (None, mapping.options.get("predict")):
        raise UsageError("--append cannot change --predict; import all rows with --replace")
    dictionary = stored_dictionary(mapping)
    if study and study.dictionary:
        dictionary = load_dictionary(call, study.dictionary, device)
    elif dictionary is None and mapping.reference not in ("", "file"):
        dictionary = load_dictionary(call, mapping.reference, device)
    if dictionary:
        reject_inference_options(reading)
    elif study and not mapping.reference:
        raise UsageError(f"{folder.name!r} has no dictionary, so its options do not apply")
    grants = mount_rules.read_terms(
        device or find_proplet(call, None, rules_file), folder.name
    ).grants

    def confirm(proposals: Sequence[str]) -> bool:
        call.out.note("\n  ".join(["Proposed rules:", *proposals]))
        return bool(study and study.yes) or ask_to_accept(call)

    result = append_table(
        path, folder, reading, settings, keep_totals=keep_totals, dictionary=dictionary,
        answers=study.answers(dictionary) if study and dictionary else None, confirm=confirm,
    )  # fmt: skip
    for note in result.notes:
        call.out.note(str(note))
    if (result.added or result.updated or result.removed) and any(
        is_statistics_grant(grant) and grant.budget is None for grant in grants
    ):
        _warn_of_differencing(call, folder)
    return result


def _warn_of_differencing(call: CommandContext, folder: Path) -> None:
    marker = history_directory(folder) / DIFFERENCING_NOTICE
    if not marker.exists():
        call.out.warn(
            "the difference between two analyses, before and after an append, can reveal "
            "the changed rows. Append many people's rows at a time, or set a privacy budget with "
            f"`roost stats allow --dataset {folder.name} --epsilon 3`"
        )
        marker.touch()


def report(call: CommandContext, result: AppendResult, location: Mapping[str, object]) -> None:
    """Print the counts of an append."""
    counts = {
        "replaced": result.updated,
        "already stored": result.repeated,
        "removed": result.removed,
    }
    added = f"{result.added} row{'s' * (result.added != 1)} added"
    parts = ["this file was already imported" if result.is_repeat else added]
    parts += [f"{count} {outcome}" for outcome, count in counts.items() if count]
    call.out.result(
        {**location, **asdict(result), "notes": [*map(str, result.notes)]},
        f"{', '.join(parts)}; {location['mount']!r} has {result.rows} rows",
    )
