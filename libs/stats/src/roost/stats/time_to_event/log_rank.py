"""The log-rank test on exact times, with each device as a stratum (STAT-071)."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from roost.client_wasm.stats_vectors import MAX_NUMBERS, REAL_DIGITS
from roost.stats import inference
from roost.stats.errors import AnalysisRefusedError
from roost.stats.results import Row
from roost.stats.study import Block, Study
from roost.stats.totals import Section, decode_reals
from roost.wire.notes import Note

_TOLERANCE: Final = 1e-10


@dataclass(frozen=True)
class LogRankTest:
    """A test's row, and each group's observed minus expected events."""

    row: Row
    excess: dict[str, float]


def stratified_tests(
    study: Study, time: str, event: Mapping[str, Any], until: float | None
) -> list[LogRankTest] | None:
    """Test the groups of `by`. Return None, with a note, if the devices cannot."""
    groups = len(study.group_names)
    if study.populated_groups <= 1:
        return []
    width = REAL_DIGITS * (groups + groups * (groups + 1) // 2)
    query: dict[str, Any] = {"op": "logrank", "time": time, "event": event, "curves": study.by_axis}
    query |= {} if until is None else {"until": until}
    obstacle = "there are too many groups or distinct times"
    try:
        if width * study.block_count // groups < MAX_NUMBERS // 2:
            total = study.sum(query, [Section(1, width)], grouped=False)
            if not total.has_overflow:
                if tests := [test for block in total.blocks if (test := _test(study, block))]:
                    return tests
                obstacle = "no device has events while two of the groups are at risk"
    except AnalysisRefusedError:
        obstacle = "an owner's policy refused it"
    study.note(f"The log-rank test is not stratified by device, because {obstacle}.")
    return None


def _test(study: Study, block: Block) -> LogRankTest | None:
    names, values = study.group_names, decode_reals(block.sections[0][0].values or ())
    excess, covariance = np.array(values[: len(names)]), np.zeros((len(names), len(names)))
    covariance[np.triu_indices(len(names))] = values[len(names) :]
    covariance += np.triu(covariance, 1).T
    if not (freedom := int(np.linalg.matrix_rank(covariance, rtol=_TOLERANCE))):
        return None
    if freedom < study.populated_groups - 1 and not study.options.per_device:
        study.note(
            Note.warning(
                "the log-rank test compares only groups that share a device, so it has "
                f"{freedom} instead of {study.populated_groups - 1} degrees of freedom."
            )
        )
    statistic = float(excess @ np.linalg.pinv(covariance, rcond=_TOLERANCE) @ excess)
    test = {"statistic": statistic, "df": freedom, "p": inference.chi2_p(statistic, freedom)}
    row = {**block.labels, "test": "log-rank", **test, "strata": "device", "times": []}
    return LogRankTest(row, dict(zip(names, excess.tolist(), strict=True)))
