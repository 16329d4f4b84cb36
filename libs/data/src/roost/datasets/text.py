"""Preparing and importing text (rules DATASET-025 to DATASET-027)."""

import math
from array import array
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final, NamedTuple

from roost.datasets.dataset_mapping import MappingUpdate
from roost.datasets.directories import DirectoryLayout, Source, walk_files
from roost.datasets.errors import DatasetError
from roost.datasets.model_input import ModelInput
from roost.datasets.nested_text import extract_text
from roost.datasets.previews import preview_text
from roost.datasets.table_columns import find_column
from roost.datasets.text_files import detect_encoding, read_chunks
from roost.datasets.text_losses import TextLosses
from roost.datasets.tokenizers import BYTE_TOKENS, PADDING, UNKNOWN, Tokenizer
from roost.datasets.writer import DatasetWriter, ImportedDataset, class_name, open_dataset
from roost.tables import AmbiguousTableError, Column, ReadOptions, TableError
from roost.tables.files.compression import without_gzip_suffix
from roost.tables.files.layout_detection import Layout
from roost.tables.files.text_encoding import UnknownEncodingError, find_encoding
from roost.tables.importing.quality_checks import marker_notes
from roost.tables.inference.reader import TableFormat, apply_missing_markers, detect_format
from roost.tables.mappings.stored_options import open_with_mapping
from roost.tables.parsing.numbers import KEEPABLE_MARKERS, is_missing
from roost.wire.name_lists import quote_names
from roost.wire.notes import NoteLike

DEFAULT_WINDOW: Final = 64
MAX_WINDOW: Final = 1 << 16

_TEXT_SUFFIXES: Final = ("", ".txt", ".text", ".md", ".markdown", ".rst", ".eml")
_TABLE_SUFFIXES: Final = (
    *(".csv", ".tsv", ".tab", ".json", ".jsonl", ".ndjson", ".parquet", ".feather", ".arrow"),
    *(".orc", ".xlsx", ".xlsm", ".xlsb", ".xls", ".ods"),
)
_INT16_TOKENS: Final = 1 << 15
_PREVIEWED_TEXTS: Final = 3
_MANY_UNKNOWN: Final = 0.2
_NO_SEPARATOR: Final = "\x1f"
"""A control character that prose lacks, so that each row is one cell."""


class Document(NamedTuple):
    """A text, in pieces that end between words, with its class and row id if it has them."""

    chunks: Iterable[str]
    label: str | None = None
    held_out: bool = False
    row_id: str | None = None


def has_text_suffix(path: Path) -> bool:
    """Return whether a file is named like plain text. Numbered files such as `mail.17` count."""
    if path.stem.lower() in ("readme", "license", "licence", "copying"):
        return False
    return path.suffix.lower() in _TEXT_SUFFIXES or path.suffix[1:].isdigit()


def has_table_suffix(path: Path) -> bool:
    """Return whether a file is named like a table."""
    return without_gzip_suffix(path).suffix.lower() in _TABLE_SUFFIXES


def prepare_text(text: str, model: ModelInput) -> list[int]:
    """Return the tokens from which a model predicts a text's class or its next token.

    Raises:
        DatasetError: If the model does not take text, or the text has no tokens.
    """
    model.require_kind("text")
    assert model.tokenizer is not None
    tokens, window = model.tokenizer.encode(text), math.prod(model.shape)
    if not tokens:
        _, notes = TextLosses(model.tokenizer, window).encode([text])
        cause = f" after {notes[0]}" if notes else ""
        raise DatasetError(f"the text is empty{cause}; enter at least one word")
    if not model.predicts_next_token:
        return model.tokenizer.to_sample(tokens, window)
    return tokens[-window:] if model.predicts_each_position else _pad_left(tokens[-window:], window)


def _pad_left(tokens: list[int], length: int) -> list[int]:
    return [PADDING] * (length - len(tokens)) + tokens


def cut_next_token_samples(
    tokens: Iterator[int], window: int, *, each_position: bool
) -> Iterator[list[int]]:
    """Yield samples of `window` + 1 tokens in which each token but the first is a target once."""
    sample = list(islice(tokens, 1))
    if each_position:
        while following := list(islice(tokens, window)):
            sample = sample[-1:] + following
            yield sample + [PADDING] * (window - len(following))
    else:
        sample = _pad_left(sample, window + 1)
        for token in tokens:
            sample = [*sample[1:], token]
            yield sample


