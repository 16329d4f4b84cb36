"""The `describe` analysis: counts, means, standard deviations, quantiles and categories."""

import math
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any, Final

from roost.client.errors import UsageError
from roost.stats.bins import estimate_pooled_quantile
from roost.stats.columns import NUMBER, WORDS, Column
from roost.stats.dominance import find_dominated
from roost.stats.errors import AnalysisRefusedError
from roost.stats.frequencies import category_rows, noisy_row_count
from roost.stats.grids import Grid, count_rows, note_withheld
from roost.stats.moments import MOMENTS_SECTION, Moments, block_moments, sum_moments
from roost.stats.noise import Noise, calibrate, public_bounds
from roost.stats.quantiles import NumericSummary, estimate_quantiles
from roost.stats.results import Result, Row
from roost.stats.study import Study
from roost.stats.totals import Section
from roost.wire.notes import format_sentence

QUARTILES: Final = (0.25, 0.5, 0.75)
_MAX_QUANTILES: Final = 20


def describe(
    study: Study,
    names: Sequence[str],
    quantiles: Sequence[float],
    pooled_names: Collection[str] = (),
) -> Result:
    """Describe the named columns or, if there are none, all that no device refuses.

    The table `overall` has the quantiles of `pooled_names` across the groups.
    """
    if len(quantiles) > _MAX_QUANTILES or not all(0 < value < 1 for value in quantiles):
        raise UsageError(
            f"quantiles must be up to {_MAX_QUANTILES} numbers between 0 and 1, exclusive, got "
            f"{list(quantiles)}"
        )
    study.open(names, everything=not names)
    columns = _usable_columns(study, names)
    try:
        return _describe_columns(study, columns, quantiles, pooled_names)
    except AnalysisRefusedError:
        if names or study.is_noisy or _is_refused(study, []):
            raise
        refused = _find_refused(study, columns)
        if len(refused) in (0, len(columns)):
            raise
    for column in refused:
        study.forget(column.name)
        study.note(
            f"{column.name!r} is omitted: a device refused it, because too few of its people have "
            "a value or one of the categories."
        )
    remaining = [column for column in columns if column not in refused]
    return _describe_columns(study, remaining, quantiles, pooled_names)


