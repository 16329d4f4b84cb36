"""`roost model`: create, publish, export and roll back model versions, and run inference."""

import os
import sys
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
from roost.cli.commands.models import (
    model_decision_rule,
    model_dictionary,
    model_extension,
    model_graph_predict,
    model_promotion,
    model_reading,
    model_serve,
    model_storage,
    model_torch,
)
from roost.cli.commands.models.model_reading import (
    NO_MODELS,
    connect_to_read,
    download,
    format_row,
    is_device,
    report_saved,
    select_to_read,
    version_rows,
)
from roost.cli.details import print_details
from roost.cli.device_options import dir_option, on_option
from roost.cli.help_sections import SectionedCommand, SectionedGroup
from roost.cli.model_selection import (
    METAVAR,
    VERSIONS,
    ModelSelection,
    model_argument,
    model_name_argument,
)
from roost.cli.options import CommandContext, output_option, with_broker_options
from roost.cli.request_fields import merge_request_fields
from roost.cli.tabular import site_mapping
from roost.cli.tabular.model_options import (
    DEFAULT_HIDDEN,
    parse_hidden,
    read_sample_columns,
    sample_options,
)
from roost.cli.tabular.parsing_options import (
    TABLE_FORMAT_SECTIONS,
    build_parse_options,
    convert_table_errors,
    table_format_options,
)
from roost.client.decision_rules import advise_on_version
from roost.client.errors import NotFound, UsageError
from roost.client.formatting.text_table import to_json_line
from roost.client.model_api import push_model
from roost.client.model_choice import check_masked_sum_size
from roost.client.model_download import fetch_header
from roost.client.models import (
    check_model_name,
    create_model,
    delegate_versioning_to_coordinator,
    describe_affected_experiments,
    find_version,
    latest_with_content,
    publish_initial_version,
    publish_new_model,
    roll_back,
)
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.device_rows import Row
from roost.client.state.production import list_serving_devices
from roost.client.state.queries import model_index
from roost.client.state.serving_status import ServingDevice
from roost.client.streaming_inference import LatestModelPredictor
from roost.client.tabular.dictionaries import load_site_mapping
from roost.client.tabular.model_builder import QueryContext, model_from_sample
from roost.client.trainable_models import open_for_inference
from roost.client.trees.initial_model import publish_model_from_devices
from roost.datasets import ModelInput
from roost.modeling.architectures import MAX_WIDTH
from roost.modeling.dense_layers import ScriptModelError
from roost.modeling.export_options import Background, ExportOptions
from roost.modeling.inference import predict_rows, require_schema, with_decision_rule
from roost.modeling.onnx_export import export_model
from roost.modeling.runtimes.registry import RUNTIMES, runtime_of
from roost.protocol.round.formats.model import Model
from roost.protocol.round.formats.tensorfile import Buffer
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, ModelIndex, ModelVersion
from roost.protocol.round.model_types.registry import (
    DEFAULT_ARCHITECTURE,
    find_model_type,
    table_architectures,
    type_of_version,
)
from roost.protocol.round.topics import MODEL, model_name
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES
from roost.site.output_file import open_output_file, open_table_output
from roost.tables import TableError
from roost.tables.schemas.input_gaps import UnreadableRows
from roost.tables.schemas.schema import schema_from_json
from roost.wire.notes import NoteLike

MIN_LAYERS, MAX_LAYERS = 2, 64
_DETAILS = (
    "model", "version", "topic", "architecture", "size", "parent", "from", "code", "inputs",
    "output", "classes", "measured", "test set", "while training", "epsilon", "versions",
    "best_version", "production_version", "protected", "proposed by", "served_on",
)  # fmt: skip


@click.group(
    name="model",
    cls=SectionedGroup,
    sections={
        "Production and inference": (
            "configure extend promote promotions protect unprotect serve predict answer"
        )
    },
)
def group() -> None:
    """Create, publish, export and roll back model versions."""


group.add_command(model_reading.list_)
group.add_command(model_reading.pull)
group.add_command(model_decision_rule.configure)
group.add_command(model_extension.extend)
group.add_command(model_promotion.promote)
group.add_command(model_promotion.promotions)
group.add_command(model_promotion.protect)
group.add_command(model_promotion.unprotect)
group.add_command(model_serve.serve)
group.add_command(model_storage.delete)
group.add_command(model_storage.retain)

