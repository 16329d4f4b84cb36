"""Routes that describe a dataset and count its distributions, in secure sums over its devices.

They are POST requests outside `/data`, so viewers may not use them and analysts may.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, cast

from fastapi import APIRouter
from pydantic import BaseModel, ConfigDict, Field
from roost.dashboard.adapters.error_mapping import limit_concurrency_and_map_errors
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.problem_details import HttpProblemError, Refusal
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.stats.errors import AnalysisRefusedError
from roost.wire.ids import Id

if TYPE_CHECKING:
    from roost.stats.api import Stats
    from roost.stats.options import OptionArguments

_ANALYSIS_SLOTS: Final = threading.BoundedSemaphore(4)
"""Analyses can take minutes, so they do not share the slots of other requests."""

router = APIRouter(tags=["Statistics"])


class AnalysisRequest(BaseModel):
    """The rows to analyze."""

    # Ignoring a mistyped filter, or `epsilon`, would give another result than the caller expects.
    model_config = ConfigDict(extra="forbid", strict=True)

    data: Id = Field(description="name of the dataset")
    where: str = Field(
        default="", max_length=4096, description="row filter, such as `age >= 18 and sex == f`"
    )
    by: str | None = Field(default=None, description="categorical column to group by")
    devices: list[Id] = Field(
        default=[], description="default: all online devices that have the dataset"
    )
    min_count: int = Field(
        default=5, description="smallest number of people that a published count may describe"
    )
    timeout_s: float = Field(
        default=120, le=600, description="time that devices have for each pass over their tables"
    )

    @property
    def options(self) -> "OptionArguments":
        """The arguments that all analyses share."""
        return {
            "where": [self.where] if self.where.strip() else [],
            "by": self.by,
            "devices": self.devices,
            "min_count": self.min_count,
            "timeout_s": self.timeout_s,
        }


class DescribeRequest(AnalysisRequest):
    """A request to describe a dataset's columns."""

    columns: list[str] = Field(default=[], description="default: all that the owners allow")


class HistogramRequest(AnalysisRequest):
    """A request for the distribution of a column."""

    column: str
    bins: int | None = Field(default=None, description="approximate number of bins; default: 20")


class Cohort(BaseModel):
    """The devices and rows that an analysis covers."""

    data: str
    devices: list[str] = Field(description="devices in every sum")
    offline: list[str] = Field(description="devices left out because they were offline")
    where: list[str]
    by: str | None
    people: int
    rows: int
    dropped: int | None = Field(description="rows left out for missing values; null if unknown")
    min_count: int
    sums: int = Field(description="number of secure sums")


class AnalysisResult(BaseModel):
    """The result of an analysis, as `roost stats --json` prints it."""

    analysis: str
    title: str
    cohort: Cohort
    tables: dict[str, list[dict[str, Any]]] = Field(
        description="rows by table name; a row with `withheld` has null instead of its values"
    )
    notes: list[str] = Field(description="what was withheld, merged or approximated")
    details: dict[str, Any]


@router.post("/statistics/describe", summary="Describe a dataset's columns")
def _describe(watch: LiveModelDep, request: DescribeRequest) -> AnalysisResult:
    """The tables are `numeric` and `categories`. If devices refuse, the error has `refusals`."""
    with _statistics(watch) as stats:
        result = stats.describe(request.data, request.columns, **request.options)
    return AnalysisResult.model_validate(result.to_dict())


@router.post("/statistics/histogram", summary="Get the distribution of a column")
def _histogram(watch: LiveModelDep, request: HistogramRequest) -> AnalysisResult:
    """The table is `bins`. If devices refuse, the error has `refusals`."""
    with _statistics(watch) as stats:
        result = stats.histogram(request.data, request.column, bins=request.bins, **request.options)
    return AnalysisResult.model_validate(result.to_dict())


@contextmanager
def _statistics(watch: LiveReadModel) -> Iterator["Stats"]:
    """Provide the statistics API, and convert its errors to HTTP errors."""
    with limit_concurrency_and_map_errors(_ANALYSIS_SLOTS, "analyses are running"):
        try:
            yield watch.sharing.roost().stats
        except AnalysisRefusedError as error:
            reasons = cast("dict[str, list[str]]", error.details["reasons"])
            refusals = [Refusal(devices=names, reason=why) for why, names in reasons.items()]
            raise HttpProblemError(HTTPStatus.CONFLICT, str(error), refusals=refusals) from error
