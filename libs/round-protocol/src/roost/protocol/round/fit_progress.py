"""The published progress of a fit, the kind of round that trains gradient-boosted trees."""

from pydantic import Field
from roost.wire.message import Count, MessagePart


class FitStatus(MessagePart):
    """The progress of a fit or, once it has finished, its summary."""

    sums: Count = Field(default=0, description="number of completed sums of histograms")
    trees: Count = Field(default=0, description="number of trees grown so far, per output")
    max_trees: Count = Field(default=0, description="limit on the number of trees per output")
    best_trees: Count = Field(
        default=0, description="number of trees per output that the model keeps"
    )
    training_rows: Count = 0
    held_out_rows: Count = 0
    skipped_rows: Count = Field(
        default=0, description="rows whose class the model lacks, or without a positive exposure"
    )
    training_loss: float | None = Field(
        default=None,
        description="log loss, mean deviance, or mean squared error of the standardized label, of "
        "the trees so far or kept",
    )
    held_out_loss: float | None = Field(default=None, description="the same on held-out rows")
    stopped_early: bool = Field(
        default=False, description="whether it ended because the held-out loss stopped improving"
    )
    is_single_class: bool = Field(
        default=False, description="whether all training rows have the same class"
    )
    held_out_losses: tuple[float, ...] | None = Field(
        default=None, description="held-out loss after 0, 1, 2 … trees, once it has finished"
    )
    label_scale: float | None = Field(
        default=None, description="for a regression, the factor from a loss's root to the RMSE"
    )
    variance_power: float | None = Field(
        default=None, description="1 for a Poisson loss, or the power of a Tweedie loss"
    )
    constant_loss: float | None = Field(
        default=None,
        description="for those losses, the deviance of a constant rate on the held-out rows, or "
        "without any on the training rows",
    )
