"""`roost data import`: import a proplet's private data."""

import dataclasses
import re
import shlex
import shutil
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import click
from roost.cli.commands.datasets import data_append, data_media, dictionary_import
from roost.cli.commands.datasets.new_dataset import announce_dataset
from roost.cli.device_options import dir_option, on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.tabular.import_report import report_import
from roost.cli.tabular.parsing_options import (
    TABLE_FORMAT_SECTIONS,
    build_parse_options,
    convert_table_errors,
    table_format_options,
)
from roost.client.demo import MOUNT
from roost.client.errors import RoostError, UsageError
from roost.client.ids import require_id
from roost.site.collection.sync import merge_log
from roost.site.device import local_proplets
from roost.site.device.offered_folders import refuse_if_offered
from roost.site.state_dir import is_numbered_proplet
from roost.tables import (
    MISSING_ID_POLICIES,
    ImportedTable,
    PredictionType,
    StoredTable,
    TableError,
    import_table,
)
from roost.tables.appending.versions import has_data
from roost.tables.folder import staging_directory
from roost.tables.importing.label_column import describe_amounts_as_classes

_SIMULATED_PHONE = re.compile(r"phone-[1-9][0-9]*")
_ONLY_TABLES = "--append takes one table; import images, text or a time series with --replace"

replace_option = click.option("--replace", is_flag=True, help="Overwrite existing data.")


def refuse_data_overwrite(folders: Mapping[str, Path], mount: str, *, replace: bool) -> None:
    """Refuse to overwrite existing data without `--replace`.

    Raises:
        UsageError: If a mount has data and `--replace` was not given, or is an offered folder.
    """
    for folder in folders.values():
        refuse_if_offered(folder)
    taken = [name for name, folder in folders.items() if folder.is_dir() and any(folder.iterdir())]
    if taken and not replace:
        have = "has" if len(taken) == 1 else "have"
        raise UsageError(
            f"{', '.join(taken)} already {have} data in {mount!r}; --replace overwrites it"
        )


