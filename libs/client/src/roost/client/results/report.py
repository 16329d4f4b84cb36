"""An experiment's report: one HTML file without scripts or external resources."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from html import escape
from typing import Final

from roost.client.formatting.chart import Point, draw
from roost.client.formatting.text_table import escape_control_characters, format_number
from roost.client.privacy_protection import PrivacyProtection
from roost.client.results.baselines import PooledComparison, describe_pooled
from roost.client.results.record import ExperimentRecord
from roost.client.results.summary import describe_effects
from roost.client.results.verdict import may_recommend
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.majority_baseline import BASELINE, MEAN_PROBABILITY, POSITIVE_SHARE
from roost.protocol.round.model_types.tree_progress import (
    convert_loss,
    describe_fit_error,
    describe_rate_result,
    name_fit_error,
)
from roost.protocol.round.objective import Split, sign_of
from roost.protocol.round.privacy import format_epsilon
from roost.protocol.round.result_table import MAX_LISTED_DEVICES

_MAX_DEVICE_CURVES: Final = 7
_MODEL_PREFIX: Final = "fl/models/"
_MAX_PLOTTED: Final = 1e100
_NOT_PLOTTED: Final = (BASELINE, MEAN_PROBABILITY, POSITIVE_SHARE)
_SPLITS: Final = {Split.TRAINING: "training", Split.HELD_OUT: "held-out", Split.TEST: "test"}
_HEAD: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<style>
body { font: 16px/1.5 system-ui, sans-serif; color: #1b1f24; background: white;
  max-width: 52rem; margin: 2rem auto; padding: 0 1rem; overflow-wrap: break-word }
h2 { margin-top: 2.2rem; border-bottom: 1px solid #ddd }
figure { margin: 1rem 0; overflow-x: auto; break-inside: avoid }
table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { text-align: left; vertical-align: top; padding: .3rem 1.2rem .3rem 0;
  border-bottom: 1px solid #eee; max-width: 34rem }
small { color: #57606a }
</style>"""


def render_report(record: ExperimentRecord, title: str | None = None) -> str:
    """Return an experiment's report as a self-contained HTML document."""
    title = _text(title or f"Experiment {record.state.experiment_id}")
    parts = [_HEAD, f"<title>{title}</title><h1>{title}</h1>", *_outcome(record)]
    for heading, section in {
        "Did federation help?": _comparison,
        **({"Boosted trees": _fit, "Feature importance": _importance} if record.state.fit else {}),
        "Learning curves": _curves,
        "Participants": _participants,
        "Privacy": _privacy,
        "Notices": _notices,
        "Code": _code,
        "Settings": _settings,
    }.items():
        content = "\n".join(filter(None, section(record))) or _paragraph("None recorded.")
        parts.append(f"<section><h2>{heading}</h2>\n{content}</section>")
    return "\n".join([*parts, "</html>\n"])


def _outcome(record: ExperimentRecord) -> Iterator[str]:
    state, result = record.state, record.state.result
    progress = f"{state.state.capitalize()}, {state.rounds_completed} of {state.rounds} rounds"
    yield _paragraph(": ".join(filter(None, (progress, state.message))))
    if state.promotion is not None:
        yield _paragraph(f"{state.promotion.text.removeprefix(_MODEL_PREFIX)}.")
    best = result.best if result else None
    if result and result.objective and best and may_recommend(state, best.topic, None):
        direction = "higher" if sign_of(result.objective) > 0 else "lower"
        yield _paragraph(
            f"The best version is {best.topic.rpartition('/')[2]}, from round {best.round}: "
            f"{record.metric} {format_number(best.value)} ({direction} is better) on "
            f"{best.metrics.get(NUM_SAMPLES, 0):,} {_SPLITS[best.population.split]} samples."
        )
    for note in filter(None, (result.note if result else None, record.gap)):
        yield _paragraph(f"Note: {note}.")


