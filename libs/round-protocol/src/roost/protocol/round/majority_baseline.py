"""The majority-class baseline of a classifier, from the label shares that participants report.

Shares are averaged first and the largest is taken afterwards, because participants may have
different majority classes.
"""

import re
from collections.abc import Mapping
from typing import Final

BASELINE: Final = "baseline_accuracy"
"""The accuracy of always predicting the most common class."""
POSITIVE_SHARE: Final = "positive_label_share"
"""With two classes, the share of samples that belong to the second."""
MEAN_PROBABILITY: Final = "mean_probability"
"""With two classes, the mean predicted probability of the second."""
_TOLERANCE: Final = 0.05
"""The share of the baseline's errors by which an accuracy may differ and still count as equal."""
_CLASS_SHARE: Final = re.compile(r"class_share_\d+")


def is_at_baseline(metrics: Mapping[str, float]) -> bool:
    """Return whether an accuracy is about that of always predicting the most common class."""
    if "accuracy" not in metrics or BASELINE not in metrics:
        return False
    return abs(metrics["accuracy"] - metrics[BASELINE]) <= _TOLERANCE * (1 - metrics[BASELINE])


def tie_breaker(metrics: Mapping[str, float]) -> float:
    """Return a value that ranks versions whose accuracy is the baseline: the negative loss.

    It is 0 for other versions, whose ties it does not break.
    """
    return -metrics.get("loss", 0.0) if is_at_baseline(metrics) else 0.0


def with_baseline(metrics: Mapping[str, float]) -> dict[str, float]:
    """Return the metrics with the baseline added, in place of any ``class_share_N``."""
    result = {name: value for name, value in metrics.items() if not _CLASS_SHARE.fullmatch(name)}
    shares = [value for name, value in metrics.items() if name not in result]
    if POSITIVE_SHARE in metrics:
        shares += [metrics[POSITIVE_SHARE], 1 - metrics[POSITIVE_SHARE]]
    return {**result, BASELINE: max(shares)} if shares else result