_new_model_option = click.option(
    "--model", "name", default=DEFAULT_MODEL_NAME, metavar="NAME", help="Name of the new model."
)


@group.command(
    "init",
    cls=SectionedCommand,
    sections={
        "Model": "--model --arch --layers --type --hidden --seed",
        **model_torch.SECTION,
        "From the devices' tables": "--dataset --on --sum-of",
        "From a dictionary or a sample table": "--dictionary --midpoints --table --label "
        "--predict "
        "--leave-out --id --analysis-only --words --exact-words",
        **TABLE_FORMAT_SECTIONS,
    },
)
@click.option(
    "--arch",
    type=click.Choice([*table_architectures(), "linear"]),
    help="Architecture of the model. Gradient-boosted trees need --dataset, --dictionary or "
    "--table instead of --layers.",
)
@click.option(
    "--layers", metavar="64,32,10", help="Layer sizes: inputs, each hidden layer, and outputs."
)
@click.option(
    "--dataset",
    "mount",
    metavar="NAME",
    help="Build the model from the devices' tables with this name, instead of --layers. "
    "Its inputs and outputs are the columns that all participants' tables share.",
)
@click.option(
    "--table",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Build the model from a public sample of the data, without querying devices. Its "
    "column names, categories, means and bounds become part of the model.",
)
@click.option(
    "--label",
    metavar="COLUMN",
    show_default="guessed from the table",
    help="Column to predict, with --dictionary or --table.",
)
@model_dictionary.options
@sample_options
@model_torch.options
@click.option(
    "--sum-of",
    type=click.IntRange(1, MAX_SUM_DEVICES),
    metavar="N",
    help="With --dataset, collect means and standard deviations only through a secure sum over "
    "at least N devices. Only boosted trees accept 1 or 2, and get rounded values instead.",
)
@on_option(
    "participants",
    "A,B,…",
    show_default="all online proplets",
    help="With --dataset or --dictionary, the proplets whose tables to use.",
)
@click.option(
    "--hidden",
    default=DEFAULT_HIDDEN,
    metavar="16,8",
    help="For a tabular model, the size of each hidden layer, or 0 for none.",
)
@click.option("--seed", type=click.IntRange(min=0), default=0, help="Seed for the initial weights.")
@click.option(
    "--type",
    "kind",
    type=click.Choice(["F32", "F16"]),
    default="F32",
    help="With --arch, the data type of an MLP's parameters. F16 halves the model's size.",
)
@_new_model_option
@with_broker_options
def init(  # noqa: PLR0913 - an option each
    call: CommandContext,
    *,
    arch: str | None,
    layers: str | None,
    mount: str | None,
    table: Path | None,
    sum_of: int | None,
    participants: str | None,
    hidden: str,
    seed: int,
    kind: str,
    name: str,
    **sample: Any,
) -> int:
    """Create a model and publish it as version 0.

    Define it with --arch and --layers, derive it from --dataset or --table, or convert a PyTorch
    module with --torch or a Hugging Face model with --pretrained. An MLP is a safetensors file with
    Glorot-uniform weights. A linear model has two layers and is the JSON object {"w","b"},
    initialized to zero.
    """
    check_model_name(name)
    reference, midpoints = sample.pop("dictionary"), sample.pop("midpoints")
    conversion = model_torch.pop_options(sample)
    has_columns = (reference, table, mount) != (None, None, None)
    architecture = arch if arch in table_architectures() else DEFAULT_ARCHITECTURE
    is_network = layers or conversion or seed or (hidden, kind) != (DEFAULT_HIDDEN, "F32")
    _check_type_options(architecture, sum_of, has_columns=has_columns, is_network=bool(is_network))
    if has_columns and arch == architecture:
        arch = None  # It selects the kind of table model, and needs no --layers.
    if reference is not None:
        others = (arch, layers, table, sum_of, conversion)
        devices = merge_request_fields(None, {"participants": participants}).get("participants")
        return model_dictionary.init(
            call, reference, name, parse_hidden(hidden), seed, sample, others,
            dataset=mount, devices=devices or (), midpoints=midpoints, architecture=architecture,
        )  # fmt: skip
    if midpoints:
        raise UsageError("--midpoints needs --dictionary")
    _check_sources(table, mount, sum_of, sample)
    if conversion:
        return model_torch.init(call, name, seed, **conversion)
    if table is not None:
        if arch is not None or layers is not None or participants is not None:
            raise UsageError("--table defines the model; omit --arch, --layers and --on")
        columns = read_sample_columns(call, table, sample)
        model = model_from_sample(columns, parse_hidden(hidden), seed, architecture=architecture)
        with call.connect() as connection:
            version = publish_new_model(connection, name, model, call.timeout_s)
        call.out.note(f"train it with `roost experiment start --dataset NAME --model {name}`")
    elif mount is None:
        if arch is None or layers is None:
            raise UsageError(
                "specify the model with --arch and --layers, or derive it from --dataset or a "
                "sample --table"
            )
        model = create_model(arch, parse_layers(arch, layers), seed, kind)
        with call.connect() as connection:
            version = publish_initial_version(connection, name, model, call.timeout_s)
    else:
        if arch is not None or layers is not None:
            raise UsageError("--dataset defines the model; omit --arch and --layers")
        with call.connect() as connection:
            names = merge_request_fields(None, {"participants": participants}).get("participants")
            survey = QueryContext(connection, call.timeout_s, call.out.note)
            version = publish_model_from_devices(
                survey,
                name,
                mount,
                names,
                architecture=architecture,
                hidden=parse_hidden(hidden),
                seed=seed,
                sum_of=sum_of,
            )
    call.out.result(
        version.model_dump(mode="json"), f"published {version.topic} ({version.size} bytes)"
    )
    return 0


