"""Plots of results. matplotlib is imported on first use, and needs no display."""

import importlib
import itertools
import math
import re
import textwrap
import warnings
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from roost.client.errors import UsageError
from roost.stats.errors import require_packages
from roost.stats.labels import with_unit
from roost.stats.survival_boxes import (
    Rectangle,
    bound_boxes,
    last_bound_shown,
    last_time_shown,
    survival_boxes,
)
from roost.stats.text import (
    Fields,
    format_cohort,
    format_number_as,
    format_selection,
    group_label,
    printable,
    split_groups,
    square_correlations,
)

_FORMATS: Final = (".svg", ".png", ".pdf")
_MAX_PANELS: Final = 24
_MAX_ANNOTATED: Final = 400
_MAX_LABEL: Final = 80
_PANEL_INCHES: Final = (4.2, 3.2)
_MAX_ESTIMATE_LENGTH: Final = 10
_FLAT: Final = 0.005
_DARK: Final = 0.6
_NARROW_RATIO: Final = 8
_WIDE_RATIO: Final = 1000
_CAPTION_POINTS: Final = 8
_CAPTION_CHARACTERS_PER_INCH: Final = 15
_CAPTION_LINE_INCHES: Final = 0.14
_SIDES: Final = {"low": "below", "high": "above"}
_SENTENCE_BREAK: Final = re.compile(r"(?<=\.) (?=[A-Z`])")
_TABLE_ONLY: Final = re.compile(r"(?!Warning).*`(?:width|error)`")
"""Matches a sentence that explains a column of the text report, which figures do not have."""
_HATCHES: Final = ("///", "\\\\\\", "||", "--")


def check_plot_file(file: Path | None) -> None:
    """Raise `UsageError` if a plot cannot be drawn, or could not be saved as `file`."""
    require_packages("a plot", "matplotlib")
    if file is not None and file.suffix.lower() not in _FORMATS:
        raise UsageError(f"a plot's file must end in {', '.join(_FORMATS)}, got {file}")
    if file is not None and not file.parent.is_dir():
        raise UsageError(f"cannot write {file}: the folder {file.parent} does not exist")


def draw(result: Fields) -> Any:
    """Draw `Result.to_dict()`, and return the figure."""
    figure = importlib.import_module("matplotlib.figure").Figure((7, 5), layout="constrained")
    _PLOTS[result["analysis"]](figure, result)
    by = f", by {_title(result, result['cohort']['by'])}" if result["cohort"]["by"] else ""
    title, details = result["title"], result["details"]
    if "time_title" in details:
        title = f"Kaplan-Meier estimate of {_title(result, details['event'])}"
    elif result["analysis"] == "histogram" and title.endswith(name := details.get("column", "")):
        title = title.removesuffix(name) + _title(result, name)
    figure.suptitle(_literal(title + by))
    _add_caption(figure, result)
    return figure


def _title(result: Fields, name: str) -> str:
    """Return the dictionary's title for a column, or for a term such as `arm[T.drug]`."""
    titles: Mapping[str, str] = result["details"].get("titles", {})
    term = re.fullmatch(r"([^\[]+)\[(?:T\.)?([^\]]+)\]", name)
    return f"{titles[term[1]]}: {term[2]}" if term and term[1] in titles else titles.get(name, name)


def _figure_note(note: str) -> str:
    return " ".join(itertools.filterfalse(_TABLE_ONLY.match, _SENTENCE_BREAK.split(note)))


def _add_caption(figure: Any, result: Fields) -> None:
    """Print the cohort and every caveat of the text report below the plot."""
    width = int(figure.get_figwidth() * _CAPTION_CHARACTERS_PER_INCH)
    wrapper = textwrap.TextWrapper(width, subsequent_indent="  ", break_on_hyphens=False)
    paragraphs = [
        format_cohort(result),
        *format_selection(result),
        *map(_figure_note, result["notes"]),
    ]
    lines = [line for text in paragraphs for line in wrapper.wrap(printable(text))]
    figure.set_figheight(figure.get_figheight() + _CAPTION_LINE_INCHES * len(lines))
    caption = "\n".join(lines).replace("$", r"\$")
    figure.supxlabel(caption, x=0.02, ha="left", fontsize=_CAPTION_POINTS, color="0.25")
    if any(note.startswith("Warning") for note in result["notes"]):
        figure.suptitle(f"{figure.get_suptitle()}\nSee the warning below", color="firebrick")


