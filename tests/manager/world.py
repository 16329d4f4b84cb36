"""A manager's core with a clock, a store and a broker's memory in a dictionary."""

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from roost.chassis.core import Connected, Disconnected, Key, Published, Started, TimerFired
from roost.chassis.effects import ClearTimer, Note, Publish, SetTimer
from roost.chassis.pending_changes import TypedChanges
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.storage.serialization import Serializer
from roost.manager.adapters.message_decoding import decode
from roost.manager.bindings import Bindings
from roost.manager.core.bindings.parser import read_binding
from roost.manager.core.bindings.validation import check
from roost.manager.core.dispatch.images import is_mutable_tag
from roost.manager.core.effects import ApplyBindings
from roost.manager.core.events import BindingsRead, RequestReceived
from roost.manager.core.handle import ManagerCore
from roost.manager.core.placement import ranking
from roost.manager.core.placement.ranking import RANKED
from roost.manager.core.placement.task_queues import QUEUE, QUEUED, queue_of
from roost.manager.core.states import COMPONENT, ENDED, INSPECTION, LOAD, ImageInspection
from roost.manager.core.task.model import Task
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import PROPLET_STATE

IMAGE = f"oci://registry.test/guest:1@sha256:{5:064x}"
EPOCH = 1_000_000.0
MAX_FIRED = 10_000
EACH_BINDING = """\
[[launch]]
topic = "jobs/start"
key = "{id}"
for_each = "devices"
[launch.defaults]
time = "60"
[launch.task]
proplet = "{each}"
image = "{image}"
deadline_s = "{time}"
[launch.task.env]
OPTIONS = "{options}"
[[launch.task.outputs]]
file = "result"
topic = "jobs/{id}/results/{each}"
[[forward]]
from = "jobs/+/results/+"
to = "results"
"""


def bindings_of(*texts: str) -> Bindings:
    """Return the bindings of these files, named 0.toml, 1.toml and so on."""
    return check(read_binding(f"{i}.toml", text.encode()) for i, text in enumerate(texts))


def assigned_proplet(task: Task) -> str | None:
    """Return the proplet that a task is assigned to."""
    held = task.status in (TaskStatus.DISPATCHED, TaskStatus.RUNNING)
    return task.proplet if held and task.tally is None else None


