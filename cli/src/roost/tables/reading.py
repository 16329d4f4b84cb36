"""Type inference and block-wise reading of a table file.

Types are inferred from the first rows and checked against every other row while the file is read.
If a row contradicts them, or the first rows leave anything open, they are inferred from all rows.
"""

from __future__ import annotations

import csv
import io
import itertools
import sys
from array import array
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Final, Literal, Protocol, cast

from roost.tables.column_types import ColumnTypes
from roost.tables.columns import MOST_WORDS, CellReader, Column, key_reader, reader
from roost.tables.dates import ORDERS, Order, is_order_guessed
from roost.tables.findings import OpenQuestions, Question, TableProblem
from roost.tables.formats import check_text
from roost.tables.layout import (
    SEPARATORS,
    Layout,
    find_header,
    find_separator,
    names_column,
    rows_of,
)
from roost.tables.npy import packed
from roost.tables.numbers import bare_limit, bare_mark, is_missing
from roost.tables.quick import Cells, quick_cutter
from roost.tables.source import Block, Source, StrayQuotesError
from roost.tables.text import check_encoding, find_encoding

__all__ = [
    "LIMITS",
    "Answers",
    "Form",
    "ReadAgain",
    "Sink",
    "checked_form",
    "find_form",
    "read",
    "without",
]

#: What may be said of <0.01 among numbers: it is 0.01, no value, or a word.
Limits = Literal["value", "missing", "words"]
LIMITS: Final[tuple[Limits, ...]] = ("value", "missing", "words")
#: What a sink needs of a column: its values, keys that are equal for equal cells, or nothing.
Wanted = Literal["values", "keys"] | None

_START: Final = 1 << 18
#: More words than this are not named one by one in an answer, nor columns.
_NAMED: Final = 8
_SAMPLE: Final = 1000
#: More distinct cells than this end the check of a categorical column early.
_MAX_COUNTED: Final = 2 * MOST_WORDS
#: Are taken at a time: so many rows, or numbers of 8 bytes each.
_ROWS: Final = 10_000
_NUMBERS: Final = 2_000_000


@dataclass(frozen=True, slots=True)
class Answers:
    """What a person said about a file; None and empty: find it out.

    Attributes:
        encoding: Of the text, by Python's name.
        separator: Between cells: a key of ``SEPARATORS``, or the sign itself.
        decimal: The sign before a fraction, ``.`` or ``,``.
        header: Whether the file has a line with names.
        label: Name of one of the columns, which can tell that there is such a line.
        dates: What comes first in 03/04/26: ``day``, ``month`` or ``year``.
        missing: More words that stand for no value, such as a sensor's ``ERR``; ``flow=0`` does so
            in the column ``flow`` alone.
        others_missing: Whether all else that stands among numbers, dates or times is no value.
        drop_marks: Whether 5.1 H and 5.1* are 5.1 where most numbers have nothing beside them.
        limits: What a limit such as ``<0.01`` is worth among numbers: a key of ``LIMITS``.
        words: Names of columns that hold words, whatever they look like.
        exact_words: Whether words that differ in letter case or spaces alone are two.
        leave_out: Names of columns that are not taken.
        sheet: Of a workbook.
    """

    encoding: str | None = None
    separator: str | None = None
    decimal: str | None = None
    header: bool | None = None
    label: str = ""
    dates: Order | None = None
    missing: frozenset[str] = frozenset()
    others_missing: bool = False
    drop_marks: bool = False
    limits: Limits | None = None
    words: frozenset[str] = frozenset()
    exact_words: bool = False
    leave_out: frozenset[str] = frozenset()
    sheet: str | None = None

    def none_in(self, name: str) -> frozenset[str]:
        """Return the words that stand for no value in a column."""
        own = f"{name}="
        return self.missing | {w.removeprefix(own) for w in self.missing if w.startswith(own)}


