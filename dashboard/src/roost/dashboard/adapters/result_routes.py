"""Routes for an experiment's table of results and its report, which are read on demand."""

import threading
from collections.abc import Sequence
from typing import Annotated, Final

from fastapi import APIRouter, Query, Request, Response
from roost.chassis.received_message import ReceivedMessage
from roost.client.results.record import ExperimentRecord
from roost.client.state.read_model import EntityKind
from roost.dashboard.adapters.entity_responses import not_found_error
from roost.dashboard.adapters.error_mapping import limit_concurrency_and_map_errors
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.result_table import ResultTable, build_result_table
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.adapters.token_auth import is_viewer
from roost.dashboard.core.openapi_operations import JSON
from roost.protocol.round.topics import EXPERIMENT_RESULTS

_READ_LIMIT: Final = (threading.BoundedSemaphore(12), "results are being read")
_HTML: Final = "text/html"

router = APIRouter(tags=["Status"])


class _ResultSource:
    """The read model for one request, extended by the parts of tables that the broker retains."""

    def __init__(self, watch: LiveReadModel, *, may_read_parts: bool) -> None:
        self._watch, self._reads_parts = watch, may_read_parts

    def covers_topic_filter(self, topic_filter: str) -> bool:
        is_part = EXPERIMENT_RESULTS.match(topic_filter) is not None
        return is_part or self._watch.covers_topic_filter(topic_filter)

    def matching_messages(self, topic_filter: str) -> Sequence[ReceivedMessage]:
        if self._watch.covers_topic_filter(topic_filter):
            return self._watch.matching_messages(topic_filter)
        if not self._reads_parts:
            return ()
        with self._watch.sharing.wire() as connection:
            part = connection.retained(topic_filter)
        self._reads_parts = part is not None  # Each missing part would cost another timeout.
        return () if part is None else (part,)


def _read_record(request: Request, watch: LiveReadModel, experiment_id: str) -> ExperimentRecord:
    """Read a record with the SDK, from only those messages that the caller's role may read."""
    with watch.lock_for_reading() as site:
        if experiment_id not in site.summaries(EntityKind.EXPERIMENT):
            raise not_found_error(EntityKind.EXPERIMENT, experiment_id)
    source = _ResultSource(watch, may_read_parts=not is_viewer(request))
    record = watch.share_with_cache(source).roost().experiments(experiment_id).results()
    if record.gap and is_viewer(request):
        return record.model_copy(update={"gap": "viewers cannot read the scores by device"})
    return record


@router.get(
    "/experiments/{experiment_id}/results",
    response_model=ResultTable,
    summary="Get an experiment's metrics by version and device",
)
def _results(
    request: Request,
    watch: LiveModelDep,
    experiment_id: str,
    metric: Annotated[str | None, Query(description="list only this metric's rows")] = None,
    device: Annotated[
        str | None, Query(description="list only this device's rows; if empty, only the means")
    ] = None,
) -> Response:
    """Includes the comparison with training alone. Viewers get only the means."""
    with limit_concurrency_and_map_errors(*_READ_LIMIT):
        table = build_result_table(_read_record(request, watch, experiment_id), metric, device)
        return Response(table.model_dump_json(), media_type=JSON)


@router.get(
    "/experiments/{experiment_id}/report",
    summary="Download an experiment's report",
    response_class=Response,
    responses={200: {"content": {_HTML: {}}}},
)
def _report(request: Request, watch: LiveModelDep, experiment_id: str) -> Response:
    """One HTML file. A viewer's has no scores by device, and no text from scripts."""
    from roost.client.results.report import render_report  # noqa: PLC0415 - rarely needed

    with limit_concurrency_and_map_errors(*_READ_LIMIT):
        html = render_report(_read_record(request, watch, experiment_id))
    headers = {"Content-Disposition": f'attachment; filename="{experiment_id}.html"'}
    return Response(html, headers=headers, media_type=_HTML)
