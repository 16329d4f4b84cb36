"""Secure sums with real processes: the kill cases and checks of their results."""

import shutil
import struct
from collections.abc import Container
from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.ports import AckToken
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.protocol.task import topics
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.request import TaskOutput, TaskRequest
from roost.protocol.task.secure_sum.sums import PrivateSum, SumState
from roost.wire.blob import Manifest

from tests.proplet.programs import allow, entry
from tests.sum_server.observer import Observer
from tests.support.waiting import DEADLINE_S

from .cases import Case, kill
from .fleet import Fleet, Operator
from .leftovers import entities, rows
from .processes import Broker, service

SUMMING: Final = {f"proplet-{number + 1}": 10**number for number in range(4)}
"""What the program of each device prints: a total tells who is in it."""
SERVER: Final = "sum-server"
LARGE: Final = "large"
COUNT: Final = 300_000
"""Numbers of a large sum, whose parts and total travel as blobs."""
WITHIN_S: Final = 60.0
_SOON_S: Final = 5.0
_OF_SUM: Final = "tasks/sums/{round}/"


def kill_at(
    who: str, name: str, instant: str, kind: str, what: str, *, nth: int = 1, size: str = "small"
) -> Case:
    """Return a case in which a process is killed at an instant of a sum."""
    return kill(who, name, instant, kind, _OF_SUM + what, nth=nth, size=size)


ASKED_TO_SIGN: Final = kill_at("proplet-3", "asked-to-sign", "message", "took", "agree/{me}")
ASKED_TO_OPEN: Final = kill_at("proplet-1", "asked-to-open", "message", "took", "open/{me}")
OF_SUMS: Final = (
    kill_at(SERVER, "order-uncommitted", "before commit", "took", "order"),
    kill_at(SERVER, "order-unacked", "after commit", "took", "order"),
    kill_at(SERVER, "part-uncommitted", "before commit", "took", "parts/+", nth=2),
    kill_at(SERVER, "part-unacked", "after commit", "took", "parts/+", nth=3),
    kill_at(SERVER, "closed", "after commit", "publish", "agree/+"),
    kill_at(SERVER, "opening", "after commit", "took", "opened/+"),
    kill(SERVER, "adding", "before effect", "effect", "Add"),
    kill(SERVER, "added", "after effect", "effect", "Add"),
    kill_at("proplet-1", "masked", "publish", "publish", "parts/{me}"),
    kill_at("proplet-2", "handed-in", "puback", "publish", "parts/{me}"),
    ASKED_TO_SIGN,
    kill_at("proplet-4", "signed", "publish", "publish", "agreed/{me}"),
    ASKED_TO_OPEN,
    kill_at("proplet-2", "opened", "publish", "publish", "opened/{me}"),
    kill(SERVER, "fetching-part", "message", "took", "blobs/proplet-2/+/2", size=LARGE),
    kill_at(SERVER, "part-unfetched", "after commit", "took", "parts/+", nth=2, size=LARGE),
    kill(SERVER, "offering-total", "publish", "publish", f"blobs/{SERVER}/+/2", size=LARGE),
    kill("proplet-3", "offering-part", "publish", "publish", "blobs/{me}/+/2", size=LARGE),
)


GONE: Final = kill_at("proplet-4", "gone", "publish", "publish", "parts/{me}")


def broker(case: Case) -> Case:
    """Return the case in which mosquitto is killed instead."""
    name = case.name.replace(case.at, "broker", 1)
    return replace(case, name=name, order=replace(case.order, victim="broker"))


OF_BROKER: Final = (
    broker(kill_at("manager", "ordered", "puback", "publish", "order")),
    broker(kill_at(SERVER, "planned", "puback", "publish", "plan")),
    broker(kill_at("proplet-3", "handed-in", "puback", "publish", "parts/{me}")),
    broker(kill_at(SERVER, "closed", "puback", "publish", "agree/+")),
    broker(kill_at(SERVER, "opening", "puback", "publish", "open/+")),
    broker(kill(SERVER, "added", "puback", "publish", "totals/{round}")),
    broker(kill("proplet-4", "offering-part", "puback", "publish", "blobs/{me}/+/2", size=LARGE)),
    broker(kill(SERVER, "offering-total", "puback", "publish", "totals/{round}", size=LARGE)),
)