@click.command(
    "import",
    cls=SectionedCommand,
    sections={
        "Destination": "--on --dir --data-dir --dataset --replace --reset-mapping",
        "Columns and rows": "--label --predict --id --missing-ids --leave-out --analysis-only "
        "--words --reset-type --exact-words --keep-totals --all-columns",
        **data_append.SECTIONS,
        **dictionary_import.SECTIONS,
        **data_media.SECTIONS,
        **TABLE_FORMAT_SECTIONS,
    },
)
@click.argument(
    "paths", nargs=-1, required=True, metavar="PATH...", type=click.Path(path_type=Path)
)
@click.option(
    "--label", metavar="COLUMN", help="Column to predict. Without it, only statistics can run."
)
@click.option(
    "--id",
    "id_column",
    metavar="COLUMN",
    help="Column that identifies each row's person, who becomes the unit of validation splits, "
    "thresholds and epsilon. Only salted hashes of its values are stored, for --append.",
)
@click.option(
    "--missing-ids",
    type=click.Choice(list(MISSING_ID_POLICIES)),
    show_default="report the ambiguity",
    help="Count each row without an id as a separate person, or drop it.",
)
@click.option(
    "--analysis-only",
    multiple=True,
    metavar="COLUMN",
    help="Column to store for statistics, but not as a feature. Can be repeated.",
)
@on_option("proplet", help="Proplet that gets the data.")
@dir_option
@click.option(
    "--data-dir",
    "data",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Plain data folder to write, such as one to copy into an app.",
)
@click.option(
    "--dataset",
    "mount",
    default=MOUNT,
    metavar="NAME",
    help="Dataset name. Guests read it at /data/NAME.",
)
@replace_option
@click.option(
    "--reset-mapping",
    is_flag=True,
    help="Ignore the types, roles and answers that earlier imports stored in DATASET.mapping.json.",
)
@table_format_options
@click.option(
    "--leave-out",
    multiple=True,
    metavar="COLUMN",
    help="Column to exclude from training and statistics. Can be repeated.",
)
@click.option(
    "--predict",
    type=click.Choice(["classes", "number"]),
    show_default="auto-detected",
    help="Problem type: classification (classes) or regression (number).",
)
@click.option(
    "--words",
    multiple=True,
    metavar="COLUMN",
    help="Column to treat as categorical although it looks numeric. Can be repeated.",
)
@click.option(
    "--reset-type",
    "reset_types",
    multiple=True,
    metavar="COLUMN",
    help="Column whose type to detect again, with all other stored answers. Can be repeated.",
)
@click.option(
    "--exact-words",
    is_flag=True,
    help="Distinguish categories that differ only in case or spacing.",
)
@click.option("--keep-totals", is_flag=True, help="Keep a final row that totals the others.")
@click.option(
    "--all-columns", is_flag=True, help="Print the values of every column of a wide table."
)
@data_append.options
@dictionary_import.options
@data_media.options
@with_broker_options
def import_(  # noqa: PLR0913 - an option each
    call: CommandContext,
    *,
    paths: tuple[Path, ...],
    label: str | None,
    id_column: str | None,
    proplet: str | None,
    data: Path | None,
    mount: str,
    replace: bool,
    reset_mapping: bool,
    leave_out: tuple[str, ...],
    predict: PredictionType | None,
    words: tuple[str, ...],
    reset_types: tuple[str, ...],
    exact_words: bool,
    keep_totals: bool,
    all_columns: bool,
    **reading: Any,
) -> None:
    """Import a table, images, text or a time series.

    PATH is a table from a spreadsheet, database or data logger, a directory with one subdirectory
    of images or texts per class, or text files. With --model or --window, a table is a time series.
    Use - for standard input. The data stays on this device. If anything in it is ambiguous, the
    command stops and names the option that resolves it.
    """
    is_enrolled = proplet is None and data is None
    data = _resolve_dir(reading.pop("folder"), data)
    append = data_append.pop_settings(
        reading, replaces=replace or reset_mapping or bool(reset_types)
    )
    study = dictionary_import.DictionaryImport.pop(reading, is_append=bool(append))
    source = click.get_current_context().get_parameter_source("mount")
    mount = (
        (study.dataset or mount)
        if study and source is click.core.ParameterSource.DEFAULT
        else mount
    )
    data = check_destination(call, proplet, data, mount)
    folder = (data or find_data_folder(call, proplet or "")) / mount
    refuse_data_overwrite({proplet or str(data): folder}, mount, replace=replace or bool(append))
    media = data_media.pop_options(reading)
    if append and (media or len(paths) > 1 or paths[0].is_dir()):
        raise UsageError(_ONLY_TABLES)
    parse_options = {**reading, "words": frozenset(words), "exact_words": exact_words}
    parse_options["analysis_only"] = frozenset(reading["analysis_only"])
    options = dataclasses.replace(
        build_parse_options(parse_options, leave_out), reset_types=frozenset(reset_types)
    )
    had_data, can_fit_trees = folder.is_dir(), False
    location = {"proplet": proplet, "mount": mount, "folder": str(folder)}
    references = (Path(media[name]) for name in ("model", "vocabulary") if name in media)
    with convert_table_errors(*paths, *references), _spool_stdin(paths, folder) as files:
        with suppress(TableError):  # An import may be replacing a damaged table.
            merge_log(folder)  # Collected readings are older than this file.
        roles = dataclasses.replace(options, label=label or "", id=id_column or "")
        run_append = partial(
            data_append.run, call, files[0], folder, roles, predict=predict, keep_totals=keep_totals
        )
        if append and has_data(folder):
            data_append.report(call, run_append(append, study=study), location)
            return
        if study and not study.dictionary:
            raise UsageError(f"{mount!r} has no table yet; check --dataset, or add --dictionary")
        if not (study or media or reset_mapping):
            study = dictionary_import.DictionaryImport.from_mapping(folder, files[0], options)
        if study:
            if media or len(files) > 1:
                raise UsageError("--dictionary applies to one table, not to other kinds of data")
            table = study.run(
                call,
                files[0],
                folder,
                roles,
                predict=predict,
                keep_totals=keep_totals,
                reset_mapping=reset_mapping,
            )
            can_fit_trees = _is_ready_to_train(table)
            report_import(call, table, location, is_replacement=had_data, all_columns=all_columns)
        elif import_media := data_media.select_importer(
            call, files, media, label, options, reset_mapping=reset_mapping
        ):
            if append:
                raise UsageError(_ONLY_TABLES)
            data_media.report_dataset(call, import_media(folder), location)
        else:
            imported = import_table(
                files[0],
                folder,
                label,
                options,
                id=id_column,
                predict=predict,
                keep_totals=keep_totals,
                reset_mapping=reset_mapping,
            )
            can_fit_trees = _is_ready_to_train(imported)
            report_import(
                call,
                imported,
                location,
                is_replacement=had_data,
                all_columns=all_columns,
                next_step=_describe_trees(mount)
                if is_enrolled and can_fit_trees and not had_data
                else "",
            )
        # The file is now a repeat, so this only stores the settings and applies the limits.
        if append and append.declared() and (removed := run_append(append, study=None).removed):
            call.out.note(f"rows removed by the limit: {removed}")
    announce_dataset(call, folder, "imported", is_new=not had_data)
    _warn_if_unused(call, proplet, data)
    await_dataset(call, mount, proplet)
    _suggest_training(call, mount, is_new_table=bool(proplet and can_fit_trees and not had_data))


