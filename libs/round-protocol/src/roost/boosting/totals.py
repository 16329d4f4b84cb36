"""The header of a total: the pooled row counts and losses that precede the histograms."""

from dataclasses import dataclass
from typing import Final

from roost.boosting.binning import Integers

HEADER_LENGTH: Final = 20
MAX_LENGTH: Final = 4_000_000
"""The maximum number of values in a total."""
MAX_ROWS: Final = 8_000_000
"""The maximum number of pooled rows, for which the sum of a loss's digit still fits in int32."""
_DIGITS: Final = 6
_DIGIT_BITS: Final = 8


@dataclass(frozen=True, slots=True)
class Header:
    """The start of a total.

    Attributes:
        fingerprint: The sum of the tables' fingerprints.
        locator: The value that identifies a single changed table (STAT-021).
        training_rows: The rows that the histograms cover.
        held_out_rows: The rows that serve only for early stopping.
        skipped_rows: The rows whose class the model lacks, or whose exposure is not positive.
        training_loss: The sum of the training rows' losses, times the loss unit.
        held_out_loss: The same for the held-out rows.
        negative_labels: While counting, the rows whose label a Poisson or Tweedie loss rules out.
    """

    fingerprint: int = 0
    locator: int = 0
    training_rows: int = 0
    held_out_rows: int = 0
    skipped_rows: int = 0
    training_loss: int = 0
    held_out_loss: int = 0
    negative_labels: int = 0

    @property
    def snapshot(self) -> tuple[int, ...]:
        """The values that stay the same while no table changes."""
        return self.fingerprint, self.locator, self.training_rows, self.held_out_rows


def read_header(total: Integers) -> Header:
    """Return the header at the start of a total."""
    values = total[:HEADER_LENGTH].tolist()
    training_loss, held_out_loss = (
        sum(values[start + digit] << _DIGIT_BITS * digit for digit in range(_DIGITS))
        for start in (5, 5 + _DIGITS)
    )
    fields = [*values[:5], training_loss, held_out_loss, values[5 + 2 * _DIGITS]]
    return Header(*fields)
