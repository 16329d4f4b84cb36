"""`roost model list|pull`, which also run on an enrolled device without NumPy."""

import shutil
from contextlib import AbstractContextManager
from pathlib import Path

import click
from roost.cli.device_options import dir_option
from roost.cli.model_selection import ModelSelection, model_argument
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import UsageError
from roost.client.model_pull import pull_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.device_rows import Row
from roost.client.state.queries import model_index
from roost.client.version_download import temporary_download
from roost.client.version_selection import select_version
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.protocol.round.privacy import format_epsilon
from roost.site.device.device_connection import DeviceConnection
from roost.site.device.local_proplets import require_enrolled_device
from roost.site.output_file import is_stream, open_output_file

_COLUMNS = ("model", "version", "latest", "best", "form", "size", "parent", "from")
NO_MODELS = "no models yet; create one with `roost model init --arch mlp --layers 64,32,10`"


@click.command("list")
@dir_option
@with_broker_options
def list_(call: CommandContext, folder: Path | None) -> None:
    """List all model versions and their metrics.

    Before training a version, participants evaluate it on held-out samples. A version's metrics
    therefore come from the next round, and they determine the best version. Use `roost experiment
    start --evaluate-every 1` to evaluate every version on all participants, or `--test-on` to
    evaluate it on a device with a test set. An enrolled device sees the versions, but no metrics.
    """
    with connect_to_read(call, folder) as connection:
        index = model_index(connection) or ModelIndex()
    rows = version_rows(index)
    tested = ["test set"] if any(row["test"] for row in rows) else []
    private = ["epsilon"] if any("epsilon" in row for row in rows) else []
    code = ["code"] if any("code" in row for row in rows) else []
    promoted = ["production"] if any("production" in row for row in rows) else []
    promoted += ["proposed by"] if any("proposed_by" in row for row in rows) else []
    scores = [] if is_device(connection) else ["measured", *tested, "while training"]
    call.out.table(
        (*_COLUMNS, *promoted, *code, *scores, *private),
        rows if call.out.as_json else [format_row(row) for row in rows],
        empty="the site has no models yet" if is_device(connection) else NO_MODELS,
    )
    if index.refusals:
        call.out.note(f"the last refusal: {index.refusals[-1].reason}")


@click.command("pull")
@model_argument
@click.option(
    "-o",
    "--output",
    type=click.Path(readable=False),
    show_default="named after the version",
    help="File or directory to write, or - for standard output.",
)
@dir_option
@with_broker_options
def pull(
    call: CommandContext, model: ModelSelection, output: str | None, folder: Path | None
) -> None:
    """Download a model version to a file or directory.

    VERSION is a number, `latest` (the default), `best` or `production`. A version's topic also
    works. A Hugging Face model is saved as a directory that `from_pretrained` loads, unless
    --output ends with `.safetensors`. To resume an interrupted download, run the command again.
    """
    with connect_to_read(call, folder) as connection:
        version = select_to_read(call, connection, model_index(connection), model)
        download(call, connection, version, output)


def connect_to_read(
    call: CommandContext, folder: Path | None
) -> AbstractContextManager[BrokerConnection]:
    """Connect for a reading command, whose `--dir` is `folder`."""
    return call.connect_to_read(require_enrolled_device(folder) if folder else None)


def is_device(connection: BrokerConnection) -> bool:
    """Return whether a connection has only a device's permissions."""
    return isinstance(connection, DeviceConnection)


def select_to_read(
    call: CommandContext,
    connection: BrokerConnection,
    index: ModelIndex | None,
    model: ModelSelection,
) -> ModelVersion:
    """Return the selected version. Raise `NotFound` if the index lacks it."""
    name = model.name_to_read(index, call.out.note)
    line = index.models.get(name) if index else None
    if model.which == "best" and is_device(connection) and line and line.best is None:
        raise UsageError(
            "a device sees no scores, so it cannot find the best version; specify a number from "
            f"`roost model list`, or {name}@production"
        )
    return select_version(index, name, model.which)


def download(
    call: CommandContext, connection: BrokerConnection, version: ModelVersion, output: str | None
) -> None:
    """Save a version as a file, a directory or a stream, and report that."""
    if output is not None and is_stream(target := Path(output)):
        with (
            temporary_download(connection, version, call.timeout_s) as file,
            file.open("rb") as content,
            open_output_file(target) as out,
        ):
            shutil.copyfileobj(content, out)
    else:
        target = pull_version(connection, version, output, call.timeout_s, call.out.note)
    if output != "-":
        report_saved(call, version, version.size, target)


def report_saved(call: CommandContext, version: ModelVersion, size: int, path: Path) -> None:
    """Print the path and size in bytes of a saved version."""
    call.out.result(
        {**version.model_dump(mode="json"), "file": str(path), "size": size},
        f"{version.topic}: {size} bytes in {path}",
    )


def version_rows(index: ModelIndex) -> list[Row]:
    """Return a table row for each version in an index."""
    return [
        {
            "model": name,
            "version": v.version,
            "latest": v.version == line.latest,
            "best": v is best,
            **({"production": v is line.production} if line.promotions else {}),
            **({"protected": True} if line.protected else {}),
            **({"proposed_by": v.proposed_by} if v.proposed_by else {}),
            "form": v.form,
            "size": v.size,
            "parent": v.parent,
            "from": v.publish_id,
            "metrics": dict(sorted(v.metrics.items())),
            "evaluation": v.evaluation,
            "test": v.test,
            "topic": v.topic,
            "digest": v.digest,
            **({"code": v.code.short_digests} if v.code else {}),
            **({"provenance": v.code.model_dump(mode="json")} if v.code else {}),
            **({"epsilon": v.privacy.epsilon} if v.privacy else {}),
            **({"noisy": True} if v.evaluation and line.has_noisy_evaluation(v) else {}),
        }
        for name, line in sorted(index.models.items())
        for best in [line.best]
        for v in line.versions
    ]


def format_row(row: Row) -> Row:
    """Format a model version's table row for display."""
    metrics, evaluation, test = row["metrics"], row["evaluation"], row["test"]
    assert isinstance(metrics, dict)
    assert isinstance(evaluation, dict)
    assert isinstance(test, dict)
    measured = tested = training = ""
    if metrics or evaluation or test:
        from roost.cli.rounds.progress import NOISY, format_evaluation, format_metrics  # noqa: PLC0415 - needs NumPy

        measured = format_evaluation(evaluation) + (NOISY if row.get("noisy") else "")
        tested, training = format_evaluation(test), format_metrics(metrics)
    return {
        **row,
        "code": row.get("code", ""),
        "latest": "*" if row["latest"] else "",
        "best": "*" if row["best"] else "",
        "production": "*" if row.get("production") else "",
        "proposed by": row.get("proposed_by", ""),
        "measured": measured,
        "test set": tested,
        "while training": training,
        "epsilon": format_epsilon(epsilon)
        if isinstance(epsilon := row.get("epsilon"), float)
        else "",
    }
