"""An experiment's table of results, as the API returns it."""

from pydantic import Field
from roost.client.results.record import ExperimentRecord
from roost.client.results.summary import describe_effects
from roost.client.state.entity_summaries import natural_sort_key
from roost.dashboard.core.response_models import ResponseModel
from roost.protocol.round.objective import Split
from roost.protocol.round.result_table import SiteComparison


class ResultRow(ResponseModel):
    """One metric of one model, on one split."""

    version: int | None = Field(description="null for a device's local model")
    round: int = Field(description="round that produced the model; 0 for the initial version")
    device: str | None = Field(description="null for the mean over devices")
    split: Split
    metric: str
    value: float
    samples: int | None


class ResultTable(ResponseModel):
    """Every metric by version, device and split, and the comparison with training alone."""

    rows: list[ResultRow]
    devices: list[str] = Field(description="all devices that have rows, regardless of filters")
    metric: str | None = Field(description="the metric that ranked the versions, if any")
    sites: tuple[SiteComparison, ...] = Field(description="federated against alone, by device")
    comparison: list[str] = Field(description="`sites` as sentences, or why it is empty")
    gap: str | None = Field(description="why some scores by device are missing")


def build_result_table(
    record: ExperimentRecord, metric: str | None, device: str | None
) -> ResultTable:
    """Convert a record. None selects every metric or device; an empty device, only the means."""
    devices = {score.device for score in record.scores if score.device and score.metrics}
    return ResultTable(
        rows=[
            ResultRow.model_validate(row)
            for row in record.rows()
            if metric in (None, row["metric"]) and device in (None, row["device"] or "")
        ],
        devices=sorted(devices, key=natural_sort_key),
        metric=record.metric,
        sites=record.sites,
        comparison=list(describe_effects(record)),
        gap=record.gap,
    )
