"""The model API: create models, list and download their versions, and run inference on tables."""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack

from roost.checkpoints.reading import read_checkpoint
from roost.client.decision_rules import advise_on_version, store_decision_rule
from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import log_notice
from roost.client.formatting.text_table import TabularList
from roost.client.ids import require_id
from roost.client.model_choice import TableArchitecture, check_architecture
from roost.client.model_download import save_model
from roost.client.model_serving import check_deployment, serving_request
from roost.client.model_storage import (
    delete_model,
    find_version_to_promote,
    promote_version,
    protect_model,
    retain_version,
)
from roost.client.models import (
    check_model_name,
    find_version,
    latest_with_content,
    publish_new_model,
    push_checkpoint,
    require_unused_name,
    roll_back,
)
from roost.client.projects.packing import Project
from roost.client.rounds import RESPONSE_TIMEOUT_S, ConnectionFactory
from roost.client.state.production import list_serving_devices, promotion_history
from roost.client.state.queries import model_index
from roost.client.state.service_faults import Notify
from roost.client.state.serving_status import ServingDevice
from roost.client.tabular.dictionaries import REFERENCE, fetch_dictionary, load_site_mapping
from roost.client.tabular.dictionary_model import (
    MIDPOINTS_NOTICE,
    MeasureScaling,
    check_scaling_options,
    model_from_dictionary,
)
from roost.client.tabular.model_builder import HIDDEN_SIZES, QueryContext, model_from_sample
from roost.client.tabular.model_extension import publish_extension
from roost.client.tasks import Tasks
from roost.client.trees.initial_model import publish_model_from_devices
from roost.client.version_download import resumable_download
from roost.modeling.architectures import MAX_WIDTH
from roost.modeling.example_input import InputOptions
from roost.modeling.inference import Prediction, predict, with_decision_rule
from roost.modeling.pretrained.conversion import model_from_pretrained
from roost.modeling.torch_models import IGNORE_INDEX, model_from_torch
from roost.protocol.round.formats.model import Model, parse_model
from roost.protocol.round.formats.tensorfile import Array
from roost.protocol.round.messages import DEFAULT_MODEL_NAME, ModelVersion
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.promotion import Promotion
from roost.protocol.task.state import TaskState
from roost.tables import PredictionType, PublicColumns, ReadOptions, open_table, read_sample
from roost.tables.dictionary.reading import read_dictionary
from roost.tables.model_dictionary import columns_from_dictionary
from roost.tables.public_columns import COLUMNS_KEY
from roost.wire.notes import NoteLike

if TYPE_CHECKING:
    import torch
    from pandas import DataFrame

_COLUMNS: Mapping[str, Callable[[ModelVersion], object]] = {
    "topic": lambda version: version.topic,
    "accuracy": lambda version: version.evaluation.get("accuracy"),
    "loss": lambda version: version.evaluation.get("loss"),
    "made by": lambda version: version.publish_id,
    "bytes": lambda version: version.size,
}


@dataclass(frozen=True, eq=False)
class PulledModel(Mapping[str, Array]):
    """A downloaded model version, usable as a mapping from tensor names to NumPy arrays.

    Attributes:
        version: The model server's index entry: topic, number, parent and evaluation metrics.
        model: The parsed model file.
    """

    version: ModelVersion
    model: Model

    @property
    def metadata(self) -> Mapping[str, Any]:
        """The model file's metadata, such as `architecture`."""
        return self.model.metadata

    @property
    def columns(self) -> PublicColumns | None:
        """The public description of the model's table columns; None unless built from a sample."""
        text = self.metadata.get(COLUMNS_KEY)
        return None if text is None else PublicColumns.from_json(text)

    def __getitem__(self, name: str) -> Array:
        return self.model.tensors[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self.model.tensors)

    def __len__(self) -> int:
        return len(self.model.tensors)

    def __repr__(self) -> str:
        arrays = ", ".join(f"{name} {array.shape}" for name, array in self.items())
        return f"<{self.version.topic}: {arrays}>"


class VersionsByModel(dict[str, tuple[ModelVersion, ...]]):
    """Model versions by model name, displayed as a table."""

    def __repr__(self) -> str:
        return repr(
            TabularList((version for versions in self.values() for version in versions), _COLUMNS)
        )