def _check_type_options(
    architecture: str, sum_of: int | None, *, has_columns: bool, is_network: bool
) -> None:
    """Reject the options that a type of model does not accept."""
    model_type = find_model_type(architecture)
    if not model_type.is_fitted:
        check_masked_sum_size(sum_of)
    if model_type.has_dense_layers:
        return
    if not has_columns:
        raise UsageError(
            f"--arch {architecture} needs columns; add --dataset, --dictionary or --table"
        )
    if is_network:
        raise UsageError(
            f"--arch {architecture} builds no network; omit --layers, --hidden, --seed, --type, "
            "--torch and --pretrained"
        )


def _check_sources(
    table: Path | None, mount: str | None, sum_of: int | None, sample: dict[str, Any]
) -> None:
    """Reject `roost model init` options that do not apply to the chosen source of the model.

    Raises:
        UsageError: If one is given.
    """
    if table is not None and mount is not None:
        raise UsageError(
            f"--table does not query devices, so it cannot be combined with --dataset; use "
            f"--model {mount} to train the model with `roost experiment start --dataset {mount}`"
        )
    if table is None and (given := [name for name, value in sample.items() if value]):
        raise UsageError(f"--{given[0].replace('_', '-')} needs --table FILE")
    if mount is None and sum_of:
        raise UsageError("--sum-of needs --dataset NAME")


@group.command("push")
@click.argument("path", type=click.Path(path_type=Path))
@_new_model_option
@with_broker_options
def push(call: CommandContext, path: Path, name: str) -> int:
    """Publish a checkpoint as version 0 of a new model.

    PATH is a safetensors file, a JSON object such as {"w","b"}, or a Hugging Face directory,
    sharded or not. A directory's configuration and tokenizer files stay with every version. To
    resume an interrupted upload, run the command again.
    """
    version = push_model(call.connect, path, name, call.timeout_s, call.out.note)
    call.out.result(
        version.model_dump(mode="json"), f"published {version.topic} ({version.size} bytes)"
    )
    return 0


@group.command("show")
@model_argument
@dir_option
@with_broker_options
def show(call: CommandContext, model: ModelSelection, folder: Path | None) -> None:
    """Show a model's versions, inputs and metrics.

    Also shows the version in production, and the devices that serve the model. VERSION is a number,
    `latest` (the default), `best` or `production`. NAME is optional if there is only one model.
    """
    with connect_to_read(call, folder) as connection:
        index = model_index(connection) or ModelIndex()
        if not index.models:
            raise NotFound(NO_MODELS)
        version = select_to_read(call, connection, index, model)
        name = model_name(version.topic)
        line = index.models[name]
        row = next(row for row in version_rows(index) if row["topic"] == version.topic)
        signature = _describe_signature(call, connection, version)
        devices = [] if is_device(connection) else list_serving_devices(connection, name)
    details: Row = {
        "architecture": version.architecture,
        **signature,
        "versions": [stored.version for stored in line.versions],
        "best_version": line.best and line.best.version,
        "production_version": line.production and line.production.version,
        "served_on": [device.model_dump(mode="json") for device in devices],
    }
    if not call.out.as_json:
        row = format_row(row)
        first, last = line.versions[0].version, line.versions[-1].version
        details["versions"] = f"{len(line.versions)} stored, from {first} to {last}"
        details["served_on"] = list(map(_format_serving_device, devices))
    print_details(
        call.out, [{**row, **details}], _DETAILS, {"size": "bytes", "measured": "held out"}
    )


