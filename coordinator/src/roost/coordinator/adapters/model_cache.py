"""The model cache, keyed by digest: fetched base models, aggregates and labelled outgoing files.

A large aggregate is published without a copy: its label is written into the padding of its header,
and the file is hard-linked. A crash could tear that write, so the unlabelled header is stored next
to the file, as ``{digest}.header``.
"""

import hashlib
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from roost.chassis.files import map_readonly, sync, write_atomic
from roost.chassis.objects.durable_files import LOCAL_FILES, DurableFiles
from roost.coordinator.adapters.aggregation import AggregationResult, aggregate_updates
from roost.coordinator.adapters.model_labelling import LABEL_ROOM, copy_with_label, label_in_place
from roost.coordinator.adapters.strategy_states import StrategyStateStore
from roost.coordinator.adapters.tensor_files import StaleUpdateStep
from roost.coordinator.adapters.untrained_categories import find_untrained_categories
from roost.coordinator.adapters.update_spool import reset_directory
from roost.coordinator.core.events import UntrainedCategories
from roost.coordinator.core.model.new_classes import NewClasses
from roost.coordinator.core.model.tensor_shapes import Tensors
from roost.coordinator.core.round.participants import StaleUpdateOrigin
from roost.coordinator.core.strategies import Strategy
from roost.protocol.round.formats.frozen_ranges import FrozenPart
from roost.protocol.round.formats.model import (
    MAX_JSON_BYTES,
    Model,
    ModelFormat,
    digest,
    encode_model,
    encode_safetensors,
    is_json,
    parse_model,
)
from roost.protocol.round.formats.model import Tensors as Arrays
from roost.protocol.round.formats.model_label import ModelLabel, with_label, without_label
from roost.protocol.round.formats.non_trainable import declared_frozen
from roost.protocol.round.formats.tensorfile import (
    DTYPES,
    SafetensorsLayout,
    check_file,
    digest_file,
    read_layout,
    shapes_digest,
)
from roost.protocol.round.refusals import BAD_MODEL, WRONG_DIGEST
from roost.wire.blob import INLINE_LIMIT
from roost.wire.json import InvalidJsonError, read_json
from roost.wire.refusal import RejectedError

_LABEL_BYTES: Final = 256 * 1024  # Room for two sets of 64 metrics with long names.


def read_new_classes(metadata: Mapping[str, Any]) -> NewClasses:
    """Return the classes that a model gained most recently; none if the metadata is malformed."""
    try:
        record = read_json(metadata["new_classes"])
        items, parent = record["classes"].items(), record["parent"]
    except (AttributeError, KeyError, TypeError, InvalidJsonError):
        return NewClasses()
    indexes = {name: index for name, index in items if isinstance(index, int)}
    return NewClasses(indexes, parent if isinstance(parent, int) else None)


@dataclass(frozen=True, slots=True)
class ModelDescription:
    """A model file's tensor shapes, 16-bit and frozen tensors, and new classes, for the core."""

    shapes: str
    tensors: Tensors
    f16: tuple[str, ...]
    bf16: tuple[str, ...]
    frozen: tuple[str, ...]
    frozen_part: FrozenPart | None
    new_classes: NewClasses

    @classmethod
    def of(
        cls, layout: SafetensorsLayout, frozen_part: FrozenPart | None = None
    ) -> "ModelDescription":
        """Describe the tensors of a file."""
        tensors = tuple((entry.name, entry.shape) for entry in layout.entries)
        return cls(
            shapes_digest(tensors),
            tensors,
            tuple(entry.name for entry in layout.entries if entry.dtype == DTYPES["F16"]),
            tuple(entry.name for entry in layout.entries if entry.dtype == DTYPES["BF16"]),
            tuple(sorted(declared_frozen(layout.metadata))),
            frozen_part,
            read_new_classes(layout.metadata),
        )


