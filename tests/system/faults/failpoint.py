"""Runs one service with failpoints at which a requested kill occurs.

The service is the product's own, unchanged; its methods are wrapped from outside before it begins.
Without a request in ``FOLDER/NAME.order`` nothing happens. A request names an instant, what must
be there at it, and how often: then what was in flight is written to ``FOLDER/NAME.fired``, the
request is deleted, and this process, or another one whose pid is in ``FOLDER/{its name}.pid``,
gets SIGKILL. The restarted process therefore runs normally until it gets a new request.
"""

import ctypes
import json
import os
import pkgutil
import runpy
import signal
import sys
import threading
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass
from functools import wraps
from pathlib import Path
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.mqtt.session import Session
from roost.chassis.runner import Runner
from roost.chassis.runner.effect_execution import EffectPerformer
from roost.chassis.runner.event_intake import EventIntake
from roost.chassis.runner.queue import InternalEvent, QueuedMessage
from roost.chassis.transfer import fetcher
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.chassis.transfer.pacing import Window
from roost.manager.adapters.forwarder import Forwarder
from roost.model_server.adapters.model_files import ModelFiles
from roost.proplet.guest.process import _Supervision
from roost.wire.blob import BLOB_PIECE, PIECE_HEADER
from roost.wire.topic import matches

SELF: Final = "self"
_CLONE_NEWNET: Final = 0x40000000
WINDOW_BYTES: Final = 131_072
"""The fixed window of a service that runs with ``FAULT_ON_DEMAND``."""


@dataclass(frozen=True, slots=True)
class KillRequest:
    """A request to kill a process at a failpoint.

    Attributes:
        instant: Where in the code.
        kind: The subject's kind: ``took`` or ``publish`` a topic, ``effect`` or ``file`` a name.
        name: Its topic filter or name.
        contains: Bytes of its payload, as text.
        nth: At which time.
        victim: ``self``, or the name of another process.
        signal: The signal to send.
    """

    instant: str
    kind: str = ""
    name: str = ""
    contains: str = ""
    nth: int = 1
    victim: str = SELF
    signal: int = signal.SIGKILL


@dataclass(frozen=True, slots=True)
class Subject:
    """The subject of a failpoint: an incoming or outgoing message, an effect or a file."""

    kind: str
    name: str
    payload: bytes = b""

    def matches(self, order: KillRequest) -> bool:
        """Return whether a kill request waits for this subject."""
        if order.kind and self.kind != order.kind:
            return False
        if order.contains.encode() not in self.payload:
            return False
        return not order.name or order.name == self.name or matches(order.name, self.name)


class Failpoints:
    """The failpoints of a process, each of which checks for a kill request."""

    def __init__(self, folder: Path, name: str) -> None:
        """Use the kill requests of one service."""
        self._folder, self._name = folder, name
        self._order = folder / f"{name}.order"
        self._lock = threading.Lock()
        self._counted: tuple[int, int] = (0, 0)

    def reach(self, instant: str, things: Iterable[Subject], **in_flight: Any) -> None:
        """Perform the requested kill if this is its failpoint.

        Args:
            instant: Where in the code.
            things: The failpoint's subjects.
            in_flight: The work lost with the process, for the test to inspect.
        """
        if not self._order.exists():
            return
        with self._lock:
            try:
                order = KillRequest(**json.loads(self._order.read_text()))
                number = self._order.stat().st_ino
            except FileNotFoundError:
                return
            found = [thing for thing in things if thing.matches(order)]
            if order.instant != instant or not found:
                return
            known, count = self._counted
            before = count if known == number else 0
            self._counted = (number, before + len(found))  # a batch may hold several messages
            if before < order.nth <= before + len(found):
                # Who kills another lives on, and a file that comes next may get this one's number.
                self._counted = (0, 0)
                self._fulfil(order, found[order.nth - before - 1], in_flight)

    def _fulfil(self, order: KillRequest, found: Subject, in_flight: dict[str, Any]) -> None:
        pid = os.getpid()
        if order.victim != SELF:
            pid = int((self._folder / f"{order.victim}.pid").read_text())
        said = {
            "name": self._name,
            "order": asdict(order),
            "at": f"{found.kind} {found.name}",
            "pid": pid,
        }
        part = self._folder / f"{self._name}.part"
        part.write_text(json.dumps({**said, "in_flight": in_flight}))
        self._order.unlink()
        part.replace(self._folder / f"{self._name}.fired")
        os.kill(pid, order.signal)


