"""Beside the core: telemetry every few seconds, and new data mounts."""

import threading
import time
from collections.abc import Callable
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.chassis.service import Every
from roost.proplet.adapters.device import telemetry
from roost.proplet.adapters.mounts import Mounts
from roost.proplet.core.events import MountsFound
from roost.proplet.runtimes.program.files import ProgramFiles
from roost.protocol.task import topics
from roost.protocol.task.presence import KEPT_PERIODS

RULES_S: Final = 0.5
"""Seconds between two checks whether the owner has changed the data rules."""


class Sampler(Every):
    """Publishes telemetry, and tells the core of its mounts."""

    def __init__(  # noqa: PLR0913, PLR0917 - each tells one thing of the device
        self,
        session: SessionPort,
        proplet_id: str,
        period_s: float,
        running: Callable[[], int],
        mounts: Mounts,
        programs: ProgramFiles,
        trouble: Callable[[], str | None],
        clock: Callable[[], float],
        post: Callable[[Any], None],
        rests: Callable[[], bool] = bool,
        packet_loss: Callable[[], float | None] = lambda: None,
    ) -> None:
        """Put the parts together.

        Args:
            session: The connection.
            proplet_id: Whose telemetry.
            period_s: Seconds between samples.
            running: How many tasks run now.
            mounts: The data mounts.
            programs: Where the device's owner allows programs.
            trouble: Says what keeps this proplet from writing its state now.
            clock: Seconds, as in the events.
            post: Hands an event to the core.
            rests: Whether the device begins nothing now.
            packet_loss: Samples the fraction of packets that the connection loses.
        """
        super().__init__(period_s, "sampler", self._turn)
        self._session = session
        self._topic = topics.TELEMETRY.format(proplet_id=proplet_id)
        self._period_s, self._running, self._mounts = period_s, running, mounts
        self._programs = programs
        self._clock, self._post, self._trouble = clock, post, trouble
        self._rests, self._said_rests = rests, False
        self._packet_loss = packet_loss
        self._known: object = None
        self._rules_stamp: object = None
        self._looking = threading.Lock()
        self._mount_names: tuple[str, ...] | None = None

    def start(self) -> None:
        """Begin: the core has to know the mounts before the first presence."""
        self.look()
        super().start()

    def look(self) -> None:
        """Tell the core of the mounts if they changed."""
        with self._looking:
            self._look()

    def look_at_rules(self) -> None:
        """Announce changed data rules promptly, since clients validate requests against them."""
        if self._mounts.rules.stamp() != self._rules_stamp:
            self.look()

    def _look(self) -> None:
        self._rules_stamp = self._mounts.rules.stamp()
        rules = self._mounts.rules.now()
        guarded, sums_of = tuple(sorted(rules.guarded)), tuple(rules.sums_of.items())
        found = (tuple(self._mounts.find()), guarded, sums_of, rules.readers)
        if found[0] != self._mount_names:  # `roost doctor` detects lost data from these lines.
            before, self._mount_names = ",".join(self._mount_names or ()), found[0]
            get_logger().info("mounts.found", mounts=",".join(found[0]), before=before)
        if found != self._known:
            self._known = found
            self._post(MountsFound(self._clock(), *found))

    def sample(self) -> None:
        """Publish one sample, if the broker is there."""
        if self._session.connected:
            # Said here, because what waits for the disk can say nothing of itself.
            trouble = self._trouble() or self._mounts.rules.now().broken
            trouble = trouble or self._programs.now().broken
            self._said_rests = rests = self._rests()
            felt = telemetry(self._running(), trouble=trouble, rests=rests)
            felt = felt.model_copy(update={"packet_loss": self._packet_loss()})
            when = {"clock": round(time.time(), 0), "period_s": self._period_s}
            payload, expiry_s = felt.model_copy(update=when).encode(), self._period_s * KEPT_PERIODS
            self._session.publish(
                Publish(self._topic, payload, retain=True, expiry_s=expiry_s, durable=False)
            )

    def tell_rest(self) -> None:
        """Publish a sample before its time, if the device has begun or ceased to rest."""
        if self._rests() != self._said_rests:
            self.sample()

    def _turn(self) -> None:
        self.look()
        self.sample()
