"""`roost data collect`: turn the messages of local topics into the samples of a dataset."""

import re
import sqlite3
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click
from pydantic import ValidationError
from roost.chassis.file_locks import open_for_locking, try_lock
from roost.chassis.files import write_atomic
from roost.chassis.storage.store import open_readonly
from roost.cli.commands.datasets.data_append import parse_age
from roost.cli.commands.datasets.new_dataset import announce_dataset
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, parse_key_values, with_local_options
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.proplet.adapters.data.rules_file import LOCAL_BROKER_FILE_NAME
from roost.proplet.adapters.sidecars import sidecar_log
from roost.proplet.adapters.streams.local_broker_file import read_declaration
from roost.proplet.core.data_grants import InvalidRulesError
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.stream_topics import LOCAL_PREFIX
from roost.site.collection.declaration import (
    DEFAULT_INTERVAL_S,
    FIRST_HOUR_INTERVAL_S,
    CollectionDeclaration,
    CollectionFiles,
    CollectionStatus,
)
from roost.site.collection.feed_problems import format_command
from roost.site.collection.intake import REFUSED, review_declaration
from roost.site.collection.local_problems import find_local_problems
from roost.site.collection.lost_sessions import LostSessions
from roost.site.collection.options import apply_to_dataset, continue_options
from roost.site.collection.sample_status import SampleStatus
from roost.site.collection.serving_access import find_access_command
from roost.site.collection.sync import merge_log
from roost.site.device import local_proplets
from roost.site.device.offered_folders import refuse_if_offered
from roost.tables import TableError
from roost.tables.appending.appender import drop_newest_rows
from roost.tables.appending.versions import has_data
from roost.tables.collecting.collector import DEFAULT_MAX_ROWS, MIN_FIRST_READINGS
from roost.tables.collecting.declaration_file import load_declaration
from roost.tables.collecting.first_messages import MIN_MESSAGES
from roost.tables.collecting.inbox import Inbox
from roost.tables.mappings.stored_mapping import mapping_file
from roost.tables.series_rows import DEFAULT_FORECAST_WINDOW

START_TIMEOUT_S: Final = 15.0
_IN_STATUS: Final = (
    ProblemCode.LOCAL_BROKER_DOWN,
    ProblemCode.DECLARATION_REFUSED,
    ProblemCode.COLLECTION_STALLED,
)
"""The problems that the status explains in its own words."""
_POLL_S: Final = 0.1
_QUIET_S: Final = 1.5
_PROPOSAL_TIMEOUT_S: Final = 40.0


