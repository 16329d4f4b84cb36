"""Routes for the details of a model and the history of a device."""

from typing import Annotated

from fastapi import APIRouter, HTTPException, Query
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.core.device_history import DeviceHistory, build_history
from roost.dashboard.core.model_serving import ServingPage, build_serving_page
from roost.dashboard.core.model_version_details import VersionDetails, describe_version

router = APIRouter(tags=["Status"])


@router.get(
    "/models/{name}/versions/{version}/about", summary="Get a version's quality, origin and lineage"
)
def _about(watch: LiveModelDep, name: str, version: int) -> VersionDetails:
    with watch.lock_for_reading() as site:
        details = describe_version(site, name, version)
    if details is None:
        raise HTTPException(
            404,
            (f"version {version} of {name} is not stored; see /api/v1/models for stored versions"),
        )
    return details


@router.get("/models/{name}/serving", summary="List the version that each device serves")
def _serving(
    watch: LiveModelDep,
    name: str,
    after: Annotated[str, Query(description="`next` of the previous page")] = "",
    limit: Annotated[int, Query(ge=1, le=1000, description="page size")] = 100,
) -> ServingPage:
    with watch.lock_for_reading() as site:
        if name not in site.index.models:
            raise HTTPException(404, f"unknown model {name}; see /api/v1/models for a list")
        return build_serving_page(site, name, after, limit)


@router.get("/proplets/{name}/history", summary="Get a device's rounds, load and data egress")
def _history(watch: LiveModelDep, name: str) -> DeviceHistory:
    with watch.lock_for_reading() as site:
        device_history = build_history(site, name)
    if device_history is None:
        raise HTTPException(404, f"unknown proplet {name}; see /api/v1/proplets for a list")
    return device_history