def wrap(owner: Any, name: str, around: Callable[..., Any]) -> None:
    """Replace a method by ``around(original, self, …)``."""
    original = getattr(owner, name)

    @wraps(original)
    def wrapped(self: Any, *args: Any, **kwargs: Any) -> Any:
        return around(original, self, *args, **kwargs)

    setattr(owner, name, wrapped)


def subject_of(effect: Any) -> Subject:
    """Return the failpoint subject for an effect."""
    if isinstance(effect, Publish):
        return Subject("publish", effect.topic, effect.payload)
    return Subject("effect", type(effect).__name__)


def watch_runner(points: Failpoints) -> None:
    """Add the failpoints of a batch."""
    taken: list[Subject] = []  # into the present batch; there is one runner, on one thread

    def process(original: Any, self: Any, items: Any, **how: Any) -> Any:
        taken.clear()
        return original(self, items, **how)

    def take(original: Any, self: Any, item: Any, batch: Any) -> None:
        match item:
            case QueuedMessage(received, _):
                taken.append(Subject("took", received.topic, received.payload))
            case InternalEvent(event) if hasattr(event, "topic"):
                taken.append(Subject("took", event.topic, event.payload))
            case InternalEvent(event):
                taken.append(Subject("event", type(event).__name__))
            case _:
                taken.extend(
                    Subject("event", type(e).__name__) for e in getattr(item, "events", ())
                )
        original(self, item, batch)

    def commit(original: Any, self: Any, batch: Any) -> Any:
        things = [*taken, *map(subject_of, batch.effects)]
        undone = [subject_of(effect).name for effect in batch.effects]
        # The manager acknowledges an order by an effect of its own.
        unacknowledged = len(batch.tokens) + undone.count("Acknowledge")
        lost = {"unacknowledged": unacknowledged, "undone": undone}
        points.reach("before commit", things, **lost)
        entries = original(self, batch)
        points.reach("after commit", things, **lost)
        return entries

    def perform(original: Any, self: Any, entries: Any) -> None:
        things = [subject_of(effect) for _, effect in entries]
        points.reach("before perform", things, undone=[thing.name for thing in things])
        original(self, entries)

    wrap(EventIntake, "take", take)
    for name, wrapper in (("process", process), ("commit", commit), ("perform", perform)):
        wrap(Runner, name, wrapper)


def watch_effects(points: Failpoints) -> None:
    """Add the failpoints of a service's own effects."""

    def init(original: Any, self: Any, performers: Any, *rest: Any) -> None:
        original(self, {kind: around(each) for kind, each in performers.items()}, *rest)

    def around(performer: Any) -> Any:
        def performed(effect: Any) -> Any:
            lost = {"undone": [type(effect).__name__], "ahead": getattr(effect, "ahead", False)}
            points.reach("before effect", [subject_of(effect)], **lost)
            events = performer(effect)
            points.reach("after effect", [subject_of(effect)], **lost)
            return events

        return performed

    wrap(EffectPerformer, "__init__", init)


def watch_session(points: Failpoints) -> None:
    """Add the failpoints of a message: received, sent and acknowledged."""

    def came(original: Any, self: Any, message: Any) -> None:
        thing = Subject("took", message.topic, bytes(message.payload))
        points.reach("message", [thing], unacknowledged=1)
        original(self, message)

    def publish(original: Any, self: Any, message: Any, done: Any = None) -> None:
        things = [subject_of(message)]
        if message.retain and not message.payload:
            things.append(Subject("clear", message.topic))
        points.reach("publish", things, undone=[message.topic])

        def answered(problem: str | None) -> None:
            if problem is None:
                points.reach("puback", things, undone=[message.topic])
            if done is not None:
                done(problem)

        original(self, message, answered)

    wrap(Session, "dispatch_message", came)
    wrap(Session, "publish", publish)