def read_table_documents(
    path: Path,
    column: str | None,
    options: ReadOptions,
    notes: list[NoteLike],
    id_column: str | None = None,
    mapping: MappingUpdate | None = None,
) -> Iterator[Document]:
    """Yield the text of each row, with the class in the column `options.label` if that is set.

    Args:
        path: The table.
        column: The text column; None selects the only column of words besides the label.
        options: How to read the file.
        notes: Receives findings about the file, such as the number of rows without a label.
        id_column: The column that identifies the rows, or None.
        mapping: Supplies the stored options, and records the ones that were used.

    Raises:
        TableError: If the file is not a table, or the columns are missing or ambiguous.
    """
    unlabeled = 0
    nested: dict[str, bool] = {}  # whether any of a column's nested values has text

    def format_nested(name: str, value: Any) -> str:
        content = str(value) if name == options.label else extract_text(value)
        nested[name] = nested.get(name) or bool(content)
        return content or ""

    given, mapping = options, mapping or MappingUpdate("text")
    with open_with_mapping(path, mapping.stored, given, format_nested=format_nested) as source:
        table = source.path
        column = column or mapping.column("text", source)
        options = _detect_single_column(table, column, source.options)
        hinted = replace(
            options, label=options.label or column or id_column or ""
        )  # finds the header
        form = detect_format(table, hinted, thorough=True, only=frozenset())
        if questions := [q for q in form.questions if "--header" in q.options]:
            raise AmbiguousTableError(path.name, questions)
        label = find_column(form, options.label) if options.label else None
        key = None if id_column is None else find_column(form, id_column)
        text = find_column(form, column or _only_text_column(form, {label, key}, options))
        if form.name(text) in nested:
            notes.append(_describe_nested(form.name(text), has_text=nested[form.name(text)]))
        form = replace(form, layout=_keep_first_texts(form, text))
        notes += source.notes(form)
        if options.separator != _NO_SEPARATOR:  # A lone column of texts leaves nothing to decide.
            notes += mapping.record(source, form, given, text=form.name(text))
        for block in form.source.iter_row_blocks(form.layout):
            cells = apply_missing_markers(block, form.layout.names, options)
            for row, content in enumerate(cells[text]):
                row_id = None if key is None else block[key][row]
                if label is None:
                    yield Document([content], row_id=row_id)
                elif _is_unlabeled(cells[label][row], form.columns[label]):
                    unlabeled += 1
                else:
                    yield Document([content], class_name(cells[label][row]), row_id=row_id)
    notes += marker_notes(form.columns)
    if unlabeled:
        notes.append(f"rows skipped because they have no {options.label!r}: {unlabeled}")


def _only_text_column(form: TableFormat, taken: set[int | None], options: ReadOptions) -> str:
    candidates = [
        form.name(at)
        for at, column in enumerate(form.columns)
        if column.kind in ("words", "text") and at not in taken
        if column.name not in options.leave_out
    ]
    if len(candidates) != 1:
        file, names = form.source.path.name, quote_names(candidates or form.layout.names)
        raise DatasetError(f"{file}: specify the text column with --text, one of {names}")
    return candidates[0]


def _keep_first_texts(form: TableFormat, text: int) -> Layout:
    """Return a layout that does not take texts above answers such as "yes" or "10" for units."""
    layout = form.layout
    if any(c.kind not in ("words", "text") for at, c in enumerate(form.columns) if at != text):
        return layout
    return replace(layout, skipped=layout.skipped - layout.unit_rows, unit_rows=0)


def _describe_nested(column: str, *, has_text: bool) -> str:
    if has_text:
        return f"column {column!r} has nested values, of which only the text is used"
    return (
        f"the nested values in column {column!r} are skipped, since they have no 'text' or "
        "'content'; put the plain text in a column"
    )


