"""Devices that come and go, for the core: starts are answered as the manager would."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from roost.chassis.effects import Publish
from roost.coordinator.core.effects import ReadClock
from roost.coordinator.core.events import (
    ExperimentRequested,
    PropletPresenceReceived,
    TelemetryReceived,
    WallClockRead,
)
from roost.coordinator.core.external_state import PropletCapabilities
from roost.coordinator.core.planning.client_sampling import PowerState
from roost.protocol.round.messages import (
    MAX_PARTICIPANTS,
    EvaluationStart,
    ExperimentStart,
    RoundStart,
)
from roost.protocol.task.state import TaskStatus

from .world import BASE, IMAGE, World, sha

_STARTS: dict[str, type[RoundStart]] = {
    "fl/rounds/start": RoundStart,
    "fl/rounds/evaluate": EvaluationStart,
}


@dataclass
class Fleet(World):
    """A world in which starts arrive and launch tasks, and the wall clock is read."""

    ahead_s: float = 0.0
    starts: dict[str, RoundStart] = field(default_factory=dict)
    launches: bool = True

    def _answer(self, effect: Any) -> list[Any]:
        if isinstance(effect, ReadClock):
            return self.happen(WallClockRead(self.now, self.now + self.ahead_s))
        if not (isinstance(effect, Publish) and effect.topic in _STARTS and self.launches):
            return super()._answer(effect)
        start = _STARTS[effect.topic].decode(effect.payload)
        if self.starts.setdefault(start.round_id, start) is not start:
            return []
        made = [] if start.reserve_for else self.order_as(start)
        for who in start.participants:
            digest = sha(effect.payload.decode())
            made += self.task(who, TaskStatus.DISPATCHED, start.round_id, start=digest)
        return made

    def come(self, *names: str, **card: Any) -> None:
        """Let proplets be online with this card."""
        for who in names:
            self.happen(
                PropletPresenceReceived(self.now, who, capabilities=PropletCapabilities(**card))
            )

    def leave(self, *names: str) -> None:
        """Let proplets go offline."""
        for who in names:
            self.happen(PropletPresenceReceived(self.now, who, offline=True))

    def feel(self, who: str, **power: bool) -> None:
        """Let a device say what it runs on."""
        self.happen(TelemetryReceived(self.now, who, PowerState(**power)))

    def wake(self, *names: str, **card: Any) -> "Fleet":
        """Connect, and hear all that the broker keeps."""
        self.connect()
        self.come(*names, **card)
        self.index()
        self.pass_time(2.0)
        return self

    def set_clock(self, time: str) -> None:
        """Let the wall clock show a time."""
        self.ahead_s = datetime.fromisoformat(time).timestamp() - self.now

    def begin(self, **more: Any) -> None:
        """Order the experiment `e` of three rounds, by default for all who are ready."""
        who: dict[str, Any] = {} if "participants" in more else {"among": {}, "participants": ()}
        fields = {"rounds": 3, "k_of_n": MAX_PARTICIPANTS, "at_least": 2, **who, **more}
        order = ExperimentStart.model_validate(
            {"experiment_id": "e", "model_uri": BASE, "task_wasm_image": IMAGE, **fields},
            strict=False,
        )
        payload = order.encode().decode()
        self.happen(ExperimentRequested(self.now, order, payload, sha(payload)))

    def train(self, round_id: str, *names: str) -> None:
        """Let these send their updates for a start, or all whom it names."""
        start = self.starts[round_id]
        for who in names or start.participants:
            arrival = self.arrival(who, round_id, base_model_uri=start.model_uri)
            self.bad.discard(arrival.spool)
            self.happen_update(arrival)

    def asked(self, round_id: str) -> str:
        """Return whom a start names, in one word."""
        return "".join(self.starts[round_id].participants)

    @property
    def message(self) -> str:
        """What the experiment `e` says."""
        return self.experiment("e").message or ""
