"""The heartbeats that show that a site's servers are running (WIRE-110 ff.)."""

import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

from roost.chassis.background import PeriodicTask
from roost.chassis.early_exits import EarlyExitCounter
from roost.chassis.effects import Publish
from roost.chassis.ports import AckToken
from roost.chassis.problems.records import RECONNECT_S, Fault
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.service import ServiceContext, publish_final_message
from roost.chassis.storage.disk_status import read_disk_status
from roost.wire.problems import DISK_FULL, SERVER_DOWN
from roost.wire.refusal import RejectedError
from roost.wire.releases import SUPPORTED_RELEASES
from roost.wire.service_messages import (
    HEARTBEAT,
    HEARTBEAT_INTERVAL_S,
    DiskStatus,
    FailingChannel,
    Heartbeat,
    list_site_servers,
)

MAX_SILENCE_S: Final = RECONNECT_S
"""Longer than a restart, an upgrade or a standby's takeover."""
SILENT_SERVER_FIX: Final = "Run `roost doctor` on its machine"
CRASH_LOOP_EXITS: Final = 5
"""The number of early exits that make a crash loop, once they span `MAX_SILENCE_S`."""
_CRASH_LOOP_FIX: Final = "Read its log, and check whether its machine runs out of memory"
_GAP_S: Final = 5 * HEARTBEAT_INTERVAL_S


class HeartbeatSender(PeriodicTask):
    """A background component that publishes a server's heartbeat."""

    def __init__(
        self,
        context: ServiceContext,
        name: str,
        state_dir: Path | None = None,
        *,
        is_optional: bool = False,
        site_services: tuple[str, ...] | None = None,
        failing_channels: Callable[[], tuple[FailingChannel, ...]] = tuple,
    ) -> None:
        """Configure the heartbeat.

        Args:
            context: The server's connection.
            name: The server's name.
            state_dir: The folder whose disk the manager should watch, or None.
            is_optional: Whether a stop on request removes the server from the site.
            site_services: The site's other servers, if this is the manager and it has a list.
            failing_channels: Returns the server's alert channels that fail.
        """
        super().__init__(HEARTBEAT_INTERVAL_S, "heartbeat", self.send)
        self._context, self._topic = context, HEARTBEAT.format(service=name)
        self._state_dir, self._is_optional = state_dir, is_optional
        self._site_services, self._failing_channels = site_services, failing_channels
        self._exits: EarlyExitCounter | None = None
        self._lock = threading.Lock()

    def count_start(self) -> None:
        """Record that the server starts, so that its next run can report a crash of this one."""
        if (folder := self._context.state_dir) is not None:
            self._exits = EarlyExitCounter(folder, self._context.clock)

    def start(self) -> None:
        """Queue a heartbeat for the first connection, and start the thread."""
        self.count_start()
        self._publish()
        super().start()

    def send(self) -> None:
        """Publish a heartbeat. None is queued during an outage, because it would be outdated."""
        if self._context.session.connected:
            self._publish()
        elif self._exits:
            self._exits.check()  # A server also stays up during an outage.

    def stop(self) -> None:
        """Stop the heartbeat, and announce the removal of an optional server."""
        with self._lock:
            super().stop()
        if self._exits and self._context.is_stop_requested():
            self._exits.reset()
        if self._is_optional and self._context.is_stop_requested():
            publish_final_message(self._context.session, self._message(Heartbeat(removed=True)))

    def _publish(self) -> None:
        folder = self._state_dir
        disk = None if folder is None else read_disk_status(folder, self._context.trouble())
        heartbeat = Heartbeat(
            releases=SUPPORTED_RELEASES,
            disk=disk,
            site_services=self._site_services,
            failing_channels=self._failing_channels() or None,
            early_exits=self._exits.check() if self._exits else None,
        )
        with self._lock:  # No heartbeat may follow the removal.
            if not self._ended.is_set():
                # Stored: 0.5.0
                # The callback keeps a denial by an older ACL out of the log. The doctor reports it.
                self._context.session.publish(self._message(heartbeat), lambda _problem: None)

    def _message(self, heartbeat: Heartbeat) -> Publish:
        return Publish(self._topic, heartbeat.encode(), retain=True, durable=False)


