"""The check that secure aggregation can succeed with as few updates as a request accepts."""

from collections.abc import Callable

from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.protocol.round.messages import ExperimentStart, UpdateType
from roost.protocol.round.planning.quorum import TrainingRequest
from roost.protocol.task.secure_sum.sum_graph import find_early_close_error


def check_sum_quorum(
    preview: TrainingRequest, warn: Callable[[str], None] | None, *, is_at_least_explicit: bool
) -> None:
    """Reject a quorum that no mask graph supports, and warn of such a minimum (SUM-083).

    Args:
        preview: The request, listing the devices that match it now.
        warn: Receives the warning. A low minimum is no error: rounds usually get more updates.
        is_at_least_explicit: Whether the user chose `at_least`. Its default promises no tolerance.

    Raises:
        UsageError: If every round would close with so few updates that it could lose some.
    """
    if preview.update_type is not UpdateType.SUM or preview.at_least is None:
        return
    size = len(preview.participants)
    if isinstance(preview, ExperimentStart) and (sample := preview.participants_per_round):
        size = min(size, sample) if preview.among is None else sample
    if problem := find_early_close_error(size, preview.k_of_n, "-k (`k_of_n`)"):
        raise UsageError(problem)
    problem = find_early_close_error(size, preview.at_least, "--at-least (`at_least`)")
    if problem and is_at_least_explicit and warn is not None:
        NoticeReporter.of(warn).warn(problem)
