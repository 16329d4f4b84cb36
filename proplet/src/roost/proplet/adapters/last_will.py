"""The MQTT last will and other messages that describe this proplet when it goes offline."""

import threading
from collections.abc import Callable
from dataclasses import replace

from roost.chassis.effects import Publish
from roost.proplet.core.events import AllowedProgramsReported, DataMountsReported
from roost.proplet.core.states import ConnectionState
from roost.protocol.task import topics
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.projects import ProjectState


def offline_presence(online: Presence) -> Publish:
    """Return the offline presence message, which is used as the last will."""
    # Replacing the will reconnects, so it omits the states that change with every delivery.
    failed = tuple(item for item in online.projects or () if item.state == ProjectState.FAILED)
    offline = online.model_copy(
        update={"status": PresenceStatus.OFFLINE, "projects": failed or None, "consents": None}
    )
    topic = topics.PRESENCE.format(proplet_id=online.proplet_id)
    return Publish(topic, offline.encode(), retain=True, durable=False)


def clean_shutdown_presence(will: Publish) -> Publish:
    """Return the presence message for a clean shutdown, marked as stopped rather than failed."""
    stopped = Presence.decode(will.payload).model_copy(update={"stopped": True})
    return replace(will, payload=stopped.encode())


def startup_failure_telemetry(proplet_id: str, why: str) -> Publish:
    """Return the telemetry message that explains why a proplet cannot start."""
    topic = topics.TELEMETRY.format(proplet_id=proplet_id)
    return Publish(topic, Telemetry(trouble=why, ended=True).encode(), durable=False)


class LastWill:
    """A relay that posts device changes to the core and keeps the last will up to date.

    Launching a task on all devices relies on knowing the mounts and programs of offline ones.
    """

    def __init__(
        self,
        card: Presence,
        leave: Callable[[Publish], None],
        post: Callable[[DataMountsReported | AllowedProgramsReported], None],
    ) -> None:
        """Initialize the relay that keeps the MQTT last will in step with device changes.

        Args:
            card: The static part of the presence.
            leave: Replaces the last will.
            post: Delivers an event to the core.
        """
        self._card, self._leave, self._post = card, leave, post
        self._link, self._left = ConnectionState(), offline_presence(card)
        self._lock = threading.Lock()

    @property
    def current(self) -> Publish:
        """The current MQTT last will, which the broker publishes if the connection is lost."""
        return self._left

    def post(self, event: DataMountsReported | AllowedProgramsReported) -> None:
        """Post a change of mounts or programs to the core, and update the last will."""
        self._post(event)
        with self._lock:
            self._link = self._link.updated_with(event)
            will = offline_presence(self._link.fill_presence(self._card))
            if will != self._left:
                self._left = will
                self._leave(will)
