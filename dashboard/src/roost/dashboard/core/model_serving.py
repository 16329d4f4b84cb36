"""The devices that serve a model, and the promotions behind their versions."""

from pydantic import Field
from roost.client.state.entity_summaries import EntitySummary
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.serving_status import ServingDevice, describe_serving_device, follows_model
from roost.dashboard.core.response_models import ResponseModel


class ServingPage(ResponseModel):
    """One page of the devices that serve a model."""

    why: str | None = Field(description="why the version in production was promoted")
    services: tuple[str, ...] = Field(description="the services that follow the model")
    items: tuple[ServingDevice, ...]
    total: int
    next: str | None = Field(description="the value of `after` for the next page")


def build_serving_page(site: ReadModel, name: str, after: str, limit: int) -> ServingPage:
    """Return up to `limit` devices, starting after the task id `after`."""
    tasks = list(site.unfinished(EntityKind.TASK))
    services = {t.id for t in tasks if _may_be_service(t) and follows_model(site.task(t.id), name)}
    members = sorted(t.id for t in tasks if t.proplet and (t.group or t.id) in services)
    rest = [id_ for id_ in members if id_ > after]
    promotions = site.index.models[name].promotions
    return ServingPage(
        why=promotions[-1].describe() if promotions else None,
        services=tuple(sorted(services)),
        items=tuple(_describe(site, id_, name) for id_ in rest[:limit]),
        total=len(members),
        next=rest[limit - 1] if len(rest) > limit else None,
    )


def _may_be_service(task: EntitySummary) -> bool:
    """Include queued tasks: a service has no deployment while it awaits the first promotion."""
    return task.is_service or (task.status == "queued" and not (task.group or task.is_of_round))


def _describe(site: ReadModel, task_id: str, name: str) -> ServingDevice:
    task = site.task(task_id)
    device = site.summaries(EntityKind.PROPLET).get(task.proplet or "")
    is_online = device is not None and device.status != "offline"
    service = site.task(task.group or task_id)
    return describe_serving_device(task, service, name, site.index, is_online=is_online)
