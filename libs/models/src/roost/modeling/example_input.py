"""The example that a PyTorch module is converted with, and the `input` metadata it leads to."""

from __future__ import annotations

import math
import os
import statistics
import zipfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from itertools import filterfalse, islice
from pathlib import Path
from typing import Any, Final, TypedDict

import numpy as np
from numpy.typing import NDArray
from roost.chassis.user_errors import UsageError
from roost.datasets import DatasetError, ModelInput, SeriesOptions, Tokenizer
from roost.datasets.detection import detect_kind
from roost.datasets.directories import DirectoryLayout, walk_files
from roost.datasets.images import ImageLayout, convert_image, has_image_suffix, image_shape
from roost.datasets.pixel_depth import DepthConverter, check_pixel_range
from roost.datasets.pretrained_tokenizer import CHECK_TEXTS, PretrainedTokenizer
from roost.datasets.resizing import Resizing
from roost.datasets.series import WindowLayout, forecast_layout, load_series, summarize_series
from roost.datasets.text import DEFAULT_WINDOW, has_text_suffix, read_table_documents
from roost.datasets.writer import class_name
from roost.modeling.hugging_face import load_tokenizer
from roost.modeling.packed_inputs import PackedInput, describe_packing, pack_inputs
from roost.protocol.round.formats.model import Model
from roost.tables import ReadOptions, TableError
from roost.wire.name_lists import quote_names
from roost.wire.notes import NoteLike

_MAX_SAMPLES: Final = 8
_MAX_SAMPLE_VALUES: Final = 1 << 20
_IMAGE_RANK: Final = 3
_ROUNDING_NOISE: Final = 1e-7
"""The deviation, relative to the mean, up to which a column is constant in float32."""
_NPY_MAGIC: Final = b"\x93NUMPY"


class InputOptions(TypedDict, total=False):
    """The options that describe a model's input; see `Models.init_from_torch`."""

    shape: Sequence[int]
    classes: Sequence[str]
    tokenizer: str
    vocabulary: str | Path | Sequence[str]
    columns: Sequence[str]
    targets: Sequence[str]
    pixel_range: Sequence[float]
    stride: int
    read_options: ReadOptions


@dataclass(frozen=True)
class Example:
    """A batch of inputs, and what its source reveals about the data.

    Attributes:
        batch: The samples.
        kind: `image`, `text` or `series`; None for an array.
        classes: The classes of a directory or a label column.
        columns: The columns of a table.
        mean: The mean of each column.
        scale: The standard deviation of each column.
        units: The unit of each column; empty if the table states none.
        notes: Findings to report.
        tokenizer: The pretrained tokenizer that produced the batch, if any.
        resize: How a pretrained model resizes images; None for the default.
        inputs: The arguments of `forward` that each sample holds; empty if it takes only one.
    """

    batch: NDArray[Any]
    kind: str | None = None
    classes: tuple[str, ...] = ()
    columns: tuple[str, ...] = ()
    mean: tuple[float, ...] = ()
    scale: tuple[float, ...] = ()
    units: tuple[str, ...] = ()
    notes: tuple[NoteLike, ...] = ()
    tokenizer: PretrainedTokenizer | None = None
    resize: Resizing | None = None
    inputs: tuple[PackedInput, ...] = ()

    @property
    def hint(self) -> str:
        """The end of the message if the module cannot run the batch."""
        return ". Set the shape of one sample with --shape" if self.kind else ""


@contextmanager
def _as_usage_error() -> Iterator[None]:
    try:
        yield
    except TableError as error:
        raise UsageError(str(error)) from error
    except OSError as error:
        raise UsageError(f"cannot read {error.filename}: {error.strerror}") from error


def read_example(example: Any, options: InputOptions) -> Example:
    """Read an example: an array, a tensor, or the path of an array, images, text or a table.

    Raises:
        UsageError: If it cannot be read, or conflicts with the options.
    """
    if unknown := options.keys() - InputOptions.__annotations__.keys():
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}")
    if "tokenizer" in options and "vocabulary" in options:
        raise UsageError("--vocabulary is a tokenizer; omit --tokenizer")
    sample, name = _read_source(example, options), str(options.get("tokenizer", "bytes"))
    if "/" in name or (name not in ("bytes", "hash") and Path(name).is_dir()):
        return with_pretrained_tokenizer(sample, os.path.expanduser(name))  # noqa: PTH111 - or a name
    return sample