def _describe_signature(
    call: CommandContext, connection: BrokerConnection, version: ModelVersion
) -> Row:
    """Return the inputs, output and classes that a version's metadata names."""
    model_type = type_of_version(version)
    if not model_type.is_built_in and version.form != "json":
        return {}
    metadata = fetch_header(connection, version, call.timeout_s).metadata
    if "schema" in metadata:
        schema = schema_from_json(metadata["schema"])
        inputs = [column.name + " (exposure)" * column.is_exposure for column in schema.inputs]
        return {"inputs": inputs, "output": schema.output.name, "classes": schema.output.classes}
    if model_type.takes_samples:
        sample = ModelInput.from_metadata(metadata)
        shape = f"{sample.kind or 'array'} of shape {'x'.join(map(str, sample.shape))}"
        return {"inputs": sample.columns or [shape], "classes": sample.classes}
    return {}


def _format_serving_device(device: ServingDevice) -> str:
    running = "starting" if device.version is None else f"version {device.version}"
    return f"{device.device} ({(device.fault or running) if device.is_online else 'offline'})"


@group.command(
    "export", cls=SectionedCommand, sections={**site_mapping.SECTION, **TABLE_FORMAT_SECTIONS}
)
@model_argument
@output_option("a file named after the version")
@click.option(
    "--format",
    "file_format",
    type=click.Choice(sorted({"onnx"}.union(*(runtime.exporters for runtime in RUNTIMES)))),
    show_default="xgboost if boosted trees go to a .json file, else onnx",
    help="File format. Only boosted trees can be exported as XGBoost's JSON.",
)
@click.option(
    "--positive",
    metavar="CLASS",
    show_default="the second in sorted order",
    help="For XGBoost and two classes, the class whose probability the file gives.",
)
@click.option(
    "--plain-names",
    is_flag=True,
    help="For XGBoost, replace `[`, `]` and `<` in column names, which its DMatrix rejects.",
)
@click.option(
    "--background-data",
    "background",
    metavar="FILE",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="For XGBoost, a local table whose rows give the nodes covers and gains, for SHAP values "
    "and feature importance. The export then reveals its row counts.",
)
@site_mapping.options
@table_format_options
@with_broker_options
def export(
    call: CommandContext,
    model: ModelSelection,
    output: Path | None,
    file_format: str | None,
    background: Path | None,
    **options: Any,
) -> None:
    """Export a model version for ONNX or XGBoost.

    VERSION is a number, `latest` (the default), `best` or `production`. In ONNX, a tabular model
    takes one named input per column and does its own scaling. A converted model takes prepared
    samples. Only its script knows the architecture of a script's model, so that model can only be
    saved as parameters, with `-o FILE.safetensors` or `roost model pull`.

    A background is read like a table for `roost model predict`, with the same options.
    """
    chosen = ExportOptions(options.pop("positive"), options.pop("plain_names"), call.out.note)
    options["no_mapping"] |= background is None
    site = site_mapping.SiteSelection.pop(call, options)
    with call.connect_to_read(site.device) as connection:
        version = select_to_read(call, connection, model_index(connection), model)
        try:
            loaded = open_for_inference(connection, version, call.timeout_s)
            if background is None:
                _export(call, version, loaded, output, file_format, chosen)
                return
            with convert_table_errors(background):
                table = Background(background, build_parse_options(options))
                notes: list[NoteLike] = []
                schema, name = require_schema(loaded).without_exposure(), model_name(version.topic)
                if dataset := site.find(background, schema, table.options, name, notes):
                    mapping = load_site_mapping(connection, dataset, call.timeout_s)
                    table = replace(table, mapping=mapping)
                for note in notes:
                    call.out.note(note)
                _export(
                    call, version, loaded, output, file_format, replace(chosen, background=table)
                )
        except ScriptModelError:
            if file_format or output is None or output.suffix != ".safetensors":
                raise ScriptModelError.for_model(version.topic + call.target_flags) from None
            download(call, connection, version, str(output))