def _detect_single_column(table: Path, column: str | None, options: ReadOptions) -> ReadOptions:
    """Keep any separator from splitting the texts, if the header has only the text column."""
    if options.separator or options.label or options.header is False:
        return options
    start = next(read_chunks(table, options.encoding or find_encoding(table)))
    first, _, rest = start.strip().partition("\n")
    name = first.strip('" ').casefold()
    is_header = name == column.casefold() if column else name.isidentifier()
    lines = rest.splitlines()
    if (
        not is_header
        or 2 * sum("\t" in line for line in lines) > len(lines)
        or (not column and " " not in rest.lstrip().partition("\n")[0])
    ):
        return options
    return replace(options, separator=_NO_SEPARATOR, header=True)


def _is_unlabeled(cell: str, column: Column) -> bool:
    """Return whether a label is missing, and record its marker in the column."""
    text = cell.strip()
    if not is_missing(text, column.kept_markers | {"none"}):  # a common class, as in toxicity
        return False
    if text.lower() in KEEPABLE_MARKERS:
        column.seen_markers.setdefault(text.lower(), text)
    return True


def _read_file_documents(
    sources: Sequence[Source], layout: DirectoryLayout, encoding: str | None
) -> Iterator[Document]:
    guessed: dict[str, str] = {}
    for source in sources:
        for file in walk_files(source.path):
            is_named = file == source.path
            if not is_named and not has_text_suffix(file):
                layout.skipped.add(file, "not named like a document")
                continue
            try:
                codec = detect_encoding(file, encoding)
            except TableError as error:
                if is_named or encoding:
                    raise
                is_text = isinstance(error, UnknownEncodingError)
                layout.skipped.add(file, "needs --encoding" if is_text else "not plain text")
                continue
            if not encoding and not codec.startswith("utf"):
                guessed.setdefault(codec, file.name)
            yield Document(read_chunks(file, codec), source.label, source.held_out)
    layout.notes += [
        f"read {name} as {codec} (override with --encoding)" for codec, name in guessed.items()
    ]


def _find_documents(
    paths: Sequence[Path], model: ModelInput | None, column: str | None, options: ReadOptions,
    layout: DirectoryLayout, *, mapping: MappingUpdate,
) -> Iterator[Document]:  # fmt: skip
    labeled = None if model is None else not model.predicts_next_token
    if column or options.label or all(map(has_table_suffix, paths)):
        if labeled is not None and labeled != bool(options.label):
            raise DatasetError(
                "the model classifies text; specify the column of classes with --label"
                if labeled
                else "the model predicts the next token, so it needs no --label"
            )
        tables = (
            read_table_documents(path, column, options, layout.notes, None, mapping)
            for path in paths
        )
        return chain.from_iterable(tables)
    if len(paths) == 1 and paths[0].is_dir():
        sources = layout.find_sources(paths[0], labeled=labeled)
    elif labeled:
        raise DatasetError(
            "the model classifies text; specify one directory with a subdirectory per class, or a "
            "table with --text COLUMN and --label COLUMN"
        )
    else:
        sources = [Source(path) for path in paths]
    return _read_file_documents(sources, layout, options.encoding)