class ModelCache:
    """The coordinator's directory of model files, each named by its model's digest.

    Attributes:
        states: The strategy states that are stored with the models.
    """

    def __init__(
        self,
        folder: Path,
        clock: Callable[[], float] = time.time,
        sync_later: Callable[[Path], None] = sync,
        files: DurableFiles = LOCAL_FILES,
    ) -> None:
        """Open or create the directory, and delete partial files left by a killed process.

        Args:
            folder: The directory.
            clock: The service's clock, the same as in the core's events.
            sync_later: Makes a new aggregate durable before the next commit refers to it.
            files: The storage of the models and strategy states.
        """
        self._files = files
        self._folder, self._clock, self._sync_later = folder, clock, sync_later
        self._outgoing, self._working = folder / "outgoing", folder / "working"
        self._outgoing.mkdir(parents=True, exist_ok=True)
        reset_directory(self._working)
        files.watch(self._outgoing, self._working)
        self.states = StrategyStateStore(folder / "states", clock, files)

    def path(self, model_digest: str) -> Path:
        """Return the path of a model's file, whether or not it exists."""
        return self._folder / model_digest

    def _header_path(self, model_digest: str) -> Path:
        return self._folder / f"{model_digest}.header"

    def incoming_path(self, for_id: str) -> Path:
        """Return the temporary path that a model is fetched to before `add_fetched_file`."""
        return self._working / f"fetch.{for_id}"

    def has(self, model_digest: str, sha256: str | None = None) -> bool:
        """Return whether a model is cached, and touch it so that a pending cleanup spares it.

        With `sha256`, the whole file must match. Models with the same shape and seed start with
        the same tensors, but an aggregate must inherit the metadata of its base model.
        """
        try:
            self._files.fetch(self.path(model_digest))
            self._touch(self.path(model_digest))
        except FileNotFoundError:
            return False
        if sha256 is None:
            return True
        with self.path(model_digest).open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest() == sha256

    def untrained_categories(self, base: str, result: str) -> tuple[UntrainedCategories, ...]:
        """Return the categories that were not trained between two models, given their digests."""
        return find_untrained_categories(self.path(base), self.path(result))

    def _touch(self, path: Path) -> None:
        """Mark a cached model file as recently used, so that cleanup spares it.

        The timestamp comes from the service's clock, as the system's may jump.
        """
        now = self._clock()
        os.utime(path, (now, now))

    def add_fetched_file(self, path: Path, model_digest: str) -> None:
        """Verify a fetched file and move it into the cache under its digest.

        Raises:
            RejectedError: If it is not a model or has a different digest. The file is deleted.
        """
        try:
            _check_digest(path, model_digest)
        except RejectedError:
            path.unlink()
            raise
        self._touch(path)
        sync(path)
        self._files.delete(self._header_path(model_digest))
        path.replace(self.path(model_digest))
        self._files.add(self.path(model_digest))

    def describe(self, model_digest: str) -> ModelDescription:
        """Describe the tensors that updates to a cached model must have.

        Raises:
            RejectedError: If the file is damaged. It is deleted so that the model is fetched again.
        """
        path = self.path(model_digest)
        try:
            with map_readonly(path) as content:
                layout = _layout(content)
                return ModelDescription.of(layout, FrozenPart.of(layout, content))
        except RejectedError:
            self._files.delete(path)
            raise

    def layout(self, model_digest: str) -> SafetensorsLayout:
        """Return the tensor names, shapes and types of a cached model."""
        with map_readonly(self.path(model_digest)) as content:
            return _layout(content)

    def aggregate(  # noqa: PLR0913 - the inputs of a round
        self,
        base_digest: str,
        updates: Sequence[Path],
        weights: Sequence[int],
        name: str,
        strategy: Strategy | None = None,
        metrics: Sequence[Mapping[str, float]] = (),
        late: Mapping[Path, StaleUpdateOrigin] | None = None,
        *,
        all_trainable: bool = False,
        clients: Sequence[str] = (),
        secret: str = "",
    ) -> AggregationResult:
        """Aggregate updates into a new cached model, in the same format as the base model.

        Args:
            base_digest: The model that the updates were trained from, except for stale ones.
            updates: The updates' files.
            weights: The sample count of each update.
            name: A name for the temporary files.
            strategy: The strategy, or None for FedAvg. Its state is stored before the model is.
            metrics: The training metrics of each update.
            late: The origin of each stale update. Those models must be cached too.
            all_trainable: Whether to aggregate as earlier releases did. See `aggregate_updates`.
            clients: The sender of each update; empty under secure aggregation.
            secret: The seed of the strategy's random numbers.

        Raises:
            RejectedError: If the result is not finite (not_finite) or too large for JSON
                (bad_model).
        """
        with map_readonly(self.path(base_digest)) as content:
            form = ModelFormat.JSON if is_json(content) else ModelFormat.SAFETENSORS
            base, is_large = _layout(content), len(content) > INLINE_LIMIT
            base_metadata = (
                parse_model(content).metadata if form is ModelFormat.JSON else base.metadata
            )
        metadata = without_label(base_metadata)
        part = self._working / f"average.{name}"
        binary = form is ModelFormat.SAFETENSORS
        target = SafetensorsLayout(base.entries, metadata if binary else {})
        late, all_metrics = late or {}, metrics or [{} for _ in updates]
        models = {base_digest, *(origin_model.digest for origin_model in late.values())}
        try:
            with self._as_safetensors(models, name) as files:
                origin = files[base_digest]
                steps = {
                    path: StaleUpdateStep(files[e.digest], e.discount) for path, e in late.items()
                }
                with self.states.aggregation_plan(
                    strategy, all_metrics, base_digest, origin, part
                ) as recipe:
                    result = aggregate_updates(
                        updates,
                        weights,
                        target,
                        part,
                        replace(recipe, clients=clients, secret=secret),
                        origin,
                        steps,
                        all_trainable=all_trainable,
                        padding=LABEL_ROOM if binary and is_large else 0,
                    )
                    self.states.store(recipe, result.digest)
            if binary:
                self._add_aggregate(part, result.digest, save_header=is_large)
            else:
                tensors = parse_model(part.read_bytes()).tensors
                text = encode_model(Model(form, tensors, metadata))
                _check_length(text)
                write_atomic(self.path(result.digest), text, at=self._clock())
                self._files.add(self.path(result.digest))
        finally:
            part.unlink(missing_ok=True)
        return result

    def add_model(self, tensors: Arrays, metadata: Mapping[str, str], name: str) -> str:
        """Cache a model that is in memory, and return its digest. `name` names a temporary file."""
        part, model_digest = self._working / f"model.{name}", digest(tensors)
        part.write_bytes(encode_safetensors(tensors, metadata))
        self._add_aggregate(part, model_digest, save_header=False)
        return model_digest

    def _add_aggregate(self, part: Path, model_digest: str, *, save_header: bool) -> None:
        """Move a new safetensors aggregate into the cache."""
        path, saved = self.path(model_digest), self._header_path(model_digest)
        self._files.delete(saved)
        self._touch(part)
        part.replace(path)
        self._sync_later(path)
        self._files.add(path)
        if save_header:
            with map_readonly(path) as content:
                part.write_bytes(content[: min(e.start for e in read_layout(content).entries)])
            self._touch(part)
            part.replace(saved)
            self._sync_later(saved)
            self._files.add(saved)

    def _saved_layout(self, model_digest: str) -> SafetensorsLayout | None:
        """Return a large aggregate's layout from its saved header, or None if it has none."""
        try:
            self._files.fetch(self._header_path(model_digest))
            header = self._header_path(model_digest).read_bytes()
            return read_layout(header, file_size=self.path(model_digest).stat().st_size)
        except (FileNotFoundError, RejectedError):
            return None

    @contextmanager
    def _as_safetensors(self, models: Iterable[str], name: str) -> Iterator[Mapping[str, Path]]:
        """Yield the models' safetensors files by digest, converting JSON models temporarily."""
        files = {key: self.path(key) for key in models}
        with ExitStack() as stack:
            for key, path in files.items():
                with map_readonly(path) as content:
                    if is_json(content):
                        files[key] = self._working / f"origin.{name}.{key}"
                        stack.callback(files[key].unlink, missing_ok=True)
                        encoded = encode_safetensors(parse_model(content).tensors, {})
                        files[key].write_bytes(encoded)
            yield files

    def stage_for_publishing(self, model_digest: str, publish_id: str, label: ModelLabel) -> Path:
        """Stage a cached model with its label, ready to be sent, and return its path."""
        path, into = self.path(model_digest), self._outgoing / publish_id
        into.unlink(missing_ok=True)  # It may be linked to a version, which must not change.
        self._files.fetch(path)
        saved = self._saved_layout(model_digest)
        if saved and path.stat().st_nlink == 1 and label_in_place(path, saved, label):
            self._touch(path)
            with suppress(OSError):  # Some file systems have no hard links.
                into.hardlink_to(path)
                return into
        with map_readonly(path) as content:
            if saved is None and is_json(content):
                model = parse_model(content)
                metadata = with_label(model.form, model.metadata, label)
                into.write_bytes(encode_model(Model(model.form, model.tensors, metadata)))
            else:
                copy_with_label(content, saved or read_layout(content), label, into)
        return into

    def outgoing_path(self, publish_id: str) -> Path:
        """Return the path of a model file that is staged until the model index lists it."""
        return self._outgoing / publish_id

    def clean_up(self, keep: Iterable[str], before: float) -> None:
        """Delete all models except those in ``keep`` or newer than ``before``, in epoch seconds."""
        kept = set(keep)
        for path in self._files.children(self._folder):
            is_unused = self._files.exists(path) and path.stem not in kept
            if is_unused and self._files.status(path).mtime < before:
                self._files.delete(path)