def _export(
    call: CommandContext,
    version: ModelVersion,
    loaded: Model,
    output: Path | None,
    file_format: str | None,
    options: ExportOptions,
) -> None:
    stem = version.topic.rpartition("/")[2]
    suffixes, given = runtime_of(loaded).format_suffixes, output.suffix.lower() if output else ""
    file_format = file_format or next((f for f, end in suffixes.items() if end == given), "onnx")
    default = Path(f"{stem}.{file_format}{suffixes.get(file_format, '')}")
    _save(call, version, export_model(loaded, stem, file_format, options), output or default)


def _save(call: CommandContext, version: ModelVersion, content: Buffer, file: Path) -> None:
    with open_output_file(file) as out:
        out.write(content)
    if str(file) != "-":
        report_saved(call, version, len(content), file)


@group.command(
    "predict",
    cls=SectionedCommand,
    sections={
        **model_decision_rule.SECTION,
        **model_graph_predict.SECTIONS,
        **site_mapping.SECTION,
        **TABLE_FORMAT_SECTIONS,
    },
)
@click.argument("paths", nargs=-1, metavar="PATH...", type=click.Path(path_type=Path))
@click.option(
    "--model",
    "reference",
    metavar=METAVAR,
    show_default=f"{DEFAULT_MODEL_NAME}, else the only model",
    help=f"Model to use. {VERSIONS}",
)
@output_option()
@model_decision_rule.options
@click.option(
    "--probabilities", is_flag=True, help="Write one column for each class's probability."
)
@model_graph_predict.options
@site_mapping.options
@table_format_options
@with_broker_options
def predict(
    call: CommandContext,
    *,
    paths: tuple[Path, ...],
    reference: str | None,
    output: Path,
    probabilities: bool,
    **reading: Any,
) -> None:
    """Run batch inference on a table, images, text or a time series.

    A tabular model writes each row of a table with its prediction, and a classifier adds the
    probability of its positive class. A model from `roost model init --torch` writes CSV with
    classes, next tokens, forecasts or anomaly scores.

    The model may also come first, as in `roost model predict NAME[@VERSION] PATH`, unless a file
    or folder has that name.
    """
    has_input = len(paths) > 1 or (paths and reading["prompt"] is not None)
    name = None
    if has_input and reference is None and _is_model_name(paths[0]):
        name, paths = str(paths[0]), paths[1:]
    selection = ModelSelection.parse(name, reference)
    positive, threshold = reading.pop("positive"), reading.pop("threshold")
    given = model_graph_predict.pop_options(reading)
    if bool(paths) == ("prompt" in given):
        raise UsageError("specify either the files to run inference on, or --prompt TEXT")
    for path in paths:
        with convert_table_errors(path), nullcontext() if path.is_dir() else path.open("rb"):
            pass  # Open it now, or the error would be blamed on the output file.
    site = site_mapping.SiteSelection.pop(call, reading)
    options, mapping, notes = build_parse_options(reading), None, list[NoteLike]()
    with call.connect_to_read(site.device) as connection, convert_table_errors(*paths):
        version = select_to_read(call, connection, index := model_index(connection), selection)
        name = model_name(version.topic)
        model = open_for_inference(connection, version, call.timeout_s)
        model = with_decision_rule(model, positive, threshold)
        model_decision_rule.check_probabilities(model, is_requested=probabilities)
        notes += advise_on_version(index, version, model)
        is_table = paths and ("schema" in model.metadata or site.dataset)
        if is_table and (
            dataset := site.find(paths[0], require_schema(model), options, name, notes)
        ):
            mapping = load_site_mapping(connection, dataset, call.timeout_s)
    with convert_table_errors(*paths), open_table_output(output) as out:
        if type_of_version(version).takes_samples:
            predictions = model_graph_predict.predict(call, model, paths, given, options)
            model_graph_predict.write_predictions(predictions, out, as_json=call.out.as_json)
            rows = len(predictions)
        elif given or len(paths) > 1:
            raise UsageError(
                f"{version.topic} is not a graph model; specify only one table, "
                "and select the model with --model NAME"
            )
        else:
            rows = predict_rows(
                model,
                paths[0],
                options,
                out,
                notes=notes,
                mapping=mapping,
                all_probabilities=probabilities,
            )
    for note in notes:
        call.out.note(note)
    if str(output) != "-":
        call.out.result(
            {"file": str(output), "rows": rows, **version.model_dump(mode="json")},
            f"wrote {rows} rows with the predictions of {version.topic} to {output}",
        )
    if any(isinstance(note, UnreadableRows) for note in notes):
        with convert_table_errors(*paths):
            raise TableError(f"{paths[0].name} has unreadable cells; their rows have no prediction")


