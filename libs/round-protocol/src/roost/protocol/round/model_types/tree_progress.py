"""Descriptions of a fit's progress and result, for the command and the dashboard."""

import math

from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.messages import ExperimentState
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.quantities import format_count

_MIN_INTEGER, _MAX_INTEGER = 1e3, 1e12


def running_fit(state: ExperimentState) -> FitStatus | None:
    """Return the fit that an experiment is running now; None while it waits or evaluates."""
    is_training = (state.current_round or "").rpartition(DERIVED_SEPARATOR)[2].isdecimal()
    return state.fit if is_training and not (state.state.final or state.waits) else None


def convert_loss(fit: FitStatus, loss: float) -> float:
    """Return a regression's loss as the RMSE in the label's units, and any other unchanged."""
    return loss if fit.label_scale is None else math.sqrt(loss) * fit.label_scale


def describe_fit_error(fit: FitStatus) -> str:
    """Describe a fit's error, as in `held-out loss 0.412` or `held-out RMSE 26,514`."""
    rows = "training" if fit.held_out_loss is None else "held-out"
    return f"{rows} {name_fit_error(fit)} {_format_error(convert_loss(fit, _latest_loss(fit)))}"


def name_fit_error(fit: FitStatus) -> str:
    """Return the name of the values of `convert_loss`."""
    if fit.variance_power is not None:
        return "Poisson deviance" if fit.variance_power == 1 else "Tweedie deviance"
    return "loss" if fit.label_scale is None else "RMSE"


def describe_rate_result(fit: FitStatus) -> list[str]:
    """Compare a Poisson or Tweedie fit with a constant rate; empty for any other fit."""
    if fit.constant_loss is None:
        return []
    constant, loss = _format_error(fit.constant_loss), _latest_loss(fit)
    verdict = f"no better than a constant rate ({constant})"
    if loss < fit.constant_loss:
        verdict = f"{1 - loss / fit.constant_loss:.2%} below that of a constant rate ({constant})"
    return [f"{describe_fit_error(fit)}, {verdict}"]


def _latest_loss(fit: FitStatus) -> float:
    return (fit.training_loss if fit.held_out_loss is None else fit.held_out_loss) or 0.0


def _format_error(value: float) -> str:
    return f"{value:,.0f}" if _MIN_INTEGER <= value < _MAX_INTEGER else f"{value:.4g}"


def describe_fit_progress(fit: FitStatus) -> str:
    """Describe a running fit, as in `12 of up to 150 trees, held-out loss 0.412`."""
    if fit.training_loss is None:
        return "choosing the bins"
    loss = describe_fit_error(fit)
    return f"{fit.trees:,} of up to {format_count(fit.max_trees, 'tree')}, {loss}"


def describe_fit_result(fit: FitStatus) -> str:
    """Describe a finished fit's size, and why it stopped."""
    kept = format_count(fit.best_trees, "tree")
    if fit.stopped_early and fit.best_trees < fit.trees:
        extra = format_count(fit.trees - fit.best_trees, "more tree")
        return f"{kept}; stopped early, because {extra} did not lower the held-out loss"
    if fit.trees < fit.max_trees:
        return f"{kept}; no further split lowers the training loss"
    if fit.best_trees < fit.trees:
        return f"{kept} of the limit of {fit.max_trees:,}, where the held-out loss was lowest"
    return f"{kept}, which is the limit; the hyperparameter `trees` raises it"