def _check_digest(path: Path, expected: str) -> None:
    if path.stat().st_size == 0:
        raise RejectedError(WRONG_DIGEST, "the topic is empty")
    actual = model_file_digest(path)
    if actual != expected:
        raise RejectedError(
            WRONG_DIGEST, f"the model has digest {actual}, but the index lists {expected}"
        )


def _check_length(text: bytes) -> None:
    """Reject a JSON model that would exceed the size limit once its label is added.

    An aggregate can outgrow its inputs, because means have more digits.

    Raises:
        RejectedError: If the model is too large (bad_model).
    """
    if len(text) + _LABEL_BYTES > MAX_JSON_BYTES:
        size = f"the aggregate is {len(text)} bytes as JSON; the limit is {MAX_JSON_BYTES}"
        raise RejectedError(BAD_MODEL, f"{size} including metadata; use safetensors")


def _layout(content: memoryview) -> SafetensorsLayout:
    """Return a model's layout, treating a JSON model as a float64 safetensors file."""
    if not is_json(content):
        return read_layout(content)
    return read_layout(encode_safetensors(parse_model(content).tensors, {}))


def model_file_digest(path: Path) -> str:
    """Return the digest of a model file's tensors, without loading a safetensors file.

    Raises:
        RejectedError: If the file is not a model.
    """
    with map_readonly(path) as content:
        if is_json(content):
            return digest(parse_model(content).tensors)
        return digest_file(content, check_file(content))


def model_file_shapes(path: Path) -> str:
    """Return the digest of a model file's tensor names and shapes.

    Raises:
        RejectedError: If the file is not a model.
    """
    with map_readonly(path) as content:
        return ModelDescription.of(_layout(content)).shapes