def save(figure: Any, file: Path) -> None:
    """Write a figure in the format of the file's suffix. In SVG, text stays text."""
    settings = importlib.import_module("matplotlib").rc_context({"svg.fonttype": "none"})
    try:
        with settings, warnings.catch_warnings():
            warnings.filterwarnings("ignore", "Glyph .* missing from")
            figure.savefig(file, dpi=150)
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}") from error


def _literal(text: str) -> str:
    """Keep matplotlib from reading text as a formula, and shorten it to fit."""
    short = text if len(text) <= _MAX_LABEL else f"{text[: _MAX_LABEL - 1]}…"
    return printable(short).replace("$", r"\$")


def _panels(figure: Any, titles: Sequence[str]) -> list[Any]:
    """Return a titled panel for each of the first titles."""
    count = min(len(titles), _MAX_PANELS)
    across = math.ceil(math.sqrt(count))
    down = math.ceil(count / across)
    if count > 1:
        figure.set_size_inches(across * _PANEL_INCHES[0], down * _PANEL_INCHES[1] + 0.8)
    if count < len(titles):
        figure.supylabel(f"The first {count} of {len(titles)} panels", fontsize="small")
    return [
        figure.add_subplot(down, across, index, title=_literal(title))
        for index, title in enumerate(titles[:count], 1)
    ]


def _legend(axes: Any, handles: Mapping[str, Any]) -> None:
    if any(handles):  # The leading space keeps names that start with an underscore.
        axes.legend(
            [*handles.values()], [f" {_literal(label)}" for label in handles], fontsize="small"
        )


def _swatch(**style: Any) -> Any:
    return importlib.import_module("matplotlib.patches").Patch(**style)


def _unknown_style(color: str = "gray", index: int = 0) -> dict[str, Any]:
    """Return the style of a region in which the data's shape is unknown."""
    hatch = _HATCHES[index % len(_HATCHES)]
    return {"facecolor": "none", "edgecolor": color, "hatch": hatch, "linewidth": 0, "alpha": 0.7}


def _values(rows: Sequence[Fields], key: str) -> list[float]:
    return [math.nan if row.get(key) is None else row[key] for row in rows]


def _name_rows(axes: Any, labels: Sequence[str]) -> None:
    axes.set_yticks(range(len(labels)), [_literal(label) for label in labels])
    axes.set_ylim(len(labels) - 0.5, -0.5)


def _label_dates(axes: Any, kind: str | None) -> None:
    """Label the x axis with dates or times of day, if the column holds those."""
    if kind in ("date", "time"):
        axes.locator_params(axis="x", nbins=3, integer=kind == "date")
        axes.xaxis.set_major_formatter(lambda value, _position: format_number_as(kind, value))


def _label_ratios(axes: Any) -> None:
    """Label a logarithmic x axis with plain numbers."""
    ticker, (low, high) = importlib.import_module("matplotlib.ticker"), axes.get_xlim()
    if high < _NARROW_RATIO * low:
        axes.xaxis.set_major_locator(ticker.MaxNLocator(7, steps=[1, 2, 5, 10]))
    elif high < _WIDE_RATIO * low:
        axes.xaxis.set_major_locator(ticker.LogLocator(subs=(1, 2, 5)))
    axes.xaxis.set_major_formatter("{x:g}")
    axes.xaxis.set_minor_locator(ticker.NullLocator())


def _category_bars(axes: Any, rows: Sequence[Fields]) -> None:
    labels = [
        ", ".join(filter(None, [group, row["level"]])) + (" (withheld)" if row["withheld"] else "")
        for group, part in split_groups(rows).items()
        for row in part
    ]
    axes.barh(range(len(rows)), [row["count"] or 0 for row in rows])
    _name_rows(axes, labels)
    axes.set_xlabel("rows")