def watch_transfers(points: Failpoints, log: Path) -> None:
    """Add the instants of a download, and log each piece as a line: owner, digest and size."""

    def came(original: Any, self: Any, message: Any) -> None:
        if (ids := BLOB_PIECE.match(message.topic)) is not None:
            points.reach("piece", [Subject("blob", ids["owner"])], unacknowledged=1)
            with log.open("a") as file:
                size = len(message.payload) - PIECE_HEADER.size
                file.write(f"{ids['owner']} {ids['sha256']} {size}\n")
        original(self, message)

    def write_verified(original: Any, manifest: Any, *rest: Any) -> None:
        original(manifest, *rest)
        points.reach("downloaded", [Subject("blob", manifest.owner)], undone=[manifest.name])

    wrap(Session, "dispatch_message", came)
    wrap(fetcher, "write_verified", write_verified)


def lower_limits() -> None:
    """Apply the limits in the environment, so that small blobs and short waits act as large ones.

    ``FAULT_ON_DEMAND`` sends every blob on demand if its receiver can request it, in small pieces.
    ``FAULT_CONSTANTS`` is a JSON object of values by qualified name.
    """

    def init(original: Any, self: Any, *args: Any) -> None:
        original(self, *args, on_demand_above=0)

    if os.environ.get("FAULT_ON_DEMAND"):
        wrap(FilePublisher, "__init__", init)
        wrap(Window, "size", lambda *_: WINDOW_BYTES)
    for path, value in json.loads(os.environ.get("FAULT_CONSTANTS", "{}")).items():
        module, _, name = path.rpartition(".")
        assert hasattr(pkgutil.resolve_name(module), name), path
        setattr(pkgutil.resolve_name(module), name, value)


def watch_manager(points: Failpoints) -> None:
    """Add the failpoints of a forward."""

    def take(original: Any, self: Any, received: Any, token: Any) -> None:
        thing = Subject("took", received.topic, received.payload)
        points.reach("before forward", [thing], unacknowledged=1)
        original(self, received, token)

    def sent(original: Any, self: Any, delivery: Any, problem: Any) -> None:
        points.reach("after forward", [Subject("took", delivery.topic)], unacknowledged=1)
        original(self, delivery, problem)

    wrap(Forwarder, "_take", take)
    wrap(Forwarder, "_sent", sent)


def watch_model_server(points: Failpoints) -> None:
    """Add the failpoint at which a model is stored but not yet announced."""

    def release(original: Any, self: Any, version: Any) -> None:
        original(self, version)
        points.reach("stored", [Subject("file", version.topic)], undone=[version.topic])

    wrap(ModelFiles, "release", release)


def watch_proplet(points: Failpoints) -> None:
    """Add the failpoint at which a guest has started."""

    def hear(original: Any, self: Any, news: dict[str, Any]) -> None:
        original(self, news)
        if news["news"] == "ready":
            points.reach("guest running", [Subject("guest", "")], worker=self.worker)

    wrap(_Supervision, "_on_status", hear)


WATCHES: Final = {
    "roost.manager": watch_manager,
    "roost.model_server": watch_model_server,
    "roost.proplet": watch_proplet,
}


def serve(module: str, folder: Path, name: str) -> None:
    """Wrap a service's methods, then become the service."""
    points = Failpoints(folder, name)
    watch_runner(points)
    watch_effects(points)
    watch_session(points)
    watch_transfers(points, folder / f"{name}.pieces")
    lower_limits()
    if module in WATCHES:
        WATCHES[module](points)
    sys.argv[:] = [module]
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    service, folder, name, netns = sys.argv[1:]
    if netns and ctypes.CDLL(None).setns(os.open(netns, os.O_RDONLY), _CLONE_NEWNET):
        sys.exit(f"cannot enter the network namespace {netns}")
    serve(service, Path(folder), name)
