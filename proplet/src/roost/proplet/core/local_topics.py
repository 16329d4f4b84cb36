"""The owner's terms for the topics of a local broker, which are guarded data (STREAM-020 ff.)."""

from dataclasses import dataclass, replace

from roost.proplet.core.data_grants import ANY, DataAccessGrant
from roost.proplet.core.data_guard import LOCAL_TOPICS, DataGuard
from roost.proplet.errors import DataRefusedError
from roost.protocol.task.request import TaskStream
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.stream_topics import LOCAL_PREFIX, is_local
from roost.wire.topic import covers


@dataclass(frozen=True, slots=True)
class LocalTopicRules:
    """The terms on which services may use a local broker.

    They are the same for all topics, so copying data between local topics loosens nothing.

    Attributes:
        read: The local filters that services may read.
        publish: The local filters that services may publish on.
        export: The filters on the site's broker that readers of local topics may publish on.
        reports: Whether those readers' logs, progress and error details may leave the device.
        images: The allowed images, as ``program:NAME`` or ``sha256:…``. Empty for any isolated one.
    """

    read: tuple[str, ...] = ()
    publish: tuple[str, ...] = ()
    export: tuple[str, ...] = ()
    reports: bool = False
    images: tuple[str, ...] = ()

    def restrict(
        self, guard: DataGuard, stream: TaskStream | None, identity: str, *, is_isolated: bool
    ) -> DataGuard:
        """Check a task's use of local topics, and return `guard` with their restrictions added.

        A listed program that is not isolated can pass data to its other tasks, so all of them are
        restricted.

        Raises:
            DataRefusedError: If the owner does not allow the image or one of its topics.
        """
        image = identity if identity.startswith(PROGRAM_SCHEME) else f"sha256:{identity}"
        is_listed = image in self.images
        sources = () if stream is None else stream.local_topics
        if stream is not None and stream.uses_local_broker:
            if self.images and not is_listed:
                raise _refusal(f"{image} may not use the local broker", f"--image {image}")
            self._check_topics(stream)
        if sources and not (is_isolated or is_listed):
            raise _refusal(
                f"{image} may not read local topics: it has no sandbox, or has access to the "
                "network, devices or shared folders",
                f"--image {image}",
            )
        if not sources and (is_isolated or not is_listed or not self.read):
            return guard
        topics = (*self.export, f"{LOCAL_PREFIX}#")
        images = frozenset({identity if is_listed else ANY})
        grant = DataAccessGrant(LOCAL_TOPICS, images, topics, self.reports)
        return replace(guard, mounts={**guard.mounts, LOCAL_TOPICS: (grant,)})

    def _check_topics(self, stream: TaskStream) -> None:
        uses = [(topic, "--read", self.read) for topic in stream.local_topics]
        if is_local(stream.to):
            uses.append((stream.to, "--publish", self.publish))
        for topic, option, allowed in uses:
            name = topic.removeprefix(LOCAL_PREFIX)
            if not any(covers(topic_filter, name) for topic_filter in allowed):
                raise _refusal(f"services may not use {topic} on this device", f"{option} '{name}'")


def _refusal(detail: str, option: str) -> DataRefusedError:
    return DataRefusedError(
        detail, f"Ask the device's owner to repeat `roost data local-broker` with `{option}`."
    )