def _describe(figure: Any, result: Fields) -> None:
    by_column: dict[str, list[Fields]] = {}
    for row in (*result["tables"]["numeric"], *result["tables"]["categories"]):
        by_column.setdefault(row["column"], []).append(row)
    titles = [_title(result, name) for name in by_column]
    for axes, rows in zip(_panels(figure, titles), by_column.values(), strict=False):
        if "level" in rows[0]:
            _category_bars(axes, rows)
            continue
        spread = "std" if "std" in rows[0] else "noise"
        axes.errorbar(_values(rows, "mean"), range(len(rows)), xerr=_values(rows, spread), fmt="o")
        _name_rows(axes, [group_label(r) + " (withheld)" * bool(r.get("withheld")) for r in rows])
        axes.set_xlabel(f"mean ± {spread}")
        _label_dates(axes, rows[0].get("kind"))


def _histogram(figure: Any, result: Fields) -> None:
    groups, details = split_groups(result["tables"]["bins"]), result["details"]
    for axes, rows in zip(_panels(figure, [*groups] or [""]), groups.values(), strict=False):
        if "edges" not in details:
            _category_bars(axes, rows)
            continue
        edges = details["edges"]
        step = (edges[-1] - edges[0]) / (len(edges) - 1)
        for row in rows:
            low = edges[0] - step if row["low"] is None else row["low"]
            width = (edges[-1] + step if row["high"] is None else row["high"]) - low
            is_open = row["low"] is None or row["high"] is None
            if row["count"] is None or (row["count"] and (row["merged"] or is_open)):
                _unknown_bin(axes, row, low, width)
            else:
                height = row["count"] * step / width
                axes.bar(low, height, width, align="edge", color="C0", edgecolor="white")
        _label_dates(axes, details["kind"])
        unit = details["unit"]
        axes.set_xlabel(_literal(with_unit(_title(result, details["column"]), unit)))
        axes.set_ylabel(f"rows per {step:g}")


def _unknown_bin(axes: Any, row: Fields, low: float, width: float) -> None:
    """Mark a merged, unbounded or withheld bin with its count, because it has no known height."""
    axes.axvspan(low, low + width, **_unknown_style("silver") | {"linewidth": 1})
    beyond = "".join(f" or {word}" for key, word in _SIDES.items() if row[key] is None)
    text = "withheld" if row["count"] is None else f"{row['count']:,} somewhere here{beyond}"
    position = {"ha": "center", "va": "center", "transform": axes.get_xaxis_transform()}
    axes.text(low + width / 2, 0.5, text, rotation=90, fontsize="small", **position)


def _heat_map(axes: Any, rows: Sequence[Fields], side: str, top: str, key: str) -> None:
    sides, tops = ([*dict.fromkeys(row[name] for row in rows)] for name in (side, top))
    values = _values(rows, key)
    limit = max([1, *(abs(row[key] or 0) for row in rows)])
    colors = {"cmap": "RdBu_r", "vmin": -1} if key == "r" else {"cmap": "Blues", "vmin": 0}
    grid = [values[start : start + len(tops)] for start in range(0, len(values), len(tops))]
    axes.figure.colorbar(axes.imshow(grid, vmax=limit, aspect="auto", **colors))
    axes.set_xticks(range(len(tops)), [*map(_literal, tops)], rotation=45, ha="right")
    _name_rows(axes, sides)
    for index, row in enumerate(rows if len(rows) <= _MAX_ANNOTATED else ()):
        value = row[key]
        text = "*" if row["withheld"] else "" if value is None else f"{round(value, 2):.12g}"
        color = "white" if abs(value or 0) > _DARK * limit else "black"
        axes.text(
            index % len(tops), index // len(tops), text, ha="center", va="center", color=color
        )


def _crosstab(figure: Any, result: Fields) -> None:
    groups = split_groups(result["tables"]["cells"])
    for axes, rows in zip(_panels(figure, [*groups] or [""]), groups.values(), strict=False):
        _heat_map(axes, rows, "row", "column", "count")
        axes.set_xlabel(_literal(_title(result, result["details"]["columns"])))
        axes.set_ylabel(_literal(_title(result, result["details"]["rows"])))


def _corr(figure: Any, result: Fields) -> None:
    groups = split_groups(result["tables"]["pairs"])
    for axes, pairs in zip(_panels(figure, [*groups] or [""]), groups.values(), strict=False):
        _heat_map(axes, square_correlations(pairs, result["details"]["columns"]), "x", "y", "r")


