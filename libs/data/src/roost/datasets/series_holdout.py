"""Choosing the held-out rows of a time series (rule DATASET-033)."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby

from roost.datasets.errors import DatasetError
from roost.datasets.series_rows import Series


def split_rows(
    series: Series, segments: Sequence[range], length: int, holdout: float
) -> tuple[list[range], list[range]]:
    """Return the training rows and the held-out rows, for windows of `length` rows.

    Raises:
        DatasetError: If either side would have no window.
    """
    usable = [segment for segment in segments if len(segment) >= length]
    if not usable:
        longest = max(map(len, segments), default=0)
        problem = f"a window needs {length} consecutive rows, but the longest run has {longest}"
        raise DatasetError("; ".join([problem, *map(str, series.notes)]))
    if not holdout:
        return [range(len(series))], []
    tail = min(len(series) - round(holdout * len(series)), usable[-1].stop - length)
    if usable[0].start + length > tail:
        problem = (
            f"the series is too short for a training window and a held-out window of {length} rows "
            "each; add rows, or use --holdout 0"
        )
        raise DatasetError("; ".join([problem, *map(str, series.notes)]))
    classes = _find_class_runs(series.labels, usable, length)
    ends = [rows for runs in classes for rows in _end_of_class(runs, length, holdout)]
    if not ends or all(
        runs[0].start + length <= tail <= runs[-1].stop - length for runs in classes
    ):
        series.notes.append(f"the rows from {series.format_time(tail)} on are held out")
        return [range(tail)], [range(tail, len(series))]
    series.notes.append("the last rows of each class are held out")
    ends.sort(key=lambda rows: rows.start)
    edges = [0, *(edge for rows in ends for edge in (rows.start, rows.stop)), len(series)]
    return list(map(range, edges[::2], edges[1::2])), ends


def _find_class_runs(
    labels: Sequence[str | None], segments: Sequence[range], length: int
) -> list[list[range]]:
    """Return, for each class, its runs of consecutive rows that hold a window."""
    runs = defaultdict(list)
    for segment in segments:
        start = segment.start
        for label, rows in groupby(labels[segment.start : segment.stop]):
            end = start + sum(1 for _ in rows)
            if label is not None and end - start >= length:
                runs[label].append(range(start, end))
            start = end
    return list(runs.values())


def _end_of_class(runs: Sequence[range], length: int, holdout: float) -> Iterator[range]:
    """Yield a class's last rows, leaving at least its first window for training."""
    wanted = max(length, int(holdout * sum(map(len, runs))))
    for run in reversed([runs[0][length:], *runs[1:]]):
        if min(wanted, len(run)) < length:
            return
        yield run[-wanted:]
        wanted -= len(run)
