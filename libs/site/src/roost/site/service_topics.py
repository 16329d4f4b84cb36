"""The topics of services' earlier versions, which stay permitted during an update (BROKER-018)."""

import json
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any, Final

from roost.client.errors import RoostError
from roost.manager.core.bindings.model import Binding, Bindings
from roost.manager.core.bindings.topics import WorkloadTopics, topics_of
from roost.protocol.task.state import TaskState
from roost.protocol.task.workloads import ServiceResult
from roost.site.paths import SitePaths
from roost.site.secret_files import write_private

READ_KINDS: Final = ("inputs", "readings", "followed")
ALL_KINDS: Final = (*READ_KINDS, "outputs")

ServiceTopics = dict[str, dict[str, list[str]]]
"""The permitted filters by service name, and by field of `WorkloadTopics`."""


def record_service_topics(
    paths: SitePaths, bindings: Bindings, released: Mapping[str, Collection[str]]
) -> bool:
    """Add the declared services' topics to the stored ones, and return whether any changed.

    Services that are no longer declared are removed, and so are the `released` kinds of a service's
    earlier topics.
    """
    stored = load_service_topics(paths)
    merged: ServiceTopics = {}
    for rule in bindings.services:
        current = topics_of(Bindings((Binding("", "", services=(rule,)),)))
        cleared: dict[str, list[str]] = {kind: [] for kind in released.get(rule.name, ())}
        earlier = stored.get(rule.name, {}) | cleared
        merged[rule.name] = {
            kind: sorted({*getattr(current, kind), *earlier.get(kind, ())}) for kind in ALL_KINDS
        }
    if merged != stored:
        write_private(paths.service_topics, json.dumps(merged, indent=1) + "\n")
    return merged != stored


def find_unused_kinds(result: ServiceResult, state: TaskState | None) -> tuple[str, ...]:
    """Return the kinds of a service's earlier topics that no device needs after a reload.

    Outputs wait for a later reload, because a device may still be sending its spool.
    """
    if state is None or state.deployment is None or result.message:
        return ()
    devices, update = state.deployment, state.update
    if (
        devices.offline
        or devices.pending
        or (update and (update.state != "completed" or update.message))
    ):
        return ()
    return {"unchanged": ALL_KINDS, "updating": READ_KINDS}.get(result.result, ())


def with_service_topics(topics: WorkloadTopics, services: ServiceTopics) -> WorkloadTopics:
    """Return the bindings' topics together with those of the services."""
    extended: dict[str, Any] = {}
    for kind in ALL_KINDS:
        others = (topic for service in services.values() for topic in service.get(kind, ()))
        extended[kind] = tuple(dict.fromkeys((*getattr(topics, kind), *others)))
    return replace(topics, **extended)


def load_service_topics(paths: SitePaths) -> ServiceTopics:
    """Return the stored topics. Raise `RoostError` if the file is corrupt."""
    try:
        return dict(json.loads(paths.service_topics.read_bytes()))
    except FileNotFoundError:
        return {}
    except (ValueError, TypeError) as error:
        raise RoostError(f"{paths.service_topics} is corrupt; delete it") from error