@dataclass(frozen=True, slots=True)
class Form:
    """How a file is to be read.

    Attributes:
        source: The file.
        layout: Where its cells are.
        decimal: The sign before a fraction; empty if no cell has one.
        dates: What stands first in a date; None if no date depends on that.
        columns: Its columns, nothing counted yet.
        questions: What its owner must answer first.
        sampled: Whether the form was inferred from the first rows only.
    """

    source: Source
    layout: Layout
    decimal: str
    dates: Order | None
    columns: tuple[Column, ...]
    questions: tuple[Question, ...]
    sampled: bool

    def name(self, at: int) -> str:
        """Return what a column is called; one without a name by its place, as no other one is."""
        name = self.columns[at].name or f"column {at + 1}"
        if not self.columns[at].name:
            while any(column.name == name for column in self.columns):
                name += " without a name"
        return name


class ReadAgain(Exception):  # noqa: N818 - no error
    """A sink's request to receive all rows again, because it must store them differently."""


class Sink(Protocol):
    """What takes the values in, some thousand rows at a time."""

    def begin(self, form: Form) -> None:
        """Start, or start again: the last form did not hold for the whole file."""
        ...

    def wants(self, column: Column) -> Wanted:
        """Return what is needed of a column."""
        ...

    def take(self, columns: Sequence[array[float]]) -> None:
        """Take the same rows of each column; NaN stands for a missing value.

        Columns that are not wanted are empty. All may be changed.
        """
        ...

    def end(self) -> None:
        """Finish after the last row; this and `take` may raise `ReadAgain`."""
        ...


class _Discard:
    """A sink that has every column checked and stores nothing."""

    def begin(self, form: Form) -> None:
        pass

    def wants(self, column: Column) -> Wanted:
        return None if column.kind == "text" else "values"

    def take(self, columns: Sequence[array[float]]) -> None:
        pass

    def end(self) -> None:
        pass


def find_form(
    path: Path,
    answers: Answers,
    *,
    thorough: bool = False,
    only: frozenset[str] | None = None,
    known: Collection[str] = (),
) -> Form:
    """Find out how a file is to be read.

    Args:
        path: The file.
        answers: What a person said about it.
        thorough: Whether to look at all rows, not only at the first ones.
        only: Names of the columns whose numbers and dates are needed; None: all. Of others
            nothing is asked.
        known: Words that are probably in it, beside the label's name; they tell its encoding.

    Raises:
        TableProblem: it is no table.
        OSError: it cannot be read.
    """
    source = Source(path, answers.encoding or find_encoding(path, {answers.label, *known}))
    if answers.encoding or source.encoding != "utf-8":  # which was found by reading all of it
        check_encoding(path, source.encoding)
    text = source.start(_START)
    if not text.strip():
        raise TableProblem(f"{path.name} is empty: its first line must name the columns")
    check_text(text, path.name)
    with suppress(StrayQuotesError):
        return _survey(source, _layout(source, text, answers), answers, only, thorough=thorough)
    layout = _layout(source, text, answers, literal_quotes=True)
    return _survey(source, layout, answers, only, thorough=thorough)


def _layout(source: Source, text: str, answers: Answers, *, literal_quotes: bool = False) -> Layout:
    """Find out where the cells are in a file that begins with `text`."""
    said = answers.separator
    separator = SEPARATORS.get(said, said) if said else find_separator(text)
    first_line = text.lstrip().splitlines()[0]
    # Commas that are absent from the first line may be part of the values.
    may_align = separator == " " or (not said and separator == "," and "," not in first_line)
    fixed = source.fixed_width(text) if may_align else None
    quoted = first_line.startswith('"')
    try:
        if fixed:
            separator = " "
            rows = list(fixed.rows(io.StringIO(text, newline="")))
            rows[: fixed.titles] = [[]] * fixed.titles
        else:
            rows = rows_of(text, separator, literal_quotes=literal_quotes)
        layout = find_header(rows, separator, answers.header, quoted=quoted)
        if layout.doubtful and names_column(rows, answers.label):
            layout = find_header(rows, separator, header=True, quoted=quoted)
    except (csv.Error, TableProblem) as problem:
        raise TableProblem(f"{source.path.name}: {problem}") from problem
    return replace(layout, fixed=fixed, literal_quotes=literal_quotes)