def _is_ready_to_train(table: StoredTable) -> bool:
    """Return whether a table has a label, other than amounts that became classes."""
    return isinstance(table, ImportedTable) and not describe_amounts_as_classes(
        table.label.column.name, table.label.classes
    )


def _describe_trees(mount: str) -> str:
    """Return the next step for a device's owner, who cannot see the other devices."""
    command = f"roost experiment start --dataset {shlex.quote(mount)} --arch trees"
    return f"once three or more devices have this table, the operator can run `{command}`"


def _suggest_training(call: CommandContext, mount: str, *, is_new_table: bool) -> None:
    """Print the command that fits trees, once enough devices of a running site have a table."""
    if not is_new_table or call.out.as_json or not call.state.running_pid():
        return
    from roost.client.trees.devices import suggest_trees  # noqa: PLC0415 - only where a Roost runs

    with suppress(RoostError), call.connect() as connection:
        if command := suggest_trees(connection, mount):
            call.out.note(f"to train boosted trees on all devices with this table, run `{command}`")


def await_dataset(call: CommandContext, mount: str, proplet: str | None) -> None:
    """Wait until a running local proplet advertises a dataset, or training would leave it out."""
    if proplet and call.state.running_pid() and (instance := call.state.read_instance()):
        from roost.site.device.program_availability import wait_until_advertised  # noqa: PLC0415 - only where a Roost runs

        wait_until_advertised(instance.broker, mount, [proplet], "mounts")


def check_destination(
    call: CommandContext, proplet: str | None, data: Path | None, mount: str
) -> Path | None:
    """Validate the destination, and return its data folder unless `proplet` selects it."""
    if (
        proplet is None
        and data is None
        and (device := local_proplets.read_enrolled_device(call.state.device_dir))
    ):
        data = device.data
    if (proplet is None) == (data is None):
        raise UsageError("specify exactly one of --dir, --on and --data-dir")
    require_id("dataset", mount)
    if proplet is not None:
        require_id("proplet", proplet)
        if sys.platform == "win32":
            raise UsageError(
                "`roost up` does not run proplets on Windows; specify a folder with --data-dir DIR "
                "(`roost work` uses .roost/board/data)"
            )
    return data


def _resolve_dir(folder: Path | None, data: Path | None) -> Path | None:
    """Return the data folder that `--dir` or `--data-dir` selects, if any."""
    if folder is not None and data is not None:
        raise UsageError("specify only one of --dir and --data-dir")
    return data if folder is None else local_proplets.require_enrolled_device(folder).data


def _warn_if_unused(call: CommandContext, proplet: str | None, data: Path | None) -> None:
    if proplet is not None:
        _warn_if_not_started(call, proplet)
    if data is not None and (
        warning := local_proplets.unused_data_folder_warning(call.state, data)
    ):
        call.out.note(warning)


@contextmanager
def _spool_stdin(paths: tuple[Path, ...], folder: Path) -> Iterator[tuple[Path, ...]]:
    """Replace the path `-` with a private copy of standard input, which is read several times."""
    if paths != (Path("-"),):
        yield paths
        return
    with staging_directory(folder) as staging:
        copy = Path(staging, "standard input")
        with copy.open("wb") as file:
            shutil.copyfileobj(sys.stdin.buffer, file)
        yield (copy,)


def find_data_folder(call: CommandContext, proplet: str) -> Path:
    """Return the data folder of a proplet that is on this machine, or that `roost up` can run.

    Raises:
        UsageError: If there is no such proplet, so that nothing would read the data.
    """
    local = local_proplets.get_local_proplet(call.state, proplet)
    if local.data == call.state.proplet(proplet) / "data" and not (
        proplet in call.state.known_proplets()
        or is_numbered_proplet(proplet)
        or _SIMULATED_PHONE.fullmatch(proplet)
    ):
        raise UsageError(f"nothing was imported: {_describe_unknown_proplet(call, proplet)}")
    return local.data


def _warn_if_not_started(call: CommandContext, proplet: str) -> None:
    if call.state.will_start_proplet(proplet):
        if not call.state.option:  # The default folder depends on the working directory.
            call.out.note(
                "no Roost has been started in this folder yet; `roost up` here will use this data. "
                "Use --state to select another state folder"
            )
    elif is_numbered_proplet(proplet) and proplet not in call.state.known_proplets():
        call.out.warn(f"`roost up` does not run {proplet} here yet; raise its --proplets option")


def _describe_unknown_proplet(call: CommandContext, proplet: str) -> str:
    known = call.state.known_proplets()
    return (
        f"{call.state.root} has no proplet {proplet!r}"
        + (f", only {', '.join(known)}" if known else "")
        + "; `roost up` runs proplet-1, proplet-2 and so on. For an enrolled device, run this "
        "command there, or specify its folder with --dir"
    )