class RecordingOperator(Operator):
    """An operator that records all messages of sums whose inputs are sent inline."""

    def __init__(self, url: str, folder: Path) -> None:
        self.said: list[tuple[str, bytes]] = []
        super().__init__(url, folder)

    def record(self, received: ReceivedMessage, token: AckToken) -> None:
        """Record a message."""
        super().record(received, token)
        if received.topic.startswith("tasks/sums/"):
            self.said.append((received.topic, received.payload))


class SummingFleet(Fleet):
    """Mosquitto, manager, sum server, and four proplets whose programs print a number."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.broker = Broker(folder, persistence=False)
        names = ("manager", SERVER, *SUMMING)
        self.services = {name: service(name, self.broker.url, folder) for name in names}
        for name, number in SUMMING.items():
            data = folder / name / "data"
            data.mkdir()
            echo, cat = shutil.which("echo"), shutil.which("cat")
            warm = entry(folder / name, [str(echo), str(number)])
            (folder / name / "work" / "many").write_bytes(struct.pack("<f", number) * COUNT)
            many = entry(folder / name, [str(cat), "many"])
            allow(data, warm=warm, many=many)
        self.operator: RecordingOperator = RecordingOperator(self.broker.url, folder)
        self.operator.session.subscribe("totals/#", self.operator.record)

    def ready(self) -> bool:
        """Return whether the manager has subscribed, and every device has its keys and program."""
        if not self.operator.last(topics.WORKLOADS_STATE.format()):
            return False
        cards = [self.operator.presence(name) for name in SUMMING]
        keys = [self.operator.last(topics.KEYS.format(proplet_id=name)) for name in SUMMING]
        return all(keys) and all(
            card is not None and card.status is PresenceStatus.ONLINE and "warm" in card.programs
            for card in cards
        )

    def start_sum(self, name: str, size: str = "small", within_s: float = WITHIN_S) -> None:
        """Launch a sum of what the devices print."""
        is_large = size == LARGE
        wanted = PrivateSum(at_least=3, limit=1024.0 if is_large else None)
        task = TaskRequest(
            task_id=name,
            image="program:many" if is_large else "program:warm",
            proplets=tuple(SUMMING),
            outputs=(TaskOutput(file="numbers", topic=f"totals/{name}", sum=wanted),),
            deadline_s=within_s,
        )
        self.operator.send(Publish(topics.LAUNCH.format(), task.encode()))

    def await_sum(self, name: str) -> SumState:
        """Wait for the end of a sum and return it."""

        def look() -> SumState | None:
            found = self.operator.last(topics.SUM_STATE.format(sum_id=name))
            state = None if found is None else SumState.decode(found)
            return state if state is not None and state.state.final else None

        return self.until(look, f"sum {name} ends", WITHIN_S + DEADLINE_S)

    def total(self, name: str) -> int:
        """Return a total; the broker may have lost it, or its blob, then it is asked for."""
        try:
            return self._total(name)
        except (AssertionError, FetchTimeoutError):
            self.operator.forget(f"totals/{name}")
            self.operator.send(Publish(topics.SUM_RESEND.format(sum_id=name)))
            return self._total(name)

    def _total(self, name: str) -> int:
        topic = f"totals/{name}"
        found = self.until(lambda: self.operator.last(topic), f"{name}'s total", _SOON_S)
        if found[:1] != b"{":
            return int(found)
        path = self.folder / "total"
        self.operator.fetcher.fetch_blob(Manifest.decode(found), _SOON_S, path)
        (number,) = set(struct.unpack(f"<{COUNT}f", path.read_bytes()))
        return round(float(number))

    def observe(self, friend: str, but: Container[str]) -> Observer:
        """Return an observer with all messages, except some sums', and one device's keys."""
        found = Observer(friend, SumKeys(self.state(friend) / "sums"))
        said = [each for each in self.operator.said if each[0].split("/")[2] not in but]
        for topic, payload in sorted(said, key=lambda each: not topics.SUM_PLAN.match(each[0])):
            if payload:
                found.record(topic, payload)
        return found

    def leftovers(self) -> list[str]:
        """List the sum server's orphaned state and unfinished work."""
        state = self.state(SERVER)
        known = {part["file"] for part in entities(state, "part").values()}
        parts = [path.name for path in (state / "parts").iterdir() if path.name not in known]
        undone = [str(row) for row in rows(state, "SELECT kind FROM outbox")]
        aside = [str(row) for row in rows(state, "SELECT event, error FROM set_aside")]
        return [*parts, *undone, *aside]