def import_text(
    paths: str | Path | Sequence[str | Path],
    folder: str | Path,
    model: ModelInput | None = None,
    *,
    text_column: str | None = None,
    options: ReadOptions | None = None,
    tokenizer: Tokenizer | None = None,
    window: int = DEFAULT_WINDOW,
    reset_mapping: bool = False,
) -> ImportedDataset:
    """Import text into a data folder, replacing the data there.

    Text with classes is prepared for classification, and other text for next-token prediction.

    Args:
        paths: Text files, directories of them, a directory with one subdirectory per class, or
            tables. Each file or row is a document.
        folder: The destination, such as a mount in a proplet's data directory.
        model: The model to prepare the text for.
        text_column: The column of a table that holds the text.
        options: How to read the files. Its `label` is a table's column of classes.
        tokenizer: The tokenizer, if there is no model; None means bytes.
        window: The number of tokens in an input, if there is no model.
        reset_mapping: Whether to ignore how the replaced dataset was read.

    Raises:
        TableError: If there is no text, or it does not fit the model.
        OSError: If a file cannot be read, or the folder cannot be written.
    """
    named = [paths] if isinstance(paths, str | Path) else paths
    files, folder = [Path(path).expanduser() for path in named], Path(folder).expanduser()
    options, each_position = options or ReadOptions(), True
    if model is not None:
        model.require_kind("text")
        tokenizer, window = model.tokenizer, math.prod(model.shape)
        each_position = model.predicts_each_position
        if not model.predicts_next_token and (each_position or not model.class_count):
            raise DatasetError(
                "the model predicts neither one class per text nor the next token, for which its "
                f"output needs {model.embedding_rows} values on its last axis"
            )
    if not 0 < window <= MAX_WINDOW:
        raise DatasetError(f"--window must be from 1 to {MAX_WINDOW} tokens, got {window}")
    layout = DirectoryLayout(has_text_suffix, model, options.leave_out)
    encoder = _DocumentEncoder(tokenizer or Tokenizer(), window, each_position=each_position)
    mapping = MappingUpdate.load(folder, "text", reset=reset_mapping)
    with open_dataset(folder, model) as writer:
        for document in _find_documents(
            files, model, text_column, options, layout, mapping=mapping
        ):
            if document.label is not None:
                writer.check_class(document.label, is_directory=files[0].is_dir())
            _store_document(document, encoder, writer)
        writer.summary.splits_words = encoder.tokenizer.type in ("hash", "vocabulary")
        writer.notes += [*layout.notes, *layout.skipped.notes(), *encoder.notes()]
        imported = writer.commit(folder, "text", tokenizer=encoder.tokenizer.digest)
    mapping.save(folder)
    return imported


class _DocumentEncoder:
    """A converter from documents to samples, which counts the text that it loses."""

    def __init__(self, tokenizer: Tokenizer, window: int, *, each_position: bool) -> None:
        self.tokenizer, self._window, self._each_position = tokenizer, window, each_position
        size = tokenizer.size
        self._type = "B" if size <= BYTE_TOKENS else "h" if size <= _INT16_TOKENS else "i"
        self._tokens = self._unknown = self._empty = 0
        self._losses = TextLosses(tokenizer, window)

    def _count_unknown(self, tokens: list[int]) -> None:
        self._tokens += len(tokens)
        self._unknown += tokens.count(UNKNOWN) if self.tokenizer.words else 0

    def _encode(self, chunks: Iterable[str]) -> Iterator[int]:
        for chunk in chunks:
            tokens = self.tokenizer.encode(chunk)
            self._count_unknown(tokens)
            yield from tokens

    def samples(self, document: Document) -> Iterator["array[int]"]:
        window = self._window
        samples: Iterable[list[int]]
        if document.label is None:
            tokens = self._encode(document.chunks)
            samples = cut_next_token_samples(tokens, window, each_position=self._each_position)
        else:
            start, _ = self._losses.encode(document.chunks)
            self._count_unknown(start)
            samples = [self.tokenizer.to_sample(start, window)] if start else []
        is_empty = True
        for sample in samples:
            is_empty = False
            yield array(self._type, sample)
        self._empty += is_empty

    def notes(self) -> Iterator[str]:
        if self._empty:
            yield f"texts skipped because they are empty or too short: {self._empty}"
        yield from self._losses.summarize()
        if self._unknown > _MANY_UNKNOWN * self._tokens:
            yield f"{self._unknown / self._tokens:.0%} of the words are not in the vocabulary"


def _store_document(document: Document, encoder: _DocumentEncoder, writer: DatasetWriter) -> None:
    chunks = iter(document.chunks)
    start = list(islice(chunks, 2))  # The first chunk lacks the last word of a short file.
    opening, shown = "".join(start), array("i")
    writer.summary.add_text(opening)
    for sample in encoder.samples(document._replace(chunks=chain([opening], chunks))):
        writer.add(sample, (len(sample),), document.label, held_out=document.held_out)
        if not shown or shown[0] == PADDING:  # Prefer the first sample that is full.
            shown = sample
    if shown and len(writer.preview) < _PREVIEWED_TEXTS:
        text = preview_text(shown, encoder.tokenizer, opening)
        writer.preview.append(f"{document.label}: {text}" if document.label else text)
