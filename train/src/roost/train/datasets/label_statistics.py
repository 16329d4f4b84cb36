"""Label statistics from which the server computes a classifier's majority-class baseline."""

from typing import Any

import numpy as np
from roost.train.errors import UsageError

_MAX_CLASSES = 32
"""A secure sum has room for about 50 metrics."""


def class_shares(labels: Any, *, classes: int) -> dict[str, float]:
    """Return metrics that show the majority-class baseline beside a script's accuracy.

    Merge them into the result of the function passed to ``evaluate``:
    ``{"accuracy": accuracy, **fl.class_shares(y_test, classes=10)}``.

    Args:
        labels: The class of each evaluated sample, from 0 to ``classes - 1``.
        classes: The number of classes; the same on all devices.

    Raises:
        UsageError: If a label is not such a class.
    """
    values = np.asarray(labels.tolist() if hasattr(labels, "tolist") else labels).reshape(-1)
    if not np.isin(values, np.arange(classes)).all():
        raise UsageError(f"class_shares needs integer labels from 0 to {classes - 1}: encode them")
    shares = (np.bincount(values.astype(int), minlength=classes) / max(1, len(values))).tolist()
    if classes == 2:  # noqa: PLR2004 - binary classification
        return {"positive_label_share": shares[1]}
    if classes > _MAX_CLASSES:
        return {"baseline_accuracy": max(shares)}
    return {f"class_share_{label}": share for label, share in enumerate(shares)}