def _format_estimate(*values: float) -> str:
    """Format an estimate and its limits, with enough decimals to tell them apart."""
    width = values[2] - values[1]
    decimals = max(2, 1 - math.floor(math.log10(width))) if 0 < width < math.inf else 2
    texts = [f"{value:.{decimals}f}" for value in values]
    if max(map(len, texts)) > _MAX_ESTIMATE_LENGTH:
        texts = [f"{value:.8g}" if abs(value - 1) < 1 / 2 else f"{value:.3g}" for value in values]
    return texts[0] if math.isnan(values[1]) else "{} ({} to {})".format(*texts)


def _forest(figure: Any, result: Fields) -> None:
    rows = result["tables"]["coefficients"]
    rows = [row for row in rows if row["term"] != "Intercept"] or rows
    ratio = next((key for key in rows[0] if key.endswith("_ratio")), None)
    keys = ("coef", "ci_low", "ci_high") if ratio is None else (ratio, "ratio_low", "ratio_high")
    known, neutral = result["details"].get("references", {}), 0 if ratio is None else 1
    references = {row["term"]: known[row["term"]] for row in rows if row["term"] in known}
    names = (name for row in rows for name in (references.get(row["term"]), row["term"]) if name)
    terms, groups = [*dict.fromkeys(names)], split_groups(rows)
    printed: dict[float, str] = {terms.index(name): "reference" for name in references.values()}
    figure.set_figheight(max(3.0, 1.5 + 0.3 * len(terms) * len(groups)))
    axes, handles = figure.add_subplot(xscale="linear" if ratio is None else "log"), {}
    for index, (label, part) in enumerate(groups.items()):
        shift = 0.8 * ((index + 0.5) / len(groups) - 0.5)
        heights = [terms.index(row["term"]) + shift for row in part]
        estimates, lows, highs = (_values(part, key) for key in keys)
        (handles[label],) = axes.plot(estimates, heights, "s")
        axes.hlines(heights, lows, highs, color=handles[label].get_color())
        printed |= zip(heights, map(_format_estimate, estimates, lows, highs), strict=True)
    axes.axvline(neutral, color="gray", linestyle=":")
    for reference in dict.fromkeys(references.values()):
        axes.plot(neutral, terms.index(reference), "s", color="gray", markerfacecolor="white")
    for height, text in printed.items():
        axes.text(1.02, height, text, transform=axes.get_yaxis_transform(), va="center")
    if ratio is not None:
        _label_ratios(axes)
    name = "coefficient" if ratio is None else ratio.replace("_", " ")
    interval = f"with its {100 * result['details']['confidence']:g}% interval"
    axes.set_xlabel(f"{name}, {'penalized' if 'ridge' in result['details'] else interval}")
    _name_rows(axes, [_title(result, term) for term in terms])
    _legend(axes, handles)


def _km(figure: Any, result: Fields) -> None:
    axes, handles = figure.add_subplot(ylim=(0, 1.02), ylabel="survival"), dict[str, Any]()
    curve, details = result["tables"]["curve"], result["details"]
    has_merged, bounds = False, result["tables"].get("bounds")
    for index, (label, rows) in enumerate(split_groups(bounds or curve).items()):
        color = f"C{index}"
        boxes = list(bound_boxes(rows) if bounds else survival_boxes(rows, details["step"]))
        _fill(axes, [box.band for box in boxes], "band", facecolor=color, alpha=0.13, linewidth=0)
        solid = [box.curve for box in boxes if not box.is_merged]
        # Outlines keep flat boxes visible, but would stripe a row of tall ones.
        outlines = [0 if bounds and top - bottom > _FLAT else 1.2 for *_, bottom, top in solid]
        _fill(axes, solid, "curve", color=color, alpha=0.65, linewidths=outlines)
        merged = [box.curve for box in boxes if box.is_merged]
        _fill(axes, merged, "unknown", **_unknown_style(color, index))
        ends = [] if bounds else [row for row in rows if not row["open"]]
        lows = [row["survival"] - row["error"] for row in ends]
        style = {"color": color, "linewidth": 3, "capstyle": "round", "gid": "ends"}
        axes.vlines(_values(ends, "time"), lows, _values(ends, "survival"), **style)
        handles |= {label: _swatch(color=color)} if label else {}
        has_merged |= bool(merged)
    handles["the curve lies within each box"] = _swatch(color="gray", alpha=0.65)
    if has_merged:
        handles["follow-up may have ended" if bounds else "merged interval: course unknown"] = (
            _swatch(**_unknown_style())
        )
    handles[f"{100 * details['confidence']:g}% confidence"] = _swatch(color="gray", alpha=0.13)
    axes.set_xlim(0, last_bound_shown(bounds) if bounds else last_time_shown(curve))
    _print_at_risk(figure, axes, result["tables"]["at_risk"])
    axes.set_xlabel(_literal(details.get("time_title", details["time"])))
    if len(tests := result["tables"]["tests"]) == 1 and tests[0]["p"] is not None:
        basis = f"approximate, from {len(tests[0]['times'])} intervals"
        basis = "stratified by device" if "strata" in tests[0] else basis
        axes.set_title(f"log-rank p = {tests[0]['p']:.2g} ({basis})", fontsize="medium")
    _legend(axes, handles)