def with_pretrained_tokenizer(example: Example, source: str) -> Example:
    """Return a text example for the tokenizer of a Hugging Face model or directory."""
    if example.batch.dtype.kind not in "iu":
        raise UsageError("a tokenizer needs text, or an array of integers, as the example")
    tokenized = tokenized_example(load_tokenizer(source), example.batch.shape[1:])
    return replace(tokenized, classes=example.classes, notes=example.notes)


def tokenized_example(tokenizer: PretrainedTokenizer, shape: Sequence[int]) -> Example:
    """Return texts of several lengths, so that the comparison with PyTorch covers padding."""
    if len(check_shape(shape)) != 1 or not tokenizer.capacity(shape[0]):
        raise UsageError(
            "--shape must be one number of tokens, with room for the special ones, such as "
            f"{DEFAULT_WINDOW}; got {tuple(shape)}"
        )
    texts = (*CHECK_TEXTS[:3], "a")
    batch = np.array([tokenizer.to_sample(tokenizer.encode(text), shape[0]) for text in texts])
    return Example(batch, "text", tokenizer=tokenizer)


def _to_array(value: Any) -> NDArray[Any]:
    return np.asarray(value.detach().cpu() if hasattr(value, "detach") else value)


def _from_arrays(arrays: Mapping[Any, Any], options: InputOptions) -> Example:
    if unused := options.keys() - {"classes", "read_options"}:
        raise UsageError(
            f"--{min(unused).replace('_', '-')} needs a module with one input; omit it"
        )
    rows, inputs = pack_inputs({key: _to_array(value) for key, value in arrays.items()})
    return replace(_from_array(rows, options), inputs=inputs, notes=(describe_packing(inputs),))


def _read_archive(path: Path) -> dict[int | str, NDArray[Any]]:
    """Return the arrays of a .npz file, by position if they have no names."""
    try:
        with path.open("rb") as file, np.lib.npyio.NpzFile(file) as archive:
            return {
                at if name.startswith("arr_") else name: archive[name]
                for at, name in enumerate(archive.files)
            }
    except (ValueError, zipfile.BadZipFile) as error:
        raise UsageError(f"{path} is not a .npz file of numbers; use numpy.savez") from error


def _read_source(example: Any, options: InputOptions) -> Example:
    if isinstance(example, tuple) and all(hasattr(part, "shape") for part in example):
        example = dict(enumerate(example))
    if isinstance(example, Mapping):
        return _from_arrays(example, options)
    if not isinstance(example, str | Path):
        return _from_array(_to_array(example), options)
    path = Path(example).expanduser()
    with _as_usage_error():
        if path.suffix == ".npz":
            return _from_arrays(_read_archive(path), options)
        if not _is_array_file(path):
            return _from_media(path, options)
        try:
            return _from_array(np.lib.format.open_memmap(path, mode="r"), options)
        except ValueError as error:
            raise UsageError(f"{example} is not a .npy file; write it with numpy.save") from error


def _is_array_file(path: Path) -> bool:
    if path.is_dir():
        return False
    with path.open("rb") as file:
        is_array = file.read(len(_NPY_MAGIC)) == _NPY_MAGIC
    return is_array or path.suffix in (".npy", ".pt", ".py")


def _from_array(array: NDArray[Any], options: InputOptions) -> Example:
    if "shape" in options:
        raise UsageError("an array as the example sets the shape; omit --shape")
    if array.ndim <= 1 or array.size == 0 or array.dtype.kind not in "biuf":
        raise UsageError(
            "the example must be a batch of numbers with the samples on its first axis, such as "
            f"(1, 3, 32, 32); got {array.dtype} of shape {array.shape}"
        )
    samples = np.array(array[:_MAX_SAMPLES])
    if not np.isfinite(samples).all():
        raise UsageError("the example contains NaN or infinity; replace those values")
    if options.get("columns"):  # Integer readings are not tokens.
        samples = samples.astype(np.float32)
    return Example(samples)