class HeartbeatWatcher:
    """A thread-safe record of the other servers' heartbeats, and of how long each has been silent.

    Silence is measured with the watcher's own heartbeats, as the broker returns them. Time in
    which the watcher is disconnected, suspended, behind or denied the topic therefore never counts.
    """

    def __init__(
        self, context: ServiceContext, name: str, listed: Collection[str] | None = None
    ) -> None:
        """Subscribe to all heartbeats.

        Args:
            context: The watching server's connection and clock.
            name: The watching server's name.
            listed: The servers to watch, or None for all that have published a heartbeat.
        """
        self._session, self._clock = context.session, context.clock
        self._name, self._listed = name, listed
        self._lock = threading.Lock()
        self._heartbeats: dict[str, Heartbeat] = {}
        self._listened_s = 0.0
        self._own_at: float | None = None
        self._last_seen_s: dict[str, float] = {}
        """The value of `_listened_s` at each server's last live heartbeat."""
        self._returned_s: dict[str, float] = {}
        """The same at each server's first heartbeat after a gap."""
        self._session.subscribe(HEARTBEAT.filter, self._receive, queued=False)

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        self._session.ack(token)
        name = (HEARTBEAT.match(received.topic) or {}).get("service")
        with self._lock, suppress(RejectedError):
            if name == self._name and not received.retain:
                self._count_own_heartbeat()
            elif name is not None and name != self._name:
                self._heartbeats.pop(name, None)  # An empty message deletes the heartbeat.
                self._heartbeats[name] = Heartbeat.decode(received.payload)
                if not received.retain:
                    if self._silence_s(name) >= _GAP_S:
                        self._returned_s[name] = self._listened_s
                    self._last_seen_s[name] = self._listened_s

    def _count_own_heartbeat(self) -> None:
        at = self._clock()
        if self._own_at is not None:
            self._listened_s += min(at - self._own_at, 2 * HEARTBEAT_INTERVAL_S)
        self._own_at = at

    def _silences_s(self) -> dict[str, float]:
        names = sorted(list_site_servers(self._heartbeats, self._listed) - {self._name})
        return {name: self._silence_s(name) for name in names}

    def _silence_s(self, name: str) -> float:
        return self._listened_s - self._last_seen_s.get(name, 0.0)

    def last_heartbeat(self, name: str) -> Heartbeat:
        """Return a server's latest heartbeat, or an empty one if it has none."""
        with self._lock:
            return self._heartbeats.get(name, Heartbeat())

    def was_silent(self, name: str) -> bool:
        """Return whether a watched server is silent or crashed, or has had no time to catch up."""
        if self.last_heartbeat(name).early_exits:
            return True
        with self._lock:
            is_catching_up = self._listened_s - self._returned_s.get(name, -inf) < MAX_SILENCE_S
            return is_catching_up or self._silences_s().get(name, 0.0) >= _GAP_S

    def find_silent_servers(self, at: float, fix: str = SILENT_SERVER_FIX) -> Iterator[Fault]:
        """Yield a fault for each server that keeps crashing, or has been silent for too long.

        Args:
            at: The time on the watcher's clock.
            fix: The remedy for a silent server.
        """
        with self._lock:
            silences_s, seen = self._silences_s(), {*self._last_seen_s}
        for name, silence_s in silences_s.items():
            if silence_s < MAX_SILENCE_S and (exits := self.last_heartbeat(name).early_exits):
                is_loop = exits.count >= CRASH_LOOP_EXITS and exits.for_s >= MAX_SILENCE_S
                yield Fault(
                    SERVER_DOWN,
                    "server",
                    name,
                    "has been crashing",
                    _CRASH_LOOP_FIX,
                    f"it exited within a minute of each of its last {exits.count} starts",
                    since=at - silence_s - exits.for_s,
                    is_unproven=not is_loop or name not in seen,
                )
            elif silence_s >= MAX_SILENCE_S or name not in seen:
                yield Fault(
                    SERVER_DOWN,
                    "server",
                    name,
                    "has not responded",
                    fix,
                    since=at - silence_s,
                    is_unproven=silence_s < MAX_SILENCE_S,
                )

    def failing_channels(self) -> dict[str, tuple[FailingChannel, ...]]:
        """Return the failing alert channels in each server's last heartbeat."""
        with self._lock:
            heartbeats = {name: self._heartbeats.get(name) for name in self._silences_s()}
        return {name: last.failing_channels or () for name, last in heartbeats.items() if last}

    def unconfirmed_servers(self) -> set[str]:
        """Return the servers without a recent live heartbeat, whose last one may be outdated."""
        with self._lock:
            return {
                name
                for name, silence_s in self._silences_s().items()
                if name not in self._last_seen_s or silence_s >= MAX_SILENCE_S
            }

    def find_disk_faults(self, own: DiskStatus) -> Iterator[Fault]:
        """Yield one fault for each full or unwritable disk, however many servers share it."""
        users: defaultdict[str, list[str]] = defaultdict(list)
        faults = {own.id: own} if own.symptom else {}
        reporting = {own.id}
        with self._lock:
            for name, silence_s in self._silences_s().items():
                if disk := self._heartbeats.get(name, Heartbeat()).disk:
                    users[disk.id].append(name)
                    if name in self._last_seen_s and silence_s < MAX_SILENCE_S:
                        reporting.add(disk.id)
                        # Servers on several machines report the same error of a shared database.
                        if disk.symptom and all(disk.cause != f.cause for f in faults.values()):
                            faults.setdefault(disk.id, disk)
        for id_ in (*faults, *users.keys() - reporting):
            disk = faults.get(id_, own)
            yield Fault(
                DISK_FULL,
                "server",
                "disk" if id_ == own.id else f"disk of {users[id_][0]}",
                disk.symptom or "",
                "Free up space on the server; `roost doctor` there has the details",
                disk.cause,
                is_unproven=id_ not in faults,
            )