def _print_at_risk(figure: Any, axes: Any, at_risk: Sequence[Fields]) -> None:
    """Print a row of numbers at risk for each group below the time axis."""

    def write(text: str, time: float, line: int, shift: int = 0, **style: str) -> None:
        position = {"xycoords": ("data", "axes fraction"), "textcoords": "offset points"}
        axes.annotate(
            text, (time, 0), (shift, -44 - 12 * line), fontsize="small", **position, **style
        )

    groups = split_groups(at_risk)
    figure.set_figheight(figure.get_figheight() + (1 + len(groups)) / 6)
    if len(times := sorted({row["time"] for row in at_risk})) > 1:
        axes.set_xticks(times)
    write("At risk", 0, 0, -20, ha="right", weight="bold")
    for index, (label, rows) in enumerate(groups.items()):
        write(
            _literal(textwrap.shorten(label, 24, placeholder="…")),
            0,
            index + 1,
            -20,
            ha="right",
            color=f"C{index}",
        )
        for row in rows:
            count = "\N{EN DASH}".join(map(str, sorted({row["low"], row["high"]})))
            write(count, row["time"], index + 1, ha="center", color=f"C{index}")


def _fill(axes: Any, rectangles: Sequence[Rectangle], name: str, **style: Any) -> None:
    corners = [[(x0, y0), (x1, y0), (x1, y1), (x0, y1)] for x0, x1, y0, y1 in rectangles]
    collections = importlib.import_module("matplotlib.collections")
    axes.add_collection(collections.PolyCollection(corners, gid=name, **style))


def _roc(figure: Any, result: Fields) -> None:
    curve, calibration = _panels(figure, ["ROC curve", "Calibration"])
    tables, handles = result["tables"], {}
    points, bins = split_groups(tables["curve"]), split_groups(tables["calibration"])
    for index, (label, (summary,)) in enumerate(split_groups(tables["summary"]).items()):
        auc = f"AUC {summary['auc']:.3f} (binning error {summary['auc_error']:.2g})"
        name, rows = ", ".join(filter(None, [label, auc])), points[label]
        (handles[name],) = curve.plot(_values(rows, "fpr"), _values(rows, "tpr"), ".")
        # The order of the scores within a bin is unknown, and so is the path between two points.
        boxes = [(a["fpr"], b["fpr"], a["tpr"], b["tpr"]) for a, b in itertools.pairwise(rows)]
        _fill(curve, boxes, "curve", color=f"C{index}", alpha=0.4)
        calibration.plot(_values(bins[label], "predicted"), _values(bins[label], "observed"), "o-")
    handles["the curve lies within each box"] = _swatch(color="gray", alpha=0.4)
    curve.set(xlabel="false positive rate", ylabel="true positive rate")
    calibration.set(xlabel="predicted probability", ylabel="observed frequency")
    for axes in (curve, calibration):
        axes.plot([0, 1], [0, 1], color="gray", linestyle=":")
    _legend(curve, handles)


_PLOTS: Final[Mapping[str, Callable[[Any, Fields], None]]] = {
    "describe": _describe,
    "baseline": _describe,
    "histogram": _histogram,
    "crosstab": _crosstab,
    "corr": _corr,
    "glm": _forest,
    "cox": _forest,
    "km": _km,
    "roc": _roc,
}