def _find_refused(study: Study, columns: Sequence[Column]) -> list[Column]:
    """Find the columns that a device refuses by bisection, because a refusal names none."""
    if not _is_refused(study, columns):
        return []
    if not (half := len(columns) // 2):
        return [*columns]
    return [*_find_refused(study, columns[:half]), *_find_refused(study, columns[half:])]


def _is_refused(study: Study, columns: Sequence[Column]) -> bool:
    """Return whether a device refuses the columns or, without any, the selection itself."""
    grids = [Grid.of_categories(column) for column in columns if column.is_categorical]
    keys = _optional_keys(columns)
    try:
        _summarize(study, [column for column in columns if not column.is_categorical], keys)
        count_rows(study, grids if columns else [Grid.of_categories()], **keys)
    except AnalysisRefusedError:
        return True
    return False


def _optional_keys(columns: Sequence[Column]) -> dict[str, Any]:
    optional = [column.name for column in columns if column.absent]
    return {"optional": optional} if optional else {}


def _describe_columns(
    study: Study,
    columns: Sequence[Column],
    quantiles: Sequence[float],
    pooled_names: Collection[str],
) -> Result:
    categorical = [column for column in columns if column.is_categorical]
    numeric = [column for column in columns if not column.is_categorical]
    title = f"Description of {study.options.data}"
    if study.is_noisy:
        return _describe_with_noise(study, title, numeric, categorical)

    keys = _optional_keys(columns)
    summaries = _summarize(study, numeric, keys)
    dominated = find_dominated(study, {s.column.name: s.published for s in summaries}, keys)
    for summary in summaries:
        summary.dominated = {index for name, index in dominated if name == summary.column.name}
        pooled = Moments.combine(list(summary.published.values()))
        mean = pooled.mean if pooled.rows else 0
        study.known_moments[summary.column.name] = (pooled.rows, mean, pooled.spread)
    if summaries and quantiles and (refusing := study.policies.refusing_quantiles()):
        study.note(
            f"Quantiles are omitted: they need fine bins, which the policy of {refusing} does not "
            "allow. An owner can add `quantiles` to the analyses of `roost stats allow`."
        )
        quantiles = ()
    quantiles = sorted(set(quantiles))
    if summaries and quantiles:
        estimate_quantiles(study, summaries, quantiles, keys)
        study.note(
            "Quantiles are estimated from binned counts; `error` bounds their distance from the "
            "exact ones. Minima and maxima are not released, because each is one person's value."
        )
    if any(column.kind == "date" for column in numeric):
        study.note("For dates, `std` and `error` are in days.")
    counts = count_rows(study, [Grid.of_categories(column) for column in categorical], **keys)
    tables = {
        "numeric": [row for summary in summaries for row in _rows(study, summary, quantiles)],
        "categories": [
            row
            for column, groups in zip(categorical, counts, strict=True)
            for row in category_rows(study, column, groups)
        ],
    }
    if pooled_names:
        tables["overall"] = [
            _overall_row(study, s, quantiles) for s in summaries if s.column.name in pooled_names
        ]
    blocks = [b for b, _ in summaries[0].groups] if summaries else [c.block for c in counts[0]]
    sizes = [{**block.labels, "rows": block.rows} for block in blocks]
    return study.result(title, tables, (block.rows for block in blocks), groups=sizes)


def _usable_columns(study: Study, names: Sequence[str]) -> list[Column]:
    usable, options = [], study.options
    available = [*options.bounds, *options.levels] if study.is_noisy else study.columns
    for name in dict.fromkeys(names or (n for n in available if n != options.by)):
        column = study.columns[name]
        if column.conflict:
            study.note(f"{name!r} is omitted: {column.conflict}.")
        elif column.is_categorical and not column.levels and not names:
            study.note(f"{name!r} is omitted: all its categories are too rare to name.")
        else:
            usable.append(column if name in options.bounds else _binary_as_categorical(column))
            if column.absent:
                devices = len(study.policies.devices)
                study.note(
                    f"{name!r} is absent on {column.absent} of {devices} devices, whose rows "
                    f"count as missing{study.spelling_hint(name)}."
                )
    if not usable:
        caveats = " ".join(map(format_sentence, study.notes))
        fix = "give --bounds, --levels or --sample" if study.is_noisy else caveats
        raise UsageError(f"there is no column to describe{': ' if fix else ''}{fix}")
    return usable


def _binary_as_categorical(column: Column) -> Column:
    """Treat a column of 0 and 1 as categories, because its mean would reveal a small count."""
    if column.kind == NUMBER and column.levels and {*column.levels} <= {"0", "1"}:
        return replace(column, kind=WORDS, levels=("0", "1"))
    return column


def _summarize(
    study: Study, columns: Sequence[Column], keys: dict[str, Any]
) -> list[NumericSummary]:
    summaries = []
    for batch in study.batches((column, [MOMENTS_SECTION]) for column in columns):
        blocks = sum_moments(study, [{"column": column.name} for column in batch], **keys).blocks
        decoded = [(block, block_moments(block)) for block in blocks]
        summaries += [
            NumericSummary(column, [(block, moments[index]) for block, moments in decoded])
            for index, column in enumerate(batch)
        ]
    return summaries


def _overall_row(study: Study, summary: NumericSummary, quantiles: Sequence[float]) -> Row:
    row: Row = {"column": summary.column.name}
    if summary.binned and all(
        moments is not None and (not moments.rows or block.index in summary.quantiles)
        for block, moments in summary.groups
    ):
        least = study.options.min_count
        estimates = {q: estimate_pooled_quantile(*summary.binned, q, least) for q in quantiles}
        error = max(estimate.error for estimate in estimates.values())
        bounds = [bound for estimate, _ in summary.estimates() for bound in estimate]
        # An error beyond the groups' bounds comes from the moments, which it would reveal.
        if not summary.dominated or error <= max(bounds) - min(bounds):
            row |= {f"{100 * q:g}%": estimate.value for q, estimate in estimates.items()}
            row["error"] = error
    return row


def _rows(study: Study, summary: NumericSummary, quantiles: Sequence[float]) -> list[Row]:
    rows, column = [], summary.column
    for block, moments in summary.groups:
        row: Row = {"column": column.name, **block.labels, "kind": column.kind, "unit": column.unit}
        if moments is None:
            note_withheld(study)
            row |= dict.fromkeys(("count", "missing", "mean", "std"))
        else:
            row |= {"count": moments.rows, "missing": block.rows - moments.rows}
            row |= {"mean": moments.mean, "std": moments.std}
        if block.index in summary.dominated:
            row |= dict.fromkeys(("mean", "std"))
        estimates = summary.quantiles.get(block.index)
        for index, probability in enumerate(quantiles):
            row[f"{100 * probability:g}%"] = estimates[index].value if estimates else None
        if quantiles:
            row["error"] = max(estimate.error for estimate in estimates) if estimates else None
        rows.append({**row, "withheld": row["mean"] is None})
    return rows


def _describe_with_noise(
    study: Study, title: str, numeric: Sequence[Column], categorical: Sequence[Column]
) -> Result:
    bounds = {column.name: public_bounds(study, column.name) for column in numeric}
    grids = [Grid.of_categories(column) for column in categorical] or [Grid.of_categories()]
    noise = calibrate(study, 2 * len(numeric) + len(grids))
    counts = count_rows(study, grids, privacy=noise.privacy)
    means: list[Row] = []
    for batch in study.batches((name, [Section(1, 2)]) for name in bounds):
        terms = [{"column": n, "low": bounds[n][0], "high": bounds[n][1]} for n in batch]
        query = {"op": "moments", "terms": terms, "privacy": noise.privacy}
        blocks = study.sum(query, [Section(1, 2)] * len(batch)).blocks
        for index, name in enumerate(batch):
            for block in blocks:
                count, total = block.sections[index][0].values or (0, 0)
                mean = _noisy_mean(count, total, bounds[name], noise)
                means.append({"column": name, **block.labels, "count": round(count), **mean})
    if numeric:
        study.note(
            "Values are clipped to their bounds; `noise` is the approximate standard deviation of "
            "a mean's noise. Standard deviations and quantiles are not available with noise."
        )
    categories = [
        row
        for column, groups in zip(categorical, counts, strict=False)
        for row in category_rows(study, column, groups)
    ]
    tables = {"numeric": means, "categories": categories}
    return study.result(title, tables, [], noisy_rows=noisy_row_count(counts[0]), **noise.details)


def _noisy_mean(count: float, total: float, bounds: tuple[float, float], noise: Noise) -> Row:
    """Estimate a mean from noisy sums (STAT-051); give none if the count may be pure noise."""
    if count < 3 * noise.std:
        return {"mean": None, "noise": None}
    middle, half = (bounds[0] + bounds[1]) / 2, (bounds[1] - bounds[0]) / 2
    ratio = min(1.0, max(-1.0, total / count))
    return {"mean": middle + half * ratio, "noise": half * noise.std * math.hypot(1, ratio) / count}