def _comparison(record: ExperimentRecord) -> Iterator[str]:
    yield from map(_paragraph, describe_pooled(record))
    if comparison := PooledComparison.of(record):
        yield _table(comparison.rows())
        together = {name: sorted(curve.items()) for name, curve in comparison.curves.items()}
        yield _chart(f"held-out {comparison.metric}", together)
    yield from map(_paragraph, describe_effects(record))
    if not any(site.alone for site in record.sites):
        return
    yield _table(record.site_rows())
    yield (
        "<p><small>Each device trained alone from the same initial model, for as many rounds as it "
        "contributed to this version. Both models were scored on that device's held-out samples. "
        "“Best alone” is its best score after any round. A difference is unclear if sampling "
        "error could explain it. Another seed may give other scores.</small></p>"
    )
    curves: dict[str, dict[str, list[Point]]] = defaultdict(lambda: {"federated": [], "alone": []})
    for score in record.scores:
        if score.device and score.split is Split.HELD_OUT and record.metric in score.metrics:
            kind = "alone" if score.version is None else "federated"
            curves[score.device][kind].append((score.round, score.metrics[record.metric]))
    for site in record.sites:
        if site.alone:
            yield _chart(f"{site.device}: {record.metric}", curves[site.device])


def _fit(record: ExperimentRecord) -> Iterator[str]:
    if fit := record.state.fit:
        ending = ", and stopped early" if fit.stopped_early else ""
        yield _paragraph(
            f"The latest fit grew {fit.trees:,} of at most {fit.max_trees:,} trees per output"
            f"{ending}. The model keeps {fit.best_trees:,}. The fit used {fit.training_rows:,} "
            f"training rows, {fit.held_out_rows:,} held-out rows and {fit.sums:,} sums."
        )
        if fit.label_scale is not None and fit.training_loss is not None:
            yield _paragraph(
                f"Error in the label's units: {describe_fit_error(fit)}. The loss is the mean "
                "squared error of the standardized label."
            )
        for line in describe_rate_result(fit):
            yield _paragraph(f"{line[0].upper()}{line[1:]}.")
        if len(losses := fit.held_out_losses or ()) > 1:
            title = f"held-out {name_fit_error(fit)}"
            errors = (convert_loss(fit, loss) for loss in losses)
            yield _chart(title, {"held-out": [*enumerate(errors)]}, "trees")


def _importance(record: ExperimentRecord) -> Iterator[str]:
    if record.importance:
        version = (record.state.model_topic or "").removeprefix(_MODEL_PREFIX)
        yield _paragraph(
            f"Each column's share of the total gain (loss reduction) of the splits in {version}. "
            "Gain favours columns with many distinct values, and does not show causes."
        )
        yield _table(
            {"column": column, "share of gain": f"{share:.1%}"}
            for column, share in record.importance.items()
        )


def _curves(record: ExperimentRecord) -> Iterator[str]:
    means: dict[str, dict[str, list[Point]]] = defaultdict(lambda: defaultdict(list))
    by_device: dict[str, list[Point]] = defaultdict(list)
    for score in record.scores:
        for metric, value in score.metrics.items():
            if score.device is None:
                means[metric][_SPLITS[score.split]].append((score.round, value))
            elif (metric, score.split) == (record.metric, Split.HELD_OUT) and not record.sites:
                by_device[score.device].append((score.round, value))
    pooled = {name for score in record.scores for name in score.pooled or ()}
    for metric in sorted(means, key=lambda name: (name != record.metric, name)):
        if metric not in _NOT_PLOTTED:
            combined = "pooled over all samples" if metric in pooled else "mean over devices"
            yield _chart(f"{metric}, {combined}", dict(sorted(means[metric].items())))
    if 1 < len(by_device) <= _MAX_DEVICE_CURVES:
        yield _chart(f"{record.metric} by device", by_device)