@dataclass
class World:
    """A simulated runner and broker for one core, with a manually advanced clock.

    Attributes:
        at: The present, in epoch seconds.
        states: Entities by kind and id.
        timers: Times by key.
        retained: The broker's retained messages.
        sent: The published messages not yet taken, oldest first, except proplets' health.
        notes: The log events.
        asked: The core's own effects.
        answers: Whether the broker acknowledges publishes automatically.
        unanswered: The publishes not yet acknowledged.
        passing: Timers that end with the process.
        inspects: Whether images must be inspected; otherwise all are known to be modules.
    """

    core: ManagerCore = field(default_factory=ManagerCore)
    at: float = EPOCH
    states: dict[str, dict[str, Any]] = field(default_factory=dict)
    timers: dict[str, float] = field(default_factory=dict)
    retained: dict[str, bytes] = field(default_factory=dict)
    sent: list[Publish] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)
    asked: list[Any] = field(default_factory=list)
    answers: bool = True
    unanswered: list[str] = field(default_factory=list)
    passing: set[str] = field(default_factory=set)
    inspects: bool = False

    def __post_init__(self) -> None:
        self._bodies = Serializer(self.core.kinds, self.core.effects)

    def get(self, kind: str, id_: str, /) -> Any:
        """Return the state of one entity, or None."""
        if kind == INSPECTION and not self.inspects:
            return ImageInspection(EPOCH, was_read=True)
        return self.states.get(kind, {}).get(id_)

    def all(self, kind: str, /) -> Mapping[str, Any]:
        """Return all entities of a kind."""
        return self.states.get(kind, {})

    def handle(self, event: Any) -> None:
        """Handle an event and apply the core's decision."""
        decision = self.core.handle(event, self)
        for key, state in decision.puts.items():
            self._put(key, state)
        for effect in decision.effects:
            match effect:
                case SetTimer(key=key, at=at, durable=durable):
                    self.timers[key] = at
                    if not durable:
                        self.passing.add(key)
                case ClearTimer(key=key):
                    self.timers.pop(key, None)
                case Note():
                    self.notes.append(effect)
                case Publish():
                    self._publish(effect)
                case _:
                    self.asked.append(effect)
        self._check_places()
        if self.answers:
            self.acknowledge()

    def _put(self, key: Key, state: Any) -> None:
        entities = self.states.setdefault(key[0], {})
        if state is None:
            entities.pop(key[1], None)
            return
        entities[key[1]] = state
        if key[0] == ENDED:  # it is put together from parts of what was open
            self._bodies.dump_state(key, state)

    def _publish(self, effect: Publish) -> None:
        if PROPLET_STATE.match(effect.topic) is None:
            self.sent.append(effect)
        if effect.retain:
            self.retained[effect.topic] = effect.payload
        if effect.tell is not None:
            self.unanswered.append(effect.tell)

    def acknowledge(self, most: int | None = None) -> None:
        """Acknowledge the oldest pending publishes, or all, as the broker does."""
        waiting, self.unanswered = (
            self.unanswered[:most],
            self.unanswered[len(self.unanswered[:most]) :],
        )
        for key in waiting:
            self.handle(Published(self.at, key))

    def _check_places(self) -> None:
        """Every open task is found at its place, once, and nothing else is."""
        tasks = self.states.get("task", {})
        places = {task.id: self._place(task) for task in tasks.values()}
        wanted = {(place, id_) for id_, place in places.items() if place is not None}
        found = [(place, id_) for place, ids in self.all("place").items() for id_ in ids]
        assert len(found) == len(set(found)) == len(wanted)
        assert set(found) == wanted
        self._check_queues()
        self._check_room()

    @staticmethod
    def _place(task: Task) -> str | None:
        if task.tally is not None:
            return " groups"
        return assigned_proplet(task) or task.request.proplet

    def _check_queues(self) -> None:
        """What any proplet may take is in its queue, in the order in which it came."""
        tasks = self.states.get("task", {})
        wanted = {task.id: queue_of(task) for task in tasks.values() if queue_of(task)}
        assert {id_: queued.queue for id_, queued in self.all(QUEUED).items()} == wanted
        for queue_id, queue in self.all(QUEUE).items():
            id_, before, tickets = queue.first, None, []
            while id_ is not None:
                queued = self.get(QUEUED, id_)
                assert (queued.queue, queued.before) == (queue_id, before)
                tickets.append(queued.ticket)
                id_, before = queued.after, id_
            assert before == queue.last
            assert tickets == sorted(tickets)

    def _check_room(self) -> None:
        """Nothing waits for a proplet that is there and has room."""
        tasks = self.states.get("task", {}).values()
        taking = [task for task in tasks if not (task.request.is_service or task.preparing)]
        loads = Counter(map(assigned_proplet, taking))
        ranked = {
            id_: rank
            for rank in ranking.occupied_ranks(self)
            for id_ in ranking.proplets_with_rank(TypedChanges(self), rank)
        }
        assert ranked.keys() == self.all(RANKED).keys()
        for id_, proplet in self.all("proplet").items():
            assert (self.get(LOAD, id_) or 0) == loads[id_]
            if loads[id_] >= proplet.slots or not proplet.is_selectable(self.at):
                continue
            assert ranked[id_] == ranking.rank_of(proplet, loads[id_])
            for queue in self.all(QUEUE).values():
                request = self.get("task", queue.first).request
                image = proplet.pick_image(request.images, self.all(COMPONENT))
                waits = image is None or is_mutable_tag(image) or image in self.all("offer")
                slow = Counter(task.image for task in tasks if task.preparing)
                waits = waits or slow[image] >= proplet.slots
                waits = waits or any(check.is_pending for check in self.all(INSPECTION).values())
                fits = proplet.meets_requirements(request, self.all(COMPONENT))
                assert waits or not fits, (id_, queue.first)

    def receive(self, topic: str, payload: Any = b"", **more: Any) -> None:
        """Deliver a message. Payloads other than bytes are encoded as JSON."""
        body = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
        event = decode(ReceivedMessage(topic, body, **more), self.at)
        if event is not None:
            self.handle(event)

    def wait(self, seconds: float) -> None:
        """Let time pass, each timer firing when it is due."""
        end = self.at + seconds
        fired = 0
        while self.timers and min(self.timers.values()) <= end:
            fired += 1
            # A start order that nobody accepts is repeated every 30 s.
            assert fired < MAX_FIRED + seconds, f"timers without end: {self.timers}"
            key, at = min(self.timers.items(), key=lambda item: item[1])
            del self.timers[key]
            self.at = max(self.at, at)
            self.handle(TimerFired(self.at, key))
        self.at = end

    def restart(self) -> None:
        """Restart the process, discarding volatile state."""
        for kind in self.core.volatile:
            self.states.pop(kind, None)
        for key in self.passing:
            self.timers.pop(key, None)
        self.passing.clear()
        self.unanswered.clear()
        bindings = getattr(self, "_bindings", None)
        self.handle(Started(self.at))
        if bindings is not None:
            self.load(bindings)

    def load(self, bindings: Bindings) -> None:
        """Load bindings."""
        self._bindings = bindings
        self.handle(BindingsRead(self.at, bindings))
        self.asked = [effect for effect in self.asked if not isinstance(effect, ApplyBindings)]

    def connect(self) -> None:
        """Connect to the broker."""
        self.handle(Connected(self.at, 1))

    def disconnect(self) -> None:
        """Lose the connection."""
        self.handle(Disconnected(self.at))

    def presence(self, proplet: str, status: str = "online", **more: Any) -> None:
        """Deliver a proplet's presence, as a retained message if ``retain`` is true."""
        retain = more.pop("retain", False)
        card = {"proplet_id": proplet, "status": status, "boot_id": "b1", **more}
        self.receive(f"proplets/{proplet}/presence", card, retain=retain)

    def telemetry(self, proplet: str, **more: Any) -> None:
        """Deliver a proplet's heartbeat."""
        card = {"load": 0.1, "memory_free_mb": more.pop("memory_free_mb", 100)}
        card["trouble"] = more.pop("trouble", None)
        card["ended"] = more.pop("ended", False)
        for name in ("readiness", "battery", "on_power", "thermal", "clock"):
            card[name] = more.pop(name, None)
        self.receive(f"proplets/{proplet}/telemetry", card, **more)

    def report(self, proplet: str, task: str, attempt: int, status: str, **more: Any) -> None:
        """Let a proplet report on an attempt."""
        body = {"attempt": attempt, "boot_id": "b1", "status": status, **more}
        self.receive(f"proplets/{proplet}/tasks/{task}/report", body)

    def launch(self, task_id: str, **more: Any) -> None:
        """Launch one task by ``tasks/launch``."""
        self.receive("tasks/launch", {"task_id": task_id, "image": IMAGE, **more})

    def send_request(self, topic: str, payload: bytes, **more: Any) -> None:
        """Send a request with all its required fields."""
        self.handle(RequestReceived(self.at, topic, payload, **more))

    def take(self, ending: str = "") -> list[Publish]:
        """Take what was published on topics with this ending since the last time."""
        found = [message for message in self.sent if message.topic.endswith(ending)]
        self.sent = [message for message in self.sent if not message.topic.endswith(ending)]
        return found

    def bodies(self, ending: str = "") -> list[tuple[str, Any]]:
        """Take topics and decoded payloads of what was published."""
        return [(m.topic, json.loads(m.payload) if m.payload else None) for m in self.take(ending)]

    def state(self, task_id: str) -> Any:
        """Return the retained state of a task."""
        return json.loads(self.retained[f"tasks/{task_id}/state"])

    def health(self, proplet: str) -> Any:
        """Return a proplet's published health, or None if there is none."""
        told = self.retained.get(PROPLET_STATE.format(proplet_id=proplet))
        return json.loads(told) if told else None

    def workloads_state(self) -> Any:
        """Return the retained ``workloads/state``."""
        return json.loads(self.retained["workloads/state"])

    def logged_reasons(self, event: str) -> list[str | None]:
        """Return the reasons of the log events with this name."""
        return [note.reason for note in self.notes if note.event == event]


def make_world(*texts: str) -> World:
    """Start and connect a manager with these binding files."""
    world = World()
    world.handle(Started(world.at))
    world.load(bindings_of(*texts))
    world.connect()
    world.sent.clear()
    return world


def starts(world: World) -> list[tuple[str, int]]:
    """Take the start requests: proplet and attempt."""
    return [(topic.split("/")[1], body["attempt"]) for topic, body in world.bodies("/start")]


def stops(world: World) -> list[tuple[str, int, str]]:
    """Take the stop requests: proplet, attempt and reason."""
    return [
        (topic.split("/")[1], body["attempt"], body["reason"])
        for topic, body in world.bodies("/stop")
    ]
