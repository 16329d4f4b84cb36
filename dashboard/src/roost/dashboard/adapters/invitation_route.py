"""The route that invites phones and other devices."""

from fastapi import APIRouter, Request
from roost.dashboard.adapters.error_mapping import limit_concurrency_and_map_errors
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.core.invitation import Invitation, InvitationRequest

router = APIRouter(tags=["Actions"])


@router.post("/invitations", status_code=201, summary="Invite a device or a phone")
def _invite(request: Request, watch: LiveModelDep, body: InvitationRequest) -> Invitation:
    """Phones need the bridge (`roost up --phones`). Other devices need `roost up --listen`."""
    from roost.dashboard.adapters import invitations  # noqa: PLC0415 - its libraries are large

    with limit_concurrency_and_map_errors():
        if body.kind == "phone":
            return invitations.create_phone_invitation(watch, request.app.state.site, body)
        return invitations.create_device_invitation(request.app.state.site, body)