@dataclass(frozen=True)
class Models:
    """The model API. Call it to list the stored versions of each model."""

    _connect: ConnectionFactory = field(repr=False)
    _measure_scaling: MeasureScaling | None = field(default=None, repr=False)

    def __call__(self) -> dict[str, tuple[ModelVersion, ...]]:
        """Return the stored versions of each model by name, oldest first."""
        with self._connect() as wire:
            index = model_index(wire)
        lineages = index.models if index else {}
        return VersionsByModel((name, lineage.versions) for name, lineage in lineages.items())

    def init(
        self,
        table: str | Path | DataFrame | PublicColumns,
        *,
        label: str | None = None,
        name: str = DEFAULT_MODEL_NAME,
        hidden: Sequence[int] = HIDDEN_SIZES,
        seed: int = 0,
        predict: PredictionType | None = None,
        answers: ReadOptions | None = None,
        arch: TableArchitecture = "mlp",
    ) -> ModelVersion:
        """Build a tabular model from a public sample of the data and publish it as version 0.

        No device is queried: the sample represents the devices' tables.
        Its column names, categories, means and bounds become part of the model.

        Args:
            table: The sample, as a file or a pandas DataFrame, or a description of its columns.
            label: The column to predict; if None, Roost guesses the label column.
            name: The name of the new model.
            hidden: The number of neurons in each hidden layer.
            seed: The seed of the random weights.
            predict: Whether the label holds classes or a number; None decides by its values.
            answers: How to read the file, and which columns to leave out.
            arch: `mlp`, or `trees` for gradient-boosted trees, which ignore `hidden` and `seed`.

        Raises:
            UsageError: If the name or a layer size is invalid.
            TableError: If the sample cannot be read, or has nothing to train on.
            RoostError: If the name is taken.
        """
        _check_new_model(name, hidden)
        check_architecture(arch)
        if isinstance(table, PublicColumns):
            columns = table
        else:
            with _as_file(table, answers) as (file, reading):
                sample = read_sample(file, label, reading, predict=predict)
            columns = PublicColumns.from_sample(sample)
        model = model_from_sample(columns, hidden, seed, architecture=arch)
        with self._connect() as wire:
            return publish_new_model(wire, name, model, RESPONSE_TIMEOUT_S)

    def init_from_dictionary(  # noqa: PLR0913 - the options of `roost model init --dictionary`
        self,
        dictionary: str | Path,
        *,
        label: str,
        name: str = DEFAULT_MODEL_NAME,
        leave_out: Sequence[str] = (),
        hidden: Sequence[int] = HIDDEN_SIZES,
        seed: int = 0,
        data: str | None = None,
        participants: Sequence[str] = (),
        midpoints: bool = False,
        arch: TableArchitecture = "mlp",
    ) -> ModelVersion:
        """Build a tabular model from a data dictionary with ranges, and publish it as version 0.

        Its means and scales come from a secure sum if three devices allow `describe` without a
        privacy budget. Otherwise they come from the ranges, and a notice is logged.

        Args:
            dictionary: A published dictionary (`NAME` or `NAME@VERSION`), or its file.
            label: The column to predict.
            name: The name of the new model.
            leave_out: The columns that are not inputs, such as those that reveal the label.
            hidden: The number of neurons in each hidden layer.
            seed: The seed of the random weights.
            data: The dataset for the means; None selects the one that follows the dictionary.
            participants: The devices that may be asked for them; empty for all.
            midpoints: Whether to ask no device, as for a model that is wholly within an epsilon.
            arch: `mlp`, or `trees` for gradient-boosted trees, which need no means and scales.

        Raises:
            TableError: If a column is unknown, or a number or date has no range.
            RoostError: If the dictionary does not exist, or the name is taken.
        """
        _check_new_model(name, hidden)
        check_architecture(arch)
        check_scaling_options(arch, midpoints=midpoints, selects_tables=bool(data or participants))
        with self._connect() as wire:
            if isinstance(dictionary, str) and REFERENCE.fullmatch(dictionary):
                study = fetch_dictionary(wire, dictionary, RESPONSE_TIMEOUT_S)
            else:
                study = read_dictionary(Path(dictionary).expanduser(), log_notice)
            columns = columns_from_dictionary(study, label, leave_out)
            require_unused_name(wire, name)
            schema = columns.schema()
            is_scaled = find_model_type(arch).scales_inputs
            if is_scaled and (midpoints or self._measure_scaling is None):
                log_notice(MIDPOINTS_NOTICE)
            elif is_scaled and self._measure_scaling is not None:
                schema = self._measure_scaling(
                    self._connect, schema, study, log_notice, data, participants
                )
            model = model_from_dictionary(study, columns, schema, hidden, seed, arch)
            return publish_new_model(wire, name, model, RESPONSE_TIMEOUT_S)

    def init_from_torch(
        self,
        module: torch.nn.Module | str,
        example: Array | torch.Tensor | tuple[Any, ...] | Mapping[str, Any] | str | Path,
        *,
        loss: str,
        name: str = DEFAULT_MODEL_NAME,
        weights: str | Path | None = None,
        ignore_index: int = IGNORE_INDEX,
        seed: int = 0,
        output_index: int | None = None,
        **input_options: Unpack[InputOptions],
    ) -> ModelVersion:
        """Convert a PyTorch module for the training guest, and publish it as version 0.

        Before publishing, this trains one step in both PyTorch and the guest, and compares them.

        Args:
            module: The module with its current weights, which is not modified; or `FILE.py:NAME`.
            example: A batch of inputs, a .npy file with one, an image, a text file, a directory of
                either, or a table. Only its class names, and a time series' column names, means
                and standard deviations are published. For several inputs, pass a tuple, a dict
                or a .npz file with a batch for each.
            loss: `cross_entropy`, `nll`, `mse`, `l1`, `bce` or `bce_with_logits`.
            name: The name of the new model.
            weights: A file with a pretrained `state_dict`: safetensors, or from `torch.save`.
            ignore_index: The label that `cross_entropy` and `nll` skip.
            seed: The seed of the random weights, if `module` names a file.
            output_index: The output to train on, if the module returns several; None is the first.
            **input_options: How devices prepare their data, as for `roost model init --torch`:
                `shape`, `classes`, `tokenizer`, `vocabulary` (a file or a list of words),
                `columns`, `targets`, `stride` and `pixel_range`. `read_options` applies to a table.

        Raises:
            UsageError: If the module cannot be converted, or the guest's results differ.
            RoostError: If the name is taken.
        """
        check_model_name(name)
        model = model_from_torch(
            module,
            example,
            loss,
            weights=weights,
            ignore_index=ignore_index,
            seed=seed,
            output_index=output_index,
            notify=log_notice,
            **input_options,
        )
        with self._connect() as wire:
            return publish_new_model(wire, name, model, RESPONSE_TIMEOUT_S)

    def init_from_pretrained(
        self,
        source: str | Path,
        *,
        classes: Sequence[str] = (),
        name: str = DEFAULT_MODEL_NAME,
        lora: int | None = None,
        shape: Sequence[int] | None = None,
        seed: int = 0,
    ) -> ModelVersion:
        """Convert a Hugging Face or timm model to a classifier, and publish it as version 0.

        The backbone is frozen and in evaluation mode. The model carries its tokenizer or image
        transform, and default hyperparameters. Code in the model's repository is never run.

        Args:
            source: A name on the Hugging Face Hub, or a directory.
            classes: The class names of a new head; empty keeps the model's own head.
            name: The name of the new model.
            lora: The rank of LoRA adapters to train with the head; None trains only the head.
            shape: The shape of one sample; None means 64 tokens, or the model's image size.
            seed: The seed of the new weights.

        Raises:
            UsageError: If the model cannot be loaded or converted.
            RoostError: If the name is taken.
        """
        check_model_name(name)
        model = model_from_pretrained(
            source, classes=classes, lora=lora, shape=shape, seed=seed, notify=log_notice
        )
        with self._connect() as wire:
            return publish_new_model(wire, name, model, RESPONSE_TIMEOUT_S)

    def init_from_devices(
        self,
        data: str,
        *,
        name: str | None = None,
        participants: Sequence[str] | None = None,
        hidden: Sequence[int] = HIDDEN_SIZES,
        seed: int = 0,
        sum_of: int | None = None,
        arch: TableArchitecture = "mlp",
    ) -> ModelVersion:
        """Publish version 0 of a model for the devices' tables, like `roost model init --dataset`.

        The `roost.client` logger reports the devices and columns that are left out.

        Args:
            data: The name of the tables on the devices.
            name: The name of the new model; None names it like the data.
            participants: The devices whose tables count; None asks all that are online.
            hidden: The number of neurons in each hidden layer.
            seed: The seed of the random weights.
            sum_of: Collect means and standard deviations only in a secure sum of at least this
                many devices.
            arch: `mlp`, or `trees` for gradient-boosted trees. They use a secure sum, unless there
                are fewer than three devices and `sum_of` is 1 or 2.

        Raises:
            UsageError: If an argument is invalid.
            RoostError: If too few devices have a usable table, or the name is taken.
        """
        name = name or require_id("dataset", data)
        _check_new_model(name, hidden)
        with self._connect() as wire:
            return publish_model_from_devices(
                QueryContext(wire, RESPONSE_TIMEOUT_S, log_notice),
                name,
                require_id("dataset", data),
                participants,
                architecture=arch,
                hidden=hidden,
                seed=seed,
                sum_of=sum_of,
            )

    def push(self, path: str | Path, name: str = DEFAULT_MODEL_NAME) -> ModelVersion:
        """Publish a checkpoint as version 0 of a new model, streaming it from disk.

        The `roost.client` logger reports any parts of the checkpoint that are left out.

        Args:
            path: A safetensors or JSON file, or a Hugging Face directory.
            name: The name of the new model.

        Raises:
            UsageError: If the name is invalid, or the checkpoint is incomplete or unsupported.
            RoostError: If the name is taken.
        """
        return push_model(self._connect, Path(path), name, RESPONSE_TIMEOUT_S, log_notice)

    def download(
        self, path: str | Path, which: str | int = "latest", name: str = DEFAULT_MODEL_NAME
    ) -> ModelVersion:
        """Stream a model version to disk and return its index entry. A repeated call resumes.

        Args:
            path: A file, or a directory for `from_pretrained`. It is a directory if it exists as
                one or ends with a slash, or if the model has a configuration and `path` has no
                suffix such as `.safetensors`.
            which: The version, as for `pull`.
            name: The model's name.

        Raises:
            NotFound: If there is no such version.
            UsageError: If `path` cannot be written.
        """
        target = os.path.expanduser(path)  # noqa: PTH111 - `Path` drops a trailing slash
        with self._connect() as wire:
            version = find_version(wire, name, str(which))
            with resumable_download(wire, version, Path(target), RESPONSE_TIMEOUT_S) as file:
                save_model(wire, file, target, RESPONSE_TIMEOUT_S, log_notice)
        return version

    def pull(self, which: str | int = "latest", name: str = DEFAULT_MODEL_NAME) -> PulledModel:
        """Download a model version into memory, with BF16 tensors converted to float32.

        Use `download` for a large model. One above 4 GiB is rejected here.

        Args:
            which: `latest`, `best`, `production`, a version number, or a version's topic.
            name: The model's name.

        Raises:
            NotFound: If there is no such version. The message lists the newest ones.
        """
        version, content = self.fetch(which, name)
        return PulledModel(version, parse_model(content).widened())

    def fetch(
        self, which: str | int = "latest", name: str = DEFAULT_MODEL_NAME
    ) -> tuple[ModelVersion, bytes]:
        """Download a model version's index entry and raw file. See `pull` for arguments."""
        with self._connect() as wire:
            version = find_version(wire, name, str(which))
            return version, wire.fetch(version.topic, RESPONSE_TIMEOUT_S)

    def roll_back(self, version: int, name: str = DEFAULT_MODEL_NAME) -> ModelVersion:
        """Roll back a model by creating a new version with an old one's content, and return it.

        If the newest version already has that content, return it without changing anything.

        Raises:
            RoostError: If there is no such version, or the coordinator rejects the request.
            WaitTimeoutError: If the coordinator or the model server does not respond.
        """
        with self._connect() as wire:
            old = find_version(wire, name, str(version))
            return latest_with_content(wire, old) or roll_back(wire, old, name, RESPONSE_TIMEOUT_S)

    def promote(
        self, which: str | int, name: str = DEFAULT_MODEL_NAME, *, reason: str | None = None
    ) -> ModelVersion:
        """Move a model's `production` alias to a newer or older version, and return that version.

        Args:
            which: The version, as for `pull`.
            name: The model's name.
            reason: An explanation for the audit log and the promotion history.

        Raises:
            NotFound: If there is no such version.
            RoostError: If the model's protection rules the promotion out.
        """
        with self._connect() as connection:
            version = find_version_to_promote(connection, name, str(which))
            promote_version(connection, version, reason, RESPONSE_TIMEOUT_S)
        return version

    def protect(self, name: str = DEFAULT_MODEL_NAME) -> None:
        """Let only administrators, operators and their experiments change what is in production.

        Raises:
            NotFound: If there is no such model.
            ForbiddenError: If you are an analyst.
        """
        with self._connect() as connection:
            protect_model(connection, name, RESPONSE_TIMEOUT_S, is_enabled=True)

    def unprotect(self, name: str = DEFAULT_MODEL_NAME) -> None:
        """End a model's protection, so that analysts' proposals become ordinary versions."""
        with self._connect() as connection:
            protect_model(connection, name, RESPONSE_TIMEOUT_S, is_enabled=False)

    def extend(
        self,
        which: str | int | None = None,
        name: str = DEFAULT_MODEL_NAME,
        *,
        classes: Sequence[str] = (),
        scales: Mapping[str, float] | None = None,
        categories: Sequence[tuple[str, str]] = (),
    ) -> ModelVersion:
        """Publish a table model's version with more classes, and the weights that it has learned.

        Boosted trees that get a class are untrained until the next fit. Experiments extend a model
        automatically, unless you ask for differential privacy or secure aggregation.

        Args:
            which: The version, as for `pull`; None is the one that a running experiment trains
                next, or else the latest and also the one in production. The result is then the
                last extension that was published.
            name: The model's name.
            classes: The classes to add.
            scales: The typical variation of inputs that were constant when the model was created.
            categories: For boosted trees, pairs of an input and a category to add.

        Raises:
            UsageError: If it is not a table model, or the arguments are invalid or change nothing.
        """
        version = None if which is None else str(which)
        names = [classes] if isinstance(classes, str) else classes
        with self._connect() as connection:
            return publish_extension(
                connection,
                name,
                version,
                names,
                scales or {},
                RESPONSE_TIMEOUT_S,
                categories=categories,
            )

    def configure(
        self,
        which: str | int = "latest",
        name: str = DEFAULT_MODEL_NAME,
        *,
        threshold: float | None = None,
        positive: str | None = None,
    ) -> ModelVersion:
        """Publish a table classifier's version again with a decision threshold or positive class.

        Args:
            which: The version, as for `pull`.
            name: The model's name.
            threshold: The probability from which the positive class is predicted; None keeps the
                model's, unless the class changes.
            positive: The class whose probability is reported; None keeps the model's.

        Raises:
            UsageError: If the model is not a table classifier, or a value is missing or invalid.
            RoostError: If an experiment is training the model.
        """
        with self._connect() as connection:
            return store_decision_rule(
                connection,
                name,
                str(which),
                positive=positive,
                threshold=threshold,
                note=log_notice,
                timeout_s=RESPONSE_TIMEOUT_S,
            )

    def promotions(self, name: str = DEFAULT_MODEL_NAME) -> tuple[Promotion, ...]:
        """Return a model's last 20 promotions with their evidence, oldest first."""
        with self._connect() as connection:
            return promotion_history(connection, name)

    def serving(self, name: str = DEFAULT_MODEL_NAME) -> tuple[ServingDevice, ...]:
        """Return the devices that serve a model, with their versions and counts."""
        with self._connect() as connection:
            return tuple(list_serving_devices(connection, name))

    def delete(self, name: str, versions: Sequence[int] | None = None) -> int:
        """Permanently delete a model or some of its versions, and return how many were deleted.

        Args:
            name: The model's name. After deleting the whole model, it can be used again.
            versions: The version numbers, excluding 0 and the latest. None deletes the whole model.

        Raises:
            NotFound: If there is no such model or version.
            RoostError: If a round or an experiment is using one of the versions.
        """
        with self._connect() as wire:
            return delete_model(wire, name, versions, RESPONSE_TIMEOUT_S).versions

    def retain(
        self, which: str | int = "latest", name: str = DEFAULT_MODEL_NAME, *, seconds: float = 600
    ) -> ModelVersion:
        """Retain a version in the broker for clients that cannot request it, and return it.

        Args:
            which: The version, as for `pull`.
            name: The model's name.
            seconds: How long to retain it. 0 ends an earlier request.
        """
        with self._connect() as wire:
            version = find_version(wire, name, str(which))
            retain_version(wire, version, seconds, RESPONSE_TIMEOUT_S)
        return version

    def serve(
        self,
        /,
        name: str,
        program: str | Path | Project | None = None,
        *,
        read: str | Sequence[str] = (),
        publish: str | None = None,
        check: bool = False,
        **request: object,
    ) -> TaskState:
        """Serve a model's production version on devices, and return the service's first state.

        Args:
            name: The model's name.
            program: A project folder or `program:NAME` that calls `fl.serve`; None for the guest.
            read: The topic filters of the inputs; by default, `$local/NAME/readings`.
            publish: The topic of the answers; by default, `$local/NAME/predictions`.
            check: Whether to raise an error, instead of a warning, if no device can serve.
            **request: Other fields of the task request, such as `selector` and `proplets`. By
                default, all devices serve. A second call updates the service.

        Raises:
            RoostError: With `check`, if no selected device can run the service.
        """
        with self._connect() as wire:
            fields = serving_request(
                wire, name, program, read=read, publish=publish, fields=request, note=log_notice
            )
            is_promoted = bool(promotion_history(wire, name))
        state = Tasks(self._connect).submit(fields)
        if is_promoted:  # Otherwise the manager selects no devices yet.
            try:
                with self._connect() as wire:
                    check_deployment(wire, state.task_id, log_notice, RESPONSE_TIMEOUT_S)
            except RoostError as error:
                if check:
                    raise
                warnings.warn(str(error), stacklevel=2)
        return state

    def predict(
        self,
        table: str | Path | DataFrame,
        which: str | int = "latest",
        name: str = DEFAULT_MODEL_NAME,
        answers: ReadOptions | None = None,
        *,
        dataset: str | Path | None = None,
        threshold: float | None = None,
        positive: str | None = None,
    ) -> list[Prediction]:
        """Run inference with a tabular model and return a prediction for each row.

        Unknown categories and outliers cause a warning, as do hidden, joined or skipped rows. The
        `roost.client` logger mentions a better version.

        Args:
            table: A pandas DataFrame or a file: CSV, or Excel or Parquet if a reader is installed.
            which: The version, as for `pull`.
            name: The model's name.
            answers: Options for reading the file, where they cannot be detected.
            dataset: The folder of an imported dataset, such as `/var/lib/roost/data/trial`, whose
                headings, codes and units the table has. None means the model's own.
            threshold: Overrides the model's threshold; see `configure`.
            positive: Overrides the model's positive class.

        Raises:
            UsageError: If the model is not a tabular model.
            TableError: If the file is not a table, or lacks one of the model's input columns.
        """
        pulled = self.pull(which, name)
        model = with_decision_rule(pulled.model, positive, threshold)
        notes: list[NoteLike] = []
        mapping = None
        with self._connect() as wire:
            for advice in advise_on_version(model_index(wire), pulled.version, model):
                log_notice(advice)
            if dataset is not None:
                mapping = load_site_mapping(wire, Path(dataset).expanduser(), RESPONSE_TIMEOUT_S)
        with _as_file(table, answers) as (file, reading):
            predictions = predict(model, file, reading, notes, mapping)
        for note in notes:
            warnings.warn(str(note), stacklevel=2)
        return predictions


def push_model(
    connect: ConnectionFactory, path: Path, name: str, timeout_s: float, tell: Notify
) -> ModelVersion:
    """Validate a checkpoint, then connect and publish it. See `Models.push`."""
    check_model_name(name)
    checkpoint = read_checkpoint(path.expanduser(), tell)
    with connect() as wire:
        return push_checkpoint(wire, name, checkpoint, timeout_s)


def _check_new_model(name: str, hidden: Sequence[int]) -> None:
    check_model_name(name)
    if not all(0 < size <= MAX_WIDTH for size in hidden):
        raise UsageError(f"hidden layers must have 1 to {MAX_WIDTH} neurons, got {hidden}")


@contextmanager
def _as_file(
    table: str | Path | DataFrame, answers: ReadOptions | None
) -> Iterator[tuple[Path, ReadOptions]]:
    """Yield a table's file and read options, writing a DataFrame to a temporary file first."""
    if isinstance(table, str | Path):
        yield Path(table).expanduser(), answers or ReadOptions()
        return
    with open_table(table, answers) as source:
        yield source.path, source.options
