"""The steps of a fit: each pooled total advances it by one pass of counts or one level of trees."""

from dataclasses import replace
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from roost.boosting import encoding, rates
from roost.boosting.binning import PASSES, Distribution, Integers
from roost.boosting.constraints import read_directions
from roost.boosting.errors import BoostingError, TableChangedError
from roost.boosting.growth import GrowingTree, Level, grow
from roost.boosting.layout import read_layout
from roost.boosting.objective import apply_objective
from roost.boosting.settings import BoostingSettings
from roost.boosting.splits import SplitFinder
from roost.boosting.state import Fit, FitProgress
from roost.boosting.totals import HEADER_LENGTH, MAX_LENGTH, MAX_ROWS, Header, read_header
from roost.boosting.tree import encode_tree

__all__ = ["Fit", "FitProgress", "advance", "start_fit"]

_WIDTH: Final = 6
"""The maximum number of a tree's nodes in one sum. Those with the largest gains grow further."""
_TABLE_CHANGED: Final = "a device's table changed during the fit"


def start_fit(
    fit_id: str, schema_json: str, settings: BoostingSettings, positive_class: str | None = None
) -> Fit:
    """Return a new fit of the model with this schema. See `read_directions` for `positive_class`.

    Raises:
        BoostingError: If boosted trees do not support the schema, or the settings do not fit it.
    """
    read_layout(schema_json)
    schema_json = apply_objective(schema_json, settings, is_trained=False)
    layout = read_layout(schema_json)
    inputs = len(layout.categories)
    return Fit(
        fit_id,
        schema_json,
        layout,
        settings,
        distributions=(Distribution(),) * (inputs + 1),
        gains=(0.0,) * inputs,
        best_gains=(0.0,) * inputs,
        directions=read_directions(schema_json, settings, positive_class),
    )


def advance(fit: Fit, total: NDArray[Any]) -> Fit:
    """Apply the sum of all devices' answers to `fit.query()`.

    Raises:
        TableChangedError: If the total covers other rows than the earlier ones.
        BoostingError: If the total is invalid, or the tables are too large or have no rows.
    """
    if len(total) != fit.total_length:
        raise BoostingError(f"the total has {len(total):,} values, expected {fit.total_length:,}")
    total = total.astype(np.int64)
    header = read_header(total)
    if fit.losses and header.snapshot != fit.header.snapshot:
        raise TableChangedError(_TABLE_CHANGED)
    _check_rows(header, fit.settings)
    fit = replace(fit, sums=fit.sums + 1, header=header)
    if fit.encoding is None:
        return _apply_counts(fit, total[HEADER_LENGTH:])
    if fit.rate_scale is not None and not fit.rate_scale.is_calibrated:
        return _calibrate_rate(fit, total[HEADER_LENGTH:])
    if not fit.depth:
        fit = _record_losses(fit)
    return fit if fit.is_done else _grow_trees(fit, total[HEADER_LENGTH:])


def _check_rows(header: Header, settings: BoostingSettings) -> None:
    if header.negative_labels:
        raise BoostingError(
            f"the label is negative in {header.negative_labels:,} of the devices' rows, but the "
            f"objective {settings.objective} needs 0 or more; correct or remove those rows, and "
            "import the tables again with --replace"
        )
    if header.training_rows <= 0:
        needed = "a label that the model knows"
        if settings.exposure is not None:
            needed = f"a positive exposure in {settings.exposure!r}"
        raise BoostingError(f"no device has a training row in {settings.dataset!r} with {needed}")
    if (rows := header.training_rows + header.held_out_rows) > MAX_ROWS:
        raise BoostingError(
            f"boosted trees support at most {MAX_ROWS:,} rows on all devices together, got "
            f"{rows:,}; use fewer devices or rows, or the MLP"
        )


def _check_counts(fit: Fit, counts: list[Integers]) -> None:
    if any(np.min(cells) < 0 or cells.sum() != fit.header.training_rows for cells in counts):
        raise BoostingError("the devices' counts do not add up; one of them sent invalid values")


def _apply_counts(fit: Fit, values: Integers) -> Fit:
    """Refine each column's distribution, and choose the encoding after the last pass."""
    layout, all_edges = fit.layout, fit.count_edges
    counts = np.split(values, encoding.count_cells(layout, all_edges[:-1]).cumsum())
    _check_counts(fit, counts)
    kinds = *layout.categories, layout.classes or None
    present = *(cells[1:] for cells in counts[:-1]), counts[-1]
    *inputs, label = (
        known.refined(edges, cells) if categories is None else known
        for known, edges, cells, categories in zip(
            fit.distributions, all_edges, present, kinds, strict=True
        )
    )
    if fit.sums < PASSES and None in kinds:
        return replace(fit, distributions=(*inputs, label))
    edges = encoding.choose_edges(layout, inputs, fit.settings.bins)
    if layout.classes:
        chosen = encoding.encoding_for_classes(edges, counts[-1])
        fit = replace(fit, is_single_class=int(np.count_nonzero(counts[-1])) == 1)
    elif layout.variance_power is not None:
        exposure = None if layout.exposure is None else inputs[layout.exposure]
        chosen, scale = rates.encoding_for_rates(edges, label, exposure, layout.variance_power)
        fit = replace(fit, rate_scale=scale)
    else:
        chosen = encoding.encoding_for_numbers(edges, label)
    cells = int(encoding.count_cells(layout, edges).sum())
    if HEADER_LENGTH + 2 * cells * layout.outputs > MAX_LENGTH:
        raise BoostingError(
            f"the histograms would be too large: {cells:,} bins and categories for each of "
            f"{layout.outputs} outputs; leave out columns with many categories, or lower `bins`"
        )
    return _start_trees(replace(fit, distributions=(), encoding=chosen))


