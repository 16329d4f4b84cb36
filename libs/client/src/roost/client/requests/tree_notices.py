"""The notices that say what the server sees of a fit, before it starts."""

from typing import Final

from roost.client.requests.partial_request import PartialRequest
from roost.protocol.round.model_types.survey import may_survey
from roost.protocol.round.notices import Notice
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES

_MASKED: Final = (
    "boosted trees: the server sees only totals over all devices, namely histograms of each "
    "column for each tree node, losses and scores. They have no noise, and a cell that holds one "
    "row reveals that row's label"
)
_SURVEY: Final = (
    "Apart from these, each device may be asked for its common classes and categories before a "
    "later or scheduled fit"
)
_UNMASKED: Final = (
    "with fewer than three devices there is no secure sum. The server receives each "
    "device's own histograms, losses and scores, which can reveal the values and labels of single "
    "rows. Each device may also be asked for its common classes and categories before a later or "
    "scheduled fit"
)


def histogram_notice(request: PartialRequest) -> Notice:
    """Describe what a fit reveals. For an incomplete request, describe the worst case."""
    size = request.sum_of
    is_small = size is not None and size < MIN_SUM_DEVICES
    if is_small or request.unmasked_histograms:
        return Notice.warning(_UNMASKED)
    return Notice.info(f"{_MASKED}. {_SURVEY}" if may_survey(request.fields) else _MASKED)