@click.command(
    "collect",
    cls=SectionedCommand,
    sections={
        "Collection": "--dataset --on --dir --interval --rejected --stop --resume",
        "Samples": "--label --predict --forecast --horizon --anomalies --window --inputs "
        "--leave-out",
        "Table": "--range --max-rows --drop-last",
    },
)
@click.argument("topic", required=False)
@click.option("--dataset", default="train", metavar="NAME", help="Dataset to append to.")
@click.option("--on", "proplet", metavar="NAME", help="Proplet on this machine that collects.")
@click.option(
    "--dir", "folder", type=click.Path(path_type=Path), help="Folder of an enrolled device."
)
@click.option("--label", metavar="COLUMN", help="Key or topic to predict.")
@click.option("--forecast", metavar="COLUMN", help="Input to forecast, instead of a label.")
@click.option(
    "--horizon",
    type=click.IntRange(min=1),
    metavar="N",
    show_default="1",
    help="Number of readings to forecast ahead.",
)
@click.option("--anomalies", is_flag=True, help="Collect for anomaly detection, without a label.")
@click.option(
    "--window",
    type=click.IntRange(min=1),
    metavar="N",
    show_default=f"1, or {DEFAULT_FORECAST_WINDOW} for a forecast",
    help="Number of consecutive readings in a sample (sliding window).",
)
@click.option(
    "--predict",
    type=click.Choice(["classes", "number"]),
    show_default="guessed from the label",
    help="Problem type of a new dataset: classification or regression.",
)
@click.option(
    "--inputs",
    metavar="COLUMN,...",
    show_default="the numbers and states that arrive",
    help="Keys or topics that are the inputs. NAME=COLUMN renames one.",
)
@click.option(
    "--leave-out",
    multiple=True,
    metavar="COLUMN",
    help="Key or topic that is not an input. Can be repeated.",
)
@click.option(
    "--range",
    "ranges",
    multiple=True,
    metavar="COLUMN=MIN:MAX",
    help="Reject readings with a value outside this range. Can be repeated.",
)
@click.option(
    "--max-rows",
    type=click.IntRange(min=0),
    metavar="N",
    show_default=f"{DEFAULT_MAX_ROWS} for a new dataset",
    help="Keep only the newest N rows. Use 0 to remove the limit.",
)
@click.option(
    "--interval",
    "interval_s",
    type=click.FloatRange(0.1, 604_800),
    metavar="SECONDS",
    show_default=f"{DEFAULT_INTERVAL_S:g}, or {FIRST_HOUR_INTERVAL_S:g} in the first hour",
    help="Time between appends to the dataset's log, which is merged before a task reads it.",
)
@click.option(
    "--drop-last",
    metavar="N|DURATION",
    help="Delete the N rows stored last, or those stored within a duration such as 12h or 2d. "
    "A row is stored up to one --interval after it arrives.",
)
@click.option("--rejected", is_flag=True, help="List the recently rejected readings.")
@click.option("--stop", is_flag=True, help="Stop collecting, and keep the dataset.")
@click.option("--resume", is_flag=True, help="Continue after --stop, with the same options.")
@with_local_options
def collect(
    call: CommandContext,
    dataset: str,
    proplet: str | None,
    folder: Path | None,
    *,
    rejected: bool,
    stop: bool,
    **options: Any,
) -> None:
    """Collect samples from local sensor topics.

    TOPIC is a filter on the broker of `roost data local-broker`. The key `samples` of
    DATASET.mapping.json declares how its messages become samples; without it, a declaration is
    proposed from the first messages. The proplet keeps collecting, also after a reboot, and passes
    the same samples to a served model. Without TOPIC, show the status and the declaration, or
    apply the options to the existing collection.
    """
    drop_last, resume = options.pop("drop_last"), options.pop("resume")
    given = _parse_options(options)
    if (given or resume) and (stop or rejected or drop_last):
        raise UsageError(
            "specify either TOPIC with its options, or --stop, or --rejected, or --drop-last"
        )
    device = _select_device(call, proplet, folder)
    files = CollectionFiles(device.data / require_id("dataset", dataset))
    try:
        is_new = not (files.declaration.exists() or files.inbox.exists())
        is_starting = is_new and not (stop or rejected or drop_last)
        if "topic" not in given and (given or resume or is_starting):
            given = continue_options(files, given)
            is_new = not given
        if given:
            _declare(call, device, files, given)
        elif is_new:
            raise UsageError(
                f"nothing is collected into {dataset!r}; check --dataset, or add TOPIC"
            )
        elif stop or not files.declaration.exists():
            _finish(call, files, is_stopping=stop)
        if drop_last is not None:
            _drop_rows(call, files.folder, drop_last)
        _show(call, files, lists_rejected=rejected)
        if not rejected:
            selection = ["--dir", str(folder)] if folder else ["--on", proplet] if proplet else []
            _advise_on_serving(call, device, files, selection)
    except BrokenPipeError:  # The reader of the output has exited, as `head` does.
        raise
    except (OSError, TableError) as error:
        raise UsageError(f"cannot collect into {dataset!r}: {error}") from error


def _parse_options(options: dict[str, Any]) -> dict[str, Any]:
    """Return the options that were given, as fields of a `CollectionDeclaration`."""
    given = {k: v for k, v in options.items() if v not in (None, ()) and v is not False}
    if sum(goal in given for goal in ("label", "forecast", "anomalies")) > 1:
        raise UsageError("specify only one of --label, --forecast and --anomalies")
    parsed = dict(given)
    if "ranges" in given:
        ranges = parse_key_values("--range", given["ranges"])
        parsed["ranges"] = {column: _parse_range(text) for column, text in ranges.items()}
    if "inputs" in given:
        parsed["inputs"] = [name.strip() for name in given["inputs"].split(",")]
        if not all(all(name.split("=")) for name in parsed["inputs"]):
            raise UsageError("--inputs must be a list such as co2,heat=SCD40.Temperature")
    return parsed


def _advise_on_serving(
    call: CommandContext,
    device: local_proplets.LocalProplet,
    files: CollectionFiles,
    selection: list[str],
) -> None:
    with suppress(TableError, InvalidRulesError):  # The status reports it.
        samples = load_declaration(files.folder)
        broker = read_declaration(device.rules.with_name(LOCAL_BROKER_FILE_NAME))
        if not (broker and samples and samples.publish and files.declaration.exists()):
            return
        if command := find_access_command(broker, samples.publish, files.folder.name, selection):
            call.out.note(
                f"a served model may not read {samples.publish}; to allow that: {command}"
            )


