"""The analyses of `roost stats`, each a thin wrapper around the client's statistics API."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from roost.cli.device_options import on_option
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, combine_options, parse_key_values, with_broker_options
from roost.cli.project_options import approval_timeout_option
from roost.client.errors import UsageError
from roost.client.model_references import split_model_reference

if TYPE_CHECKING:
    from roost.stats.api import Stats
    from roost.stats.results import Result

ANALYSES: Final[list[click.Command]] = []
"""The commands, in the order in which they are defined."""
_LIST_ITEM: Final = re.compile(r"""\s*(?:"([^"]*)"\s*|'([^']*)'\s*|([^,]*))(?:,|$)""")
_SECTIONS: Final = {
    "Cohort": "--dataset --where --by --on --per-device",
    "Public categories and bounds": "--levels --bounds --sample",
    "Disclosure control": "--min-count --epsilon --max-rows --approval-timeout",
}
_SHARED: Final = combine_options(
    click.option(
        "--dataset", "data", required=True, metavar="NAME", help="Name of the imported table."
    ),
    click.option(
        "--where",
        multiple=True,
        metavar="CONDITION",
        help="Use only the rows that match, as in 'age >= 18 and sex == f'. Can be repeated.",
    ),
    click.option("--by", metavar="COLUMN", help="Analyse each category of this column."),
    on_option(
        "devices",
        "A,B,…",
        show_default="all online devices with the table",
        help="Devices to include, comma-separated.",
    ),
    click.option(
        "--per-device", is_flag=True, help="Report each device separately, if its owner agrees."
    ),
    click.option(
        "--levels",
        multiple=True,
        metavar="COLUMN=A,B",
        help="Categories of a column, the reference first. Quote any that contain a comma. "
        "Can be repeated.",
    ),
    click.option(
        "--bounds",
        multiple=True,
        metavar="COLUMN=LOW:HIGH",
        help="Range of a numeric column, for histograms and --epsilon. Can be repeated.",
    ),
    click.option(
        "--sample",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        help="Public table from which to take the other levels and bounds.",
    ),
    click.option(
        "--min-count",
        type=click.IntRange(min=1),
        default=5,
        metavar="PEOPLE",
        help="Withhold or merge pooled counts below this. Less than 5 needs the owners' consent.",
    ),
    approval_timeout_option(),
    click.option(
        "--epsilon",
        type=float,
        help="Add differential privacy noise, and charge owners' budgets. Only for describe, "
        "histogram and crosstab.",
    ),
    click.option(
        "--max-rows",
        type=int,
        default=1,
        metavar="N",
        help="With --epsilon, the number of rows of each person to use.",
    ),
    click.option(
        "--plot",
        type=click.Path(dir_okay=False, path_type=Path),
        help="Draw the result in an SVG, PNG or PDF file.",
    ),
)
_CONFIDENCE: Final = click.option(
    "--confidence", type=float, default=0.95, help="Confidence level of the intervals."
)
_VARIANCE: Final = combine_options(
    click.option(
        "--weights", metavar="COLUMN", help="Column of positive weights, or arithmetic: '1 / p'."
    ),
    click.option(
        "--standard-errors",
        type=click.Choice(["model", "robust", "cluster"]),
        default="model",
        help="Model-based, robust (sandwich), or robust and clustered by person.",
    ),
)


def _parse_ridge(_context: click.Context, _option: click.Parameter, text: str | None) -> Any:
    try:
        return text if text in (None, "auto") else float(text or "")
    except ValueError:
        raise click.BadParameter(f"must be a positive number or auto, got {text!r}") from None


_REGULARIZATION: Final = combine_options(
    click.option(
        "--drop-aliased",
        is_flag=True,
        help="Omit each term that is a linear combination of earlier terms, as R does.",
    ),
    click.option(
        "--ridge",
        metavar="PENALTY|auto",
        callback=_parse_ridge,
        help="Shrink the standardized coefficients with an L2 penalty, which auto estimates. "
        "The fit then has no p-values.",
    ),
)


