"""Harrell's concordance of a Cox model, within devices and on held-out people (STAT-085)."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from roost.client.errors import RoostError
from roost.client_wasm.stats_vectors import REAL_DIGITS
from roost.stats.options import MAX_HOLDOUT, check_range
from roost.stats.regressions import fitting
from roost.stats.regressions.fitting import GroupFit
from roost.stats.results import Row
from roost.stats.study import Block, Study
from roost.stats.totals import decode_reals, single_cell
from roost.wire.notes import Note

_HOLDOUT_RANGE: Final = (0.05, MAX_HOLDOUT)
_PAIRS: Final = ("concordant", "discordant", "tied")
_SECTIONS: Final = (single_cell(2), single_cell(3 + len(_PAIRS) * REAL_DIGITS))
_MIN_DEVICES: Final = 2
_FEW_EVENTS: Final = 100


def holdout_keys(holdout: float | None) -> dict[str, float]:
    """Return the keys that exclude the held-out people from a fit's queries; empty for None.

    Raises:
        UsageError: If the share is out of range.
    """
    if holdout is None:
        return {}
    check_range("holdout", holdout, *_HOLDOUT_RANGE)
    return {"holdout": holdout}


def measure_concordance(
    study: Study, fitted: Sequence[GroupFit], query: Mapping[str, Any], undefined: str
) -> list[Row]:
    """Count the held-out pairs in one more sum, and return a row for each fitted group.

    Args:
        study: The study, which receives the notes.
        fitted: The groups whose fits have converged.
        query: The query of the fit, with its holdout.
        undefined: The error message if rows have a value outside the model's domain.
    """
    keys = {key: value for key, value in query.items() if key != "weights"}
    keys |= {"op": "concordance", "coefficients": fitting.estimates_by_block(study, fitted)}
    total = study.sum(keys, _SECTIONS)
    if total.has_undefined:
        raise RoostError(f"cannot validate the model on the held-out rows: {undefined}")
    study.note(
        f"Each device held out {100 * query['holdout']:g}% of its people from the fit. The "
        f"concordance compares {'unweighted ' * ('weights' in query)}pairs of held-out rows within "
        "one stratum; 0.5 is chance."
    )
    indexes = {group.block.index for group in fitted}
    return [
        _summarize(study, block, query["holdout"])
        for block in total.blocks
        if block.index in indexes
    ]


def _summarize(study: Study, block: Block, holdout: float) -> Row:
    (used,), (compared,) = block.sections
    row: Row = {**block.labels, "n": used.rows, "events": None, "concordance": None}
    row |= {**dict.fromkeys(_PAIRS), "withheld": True}
    _, events, devices, *digits = compared.values or (0, 0, 0)
    expected = 1 if study.options.per_device else len(study.policies.devices)
    if devices < min(expected, _MIN_DEVICES):
        cause = (
            "only one device has held-out pairs"
            if devices
            else f"fewer than {study.options.min_count} held-out people had an event with a pair"
        )
        fix = "; raise --holdout" * (holdout < MAX_HOLDOUT)
        study.note(Note.warning(f"{block.prefix}no concordance, because {cause}{fix}."))
        return row
    pairs = dict(zip(_PAIRS, map(round, decode_reals(digits)), strict=True))
    concordance = (pairs["concordant"] + pairs["tied"] / 2) / sum(pairs.values())
    if devices < expected:
        study.note(f"{block.prefix}Only {devices} of {expected} devices have held-out pairs.")
    if events < _FEW_EVENTS:
        study.note(f"{block.prefix}The concordance rests on {events} events, so it is imprecise.")
    return row | {"events": events, "concordance": concordance, **pairs, "withheld": False}
