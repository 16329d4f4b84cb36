"""The check that secure aggregation can succeed with as few updates as a request accepts."""

from roost.client.errors import UsageError
from roost.protocol.round.messages import ExperimentStart, UpdateType
from roost.protocol.round.quorum import TrainingRequest
from roost.protocol.task.sum_graph import find_early_close_error


def check_sum_quorum(preview: TrainingRequest, *, is_at_least_explicit: bool) -> None:
    """Reject a dropout tolerance that no mask graph supports (SUM-083).

    Args:
        preview: The request, listing the devices that match it now.
        is_at_least_explicit: Whether the user chose `at_least`. Its default promises no tolerance.

    Raises:
        UsageError: If a round with that few updates could lose some of them.
    """
    if preview.update_type is not UpdateType.SUM or preview.at_least is None:
        return
    size = len(preview.participants)
    if isinstance(preview, ExperimentStart) and (sample := preview.participants_per_round):
        size = min(size, sample) if preview.among is None else sample
    problem = find_early_close_error(size, preview.k_of_n, "-k (`k_of_n`)")
    if problem is None and is_at_least_explicit:
        problem = find_early_close_error(size, preview.at_least, "--at-least (`at_least`)")
    if problem:
        raise UsageError(problem)