def _is_model_name(path: Path) -> bool:
    """Return whether an argument names no file, and does not look like a mistyped file name."""
    return len(path.parts) == 1 and not path.suffix and not os.path.lexists(path)


@group.command("answer")
@model_name_argument
@with_broker_options
def answer(call: CommandContext, model: ModelSelection) -> None:
    """Run streaming inference on rows from standard input.

    Each line is a JSON object, {"column": value, …}, which is printed back with the prediction or
    an "error" added. Without a VERSION, the command uses the latest one, and switches to each new
    version as soon as it is published. It exits at the end of the input. For a converted model,
    the object has "text", "image" (a file in base64), "readings" (a list of rows) or "numbers".
    """
    with call.connect() as connection:
        name = model.name_to_read(model_index(connection), call.out.note)
        predictor = LatestModelPredictor(connection, name, call.timeout_s, model.which)
        with closing(predictor):
            for line in sys.stdin:
                if line.strip():
                    print(to_json_line(predictor.predict_line(line)), flush=True)


@group.command("rollback")
@model_argument
@with_broker_options
def rollback(call: CommandContext, model: ModelSelection) -> int:
    """Roll back by republishing VERSION as a new version.

    VERSION is a number, `best` or `production`. If the latest version already has that content,
    nothing changes.
    """
    if model.version is None:
        raise UsageError(
            f"specify the version to restore, as in `roost model rollback {model.name or 'NAME'}@3`"
        )
    with call.connect() as connection:
        name = model.name_to_write(model_index(connection))
        old = find_version(connection, name, model.version)
        name = (MODEL.match(old.topic) or {}).get("name", name)
        if newest := latest_with_content(connection, old):
            message = f"{newest.topic} already has that content"
            call.out.result(newest.model_dump(mode="json"), message)
            return 0
        published = roll_back(connection, old, name, call.timeout_s)
        for note in describe_affected_experiments(connection, published):
            call.out.note(note)
    call.out.result(
        published.model_dump(mode="json"), f"{published.topic} has the content of {old.topic}"
    )
    return 0


@group.command("adopt")
@model_name_argument
@with_broker_options
def adopt(call: CommandContext, model: ModelSelection) -> int:
    """Let rounds start from a version unknown to the coordinator.

    Adopts the latest version of model NAME. Use it after the coordinator has lost its state, or
    when another coordinator created the versions.
    """
    model.require_version("latest", "only the latest one can be adopted")
    with call.connect() as connection:
        name = model.name_to_write(model_index(connection))
        newest = find_version(connection, name, "latest")
        is_new = delegate_versioning_to_coordinator(connection, newest, name, call.timeout_s)
    message = "rounds can start from it now" if is_new else "the coordinator already knows it"
    call.out.result(newest.model_dump(mode="json"), f"{newest.topic}: {message}")
    return 0


def parse_layers(arch: str, text: str) -> list[int]:
    """Parse `--layers` into sizes, from input to output.

    Raises:
        UsageError: If the text is not a list of sizes that fits the architecture.
    """
    try:
        layers = [int(size) for size in text.split(",")]
    except ValueError as error:
        raise UsageError(f"--layers {text!r} is not a list of integers such as 64,32,10") from error
    if not MIN_LAYERS <= len(layers) <= MAX_LAYERS or not all(
        0 < size <= MAX_WIDTH for size in layers
    ):
        raise UsageError(
            f"--layers {text!r}: expected {MIN_LAYERS} to {MAX_LAYERS} sizes from 1 to {MAX_WIDTH}"
        )
    if arch == "linear" and len(layers) != MIN_LAYERS:
        raise UsageError(
            f"--layers {text!r}: a linear model has two sizes, its inputs and its outputs"
        )
    return layers