def _survey(
    source: Source, layout: Layout, answers: Answers, only: frozenset[str] | None, *, thorough: bool
) -> Form:
    types = _new_types(layout, answers)
    blocks = source.blocks(layout)
    start = next(blocks, None)
    if start is None:
        raise TableProblem(f"{source.path.name} has a header and no rows")
    left = sys.maxsize if thorough else _SAMPLE
    for block in itertools.chain([start], blocks):
        types.see(without([cells[:left] for cells in block], layout.names, answers))
        left -= len(block[0])
        if left <= 0:
            break
    decimal, doubt = types.decimal(layout.names)
    questions = [doubt] if doubt else []
    if layout.doubtful:
        line = ", ".join(cells[0] for cells in start)
        told = f"the first line ({line}) looks like data, not like the names of columns"
        questions.insert(0, Question(told, ("--no-header", "--header")))
    columns = tuple(
        _column(types, at, decimal, name, unit, answers)
        for at, (name, unit) in enumerate(zip(layout.names, layout.units, strict=True))
    )
    taken = [
        at
        for at, column in enumerate(columns)
        if column.name not in answers.leave_out | answers.words
        and (only is None or column.name in only)
    ]
    questions += _about_others(types, decimal, columns, taken, answers, may_lack=only is None)
    dated = {at: columns[at].name for at in taken if columns[at].kind == "date"}
    order, open_dates = _date_order(types, dated, answers.dates)
    questions += open_dates
    # Reading cannot confirm these decisions: their readers accept any cell, or either answer.
    is_open = (
        len(questions) > layout.doubtful
        or any(column.others_missing or column.marked for column in columns)
        or (answers.dates is None and is_order_guessed(types.ambiguous_dates(*dated)))
    )
    sampled = left <= 0
    if is_open and sampled:
        return _survey(source, layout, answers, only, thorough=True)
    return Form(source, layout, decimal, order, columns, tuple(questions), sampled)


def _new_types(layout: Layout, answers: Answers) -> ColumnTypes:
    return ColumnTypes(
        len(layout.names), comma_separated=layout.separator == ",", decimal=answers.decimal
    )


def _date_order(
    types: ColumnTypes, columns: Mapping[int, str], said: Order | None
) -> tuple[Order | None, list[Question]]:
    """Find what comes first in the dates of a file: the same in all columns."""
    if not types.ambiguous_dates(*columns):
        return said, []
    fits = types.date_orders(*columns)
    order: Order = said or (fits or ("day",))[0]
    if said is None and len(fits) > 1:
        name = next(name for at, name in columns.items() if len(types.date_orders(at)) > 1)
        told = f"a date in column {name!r} can begin with the {' or the '.join(fits)}"
        return order, [Question(told, tuple(f"--dates {each}" for each in fits))]
    odd = {name: types.no_days(at, order) for at, name in columns.items()}
    begin = f"dates that begin with the {order}"
    odd = {name: each for name, each in odd.items() if each}
    if not odd:
        return order, []
    others = (
        f"--dates {other}"
        for other in ORDERS
        if not any(types.no_days(at, other) for at in columns)
    )
    return order, [_mixed(begin, odd, ("--words", "--leave-out"), "", *others)]


def _column(
    types: ColumnTypes, at: int, decimal: str, name: str, unit: str, answers: Answers
) -> Column:
    kind = types.kind(at, decimal, as_words=name in answers.words)
    beside = types.unit(at, decimal) if kind == "number" else ""
    unit = beside or ("" if is_missing(unit) else unit)
    return Column(name, kind, unit, in_cells=bool(beside), none=answers.none_in(name))


