"""Writing a data folder (rules DATASET-040, DATASET-041 and DATASET-044)."""

from __future__ import annotations

import json
import re
import shutil
from array import array
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from roost.chassis.files import sync
from roost.datasets.errors import DatasetError
from roost.datasets.model_input import ModelInput, Shape
from roost.tables.folder import TABLE_FILES, history_directory, staging_directory
from roost.tables.npy_writer import NpyWriter
from roost.tables.parsing.categories import CategoryLookup, group_spellings, normalize_nfc
from roost.tables.stored_checks import StoredSummary
from roost.wire.name_lists import quote_names
from roost.wire.notes import NoteLike

DESCRIPTION_FILE: Final = "dataset.json"
MAX_CLASSES: Final = 10_000
MAX_SAMPLE_BYTES: Final = 2 << 30
"""The limit of `x.npy`, which the 32-bit training guest loads into its memory."""

_LARGE_BYTES: Final = 200 << 20
_INTEGER: Final = re.compile(r"([0-9]{1,9})(?:[.,]0+)?")


@dataclass(frozen=True)
class ImportedDataset:
    """The result of importing images, text or a time series.

    Attributes:
        description: The content of `dataset.json`.
        class_counts: The number of samples in each class that has any.
        notes: Findings to report, such as skipped files.
        preview: Lines of text that show the first stored samples.
    """

    description: Mapping[str, Any]
    class_counts: Mapping[str, int]
    notes: tuple[str, ...]
    preview: tuple[str, ...] = ()

    @property
    def samples(self) -> int:
        """The number of samples, including the held-out ones."""
        return int(self.description["samples"])

    @property
    def held_out(self) -> int:
        """The number of final samples that are reserved for evaluation."""
        return int(self.description.get("held_out", 0))


def class_name(text: str) -> str:
    """Return the class name for a directory's name or a table's cell. 007 and 7.0 are 7."""
    name = normalize_nfc(text.encode(errors="replace").decode().strip())
    number = _INTEGER.fullmatch(name)
    return str(int(number[1])) if number else name


def order_classes(names: Collection[str]) -> tuple[str, ...]:
    """Return the classes of a model that has no names yet. An integer is its own index."""
    if all(map(_INTEGER.fullmatch, names)) and (last := max(map(int, names))) < MAX_CLASSES:
        return tuple(map(str, range(last + 1)))
    return tuple(sorted(names))


def check_size(size: int) -> None:
    """Raise `DatasetError` if samples of `size` bytes in total are too large to train on."""
    if size > MAX_SAMPLE_BYTES:
        raise DatasetError(
            f"the samples exceed {MAX_SAMPLE_BYTES >> 30} GiB, which the training guest cannot "
            "load; import less data or smaller samples, or raise a time series' --stride"
        )