def check_shape(shape: Sequence[int]) -> tuple[int, ...]:
    """Return a sample's shape, or raise `UsageError` if it is empty or too large."""
    if not shape or min(shape) < 1 or math.prod(shape) > _MAX_SAMPLE_VALUES:
        raise UsageError(
            f"a sample must have 1 to {_MAX_SAMPLE_VALUES:,} values, but its shape is "
            f"{tuple(shape)}; set it with --shape, such as 3,32,32"
        )
    return tuple(shape)


def _from_media(path: Path, options: InputOptions) -> Example:
    kind, reading = detect_kind([path]), options.get("read_options") or ReadOptions()
    notes: list[NoteLike] = []
    if kind == "image":
        first = next(filter(has_image_suffix, walk_files(path)))
        shape = check_shape(options.get("shape") or image_shape(first))
        depth = DepthConverter(options.get("pixel_range", ()))
        files = islice(filter(has_image_suffix, walk_files(path)), 1, _MAX_SAMPLES)
        pixels = np.frombuffer(convert_image(first, shape, depth), np.uint8).reshape(1, *shape)
        for file in files:  # One dark image does not show that the range is wrong.
            with suppress(DatasetError):
                convert_image(file, shape, depth)
        classes = _directory_classes(path, has_image_suffix, reading, notes)
        return Example(pixels / 255, "image", classes, notes=(*notes, *depth.check()))
    if kind == "text" or "tokenizer" in options or "vocabulary" in options:
        shape = check_shape(options.get("shape") or (DEFAULT_WINDOW,))
        tokens = np.resize([1, 2, 2, 1, 1], (1, *shape))  # The tokenizer is not known yet.
        classes = _directory_classes(path, has_text_suffix, reading, notes)
        if reading.label:
            rows = read_table_documents(path, reading.label, reading, notes)
            classes = _sort_classes({row.label for row in rows})
        return Example(tokens, "text", classes, notes=tuple(notes))
    return _from_table(path, options, reading)


def _directory_classes(
    path: Path, is_sample: Callable[[Path], bool], reading: ReadOptions, notes: list[NoteLike]
) -> tuple[str, ...]:
    if not path.is_dir():
        return ()
    layout = DirectoryLayout(is_sample, None, reading.leave_out)
    sources = layout.find_sources(path, labeled=None)
    notes += layout.notes
    return _sort_classes({source.label for source in sources})


def _sort_classes(labels: set[str | None]) -> tuple[str, ...]:
    names = sorted(filter(None, labels))
    return tuple(sorted(names, key=int) if all(map(str.isdecimal, names)) else names)


def _from_table(path: Path, options: InputOptions, reading: ReadOptions) -> Example:
    selection = SeriesOptions(columns=tuple(options.get("columns", ())))
    series, rows = load_series(path, None, selection, reading)
    layout = WindowLayout.of(check_shape(options.get("shape") or rows.shape[1:]), rows.columns)
    present = [list(filterfalse(math.isnan, values)) for values in series.columns.values()]
    mean = tuple(float(f"{statistics.fmean(values):.9g}") for values in present)
    deviations = zip((float(f"{np.std(values):.9g}") for values in present), mean, strict=True)
    scale = tuple(sd if sd > _ROUNDING_NOISE * abs(at) else max(sd, 1.0) for sd, at in deviations)
    notes = (*series.notes, *(f.to_note() for f in summarize_series(series, None).check()))
    # Scaled data has about this distribution, and the table may be shorter than a window.
    batch = np.random.default_rng(0).normal(size=(_MAX_SAMPLES, *layout.shape))
    classes = _sort_classes(set(series.labels))
    units = series.units if any(series.units) else ()
    return Example(batch, "series", classes, layout.columns, mean, scale, units, notes)