def _survival_options(*, required: bool) -> Callable[[Callable[..., Result]], Any]:
    return combine_options(
        click.option(
            "--time-column",
            "time",
            required=required,
            metavar="COLUMN",
            help="Column of durations, or arithmetic: 'last_seen - enrolled'.",
        ),
        click.option(
            "--event",
            required=required,
            metavar="COLUMN",
            help="Column that is 1 for an event and 0 if censored, or a condition: "
            "'status == dead'.",
        ),
    )


def _analysis(run: Callable[..., Result]) -> Callable[..., Result]:
    """Register a function as a command that has the shared options and prints its result."""

    @functools.wraps(run)
    def command(call: CommandContext, *, plot: Path | None, **options: Any) -> None:
        from roost.stats.api import Stats  # noqa: PLC0415 - imports NumPy
        from roost.stats.plots import check_plot_file  # noqa: PLC0415 - as above

        if plot is not None:
            check_plot_file(plot)
        options["devices"] = _split(options["devices"] or "")
        levels = parse_key_values("--levels", options["levels"])
        options["levels"] = {name: _split(text) for name, text in levels.items()}
        bounds = parse_key_values("--bounds", options["bounds"])
        options["bounds"] = {name: _parse_bounds(name, text) for name, text in bounds.items()}
        result = run(
            Stats(call.connect), timeout_s=call.timeout_s, progress=call.out.status, **options
        )
        call.out.result(result.to_dict(), str(result))
        if plot is not None:
            result.plot(plot)
            call.out.note(f"wrote {plot}")

    own_options = vars(command).pop("__click_params__", [])
    decorated = _SHARED(with_broker_options(command))
    vars(decorated)["__click_params__"] += own_options
    ANALYSES.append(click.command(None, SectionedCommand, sections=_SECTIONS)(decorated))
    for option in ANALYSES[-1].params:
        if isinstance(option, click.Option) and "--timeout" in option.opts:
            option.default, option.help = 300.0, "Seconds that devices have for each secure sum."
    return run


def _split(text: str) -> list[str]:
    """Split a comma-separated list, whose items may be quoted."""
    return [name for groups in _LIST_ITEM.findall(text) if (name := "".join(groups).strip())]


def _parse_numbers(option: str, texts: Sequence[str]) -> list[float]:
    try:
        return [float(text) for text in texts]
    except ValueError:
        raise UsageError(f"{option} takes numbers, got {', '.join(texts)!r}") from None


def _parse_bounds(name: str, text: str) -> tuple[float, float]:
    if text.count(":") != 1:
        raise UsageError(f"--bounds must be COLUMN=LOW:HIGH, got '{name}={text}'")
    low, high = _parse_numbers("--bounds", text.split(":"))
    return low, high


@_analysis
@click.argument("columns", nargs=-1)
@click.option(
    "--quantiles", default="0.25,0.5,0.75", help="Quantiles to estimate, comma-separated, or ''."
)
def describe(stats: Stats, quantiles: str, **options: Any) -> Result:
    """Summarize columns: counts, means, quantiles and categories.

    Without COLUMNS, describe all that the owners allow.
    """
    return stats.describe(quantiles=_parse_numbers("--quantiles", _split(quantiles)), **options)


@_analysis
@click.argument("columns", nargs=-1)
@click.option(
    "--median",
    "medians",
    multiple=True,
    metavar="A,B,…",
    help="Columns to show as approximate median and quartiles, if the owners allow quantiles. "
    "Can be repeated.",
)
@click.option(
    "-o",
    "--output",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the table to a CSV or Markdown file.",
)
def baseline(stats: Stats, medians: tuple[str, ...], output: Path | None, **options: Any) -> Result:
    """Build a baseline table (Table 1) of COLUMNS.

    With --by, it has a column per group, and standardized mean differences.
    """
    from roost.stats.table_files import check_table_file  # noqa: PLC0415 - not for other commands

    if output is not None:
        check_table_file(output)
    result = stats.baseline(medians=[name for text in medians for name in _split(text)], **options)
    if output is not None:
        result.save(output)
    return result