def _participants(record: ExperimentRecord) -> Iterator[str]:
    scores = [score for score in record.scores if score.device and score.version is not None]
    rounds = Counter(score.device for score in scores if score.split is Split.TRAINING)
    samples = {(score.device, score.split): score.samples for score in scores}
    splits = [split for split in Split if any(n for (_, s), n in samples.items() if s is split)]
    listed = {score.round for score in scores if score.split is Split.TRAINING}
    invited = (record.state.order or {}).get("participants") or ()
    if (unlisted := record.state.rounds_completed - len(listed)) > 0:
        reason = record.gap or f"each had more than {MAX_LISTED_DEVICES} devices"
        yield _paragraph(f"The contributors to {unlisted} of the rounds are not listed: {reason}.")
    yield _table(
        {
            "device": device,
            "rounds contributed": rounds[device] or (None if unlisted > 0 else 0),
            **{f"{_SPLITS[split]} samples": samples.get((device, split)) for split in splits},
        }
        for device in sorted({*invited, *(str(score.device) for score in scores)})
    )


def _privacy(record: ExperimentRecord) -> Iterator[str]:
    state = record.state
    if state.order is not None:
        size, sent = (
            PrivacyProtection.of(state.order).sum_of,
            "histograms" if state.fit else "updates",
        )
        yield _paragraph(
            f"Secure aggregation: {sent} were revealed only as sums of at least {size} devices."
            if size
            else f"No secure aggregation: the server received each device's {sent} and metrics."
        )
    if state.fit:
        yield _paragraph("Histograms can reveal single rows, even when they are summed.")
    yield _paragraph(
        f"Differential privacy: epsilon {format_epsilon(state.privacy.epsilon)} at delta "
        f"{state.privacy.delta:g} was spent. The participants' metrics include noise."
        if state.privacy
        else "No differential privacy guarantee was recorded for this model."
    )


def _notices(record: ExperimentRecord) -> Iterator[str]:
    yield _table(
        {
            "level": notice.level,
            "notice": notice.text,
            "devices": ", ".join(notice.devices) + (" and others" if notice.more_devices else ""),
        }
        for notice in record.state.notices or ()
    )
    yield _table(
        {"failed device": failure.device, "round": failure.round_id, "cause": failure.cause}
        for failure in record.state.device_failures or ()
    )


def _code(record: ExperimentRecord) -> Iterator[str]:
    if image := (record.state.order or {}).get("task_wasm_image"):
        yield _paragraph(f"Program: {image}")
    yield from (_paragraph(f"Digest: {code.describe()}") for code in record.code)


def _settings(record: ExperimentRecord) -> Iterator[str]:
    yield _table(
        {
            "setting": name,
            "value": value if isinstance(value, str) else json.dumps(value, ensure_ascii=False),
        }
        for name, value in (record.state.order or {}).items()
        if name not in ("participants", "task_wasm_image")
    )


def _chart(title: str, curves: Mapping[str, Sequence[Point]], across: str = "round") -> str:
    """Draw curves, or list their values if there is no line to draw."""
    values = [abs(value) for points in curves.values() for _, value in points]
    is_in_range = not any(values) or 1 / _MAX_PLOTTED < max(values) < _MAX_PLOTTED
    if is_in_range and any(len(dict(points)) > 1 for points in curves.values()):
        lines = {name: [points] for name, points in curves.items() if points}
        svg = draw(escape_control_characters(title), lines, are_shares=False, across=across)
        return f"<figure>{svg}</figure>"
    last = [
        f"{name} {format_number(points[-1][1])} in round {points[-1][0]}"
        for name, points in curves.items()
        if points
    ]
    return _paragraph(f"{title}: {', '.join(last)}") if last else ""


def _table(rows: Iterable[Mapping[str, object]]) -> str:
    if not (listed := list(rows)):
        return ""
    head = "".join(f"<th>{_text(name.replace('_', ' ').capitalize())}</th>" for name in listed[0])
    body = ("".join(f"<td>{_text(value)}</td>" for value in row.values()) for row in listed)
    lines = "\n".join(f"<tr>{cells}</tr>" for cells in (head, *body))
    return f"<figure><table>\n{lines}\n</table></figure>"


def _paragraph(text: str) -> str:
    return f"<p>{_text(text)}</p>"


def _text(value: object) -> str:
    if value is None:
        return "&ndash;"
    text = format_number(value) if isinstance(value, float) else str(value)
    return escape(escape_control_characters(text))