def _about_others(
    types: ColumnTypes,
    decimal: str,
    columns: Sequence[Column],
    taken: Sequence[int],
    answers: Answers,
    *,
    may_lack: bool,
) -> Iterator[Question]:
    """Yield what must be asked of cells that are no numbers, dates or times where most others are.

    One question for all columns of a kind, so that an answer settles them all.
    """
    limits = {columns[at].name: found for at in taken if (found := types.limit(at, decimal))}
    if limits and answers.limits is None:
        told = f"{_columns(limits)} limits such as {next(iter(limits.values()))!r} beside numbers"
        yield Question(told, tuple(f"--limits {each}" for each in LIMITS))
    marked: dict[str, Collection[str]] = {}
    kinds: dict[str, dict[str, Collection[str]]] = {}
    for at in taken:
        column = columns[at]
        what, odd = types.odd_cells(at, decimal)
        marks = [] if types.unit(at, decimal) else [c for c in odd if bare_mark(c) != c]
        if marks and answers.drop_marks:
            column.kind, column.marked = "number", True
        elif marks:
            marked[column.name] = marks
        if others := odd.keys() - marks:
            if answers.others_missing:
                column.take_for(what, types.unit(at, decimal))
            else:
                kinds.setdefault(what, {})[column.name] = [c for c in odd if c in others]
    # A model takes its columns as they are, and there is no table without its label.
    ways = ("--words", "--leave-out") if may_lack else ()
    if marked:
        yield _mixed("numbers", marked, ways, answers.label, "--drop-marks")
    for what, cells in kinds.items():
        yield _mixed(what, cells, ways, answers.label)


def _columns(names: Collection[str]) -> str:
    """Return the names of columns in a sentence, with its verb."""
    shown = ", ".join(map(repr, islice(names, _NAMED)))
    if len(names) == 1:
        return f"column {shown} holds"
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return f"columns {shown}{more} hold"


def _mixed(
    what: str, odd: Mapping[str, Collection[str]], ways: Sequence[str], label: str, *options: str
) -> Question:
    """Return one question about all cells that are not what nearly all others of a column are.

    Args:
        what: Those others, such as dates.
        odd: The cells, by the column's name.
        ways: Options that take a column, and settle it.
        label: Name of the column that cannot be left out.
        options: What also settles it.
    """
    cells = dict.fromkeys(cell for each in odd.values() for cell in each)
    few = len(cells) <= _NAMED
    shown = ", ".join(map(repr, islice(cells, _NAMED))) + ("" if few else " …")
    missing = " ".join(f"--missing {cell!r}" for cell in cells) if few else "--others-missing"
    told = f"{_columns(odd)} {what}, but also {shown}"
    ways = [
        way for way in ways if len(odd) <= _NAMED and (way != "--leave-out" or label not in odd)
    ]
    others = (" ".join(f"{way} {name!r}" for name in odd) for way in ways)
    return Question(told, (*options, missing, *others))


def without(columns: Block, names: Sequence[str], answers: Answers) -> Block:
    """Return the cells with those emptied that stand for a missing value, and limits as said."""
    limits = answers.limits
    if limits == "value":
        columns = [[bare_limit(cell) for cell in cells] for cells in columns]
    elif limits == "missing":
        columns = [
            ["" if bare_limit(cell) != cell else cell for cell in cells] for cells in columns
        ]
    if not answers.missing:
        return columns
    return [
        ["" if cell.strip() in none else cell for cell in cells]
        for none, cells in zip(map(answers.none_in, names), columns, strict=True)
    ]


def read(path: Path, answers: Answers, sink: Sink) -> Form:
    """Read a file into a sink.

    Raises:
        OpenQuestions: some of it can be read in more than one way, and nobody said which is right.
        TableProblem: it is no table.
        OSError: it cannot be read.
    """
    form = checked_form(path, answers, sink)
    if form.questions:
        raise OpenQuestions(path.name, form.questions)
    return form