def _finish(call: CommandContext, files: CollectionFiles, *, is_stopping: bool) -> None:
    """Merge the log, or warn. A collection can be stopped despite damage or a full disk."""
    try:
        merge_log(files.folder)
    except (OSError, TableError) as error:
        call.out.note(
            f"cannot add the newest readings to {files.folder.name!r}: {error}; tasks do not see "
            "them until you fix that, and repeat `roost data collect --stop`"
        )
    if is_stopping:
        with suppress(OSError):
            files.declaration.replace(files.stopped)
        files.declaration.unlink(missing_ok=True)
        _warn_if_served(call, files)


def _warn_if_served(call: CommandContext, files: CollectionFiles) -> None:
    with suppress(TableError):
        if (samples := load_declaration(files.folder)) and samples.publish:
            call.out.note(
                f"no more samples are published on {samples.publish}. To serve without storing, "
                f'set "store": false in {mapping_file(files.folder)}, and collect again'
            )


def _drop_rows(call: CommandContext, folder: Path, amount: str) -> None:
    try:
        merge_log(folder)
        if re.fullmatch("[0-9]{1,18}", amount):
            result = drop_newest_rows(folder, count=int(amount))
        else:
            result = drop_newest_rows(folder, since=time.time() - parse_age("--drop-last", amount))
    except (OSError, TableError) as error:
        raise UsageError(f"cannot drop rows from {folder.name!r}: {error}") from error
    for note in result.notes:
        call.out.note(str(note))
    call.out.note(f"rows dropped: {result.removed}; {folder.name!r} has {result.rows} rows")


def _select_device(
    call: CommandContext, proplet: str | None, folder: Path | None
) -> local_proplets.LocalProplet:
    if proplet and not folder:
        return local_proplets.get_local_proplet(call.state, proplet)
    if folder and not proplet:
        return local_proplets.require_enrolled_device(folder)
    if not folder and (device := local_proplets.read_enrolled_device(call.state.device_dir)):
        return device
    raise UsageError("specify exactly one of --dir and --on")


def _declare(
    call: CommandContext,
    device: local_proplets.LocalProplet,
    files: CollectionFiles,
    fields: dict[str, Any],
) -> None:
    if not device.rules.with_name(LOCAL_BROKER_FILE_NAME).exists():
        raise UsageError(f"{device.name} has no local broker; run `roost data local-broker` first")
    is_new = not (files.folder.is_dir() or files.declaration.exists())
    refuse_if_offered(files.folder)
    fields["topic"] = fields["topic"].removeprefix(LOCAL_PREFIX)
    if "horizon" in fields and fields.keys() & {"label", "anomalies"}:
        raise UsageError("--horizon needs --forecast COLUMN")
    if "predict" in fields and fields.keys() & {"forecast", "anomalies"}:
        raise UsageError("--predict needs --label COLUMN")
    if (earlier := files.read_declaration()) and earlier.topic == fields["topic"]:
        fields["session"] = earlier.session
    try:
        declared = CollectionDeclaration(**fields)
    except ValidationError as error:
        problem = error.errors()[0]
        raise UsageError(f"invalid {problem['loc'][0]}: {problem['msg']}") from error
    readable: tuple[str, ...] = ()
    with suppress(InvalidRulesError):  # The status reports it.
        broker = read_declaration(device.rules.with_name(LOCAL_BROKER_FILE_NAME))
        readable = broker.read if broker else ()
    current = _read_samples(files).declaration
    declared = apply_to_dataset(files.folder, declared, earlier, current, readable, call.out.note)
    if declared != earlier:
        files.status.unlink(missing_ok=True)
        write_atomic(files.declaration, declared.to_file(), mode=0o644)
    deadline = time.monotonic() + START_TIMEOUT_S
    while not _read_status(files, declared).is_subscribed and time.monotonic() < deadline:
        time.sleep(_POLL_S)
    if _read_status(files, declared).is_subscribed and not has_data(files.folder):
        _await_proposal(call, files)
    announce_dataset(call, files.folder, f"collected from {declared.topic}", is_new=is_new)


