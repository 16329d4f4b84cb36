"""The state of a fit, the kind of round that trains gradient-boosted trees (specs/fits.md).

The trees are in a checkpoint file. These records are separate from the round's, so that a sum does
not republish the round's state.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core.external_state import TaskInfo
from roost.wire.ids import DERIVED_SEPARATOR

FIT: Final[Kind["FitRun"]] = Kind("fit")
"""By round id. A failed round keeps it, so that a resumed experiment can continue."""
SUM_REPORTS: Final[Kind["SumReports"]] = Kind("fit_sum")
"""By round id. It is volatile, because the reports are retained messages."""
TOTAL: Final = ""
"""The sender of a secure sum's total."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The stored trees of a fit, and the facts about them that the core needs.

    Attributes:
        spool: The spool file of the checkpoint.
        metadata: The spool file with the base model's metadata, which the new version inherits.
        answer_bytes: The size of each device's answer to the next query, or 0 if the fit is done.
    """

    spool: str
    metadata: str
    answer_bytes: int


@dataclass(frozen=True, slots=True)
class LingeringTasks:
    """The tasks of one sum, which also run the following sums.

    Attributes:
        sum_id: The id of the sum that launched them.
        since: When they were launched, in epoch seconds.
    """

    sum_id: str
    since: float


@dataclass(frozen=True, slots=True)
class FitRun:
    """The progress of a fit.

    Attributes:
        devices: The devices, all of which every sum needs.
        waits_since: When the last sum completed or the round opened, in epoch seconds.
        checkpoint: The latest checkpoint, or None until the base model has been read.
        sum_id: The id of the current attempt to sum the checkpoint's query, or empty.
        attempts: The number of attempts in the whole fit, which numbers their ids.
        attempted_at: When the current attempt began.
        answers: The spool file of the current attempt's total, or of each device's histograms.
        retry_at: When the failed current attempt is replaced, or None if it has not failed.
        retries: The number of failed attempts since the last completed sum.
        strikes: The number of those that failed while all devices were online.
        last_error: Why the last of them failed.
        is_full: Whether the current query is complete, rather than relying on devices' caches.
        cache_misses: The number of consecutive sums whose short query failed.
        restarts: The number of times that the fit began again.
        upload_bytes: The size of one device's answers in all completed sums.
        has_summed: Whether all devices have submitted to some sum, which may then be unmasked.
        lingering: The tasks that stay for further sums, or None if the current sum's tasks end.
        lost_follow_ups: The number of recent follow-ups that gave no total in time.
        failure: Why the fit has failed, or None.
    """

    devices: tuple[str, ...]
    waits_since: float
    checkpoint: Checkpoint | None = None
    sum_id: str = ""
    attempts: int = 0
    attempted_at: float = 0.0
    answers: Mapping[str, str] = field(default_factory=dict)
    retry_at: float | None = None
    retries: int = 0
    strikes: int = 0
    last_error: str | None = None
    is_full: bool = False
    cache_misses: int = 0
    restarts: int = 0
    upload_bytes: int = 0
    has_summed: bool = False
    lingering: LingeringTasks | None = None
    lost_follow_ups: int = 0
    failure: str | None = None

    @property
    def spools(self) -> tuple[str, ...]:
        """The spool files that the fit needs."""
        files = (self.checkpoint.spool, self.checkpoint.metadata) if self.checkpoint else ()
        return *files, *self.answers.values()

    @property
    def launch_id(self) -> str:
        """The id of the sum that launched the current attempt's tasks."""
        return self.lingering.sum_id if self.lingering else self.sum_id

    @property
    def is_follow_up(self) -> bool:
        """Whether the tasks of an earlier sum run the current attempt."""
        return self.launch_id != self.sum_id

    @property
    def is_answered(self) -> bool:
        """Whether the current attempt's total, or every device's answer, has arrived."""
        return TOTAL in self.answers or len(self.answers) == len(self.devices)

    @property
    def is_done(self) -> bool:
        """Whether the checkpoint holds the final trees."""
        return self.checkpoint is not None and not self.checkpoint.answer_bytes


@dataclass(frozen=True, slots=True)
class SumReports:
    """Other services' reports about a fit's current attempt.

    Attributes:
        sha256: The digest of its request, or empty if that has not been sent by this process.
        tasks: The state of each device's task.
    """

    sha256: str = ""
    tasks: Mapping[str, TaskInfo] = field(default_factory=dict)


def round_id_of_sum(sum_id: str) -> str:
    """Return the id of the round that launched a fit's sum."""
    return sum_id.rpartition(DERIVED_SEPARATOR)[0] or sum_id
