"""A board and a phone, each through any history that a manager and a device can make."""

from typing import Any

from roost.agent.events import GuestEnded, GuestStarted
from roost.agent.task import Phase
from roost.ios_bridge.core.events import TaskFilesPrepared
from roost.ios_bridge.core.state_changes import BRIDGE
from roost.proplet.core.events import DataMountsReported
from roost.proplet.core.handle import LINK, PropletCore
from roost.protocol.phone.messages import PhoneReportStatus
from roost.protocol.task.outcome import AttemptOutcome

from tests.ios_bridge import world as phones
from tests.proplet.core.test_core import CARD
from tests.support.hypothesis_settings import examples

from .histories import Histories
from .world import World

PHONE = "phone"


class Board(Histories):
    """A proplet; it goes on without a broker."""

    slots = 2
    busy = (Phase.RUNNING, Phase.SENDING)

    def new_world(self) -> World:
        """Return a proplet's core; one task at a time may be long in preparation."""
        return World(PropletCore(CARD, self.slots, max_preparing=1))

    def wake(self) -> None:
        """Say which data there is."""
        self.do(DataMountsReported(self.now, ()))

    def is_connected(self) -> bool:
        """Whether the broker is there."""
        return bool(self.world.get(LINK, "broker").connected)

    def end_run(self, effect: Any, outcome: AttemptOutcome) -> None:
        """Let a guest begin and end."""
        if self.held(effect.task_id).phase is Phase.PREPARING:
            self.late.add((effect.task_id, effect.attempt))
        self.do(GuestStarted(self.now, effect.task_id, effect.attempt))
        self.do(GuestEnded(self.now, effect.task_id, effect.attempt, outcome))


class Phone(Histories):
    """A bridge with one phone on its charger, which hands in all that it should."""

    device = PHONE
    busy = (Phase.PREPARING, Phase.READY, Phase.RUNNING)

    def new_world(self) -> World:
        """Return the core of a bridge that has paired the phone."""
        made = phones.world(PHONE)
        made.drop_volatile_state()
        return made

    def wake(self) -> None:
        """Say that it is there."""
        self.do(phones.phone_status(self.now, PHONE))

    def do(self, event: Any) -> None:
        """Let an event happen; the phone's order no longer names what was stopped."""
        super().do(event)
        works = {(each.task_id, each.attempt) for each in self.tasks().values() if each.active}
        self.begun = [each for each in self.begun if (each.task_id, each.attempt) in works]

    def is_connected(self) -> bool:
        """Whether the broker is there."""
        bridge = self.world.get(BRIDGE, "bridge")
        return bridge is not None and bridge.connected

    def end_run(self, effect: Any, outcome: AttemptOutcome) -> None:
        """Let the phone get all that it needs, begin and end."""
        who = (effect.task_id, effect.attempt)
        self.do(TaskFilesPrepared(self.now, *who, phones.IMAGE, (), device=PHONE))
        failed = outcome.reason is not None
        end = PhoneReportStatus.FAILED if failed else PhoneReportStatus.SUCCEEDED
        for status in (PhoneReportStatus.RUNNING, end):
            self.do(phones.phone_report(effect.task_id, status, effect.attempt, self.now, PHONE))


TestBoard = Board.TestCase
TestPhone = Phone.TestCase
TestBoard.settings = TestPhone.settings = examples(40, stateful_step_count=40)