def _await_proposal(call: CommandContext, files: CollectionFiles) -> None:
    """Wait for the proposal, unless the feed is too slow to give one soon."""
    start, has_reported = time.monotonic(), False
    while (samples := _read_samples(files)).declaration is None:
        waited_s = time.monotonic() - start
        if waited_s > min(_PROPOSAL_TIMEOUT_S, _QUIET_S * (1 + samples.first_messages)):
            return
        if waited_s > _QUIET_S and not has_reported:
            has_reported = True
            call.out.note("reading the first messages; collecting continues if you press Ctrl-C")
        time.sleep(2 * _POLL_S)


def _read_samples(files: CollectionFiles) -> SampleStatus:
    try:
        return SampleStatus.read(files)
    except sqlite3.Error as error:
        raise UsageError(f"cannot read {files.inbox}: {error}") from error


def _parse_range(text: str) -> tuple[float, float]:
    with suppress(ValueError):
        low, high = map(float, text.split(":"))
        if low <= high:
            return low, high
    raise UsageError(f"--range must be COLUMN=MIN:MAX, such as heat=-40:125, got {text!r}")


def _read_status(files: CollectionFiles, declared: CollectionDeclaration) -> CollectionStatus:
    with suppress(FileNotFoundError):
        status = CollectionStatus.model_validate_json(files.status.read_bytes())
        with open_for_locking(files.lock) as lock:
            if status.session == declared.session and not try_lock(lock.fileno()):
                return status
    log = sidecar_log(files.declaration)
    return CollectionStatus(problem=f"it starts with the proplet; if that is running, see {log}")


def _show(call: CommandContext, files: CollectionFiles, *, lists_rejected: bool) -> None:
    counts, rejections = {"stored": 0, "pending": 0, "rejected": 0}, []
    if files.inbox.exists():
        try:
            with open_readonly(files.inbox) as database:
                counts, rejections = Inbox(database).counts(), Inbox(database).rejections()
        except sqlite3.Error as error:
            raise UsageError(f"cannot read {files.inbox}: {error}") from error
    if lists_rejected:
        rows = [{"reason": r, "message": m.decode(errors="replace")} for m, r in rejections]
        call.out.table(("reason", "message"), rows, empty="no reading was rejected")
        return
    name, declared = files.folder.name, files.read_declaration()
    status = _read_status(files, declared) if declared else CollectionStatus()
    samples, lost = _read_samples(files), LostSessions.read(files)
    review = review_declaration(files.folder, samples.declaration)
    # The sidecar may not have noticed an edit, or its correction, yet.
    problems = [review.problem, status.problem * (not status.problem.startswith(REFUSED))]
    problem = "\n".join(filter(None, problems))
    found = find_local_problems(files.folder)
    further = [
        f"{p.fix}." if p.text in problem else f"problem: {p.text}. {p.fix}."
        for p in found
        if p.code not in _IN_STATUS
    ]
    state = "collecting" if status.is_subscribed else "waiting to collect"
    lines = [
        f"{state} {declared.topic} into {name!r}" if declared else f"not collecting into {name!r}",
        "readings: " + ", ".join(f"{count} {outcome}" for outcome, count in counts.items()),
        *lost.to_lines(),
        problem,
        *further,
        "" if declared else f"to collect again, run `{format_command(files.folder, '--resume')}`",
    ]
    if declared and not has_data(files.folder):
        lines.append(
            f"the table is created once {MIN_FIRST_READINGS} readings have arrived"
            if counts["pending"] < MIN_FIRST_READINGS
            else "the table has enough readings, but the collector has not created it yet"
        )
    if rejections:
        lines.append(f"last rejection: {rejections[-1][1]} (--rejected lists them)")
    if review.declaration != samples.declaration:
        lines.append(f"{mapping_file(files.folder)} takes effect when the collector next starts")
    lines += samples.to_lines(mapping_file(files.folder))
    if declared and not (review.declaration or found or has_data(files.folder)):
        lines.append(
            f"a declaration is proposed once a sensor has sent {MIN_MESSAGES} messages "
            f"({samples.first_messages} on all topics so far) and any labels have shown their "
            "rhythm; repeat this without TOPIC to see it"
        )
    fields: dict[str, Any] = {"dataset": name, "topic": declared and declared.topic, **counts}
    fields |= {"lost_sessions": lost.count, "problems": [entry._asdict() for entry in found]}
    fields |= {"collecting": status.is_subscribed, "problem": problem or None, **samples.to_json()}
    call.out.result(fields, "\n".join(filter(None, lines)))