def checked_form(path: Path, answers: Answers, sink: Sink | None = None) -> Form:
    """Return a form that holds for all rows; unless it has questions, `sink` has received them.

    Raises:
        TableProblem: it is no table.
        OSError: it cannot be read.
    """
    sink = sink or _Discard()
    with suppress(TableProblem):  # the first rows alone are no reason to reject the file
        form = find_form(path, answers)
        if form.questions or _feed(form, answers, sink):
            return form
    form = find_form(path, answers, thorough=True)
    if form.questions or _feed(form, answers, sink):
        return form
    raise TableProblem(f"{path.name} changed while it was read")


def _feed(form: Form, answers: Answers, sink: Sink) -> bool:
    """Pass all rows to a sink, as often as it requests; return whether the form held."""
    while True:
        with suppress(ReadAgain):
            fresh = deepcopy(form)  # columns accumulate their statistics
            sink.begin(fresh)
            if not _pour(fresh, answers, sink):
                return False
            sink.end()
            return True


def _blocks(form: Form, answers: Answers) -> Iterator[Sequence[Cells]]:
    """Yield all rows; cells that are plain numbers may already be read as such."""
    if answers.limits or answers.missing:
        blocks = form.source.blocks(form.layout)
        return (without(block, form.layout.names, answers) for block in blocks)
    bare = [at for at, column in enumerate(form.columns) if column.is_bare]
    quick, rows = quick_cutter(form.source.path, form.layout, bare, form.decimal)
    return form.source.blocks(form.layout, quick, rows)


def _pour(form: Form, answers: Answers, sink: Sink) -> bool:
    """Read all rows; tell whether the form held to the end."""
    readers = [_reader_for(form, column, sink.wants(column)) for column in form.columns]
    # Readers of numbers, dates and times reject a cell of another type; these need their own check.
    counts = {
        at: Counter[str]()
        for at, column in enumerate(form.columns)
        if form.sampled and column.kind in ("words", "yes/no", "empty")
        if column.name not in answers.leave_out
    }
    most = max(1, min(_ROWS, _NUMBERS // len(readers)))
    columns, rows = [array("d") for _ in readers], 0
    for block in _blocks(form, answers):
        if not _count_cells(counts, block):
            return False
        for column, read_cells, cells in zip(columns, readers, block, strict=True):
            if read_cells is None:
                continue
            found = cells if isinstance(cells, array) else read_cells(cells)
            if found is None:
                return False
            column.extend(found if isinstance(found, array) else packed("d", found))
        rows = max(map(len, columns))
        if rows >= most:  # always as many, as sums depend on what is summed at a time
            rest = [each[most:] for each in columns]
            for each in columns:
                del each[most:]
            sink.take(columns)
            columns, rows = rest, rows - most
    if not _types_hold(form, answers, counts):
        return False
    if rows:
        sink.take(columns)
    return True


def _count_cells(counts: Mapping[int, Counter[str]], block: Sequence[Cells]) -> bool:
    """Count the cells of some columns; return False if one has too many distinct ones."""
    for at, counter in counts.items():
        counter.update(cast("Sequence[str]", block[at]))  # only numeric columns come as arrays
    return all(len(counter) <= _MAX_COUNTED for counter in counts.values())


def _reader_for(form: Form, column: Column, wanted: Wanted) -> CellReader | None:
    if wanted == "keys":
        return key_reader(column, form.decimal)
    return reader(column, form.decimal, form.dates) if wanted else None


def _types_hold(form: Form, answers: Answers, counts: Mapping[int, Counter[str]]) -> bool:
    """Check that all cells of some columns give the types of `form`, and raise no question."""
    types = _new_types(form.layout, answers)
    for at, counter in counts.items():
        types.see_counts(at, counter)
        as_words = form.layout.names[at] in answers.words
        if types.kind(at, form.decimal, as_words=as_words) != form.columns[at].kind:
            return False
        has_limit = answers.limits is None and types.limit(at, form.decimal)
        if not as_words and (has_limit or types.odd_cells(at, form.decimal)[1]):
            return False
    return True