class DatasetWriter:
    """A writer of samples, which stores only their labels in memory. See `open_dataset`.

    Attributes:
        notes: Findings to report.
        summary: The properties of the samples, which `commit` checks.
        preview: Lines of text that show the first samples.
    """

    def __init__(self, staging: Path, files: ExitStack, model: ModelInput | None) -> None:
        self.notes: list[NoteLike] = []
        self.summary = StoredSummary()
        self.preview: list[str] = []
        self._staging, self._files, self._model = staging, files, model
        self._arrays: dict[str, NpyWriter] = {}
        self._known = CategoryLookup(model.classes) if model and model.classes else None
        self._codes: dict[str, int] = {}
        self._labels = array("i")
        self._shape: Shape = ()
        self._size = 0
        self._held_out = 0

    @property
    def samples(self) -> int:
        """The number of samples so far."""
        return self._arrays["x"].rows if self._arrays else 0

    def check_class(self, name: str, *, is_directory: bool = False) -> None:
        """Raise `DatasetError` if `name` cannot be matched to one of the model's classes."""
        outputs = self._model.class_count if self._model and not self._known else 0
        if outputs and not (_INTEGER.fullmatch(name) and int(name) < outputs):
            raise DatasetError(
                f"the model has {outputs} classes without names, which cannot be matched to "
                f"{name!r}; name them with `roost model init --torch --classes`, or number the "
                f"data's classes from 0 to {outputs - 1}"
            )
        if self._model and self._known and self._known.index_of(name) is None:
            fix = f"skip it with --leave-out {name!r}" if is_directory else "remove its rows"
            raise DatasetError(
                f"the model has no class {name!r}, only {quote_names(self._model.classes)}; "
                f"rename the class, or {fix}"
            )

    def add(
        self, values: array[Any], shape: Shape, label: str | None = None, *, held_out: bool = False
    ) -> None:
        """Append a sample. Held-out samples must come last."""
        self._size += len(values) * values.itemsize
        check_size(self._size)
        self._shape = shape
        self._write("x", values, shape)
        self._held_out += held_out
        if label is not None:
            if label not in self._codes:
                self._add_class(label)
            self._labels.append(self._codes[label])

    def _add_class(self, name: str) -> None:
        self.check_class(name)
        if len(self._codes) == MAX_CLASSES:
            raise DatasetError(f"the data has more than {MAX_CLASSES:,} classes; check the labels")
        self._codes[name] = len(self._codes)

    def add_target(self, values: array[float], shape: Shape) -> None:
        """Append the real-valued target of the last sample."""
        self._write("y", values, shape)

    def _write(self, name: str, values: array[Any], shape: Shape) -> None:
        if name not in self._arrays:
            file = NpyWriter(self._staging / f"{name}.npy", values.typecode, shape)
            self._arrays[name] = self._files.enter_context(closing(file))
        self._arrays[name].write(values)

    def _resolve_classes(self) -> tuple[tuple[str, ...], list[int]]:
        """Return the folder's classes, and the index among them of each label so far."""
        if self._model and self._known:
            return self._model.classes, [self._known.index_of(name) or 0 for name in self._codes]
        spellings = {name: min(group) for group in group_spellings(self._codes) for name in group}
        names = [spellings[name] for name in self._codes]
        if merged := [name for name, new in zip(self._codes, names, strict=True) if name != new]:
            self.notes.append(f"merged into classes of similar spelling: {quote_names(merged)}")
        classes = order_classes(set(names))
        is_numbered = classes == tuple(map(str, range(len(classes))))
        index = {name: position for position, name in enumerate(classes)}
        return classes, [int(name) if is_numbered else index[name] for name in names]

    def commit(self, folder: Path, kind: str, **details: Any) -> ImportedDataset:
        """Replace the data in `folder`. `details` are added to `dataset.json` unless empty."""
        if self.samples == self._held_out:
            raise DatasetError("; ".join(["there is no sample to train on", *map(str, self.notes)]))
        counts: dict[str, int] = {}
        if self._labels:
            details["classes"], indexes = self._resolve_classes()
            labels = array("q", (indexes[code] for code in self._labels))
            counts = {details["classes"][at]: n for at, n in sorted(Counter(labels).items())}
            self._write("y", labels, ())
            split = self.samples - self._held_out
            self.summary.training_classes = {details["classes"][at] for at in labels[:split]}
            self.summary.held_out_classes = {details["classes"][at] for at in labels[split:]}
            if len(counts) == 1:
                self.notes.append(f"all samples have the class {quote_names(counts)}")
        self.notes += [finding.to_note() for finding in self.summary.check()]
        details["held_out"] = self._held_out
        description = {"v": 1, "kind": kind, "samples": self.samples, "shape": self._shape}
        description |= {key: value for key, value in details.items() if value}
        text = json.dumps(description, ensure_ascii=False, indent=1)
        (self._staging / DESCRIPTION_FILE).write_text(text, encoding="utf-8")
        self._files.close()
        _replace_files(self._staging, folder)
        if self._size > _LARGE_BYTES:
            self.notes.append(
                f"training loads all {self._size >> 20} MB of samples into memory; the task's "
                "memory limit must allow that"
            )
        notes = tuple(map(str, self.notes))
        return ImportedDataset(json.loads(text), counts, notes, tuple(self.preview))


def _replace_files(staging: Path, folder: Path) -> None:
    """Move the files into place. A partly replaced folder has no `x.npy`."""
    new = sorted(staging.iterdir(), key=lambda path: path.name == "x.npy")
    for path in new:
        sync(path)
    folder.mkdir(exist_ok=True)
    for name in ("x.npy", *reversed(TABLE_FILES), DESCRIPTION_FILE):
        (folder / name).unlink(missing_ok=True)
    for path in new:
        sync(folder)
        path.replace(folder / path.name)
    sync(folder)
    sync(folder.parent)
    shutil.rmtree(history_directory(folder), ignore_errors=True)


@contextmanager
def open_dataset(folder: Path, model: ModelInput | None) -> Iterator[DatasetWriter]:
    """Provide a writer whose files stay beside `folder` until they are committed."""
    with staging_directory(folder) as staging, ExitStack() as files:
        yield DatasetWriter(Path(staging), files, model)
