"""The devices that serve a model, and the promotions behind their versions."""

from pydantic import Field
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.serving_status import ServingDevice, describe_serving_device, follows_model
from roost.dashboard.core.response_models import ResponseModel


class ServingPage(ResponseModel):
    """One page of the devices that serve a model."""

    why: str | None = Field(description="why the version in production was promoted")
    services: tuple[str, ...] = Field(description="the services that follow the model")
    items: tuple[ServingDevice, ...]
    offline: tuple[str, ...] = Field(description="this page's devices that are not online")
    total: int
    next: str | None = Field(description="the value of `after` for the next page")


def build_serving_page(site: ReadModel, name: str, after: str, limit: int) -> ServingPage:
    """Return up to `limit` devices, starting after the task id `after`."""
    tasks = list(site.unfinished(EntityKind.TASK))
    services = {t.id for t in tasks if t.is_service and follows_model(site.task(t.id), name)}
    members = sorted(t.id for t in tasks if t.proplet and (t.group or t.id) in services)
    rest = [id_ for id_ in members if id_ > after]
    items = [describe_serving_device(site.task(id_), name, site.index) for id_ in rest[:limit]]
    devices, promotions = site.summaries(EntityKind.PROPLET), site.index.models[name].promotions
    return ServingPage(
        why=promotions[-1].describe() if promotions else None,
        services=tuple(sorted(services)),
        items=tuple(items),
        offline=tuple(
            item.device
            for item in items
            if item.device not in devices or devices[item.device].status == "offline"
        ),
        total=len(members),
        next=rest[limit - 1] if len(rest) > limit else None,
    )