def declare_input(
    model: Model, example: Example, options: InputOptions, notify: Callable[[str], None]
) -> Model:
    """Return the model with `input` in its metadata, unless nothing is known about its input.

    Args:
        model: A converted module.
        example: Its example.
        options: The user's description of the input.
        notify: Receives a description of what the model publishes about the example.

    Raises:
        UsageError: If the description does not fit the model.
    """
    if example.kind is None and not any(options.values()):
        return model
    with _as_usage_error():
        inferred = ModelInput.from_metadata(model.metadata)
        declared = replace(
            inferred,
            tokenizer=_choose_tokenizer(inferred, example, options),
            resize=example.resize,
            stride=options.get("stride"),
            columns=example.columns or parse_names("--columns", options.get("columns", ())),
            targets=parse_names("--targets", options.get("targets", ())),
            mean=example.mean,
            scale=example.scale,
            units=example.units,
            pixel_range=check_pixel_range(options.get("pixel_range", ())),
        )
        declared = replace(declared, classes=_choose_classes(declared, example, options))
        declared = replace(declared, kind=_choose_kind(declared, example))
        if declared.pixel_range:
            declared.require_kind("image")
            notify(
                "with a pixel range, devices must import their images with --model and Roost 0.3.0 "
                "or later; training rejects other imports, and the phone page refuses the model"
            )
        _check_declaration(declared)
    if declared.classes and not options.get("classes"):
        notify(f"the model publishes the example's classes: {quote_names(declared.classes)}")
    if declared.mean:
        notify(
            f"the model publishes the example's means and standard deviations of "
            f"{quote_names(declared.columns)}, with which every device scales its data"
        )
    return replace(model, metadata={**model.metadata, **declared.to_metadata()})


def _check_declaration(model: ModelInput) -> None:
    if model.columns:
        forecast_layout(model, WindowLayout.of(model.shape, model.columns))
    if model.targets and (model.class_count or not model.columns):
        raise UsageError("--targets needs --columns, and a loss such as mse")
    if model.stride and not model.columns:
        raise UsageError("--stride needs a time series as the example, or --columns")
    if isinstance(model.tokenizer, PretrainedTokenizer) and model.predicts_next_token:
        raise UsageError(
            "a Hugging Face tokenizer works only for classifiers; train a pretrained language "
            "model with a script, or give devices token ids as x.npy"
        )


def parse_names(
    option: str, values: Sequence[str], clean: Callable[[str], str] = str.strip
) -> tuple[str, ...]:
    """Return an option's names, or raise `UsageError` if one is empty or repeated."""
    names = tuple(
        clean(str(name)) for name in (values.split(",") if isinstance(values, str) else values)
    )
    if not all(names) or len(set(names)) < len(names):
        raise UsageError(f"{option} must be distinct names, got {quote_names(names)}")
    return names


def _choose_tokenizer(
    model: ModelInput, example: Example, options: InputOptions
) -> Tokenizer | None:
    tokenizer, rows = model.tokenizer, model.embedding_rows
    if model.kind != "text" and ("tokenizer" in options or "vocabulary" in options):
        raise UsageError("a tokenizer needs text, or an array of integers, as the example")
    if example.tokenizer:
        tokenizer = example.tokenizer
    elif "tokenizer" in options:
        tokenizer = Tokenizer.from_name(options["tokenizer"], rows)
    elif isinstance(words := options.get("vocabulary"), str | Path):
        tokenizer = Tokenizer.from_file(Path(words).expanduser())
    elif words is not None:
        tokenizer = Tokenizer.from_words(words)
    if tokenizer is not None and 0 < rows < tokenizer.size:
        reserved = " (its words, padding and unknown)" if tokenizer.words else ""
        raise UsageError(
            f"the tokenizer has {tokenizer.size} ids{reserved}, but the model's embedding has "
            f"{rows} rows; use nn.Embedding({tokenizer.size}, …)"
        )
    return tokenizer


def _choose_classes(model: ModelInput, example: Example, options: InputOptions) -> tuple[str, ...]:
    classes = parse_names("--classes", options.get("classes", ()), class_name)
    if not classes and model.class_count and not model.predicts_next_token:
        indexes = tuple(map(str, range(model.class_count)))
        classes = indexes if {*indexes} >= {*example.classes} > set() else example.classes
    if classes and len(classes) != model.class_count:
        raise UsageError(
            f"the model has {model.class_count} classes, but there are {len(classes)} names: "
            f"{quote_names(classes)}. List one per output with --classes"
            if model.class_count
            else "--classes needs the loss cross_entropy or nll, or one output with a binary loss"
        )
    return classes


def _choose_kind(model: ModelInput, example: Example) -> str | None:
    kind = example.kind or model.kind
    if model.columns:
        if kind not in (None, "series"):
            raise UsageError(f"--columns describes a time series, but the model takes {kind}")
        return "series"
    if kind is None and len(model.shape) == _IMAGE_RANK:
        with suppress(DatasetError):
            ImageLayout.of(model.shape)
            return "image"
    return kind