@_analysis
@click.argument("column")
@click.option(
    "--bins",
    metavar="N|EDGES",
    show_default="about 20",
    help="Number of bins, or their edges, comma-separated.",
)
def histogram(stats: Stats, bins: str | None, **options: Any) -> Result:
    """Count the rows in each bin or category of COLUMN."""
    if bins is None or bins.isdecimal():
        return stats.histogram(bins=None if bins is None else int(bins), **options)
    return stats.histogram(bins=_parse_numbers("--bins", _split(bins)), **options)


@_analysis
@click.argument("rows")
@click.argument("columns")
def crosstab(stats: Stats, **options: Any) -> Result:
    """Cross-tabulate two columns, with a chi-square test."""
    return stats.crosstab(**options)


@_analysis
@click.argument("columns", nargs=-1)
@_CONFIDENCE
def corr(stats: Stats, **options: Any) -> Result:
    """Compute Pearson correlations between numeric columns."""
    return stats.corr(**options)


@_analysis
@click.argument("formula")
@click.option(
    "--family",
    type=click.Choice(["gaussian", "binomial", "poisson"]),
    default="gaussian",
    help="Linear, logistic or Poisson regression.",
)
@click.option(
    "--adjust-for-site",
    is_flag=True,
    help="Give each device its own intercept (site fixed effects), which stays on the device.",
)
@click.option(
    "--publish",
    metavar="NAME",
    help="Publish the fit as a new model, for `roost model predict` and `roost stats roc`.",
)
@_REGULARIZATION
@_VARIANCE
@_CONFIDENCE
def glm(stats: Stats, **options: Any) -> Result:
    """Fit a linear, logistic or Poisson regression.

    FORMULA is written as in R or statsmodels, such as 'died ~ age + smoker'.
    """
    return stats.glm(**options)


@_analysis
@_survival_options(required=True)
@click.option(
    "--step",
    type=float,
    show_default="at most 500 intervals",
    help="Length of the intervals to which times are rounded up.",
)
@click.option(
    "--until",
    type=float,
    show_default="all times; with --min-count 1, 4 standard deviations after the mean",
    help="Time at which all rows are censored.",
)
@_CONFIDENCE
def km(stats: Stats, **options: Any) -> Result:
    """Estimate Kaplan-Meier curves, with a log-rank test."""
    return stats.km(**options)


@_analysis
@click.argument("formula")
@_survival_options(required=False)
@click.option(
    "--step", type=float, show_default="exact times", help="Round times up to multiples of this."
)
@_REGULARIZATION
@_VARIANCE
@click.option("--test-hazards", is_flag=True, help="Test the proportional hazards assumption.")
@click.option(
    "--holdout",
    type=float,
    metavar="FRACTION",
    help="Fraction of each device's people to leave out of the fit, for measuring its concordance.",
)
@click.option(
    "--publish",
    metavar="NAME",
    help="Publish the fit as a new model of relative risks, for `roost model predict`.",
)
@_CONFIDENCE
def cox(stats: Stats, **options: Any) -> Result:
    """Fit a Cox model, stratified by device.

    FORMULA is written as in R, such as 'Surv(days, died) ~ age + strata(sex)'. With
    --time-column and --event, it lists only the covariates.
    """
    return stats.cox(**options)


@_analysis
@click.option(
    "--model",
    metavar="NAME[@VERSION]",
    show_default="the table's name",
    help="Model to evaluate. VERSION is a number, latest, best or production.",
)
@click.option(
    "--positive", metavar="CLASS", show_default="the model's", help="Class that is positive."
)
@click.option(
    "--threshold",
    type=float,
    show_default="the model's, or 0.5",
    help="Score that counts as positive.",
)
@click.option("--bins", type=int, default=1000, help="Number of bins for the scores.")
@click.option("--all-rows", is_flag=True, help="Use all rows, not only the held-out ones.")
@click.option("--holdout", type=float, help="The training's holdout fraction, if it was changed.")
def roc(stats: Stats, **options: Any) -> Result:
    """Evaluate a classifier: AUC, calibration and confusion matrix."""
    name, version = split_model_reference(options["model"] or "")
    if version is not None:
        options |= {"model": name, "version": version}
    return stats.roc(**options)