def _calibrate_rate(fit: Fit, values: Integers) -> Fit:
    """Correct the initial rate from the first root's sums, and request that root again."""
    assert fit.encoding is not None
    assert fit.rate_scale is not None
    gradient, hessian = values.reshape(-1, 2)[: fit.cell_counts[0]].sum(axis=0).tolist()
    exact = rates.calibrate(fit.encoding, gradient, hessian, fit.layout.variance_power or 1)
    return replace(fit, encoding=exact, rate_scale=replace(fit.rate_scale, is_calibrated=True))


def _start_trees(fit: Fit) -> Fit:
    """Request the next roots' histograms or, after the last trees, only their loss."""
    is_last = fit.tree_count == fit.settings.trees or fit.layout.classes == 1
    tree = GrowingTree(pending=() if is_last else (0,))
    return replace(fit, growing=(tree,) * fit.layout.outputs, depth=0)


def _record_losses(fit: Fit) -> Fit:
    """Record the loss of the finished trees, and end the fit if no further tree is needed."""
    assert fit.encoding is not None
    header, unit = fit.header, fit.encoding.loss_unit
    training = header.training_loss / unit / header.training_rows
    held_out = header.held_out_loss / unit / header.held_out_rows if header.held_out_rows else None
    if fit.rate_scale is None:
        can_overflow = fit.encoding.can_overflow(fit.layout, header.training_rows, training)
    else:  # The units of rates leave room for any model that is not worse than the constant rate.
        can_overflow = bool(fit.losses) and training > 2 * (fit.losses[0][0] + 1 / unit)
    if can_overflow:
        if not fit.losses:
            raise TableChangedError(_TABLE_CHANGED)
        raise BoostingError(
            f"the training loss rose from {fit.losses[0][0]:.3g} to {training:.3g}; lower the "
            "hyperparameter `lr`, or raise `l2`"
        )
    fit = replace(fit, losses=(*fit.losses, (training, held_out)))
    patience, best = fit.settings.patience, fit.losses[fit.best_trees][1]
    if not patience or held_out is None or best is None or held_out < best:
        fit = replace(fit, best_trees=fit.tree_count, best_gains=fit.gains)
    has_stalled = 0 < patience <= fit.tree_count - fit.best_trees
    return replace(fit, is_done=has_stalled or not fit.growing[0].pending)


def _grow_trees(fit: Fit, values: Integers) -> Fit:
    """Add a level to each output's tree, and start the next trees once none can grow."""
    assert fit.encoding is not None
    layout, columns, sizes = fit.layout, fit.columns, fit.cell_counts
    cells = int(sizes.sum())
    is_categorical = np.array([layout.categories[column] is not None for column in columns])
    width = min(_WIDTH, (MAX_LENGTH - HEADER_LENGTH) // (2 * cells * layout.outputs))
    level = Level(
        fit.settings,
        fit.encoding,
        SplitFinder(sizes, is_categorical),
        columns,
        fit.header.training_rows,
        variance=None if layout.classes else fit.losses[-1][0],
        width=width if fit.depth + 1 < fit.max_depth else 0,
        dispersion=fit.rate_scale.dispersion if fit.rate_scale else None,
        directions=fit.directions,
    )
    histograms = values.reshape(-1, cells, 2)
    column_sums = np.add.reduceat(histograms, sizes.cumsum() - sizes, axis=1)
    if (column_sums != column_sums[:, :1]).any() or (histograms[..., 1] < 0).any():
        raise BoostingError("the devices' histograms do not add up; one sent invalid values")
    per_tree = np.split(histograms, np.cumsum([len(tree.pending) for tree in fit.growing])[:-1])
    growing = tuple(grow(tree, own, level) for tree, own in zip(fit.growing, per_tree, strict=True))
    if any(tree.pending for tree in growing):
        return replace(fit, growing=growing, depth=fit.depth + 1)
    gains = list(fit.gains)
    for column, gain in (split for tree in growing for split in tree.gains):
        gains[column] += gain
    trees = *fit.trees, *(encode_tree(tree.nodes) for tree in growing)
    return _start_trees(replace(fit, trees=trees, gains=tuple(gains)))
