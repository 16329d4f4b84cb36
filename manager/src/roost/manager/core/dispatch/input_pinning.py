"""Pinning of followed inputs, so that a version of a service names the exact content it reads."""

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.states import FOLLOWED, FollowedTopic
from roost.protocol.task.request import TaskInput, TaskRequest


def followed_topic(changes: ManagerChanges, topic: str | None) -> FollowedTopic:
    """Return what is known about a topic, whether or not a service follows it yet."""
    return changes.get(FOLLOWED, topic or "") or FollowedTopic()


def input_wait_reason(changes: ManagerChanges, request: TaskRequest) -> str | None:
    """Describe the followed input whose content a service is waiting for, or return None."""
    for item in request.followed_inputs:
        followed = followed_topic(changes, item.topic)
        if item.followed_sha256 not in followed.stored:
            return (
                followed.problem
                or item.if_missing
                or (
                    f"waiting for a retained message on '{item.topic}' for input '{item.name}'; if "
                    "there is one, check that the manager may read the topic"
                )
            )
    return None


def pin_latest(changes: ManagerChanges, request: TaskRequest) -> TaskRequest:
    """Return a request for its topics' latest content. An empty topic changes nothing."""

    def pin(item: TaskInput) -> TaskInput:
        latest = item.follow and followed_topic(changes, item.topic).latest
        return item.model_copy(update={"followed_sha256": latest}) if latest else item

    return request.model_copy(update={"inputs": tuple(map(pin, request.inputs))})


def unpinned(request: TaskRequest) -> TaskRequest:
    """Return a request as it was declared, without the digests of its followed inputs."""
    inputs = (item.model_copy(update={"followed_sha256": None}) for item in request.inputs)
    return request.model_copy(update={"inputs": tuple(inputs)})
