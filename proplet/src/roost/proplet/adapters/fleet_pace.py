"""The subscription to the pace that the manager sets for a large fleet (TASK-261, TASK-263)."""

import zlib
from typing import Final

from roost.chassis.background import BackgroundComponent
from roost.chassis.logs import get_logger
from roost.chassis.mqtt.session import Session
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.heartbeat_schedule import HeartbeatSchedule
from roost.protocol.task.presence import FleetPace
from roost.protocol.task.topics import FLEET_PACE
from roost.wire.refusal import RejectedError

_RECONNECT_SHARE: Final = 0.25
"""The part of the idle period over which idle devices spread their reconnections."""


class PaceFollower(BackgroundComponent):
    """A subscriber that applies the announced idle period to heartbeats and reconnections."""

    def __init__(self, session: Session, proplet_id: str) -> None:
        """Derive this device's phase from its id."""
        self._session = session
        self.schedule = HeartbeatSchedule(phase=zlib.crc32(proplet_id.encode()) / 2**32)

    @property
    def reconnect_delay_s(self) -> float:
        """The seconds that this device waits before it reconnects, if it is idle."""
        return self.schedule.phase * self.schedule.idle_period_s * _RECONNECT_SHARE

    def start(self) -> None:
        """Subscribe to the manager's announcement."""
        self._session.subscribe(FLEET_PACE.template, self._on_message)

    def _on_message(self, received: ReceivedMessage, token: AckToken) -> None:
        self._session.ack(token)
        try:
            self.schedule.idle_period_s = FleetPace.decode(received.payload or b"{}").idle_period_s
        except RejectedError as error:
            get_logger().warning("message.refused", topic=received.topic, why=str(error))
